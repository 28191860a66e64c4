//! How a change of one rule interacts with the other rules (`spec/management.md`).

use super::{Body, Error, Transaction, access_review, summarize};
use crate::access::endpoints::keys::RuleKeys;
use crate::access::endpoints::rule::Inheritance;
use crate::access::endpoints::{Authentication, EndpointPattern, Rule, Rules};
use crate::basics::prelude::*;
use crate::cluster::management::{Registry, owning_tenant, tenant_rule_records};
use crate::routing::{EndpointId, RouteKey};

/// Returns the node's rules as they are once the rule for `pattern` has these keys, or is deleted.
pub(super) fn rules_after(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    keys: Option<&RuleKeys>,
) -> Rules {
    let snapshot = tx.node.snapshot;
    let rule = keys.and_then(|keys| {
        compile(tx, pattern, keys)
            .or_else(|| compile(tx, pattern, &RuleKeys::deny_all_in_place_of([keys])))
    });
    snapshot.rules.with_managed_rule(pattern.as_str(), rule)
}

/// Refuses a change after which a rule has only a denylist, if the rule would then
/// inherit the grants of a wider rule. Such a rule inherits even with `"inherit": false`.
pub(super) fn reject_inherited_grants(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
) -> Result<(), Error> {
    let rules = &tx.node.snapshot.rules;
    if new.inheritance() == Inheritance::Implied
        && rules.find_file_rule(pattern.as_str()).is_none()
        && let Some(old) = old.and_then(|old| compile(tx, pattern, old))
        && rules.replaced_by(&old).is_some_and(|wider| has_grants(wider) || wider.passthrough)
    {
        return Err(Error::conflict(STARTS_INHERITING_MESSAGE));
    }
    Ok(())
}

/// Sets `inherit` for a request that does not state it, so that the change adds to the other rules.
pub(super) fn default_inherit(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &mut RuleKeys,
) -> Result<(), Error> {
    if Body::parse(&tx.request.body)?.has("inherit") {
        return Ok(());
    }
    new.inherit = old.is_some_and(|old| old.inherit);
    if new.inherit || old == Some(&*new) {
        return Ok(());
    }
    if new.inheritance() == Inheritance::Implied {
        new.inherit = true;
        return Ok(());
    }
    // A new restriction must not revive the grants of a rule that has had no effect.
    let is_overridden = tx.node.snapshot.rules.find_file_rule(pattern.as_str()).is_some();
    if is_overridden
        && old.and_then(|old| compile(tx, pattern, old)).as_ref().is_some_and(has_grants)
    {
        return Err(Error::conflict(STILL_OVERRIDDEN_MESSAGE));
    }
    new.inherit = is_overridden || old.is_none_or(|old| old.inheritance() == Inheritance::Implied);
    Ok(())
}

/// Refuses new credentials for an endpoint that the endpoints file would keep public.
pub(super) fn reject_ignored_credentials(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
) -> Result<(), Error> {
    let requires_credentials = |keys: &RuleKeys| {
        let rule = compile(tx, pattern, keys);
        rule.is_some_and(|rule| rule.states_access() && rule.authentication.is_required(true))
    };
    let in_file = tx.node.snapshot.file_rules.combine(pattern.as_str());
    if new.inherit
        && in_file.is_some_and(|rule| *rule.authentication() == Authentication::Public)
        && requires_credentials(new)
        && !old.is_some_and(requires_credentials)
    {
        return Err(Error::conflict(PUBLIC_IN_FILE_MESSAGE));
    }
    Ok(())
}

/// Records a doubt if a changed rule restricts clients, but under the new `rules` has no effect on
/// endpoints that its author evidently means.
pub(super) fn check_effect(
    tx: &mut Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
    rules: &Rules,
) {
    let Some(rule) = compile(tx, pattern, new).filter(|_| old != Some(new)) else { return };
    let restricts = rule.restrictions().next().is_some();
    if restricts || !rule.deny_networks.is_empty() {
        tx.doubts.add("rule_overridden", rules.describe_override(pattern.as_str()));
    }
    let old = old.and_then(|old| compile(tx, pattern, old));
    let is_first_restriction =
        restricts && old.is_none_or(|old| old.restrictions().next().is_none());
    if is_first_restriction && let Some(tenant) = pattern.as_str().strip_suffix("-*") {
        let open = open_plain_names(tx, tenant);
        if !open.is_empty() {
            let text = format!(
                "this rule does not apply to plain names, so anyone can still reach {}; set a rule \
                 for each",
                summarize(&open)
            );
            tx.doubts.add("rule_gap", [text]);
        }
    }
}

/// Returns the plain names that a tenant serves over HTTP without any restriction.
fn open_plain_names(tx: &Transaction<'_>, tenant: &str) -> Vec<String> {
    let registry = tx.registry();
    if !tx.plain_name_holders().contains(tenant) {
        return Vec::new();
    }
    let access = tx.node.access;
    let is_open = |id: &EndpointId| {
        let key = RouteKey::http(id.clone());
        access.is_online(id, key.protocol)
            && access.restrictions(&key, access.agents_of(id.as_str(), key.protocol)).is_empty()
    };
    let open = access.online_endpoints(|id| {
        id.tenant_name() != tenant
            && registry.charged_tenant(id) == tenant
            && tx.require_owner(id.as_str()).is_ok()
            && is_open(id)
    });
    open.into_iter().map(|id| id.as_str().into()).collect()
}

/// Refuses a change of the rule for `pattern` whose side effects the caller must first confirm.
pub(super) fn review_access(
    tx: &mut Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: Option<&RuleKeys>,
) -> Result<(), Error> {
    let key = pattern.as_str();
    let stated = new.and_then(|new| compile(tx, pattern, &new.stated_over(old)));
    let new = new.and_then(|new| compile(tx, pattern, new));
    if new.is_some() && new == stated {
        // The request states all of its effects, so a comparison could find no side effect.
        return access_review::check_doubts(tx);
    }
    let set = |objects: &mut Registry, rule: Option<Rule>| {
        let is_passthrough = rule.as_ref().is_some_and(|rule| rule.passthrough);
        objects.passthrough_rules.set(key, is_passthrough.then_some(()));
        objects.rules.set(key, rule);
    };
    let apply_stated = |objects: &mut Registry| {
        if stated.is_some() {
            set(objects, stated);
        }
    };
    access_review::check(tx, apply_stated, |objects| set(objects, new))
}

/// Names the endpoints that the restrictions of the rule for a pattern miss under the `new` rules.
pub(super) fn describe_exceptions(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    keys: &RuleKeys,
    new: &Rules,
) -> Option<String> {
    let applies_to = |other: &EndpointPattern| {
        new.combine(other.as_str()).is_some_and(|rule| rule.has_managed_rule_for(pattern))
    };
    // A rule that applies nowhere has the warning `rule_overridden`.
    if pattern.is_single() || !applies_to(pattern) {
        return None;
    }
    let wide = compile(tx, pattern, keys)?;
    let has_replaceable_ban = !wide.inherits() && !wide.deny_networks.is_empty();
    if wide.restrictions().next().is_none() && !has_replaceable_ban {
        return None;
    }
    let records = tenant_rule_records(tx.records, owning_tenant(pattern.as_str()), "");
    let managed = records.filter_map(|record| tx.registry().rules.get(record.key_text()));
    let exceptions: BTreeSet<_> = managed
        .chain(new.file())
        .filter(|rule| pattern.covers(&rule.endpoint) && !applies_to(&rule.endpoint))
        .map(|rule| String::from(rule.endpoint.as_str()))
        .collect();
    if exceptions.is_empty() {
        return None;
    }
    let names = summarize(exceptions);
    Some(if wide.inherits() {
        format!(
            "apart from a denylist, this rule does not apply to {names}; set inherit on those rules"
        )
    } else {
        format!("this rule does not apply to {names}; set inherit on this rule and on those")
    })
}

/// Returns whether the credentials in the next version of a pattern's rule apply only to HTTP. That
/// is so unless the current credentials guard TCP and UDP, whose ports an edit must not open.
pub(super) fn is_http_only(tx: &Transaction<'_>, pattern: &EndpointPattern) -> bool {
    let current = tx.registry().rules.get(pattern.as_str());
    let guards_raw = !tx.node.config.is_level_three()
        && current.is_some_and(|rule| rule.authentication.is_required(false) && !rule.http_only);
    !pattern.is_single() && !guards_raw
}

const fn has_grants(rule: &Rule) -> bool {
    rule.states_access() || rule.has_exemptions()
}

fn compile(tx: &Transaction<'_>, pattern: &EndpointPattern, keys: &RuleKeys) -> Option<Rule> {
    let rule = keys.compile(pattern.clone(), tx.node.snapshot.requires_tokens).ok()?;
    Some(Rule { http_only: is_http_only(tx, pattern), ..rule })
}

const STARTS_INHERITING_MESSAGE: &str = "nothing was changed: a rule with only a denylist would \
    inherit the wider rule's access; set inherit to accept that, or also set access or networks";
const STILL_OVERRIDDEN_MESSAGE: &str = "nothing was changed: the server's endpoints file overrides \
    this rule; review the rule's access, and set inherit to apply both";
const PUBLIC_IN_FILE_MESSAGE: &str = "nothing was changed: the endpoint would stay public, because \
    the server's endpoints file gives it access: public; ask the operator to remove that key";
