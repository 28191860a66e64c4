//! Notices the faults of a node that consist of something not happening.

use super::ControlPlane;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::event::Event;
use crate::node::model::roster::SILENCE;

/// The state of the checks that run with each reading of the wall clock.
#[derive(Default, Debug)]
pub(super) struct Watchdog {
    /// Since when this node has lacked some changes of the other nodes' endpoints.
    lagging_since: Option<Instant>,
    was_storage_stalled: bool,
}

impl ControlPlane {
    /// Reports a pause of the process, which shows as a long overdue timer, and excludes the pause
    /// from the watched durations. Call this before the clock advances to `now`.
    pub(super) fn detect_pause(&mut self, now: Instant) {
        let inactive = now.since(self.clock.now());
        // This test spares most inputs the computation of the deadline.
        if inactive < SILENCE {
            return;
        }
        let Some(due) = self.deadline() else { return };
        let duration = now.since(due).min(inactive);
        if duration >= SILENCE {
            self.events.push(Event::ProcessPaused { duration });
            self.records.on_resumed(now);
            self.watchdog.lagging_since = self.watchdog.lagging_since.map(|since| since + inactive);
        }
    }

    pub(super) fn run_watchdog(&mut self, now: Instant) {
        let is_lagging = self.gossip().is_some_and(|gossip| gossip.lag().logs > 0);
        let since = self.watchdog.lagging_since.unwrap_or(now);
        self.watchdog.lagging_since = is_lagging.then_some(since);
        let is_stalled = self.records.is_storage_stalled(now);
        if is_stalled && !self.watchdog.was_storage_stalled {
            self.events.push(Event::StorageStalled);
        }
        self.watchdog.was_storage_stalled = is_stalled;
        if self.is_single_server() {
            self.retire_previous_run();
        }
    }

    /// Returns whether the routing table has been behind the other nodes for too long.
    pub(in crate::node) fn has_outdated_routes(&self) -> bool {
        self.watchdog.lagging_since.is_some_and(|since| since + LAG_MAX <= self.clock.now())
    }
}

/// The longest time for which gossip may lag, even after a large change.
const LAG_MAX: Duration = Duration::from_mins(1);
