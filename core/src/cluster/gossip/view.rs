//! Read-only views of the gossip state, for status output and metrics.

use super::machine::Machine;
use super::member::Member;
use crate::basics::time::Instant;
use core::time::Duration;

/// This node's view of another member.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The member's latest known record.
    pub member: &'a Member,
    /// When the member entered its current state.
    pub since: Instant,
    /// The smoothed round-trip time to the member, once it has been measured.
    pub rtt: Option<Duration>,
}

/// The known replication lag of this node's copies of other nodes' endpoint logs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Lag {
    /// The number of logs with missing entries.
    pub logs: usize,
    /// The total number of missing log entries.
    pub ops: u64,
}

impl Machine {
    /// Returns a view of every other member, including dead ones, sorted by node ID.
    pub fn views(&self) -> impl Iterator<Item = View<'_>> {
        self.members.by_name().map(|known| View {
            member: &known.member,
            since: known.state_changed_at,
            rtt: known.rtt,
        })
    }

    /// Returns the cluster name.
    pub fn cluster(&self) -> &str {
        &self.settings.cluster
    }

    /// Returns this node's known replication lag.
    pub fn lag(&self) -> Lag {
        self.replicas.lag()
    }
}
