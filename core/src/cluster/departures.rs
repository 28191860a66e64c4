//! The nodes that are gone for good, although they have not left (`spec/objects.md`).
//!
//! The key of a record is the node's gossip address, or an entry of `cluster.join`. The value is the
//! node's ID, which is empty for a seed that has never answered.

use super::management::usage::Watermark;
use super::records::{self, Kind, Record, WriteError};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;

/// Returns whether the node with this address and ID is gone.
pub(crate) fn has_departed(records: &records::Machine, address: &str, id: &str) -> bool {
    let stored = records.get(Kind::DEPARTURE, address.as_bytes());
    stored.is_some_and(|stored| stored.is_empty() || stored == id.as_bytes())
}

/// Returns whether any node at this address is gone.
pub(crate) fn is_vacated(records: &records::Machine, address: &str) -> bool {
    records.get(Kind::DEPARTURE, address.as_bytes()).is_some()
}

/// Iterates over the records of the departures that have `name` as their address or ID.
pub(crate) fn find<'a>(
    records: &'a records::Machine,
    name: &'a str,
) -> impl Iterator<Item = &'a Record> {
    records.iter(Kind::DEPARTURE).filter(move |record| {
        let Some(id) = &record.value else { return false };
        record.key_text() == name || **id == *name.as_bytes()
    })
}

/// Records a departure, and deletes the node's watermark. Returns the records that have changed.
pub(crate) fn record(
    records: &mut records::Machine,
    address: &str,
    id: &str,
    expires: UnixTime,
) -> Result<Vec<Record>, WriteError> {
    records.put(Kind::DEPARTURE, address.as_bytes(), id.as_bytes(), expires)?;
    let mut changed: Vec<Record> =
        records.record(Kind::DEPARTURE, address.as_bytes()).into_iter().cloned().collect();
    let watermark = Watermark::all(records)
        .find(|watermark| watermark.address == address && watermark.node == id);
    if let Some(watermark) = watermark {
        watermark.delete(records);
        changed.extend(Watermark::record_at(records, address).cloned());
    }
    Ok(changed)
}
