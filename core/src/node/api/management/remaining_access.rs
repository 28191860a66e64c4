//! Names the access that outlasts the removal of a token or a tenant (`spec/management.md`).

use super::output::summarize;
use super::{Output, Transaction, descendants};
use crate::access::auth::index::Index;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::cluster::api::management::Warnings;
use crate::cluster::management::{
    ActiveCredential, Credential, Entry, Registry, credential_prefix, grants,
};
use crate::cluster::records::{self, Kind, Record};
use crate::routing::PlainNames as _;

/// The description of a credential from `pico invite`.
pub const INVITE_DESCRIPTION: &str = "pico invite";
/// The description if the invite also has an admin token, whose ID is that of the credential.
pub const ADMIN_INVITE_DESCRIPTION: &str = "pico invite with admin access";
/// The description up to version 0.1.6, whose admin tokens have an ID that no node has recorded.
const UNLINKED_INVITE_DESCRIPTION: &str = "pico invite --admin";

/// Warns about the access that the holder of a revoked token or subject may still have.
pub(in crate::node) fn after_revocation(
    revocation: &Revocation,
    registry: &Registry,
    revocations: &Index,
    records: &records::Machine,
    warnings: &mut Warnings,
) {
    let name = revocation.name.without_issuer().text();
    let mut all = registry.credentials.iter().filter_map(|(key, _)| key.split_once('/'));
    let tenant = all
        .find(|(_, id)| revocation.of == Revoked::Token && *id == name)
        .map(|(tenant, _)| tenant);
    let is_created = |credential: &ActiveCredential| {
        credential.created_by.as_ref().is_some_and(|creator| match revocation.of {
            Revoked::Token => creator.token_id == name,
            Revoked::Subject => creator.actor == name,
            Revoked::Endpoint | Revoked::Tunnels => false,
        })
    };
    let revoked = descendants::of_revoked(revocation, registry, records);
    if !revoked.is_empty() {
        let ids = summarize(&revoked);
        let text =
            format!("the credentials that were created with this one are revoked too: {ids}");
        warnings.add("credentials_revoked", [text]);
    }
    let now = records.unix_time().as_unix();
    let mut remaining = Vec::new();
    for (key, credential) in registry.credentials.iter() {
        let is_related = key.split('/').next() == tenant || is_created(credential);
        if is_related && grants::is_valid(registry, revocations, key, now) {
            remaining.push(String::from(key));
        }
    }
    if !remaining.is_empty() {
        remaining.sort();
        let keys = summarize(&remaining);
        let text = match tenant {
            Some(tenant) => format!(
                "other credentials of {tenant} stay valid: {keys}; to revoke them too, run: pico \
                 revoke subject {tenant}"
            ),
            None => format!("the credentials that {name} created stay valid: {keys}"),
        };
        warnings.add("credentials_remain", [text]);
    }
    if let Some(tenant) = tenant {
        let entry = Entry::read(records, &(credential_prefix(tenant) + &name));
        warnings.add("tokens_remain", admin_token_warning(tenant, &entry, revocations, now));
    }
    let user = if revocation.of == Revoked::Subject { Some(&*name) } else { tenant };
    if let Some(user) = user
        && plain_name_credentials(registry, user).next().is_some()
        && !grants::plain_name_holders(registry, revocations, now).contains(user)
    {
        warnings.add("rules_remain", plain_rules_warning(registry, user));
        warnings.add("ports_remain", plain_ports_warning(registry, user));
    }
}

/// Warns about the access that the holder of a credential keeps. Call this before the deletion.
pub(super) fn before_credential_deletion(tx: &Transaction<'_>, key: &str, output: &mut Output) {
    let registry = tx.registry();
    let now = tx.request.received_at;
    let (tenant, _) = key.split_once('/').unwrap_or_default();
    warn_if_plain_names_end(tx, tenant, key, output);
    let mut ids = descendants::of(registry, tx.records, key);
    let prefix = credential_prefix(tenant);
    ids.retain(|id| grants::is_valid(registry, tx.node.revocations, &format!("{prefix}{id}"), now));
    if !ids.is_empty() {
        let ids = summarize(&ids);
        let text = format!("the credentials that this one created stay valid, including {ids}");
        output.add_warning("credentials_remain", &text);
    }
    let entry = Entry::read(tx.records, key);
    if let Some(text) = admin_token_warning(tenant, &entry, tx.node.revocations, now) {
        output.add_warning("tokens_remain", &text);
    }
}

/// Warns about the access that a tenant's user keeps. Call this before the deletion.
pub(super) fn before_tenant_deletion(tx: &Transaction<'_>, tenant: &str, output: &mut Output) {
    let registry = tx.registry();
    let now = tx.request.received_at;
    let mut created = Vec::new();
    for (key, credential) in registry.credentials.iter() {
        if credential.created_by.as_ref().is_some_and(|creator| creator.actor == tenant)
            && key.split('/').next() != Some(tenant)
            && grants::is_valid(registry, tx.node.revocations, key, now)
        {
            created.push(String::from(key));
        }
    }
    if !created.is_empty() {
        created.sort();
        let text =
            format!("the credentials that {tenant} created stay valid: {}", summarize(&created));
        output.add_warning("credentials_remain", &text);
    }
    if plain_name_credentials(registry, tenant).next().is_some()
        && let Some(text) = plain_rules_warning(registry, tenant)
    {
        output.add_warning("rules_remain", &text);
    }
}

/// Warns if the credential with this key is the last that gives its tenant the plain names.
fn warn_if_plain_names_end(tx: &Transaction<'_>, tenant: &str, key: &str, output: &mut Output) {
    let registry = tx.registry();
    let now = tx.request.received_at;
    let has_other = plain_name_credentials(registry, tenant)
        .any(|other| other != key && grants::is_valid(registry, tx.node.revocations, other, now));
    // The calling tenant may have no right to list the rules of plain names.
    if has_other
        || tx.caller_tenant().is_some()
        || registry.plain_name_credentials.get(key).is_none()
    {
        return;
    }
    if let Some(text) = plain_rules_warning(registry, tenant) {
        output.add_warning("rules_remain", &text);
    }
    if let Some(text) = plain_ports_warning(registry, tenant) {
        output.add_warning("ports_remain", &text);
    }
}

fn plain_rules_warning(registry: &Registry, tenant: &str) -> Option<String> {
    let keys = registry.rules.iter().map(|(key, _)| key);
    let mut rules: Vec<_> = keys.filter(|key| registry.is_plain(key)).map(String::from).collect();
    rules.sort();
    (!rules.is_empty()).then(|| {
        format!(
            "the rules of plain names remain, with any passwords that {tenant} has set: {}; review \
             them with pico rule list",
            summarize(&rules)
        )
    })
}

fn plain_ports_warning(registry: &Registry, tenant: &str) -> Option<String> {
    let mut ports = Vec::new();
    for (_, port) in registry.ports.iter() {
        if port.plain_name_user.as_deref() == Some(tenant) {
            ports.push(format!("{} ({})", port.number, port.endpoint));
        }
    }
    ports.sort();
    (!ports.is_empty()).then(|| {
        format!(
            "the public ports of {tenant} for plain names stay open: {}; close them with pico port \
             delete",
            summarize(&ports)
        )
    })
}

/// Iterates over the keys of a tenant's credentials with plain names, including invalid ones.
fn plain_name_credentials<'a>(
    registry: &'a Registry,
    tenant: &'a str,
) -> impl Iterator<Item = &'a str> {
    let keys = registry.plain_name_credentials.iter().map(|(key, ())| key);
    keys.filter(move |key| key.split('/').next() == Some(tenant))
}

/// Returns whether a tenant has credentials, and all of them are revoked.
pub(super) fn is_locked_out(tx: &Transaction<'_>, tenant: &str) -> bool {
    let mut states = credential_keys(tx, tenant).filter_map(|key| {
        let entry = Entry::<Credential>::read(tx.records, key);
        let issued = entry.object?.issued.unwrap_or(entry.created);
        let (_, id) = key.split_once('/')?;
        Some(grants::is_revoked(tx.node.revocations, tenant, id, issued, tx.request.received_at))
    });
    states.next() == Some(true) && states.all(|is_revoked| is_revoked)
}

fn admin_token_warning(
    tenant: &str,
    entry: &Entry<Credential>,
    revocations: &Index,
    now: u64,
) -> Option<String> {
    let has_token = entry.object.as_ref()?.description == UNLINKED_INVITE_DESCRIPTION;
    (has_token && !is_subject_revoked(tenant, entry.created, revocations, now)).then(|| {
        format!(
            "this credential's invite also has an admin token, which stays valid unless you revoke \
             the whole invite, or run: pico revoke subject {tenant}"
        )
    })
}

/// Returns whether the tokens that Pico has signed for `subject` at the time `issued` are revoked.
fn is_subject_revoked(subject: &str, issued: u64, revocations: &Index, now: u64) -> bool {
    let name = TokenName::new(subject);
    [name.with_issuer(&TokenName::no_issuer()), name]
        .iter()
        .any(|name| revocations.revokes(Revoked::Subject, name, issued, now))
}

fn credential_keys<'a>(tx: &'a Transaction<'_>, tenant: &str) -> impl Iterator<Item = &'a str> {
    tx.records.iter_prefix(Kind::CREDENTIAL, credential_prefix(tenant), "").map(Record::key_text)
}
