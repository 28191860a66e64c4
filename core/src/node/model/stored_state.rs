//! The state that a node restores at startup.

use super::last_members::LastMembers;
use crate::access::auth::Revocation;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind, NEVER_EXPIRES, Record};

/// The state that earlier runs of a node have stored. Clones share their records.
#[derive(Clone, Debug)]
pub struct StoredState {
    /// The current time, which determines what has expired since.
    pub(in crate::node) now: UnixTime,
    pub(in crate::node) records: Arc<Vec<Record>>,
    pub(in crate::node) revocations: Vec<Revocation>,
}

/// Why a starting node may lack confirmed changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum WaitCause {
    /// The node has seeds, and has never had its cluster's records.
    Empty,
    /// The node requires state, and has found none.
    Lost,
    /// The node has left a running cluster.
    Left,
    /// The node has stopped without leaving, while other nodes were live.
    Crashed,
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

    /// Returns the only record of a server that has never run. It tells a new server from one that
    /// has lost its state.
    #[doc(hidden)]
    pub fn new_server_record() -> Record {
        Record {
            kind: Kind::LOCAL,
            key: INCOMPLETE_KEY.into(),
            version: 0,
            expires: NEVER_EXPIRES,
            value: Some(NEW_VALUE.into()),
        }
    }

    /// Returns whether the storage was empty when the node found it, and the node has not been
    /// established since.
    pub(in crate::node) fn is_lost(&self) -> bool {
        match local_record(&self.records, INCOMPLETE_KEY) {
            Some(mark) => mark.value.as_deref().is_some_and(<[u8]>::is_empty),
            None => self.records.is_empty(),
        }
    }

    /// Returns the nodes that were live when this node last served, if it has ever had a peer.
    pub(in crate::node) fn last_members(&self) -> Option<LastMembers> {
        LastMembers::decode(local_record(&self.records, MEMBERS_KEY)?.value.as_deref()?)
    }

    /// Returns whether the records were written at security level 3.
    pub(in crate::node) fn is_level_three(&self) -> bool {
        let mark = local_record(&self.records, LEVEL_THREE_KEY);
        mark.is_some_and(|mark| mark.value.as_deref() == Some(LEVEL_THREE_VALUE))
    }

    /// Returns whether an earlier run has had the cluster's records, and has not marked them as
    /// outdated.
    pub(in crate::node) fn is_established(&self) -> bool {
        match local_record(&self.records, INCOMPLETE_KEY) {
            Some(mark) => mark.value.is_none(),
            None => !self.records.is_empty(),
        }
    }

    /// Returns whether the node has left a running cluster, and has not had its records since.
    pub(in crate::node) fn has_left(&self) -> bool {
        let mark = local_record(&self.records, INCOMPLETE_KEY);
        mark.is_some_and(|mark| mark.value.as_deref() == Some(LEFT_VALUE))
    }

    /// Returns whether the node has met no other node since it last ran without seeds.
    pub(in crate::node) fn was_single(&self) -> bool {
        local_record(&self.records, SINGLE_KEY).is_some_and(|mark| mark.value.is_some())
    }

    pub(in crate::node) fn has_objects(&self) -> bool {
        self.records.iter().any(|record| record.kind.is_managed_object())
    }
}

/// Records what the stored rules mean.
pub(in crate::node) fn store_level(records: &mut records::Machine, is_level_three: bool) {
    let value = if is_level_three { LEVEL_THREE_VALUE } else { NO_LEVEL_VALUE };
    let is_changed = records.get(Kind::LOCAL, LEVEL_THREE_KEY).is_none_or(|old| *old != *value);
    if is_changed {
        // If the records are full, the next start tries again.
        _ = records.put(Kind::LOCAL, LEVEL_THREE_KEY, value, NEVER_EXPIRES);
    }
}

fn local_record<'a>(records: &'a [Record], key: &[u8]) -> Option<&'a Record> {
    records.iter().rfind(|record| record.kind == Kind::LOCAL && *record.key == *key)
}

/// The error of [`StoredState::decode`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the stored records are incomplete or damaged; restore them from a backup")]
#[non_exhaustive]
pub struct DamagedState;

/// The key of the local record that exists while the node may lack the cluster's records.
pub(in crate::node) const INCOMPLETE_KEY: &[u8] = b"incomplete";
/// The value of that record after the node has left a running cluster.
pub(in crate::node) const LEFT_VALUE: &[u8] = b"left";
/// The value of that record before the first run of a server from `pico init`.
const NEW_VALUE: &[u8] = b"new";
/// The key of the local record with the [`LastMembers`].
pub(in crate::node) const MEMBERS_KEY: &[u8] = b"members";
/// The key of the local record that a node without seeds keeps until it meets another node.
pub(in crate::node) const SINGLE_KEY: &[u8] = b"single";
/// The key of the local record with the gossip address and the ID of the node's latest run in a
/// cluster.
pub(in crate::node) const IDENTITY_KEY: &[u8] = b"identity";
/// The key of a local record that every node stores. After a downgrade, it keeps version 0.1.6 from
/// starting without `security-level`, which would open all undeclared endpoints.
const LEVEL_THREE_KEY: &[u8] = b"level-3";
/// The value of that record once the node has run with `security-level: 3`.
const LEVEL_THREE_VALUE: &[u8] = b"";
/// The value of that record on any other node.
const NO_LEVEL_VALUE: &[u8] = b"unset";
