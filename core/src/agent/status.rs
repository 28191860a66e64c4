//! The state and counters that an agent reports to its admin port.

use crate::basics::counters::{ByReason, Statuses};
use crate::basics::memory::MemoryBudget;

/// A snapshot of one agent, or the sum for all agents of a process.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Status {
    /// Whether the agent has finished, so that this status is its last.
    pub finished: bool,
    /// Whether a graceful shutdown has begun.
    pub draining: bool,
    /// Whether the user has paused the agent.
    pub paused: bool,
    /// Workers that did not respond in time. Their previous values are used.
    pub unresponsive_workers: usize,
    /// Listeners with at least one tunnel.
    pub online_listeners: usize,
    /// Listeners without a tunnel.
    pub offline_listeners: usize,
    /// Listeners that the server has permanently rejected.
    pub rejected_listeners: usize,
    /// Listeners whose last attempt to connect to their service failed.
    pub unreachable_services: usize,
    /// Listeners whose service has a health check and is not healthy.
    pub unhealthy_services: usize,
    /// Tunnels that are online or draining, without shortcuts.
    pub tunnels: usize,
    /// Calls in flight.
    pub calls_in_flight: usize,
    /// Calls in flight that wait for their service to accept connections.
    pub calls_held_for_retry: usize,
    /// The outcomes of calls since the agent started.
    pub outcomes: Outcomes,
    /// The memory budget that the workers share, unless none has reported.
    #[doc(hidden)]
    pub memory: Option<MemoryBudget>,
}

/// Counters for the outcomes of calls.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Outcomes {
    /// Calls that received a complete response from the service.
    pub completed: u64,
    /// Calls that ended without a complete response from the service, by reason.
    pub failed: ByReason,
    /// Final responses from services, by status code.
    pub statuses: Statuses,
}

impl Status {
    /// Returns why the agent is not ready, or `None` if it is ready.
    pub fn not_ready_reason(&self) -> Option<&'static str> {
        let obstacles = [
            (self.draining, "the agent is shutting down"),
            (self.unresponsive_workers > 0, "a worker is not responding"),
            (self.rejected_listeners > 0, "the server has rejected an endpoint"),
            (self.offline_listeners > 0, "an endpoint is offline"),
            (self.paused, "the agent is paused"),
            (self.unhealthy_services > 0, "a service is unhealthy"),
        ];
        obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.draining |= other.draining;
        self.paused |= other.paused && !other.finished;
        self.online_listeners += other.online_listeners;
        self.offline_listeners += other.offline_listeners;
        self.rejected_listeners += other.rejected_listeners;
        self.unreachable_services += other.unreachable_services;
        self.unhealthy_services += other.unhealthy_services;
        self.tunnels += other.tunnels;
        self.calls_in_flight += other.calls_in_flight;
        self.calls_held_for_retry += other.calls_held_for_retry;
        self.outcomes.add(&other.outcomes);
        self.memory = self.memory.take().or_else(|| other.memory.clone());
    }
}

impl Outcomes {
    pub(super) fn add(&mut self, other: &Self) {
        self.completed += other.completed;
        self.failed.merge(&other.failed);
        self.statuses.merge(&other.statuses);
    }
}
