//! Which days each node of a cluster can still add usage to (`spec/objects.md`).
//!
//! Gossip forgets the other nodes in a restart, and does not know what they have yet to write.

use super::DAY_SECONDS;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind, Record};
use serde::{Deserialize, Serialize};

/// A node's statement that it has written all of its usage before `day`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Watermark {
    pub(crate) node: String,
    /// The gossip address. It is the record's key, because a restart can change the node's ID.
    pub(crate) address: String,
    /// The number of days since 1970.
    pub(crate) day: u64,
}

impl Watermark {
    /// Iterates over the watermarks, including expired ones that have not been pruned.
    pub(crate) fn all(records: &records::Machine) -> impl Iterator<Item = Self> {
        let all = records.iter_prefix(Kind::USAGE, PREFIX.into(), "");
        all.filter_map(|record| serde_json::from_slice(record.value.as_ref()?).ok())
    }

    /// Returns the record of the watermark for an address. It is a tombstone if the node has left.
    pub(crate) fn record_at<'a>(
        records: &'a records::Machine,
        address: &str,
    ) -> Option<&'a Record> {
        records.record(Kind::USAGE, format!("{PREFIX}{address}").as_bytes())
    }

    /// Deletes the expired watermarks, whose nodes count as lost.
    pub(super) fn prune(records: &mut records::Machine) {
        let all = records.iter_prefix(Kind::USAGE, PREFIX.into(), "");
        let expired: Vec<_> =
            all.filter(|record| record.expires <= records.unix_time()).cloned().collect();
        for record in expired {
            _ = records.delete(Kind::USAGE, &record.key);
        }
    }

    pub(crate) fn is_watermark_record(record: &Record) -> bool {
        record.kind == Kind::USAGE && record.key.starts_with(PREFIX.as_bytes())
    }

    /// Stores the watermark until the end of tomorrow, unless it is already stored.
    pub(crate) fn write(&self, records: &mut records::Machine) {
        let key = format!("{PREFIX}{}", self.address).into_bytes();
        let value = serde_json::to_vec(self).expect("strings and numbers can be serialized");
        if records.get(Kind::USAGE, &key) != Some(&value[..]) {
            let expires = (records.unix_time().as_unix() / DAY_SECONDS + 2) * DAY_SECONDS;
            // The next call repeats a write that fails.
            _ = records.put(Kind::USAGE, &key, &value, UnixTime::from_unix(expires));
        }
    }

    /// Deletes the watermark of a node that has written its last usage.
    pub(crate) fn delete(&self, records: &mut records::Machine) {
        _ = records.delete(Kind::USAGE, format!("{PREFIX}{}", self.address).as_bytes());
    }
}

const PREFIX: &str = "~~";
