//! The current and former instances of the cluster's nodes.

use super::codec::{Reader, Writer, optional_cause};
use super::entry::Entry;
use super::{AHEAD_MAX, Cause, Millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// What gossip reports about another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerState {
    /// The node responds.
    Alive,
    /// The node has stopped responding.
    Suspect,
    /// The node was declared dead, or has restarted without shutting down.
    Dead,
    /// The node has shut down.
    Left,
}

/// A node's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Instance {
    pub(super) name: String,
    /// When the node became ready, or 0.
    pub(super) started: Millis,
    /// When the node last wrote the record, or when it stopped.
    pub(super) last_seen: Millis,
    /// Why the node has stopped or is stopping.
    pub(super) stop_cause: Option<Cause>,
    pub(super) has_webhook: bool,
    /// When the record expires.
    pub(super) expires: Millis,
}

impl Instance {
    pub(super) fn new(name: &str, has_webhook: bool) -> Self {
        Self {
            name: name.into(),
            started: 0,
            last_seen: 0,
            stop_cause: None,
            has_webhook,
            expires: 0,
        }
    }

    /// Returns the value and the expiry of the record's next version. The expiry never moves
    /// backwards, or a clock that was set back would replace the record with an expired one.
    pub(super) fn renew_record(&mut self, expires: Millis) -> (Vec<u8>, Millis) {
        self.expires = self.expires.max(expires);
        let mut out = Writer::new();
        out.write_text(&self.name);
        out.write_varint(self.started);
        out.write_varint(self.last_seen);
        out.write_cause(self.stop_cause);
        out.write_u8(u8::from(self.has_webhook));
        (out.0, self.expires)
    }

    pub(super) fn decode(value: &[u8], expires: Millis) -> Option<Self> {
        let mut from = Reader::new(value)?;
        Some(Self {
            name: from.read_text()?,
            started: from.read_varint()?,
            last_seen: from.read_varint()?,
            stop_cause: optional_cause(from.read_u8()?),
            has_webhook: from.read_u8()? != 0,
            expires,
        })
    }
}

/// The instances that have a record, and the other nodes that are live.
#[derive(Debug)]
pub(super) struct Nodes {
    local_id: InstanceId,
    pub(super) local: Instance,
    others: BTreeMap<InstanceId, Instance>,
    /// The live nodes, and since when each has been suspected.
    live: BTreeMap<InstanceId, Option<Millis>>,
}

impl Nodes {
    pub(super) const fn new(local_id: InstanceId, local: Instance) -> Self {
        Self { local_id, local, others: BTreeMap::new(), live: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, node: InstanceId, instance: Instance) {
        self.others.insert(node, instance);
    }

    /// Updates the state of another node. Returns its new record if that must be written.
    pub(super) fn update(
        &mut self,
        node: InstanceId,
        state: PeerState,
        now: Millis,
    ) -> Option<&mut Instance> {
        let cause = match state {
            PeerState::Alive | PeerState::Suspect => {
                let since = self.live.entry(node).or_default();
                *since = (state == PeerState::Suspect).then(|| since.unwrap_or(now));
                return None;
            }
            PeerState::Dead => Cause::NodeDied,
            PeerState::Left => Cause::NodeDrained,
        };
        let suspected = self.live.remove(&node)?;
        let instance = self.others.get_mut(&node)?;
        if instance.stop_cause == Some(Cause::NodeDied) {
            return None;
        }
        instance.last_seen = instance.last_seen.max(suspected.unwrap_or(now));
        instance.stop_cause.get_or_insert(cause);
        Some(instance)
    }

    /// Forgets the stopped instances whose records have expired.
    pub(super) fn expire(&mut self, now: Millis) {
        self.others.retain(|node, instance| instance.expires > now || self.live.contains_key(node));
    }

    pub(super) const fn local_id(&self) -> InstanceId {
        self.local_id
    }

    /// Returns the number of live nodes, including this one.
    pub(super) fn live_count(&self) -> usize {
        self.live.len() + 1
    }

    pub(super) fn name(&self, node: InstanceId) -> Option<&str> {
        let instance =
            if node == self.local_id { Some(&self.local) } else { self.others.get(&node) };
        instance.map(|instance| &*instance.name)
    }

    /// Returns when and why an entry ended, or `None` if it is open and its node is live.
    pub(super) fn end_of(&self, entry: &Entry) -> Option<(Millis, Option<Cause>)> {
        let closed = entry.end.map(|end| (end, entry.cause));
        closed.or_else(|| self.end_of_open(entry.node, entry.last_started_at))
    }

    /// Returns when and why an entry that `node` opened at `start` ended, unless the node is live.
    pub(super) fn end_of_open(
        &self,
        node: InstanceId,
        start: Millis,
    ) -> Option<(Millis, Option<Cause>)> {
        if self.is_live(node) {
            return None;
        }
        let (seen, cause) = self
            .others
            .get(&node)
            .map_or((0, None), |instance| (instance.last_seen, instance.stop_cause));
        Some((seen.max(start), cause.or(Some(Cause::NodeDied))))
    }

    pub(super) fn is_live(&self, node: InstanceId) -> bool {
        node == self.local_id || self.live.contains_key(&node)
    }

    /// Iterates over the instances that are no longer live, with the reason.
    pub(super) fn stopped(&self) -> impl Iterator<Item = (&Instance, Cause)> {
        let stopped = self.others.iter().filter(|(node, _)| !self.live.contains_key(node));
        stopped.map(|(_, instance)| (instance, instance.stop_cause.unwrap_or(Cause::NodeDied)))
    }

    /// Returns the latest time at which a stopped instance was seen, or 0. Ignores the times that
    /// were recorded with a wrong date, which would hide all later stops.
    pub(super) fn last_stop(&self, now: Millis) -> Millis {
        let stops = self.stopped().map(|(instance, _)| instance.last_seen);
        stops.filter(|at| *at < now + AHEAD_MAX).max().unwrap_or(0)
    }

    /// Returns whether `node` has stopped after `since`, and no node has recorded its end.
    pub(super) fn has_died_unnoticed(&self, node: InstanceId, since: Millis) -> bool {
        let instance = self.others.get(&node).filter(|_| !self.is_live(node));
        instance
            .is_some_and(|instance| instance.stop_cause.is_none() && instance.last_seen >= since)
    }

    /// Returns when the first of the other live nodes became ready, if any has.
    pub(super) fn first_peer_ready(&self) -> Option<Millis> {
        let peers = self.live.keys().filter_map(|node| self.others.get(node));
        peers.map(|peer| peer.started).filter(|started| *started > 0).min()
    }

    /// Returns whether this node is the oldest live node that has a webhook and is not stopping.
    pub(super) fn is_webhook_sender(&self) -> bool {
        let can_send = |instance: &Instance| {
            instance.has_webhook
                && instance.started > 0
                && instance.stop_cause != Some(Cause::NodeDrained)
        };
        let is_older = |node: &InstanceId| {
            let other = self.others.get(node).filter(|other| can_send(other));
            other.is_some_and(|other| (other.started, *node) < (self.local.started, self.local_id))
        };
        can_send(&self.local) && !self.live.keys().any(is_older)
    }

    /// Returns since when any node has had a webhook.
    pub(super) fn webhook_since(&self) -> Millis {
        let others =
            self.others.values().filter(|instance| instance.has_webhook && instance.started > 0);
        others.fold(self.local.started, |since, instance| since.min(instance.started))
    }
}
