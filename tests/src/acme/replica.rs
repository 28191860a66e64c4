//! A model of one node's replicated records: a last-writer-wins map with a change log.

use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) version: u64,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
}

#[derive(Clone, Default)]
pub(super) struct Replica {
    /// The latest change of each record, by sequence number.
    log: BTreeMap<u64, Record>,
    sequences: BTreeMap<Bytes, u64>,
    last: u64,
}

impl Replica {
    pub(super) fn write(&mut self, key: Bytes, value: Option<Bytes>, unix_time: u64) {
        let version = self.get(&key).map_or(0, |old| old.version + 1).max(unix_time * 1_000);
        self.merge(Record { version, key, value });
    }

    /// Returns whether the record was new.
    pub(super) fn merge(&mut self, record: Record) -> bool {
        if self.get(&record.key).is_some_and(|old| *old >= record) {
            return false;
        }
        self.last += 1;
        if let Some(old) = self.sequences.insert(record.key.clone(), self.last) {
            self.log.remove(&old);
        }
        self.log.insert(self.last, record);
        true
    }

    /// Returns the changes after the sequence number `cursor`, and advances the cursor.
    pub(super) fn changes(&self, cursor: &mut u64) -> Vec<Record> {
        let after = core::mem::replace(cursor, self.last);
        self.log.range(after + 1..).map(|(_, record)| record.clone()).collect()
    }

    fn get(&self, key: &Bytes) -> Option<&Record> {
        self.log.get(self.sequences.get(key)?)
    }
}
