//! The stages of a control plane, from joining its cluster to the end of its shutdown.

use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

#[derive(Debug)]
pub(super) enum Lifecycle {
    /// The node has not yet synced the other nodes' endpoints.
    Joining,
    Serving,
    Draining(Drain),
    /// The workers are closing their connections. Holds the number of workers that have yet to
    /// report, the number of interrupted calls so far, and the deadline.
    Closing(u16, u64, Instant),
    /// The node is announcing its departure to the cluster. Holds the number of interrupted calls.
    Leaving(u64),
    Stopped,
}

/// The state of a drain in progress.
#[derive(Debug)]
pub(super) struct Drain {
    /// The workers on which clients or forwarding nodes have not finished yet.
    busy_workers: Vec<WorkerId>,
    /// The end of the grace period.
    deadline: Instant,
    /// The number of workers that have not yet reported their calls in flight.
    unreported_workers: u16,
    calls: u64,
}

impl Lifecycle {
    /// Starts a drain of `workers` workers. Returns `false` if a shutdown has already started.
    pub(super) fn drain(&mut self, workers: u16, deadline: Instant) -> bool {
        let starts = matches!(self, Self::Joining | Self::Serving);
        if starts {
            let busy_workers = (0..workers).map(WorkerId).collect();
            *self = Self::Draining(Drain {
                busy_workers,
                deadline,
                unreported_workers: workers,
                calls: 0,
            });
        }
        starts
    }

    /// Adds a worker's calls in flight at the start of the drain. Returns the total once all
    /// workers have reported.
    pub(super) fn add_worker_calls(&mut self, more: u64) -> Option<u64> {
        let Self::Draining(drain) = self else { return None };
        drain.calls = drain.calls.saturating_add(more);
        drain.unreported_workers = drain.unreported_workers.saturating_sub(1);
        (drain.unreported_workers == 0).then_some(drain.calls)
    }

    /// Records that all clients and forwarding nodes on a draining worker have finished. Returns
    /// whether that is true of all workers.
    pub(super) fn on_worker_idle(&mut self, worker: WorkerId) -> bool {
        let Self::Draining(drain) = self else { return false };
        drain.busy_workers.retain(|other| *other != worker);
        drain.busy_workers.is_empty()
    }

    /// Starts closing the connections of `workers` workers. Returns `false` if that has already
    /// started.
    pub(super) fn close(&mut self, workers: u16, until: Instant) -> bool {
        let starts = matches!(self, Self::Joining | Self::Serving | Self::Draining(_));
        if starts {
            *self = Self::Closing(workers, 0, until);
        }
        starts
    }

    /// Records that a worker has closed its connections and interrupted `more` calls. Returns the
    /// total once all workers have reported.
    pub(super) fn on_worker_closed(&mut self, more: u64) -> Option<u64> {
        let Self::Closing(left, cut, _) = self else { return None };
        *left = left.saturating_sub(1);
        *cut = cut.saturating_add(more);
        (*left == 0).then_some(*cut)
    }

    /// Returns when the current stage times out.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Draining(Drain { deadline, .. }) | Self::Closing(_, _, deadline) => {
                Some(*deadline)
            }
            Self::Joining | Self::Serving | Self::Leaving(_) | Self::Stopped => None,
        }
    }

    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self, Self::Stopped)
    }
}
