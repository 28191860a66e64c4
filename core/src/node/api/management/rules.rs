//! The routes under `/rules`.

use super::body::BODY_MAX_BYTES;
use super::filter::Filter;
use super::transaction::{common_fields, to_json_fields};
use super::{Body, Error, Output, Transaction, names, rule_effects, users};
use crate::access::auth::EndpointPattern;
use crate::access::endpoints::keys::{AccessMode, KEYS, Key, RuleKeys};
use crate::access::endpoints::rules::managed_rules_for;
use crate::basics::prelude::*;
use crate::cluster::management::{Entry, owning_tenant, tenant_rule_records};
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};
use crate::interface::host::Port;
use crate::routing::{EndpointId, PlainNames as _};
use serde_json::{Map, Value, json};

pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let mut parameters = tx.parameters()?;
    let endpoint: Option<EndpointId> = parameters.take_parsed("endpoint")?;
    let filter = Filter::parse(tx, parameters, &["active", "overridden", "conflict"])?;
    let rules = &tx.registry().rules;
    let wanted: Option<Vec<_>> = endpoint.map(|id| {
        managed_rules_for(rules, id.as_str()).map(|rule| rule.endpoint.as_str()).collect()
    });
    let listing = &filter.page_request;
    let all: &mut dyn Iterator<Item = &Record> = match &listing.tenant {
        Some(name) if !tx.has_plain_names() => {
            &mut tenant_rule_records(tx.records, name, &listing.after)
        }
        Some(_) | None => &mut tx.records.iter_prefix(Kind::RULE, String::new(), &listing.after),
    };
    let keys = all.map(Record::key_text).filter(|key| match &wanted {
        Some(wanted) => wanted.contains(key),
        None => rules.get(key).is_some(),
    });
    let keys = keys.filter(|key| !tx.has_plain_names() || tx.require_owner(key).is_ok());
    Ok(filter.build_page("rules", keys, |key| {
        let entry = read_entry(tx, key);
        let state = if entry.object.as_ref()?.conflict { "conflict" } else { "active" };
        let rule = to_api(tx, key, entry).ok()?;
        let state = if rule.get("overridden")?.as_bool()? { "overridden" } else { state };
        Some((state.into(), rule.into()))
    }))
}

pub(in crate::node) fn get(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let key = endpoint_from_path(tx)?;
    Ok(Output::new(&to_api(tx, key.as_str(), read_entry(tx, key.as_str()))?))
}

/// Handles PUT and PATCH.
pub(in crate::node) fn put(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let pattern = endpoint_from_path(tx)?;
    let key = pattern.as_str();
    let mut entry = read_entry(tx, key);
    if let Some(id) = tx.node.config.endpoint_at(key).filter(|_| entry.object.is_none()) {
        return Err(Error::invalid("endpoint", format!("expected {id}, not its host name")));
    }
    tx.check_preconditions(&entry)?;
    if tx.request.body.len() > BODY_MAX_BYTES {
        return Err(Error::invalid("body", TOO_LARGE_MESSAGE));
    }
    let current = tx.is_patch().then(|| patch_base_fields(tx, key, &entry)).transpose()?;
    let mut body = tx.body(&current)?;
    if let Some(field) = body.null_field().filter(|_| !tx.is_patch()) {
        return Err(Error::invalid(field, "expected a value; omit the field to allow all"));
    }
    if tx.request.body.trim_ascii().is_empty() {
        return Err(Error::invalid("body", "expected a JSON object with the keys of the rule"));
    }
    body.take_path_field("endpoint", key)?;
    let known = entry.object.as_ref().map(|rule| rule.users.clone()).unwrap_or_default();
    let (users, omitted) = users::take(&mut body, &known, tx.is_patch())?;
    let mut rule = parse(body, users, entry.object.as_ref())?;
    let requires_tokens = tx.node.config.token_ports.contains(&Port::Proxy);
    let valid = rule.validate(pattern.clone(), !rule.users.is_empty(), requires_tokens);
    let valid = valid.and_then(|_| rule.check_verifiable(&tx.node.config.token_ports));
    valid.map_err(|invalid| Error::invalid(invalid.key, invalid.message))?;
    let old = entry.object.as_ref();
    rule_effects::reject_inherited_grants(tx, &pattern, old, &rule)?;
    rule_effects::default_inherit(tx, &pattern, old, &mut rule)?;
    rule_effects::reject_ignored_credentials(tx, &pattern, old, &rule)?;
    if let Some(addition) = unsupported_addition(tx, old, &rule) {
        let why = format!("nothing was changed: a node is too old for {addition}; upgrade it");
        return Err(Error::new(409, "unsupported_node", why));
    }
    let is_new = entry.object.is_none();
    if is_new {
        require_capacity(tx, key)?;
        // An explicit grant needs no confirmation, and its site stays closed if the name is wrong.
        if rule.access != Some(AccessMode::Public) {
            names::check_endpoint(tx, &pattern);
        }
    }
    names::check_values(tx, old, &rule);
    let dropped = dropped_keys(tx, entry.object.as_ref(), &rule)?;
    let new_rules = rule_effects::rules_after(tx, &pattern, Some(&rule));
    let exceptions = rule_effects::describe_exceptions(tx, &pattern, &rule, &new_rules);
    rule_effects::check_effect(tx, &pattern, entry.object.as_ref(), &rule, &new_rules);
    rule_effects::review_access(tx, &pattern, entry.object.as_ref(), Some(&rule))?;
    entry.http_only = rule_effects::is_http_only(tx, &pattern);
    tx.save_and_audit((key, key), &mut entry, Some(rule))?;
    let mut output = Output::new(&to_api(tx, key, entry)?).with_created_status(is_new);
    if let Some(text) = exceptions {
        output.add_warning("rule_gap", &text);
    }
    if !is_new && (tx.is_patch() || !tx.has_if_match()) {
        if !omitted.is_empty() {
            let names = omitted.join(", ");
            let text =
                format!("this request removed the users {names}; add-users keeps the others");
            output.add_warning("users_removed", &text);
        }
        if !dropped.is_empty() {
            let text = format!("this request also removed the rule's {}", dropped.join(", "));
            output.add_warning("keys_removed", &text);
        }
    }
    Ok(output)
}

pub(in crate::node) fn delete(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let pattern = endpoint_from_path(tx)?;
    let key = pattern.as_str();
    tx.records.record(Kind::RULE, key.as_bytes()).ok_or_else(|| not_found(key))?;
    let mut entry = read_entry(tx, key);
    tx.check_preconditions(&entry)?;
    rule_effects::review_access(tx, &pattern, entry.object.as_ref(), None)?;
    tx.save_and_audit((key, key), &mut entry, None)?;
    Ok(Output::deleted())
}

/// Names a key or value that `new` adds, and for which the oldest node would close the endpoint.
fn unsupported_addition(
    tx: &Transaction<'_>,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
) -> Option<&'static str> {
    let oldest = tx.node.oldest_version?;
    // A stored key must not prevent other changes, such as the removal of a user.
    let is_added = |has: &dyn Fn(&RuleKeys) -> bool| has(new) && !old.is_some_and(has);
    if oldest < TOKEN_RULES_VERSION {
        if is_added(&RuleKeys::names_colleagues) {
            return Some("a user's name in allow");
        }
        if !tx.node.snapshot.requires_tokens
            && is_added(&|rule| rule.access == Some(AccessMode::Token))
        {
            return Some("access: token");
        }
    }
    let mut unknown = KEYS.iter().filter(|key| oldest < key.since_version);
    unknown.find(|key| is_added(&|rule| key.is_set(rule))).map(|key| key.name)
}

/// Fails if the caller is a tenant who has too many rules to add one with this key.
fn require_capacity(tx: &Transaction<'_>, key: &str) -> Result<(), Error> {
    let Some(tenant) = tx.caller_tenant() else { return Ok(()) };
    let registry = tx.registry();
    let mut all: Vec<_> = tenant_rule_records(tx.records, tenant, "").collect();
    // These include the operator's rules, which must not keep a tenant from protecting its names.
    if registry.is_plain(key) {
        all.extend(tx.records.iter(Kind::RULE).filter(|rule| registry.is_plain(rule.key_text())));
    }
    let lasting = all.iter().filter(|rule| rule.expires == NEVER_EXPIRES);
    tx.require_capacity("rules", lasting.map(|rule| registry.rules.get(rule.key_text()).is_some()))
}

/// Returns the endpoint in the path, if the caller may manage it.
fn endpoint_from_path(tx: &Transaction<'_>) -> Result<EndpointPattern, Error> {
    let pattern = EndpointPattern::parse(tx.path_param(0)).ok().filter(|pattern| {
        let text = pattern.as_str();
        !text.starts_with('~')
            && (pattern.is_single() || text.strip_suffix("-*") == Some(owning_tenant(text)))
    });
    let why = "expected an endpoint ID such as acme-api, or a pattern of the form acme-*";
    let pattern = pattern.ok_or_else(|| Error::invalid("endpoint", why))?;
    tx.require_owner(pattern.as_str())?;
    // No host name selects such an ID, so a new rule would leave the intended endpoint open.
    if pattern.as_str().ends_with('.') && read_entry(tx, pattern.as_str()).object.is_none() {
        return Err(Error::invalid("endpoint", "expected an endpoint ID without a final dot"));
    }
    Ok(pattern)
}

/// Returns the entry of a rule, without the rule if it belonged to a deleted tenant.
fn read_entry(tx: &Transaction<'_>, key: &str) -> Entry<RuleKeys> {
    let entry = Entry::read(tx.records, key);
    let generation = tx.owner_epoch(key);
    if entry.generation < generation { Entry { generation, object: None, ..entry } } else { entry }
}

fn parse(
    mut body: Body,
    users: Option<BTreeMap<String, String>>,
    current: Option<&RuleKeys>,
) -> Result<RuleKeys, Error> {
    for (field, fix) in [
        ("hosts", "use PUT /domains/NAME"),
        ("users-file", "list them in users"),
        ("networks-file", "list them in networks"),
        ("deny-networks-file", "list them in deny-networks"),
    ] {
        if body.has(field) {
            return Err(Error::invalid(field, format!("exists only in the endpoints file; {fix}")));
        }
    }
    let mut rule = RuleKeys::default();
    rule.access = body.take("access", "token, public, basic or login")?;
    if let Some(users) = users {
        rule.users = users;
        rule.access.get_or_insert(AccessMode::Basic);
    }
    let stored = to_json_fields(&current);
    for key in KEYS {
        let stored = stored.get(key.name).and_then(Value::as_array).into_iter().flatten();
        let stored: BTreeSet<_> = stored.filter_map(Value::as_str).collect();
        let items = match key.placeholder() {
            Some(_) => body.take_list_or(key.name, key.empty_list_error())?,
            None => Vec::from_iter(
                body.take(key.name, "true or false")?.map(|value: bool| format!("{value}")),
            ),
        };
        for item in items {
            // A client that changes one key sends the others back.
            let is_stored = stored.contains(item.as_str());
            let read = if is_stored { Key::set_lenient } else { Key::set };
            read(key, &mut rule, &item).map_err(|why| Error::invalid(key.name, why))?;
        }
    }
    body.reject_unknown(&["overridden"]).map(|()| rule)
}

/// Returns the fields to which a PATCH applies. Removing `users` or `allow` also removes the
/// `access` that it implies.
fn patch_base_fields(
    tx: &Transaction<'_>,
    key: &str,
    entry: &Entry<RuleKeys>,
) -> Result<Map<String, Value>, Error> {
    let mut current = to_api(tx, key, entry.clone())?;
    let patch = Body::parse(&tx.request.body)?;
    if ["users", "allow"].into_iter().any(|key| patch.is_null(key) && current.contains_key(key)) {
        current.remove("access");
    }
    Ok(current)
}

/// Returns the keys of `old` that a request has removed without naming them.
fn dropped_keys(
    tx: &Transaction<'_>,
    old: Option<&RuleKeys>,
    new: &RuleKeys,
) -> Result<Vec<String>, Error> {
    let given = Body::parse(&tx.request.body)?;
    let new = to_json_fields(new);
    let old = to_json_fields(&old).into_iter().map(|(key, _)| key);
    Ok(old.filter(|key| key != "conflict" && !new.contains_key(key) && !given.has(key)).collect())
}

fn not_found(key: &str) -> Error {
    Error::not_found("rule for", key)
}

/// Returns the fields of a rule in a response, which names its users without their hashes.
fn to_api(
    tx: &Transaction<'_>,
    key: &str,
    entry: Entry<RuleKeys>,
) -> Result<Map<String, Value>, Error> {
    let mut common = common_fields(&entry);
    let mut rule = entry.object.ok_or_else(|| not_found(key))?;
    let requires_tokens = tx.node.config.token_ports.contains(&Port::Proxy);
    let pattern = EndpointPattern::parse(key).map_err(|_| not_found(key))?;
    let rules = rule_effects::rules_after(tx, &pattern, Some(&rule));
    let active = rule.compile(pattern, requires_tokens).ok();
    let override_warning = rules.describe_override(key);
    let overridden = override_warning.is_some();
    common.warnings.add("rule_overridden", override_warning);
    for paths in active.iter().flat_map(|rule| rules.restricted_paths(rule)) {
        common.warnings.add(paths.code, [paths.message]);
    }
    common
        .warnings
        .add("rule_gap", active.filter(|_| !overridden).and_then(|rule| rules.gaps(&rule)));
    let lacks_provider = rule.names_accounts() && tx.node.snapshot.login.is_none();
    common.warnings.add("no_login_provider", lacks_provider.then_some(NO_PROVIDER_MESSAGE));
    common.warnings.add("suspicious_value", KEYS.iter().flat_map(|key| key.warnings(&mut rule)));
    common.warnings.add("rule_closed", rule.is_closed().then_some(CLOSED_MESSAGE));
    common.warnings.add("concurrent_change", rule.conflict.then_some(CONFLICT_MESSAGE));
    let mut all =
        to_json_fields(&json!({ "endpoint": key, "overridden": overridden, "passthrough": false }));
    all.extend(
        to_json_fields(&rule)
            .into_iter()
            .filter(|(name, _)| name != "conflict")
            .chain(to_json_fields(&common)),
    );
    all.entry("users").and_modify(|users| *users = rule.users.into_keys().collect());
    Ok(all)
}

/// The first version whose rules can list users, and require a token that the port does not.
const TOKEN_RULES_VERSION: [u32; 3] = [0, 2, 0];
/// The error for a rule that exceeds the size of a record, however large its request is.
pub(in crate::node) const TOO_LARGE_MESSAGE: &str = "the rule exceeds 16 KiB, which holds about \
    900 networks; a longer list belongs in a networks-file, deny-networks-file or users-file of the \
    server's proxy.endpoints-file";
const NO_PROVIDER_MESSAGE: &str = "nobody can log in, because the server has no login provider; its operator must set login.issuer";
const CLOSED_MESSAGE: &str = "this rule admits nobody, because the tenant that took over its name \
    was deleted; set its users or its access again, or delete it";
const CONFLICT_MESSAGE: &str = "this rule was changed on two nodes at the same time, and now \
    allows only what both versions allow; set it again";
