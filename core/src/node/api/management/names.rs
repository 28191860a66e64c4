//! Recognizes the names in a request that look mistyped (`spec/management.md`).

use super::Transaction;
use crate::access::endpoints::EndpointPattern;
use crate::access::endpoints::keys::{KEYS, RuleKeys};
use crate::basics::prelude::*;
use crate::cluster::management::owning_tenant;
use crate::node::api::audience::similar_tenant;
use crate::routing::{EndpointId, PlainNames as _};

/// Records a doubt if a name is unknown, and resembles that of an endpoint or a tenant.
pub(super) fn check_endpoint(tx: &mut Transaction<'_>, pattern: &EndpointPattern) {
    let name = pattern.as_str();
    let is_known = name.parse().is_ok_and(|id| tx.node.access.is_known(&id));
    if is_known || tx.registry().rules.get(name).is_some() {
        return;
    }
    let tenant = owning_tenant(name);
    let has_tenant = tx.registry().tenant(tenant).is_some();
    let is_visible = |name: &str| tx.require_owner(name).is_ok();
    let candidates = tx.node.access.known_endpoints(has_tenant.then_some(tenant), is_visible);
    if candidates.iter().any(|id| pattern.fits(id)) {
        return;
    }
    let likely = tx.node.access.likely_endpoint(pattern, &candidates, |_| true);
    let likely = likely.or_else(|| plain_name_without_prefix(tx, name));
    if let Some(endpoint) = likely.filter(|endpoint| is_visible(endpoint)) {
        let text = format!("no endpoint is named {name}; did you mean {endpoint}?");
        tx.doubts.add("unknown_endpoint", [text]);
    } else if !has_tenant && let Some(meant) = similar_tenant(tx.registry(), tenant, is_visible) {
        let text = format!("no tenant owns {name}; did you mean the tenant {meant}?");
        tx.doubts.add("unknown_tenant", [text]);
    }
}

/// Records a doubt for each suspicious value that a change adds to a rule.
pub(super) fn check_values(tx: &mut Transaction<'_>, old: Option<&RuleKeys>, new: &RuleKeys) {
    let mut old = old.cloned().unwrap_or_default();
    let mut new = new.clone();
    for key in KEYS {
        let accepted = key.warnings(&mut old);
        let added = key.warnings(&mut new).into_iter().filter(|text| !accepted.contains(text));
        tx.doubts.add("suspicious_value", added);
    }
}

/// Returns `git` for `alice-git`, if Alice has the plain names and `git` is known.
fn plain_name_without_prefix(tx: &Transaction<'_>, name: &str) -> Option<String> {
    let (tenant, rest) = name.split_once('-')?;
    let id: EndpointId = rest.parse().ok()?;
    let is_meant = tx.registry().is_plain(rest)
        && tx.node.access.is_known(&id)
        && tx.plain_name_holders().contains(tenant);
    is_meant.then(|| rest.into())
}
