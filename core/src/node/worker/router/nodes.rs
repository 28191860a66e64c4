//! A worker's view of the other nodes: what gossip reports, and what its own links have shown.

use crate::basics::id::InstanceId;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::{NodeDistances, PeerHealth, Peers};

/// The other nodes, and the signals about each of them.
#[derive(Default, Debug)]
pub(in crate::node::worker) struct Nodes {
    peers: Arc<Peers>,
    distances: Arc<NodeDistances>,
    /// The backoff state of nodes to which a link failed. Contains only current peers.
    backoffs: BTreeMap<InstanceId, LinkBackoff>,
    /// Nodes that have announced on this worker's link that they are draining.
    draining: BTreeSet<InstanceId>,
    /// Nodes to which one of this worker's links is silent.
    silent: BTreeSet<InstanceId>,
}

/// The backoff state of a node whose link has failed.
#[derive(Clone, Copy, Debug)]
struct LinkBackoff {
    until: Instant,
    delay: Duration,
    /// When the current link to the node came up, if there is one.
    up_since: Option<Instant>,
}

impl Nodes {
    /// Replaces the list of nodes, and forgets the signals about those that are no longer in it.
    pub(in crate::node::worker) fn set_peers(&mut self, peers: Arc<Peers>) {
        self.backoffs.retain(|instance, _| peers.contains_key(instance));
        self.draining.retain(|instance| peers.contains_key(instance));
        self.silent.retain(|instance| peers.contains_key(instance));
        self.peers = peers;
    }

    pub(in crate::node::worker) fn set_distances(&mut self, distances: Arc<NodeDistances>) {
        self.distances = distances;
    }

    /// Avoids the node with the ID `instance` after a link failure, with exponential backoff. The
    /// backoff resets if the link had been up for a long time.
    ///
    /// Returns whether a new backoff period starts. A failure during a backoff period does not
    /// start a new one, because the node was then only tried as a last resort.
    pub(in crate::node::worker) fn start_backoff(
        &mut self,
        instance: InstanceId,
        now: Instant,
        limits: &Limits,
    ) -> bool {
        if !self.peers.contains_key(&instance) {
            return false;
        }
        let delay = match self.backoffs.get(&instance) {
            Some(avoided) if now < avoided.until => return false,
            Some(avoided) if avoided.up_since.is_some_and(|up| up + limits.avoid_max <= now) => {
                limits.avoid_min
            }
            Some(avoided) => avoided.delay.saturating_mul(2).min(limits.avoid_max),
            None => limits.avoid_min,
        };
        self.backoffs.insert(instance, LinkBackoff { until: now + delay, delay, up_since: None });
        true
    }

    /// Ends the backoff for the node with the ID `instance`, because a link to it is up.
    pub(in crate::node::worker) fn mark_up(&mut self, instance: InstanceId, now: Instant) {
        if let Some(avoided) = self.backoffs.get_mut(&instance) {
            avoided.until = now;
            avoided.up_since = Some(now);
        }
    }

    /// Records that a node has announced on the link that it accepts no new calls.
    pub(in crate::node::worker) fn mark_draining(&mut self, instance: InstanceId) {
        if self.peers.contains_key(&instance) {
            self.draining.insert(instance);
        }
    }

    /// Records whether a link to a node is silent. Returns whether that is a change.
    pub(in crate::node::worker) fn set_silent(
        &mut self,
        instance: InstanceId,
        is_silent: bool,
    ) -> bool {
        if is_silent { self.silent.insert(instance) } else { self.silent.remove(&instance) }
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns the round-trip time to a node, if gossip has measured it.
    pub(super) fn distance(&self, instance: InstanceId) -> Option<Duration> {
        self.distances.get(&instance).copied()
    }

    /// Returns the health of the node with the ID `instance`, taking this worker's link failures
    /// into account. Returns `None` if the node is not a known peer.
    pub(super) fn peer_health(&self, instance: InstanceId, now: Instant) -> Option<PeerHealth> {
        let peer = self.peers.get(&instance)?;
        Some(match peer.health {
            PeerHealth::Alive if self.draining.contains(&instance) => PeerHealth::Leaving,
            PeerHealth::Alive if self.is_avoided(instance, now) => PeerHealth::Suspect,
            PeerHealth::Alive | PeerHealth::Suspect | PeerHealth::Leaving => peer.health,
        })
    }

    /// Returns whether nothing suggests that a node is stopping or unreachable.
    pub(in crate::node::worker) fn is_healthy(&self, instance: InstanceId, now: Instant) -> bool {
        self.peer_health(instance, now) == Some(PeerHealth::Alive) && !self.is_silent(instance)
    }

    /// Returns `true` unless a link to the node has failed, or the node has announced that it
    /// accepts no new calls. [`Self::peer_health`] hides both for a node that is shutting down.
    pub(super) fn accepts_calls(&self, instance: InstanceId, now: Instant) -> bool {
        !self.draining.contains(&instance) && !self.is_avoided(instance, now)
    }

    fn is_avoided(&self, instance: InstanceId, now: Instant) -> bool {
        self.backoffs.get(&instance).is_some_and(|avoided| now < avoided.until)
    }

    pub(in crate::node::worker) fn is_silent(&self, instance: InstanceId) -> bool {
        self.silent.contains(&instance)
    }

    pub(super) fn is_any_silent(&self) -> bool {
        !self.silent.is_empty()
    }

    /// Returns whether a link has just failed for the first time. Packet loss can explain that, and
    /// the next links carry the last attempts of its calls.
    pub(in crate::node::worker) fn has_new_failure(&self, now: Instant, limits: &Limits) -> bool {
        self.backoffs
            .values()
            .any(|backoff| now < backoff.until && backoff.delay == limits.avoid_min)
    }

    /// Iterates over the nodes whose backoff period still lasts.
    pub(in crate::node::worker) fn avoided(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = InstanceId> {
        let current = self.backoffs.iter().filter(move |(_, backoff)| now < backoff.until);
        current.map(|(instance, _)| *instance)
    }
}
