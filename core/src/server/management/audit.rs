//! The audit log: who changed what (`spec/management.md`).

use super::{Error, Output, Transaction};
use crate::api::management::Change;
use crate::records::{self, Kind, Record};
use crate::wall::Wall;
use alloc::format;

/// Lists the recent changes, newest first.
pub(in crate::server) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let listing = tx.listing()?;
    let is_wanted = |record: &&Record| {
        let key = record.key_text();
        (listing.after.is_empty() || key < listing.after.as_str())
            && listing.tenant.as_deref().is_none_or(|name| key.rsplit('/').next() == Some(name))
    };
    let all = tx.records.iter(Kind::AUDIT).rev().filter(is_wanted).filter_map(|record| {
        let change = serde_json::from_slice(record.value.as_ref()?).ok()?;
        Some((record.key_text(), visible(tx, change)?))
    });
    Ok(listing.page("changes", all))
}

/// Hides from a tenant the changes of an earlier tenant with its name, and the operators' names.
fn visible(tx: &Transaction<'_>, mut change: Change) -> Option<Change> {
    let Some(name) = tx.tenant() else { return Some(change) };
    if change.role != "tenant" {
        (change.actor, change.token_id) = Default::default();
    }
    let epoch = core::mem::take(&mut change.epoch);
    (epoch == tx.epoch(name)).then_some(change)
}

/// Stores a change, and returns its record.
pub(super) fn append(
    records: &mut records::Machine,
    writer: u32,
    change: &Change,
) -> Option<Record> {
    // A hybrid logical clock keeps the changes in order if the nodes' clocks differ.
    let last = records.iter(Kind::AUDIT).next_back();
    let last = last.and_then(|it| u64::from_str_radix(it.key_text().get(..16)?, 16).ok());
    let position = (change.time << 20).max(last.map_or(0, |it| it.saturating_add(1)));
    let key = format!("{position:016x}{writer:08x}/{}", change.tenant.as_deref().unwrap_or(""));
    // All entries count as expired, so the oldest are evicted once the kind is full.
    let value = serde_json::to_vec(change).ok()?;
    records.put(Kind::AUDIT, key.as_bytes(), &value, Wall::from_unix(0)).ok()?;
    records.record(Kind::AUDIT, key.as_bytes()).cloned()
}
