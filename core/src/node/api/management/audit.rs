//! The audit log: who changed what (`spec/management.md`).

use super::{Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::management::AuditEntry;
use crate::cluster::records::ActorRole;
use crate::cluster::records::{self, Kind, Record};

/// Lists the recent changes, newest first.
pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let listing = tx.page_request()?;
    let all = tx.records.iter(Kind::AUDIT).filter(|record| {
        let owner = record.key_text().rsplit('/').next();
        listing.tenant.as_deref().is_none_or(|name| owner == Some(name))
    });
    let read = |record: &Record| {
        redact_for_caller(tx, serde_json::from_slice(record.value.as_ref()?).ok()?)
    };
    if tx.caller_tenant().is_none() {
        let after = listing.after.as_str();
        let older = all.rev().filter(|record| after.is_empty() || record.key_text() < after);
        return Ok(listing.build_page(
            "changes",
            older.filter_map(|record| Some((record.key_text(), read(record)?))),
        ));
    }
    let after = u64::from_str_radix(&listing.after, 16).unwrap_or(u64::MAX);
    let older = renumber_for_tenant(all).into_iter().rev().filter(|(at, _)| *at < after);
    Ok(listing.build_page(
        "changes",
        older.filter_map(|(at, record)| Some((format!("{at:x}"), read(record)?))),
    ))
}

/// Gives a tenant's entries the positions that they would have without other tenants' changes.
fn renumber_for_tenant<'a>(entries: impl Iterator<Item = &'a Record>) -> Vec<(u64, &'a Record)> {
    let mut numbered = Vec::new();
    let mut last = 0_u64;
    for record in entries {
        let second = position_of(record).unwrap_or(0) >> COUNTER_BITS;
        last = (second << COUNTER_BITS).max(last.saturating_add(1));
        numbered.push((last, record));
    }
    numbered
}

fn position_of(record: &Record) -> Option<u64> {
    u64::from_str_radix(record.key_text().get(..16)?, 16).ok()
}

/// Hides from a tenant the changes of an earlier tenant with its name, and the operators' names.
fn redact_for_caller(tx: &Transaction<'_>, mut change: AuditEntry) -> Option<AuditEntry> {
    let Some(name) = tx.caller_tenant() else { return Some(change) };
    if change.role != ActorRole::Tenant {
        change.actor.clear();
        change.token_id.clear();
    }
    let epoch = core::mem::take(&mut change.epoch);
    (epoch == tx.owner_epoch(name)).then_some(change)
}

/// Stores a change, and returns its record.
pub(super) fn append(
    records: &mut records::Machine,
    writer: u32,
    change: &AuditEntry,
) -> Option<Record> {
    // A hybrid logical clock keeps the changes in order if the nodes' clocks differ.
    let last = records.iter(Kind::AUDIT).next_back().and_then(position_of);
    let position =
        (change.time << COUNTER_BITS).max(last.map_or(0, |position| position.saturating_add(1)));
    let key = format!("{position:016x}{writer:08x}/{}", change.tenant.as_deref().unwrap_or(""));
    // All entries count as expired, so that they can be evicted once their budget is full.
    let value = serde_json::to_vec(change).ok()?;
    records.put(Kind::AUDIT, key.as_bytes(), &value, UnixTime::from_unix(0)).ok()?;
    records.record(Kind::AUDIT, key.as_bytes()).cloned()
}

/// The number of low bits in an audit entry's sort key that order the changes within one second.
const COUNTER_BITS: u32 = 20;
