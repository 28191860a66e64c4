//! The state that a node restores at startup.

use crate::access::auth::Revocation;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{Kind, Record};

/// The state that earlier runs of a node have stored. Clones share their records.
#[derive(Clone, Debug)]
pub struct StoredState {
    /// The current time, which determines what has expired since.
    pub(in crate::node) now: UnixTime,
    pub(in crate::node) records: Arc<Vec<Record>>,
    pub(in crate::node) revocations: Vec<Revocation>,
}

impl StoredState {
    /// Reads the bytes that the driver has written for the node's [batches](crate::node::RecordBatch).
    /// Pass an empty slice at the first start. Records that have expired by `now` are dropped.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a sequence of records. Do not start the node with an empty state
    /// instead: it would have lost the rules that protect its endpoints. The encoding has no
    /// checksum, so a driver that must detect all corruption adds its own.
    pub fn decode(bytes: &[u8], now: UnixTime) -> Result<Self, DamagedState> {
        let records = Record::decode_all(bytes).map_err(|_| DamagedState)?;
        Ok(Self::new(now, records, Vec::new()))
    }

    /// Combines the records of a state directory with the entries of a revocations file.
    #[doc(hidden)]
    pub fn new(now: UnixTime, records: Vec<Record>, revocations: Vec<Revocation>) -> Self {
        Self { now, records: Arc::new(records), revocations }
    }

    /// Returns whether an earlier run has had the cluster's records.
    pub(in crate::node) fn is_established(&self) -> bool {
        match self.local_record(INCOMPLETE_KEY) {
            Some(mark) => mark.value.is_none(),
            None => !self.records.is_empty(),
        }
    }

    /// Returns whether the node has met no other node since it last ran without seeds.
    pub(in crate::node) fn was_single(&self) -> bool {
        self.local_record(SINGLE_KEY).is_some_and(|mark| mark.value.is_some())
    }

    pub(in crate::node) fn has_objects(&self) -> bool {
        self.records.iter().any(|record| record.kind.is_managed_object())
    }

    fn local_record(&self, key: &[u8]) -> Option<&Record> {
        self.records.iter().rfind(|record| record.kind == Kind::LOCAL && *record.key == *key)
    }
}

/// The error of [`StoredState::decode`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the stored records are incomplete or damaged; restore them from a backup")]
#[non_exhaustive]
pub struct DamagedState;

/// The key of the local record that exists until the node has had the cluster's records.
pub(in crate::node) const INCOMPLETE_KEY: &[u8] = b"incomplete";
/// The key of the local record that a node without seeds keeps until it meets another node.
pub(in crate::node) const SINGLE_KEY: &[u8] = b"single";
/// The key of the local record with the gossip address and the ID of the node's latest run in a
/// cluster.
pub(in crate::node) const IDENTITY_KEY: &[u8] = b"identity";
