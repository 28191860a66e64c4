//! Keeps the enforced revocations in step with the replicated records. Each revocation is a record
//! whose key is the revocation's [key](Revocation::key) and whose value is empty.

pub(super) mod legacy;
pub(crate) mod list;

use self::legacy::LegacyEntries;
use self::list::{List, REVOCATIONS_MAX, REVOCATIONS_WARNING};
use super::{Lifecycle, Node};
use crate::auth::index::{Change, Update};
use crate::auth::{Revocation, Revoked};
use crate::event::Event;
use crate::host::Action;
use crate::note::Note;
use crate::records::{Kind, Record, WriteError};
use crate::server::message::{ToVerifier, ToWorker};
use crate::wall::Wall;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The revocations that the node enforces, decoded from its records.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    pub(super) list: List,
    pub(super) legacy: LegacyEntries,
    /// The changes that have not been sent to the verifier yet.
    changes: Vec<Change>,
    /// The serial number of the last update that was sent.
    sent: u64,
    /// Whether the node has warned that the list is filling up.
    warned: bool,
}

impl Revocations {
    /// Returns the serial number of the update that covers all changes so far.
    pub(super) fn serial(&self) -> u64 {
        self.sent + u64::from(!self.changes.is_empty())
    }
}

impl Node {
    /// Returns the message with the changes that the verifier lacks, if there are any. A driver that
    /// restores revocations must deliver this message before it starts the workers.
    pub fn take_revocation_update(&mut self) -> Option<ToVerifier> {
        let revocations = &mut self.revocations;
        if revocations.changes.is_empty() {
            return None;
        }
        revocations.sent += 1;
        let (serial, changes) = (revocations.sent, core::mem::take(&mut revocations.changes));
        Some(ToVerifier::UpdateRevocations(Arc::new(Update { serial, changes })))
    }

    pub(super) fn publish_revocations(&mut self) {
        if let Some(update) = self.take_revocation_update() {
            self.actions.push_back(update.send());
        }
    }

    /// Sets the wall-clock time by which revocations expire.
    pub(super) fn expire_revocations(&mut self, wall: Wall) {
        for revocation in self.revocations.list.set_time(wall.as_unix()) {
            self.sync_legacy_entry(&revocation);
        }
    }

    /// Writes the revocation that an operator of this node has requested.
    pub(super) fn write_revocation(&mut self, revocation: &Revocation) -> Result<(), WriteError> {
        let list = &self.revocations.list;
        if list.is_expired(revocation) || list.contains(revocation) {
            return Ok(());
        }
        if list.len() >= REVOCATIONS_MAX && revocation.of != Revoked::Tunnels {
            return Err(WriteError::Full);
        }
        let (key, expires) = (revocation.key(), Wall::from_unix(revocation.until.into()));
        self.records.put(Kind::REVOCATION, key.as_bytes(), &[], expires)?;
        self.pump_records();
        Ok(())
    }

    /// Deletes a revocation on all nodes.
    pub(super) fn delete_revocation(&mut self, revocation: &Revocation) -> Result<(), WriteError> {
        // An expired tombstone stays in force until its space is needed. Letting it expire early
        // thus changes nothing, except that removals make room in a full list.
        let expires = Wall::from_unix(self.revocations.list.now() + TOMBSTONE_SECONDS);
        self.records.delete_until(Kind::REVOCATION, revocation.key().as_bytes(), expires)?;
        self.pump_records();
        // The record of an expired revocation may have been evicted already.
        self.forget_revocation(revocation);
        Ok(())
    }

    /// Adds a revocation that no operator of this node has requested. A removal takes precedence.
    pub(super) fn import_revocation(&mut self, revocation: &Revocation) {
        if self.revocations.list.is_expired(revocation) {
            return;
        }
        let (key, expires) = (revocation.key(), Wall::from_unix(revocation.until.into()));
        // Ignore a full list here: the node that received the operator's request reports it.
        _ = self.records.import(Kind::REVOCATION, key.as_bytes(), &[], expires);
        self.pump_records();
    }

    /// Enforces or lifts the revocation in a changed record.
    pub(super) fn apply_revocation(&mut self, record: &Record) {
        let Some(revocation) = Revocation::from_key(&record.key) else { return };
        let what = revocation.of.word();
        if record.value.is_none() {
            if self.forget_revocation(&revocation) {
                self.events.push(Event::RevocationRemoved { what, name: revocation.name.text() });
            }
            return;
        }
        if !self.revocations.list.insert(&revocation) {
            return;
        }
        self.sync_legacy_entry(&revocation);
        self.queue_change(&revocation, Change::Add);
        if let Some(expired) = self.revocations.list.surplus() {
            self.forget_revocation(&expired);
        }
        self.warn_if_nearly_full();
        // A node that is still joining the cluster has nothing to close: all its connections were
        // opened after the revocation was issued.
        if matches!(self.lifecycle, Lifecycle::Joining) {
            return;
        }
        let name = revocation.name.text();
        if revocation.of == Revoked::Tunnels
            && let Ok(endpoint) = name.parse()
        {
            self.broadcast(&ToWorker::Disconnect(endpoint));
        }
        self.actions.push_back(Action::Note(Note::Revoked { what, name }));
    }

    /// Stops enforcing a revocation. Returns `false` if it was not in the list.
    fn forget_revocation(&mut self, revocation: &Revocation) -> bool {
        let removed = self.revocations.list.remove(revocation);
        if removed {
            self.sync_legacy_entry(revocation);
            self.queue_change(revocation, Change::Remove);
        }
        removed
    }

    /// Queues a change for the verifier. There is no verifier if no port requires tokens.
    fn queue_change(&mut self, revocation: &Revocation, change: fn(Revocation) -> Change) {
        if revocation.of != Revoked::Tunnels && !self.settings.tokens.is_empty() {
            self.revocations.changes.push(change(revocation.clone()));
        }
    }

    /// Publishes a revocation for older nodes if it is active, and withdraws it otherwise.
    fn sync_legacy_entry(&mut self, revocation: &Revocation) {
        let Revocations { list, legacy, .. } = &mut self.revocations;
        for input in legacy.set(revocation, list.contains(revocation)) {
            self.send_to_gossip(input);
        }
    }

    fn warn_if_nearly_full(&mut self) {
        let count = self.revocations.list.len();
        // Warn again only after the list has become clearly shorter.
        self.revocations.warned &= count > REVOCATIONS_WARNING / 10 * 9;
        if count >= REVOCATIONS_WARNING && !core::mem::replace(&mut self.revocations.warned, true) {
            self.events.push(Event::RevocationsNearlyFull { count, limit: REVOCATIONS_MAX });
        }
    }
}

/// The minimum time for which a removed revocation is remembered, so that all nodes learn of the
/// removal.
const TOMBSTONE_SECONDS: u64 = 60 * 60;
