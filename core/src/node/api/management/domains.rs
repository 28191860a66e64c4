//! The routes under `/domains` (`spec/management.md`).
//!
//! A tenant's claim has a record of its own, so nothing that a tenant sends or receives depends on
//! another tenant's domains.

use super::filter::Filter;
use super::transaction::common_fields;
use super::{Error, Output, Transaction, access_review, names, summarize};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::acme::parse_certificate_name;
use crate::cluster::api::management as api;
use crate::cluster::management::domain::{
    Claim, DnsStatus, challenge_status_name, claim_key, split_key,
};
use crate::cluster::management::{Domain, Entry, owning_tenant};
use crate::cluster::records::{Kind, NEVER_EXPIRES};
use crate::node::api::domains::DomainState;
use crate::routing::{EndpointId, PlainNames as _};
use serde_json::json;

pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let filter = Filter::parse_with_endpoint(tx, &["active", "pending", "failed"])?;
    let listing = &filter.page_request;
    let domains = &tx.index.domains;
    let keys: &mut dyn Iterator<Item = &str> = match &listing.tenant {
        Some(name) if !tx.has_plain_names() => {
            &mut domains.keys_for_tenant(name).skip_while(|key| **key <= *listing.after)
        }
        Some(_) | None => &mut domains.keys_after(&listing.after),
    };
    let keys = keys.filter(|key| is_visible(tx, key));
    Ok(filter.build_page("domains", keys, |key| {
        to_api(tx, key).ok().map(|domain| (domain.status.clone(), json!(domain)))
    }))
}

pub(in crate::node) fn get(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let host = host_from_path(tx)?;
    let key = visible_keys(tx, &host).first().copied().ok_or_else(|| not_found(&host))?;
    Ok(Output::new(&to_api(tx, key)?))
}

/// Handles PUT and PATCH.
pub(in crate::node) fn put(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let host = host_from_path(tx)?;
    let domains = &tx.index.domains;
    let keys = visible_keys(tx, &host);
    let holder = domains.routing_entry_key(&host);
    // A claim without a proof must not keep the operator from creating the domain.
    let is_edit = tx.is_patch() || tx.has_if_match();
    let current =
        if is_edit || tx.caller_tenant().is_some() { keys.first().copied() } else { holder };
    if current.is_none() && tx.is_patch() {
        return Err(not_found(&host));
    }
    let new_key = record_key_for_caller(tx, &host);
    tx.check_preconditions(&read_entry(tx, current.unwrap_or(&new_key)))?;
    let endpoint = parse(tx, &host, current.and_then(|key| domains.endpoint(key)))?;
    if current.is_none() {
        require_claimable(tx, &host)?;
    }
    if let Some(parent) = host.strip_prefix("*.") {
        check_wildcard(tx, parent, &endpoint)?;
        current.map_or_else(|| tx.require_object_support(), |_| Ok(()))?;
    }
    let has_same_owner = |key: &str| {
        split_key(key).1.is_none_or(|tenant| tenant == owning_tenant(endpoint.as_str()))
    };
    let kept = if tx.caller_tenant().is_some() {
        current
    } else {
        holder.filter(|holder| has_same_owner(holder))
    };
    let key = kept.unwrap_or(&new_key);
    require_movable(tx, key, &endpoint)?;
    if domains.endpoint(key) != Some(&endpoint) {
        names::check_endpoint(tx, &(&endpoint).into());
    }
    access_review::check(tx, |_| {}, |objects| objects.set_domain(&host, Some(&endpoint)))?;
    assign(tx, key, &endpoint)?;
    // A former holder must not get the name back when this domain is deleted.
    for other in keys.into_iter().filter(|other| *other != key) {
        if is_proven(tx, other) || has_same_owner(other) {
            let mut entry = read_entry(tx, other).prepare_deletion();
            tx.write_next_version(other, &mut entry, None, NEVER_EXPIRES)?;
        }
    }
    if holder.is_none() && key == host {
        DnsStatus::forget(tx.records, &host);
    }
    tx.domain_checker.check_now(tx.node.now, key, &endpoint);
    let mut output = Output::new(&to_api(tx, key)?).with_created_status(current.is_none());
    if tx.caller_tenant().is_none() {
        warn_about_owner(tx, &mut output, &host, endpoint.as_str());
    }
    Ok(output)
}

/// Warns if the operator has given `host` to another owner.
fn warn_about_owner(tx: &Transaction<'_>, output: &mut Output, host: &str, endpoint: &str) {
    // Without a domain, a name under the public URL leads to the endpoint of that name.
    let implied = tx.node.config.endpoint_at(host);
    let implied =
        implied.filter(|endpoint| tx.registry().tenant(owning_tenant(endpoint.as_str())).is_some());
    let current = tx
        .registry()
        .domains
        .get(host)
        .or_else(|| tx.node.snapshot.rules.hosts.find(host.as_bytes()));
    if let Some(before) = current.or(implied.as_ref()).map(EndpointId::as_str)
        && owning_tenant(before) != owning_tenant(endpoint)
    {
        let text = format!("{host} has moved from {before}, which has another owner");
        output.add_warning("domain_moved", &text);
    }
}

pub(in crate::node) fn delete(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let host = host_from_path(tx)?;
    let keys = keys_to_delete(tx, &host)?;
    let own = record_key_for_caller(tx, &host);
    let is_known = tx
        .records
        .record(Kind::DOMAIN, own.as_bytes())
        .is_some_and(|record| record.expires == NEVER_EXPIRES);
    let mut claims = tx.records.iter_prefix(Kind::DOMAIN, claim_key(&host, ""), "");
    let was_claimed = tx.caller_tenant().is_none() && claims.next().is_some();
    drop(claims);
    if keys.is_empty() && !is_known && !was_claimed {
        return Err(not_found(&host));
    }
    tx.check_entity_tags(&read_entry(tx, keys.first().copied().unwrap_or(&own)))?;
    if tx.index.domains.routing_entry_key(&host).is_some_and(|holder| keys.contains(&holder)) {
        access_review::check(tx, |_| {}, |objects| objects.set_domain(&host, None))?;
    } else {
        access_review::check_doubts(tx)?;
    }
    // A repeated request finds none of the entries that the first one has deleted.
    tx.require_on_all_nodes(Kind::DOMAIN, &host);
    tx.require_on_all_nodes(Kind::DOMAIN, &own);
    if was_claimed {
        let claims = tx.records.iter_prefix(Kind::DOMAIN, claim_key(&host, ""), "");
        tx.required_records.extend(claims.cloned());
    }
    if let Some(tenant) = tx.caller_tenant() {
        tx.require_on_all_nodes(Kind::TENANT, tenant);
    }
    // The last change is the one in the audit log.
    for key in keys.iter().rev() {
        let endpoint = tx.index.domains.endpoint(key).map_or("", EndpointId::as_str);
        save(tx, (key, endpoint), read_entry(tx, key).prepare_deletion(), None)?;
    }
    if tx.index.domains.routing_entry_key(&host).is_some_and(|holder| keys.contains(&holder)) {
        DnsStatus::forget(tx.records, &host);
    }
    if !is_known && tx.caller_tenant().is_some() {
        // The operator's deleted entry names no tenant, so a repeated request needs this one.
        _ = tx.write_next_version(&own, &mut read_entry(tx, &own), None, NEVER_EXPIRES);
    }
    Ok(Output::deleted())
}

/// Returns the entries that a deletion selects, with the holder first. Several endpoints can have an
/// entry for one name, and the parameter `endpoint` chooses among them.
fn keys_to_delete<'a>(tx: &mut Transaction<'a>, host: &str) -> Result<Vec<&'a str>, Error> {
    let mut parameters = tx.parameters()?;
    let wanted: Option<EndpointId> = parameters.take_parsed("endpoint")?;
    parameters.reject_unknown()?;
    let domains = &tx.index.domains;
    let holder = domains.routing_entry_key(host);
    let all = visible_keys(tx, host);
    let Some(wanted) = wanted else {
        if all.len() > 1 && tx.command.checks_names {
            let describe = |key: &&str| {
                let kind = if holder == Some(*key) { "domain" } else { "claim" };
                Some(format!("the {kind} of {}", domains.endpoint(key)?))
            };
            let entries: Vec<_> = all.iter().filter_map(describe).collect();
            let entries = summarize(&entries);
            let text = format!("this removes {entries}; to remove only one, name its endpoint");
            tx.doubts.add("several_claims", [text]);
        }
        return Ok(all);
    };
    let is_wanted = |key: &str| domains.endpoint(key) == Some(&wanted);
    if !all.is_empty() && !all.iter().any(|key| is_wanted(key)) {
        return Err(not_found(&format!("{host} for {wanted}")));
    }
    // A proven claim would take the name over at once.
    let frees_name = holder.is_some_and(is_wanted);
    Ok(all.into_iter().filter(|key| is_wanted(key) || frees_name && is_proven(tx, key)).collect())
}

fn is_proven(tx: &Transaction<'_>, key: &str) -> bool {
    read_entry(tx, key).object.and_then(|domain| domain.claim?.proven).is_some()
}

/// Empties the domains and claims of a tenant that has been deleted.
pub(super) fn erase_for_tenant(tx: &mut Transaction<'_>, tenant: &str) {
    let domains = &tx.index.domains;
    // A claim for a plain name is indexed under that name.
    let claims = domains.keys_after("").filter(|key| split_key(key).1 == Some(tenant));
    for key in domains.keys_for_tenant(tenant).chain(claims).collect::<BTreeSet<_>>() {
        let (host, claimant) = split_key(key);
        let expires = claimant.map_or(NEVER_EXPIRES, |_| UnixTime::from_unix(0));
        _ = tx.write_next_version(key, &mut read_entry(tx, key).prepare_deletion(), None, expires);
        if domains.routing_entry_key(host) == Some(key) {
            DnsStatus::forget(tx.records, host);
        }
    }
}

/// Returns the host name in the path, in lowercase and without a trailing dot.
fn host_from_path(tx: &Transaction<'_>) -> Result<String, Error> {
    parse_certificate_name(tx.path_param(0)).map_err(|why| Error::invalid("name", why))
}

/// Returns the key under which the caller creates a domain.
fn record_key_for_caller(tx: &Transaction<'_>, host: &str) -> String {
    tx.caller_tenant().map_or_else(|| host.into(), |name| claim_key(host, name))
}

/// Returns the keys of the domain and the claims that the caller may see, with the holder first.
fn visible_keys<'a>(tx: &Transaction<'a>, host: &str) -> Vec<&'a str> {
    let domains = &tx.index.domains;
    let mut keys: Vec<_> = domains.keys_for_host(host).filter(|key| is_visible(tx, key)).collect();
    let holder = domains.routing_entry_key(host);
    keys.sort_by_key(|key| Some(*key) != holder);
    keys
}

fn is_visible(tx: &Transaction<'_>, key: &str) -> bool {
    let endpoint = tx.index.domains.endpoint(key).map(EndpointId::as_str);
    endpoint.is_some_and(|endpoint| {
        tx.caller_tenant() == Some(owning_tenant(endpoint)) || tx.require_owner(endpoint).is_ok()
    })
}

/// Returns an entry, without its object if that belonged to a deleted tenant.
fn read_entry(tx: &Transaction<'_>, key: &str) -> Entry<Domain> {
    let mut entry = Entry::<Domain>::read(tx.records, key);
    entry.object.take_if(|domain| domain.epoch < tx.owner_epoch(&domain.endpoint));
    entry
}

fn parse(
    tx: &Transaction<'_>,
    host: &str,
    current: Option<&EndpointId>,
) -> Result<EndpointId, Error> {
    let mut body = tx.body(&json!({ "endpoint": current.map(EndpointId::as_str) }))?;
    body.take_path_field("name", host)?;
    let expected = "an endpoint ID such as acme-api";
    let text: Option<String> = body.take("endpoint", expected)?;
    body.reject_unknown(&["verified", "status", "message", "missing_records"])?;
    let endpoint = text.and_then(|text| text.parse().ok()).filter(EndpointId::is_public);
    let endpoint =
        endpoint.ok_or_else(|| Error::invalid("endpoint", format!("expected {expected}")))?;
    tx.require_owner(endpoint.as_str()).map(|()| endpoint)
}

/// Fails if the caller is a tenant who may not add a claim to `host`.
fn require_claimable(tx: &Transaction<'_>, host: &str) -> Result<(), Error> {
    let Some(tenant) = tx.caller_tenant() else { return Ok(()) };
    let is_in_file = tx.node.snapshot.rules.hosts.find_in_file(host).is_some();
    // In a CONNECT request, a single label is the ID of an endpoint.
    if is_in_file
        || tx.domain_checker.cluster_names.contains(host)
        || !host.trim_start_matches("*.").contains('.')
    {
        return Err(Error::invalid("name", "only the server's operator can assign this name"));
    }
    let domains = &tx.index.domains;
    let mut keys: BTreeSet<_> = domains.keys_for_tenant(tenant).collect();
    if tx.plain_name_holders().contains(tenant) {
        keys.extend(domains.keys_after("").filter(|key| split_key(key).1 == Some(tenant)));
    }
    tx.require_capacity("domains", keys.iter().map(|key| domains.endpoint(key).is_some()))
}

/// Fails if a tenant would obtain a domain by moving it from a plain name to `endpoint`.
fn require_movable(tx: &Transaction<'_>, key: &str, endpoint: &EndpointId) -> Result<(), Error> {
    let is_plain = |id: &EndpointId| tx.registry().is_plain(id.as_str());
    let Some(current) = tx.index.domains.endpoint(key).filter(|id| is_plain(id)) else {
        return Ok(());
    };
    tx.require_owner(current.as_str())?;
    // The tenant would keep the domain after losing the plain names, without any proof in DNS.
    let is_taken = !is_plain(endpoint) && split_key(key).1 != tx.caller_tenant();
    if is_taken {
        tx.require_operator()?;
    }
    Ok(())
}

/// Fails if a wildcard for the names below `parent` would cover those of other tenants.
pub(super) fn check_wildcard(
    tx: &Transaction<'_>,
    parent: &str,
    endpoint: &EndpointId,
) -> Result<(), Error> {
    let public = tx.node.config.public_url.as_ref();
    if public.is_some_and(|url| url.bare_host().eq_ignore_ascii_case(parent)) {
        return Err(Error::invalid("name", "this wildcard would match all endpoints"));
    }
    let implied = tx.node.config.endpoint_at(parent);
    let tenant =
        implied.and_then(|endpoint| tx.registry().tenant_of(endpoint.as_str().rsplit('.').next()?));
    match tenant.filter(|tenant| **tenant != *owning_tenant(endpoint.as_str())) {
        Some(name) => Err(Error::conflict(format!("{parent} belongs to the tenant {name}"))),
        None => Ok(()),
    }
}

/// Sets the endpoint of a domain or claim. A claim keeps its proof.
fn assign(tx: &mut Transaction<'_>, key: &str, endpoint: &EndpointId) -> Result<(), Error> {
    let entry = read_entry(tx, key);
    let endpoint = endpoint.as_str();
    let claim = match &entry.object {
        Some(old) if old.endpoint == endpoint => {
            tx.require_on_all_nodes(Kind::TENANT, owning_tenant(endpoint));
            tx.require_on_all_nodes(Kind::DOMAIN, key);
            return Ok(());
        }
        Some(old) => {
            old.claim.map(|claim| Claim { revision: claim.revision.saturating_add(1), ..claim })
        }
        None => split_key(key).1.map(|_| Claim::default()),
    };
    let domain = Domain { endpoint: endpoint.into(), epoch: tx.owner_epoch(endpoint), claim };
    save(tx, (key, endpoint), entry, Some(domain))
}

/// Saves an entry, and keeps the details of its storage out of the audit log.
fn save(
    tx: &mut Transaction<'_>,
    (key, endpoint): (&str, &str),
    mut entry: Entry<Domain>,
    domain: Option<Domain>,
) -> Result<(), Error> {
    tx.save_and_audit((key, endpoint), &mut entry, domain)?;
    if let Some(change) = &mut tx.audit_entry {
        change.object = format!("domain {}", split_key(key).0);
        change.fields.retain(|field| field == "endpoint");
    }
    Ok(())
}

fn not_found(host: &str) -> Error {
    Error::not_found("domain", host)
}

fn to_api(tx: &Transaction<'_>, key: &str) -> Result<api::Domain, Error> {
    let host = split_key(key).0;
    let entry = read_entry(tx, key);
    let common = common_fields(&entry);
    let Domain { endpoint, claim, .. } = entry.object.ok_or_else(|| not_found(host))?;
    let id = endpoint.parse().map_err(|_| not_found(host))?;
    let holder = tx.index.domains.routing_entry_key(host);
    let standing = match claim.filter(|_| holder != Some(key)) {
        None => DomainState::Assigned {
            name: DnsStatus::read(tx.records, host),
            challenge: DnsStatus::read(tx.records, &challenge_status_name(host)),
        },
        Some(claim) if holder.is_some() && (claim.blocked || claim.proven.is_some()) => {
            DomainState::Blocked
        }
        Some(_) => DomainState::Unproven,
    };
    let status = tx.domain_checker.status(
        (host, &id),
        standing,
        tx.node.snapshot,
        (tx.node.now, tx.request),
    );
    let verified = matches!(standing, DomainState::Assigned { .. });
    Ok(api::Domain { name: host.into(), endpoint, verified, common, ..status })
}
