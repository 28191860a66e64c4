//! The routes under `/tenants/NAME/credentials`.

use super::filter::Filter;
use super::ownership::check_delegation;
use super::transaction::{RECORDS_MAX, common_fields, default_endpoints};
use super::{Body, Error, Output, Transaction, last_use, remaining_access, tenants};
use crate::access::auth::{EndpointPattern, Revoked};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::{fnv1a, splitmix64};
use crate::cluster::api::management as api;
use crate::cluster::management::{
    Creator, Credential, Entry, Object as _, Scope, credential_prefix, grants, token,
};
use crate::cluster::records::ActorRole;
use crate::cluster::records::{Kind, NEVER_EXPIRES};
use crate::interface::host::Port;
use serde_json::json;

/// Lists the credentials of the tenant in the path, or of all tenants if the path has none.
pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let named = tx.command.path_params.first().map(|_| tenant_from_path(tx)).transpose()?;
    let filter = Filter::parse(tx, tx.parameters()?, &["active", "expired", "revoked"])?;
    let prefix = |name: Option<&str>| name.map(credential_prefix).unwrap_or_default();
    // The cursors omit the tenant that the path names.
    let base = prefix(named.as_deref());
    let listing = &filter.page_request;
    let only = prefix(named.as_deref().or(listing.tenant.as_deref()));
    let all = tx.records.iter_prefix(Kind::CREDENTIAL, only, &format!("{base}{}", listing.after));
    let all = all.filter(|record| tx.registry().credentials.get(record.key_text()).is_some());
    let cursors = all.filter_map(|record| record.key_text().strip_prefix(base.as_str()));
    Ok(filter.build_page("credentials", cursors, |cursor| {
        let key = format!("{base}{cursor}");
        to_api(tx, &key, Entry::read(tx.records, &key))
            .ok()
            .map(|credential| (credential.state.clone(), json!(credential)))
    }))
}

pub(in crate::node) fn get(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let (key, entry) = find(tx)?;
    Ok(Output::new(&to_api(tx, &key, entry)?))
}

pub(in crate::node) fn create(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let name = tenants::name_from_path(tx)?;
    let parsed = parse(tx, &name);
    // This refusal precedes `not_found`, so that a client need not create the tenant to get it.
    let has_plain_names = parsed.as_ref().is_ok_and(|credential| credential.plain_names);
    let sharing = if has_plain_names { check_delegation(tx, &name)? } else { None };
    tx.registry().tenant(&name).ok_or_else(|| tenants::not_found(&name))?;
    let mut credential = parsed?;
    let requested = credential.expires;
    inherit_restrictions(tx, &mut credential)?;
    let is_shortened = credential.expires != requested;
    let generation = tx.owner_epoch(&name);
    let id = new_id(tx, &name)?;
    let key = credential_prefix(&name) + &id;
    let obsolete = require_capacity(tx, &name)?;
    // A token for an agent or a CI job must not open the tenant's other private endpoints, unless
    // its creator has named them.
    let body = Body::parse(&tx.request.body)?;
    let names_endpoints = body.has("endpoints") && !body.is_null("endpoints");
    let own_private_only = credential.effective_scope() == Scope::Connect && !names_endpoints;
    let unix = tx.request.received_at;
    let token = token::generate((&name, &id), &credential, own_private_only, unix, tx.rng);
    credential.hash = token::hash(token.as_bytes());
    let mut entry = Entry { generation, ..Entry::read(tx.records, &key) };
    tx.check_preconditions(&entry)?;
    tx.save_and_audit((&key, &name), &mut entry, Some(credential))?;
    if let Some(old) = obsolete {
        last_use::erase(tx.records, &old);
        tenants::erase_objects::<Credential>(tx, &[old], generation.saturating_add(1));
    }
    let host = String::from_utf8_lossy(tx.command.head.fields.get("host").unwrap_or_default());
    let invite = tx.node.invites.map(|invites| invites.write(&token, &host));
    let mut output =
        Output::new(&api::Credential { token: Some(token), invite, ..to_api(tx, &key, entry)? });
    if !tx.node.config.token_ports.contains(&Port::Upstream) {
        output.add_warning("port_open", OPEN_PORT_MESSAGE);
    }
    if let Some(text) = sharing {
        output.add_warning("plain_names_shared", &text);
    }
    if is_shortened {
        output.add_warning("expiry_capped", SHORTENED_MESSAGE);
    }
    Ok(output.with_created_status(true))
}

pub(in crate::node) fn patch(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let (key, mut entry) = find(tx)?;
    let current = entry.object.clone().ok_or_else(|| not_found(&key))?;
    tx.check_preconditions(&entry)?;
    let mut body = Body::parse(&tx.request.body)?;
    if let Some(field) = ["scope", "endpoints", "plain_names"].iter().find(|field| body.has(field))
    {
        return Err(Error::invalid(field, "is part of the token; create a new credential instead"));
    }
    let keeps_description = !body.has("description");
    let sets_expiry = body.has("expires") || body.has("lifetime") && !body.is_null("lifetime");
    let description = parse_description(&mut body)?;
    let requested = parse_expiry(tx, &mut body)?;
    body.reject_unknown(&[])?;
    let description = if keeps_description { current.description.clone() } else { description };
    let requested = if sets_expiry { requested } else { current.expires };
    let expires = extended_expiry(tx, &to_api(tx, &key, entry.clone())?, requested)?;
    let sharing = if expires == current.expires { None } else { require_creatable(tx, &key)? };
    tx.save_and_audit(
        (&key, tx.path_param(0)),
        &mut entry,
        Some(Credential { expires, description, ..current }),
    )?;
    let mut output = Output::new(&to_api(tx, &key, entry)?);
    if let Some(text) = sharing {
        output.add_warning("plain_names_shared", &text);
    }
    if expires != requested {
        output.add_warning("expiry_capped", "the caller's own expiry has limited the extension");
    }
    Ok(output)
}

pub(in crate::node) fn delete(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let (key, mut entry) = find(tx)?;
    tx.check_preconditions(&entry)?;
    let mut output = Output::deleted();
    remaining_access::before_credential_deletion(tx, &key, &mut output);
    // No concurrent change can replace a higher generation.
    entry.generation = entry.generation.saturating_add(1);
    tx.save_and_audit((&key, tx.path_param(0)), &mut entry, None)?;
    last_use::erase(tx.records, &key);
    Ok(output)
}

/// Fails unless the caller could create a credential that allows as much as the one with this key.
/// Returns the warning about shared plain names, if there is one.
fn require_creatable(tx: &Transaction<'_>, key: &str) -> Result<Option<String>, Error> {
    let credential = tx.registry().credentials.get(key).ok_or_else(|| not_found(key))?;
    // A new credential would inherit the caller's revoked endpoints.
    if let Some(caller) = tx.request.caller.principal().filter(|_| tx.caller_tenant().is_some()) {
        let revocations = tx.node.revocations;
        for name in revocations.endpoints_with_prefix("") {
            let is_revoked = |issued| {
                revocations.revokes(Revoked::Endpoint, name, issued, tx.request.received_at)
            };
            let endpoint = name.text();
            let is_covered = |id| credential.endpoints.iter().any(|pattern| pattern.fits(&id));
            if is_revoked(caller.grant.issued)
                && !is_revoked(credential.issued)
                && endpoint.parse().is_ok_and(is_covered)
                && tx.require_owner(&endpoint).is_ok()
            {
                let why = format!("this credential allows {endpoint}, which is revoked for yours");
                return Err(Error::from_reason(Reason::Forbidden, why));
            }
        }
    }
    if credential.plain_names { check_delegation(tx, tx.path_param(0)) } else { Ok(None) }
}

/// Fails if the caller may not have another valid credential. Returns the key of an expired
/// credential that must give up its record.
fn require_capacity(tx: &Transaction<'_>, name: &str) -> Result<Option<String>, Error> {
    let all = tx.records.iter_prefix(Kind::CREDENTIAL, credential_prefix(name), "");
    let keys = all
        .take_while(|_| tx.caller_tenant().is_some())
        .filter(|record| record.expires == NEVER_EXPIRES);
    let end_of = |key: &str| {
        tx.registry().credentials.get(key).map(|credential| comparable_expiry(credential.expires))
    };
    let all: Vec<_> = keys.map(|record| (end_of(record.key_text()), record.key_text())).collect();
    let unix = tx.request.received_at;
    let is_old = |at: Option<u64>| at.is_some_and(|at| at.saturating_add(RETENTION) <= unix);
    let recent = all.iter().filter(|entry| !is_old(entry.0));
    tx.require_capacity("credentials", recent.map(|entry| entry.0.is_some_and(|at| at > unix)))?;
    let oldest = all.iter().filter(|entry| is_old(entry.0) && all.len() >= RECORDS_MAX).min();
    Ok(oldest.map(|entry| entry.1.into()))
}

/// Returns the expiry that a credential gets if the caller asks for `requested`.
fn extended_expiry(
    tx: &Transaction<'_>,
    current: &api::Credential,
    requested: Option<u64>,
) -> Result<Option<u64>, Error> {
    if requested == current.expires {
        return Ok(requested);
    } else if comparable_expiry(requested) < comparable_expiry(current.expires) {
        return Err(Error::invalid(
            "expires",
            "can only become later; delete the credential to end it",
        ));
    } else if current.revoked || current.state == "expired" && was_revoked(tx, &current.id) {
        return Err(Error::conflict("this credential was revoked; create a new one"));
    } else if comparable_expiry(current.expires) <= tx.request.received_at {
        require_capacity(tx, &current.tenant)?;
    }
    let mut capped = Credential { expires: requested, ..Credential::default() };
    inherit_restrictions(tx, &mut capped)?;
    Ok(if comparable_expiry(capped.expires) > comparable_expiry(current.expires) {
        capped.expires
    } else {
        current.expires
    })
}

/// Finds a lapsed revocation. `pico revoke` of 0.1.3 ends one when the token expires.
fn was_revoked(tx: &Transaction<'_>, id: &str) -> bool {
    tx.records
        .iter(Kind::REVOCATION)
        .any(|record| record.value.is_some() && record.key_text().contains(id))
}

/// Returns an expiry in a form that can be compared.
fn comparable_expiry(expires: Option<u64>) -> u64 {
    expires.unwrap_or(u64::MAX)
}

/// Chooses the ID of a credential. An `Idempotency-Key` determines at least its first 12 digits.
fn new_id(tx: &mut Transaction<'_>, name: &str) -> Result<String, Error> {
    let random = tx.rng.next_u64();
    let prefix = credential_prefix(name);
    let key = tx.command.head.fields.get("idempotency-key").filter(|key| !key.is_empty());
    let salt = format!("{prefix}{}/", tx.owner_epoch(name));
    let id = key.map_or(random, |key| splitmix64(fnv1a(&[salt.as_bytes(), key].concat())));
    let mut same =
        tx.records.iter_prefix(Kind::CREDENTIAL, format!("{prefix}{:012x}", id >> 16), "");
    if let Some(id) = same.next().and_then(|record| record.key_text().strip_prefix(&prefix)) {
        let why = format!(
            "this Idempotency-Key has already created the credential {id}, whose token cannot be \
             shown again; if the token was lost, delete the credential and use a new key"
        );
        return Err(Error::conflict(why).with_detail("id", id));
    }
    // An unreachable node may have run the same request, and a merge would keep only one token.
    let suffix = if tx.node.has_unreachable_nodes { 1 + random % 0xffff } else { 0 };
    Ok(format!("{:016x}", id ^ suffix))
}

/// Returns the name of the tenant in the path, which must exist.
fn tenant_from_path(tx: &Transaction<'_>) -> Result<String, Error> {
    let name = tenants::name_from_path(tx)?;
    tx.registry().tenant(&name).ok_or_else(|| tenants::not_found(&name))?;
    Ok(name)
}

/// Returns the key and the entry of the credential in the path, which may have been deleted.
fn find(tx: &Transaction<'_>) -> Result<(String, Entry<Credential>), Error> {
    let name = tenant_from_path(tx)?;
    let id = tx.path_param(1);
    if id.len() > ID_BYTES {
        return Err(Error::invalid("id", "expected the credential's ID, which has 16 hex digits"));
    }
    let key = credential_prefix(&name) + id;
    tx.records.record(Kind::CREDENTIAL, key.as_bytes()).ok_or_else(|| not_found(&key))?;
    let mut entry = Entry::read(tx.records, &key);
    entry.object.take_if(|_| tx.registry().credentials.get(&key).is_none());
    Ok((key, entry))
}

fn parse(tx: &Transaction<'_>, name: &str) -> Result<Credential, Error> {
    let mut body = Body::parse(&tx.request.body)?;
    let description = parse_description(&mut body)?;
    let scope = body.take("scope", "connect, read or manage")?.unwrap_or_default();
    let given =
        body.take_list_or("endpoints", "expected at least one item; omit the field to allow all")?;
    let plain_names = body.take("plain_names", "true or false")?.unwrap_or(false);
    let expires = parse_expiry(tx, &mut body)?;
    body.reject_unknown(&[])?;
    if plain_names && !given.is_empty() {
        return Err(Error::invalid("plain_names", "cannot be combined with endpoints"));
    }
    let endpoints = parse_endpoint_patterns(tx, name, scope, &given);
    let endpoints = endpoints.map_err(|why| Error::invalid("endpoints", why))?;
    let scope = if scope == Scope::Read { Scope::Connect } else { scope };
    let created_by = tx.request.caller.principal().map(|holder| Creator {
        role: tx.request.caller.role(),
        actor: holder.grant.name.clone(),
        token_id: holder.grant.id.iter().map(|id| id.without_issuer().text()).collect(),
    });
    Ok(Credential {
        scope,
        endpoints,
        plain_names,
        expires,
        description,
        created_by,
        ..Credential::default()
    })
}

fn parse_expiry(tx: &Transaction<'_>, body: &mut Body) -> Result<Option<u64>, Error> {
    let lifetime = body.take_positive("lifetime", LIFETIME_MAX)?;
    let unix = tx.request.received_at;
    let expires = match (body.take::<u64>("expires", "a time in Unix seconds")?, lifetime) {
        (Some(_), Some(_)) => Err("cannot be combined with lifetime"),
        (Some(at), None) if at <= unix || at > unix + LIFETIME_MAX => {
            Err("expected a time within the next 100 years, in Unix seconds")
        }
        (at, _) => Ok(at.or(lifetime.map(|seconds| unix + seconds))),
    };
    expires.map_err(|why| Error::invalid("expires", why))
}

/// Keeps a tenant from escaping an expiry or a revocation by creating another credential.
fn inherit_restrictions(tx: &Transaction<'_>, credential: &mut Credential) -> Result<(), Error> {
    let key = tx.request.caller.principal().and_then(|holder| holder.credential_key());
    let Some(key) = key else { return Ok(()) };
    let parent = tx.registry().credentials.get(&key).ok_or_else(|| not_found(&key))?;
    credential.expires = credential.expires.into_iter().chain(parent.expires).min();
    credential.issued = Some(parent.issued);
    Ok(())
}

fn parse_endpoint_patterns(
    tx: &Transaction<'_>,
    name: &str,
    scope: Scope,
    given: &[String],
) -> Result<Vec<String>, String> {
    if given.is_empty() {
        return Ok(if scope == Scope::Read { Vec::new() } else { default_endpoints(name).into() });
    }
    if scope != Scope::Connect {
        return Err("can restrict only the scope connect".into());
    }
    if given.len() > ENDPOINTS_MAX {
        return Err(format!("expected at most {ENDPOINTS_MAX} items; use a pattern with *"));
    }
    given.iter().map(|text| Ok(tx.parse_tenant_pattern(name, text)?.as_str().into())).collect()
}

fn parse_description(body: &mut Body) -> Result<String, Error> {
    let text: String = body.take("description", "a string")?.unwrap_or_default();
    if text.chars().count() > DESCRIPTION_MAX {
        let why = format!("expected at most {DESCRIPTION_MAX} characters");
        return Err(Error::invalid("description", why));
    }
    Ok(text)
}

fn not_found(key: &str) -> Error {
    Error::not_found(Credential::NAME, key)
}

fn to_api(
    tx: &Transaction<'_>,
    key: &str,
    entry: Entry<Credential>,
) -> Result<api::Credential, Error> {
    let mut common = common_fields(&entry);
    let (tenant, id) = key.split_once('/').unwrap_or_default();
    let created = entry.created;
    let credential = entry.object.ok_or_else(|| not_found(key))?;
    let scope = credential.effective_scope();
    let Credential { endpoints, plain_names, expires, description, issued, mut created_by, .. } =
        credential;
    if let Some(creator) = created_by.as_mut().filter(|creator| creator.role != ActorRole::Tenant)
        && tx.caller_tenant().is_some()
    {
        creator.actor.clear();
        creator.token_id.clear();
    }
    let foreign = endpoints.iter().filter_map(|text| tx.parse_tenant_pattern(tenant, text).err());
    common.warnings.add(
        "endpoint_not_owned",
        foreign.map(|why| why + ", so the credential does not allow it"),
    );
    let index = tx.node.revocations;
    let issued = issued.unwrap_or(created);
    let now = tx.request.received_at;
    let revoked = grants::is_revoked(index, tenant, id, issued, now);
    common.warnings.add("revoked", revoked.then_some(REVOKED_MESSAGE));
    for name in index.endpoints_with_prefix(tenant) {
        let is_allowed = |id| {
            endpoints
                .iter()
                .flat_map(|text| EndpointPattern::parse(text))
                .any(|pattern| pattern.fits(&id))
        };
        if name.text().parse().is_ok_and(is_allowed)
            && index.revokes(Revoked::Endpoint, name, issued, now)
        {
            let text = format!("this credential is revoked for {}", name.text());
            common.warnings.add("endpoint_revoked", [text]);
        }
    }
    let nodes = (tx.node.config.instance_id, tx.node.peers);
    let last_used = last_use::read(tx.records, key, nodes, tx.request.received_at);
    let state = if comparable_expiry(expires) <= now { "expired" } else { "active" };
    let state = if revoked { "revoked" } else { state }.into();
    let rest = api::Credential {
        plain_names,
        last_used,
        revoked,
        state,
        created_by,
        ..api::Credential::default()
    };
    let id = id.into();
    let tenant = tenant.into();
    Ok(api::Credential { id, tenant, description, scope, endpoints, expires, common, ..rest })
}

const OPEN_PORT_MESSAGE: &str = "the upstream port requires no tokens, so anybody can register \
    this tenant's endpoints, and deleting the credential closes no tunnel; set \
    upstream.auth.keys-file";
const SHORTENED_MESSAGE: &str =
    "this credential expires together with the credential that created it";
const REVOKED_MESSAGE: &str =
    "this credential is revoked; the operator can see why with pico status revocations";
/// The seconds for which an expired credential is always kept. This limits how fast a tenant can
/// fill the storage.
const RETENTION: u64 = 24 * 60 * 60;
const ID_BYTES: usize = 16;
/// The maximum number of patterns, with which a token still fits into an invite.
const ENDPOINTS_MAX: usize = 16;
const DESCRIPTION_MAX: usize = 255;
/// The maximum lifetime, in seconds.
const LIFETIME_MAX: u64 = 100 * 366 * 24 * 60 * 60;
