//! Lifeguard's dynamic suspicion timeout (section IV-B), which shrinks as independent members
//! confirm the suspicion.

use super::log10::log10_milli;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The suspicion timer of one suspected member.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    since: Instant,
    /// The suspicion timeout once enough other nodes have confirmed the suspicion.
    min_timeout: Duration,
    /// The number of other nodes that must confirm the suspicion to reduce the timeout to its
    /// minimum. The node that raised the suspicion does not count.
    confirmations_needed: usize,
    suspecting_nodes: Vec<InstanceId>,
}

impl Suspicion {
    /// Starts a suspicion that the node `by` raised. `members` is the cluster size, and `unit` is
    /// the duration of one probe.
    pub(super) fn new(now: Instant, by: InstanceId, members: usize, unit: Duration) -> Self {
        let milli = log10_milli(members).max(1_000);
        let min_timeout = unit.saturating_mul(MIN_TIMEOUT_IN_PROBES).saturating_mul(milli) / 1_000;
        // Two nodes cannot confirm the suspicion: the suspect, and the node that raised it.
        let confirmations_needed = CONFIRMATIONS.min(members.saturating_sub(2));
        let suspecting_nodes = alloc::vec![by];
        Self { since: now, min_timeout, confirmations_needed, suspecting_nodes }
    }

    /// Records that the node `by` confirms the suspicion. Returns `true` if the confirmation is new
    /// and shortens the timeout, in which case it should be gossiped.
    pub(super) fn confirm(&mut self, by: InstanceId) -> bool {
        let new = self.suspecting_nodes.len() <= self.confirmations_needed
            && !self.suspecting_nodes.contains(&by);
        if new {
            self.suspecting_nodes.push(by);
        }
        new
    }

    /// Extends the timeout by the given duration, during which this node was stalled and could not
    /// receive a refutation.
    pub(super) fn extend(&mut self, by: Duration) {
        self.since = self.since + by;
    }

    /// Returns how long the member has been suspected, without the stalls of this node.
    pub(super) fn age(&self, now: Instant) -> Duration {
        now.since(self.since)
    }

    /// Returns the time at which the suspicion expires.
    pub(super) fn expires_at(&self) -> Instant {
        // The timeout while no other node has confirmed the suspicion.
        let max = self.min_timeout.saturating_mul(MAX_MULTIPLIER);
        let span = max.saturating_sub(self.min_timeout);
        let full = log10_milli(self.confirmations_needed + 1);
        let part = log10_milli(self.suspecting_nodes.len()).min(full);
        let saved = span.saturating_mul(part).checked_div(full).unwrap_or(span);
        self.since + max.saturating_sub(saved)
    }
}

/// The number of independent confirmations that gives the shortest timeout (Lifeguard's K).
pub(super) const CONFIRMATIONS: usize = 3;
/// The minimum suspicion timeout for up to ten members, in probe durations (Lifeguard's alpha).
const MIN_TIMEOUT_IN_PROBES: u32 = 4;
/// The ratio of the maximum to the minimum suspicion timeout (Lifeguard's beta).
const MAX_MULTIPLIER: u32 = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_confirmation_shortens_the_suspicion_timeout() {
        let period = Duration::from_millis(500);
        let mut suspicion = Suspicion::new(Instant::ZERO, InstanceId(1), 100, period);
        let mut before = suspicion.expires_at();
        assert_eq!(before, Instant::ZERO + Duration::from_secs(48));
        for by in 2..=4 {
            assert!(suspicion.confirm(InstanceId(by)));
            assert!(!suspicion.confirm(InstanceId(by)), "an accuser counts only once");
            assert!(suspicion.expires_at() < before);
            before = suspicion.expires_at();
        }
        assert_eq!(before, Instant::ZERO + Duration::from_secs(4));
        assert!(!suspicion.confirm(InstanceId(5)), "confirmations beyond K are ignored");
    }

    #[test]
    fn two_node_cluster_uses_the_minimum_suspicion_timeout() {
        let suspicion = Suspicion::new(Instant::ZERO, InstanceId(1), 2, Duration::from_millis(500));
        assert_eq!(suspicion.expires_at(), Instant::ZERO + Duration::from_secs(2));
    }
}
