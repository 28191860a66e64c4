//! Recovers one deleted tenant from a backup (`spec/management.md`).
//!
//! A deletion wins every merge, so a recovery writes the tenant's objects again as new versions in
//! the current epoch. The tenant comes last, and until then its credentials and ports are inactive.

use super::backup::{PAGE_BYTES, encode_page};
use super::ownership::{Takeover, check_delegation};
use super::{Error, Output, Transaction, domains, restore, tenants};
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::api::management::{RecoveryPage, RestoreCounts};
use crate::cluster::management::domain::split_key;
use crate::cluster::management::port::PublicPort;
use crate::cluster::management::{Credential, Domain, Entry, Object, Tenant, owning_tenant, usage};
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};
use crate::routing::PlainNames as _;

/// A tenant as a backup has it.
struct SavedTenant<'a> {
    name: &'a str,
    record: &'a Record,
    entry: Entry<Tenant>,
}

/// The progress of recovering one page.
struct Recovery<'t, 'a> {
    tx: &'t mut Transaction<'a>,
    saved: &'t SavedTenant<'t>,
    /// The tenant's current entry, which has the new epoch and the time of the deletion.
    deletion: Entry<Tenant>,
    counts: RestoreCounts,
    /// The objects that have another owner or a new version by now.
    skipped: Vec<String>,
    /// The restored objects that grant access.
    grants: Vec<String>,
}

/// Returns the requests that recover a tenant from the records of a backup, or `None` if the
/// backup lacks the tenant.
pub fn recovery_pages(records: &[Record], name: &str) -> Option<Vec<RecoveryPage>> {
    let saved = SavedTenant::find(records, name)?;
    let mut owned: Vec<_> = records.iter().filter(|record| saved.owns(record)).collect();
    // An interrupted recovery should leave as few credentials as possible.
    owned.sort_by_key(|record| record.kind == Kind::CREDENTIAL);
    let mut rest = owned.into_iter().peekable();
    let mut pages = Vec::new();
    while pages.is_empty() || rest.peek().is_some() {
        let mut bytes = Vec::new();
        let mut count = 1;
        saved.record.encode(&mut bytes);
        while let Some(record) = rest.next_if(|_| bytes.len() < PAGE_BYTES) {
            record.encode(&mut bytes);
            count += 1;
        }
        let page = encode_page(&bytes, count, rest.peek().map(|next| next.key_text().into()));
        pages.push(RecoveryPage { page, continued: !pages.is_empty(), adopt: false });
    }
    Some(pages)
}

pub(in crate::node) fn recover(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    tx.parameters()?.reject_unknown()?;
    let name = tenants::name_from_path(tx)?;
    let RecoveryPage { page, continued, adopt } = serde_json::from_slice(&tx.request.body)
        .map_err(|_| Error::invalid("body", "expected a page of a backup"))?;
    let records = restore::verify_page(tx, &page)?;
    let saved = SavedTenant::find(&records, &name)
        .ok_or_else(|| Error::invalid("records", format!("the page has no tenant {name}")))?;
    let deletion = Entry::<Tenant>::read(tx.records, &name);
    if deletion.object.is_some() {
        let why = format!("the tenant {name} exists, and only a deleted tenant can be recovered");
        return Err(Error::conflict(why));
    } else if deletion.generation <= saved.entry.generation {
        return Err(Error::conflict(format!(
            "this cluster has not deleted the tenant {name}, and may lack its revocations; restore \
             the whole backup instead"
        )));
    }
    let takeover = (!continued).then(|| Takeover::find(tx, &name).ignoring_closed_rules(tx));
    if let Some(takeover) = &takeover {
        takeover.apply(tx, adopt)?;
    }
    tx.audit_entry = Some(tx.new_audit_entry("restore", format!("tenant {name}"), &name));
    let counts = RestoreCounts::default();
    let mut recovery =
        Recovery { tx, saved: &saved, deletion, counts, skipped: Vec::new(), grants: Vec::new() };
    for record in records.iter().filter(|record| saved.owns(record)) {
        match record.kind {
            Kind::RULE => recovery.restore_rule(record),
            Kind::CREDENTIAL => recovery.restore_credential(record),
            Kind::DOMAIN => recovery.restore_domain(record),
            Kind::PORT => recovery.restore_port(record),
            _ => recovery.restore_usage(record),
        }?;
    }
    if page.next.is_none() {
        recovery.restore_tenant()?;
    }
    let mut output = recovery.finish();
    if let Some(takeover) = &takeover {
        takeover.warn(&mut output);
    }
    Ok(output)
}

impl<'a> SavedTenant<'a> {
    fn find(records: &'a [Record], name: &'a str) -> Option<Self> {
        let record = records
            .iter()
            .find(|record| record.kind == Kind::TENANT && record.key_text() == name)?;
        let entry = Entry::<Tenant>::decode(record).filter(|entry| entry.object.is_some())?;
        Some(Self { name, record, entry })
    }

    /// Returns whether a record of the backup was in effect for this tenant.
    fn owns(&self, record: &Record) -> bool {
        let key = record.key_text();
        let epoch = self.entry.generation;
        match record.kind {
            // A rule that cannot be decoded must fail the recovery, instead of being lost.
            Kind::RULE => {
                owning_tenant(key) == self.name
                    && Entry::<RuleKeys>::decode(record)
                        .is_none_or(|entry| entry.object.is_some() && entry.generation >= epoch)
            }
            Kind::CREDENTIAL => {
                key.split('/').next() == Some(self.name)
                    && decode::<Credential>(record)
                        .is_ok_and(|(entry, _)| entry.generation == epoch)
            }
            Kind::DOMAIN => decode::<Domain>(record).is_ok_and(|(_, domain)| {
                if owning_tenant(&domain.endpoint) == self.name {
                    domain.epoch >= epoch
                } else {
                    split_key(key).1 == Some(self.name)
                }
            }),
            Kind::PORT => {
                let Ok((_, PublicPort::Reserved(port))) = decode(record) else { return false };
                port.tenant.as_deref() == Some(self.name) && port.epoch == epoch
            }
            Kind::USAGE => key.split('/').next() == Some(self.name),
            _ => false,
        }
    }
}

impl Recovery<'_, '_> {
    fn restore_rule(&mut self, record: &Record) -> Result<(), Error> {
        let (saved, rule) = decode::<RuleKeys>(record)?;
        let key = record.key_text();
        let current = Entry::<RuleKeys>::read(self.tx.records, key).object;
        let is_replaceable = current.is_some_and(|current| current.is_closed() || current == rule);
        if self.tx.registry().rules.get(key).is_some() && !is_replaceable {
            self.skipped.push(format!("rule {key}"));
            return Ok(());
        }
        let users: Vec<_> = rule.users.keys().map(String::as_str).collect();
        self.grants.push(if users.is_empty() {
            format!("rule {key}")
        } else {
            format!("rule {key} (users {})", users.join(", "))
        });
        let was_adopted = saved.generation > self.saved.entry.generation;
        self.write(key, &saved, self.deletion.generation.saturating_add(was_adopted.into()), rule)
    }

    fn restore_credential(&mut self, record: &Record) -> Result<(), Error> {
        let (saved, credential) = decode::<Credential>(record)?;
        let key = record.key_text();
        let detail = if credential.plain_names { " (plain names)" } else { "" };
        let description = format!("credential {key}{detail}");
        if credential.plain_names && check_delegation(self.tx, self.saved.name).is_err() {
            self.skipped.push(description);
            return Ok(());
        }
        self.grants.push(description);
        self.write(key, &saved, self.deletion.generation, credential)
    }

    fn restore_domain(&mut self, record: &Record) -> Result<(), Error> {
        let (saved, domain) = decode::<Domain>(record)?;
        let key = record.key_text();
        if !self.is_domain_available(key, &domain) {
            self.skipped.push(format!("domain {}", split_key(key).0));
            return Ok(());
        }
        let epoch = self.tx.owner_epoch(&domain.endpoint);
        // The deletion of a claim has started a generation, even if its record was evicted since.
        let generation = saved.generation.saturating_add(domain.claim.is_some().into());
        self.write(key, &saved, generation, Domain { epoch, ..domain })
    }

    /// Returns whether a domain or claim can return without taking anything from another owner.
    fn is_domain_available(&self, key: &str, domain: &Domain) -> bool {
        let tx = &*self.tx;
        let index = &tx.index.domains;
        let (host, _) = split_key(key);
        let Ok(endpoint) = domain.endpoint.parse() else { return false };
        let (label, parent) = host.split_once('.').unwrap_or_default();
        let is_own = |name: &str| owning_tenant(name) == self.saved.name;
        let is_reassigned = [Some(key), index.routing_entry_key(host)]
            .into_iter()
            .filter_map(|key| index.endpoint(key?))
            .any(|current| *current != endpoint);
        let has_new_wildcard = index.routing_entry_key(&format!("*.{parent}")).is_some_and(|key| {
            let entry = Entry::<Domain>::read(tx.records, key);
            entry.updated >= self.deletion.updated
                && entry.object.is_some_and(|wildcard| !is_own(&wildcard.endpoint))
        });
        let has_new_tenant = tx.node.config.endpoint_at(host).is_some_and(|id| {
            let entry = Entry::<Tenant>::read(tx.records, id.tenant_name());
            entry.object.is_some() && entry.created >= self.deletion.updated
        });
        let has_endpoint = is_own(&domain.endpoint)
            || tx.registry().is_plain(&domain.endpoint)
                && domain.epoch >= tx.owner_epoch(&domain.endpoint);
        let covers_other_tenant =
            label == "*" && domains::check_wildcard(tx, parent, &endpoint).is_err();
        has_endpoint
            && !(is_reassigned || has_new_wildcard || has_new_tenant || covers_other_tenant)
    }

    fn restore_port(&mut self, record: &Record) -> Result<(), Error> {
        let key = record.key_text();
        let (saved, PublicPort::Reserved(mut port)) = decode(record)? else { return Ok(()) };
        let Ok(number) = key.parse() else { return Ok(()) };
        let ports = &self.tx.index.ports;
        let registry = self.tx.registry();
        if ports.reservation(number, registry).is_some_and(|current| current.tenant != port.tenant)
            || ports.has_conflict(number, registry, self.tx.request.received_at)
        {
            self.skipped.push(format!("port {number}"));
            return Ok(());
        }
        if let Some(target) = &port.target {
            self.grants.push(format!("port {number} ({})", target.endpoint));
        }
        port.epoch = self.deletion.generation;
        self.write(key, &saved, saved.generation, PublicPort::Reserved(port))
    }

    fn restore_usage(&mut self, record: &Record) -> Result<(), Error> {
        let SavedTenant { name, entry, .. } = self.saved;
        let page =
            usage::copy_page_to_epoch(record, name, entry.generation, self.deletion.generation);
        let Some(page) = page else { return Ok(()) };
        let merged = self.tx.records.merge_from_backup(page.clone());
        merged.map_err(|why| Error::new(409, "limit_reached", why.to_string()))?;
        self.tx.written_records.push(page);
        self.counts.restored += 1;
        Ok(())
    }

    fn restore_tenant(&mut self) -> Result<(), Error> {
        let (saved, tenant) = decode::<Tenant>(self.saved.record)?;
        let tenant = Tenant { suspended: true, ..tenant };
        self.write(self.saved.name, &saved, self.deletion.generation, tenant)
    }

    /// Writes the version that follows an object's deletion. The object keeps its time of creation,
    /// with which revocations are compared.
    fn write<T: Object>(
        &mut self,
        key: &str,
        saved: &Entry<T>,
        generation: u32,
        object: T,
    ) -> Result<(), Error> {
        let mut entry = Entry::<T>::read(self.tx.records, key);
        entry.generation = entry.generation.max(generation);
        entry.created = saved.created;
        entry.http_only = saved.http_only;
        entry.object.clone_from(&saved.object);
        self.counts.restored += 1;
        self.tx.write_next_version(key, &mut entry, Some(object), NEVER_EXPIRES)
    }

    fn finish(self) -> Output {
        let mut output =
            Output::new(&RestoreCounts { superseded: self.skipped.len(), ..self.counts });
        for (code, text, objects) in [
            ("objects_kept", SKIPPED_MESSAGE, self.skipped),
            ("access_restored", GRANTS_MESSAGE, self.grants),
        ] {
            if !objects.is_empty() {
                output.add_warning(code, &format!("{text}: {}", objects.join(", ")));
            }
        }
        output
    }
}

/// Returns the entry of a record, and its object.
fn decode<T: Object>(record: &Record) -> Result<(Entry<T>, T), Error> {
    let entry = Entry::<T>::decode(record);
    let object = entry.as_ref().and_then(|entry| entry.object.clone());
    entry.zip(object).ok_or_else(|| {
        let why = format!("the {} {} needs a newer version of Pico", T::NAME, record.key_text());
        Error::invalid("records", why)
    })
}

const SKIPPED_MESSAGE: &str =
    "these objects were not restored, because they were reassigned or set again";
const GRANTS_MESSAGE: &str = "review these objects before you resume the tenant, because any \
    access that was removed after the backup has returned";
