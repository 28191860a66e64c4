//! Revocations by operators. Every node republishes each revocation in its own gossip directory, so
//! a revocation survives as long as any node is running.

use super::{Lifecycle, Node};
use crate::auth::{Revocation, Revoked};
use crate::gossip;
use crate::host::Action;
use crate::note::Note;
use crate::reason::Reason;
use crate::server::message::{ToVerifier, ToWorker};
use crate::server::status::{Listing, Paging, listing};
use crate::wall::Wall;
use alloc::collections::BTreeSet;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The revocations that the node retains.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    all: Arc<BTreeSet<Revocation>>,
    /// Whether the set has changed since it was last sent to the verifier.
    changed: bool,
    wall: Option<Wall>,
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
    /// Removes expired revocations. This happens only when the list is full, so that a briefly
    /// wrong clock cannot make revoked tokens valid again.
    fn forget_revocations(&mut self) {
        let revocations = &self.revocations;
        let over = revocations.all.iter().filter(|one| revocations.is_over(one));
        for one in over.cloned().collect::<Vec<_>>() {
            Arc::make_mut(&mut self.revocations.all).remove(&one);
            self.revocations.changed = true;
            self.send_to_gossip(gossip::Input::Serve { endpoint: one.entry(), upstreams: 0 });
        }
    }

    /// Applies a revocation from an operator of this node, from another node, or from an earlier
    /// run.
    pub(super) fn revoke(&mut self, revocation: &Revocation) -> Result<(), Reason> {
        let known = &self.revocations;
        if known.is_over(revocation) || known.all.contains(revocation) {
            return Ok(());
        }
        if known.all.len() >= REVOCATIONS_MAX {
            self.forget_revocations();
        }
        let revocations = &mut self.revocations;
        if revocations.all.len() >= REVOCATIONS_MAX {
            return Err(Reason::Overloaded);
        }
        Arc::make_mut(&mut revocations.all).insert(revocation.clone());
        revocations.changed = true;
        self.send_to_gossip(gossip::Input::Serve { endpoint: revocation.entry(), upstreams: 1 });
        let (what, name) = (revocation.of.word(), revocation.name.text());
        // A node that is still joining the cluster has nothing to close: all its connections were
        // opened after the revocation was issued.
        if matches!(self.lifecycle, Lifecycle::Joining) {
            return Ok(());
        }
        if revocation.of != Revoked::Tunnels {
            self.broadcast(&ToWorker::Revoked(revocation.clone()));
        } else if let Ok(endpoint) = name.parse() {
            self.broadcast(&ToWorker::Disconnect(endpoint));
        }
        self.actions.push_back(Action::Note(Note::Revoked { what, name }));
        Ok(())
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

/// The maximum number of revocations. Every node also stores each other node's copy of the list.
const REVOCATIONS_MAX: usize = 4_096;
