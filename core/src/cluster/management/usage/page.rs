//! The value of a usage record: a part of one tenant's counters for one month.

use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use crate::cluster::records::Record;
use crate::proxy::traffic::Totals;

/// A grow-only counter (G-Counter) for each day.
///
/// Only one run of one node increases a cell, and versions merge by taking the maximum. Receiving
/// a version twice or out of order therefore changes no sum.
#[derive(Default, Debug)]
pub(super) struct Page(BTreeMap<Cell, Totals>);

/// The day of the month, and the writer.
pub(super) type Cell = (u64, u32);

impl Page {
    /// Returns `None` for a tombstone or a malformed value.
    pub(super) fn decode(record: &Record) -> Option<Self> {
        let mut cursor = Cursor::new(record.value.as_ref()?);
        let mut page = Self::default();
        while !cursor.is_empty() {
            let day = cursor.read_varint().ok().filter(|day| (1..=31).contains(day))?;
            let writer = u32::from_be_bytes(cursor.read_array().ok()?);
            let mut next = || cursor.read_varint().ok();
            let requests = next()?;
            let connections = next()?;
            let bytes_in = next()?;
            let bytes_out = next()?;
            page.0.insert((day, writer), Totals { requests, connections, bytes_in, bytes_out });
        }
        Some(page)
    }

    pub(super) fn add(&mut self, cell: Cell, totals: Totals) {
        self.0.entry(cell).or_default().add(totals);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for ((day, writer), totals) in &self.0 {
            varint::put(&mut out, *day);
            out.extend(writer.to_be_bytes());
            for count in [totals.requests, totals.connections, totals.bytes_in, totals.bytes_out] {
                varint::put(&mut out, count.min(varint::VALUE_LIMIT - 1));
            }
        }
        out
    }

    /// Returns whether the page has this cell, or room for it.
    pub(super) fn has_room_for(&self, cell: Cell) -> bool {
        self.0.len() < CELLS_MAX || self.0.contains_key(&cell)
    }

    /// Returns the sum of all writers for each day of the month.
    pub(super) fn by_day(&self) -> BTreeMap<u64, Totals> {
        let mut days = BTreeMap::<u64, Totals>::new();
        for ((day, _), totals) in &self.0 {
            days.entry(*day).or_default().add(*totals);
        }
        days
    }
}

/// Returns the value that replaces two versions of a page, unless `later` includes `earlier`.
pub(in crate::cluster::management) fn reconcile(
    later: &Record,
    earlier: &Record,
) -> Option<Vec<u8>> {
    let mut page = Page::decode(later)?;
    for (cell, totals) in Page::decode(earlier)?.0 {
        page.0.entry(cell).or_default().combine(totals, u64::max);
    }
    Some(page.encode()).filter(|merged| later.value.as_deref() != Some(merged))
}

/// The number of cells from which writers start another page. A page of about 1 KiB is cheap to
/// rewrite, amortizes the overhead of its record, and has ample room for concurrent additions.
const CELLS_MAX: usize = 64;
