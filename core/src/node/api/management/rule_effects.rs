//! How a change of one rule interacts with the other rules (`spec/management.md`).

use super::{Body, Error, Output, Transaction};
use crate::access::endpoints::keys::{INHERIT_SINCE, RuleKeys};
use crate::access::endpoints::rule::Inheritance;
use crate::access::endpoints::{Authentication, EndpointPattern, Rule, Rules};
use crate::basics::prelude::*;
use crate::cluster::management::{owning_tenant, tenant_rule_records};
use crate::node::model::config::SecurityLevel;
use crate::routing::{Protocol, RouteKey};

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
    snapshot.rules.with_managed_rule(pattern.as_str(), rule).with_tokens(snapshot.requires_tokens)
}

/// At level 2, refuses a change after which a rule has only a denylist, if the rule would then
/// inherit the grants of a wider rule. Such a rule inherits even with `"inherit": false`.
pub(super) fn reject_inherited_grants(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
) -> Result<(), Error> {
    let rules = &tx.node.snapshot.rules;
    if tx.node.config.security_level >= SecurityLevel::Two
        && new.inheritance() == Inheritance::Implied
        && rules.find_file_rule(pattern.as_str()).is_none()
        && let Some(old) = old.and_then(|old| compile(tx, pattern, old))
        && rules.replaced_by(&old).is_some_and(|wider| has_grants(wider) || wider.passthrough)
    {
        return Err(Error::conflict(STARTS_INHERITING_MESSAGE));
    }
    Ok(())
}

/// Sets `inherit` for a request that does not state it, so that the change adds to the other rules.
/// Returns a warning if an older node prevents that.
pub(super) fn default_inherit(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    old: Option<&RuleKeys>,
    new: &mut RuleKeys,
) -> Result<Option<&'static str>, Error> {
    if Body::parse(&tx.request.body)?.has("inherit") {
        return Ok(None);
    }
    new.inherit = old.is_some_and(|old| old.inherit);
    if new.inherit || old == Some(&*new) {
        return Ok(None);
    }
    let rules = &tx.node.snapshot.rules;
    let is_strict = tx.node.config.security_level >= SecurityLevel::Two;
    let has_older_node = tx.node.oldest_version.is_some_and(|version| version < INHERIT_SINCE);
    let replaced_by = |keys: &RuleKeys| rules.replaced_by(&compile(tx, pattern, keys)?);
    let is_overridden = rules.find_file_rule(pattern.as_str()).is_some();
    if new.inheritance() == Inheritance::Implied {
        new.inherit = is_strict && !has_older_node;
        return Ok(None);
    }
    // A new restriction must not revive the grants of a rule that has had no effect.
    if is_overridden
        && old.and_then(|old| compile(tx, pattern, old)).as_ref().is_some_and(has_grants)
    {
        return if is_strict { Err(Error::conflict(STILL_OVERRIDDEN_MESSAGE)) } else { Ok(None) };
    }
    let was_ban = old.is_some_and(|old| old.inheritance() == Inheritance::Implied);
    let should_inherit = was_ban || is_overridden || is_strict && old.is_none();
    if !should_inherit || !has_older_node {
        new.inherit = should_inherit;
        Ok(None)
    } else if is_strict && (was_ban || is_overridden || replaced_by(new).is_some()) {
        Err(Error::new(409, "unsupported_node", CANNOT_INHERIT_MESSAGE))
    } else {
        Ok(Some(NOT_INHERITED_MESSAGE))
    }
}

/// At level 2, refuses new credentials for an endpoint that the endpoints file would keep public.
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
    if tx.node.config.security_level >= SecurityLevel::Two
        && new.inherit
        && in_file.is_some_and(|rule| *rule.authentication() == Authentication::Public)
        && requires_credentials(new)
        && !old.is_some_and(requires_credentials)
    {
        return Err(Error::conflict(PUBLIC_IN_FILE_MESSAGE));
    }
    Ok(())
}

/// Compares the access to the endpoints of `pattern` under the current and the `new` rules.
pub(super) fn warn_about_access(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    new: &Rules,
    output: &mut Output,
) {
    let routes = &tx.node.routes;
    // Only a wildcard needs a search of the routes.
    let online: Vec<RouteKey> = if let Ok(id) = pattern.as_str().parse() {
        let keys = RouteKey::for_all_protocols(&id);
        keys.into_iter().filter(|key| !routes.upstreams(key).is_empty()).collect()
    } else {
        routes.entries().map(|(key, _)| key).filter(|key| pattern.fits(&key.id)).cloned().collect()
    };
    warn_about_lockouts(tx, &online, new, output);
    if tx.node.config.security_level >= SecurityLevel::Two {
        warn_about_credentials(tx, pattern, &online, new, output);
    }
    warn_about_unbanned_networks(tx, pattern, new, output);
}

/// Names the endpoints whose credentials the `new` rules remove or replace.
fn warn_about_credentials(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    online: &[RouteKey],
    new: &Rules,
    output: &mut Output,
) {
    let mut changes: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    let mut compare = |name: &str, suffix: &str, is_connect: bool| {
        let after = describe_credentials(tx, new, name, is_connect);
        if let Some(before) = describe_credentials(tx, &tx.node.snapshot.rules, name, is_connect)
            && after.as_ref() != Some(&before)
        {
            let after = after.unwrap_or_else(|| "no credentials".into());
            changes.entry((before, after)).or_default().push(format!("{name}{suffix}"));
        }
    };
    // The pattern stands for the endpoints that are offline.
    if online.is_empty() || !pattern.is_single() {
        compare(pattern.as_str(), "", false);
    }
    for key in online {
        let name = key.id.as_str();
        match key.protocol {
            Protocol::Http => compare(name, "", false),
            Protocol::Udp => compare(name, " (UDP)", false),
            // No rule opens a private endpoint.
            Protocol::Tcp if (tx.node.is_private)(key) => {}
            Protocol::Tcp => {
                compare(name, " (TCP)", true);
                if tx.node.snapshot.has_direct_way(key, tx.node.config) {
                    compare(name, " (TCP port)", false);
                }
            }
        }
    }
    for ((before, after), names) in changes {
        let names = join_names(names.iter().map(String::as_str)).unwrap_or_default();
        let text = format!("the server now requires {after} for {names}; it required {before}");
        output.add_warning("credentials_changed", &text);
    }
}

/// Describes the credentials that the server requires for an endpoint or a pattern, if any.
/// `is_connect` selects those for `CONNECT` and `pico forward`.
fn describe_credentials(
    tx: &Transaction<'_>,
    rules: &Rules,
    name: &str,
    is_connect: bool,
) -> Option<String> {
    let effective = rules.combine(name);
    let needs_token = tx.node.snapshot.requires_tokens
        || is_connect && tx.node.config.level_requires_tcp_token(effective.as_ref());
    let token = || String::from("a token");
    let Some(effective) = effective else { return needs_token.then(token) };
    let source = effective.authenticating_rule().endpoint.as_str();
    match effective.authentication() {
        Authentication::Public => None,
        Authentication::Token => needs_token.then(token),
        Authentication::Basic(_) => Some(format!("a password (rule {source})")),
        Authentication::Login(_) if is_connect => Some(token()),
        Authentication::Login(_) | Authentication::Link(_) => {
            Some(format!("a login (rule {source})"))
        }
    }
}

fn warn_about_unbanned_networks(
    tx: &Transaction<'_>,
    pattern: &EndpointPattern,
    new: &Rules,
    output: &mut Output,
) {
    let name = pattern.as_str();
    let Some(before) = tx.node.snapshot.rules.combine(name) else { return };
    let unbanned = before.unbanned_by(new.combine(name).as_ref());
    let unbanned: Vec<_> = unbanned.iter().map(ToString::to_string).collect();
    if let Some(networks) = join_names(unbanned.iter().map(String::as_str)) {
        let text = format!("the denylist for {name} no longer covers {networks}");
        output.add_warning("networks_unbanned", &text);
    }
}

/// Names the online TCP endpoints that their owners cannot reach under the `new` rules.
fn warn_about_lockouts(
    tx: &Transaction<'_>,
    online: &[RouteKey],
    new: &Rules,
    output: &mut Output,
) {
    let is_locked = |key: &RouteKey| {
        let needed_token = || {
            let before = tx.node.snapshot.rules.of(&key.id);
            (tx.node.is_private)(key) || tx.node.config.level_requires_tcp_token(before.as_ref())
        };
        key.protocol == Protocol::Tcp
            && new.of(&key.id).is_some_and(|rule| rule.refuses_tcp_tokens())
            && needed_token()
    };
    if let Some(names) =
        join_names(online.iter().filter(|key| is_locked(key)).map(|key| key.id.as_str()))
    {
        let text = format!(
            "the owner is locked out of the private TCP endpoints {names}, because pico forward \
             cannot pass a password, methods or paths; give each a rule without these keys and \
             without inherit (pico rule set NAME --unset inherit), and repeat any networks of \
             the wider rule in it"
        );
        output.add_warning("owner_locked_out", &text);
    }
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
        .map(|rule| rule.endpoint.as_str())
        .collect();
    let names = join_names(exceptions.into_iter())?;
    Some(if wide.inherits() {
        format!(
            "apart from a denylist, this rule does not apply to {names}; set inherit on their rules"
        )
    } else {
        format!("this rule does not apply to {names}; set inherit on this rule and on their rules")
    })
}

const fn has_grants(rule: &Rule) -> bool {
    rule.states_access() || rule.has_exemptions()
}

fn compile(tx: &Transaction<'_>, pattern: &EndpointPattern, keys: &RuleKeys) -> Option<Rule> {
    keys.compile(pattern.clone(), tx.node.snapshot.requires_tokens).ok()
}

fn join_names<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let listed = names.by_ref().take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => (!listed.is_empty()).then_some(listed),
        more => Some(format!("{listed} and {more} more")),
    }
}

/// The maximum number of endpoints or networks that a warning names.
const NAMES_MAX: usize = 10;
const NOT_INHERITED_MESSAGE: &str = "this rule is not combined with other rules, because a node is \
    older than 0.1.5; upgrade the node, and then set inherit";
const CANNOT_INHERIT_MESSAGE: &str = "nothing was changed: a node older than 0.1.5 cannot combine \
    this rule with other rules; upgrade the node, or set inherit to false (--unset inherit)";
const STARTS_INHERITING_MESSAGE: &str = "nothing was changed: a rule with only a denylist would \
    inherit the wider rule's access; set inherit to accept that, or also set access or networks";
const STILL_OVERRIDDEN_MESSAGE: &str = "nothing was changed: the server's endpoints file overrides \
    this rule; review the rule's access, and set inherit to apply both";
const PUBLIC_IN_FILE_MESSAGE: &str = "nothing was changed: the endpoint would stay public, because \
    the server's endpoints file gives it access: public; ask the operator to remove that key";
