//! Merges a backup into the cluster, page by page (`spec/management.md`).
//!
//! A replacement server can have objects that are unrelated to the backup's objects of the same
//! name. Replication would treat the two as concurrent, and let an old deletion win.

use super::backup::{decode_page, is_bookkeeping, new_audit_entry};
use super::{Error, Output, Transaction};
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::api::management::{BackupPage, RestoreCounts};
use crate::cluster::management::domain::split_key;
use crate::cluster::management::port::{self, PublicPort};
use crate::cluster::management::{
    Credential, Domain, Entry, Object, Tenant, credential_prefix, owning_tenant,
    tenant_rule_records, usage,
};
use crate::cluster::records::{Kind, Record, WriteError};

/// The progress of restoring one page.
struct Restore<'t, 'a> {
    tx: &'t mut Transaction<'a>,
    counts: RestoreCounts,
    /// The objects that were created after the backup, under a name that the backup also has.
    kept_objects: Vec<String>,
    /// The tenants among those that also exist in the backup.
    merged_tenants: Vec<String>,
    /// The existing objects that the backup has changed or deleted.
    changed_objects: Vec<String>,
}

pub(in crate::node) fn merge(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    let page: Result<BackupPage, _> = serde_json::from_slice(&tx.request.body);
    let page = page.map_err(|_| Error::invalid("body", "expected a page from POST /backup"))?;
    let records = verify_page(tx, &page)?;
    let mut restore = Restore {
        tx,
        counts: RestoreCounts::default(),
        kept_objects: Vec::new(),
        merged_tenants: Vec::new(),
        changed_objects: Vec::new(),
    };
    let result = records.iter().try_for_each(|record| match record.kind {
        Kind::TENANT => restore.merge_tenant(record),
        Kind::CREDENTIAL => restore.merge_object::<Credential>(record),
        Kind::RULE => restore.merge_object::<RuleKeys>(record),
        Kind::DOMAIN => restore.merge_domain(record),
        Kind::PORT => restore.merge_port(record),
        _ => restore.merge_record(record),
    });
    // A repeated restore changes nothing, but the first one may have missed a node.
    let decides_access = |record: &&Record| {
        record.kind == Kind::REVOCATION
            || record.kind.is_managed_object() && !is_bookkeeping(record)
    };
    restore.tx.required_records.extend(records.iter().filter(decides_access).cloned());
    let ends_wait = restore.tx.node.has_lost_state && page.next.is_none();
    let mut output = restore.finish(result)?;
    output.ends_wait = ends_wait;
    Ok(output)
}

/// Returns the records of a page, if it is intact and all nodes would enforce them.
pub(super) fn verify_page(tx: &Transaction<'_>, page: &BackupPage) -> Result<Vec<Record>, Error> {
    let records = decode_page(page).map_err(|why| {
        let (field, why) = why.split_once(": ").unwrap_or(("body", why));
        Error::invalid(field, why)
    })?;
    if records.iter().any(|record| record.kind.is_managed_object()) {
        tx.require_object_support()?;
    }
    Ok(records)
}

impl Restore<'_, '_> {
    fn merge_tenant(&mut self, record: &Record) -> Result<(), WriteError> {
        let Some(saved) = Entry::<Tenant>::decode(record) else { return self.merge_record(record) };
        let name = record.key_text();
        let mut own = Entry::<Tenant>::read(self.tx.records, name);
        let is_kept = own.is_recreation_of(&saved);
        if is_kept && saved.object.is_some() && saved.generation >= own.generation {
            self.merged_tenants.push(name.into());
            // The backup's credentials must not escape their suspension.
            if saved.object.as_ref().is_some_and(|tenant| tenant.suspended)
                && let Some(tenant) = own.object.as_mut().filter(|tenant| !tenant.suspended)
            {
                tenant.suspended = true;
                own.etag = None;
                self.rewrite(record, own.clone())?;
                self.changed_objects.push(format!("tenant {name}"));
            }
        }
        if saved.generation > own.generation && (is_kept || own.object.is_none()) {
            self.move_objects_to_epoch(name, own.generation, &saved)?;
            if is_kept {
                let deleted = own.deleted.max(saved.deleted);
                self.rewrite(record, Entry { generation: saved.generation, deleted, ..own })?;
            }
        }
        self.merge_object::<Tenant>(record)
    }

    /// Moves what was created after a tenant's deletion to the epoch that the deletion started.
    fn move_objects_to_epoch(
        &mut self,
        name: &str,
        from: u32,
        saved: &Entry<Tenant>,
    ) -> Result<(), WriteError> {
        let records = &*self.tx.records;
        let to = saved.generation;
        let pages = usage::copy_pages_to_epoch(records, name, from, to);
        let domains = self.tx.index.domains.keys_for_tenant(name);
        let mut owned: Vec<Record> = domains
            .filter_map(|key| records.record(Kind::DOMAIN, key.as_bytes()))
            .cloned()
            .collect();
        owned.extend(tenant_rule_records(records, name, "").cloned());
        owned.extend(records.iter_prefix(Kind::CREDENTIAL, credential_prefix(name), "").cloned());
        let ports = self.tx.index.ports.reserved_for(name, self.tx.registry());
        let ports = ports
            .filter_map(|(number, _)| records.record(Kind::PORT, port::key(number).as_bytes()));
        owned.extend(ports.cloned());
        for record in &owned {
            match record.kind {
                Kind::CREDENTIAL => {
                    self.move_object_to_epoch::<Credential>(record, from, saved, |entry| {
                        Some(&mut entry.generation)
                    })
                }
                Kind::RULE => self.move_object_to_epoch::<RuleKeys>(record, from, saved, |entry| {
                    Some(&mut entry.generation)
                }),
                Kind::PORT => {
                    self.move_object_to_epoch::<PublicPort>(record, from, saved, |entry| {
                        let Some(PublicPort::Reserved(entry)) = &mut entry.object else {
                            return None;
                        };
                        Some(&mut entry.epoch)
                    })
                }
                _ => self.move_object_to_epoch::<Domain>(record, from, saved, |entry| {
                    Some(&mut entry.object.as_mut()?.epoch)
                }),
            }?;
        }
        pages.iter().try_for_each(|page| self.import_record(page).map(drop))
    }

    fn move_object_to_epoch<T: Object>(
        &mut self,
        record: &Record,
        from: u32,
        tenant: &Entry<Tenant>,
        epoch: fn(&mut Entry<T>) -> Option<&mut u32>,
    ) -> Result<(), WriteError> {
        let mut entry = Entry::<T>::read(self.tx.records, record.key_text());
        let is_later = entry.object.is_some() && entry.created > tenant.deleted.min(tenant.updated);
        let Some(epoch) = epoch(&mut entry).filter(|epoch| is_later && **epoch == from) else {
            return Ok(());
        };
        *epoch = tenant.generation;
        self.rewrite(record, entry)
    }

    fn rewrite<T: Object>(
        &mut self,
        record: &Record,
        mut entry: Entry<T>,
    ) -> Result<(), WriteError> {
        entry.seen.advance(self.tx.writer_id);
        self.tx.records.put(T::KIND, &record.key, &entry.encode(), record.expires)?;
        self.tx.written_records.extend(self.tx.records.record(T::KIND, &record.key).cloned());
        Ok(())
    }

    /// Merges a domain or a claim, unless it would take the name from a later holder.
    fn merge_domain(&mut self, record: &Record) -> Result<(), WriteError> {
        let key = record.key_text();
        let index = self.tx.index;
        let (host, _) = split_key(key);
        if let Some(holder) = index.domains.routing_entry_key(host).filter(|holder| *holder != key)
            && let Some(saved) = Entry::<Domain>::decode(record)
            && saved
                .object
                .as_ref()
                .is_some_and(|domain| domain.claim.is_none_or(|claim| claim.proven.is_some()))
            && self.tx.records.record(Kind::DOMAIN, &record.key).is_none()
            && Entry::<Domain>::read(self.tx.records, holder).is_recreation_of(&saved)
        {
            self.kept_objects.push(format!("domain {host}"));
            return Ok(());
        }
        self.merge_object::<Domain>(record)
    }

    /// Merges a port. Clients know the number of a used port, so it prevails over an unused one that a
    /// replacement server has reserved. If both are used, they merge like the sides of a partition.
    fn merge_port(&mut self, record: &Record) -> Result<(), WriteError> {
        let own = Entry::<PublicPort>::read(self.tx.records, record.key_text());
        let saved = Entry::<PublicPort>::decode(record).filter(|saved| own.is_unrelated_to(saved));
        self.merge_record(record)?;
        let Some(saved) = saved.filter(|_| own.object.is_some()) else { return Ok(()) };
        let is_used =
            |entry: &Entry<PublicPort>| entry.object.as_ref().is_none_or(PublicPort::was_ever_used);
        let merged = Entry::<PublicPort>::read(self.tx.records, record.key_text());
        let object = match (is_used(&own), is_used(&saved)) {
            (true, true) => merged.object.clone(),
            (false, true) => saved.object,
            (_, false) => own.object.clone(),
        };
        if object != own.object {
            self.changed_objects
                .push(format!("port {}", record.key_text().trim_start_matches('0')));
        }
        self.rewrite(record, Entry { object, ..merged })
    }

    fn merge_object<T: Object>(&mut self, record: &Record) -> Result<(), WriteError> {
        let key = record.key_text();
        let own = Entry::<T>::read(self.tx.records, key);
        // A rule cannot outlive its tenant, which the backup is about to replace.
        let is_void = |saved: &Entry<T>| {
            saved.generation > own.generation && {
                let tenant = Entry::<Tenant>::read(self.tx.records, owning_tenant(key));
                T::KIND == Kind::RULE && tenant.object.is_some() && tenant.created <= saved.updated
            }
        };
        if Entry::decode(record)
            .is_some_and(|saved| own.is_recreation_of(&saved) && !is_void(&saved))
        {
            self.kept_objects.push(format!("{} {key}", T::NAME));
            return Ok(());
        }
        self.merge_record(record)?;
        let new = Entry::<T>::read(self.tx.records, key);
        if own.object.is_some() && (own.generation, own.object) != (new.generation, new.object) {
            self.changed_objects.push(format!("{} {key}", T::NAME));
        }
        Ok(())
    }

    fn merge_record(&mut self, record: &Record) -> Result<(), WriteError> {
        let own = self.tx.records.record(record.kind, &record.key);
        let is_present = own.is_some_and(|own| own.value == record.value);
        // The nodes that wrote the watermarks in a backup of version 0.1.3 may no longer exist.
        if !usage::Watermark::is_watermark_record(record) && self.import_record(record)? {
            self.counts.restored += 1;
        } else if is_present || is_bookkeeping(record) {
            self.counts.unchanged += 1;
        } else {
            self.counts.superseded += 1;
        }
        Ok(())
    }

    /// Merges a record as if another node had sent it. Returns whether that has changed the value.
    fn import_record(&mut self, record: &Record) -> Result<bool, WriteError> {
        let Transaction { records, written_records: written, .. } = &mut *self.tx;
        let before = records.record(record.kind, &record.key).map(|stored| stored.value.clone());
        records.merge_from_backup(record.clone())?;
        let after = records.record(record.kind, &record.key);
        let changed = after.filter(|stored| before.as_ref() != Some(&stored.value));
        written.extend(changed.cloned());
        Ok(changed.is_some())
    }

    fn finish(self, result: Result<(), WriteError>) -> Result<Output, Error> {
        let Self { tx, mut counts, kept_objects: kept, merged_tenants, changed_objects: changed } =
            self;
        let done = format!("{} records", counts.restored);
        if let Err(why) = result {
            tx.audit_entry = Some(new_audit_entry("restore", format!("{done}, then failed")));
            let message = format!("{why}; {done} of this page were restored");
            return Err(Error::new(409, "limit_reached", message));
        }
        tx.audit_entry = (!tx.written_records.is_empty()).then(|| new_audit_entry("restore", done));
        counts.superseded += kept.len();
        let mut output = Output::new(&counts);
        for (code, text, names) in [
            ("objects_kept", KEPT_OBJECTS_MESSAGE, kept),
            ("tenants_joined", MERGED_TENANTS_MESSAGE, merged_tenants),
            ("objects_changed", CHANGED_OBJECTS_MESSAGE, changed),
        ] {
            if !names.is_empty() {
                output.add_warning(code, &format!("{text}: {}", names.join(", ")));
            }
        }
        Ok(output)
    }
}

const KEPT_OBJECTS_MESSAGE: &str =
    "these objects were created after the backup, and keep their config";
const MERGED_TENANTS_MESSAGE: &str = "these new tenants also get the credentials, rules, domains, \
    ports and usage of the backup's tenant with their name; check that each is the same customer";
const CHANGED_OBJECTS_MESSAGE: &str = "the backup has changed or deleted these existing objects";
