//! The routes under `/tenants`.

use super::filter::Filter;
use super::output::summarize;
use super::ownership::{self, Takeover};
use super::reservations::{self, Resize};
use super::transaction::common_fields;
use super::{Error, Output, Transaction, access_review, last_use, remaining_access};
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::management as api;
use crate::cluster::management::domain::split_key;
use crate::cluster::management::port::format_ranges;
use crate::cluster::management::{
    Credential, Entry, Object, Registry, Tenant, TenantLimits, credential_prefix,
    parse_tenant_name, tenant_rule_records, usage,
};
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};
use serde_json::{Map, Value, json};

pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let mut parameters = tx.parameters()?;
    let pair = |text: &str| text.split_once('=').map(|(key, value)| [key, value].map(String::from));
    let wanted = parameters.take_with("metadata", pair)?;
    let filter = Filter::parse(tx, parameters, &["active", "suspended"])?;
    let listing = &filter.page_request;
    let only = listing.tenant.as_deref();
    let all = tx.records.iter_prefix(Kind::TENANT, only.unwrap_or("").into(), &listing.after);
    let all = all.take_while(|record| only.is_none_or(|name| name == record.key_text()));
    let keys = all.map(Record::key_text).filter(|name| tx.registry().tenant(name).is_some());
    Ok(filter.build_page("tenants", keys, |name| {
        let mut tenant = stored_to_api(tx, name).ok()?;
        if let Some([key, text]) = &wanted {
            let value = tenant.metadata.get(key)?;
            (value.as_str().map_or_else(|| format!("{value}"), String::from) == *text)
                .then_some(())?;
        }
        // Version 0.1.3 has stored such metadata.
        if is_too_deep(&tenant.metadata) {
            tenant.metadata.clear();
            tenant.common.warnings.add("metadata_omitted", ["the metadata is too deep for a list"]);
        }
        Some((if tenant.suspended { "suspended" } else { "active" }.into(), json!(tenant)))
    }))
}

pub(in crate::node) fn get(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let name = name_from_path(tx)?;
    // `pico invite` asks for a missing tenant before it signs a token for that tenant's names.
    let warn = |error: Error| error.with_warnings(&ownership::names_of_others(tx, &name));
    Ok(Output::new(&stored_to_api(tx, &name).map_err(warn)?))
}

/// Handles PUT and PATCH.
pub(in crate::node) fn put(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    let name = name_from_path(tx)?;
    let mut entry = Entry::<Tenant>::read(tx.records, &name);
    let is_new = entry.object.is_none();
    if is_new && tx.is_patch() {
        return Err(not_found(&name));
    }
    tx.check_preconditions(&entry)?;
    let mut body = tx.body(&entry.object)?;
    body.take_path_field("name", &name)?;
    // Repeating the request that created a tenant must not lift a later suspension.
    let suspended = body.take("suspended", "true or false")?;
    let suspended =
        suspended.or(entry.object.as_ref().map(|tenant| tenant.suspended)).unwrap_or(false);
    let metadata: Map<_, _> = body.take("metadata", "an object")?.unwrap_or_default();
    let mut given = body.take_object("limits")?;
    let limits = TenantLimits {
        endpoints: given.take_positive("endpoints", COUNT_MAX)?,
        tunnels: given.take_positive("tunnels", COUNT_MAX)?,
        requests: given.take_positive("requests", COUNT_MAX)?,
        bandwidth: given.take_positive("bandwidth", BANDWIDTH_MAX)?,
    };
    let ports = body.take("ports", "a whole number")?;
    let adopt = body.take("adopt", "true or false")?.unwrap_or(false);
    given.reject_unknown(&[]).and(body.reject_unknown(&["port_ranges"]))?;
    if serde_json::to_vec(&metadata).is_ok_and(|json| json.len() > METADATA_MAX_BYTES) {
        let why = format!("expected at most {METADATA_MAX_BYTES} bytes of JSON");
        return Err(Error::invalid("metadata", why));
    }
    let is_changed = entry.object.as_ref().is_none_or(|tenant| tenant.metadata != metadata);
    if is_changed && is_too_deep(&metadata) {
        return Err(Error::invalid(
            "metadata",
            format!("expected at most {METADATA_DEPTH_MAX} levels"),
        ));
    }
    let is_huge = |value: &Value, _| {
        value.is_f64() && value.as_f64().is_some_and(|number| number.abs() > 9e18)
    };
    let is_rounded =
        is_changed && metadata.values().any(|value| any_nested_value(value, 1, is_huge));
    let takeover = is_new.then(|| Takeover::find(tx, &name));
    let ports = Resize::plan(tx, &name, ports)?;
    if let Some(takeover) = &takeover {
        takeover.apply(tx, adopt)?;
    }
    tx.save_and_audit((&name, &name), &mut entry, Some(Tenant { suspended, limits, metadata }))?;
    ports.apply(tx)?;
    if ports.is_change() && !is_new {
        // The ports have records of their own, but belong to the tenant's version.
        let tenant = entry.object.clone();
        tx.write_next_version(&name, &mut entry, tenant, NEVER_EXPIRES)?;
        let change = tx.new_audit_entry("update", format!("tenant {name}"), &name);
        tx.audit_entry.get_or_insert(change).fields.push("ports".into());
    }
    let mut output =
        Output::new(&to_api(tx, &name, entry, &ports.port_numbers)?).with_created_status(is_new);
    ports.warn_if_fewer_ports(&mut output);
    if let Some(takeover) = &takeover {
        takeover.warn(&mut output);
    }
    if !is_new && !tx.is_patch() && !tx.has_if_match() {
        output.add_warning("already_exists", REPLACED_MESSAGE);
    }
    if is_rounded {
        output.add_warning("number_rounded", ROUNDED_MESSAGE);
    }
    Ok(output)
}

fn is_too_deep(metadata: &Map<String, Value>) -> bool {
    metadata.values().any(|value| any_nested_value(value, 1, |_, depth| depth > METADATA_DEPTH_MAX))
}

/// Returns whether `value`, which is at `depth`, or a value within it passes `test`.
fn any_nested_value(value: &Value, depth: usize, test: fn(&Value, usize) -> bool) -> bool {
    let items = value.as_array().into_iter().flatten();
    let fields = value.as_object().into_iter().flat_map(Map::values);
    test(value, depth)
        || items.chain(fields).any(|nested| any_nested_value(nested, depth + 1, test))
}

pub(in crate::node) fn delete(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    let name = name_from_path(tx)?;
    tx.registry().tenants.get(&name).ok_or_else(|| not_found(&name))?;
    let mut entry = Entry::<Tenant>::read(tx.records, &name);
    tx.check_preconditions(&entry)?;
    let mut output = Output::deleted();
    if !usage::by_day(tx.records, tx.registry(), &name, ("", "~")).is_empty() {
        output.add_warning(
            "usage_deleted",
            "the tenant's usage was deleted too, also for final periods",
        );
    }
    if entry.object.is_some() {
        review_deletion(tx, &name, &entry)?;
        remaining_access::before_tenant_deletion(tx, &name, &mut output);
        let closed = ownership::close_adopted_rules(tx, &name, &entry)?;
        if !closed.is_empty() {
            let text = format!(
                "the rules that {name} took over now admit nobody: {}; set or delete them with \
                 pico rule",
                summarize(&closed)
            );
            output.add_warning("rule_closed", &text);
        }
        entry.generation = entry.generation.saturating_add(1);
        // Signed tokens up to this time are void, so it must not depend on this node's clock alone.
        entry.deleted = entry.deleted.max(tx.request.received_at + u64::from(tx.node.clock_lead));
        tx.save_and_audit((&name, &name), &mut entry, None)?;
        // The new epoch has voided the tenant's objects. The following writes only erase their data.
        let credentials = tx.records.iter_prefix(Kind::CREDENTIAL, credential_prefix(&name), "");
        let credentials = record_keys(credentials);
        let mut rules = record_keys(tenant_rule_records(tx.records, &name, ""));
        rules.retain(|key| !closed.contains(key));
        for key in &credentials {
            last_use::erase(tx.records, key);
        }
        erase_objects::<Credential>(tx, &credentials, entry.generation);
        // In the new epoch, these entries would conflict with the rules of the name's next tenant.
        erase_objects::<RuleKeys>(tx, &rules, entry.generation - 1);
        super::domains::erase_for_tenant(tx, &name);
        reservations::release_tenant_ports(tx, &name);
        // Erased rules and credentials need no push, but the next request can assign one of the
        // domains or ports on another node.
        tx.written_records
            .retain(|record| record.kind == Kind::DOMAIN || record.expires == NEVER_EXPIRES);
    } else {
        tx.require_on_all_nodes(Kind::TENANT, &name);
        // These are the rules that the deletion has closed.
        let rules = tenant_rule_records(tx.records, &name, "");
        let rules = rules.filter(|record| record.expires == NEVER_EXPIRES);
        tx.required_records.extend(rules.cloned());
    }
    if tx.node.has_clock_skew {
        output.add_warning("clock_skew", CLOCK_SKEW_MESSAGE);
    }
    Ok(output)
}

/// The rules of a deleted tenant no longer protect the agents whose tokens outlast the tenant.
fn review_deletion(
    tx: &mut Transaction<'_>,
    name: &str,
    tenant: &Entry<Tenant>,
) -> Result<(), Error> {
    let adopted = ownership::adopted_rules(tx, name, tenant);
    let mut erased = record_keys(tenant_rule_records(tx.records, name, ""));
    erased.retain(|key| !adopted.contains_key(key));
    let domains = &tx.index.domains;
    let is_routed = |key: &&str| domains.routing_entry_key(split_key(key).0) == Some(key);
    let hosts: Vec<_> =
        domains.keys_for_tenant(name).filter(is_routed).map(|key| split_key(key).0).collect();
    let delete = |objects: &mut Registry| {
        objects.tenants.set(name, None);
        objects.suspended.set(name, None);
        for key in &erased {
            objects.rules.set(key, None);
        }
        for host in hosts {
            objects.set_domain(host, None);
        }
    };
    access_review::check(tx, |_| {}, delete)
}

/// Returns the tenant's name from the path, if the caller may see that tenant.
pub(super) fn name_from_path(tx: &Transaction<'_>) -> Result<String, Error> {
    let name = parse_tenant_name(tx.path_param(0)).map_err(|why| Error::invalid("name", why))?;
    tx.require_owner(&name).map(|()| name)
}

pub(super) fn not_found(name: &str) -> Error {
    Error::not_found(Tenant::NAME, name)
}

fn record_keys<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<String> {
    records.map(|record| record.key_text().into()).collect()
}

/// Replaces objects with empty entries that can be evicted.
pub(super) fn erase_objects<T: Object>(tx: &mut Transaction<'_>, keys: &[String], generation: u32) {
    for key in keys {
        let mut entry = Entry::<T> { generation, ..Entry::read(tx.records, key) };
        _ = tx.write_next_version(key, &mut entry, None, UnixTime::from_unix(0));
    }
}

fn stored_to_api(tx: &Transaction<'_>, name: &str) -> Result<api::Tenant, Error> {
    let ports =
        tx.index.ports.reserved_for(name, tx.registry()).map(|(number, _)| number).collect();
    to_api(tx, name, Entry::read(tx.records, name), &ports)
}

fn to_api(
    tx: &Transaction<'_>,
    name: &str,
    entry: Entry<Tenant>,
    ports: &BTreeSet<u16>,
) -> Result<api::Tenant, Error> {
    let mut common = common_fields(&entry);
    let is_locked_out = remaining_access::is_locked_out(tx, name);
    common.warnings.add("revoked", is_locked_out.then_some(REVOKED_MESSAGE));
    let Tenant { suspended, limits, metadata } = entry.object.ok_or_else(|| not_found(name))?;
    let metadata = if tx.caller_tenant().is_none() { metadata } else { Map::new() };
    let (ports, port_ranges) =
        (!ports.is_empty()).then(|| (ports.len(), format_ranges(ports.clone()))).unzip();
    Ok(api::Tenant { name: name.into(), suspended, limits, metadata, ports, port_ranges, common })
}

const CLOCK_SKEW_MESSAGE: &str = "the nodes' clocks differ, so the deletion may miss recently \
    signed tokens; synchronize the clocks, and revoke such tokens";
const REVOKED_MESSAGE: &str = "all credentials of this tenant are revoked";
const REPLACED_MESSAGE: &str = "this tenant already existed, and its limits and metadata were \
    replaced; send If-None-Match: * to create a tenant, and use PATCH to change one";
const ROUNDED_MESSAGE: &str =
    "metadata has a number that exceeds 64 bits and was rounded; send a string";
/// The nesting of metadata with which a list stays within the 128 levels that the commands parse.
const METADATA_DEPTH_MAX: usize = 100;
const COUNT_MAX: u64 = 1_000_000_000;
const BANDWIDTH_MAX: u64 = 1_000_000_000_000;
const METADATA_MAX_BYTES: usize = 4_096;
