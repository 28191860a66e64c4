//! The stored form of an object, and the merging of its versions (`spec/objects.md`).
//!
//! Records resolve conflicts by wall-clock time, which could undo the removal of access. An entry
//! therefore has a version vector, and two concurrent versions merge into the access that both allow.

use super::{Credential, Domain, Tenant};
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::records::{self, Kind, Record};
use core::cmp::{Ordering, Reverse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A type of managed object.
pub(crate) trait Object: Clone + PartialEq + Serialize + DeserializeOwned {
    const KIND: Kind;
    /// The name of the type, in errors and in the audit log.
    const NAME: &str;

    /// Merges two concurrent versions into one that allows only what both allow. `None` is a
    /// deletion. The first version has the later timestamp.
    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self>;
}

/// The value of an object's record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry<T> {
    /// A higher generation replaces a lower one, whatever the order of the writes.
    pub(crate) generation: u32,
    pub(crate) seen: VersionVector,
    /// The times of the last creation, change and deletion, in Unix seconds, or 0.
    pub(crate) created: u64,
    pub(crate) updated: u64,
    pub(crate) deleted: u64,
    /// When a port's connections were last ended, in Unix seconds. Each request raises the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disconnected: Option<u64>,
    /// The entity tag of the last change, if a later write has only repeated that change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) etag: Option<String>,
    /// Whether a pattern's password or login applies only to HTTP. A node of 0.1.6 would refuse the
    /// field inside the rule, but ignores it here.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) http_only: bool,
    /// The object, unless it was deleted.
    pub(crate) object: Option<T>,
}

/// The latest writers of an object, each with the Lamport timestamp of its last write, newest first.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct VersionVector(Vec<(u32, u32)>);

impl<T: Object> Entry<T> {
    /// Returns the entry of `key`. A key that has never been written has an entry without an object.
    pub(crate) fn read(records: &records::Machine, key: &str) -> Self {
        records.record(T::KIND, key.as_bytes()).and_then(Self::decode).unwrap_or_else(|| Self {
            generation: 0,
            seen: VersionVector::default(),
            created: 0,
            updated: 0,
            deleted: 0,
            disconnected: None,
            etag: None,
            http_only: false,
            object: None,
        })
    }

    pub(crate) fn decode(record: &Record) -> Option<Self> {
        serde_json::from_slice(record.value.as_ref()?).ok()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all maps have string keys")
    }

    /// Returns whether this object was created after the last write of `old`, on a server that has
    /// never had `old`.
    pub(crate) fn is_recreation_of(&self, old: &Self) -> bool {
        self.object.is_some() && self.created > old.updated && self.is_unrelated_to(old)
    }

    /// Returns whether this entry comes from a server that has never had `old`.
    pub(crate) fn is_unrelated_to(&self, old: &Self) -> bool {
        let is_common = |write: &(u32, u32)| old.seen.0.iter().any(|other| other.0 == write.0);
        !self.seen.0.iter().any(is_common) && !self.seen.covers(&old.seen)
    }

    /// Returns the entry that replaces both versions, or `None` if `later` already does.
    fn merge(mut later: Self, earlier: Self) -> Option<Self> {
        // The time of a tenant's deletion voids signed tokens, so it never decreases.
        let deleted = later.deleted.max(earlier.deleted);
        let disconnected = later.disconnected.max(earlier.disconnected);
        let is_behind = later.deleted < deleted || later.disconnected < disconnected;
        // A takeover raises the generation of a rule, but must not undo a concurrent change of it.
        let is_concurrent = !later.seen.covers(&earlier.seen) && !earlier.seen.covers(&later.seen);
        let is_same_rule = T::KIND == Kind::RULE && later.created == earlier.created;
        let generation = later.generation.max(earlier.generation);
        let order = later.generation.cmp(&earlier.generation);
        match if is_same_rule && is_concurrent { Ordering::Equal } else { order } {
            Ordering::Greater => is_behind.then_some(Self { deleted, disconnected, ..later }),
            Ordering::Less => Some(Self { deleted, disconnected, ..earlier }),
            Ordering::Equal if later.seen.covers(&earlier.seen) => {
                is_behind.then_some(Self { deleted, disconnected, ..later })
            }
            Ordering::Equal if earlier.seen.covers(&later.seen) => {
                Some(Self { deleted, disconnected, ..earlier })
            }
            Ordering::Equal => {
                later.etag = None;
                later.http_only &= earlier.http_only;
                earlier.seen.0.into_iter().for_each(|write| later.seen.add(write));
                let object = T::intersect(later.object, earlier.object);
                Some(Self { generation, deleted, disconnected, object, ..later })
            }
        }
    }
}

impl VersionVector {
    /// Records a new write by `writer`.
    pub(crate) fn advance(&mut self, writer: u32) {
        self.add((writer, self.0.first().map_or(1, |(_, latest)| latest.saturating_add(1))));
    }

    fn add(&mut self, write: (u32, u32)) {
        if !self.includes(write) {
            self.0.retain(|(writer, _)| *writer != write.0);
            self.0.push(write);
            self.0.sort_unstable_by_key(|(writer, time)| Reverse((*time, *writer)));
            self.0.truncate(WRITERS_MAX);
        }
    }

    fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|write| self.includes(*write))
    }

    /// A write counts as included if it is older than all writers that a full vector retains.
    fn includes(&self, (writer, time): (u32, u32)) -> bool {
        self.0.iter().any(|own| own.0 == writer && own.1 >= time)
            || self.0.get(WRITERS_MAX - 1).is_some_and(|last| (last.1, last.0) > (time, writer))
    }
}

/// Returns the value that replaces two versions of a record, unless the value of `later` stands.
pub fn reconcile(later: &Record, earlier: &Record) -> Option<Vec<u8>> {
    fn merge<T: Object>(later: &Record, earlier: &Record) -> Option<Vec<u8>> {
        Some(Entry::<T>::merge(Entry::decode(later)?, Entry::decode(earlier)?)?.encode())
    }
    match later.kind {
        Kind::TENANT => merge::<Tenant>(later, earlier),
        Kind::CREDENTIAL => merge::<Credential>(later, earlier),
        Kind::RULE => merge::<RuleKeys>(later, earlier),
        Kind::DOMAIN => merge::<Domain>(later, earlier),
        Kind::PORT => merge::<super::port::PublicPort>(later, earlier),
        Kind::USAGE if !later.key.starts_with(b"~") => super::usage::reconcile(later, earlier),
        _ => None,
    }
}

/// The number of writers in a version vector. Each run of a node is a writer of its own.
const WRITERS_MAX: usize = 32;
