//! Finds the credentials that the holder of a credential has created, directly or through others.

use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::management::{Credential, Entry, Registry, Scope, credential_prefix, grants};
use crate::cluster::records::{self, ActorRole, Kind, Record};

/// Revokes the descendants of the credential that `revocation` names, so that a thief cannot keep
/// access through them. Returns the records of their revocations.
pub(in crate::node) fn revoke(
    revocation: &Revocation,
    registry: &Registry,
    records: &mut records::Machine,
) -> Vec<Record> {
    let expires = UnixTime::from_unix(revocation.until.into());
    let mut written = Vec::new();
    for id in of_revoked(revocation, registry, records) {
        let key = Revocation { name: grants::revocation_name(&id), ..revocation.clone() }.key();
        // If the storage is full, the response lists the credential among those that stay valid.
        if records.put(Kind::REVOCATION, key.as_bytes(), &[], expires).is_ok() {
            written.extend(records.record(Kind::REVOCATION, key.as_bytes()).cloned());
        }
    }
    written
}

/// Returns the IDs of the descendants of the credential that `revocation` names, if it names one.
pub(super) fn of_revoked(
    revocation: &Revocation,
    registry: &Registry,
    records: &records::Machine,
) -> Vec<String> {
    revoked_key(revocation, records).map_or_else(Vec::new, |key| of(registry, records, key))
}

/// Returns the key of the credential that `revocation` names, if it names one.
pub(in crate::node) fn revoked_key<'a>(
    revocation: &Revocation,
    records: &'a records::Machine,
) -> Option<&'a str> {
    let id = revocation.name.without_issuer().text();
    let names = [TokenName::new(&id), TokenName::new(&id).with_issuer(&TokenName::no_issuer())];
    let is_credential_name =
        names.contains(&revocation.name) || revocation.name == grants::revocation_name(&id);
    if revocation.of != Revoked::Token || !is_credential_name {
        return None;
    }
    // The records include the credentials that were deleted, possibly by the thief.
    let mut keys = records.iter(Kind::CREDENTIAL).map(Record::key_text);
    keys.find(|key| key.split_once('/').is_some_and(|(_, own)| own == id))
}

/// Returns the IDs of the descendants of the credential with this key, which may be deleted.
pub(super) fn of(registry: &Registry, records: &records::Machine, key: &str) -> Vec<String> {
    // Only a credential with the scope `manage` can create others.
    if registry.credentials.get(key).is_some_and(|own| own.scope != Scope::Manage) {
        return Vec::new();
    }
    let (tenant, id) = key.split_once('/').unwrap_or_default();
    let prefix = credential_prefix(tenant);
    let entry = Entry::<Credential>::read(records, key);
    let own_lineage = lineage(registry, &prefix, id);
    let is_descendant = |other: &str| {
        let ancestors = lineage(registry, &prefix, other);
        if ancestors.contains(&id) {
            return true;
        }
        // A deleted credential hides its own creator. It may be a descendant if it is younger and no
        // ancestor, and if the issue time that its children inherit is not that of another family.
        let Some(oldest) = ancestors.last() else { return false };
        let oldest_key = format!("{prefix}{oldest}");
        let issued = |key: &str| registry.credentials.get(key).map(|credential| credential.issued);
        let family = issued(&format!("{prefix}{other}"));
        let created = Entry::<Credential>::read(records, &oldest_key).created;
        let is_related = match issued(key) {
            Some(own) => family == Some(own),
            None => family.is_some_and(|family| family <= entry.created),
        };
        issued(&oldest_key).is_none()
            && !own_lineage.contains(oldest)
            && is_related
            && (created == 0 || created >= entry.created)
    };
    let keys = records.iter_prefix(Kind::CREDENTIAL, prefix.clone(), "").map(Record::key_text);
    let live = keys.filter(|key| registry.credentials.get(key).is_some());
    let others = live.filter_map(|key| key.strip_prefix(&prefix)).filter(|other| *other != id);
    others.filter(|other| is_descendant(other)).map(String::from).collect()
}

/// Returns `id` and the IDs of its creators, up to one that is deleted or that an operator created.
fn lineage<'a>(registry: &'a Registry, prefix: &str, id: &'a str) -> Vec<&'a str> {
    let has_existed = |id: &str| {
        let key = format!("{prefix}{id}");
        registry.credentials.get(&key).is_some() || registry.deleted_credentials.get(&key).is_some()
    };
    let mut ids = Vec::from([id]);
    let mut current = id;
    while let Some(credential) = registry.credentials.get(&format!("{prefix}{current}"))
        && let Some(creator) = &credential.created_by
        // The admin token of an invite has the ID of the invite's credential.
        && (creator.role == ActorRole::Tenant || has_existed(&creator.token_id))
        // An edited backup can contain a cycle.
        && !ids.contains(&creator.token_id.as_str())
    {
        current = &creator.token_id;
        ids.push(current);
    }
    ids
}
