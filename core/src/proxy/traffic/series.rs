//! A compact time series of counters.

use super::{Counts, STEPS};
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor, to_u64};

/// The counters of the recent steps that had any traffic.
///
/// Each step is stored as its number, a length and its nonzero counters, so a step with one request
/// takes about 20 bytes and a step without traffic takes none.
#[derive(Debug, Default)]
pub(super) struct Series {
    bytes: Vec<u8>,
    /// The offset of the newest step in `bytes`.
    newest_offset: usize,
}

impl Series {
    /// Adds `counts` to a step, or to the newest step if that is later.
    pub(super) fn add(&mut self, step: u64, counts: &Counts) {
        let mut sum = counts.clone();
        let mut step = step;
        match self.newest() {
            Some((newest, bytes)) if newest >= step => {
                sum.add_encoded(bytes);
                step = newest;
                self.bytes.truncate(self.newest_offset);
            }
            Some(_) | None => {
                self.expire(step);
                self.newest_offset = self.bytes.len();
            }
        }
        let mut encoded = Vec::with_capacity(64);
        sum.encode(&mut encoded);
        // Doubling the capacity would waste up to half of the memory.
        let needed =
            varint::encoded_len(step) + varint::encoded_len(to_u64(encoded.len())) + encoded.len();
        if self.bytes.capacity() - self.bytes.len() < needed {
            self.bytes.reserve_exact(needed + self.bytes.len() / 8);
        }
        varint::put(&mut self.bytes, step);
        varint::put_length_prefixed(&mut self.bytes, &encoded);
    }

    /// Removes the steps that are too old at the step `now`.
    pub(super) fn expire(&mut self, now: u64) {
        self.remove_while(|step, _| step + STEPS < now);
    }

    /// Removes the oldest steps until at most `size` bytes remain, or only one step.
    pub(super) fn trim_to_size(&mut self, size: usize) {
        let size = size.max(self.bytes.len() - self.newest_offset);
        self.remove_while(|_, left| left > size);
    }

    /// Iterates over the steps, oldest first, with their [encoded](Counts::add_encoded) counters.
    pub(super) fn steps(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let mut cursor = Cursor::new(&self.bytes);
        core::iter::from_fn(move || read(&mut cursor))
    }

    /// Returns the allocated bytes.
    pub(super) const fn size(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn newest(&self) -> Option<(u64, &[u8])> {
        read(&mut Cursor::new(self.bytes.get(self.newest_offset..)?))
    }

    /// Removes steps from the front. `is_removed` receives a step, and the size from there on.
    fn remove_while(&mut self, is_removed: impl Fn(u64, usize) -> bool) {
        let mut cursor = Cursor::new(&self.bytes);
        let mut left = cursor.len();
        while read(&mut cursor).is_some_and(|(step, _)| is_removed(step, left)) {
            left = cursor.len();
        }
        let removed = self.bytes.len() - left;
        if removed > 0 {
            self.bytes.drain(..removed);
            self.bytes.shrink_to(left + left / 8);
            self.newest_offset = self.newest_offset.saturating_sub(removed);
        }
    }
}

fn read<'a>(cursor: &mut Cursor<'a>) -> Option<(u64, &'a [u8])> {
    Some((cursor.read_varint().ok()?, cursor.read_length_prefixed().ok()?))
}
