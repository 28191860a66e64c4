//! Revocations by operators. Each revocation is a replicated record, whose key is the revocation's
//! [entry](Revocation::entry) and whose value is empty.

use super::legacy_revocations::LegacyEntries;
use super::{Lifecycle, Node};
use crate::auth::{Revocation, Revoked};
use crate::host::Action;
use crate::note::Note;
use crate::reason::Reason;
use crate::records::{Kind, Record};
use crate::routing::EndpointId;
use crate::server::message::{ToVerifier, ToWorker};
use crate::server::status::{Listing, Paging, listing};
use crate::wall::Wall;
use alloc::collections::BTreeSet;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The revocations that the node enforces, decoded from its records.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    all: Arc<BTreeSet<Revocation>>,
    /// Whether the set has changed since it was last sent to the verifier.
    changed: bool,
    wall: Option<Wall>,
    /// The time at which expired revocations were last removed.
    swept: Option<Wall>,
    legacy: LegacyEntries,
}

impl Revocations {
    /// Sets the wall-clock time.
    pub(super) fn wall(&mut self, wall: Wall) {
        self.wall = Some(wall);
    }

    /// Returns the requested page of unexpired revocations.
    pub(super) fn list(&self, paging: &Paging) -> Listing<Revocation> {
        let after =
            paging.after.as_deref().and_then(|after| Revocation::read(&after.parse().ok()?));
        let all = || self.all.iter().filter(|one| !self.is_over(one));
        let behind = all().filter(|one| after.as_ref().is_none_or(|after| *one > after));
        listing(all().count(), behind.cloned(), paging.limit, |one| one.entry().to_string())
    }

    fn is_over(&self, one: &Revocation) -> bool {
        self.wall.is_some_and(|wall| u64::from(one.until) <= wall.as_unix())
    }
}

impl Node {
    /// Returns the revocations that the node enforces.
    pub fn revocations(&self) -> Arc<BTreeSet<Revocation>> {
        Arc::clone(&self.revocations.all)
    }

    /// Writes the revocation that an operator of this node has requested.
    pub(super) fn revoke(&mut self, revocation: &Revocation) -> Result<(), Reason> {
        let known = &self.revocations;
        if known.is_over(revocation) || known.all.contains(revocation) {
            return Ok(());
        }
        self.forget_expired_revocations();
        if self.revocations.all.len() >= REVOCATIONS_MAX {
            return Err(Reason::Overloaded);
        }
        let (entry, expires) = (revocation.entry(), Wall::from_unix(revocation.until.into()));
        let written = self.records.put(Kind::REVOCATION, entry.as_str().as_bytes(), &[], expires);
        self.pump_records();
        written.map(drop).map_err(|_| Reason::Overloaded)
    }

    /// Adds a revocation from another node's gossip directory or from the revocations file.
    pub(super) fn import_revocation(&mut self, revocation: &Revocation) {
        if self.revocations.is_over(revocation) {
            return;
        }
        let (entry, expires) = (revocation.entry(), Wall::from_unix(revocation.until.into()));
        // Ignore a full list here: the node that received the operator's request reports it.
        _ = self.records.import(Kind::REVOCATION, entry.as_str().as_bytes(), &[], expires);
        self.pump_records();
    }

    /// Enforces or lifts the revocation in a changed record.
    pub(super) fn apply_revocation(&mut self, record: &Record) {
        let entry = EndpointId::parse(&record.key).ok();
        let Some(revocation) = entry.as_ref().and_then(Revocation::read) else { return };
        if record.value.is_none() {
            return self.forget_revocation(&revocation);
        }
        if self.revocations.is_over(&revocation) || self.revocations.all.contains(&revocation) {
            return;
        }
        self.forget_expired_revocations();
        Arc::make_mut(&mut self.revocations.all).insert(revocation.clone());
        self.revocations.changed = true;
        if let Some(input) = self.revocations.legacy.publish(&revocation) {
            self.send_to_gossip(input);
        }
        // A node that is still joining the cluster has nothing to close: all its connections were
        // opened after the revocation was issued.
        if matches!(self.lifecycle, Lifecycle::Joining) {
            return;
        }
        let (what, name) = (revocation.of.word(), revocation.name.text());
        if revocation.of != Revoked::Tunnels {
            self.broadcast(&ToWorker::Revoked(revocation));
        } else if let Ok(endpoint) = name.parse() {
            self.broadcast(&ToWorker::Disconnect(endpoint));
        }
        self.actions.push_back(Action::Note(Note::Revoked { what, name }));
    }

    /// Removes expired revocations, but only if the list is full, so that a briefly wrong clock
    /// cannot make revoked tokens valid again.
    fn forget_expired_revocations(&mut self) {
        let revocations = &mut self.revocations;
        if revocations.all.len() < REVOCATIONS_MAX || revocations.swept == revocations.wall {
            return;
        }
        revocations.swept = revocations.wall;
        let over = revocations.all.iter().filter(|one| revocations.is_over(one));
        for one in over.cloned().collect::<Vec<_>>() {
            self.forget_revocation(&one);
        }
    }

    fn forget_revocation(&mut self, revocation: &Revocation) {
        self.revocations.changed |= Arc::make_mut(&mut self.revocations.all).remove(revocation);
        if let Some(input) = self.revocations.legacy.withdraw(revocation) {
            self.send_to_gossip(input);
        }
    }

    /// Sends the revocations to the verifier if they have changed. There is no verifier if no port
    /// requires tokens.
    pub(super) fn publish_revocations(&mut self) {
        if core::mem::take(&mut self.revocations.changed) && !self.settings.tokens.is_empty() {
            let message = ToVerifier::Revocations(Arc::clone(&self.revocations.all));
            self.actions.push_back(message.send());
        }
    }
}

/// The number of revocations at which operators cannot add more. Older nodes hold no more than this.
const REVOCATIONS_MAX: usize = 4_096;
