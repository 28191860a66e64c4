//! Detects the live nodes that this node cannot reach over TCP, and when they recover.
//!
//! Gossip keeps a node alive over UDP and through third nodes, but changes, records and forwarded
//! requests need a direct TCP connection. After any failure, this node therefore probes the other
//! node until a request succeeds.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::model::roster::SILENCE;

/// The live nodes to which the latest request or link has failed.
#[derive(Default, Debug)]
pub(super) struct Reachability {
    failing: BTreeMap<InstanceId, Failure>,
}

#[derive(Debug)]
struct Failure {
    since: Instant,
    state: State,
    /// When to send the next probe, or `None` while one is in flight.
    next_probe: Option<Instant>,
}

/// What the probes have shown about a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// No probe has failed yet. One lost packet can explain the first failure.
    Suspected,
    /// The latest probe failed without a rejected handshake.
    Unreachable,
    /// The node accepted the connection of the latest probe, but not its handshake.
    Rejected,
}

impl Reachability {
    /// Records a failed request or link.
    pub(super) fn on_failure(&mut self, now: Instant, node: InstanceId) {
        let failure = Failure { since: now, state: State::Suspected, next_probe: Some(now) };
        self.failing.entry(node).or_insert(failure);
    }

    /// Probes a node that was dead. Its return is only a datagram or a rumor so far, so a failed
    /// probe continues an absence that has already lasted for [`SILENCE`].
    pub(super) fn on_return(&mut self, now: Instant, node: InstanceId) {
        let since = Instant::ZERO + now.since(Instant::ZERO + SILENCE);
        self.failing
            .insert(node, Failure { since, state: State::Suspected, next_probe: Some(now) });
    }

    pub(super) fn on_probe_failed(&mut self, now: Instant, node: InstanceId, is_rejected: bool) {
        if let Some(failure) = self.failing.get_mut(&node) {
            failure.state = if is_rejected { State::Rejected } else { State::Unreachable };
            failure.next_probe = Some(now + PROBE_INTERVAL);
        }
    }

    /// Forgets the failures of a node that has responded or is gone. Returns when they began.
    pub(super) fn clear(&mut self, node: InstanceId) -> Option<Instant> {
        self.failing.remove(&node).map(|failure| failure.since)
    }

    /// Returns since when a node has been unreachable, if it is.
    pub(super) fn unreachable_since(&self, node: InstanceId) -> Option<Instant> {
        let failure = self.failing.get(&node)?;
        (failure.state != State::Suspected).then_some(failure.since)
    }

    /// Returns whether a node is unreachable because it rejects this node's handshakes.
    pub(super) fn rejects_handshakes(&self, node: InstanceId) -> bool {
        self.failing.get(&node).is_some_and(|failure| failure.state == State::Rejected)
    }

    /// Returns a node whose probe is due. The caller must report the probe's result.
    pub(super) fn poll_probe(&mut self, now: Instant) -> Option<InstanceId> {
        self.failing.iter_mut().find_map(|(node, failure)| {
            failure.next_probe.take_if(|due| *due <= now).map(|_| *node)
        })
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.failing.values().filter_map(|failure| failure.next_probe).min()
    }
}

/// The pause between a failed probe and the next one.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a probe. It allows for one lost packet.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
