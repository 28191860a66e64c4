//! A digest of the endpoint rules, by which nodes compare their files (`spec/problems.md`).

use super::authentication::Authentication;
use super::{Access, EndpointRule, EndpointRules, PathPattern};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;
use http::Method;
use serde_json::{Value, json};

/// Returns a short digest of a setting's canonical form. Nodes of different versions compare their
/// digests, so the canonical forms must not change.
pub fn digest(canonical: &Value) -> String {
    HEXLOWER.encode(Blake2s256::digest(canonical.to_string()).split_at(8).0)
}

/// Returns the digest of the rules, or `None` if there are none. Only the order of patterns counts,
/// because a rule for one endpoint is either shadowed or not.
pub fn rules_digest(all: &EndpointRules) -> Option<String> {
    let (mut singles, mut patterns) = (BTreeSet::new(), Vec::new());
    // Many rules can share one long list of users.
    let mut lists = BTreeMap::new();
    for (at, rule) in all.rules.iter().enumerate() {
        let mut one = rule_digest(rule, all.passthrough.contains(&at), &mut lists);
        if let Some(keys) = all.authentication.get(&at) {
            one = extended_digest(&one, keys);
        }
        if !rule.endpoint.is_single() {
            patterns.push(one);
        } else if all.index.first(rule.endpoint.as_str()) == Some(at) {
            singles.insert(one);
        }
    }
    let wildcards = all.hosts.wildcards().map(|(name, id)| format!("*.{name} {id}"));
    let hosts: BTreeSet<_> =
        all.hosts.exact().map(|(name, id)| format!("{name} {id}")).chain(wildcards).collect();
    (!all.rules.is_empty()).then(|| digest(&json!([singles, patterns, hosts])))
}

fn rule_digest(
    rule: &EndpointRule,
    passthrough: bool,
    lists: &mut BTreeMap<usize, String>,
) -> String {
    let EndpointRule { endpoint, access, methods, paths, networks } = rule;
    let access = match access {
        Access::Token => json!("token"),
        Access::Public => json!("public"),
        Access::Basic(users) => {
            let compute = || digest(&users.entries().collect());
            json!(lists.entry(users.address()).or_insert_with(compute))
        }
    };
    let methods: BTreeSet<_> = methods.iter().map(Method::as_str).collect();
    let paths: BTreeSet<_> = paths.iter().map(PathPattern::parts).collect();
    let networks: BTreeSet<_> = networks.iter().map(|it| it.trunc().to_string()).collect();
    digest(&json!([endpoint.as_str(), access, methods, paths, networks, passthrough]))
}

fn extended_digest(rule: &str, keys: &Authentication) -> String {
    let Authentication { allow, public_paths, cors_preflight } = keys;
    let allow: Option<Vec<_>> = allow.as_ref().map(|list| list.entries().collect());
    let public_paths: BTreeSet<_> = public_paths.iter().map(PathPattern::parts).collect();
    digest(&json!([rule, allow, public_paths, cors_preflight]))
}
