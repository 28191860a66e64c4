//! A worker's part in the shutdown of a single server.

use super::survey::{SILENCE, Survey};
use crate::basics::prelude::*;
use crate::basics::time::{Instant, SHORT_REQUEST};
use crate::node::connections::connection::ShutdownStep;
use crate::node::worker::connections::{Entry, Kind};

/// The times of a single server's shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) struct SingleDrain {
    grace_end: Instant,
    ports_closed_at: Instant,
    /// When the worker last had a request in flight, or else when the ports closed.
    busy_at: Instant,
    /// When the worker next checks whether its requests have finished, once the ports are closed.
    next_check: Instant,
}

impl SingleDrain {
    pub(super) fn new(now: Instant, grace_period: Duration) -> Self {
        Self { grace_end: now + grace_period, ports_closed_at: now, busy_at: now, next_check: now }
    }

    pub(super) fn on_ports_closed(&mut self, now: Instant) {
        self.ports_closed_at = now;
        self.busy_at = now;
        self.next_check = now + CHECK_INTERVAL;
    }

    /// Returns whether the second shutdown step is over, although connections are still open.
    pub(super) fn has_finished_requests(
        &mut self,
        now: Instant,
        survey: &Survey,
        is_listening: bool,
        linger_timeout: Duration,
    ) -> bool {
        self.next_check = now + CHECK_INTERVAL;
        let is_in_grace_period = now < self.grace_end;
        if survey.youngest_request.is_some_and(|age| is_in_grace_period || age < SHORT_REQUEST) {
            self.busy_at = now;
            return false;
        }
        // A port counts as listening until its TLS handshakes have ended.
        let awaits_handshakes = is_listening && now < self.ports_closed_at + SILENCE;
        let lingers = survey.has_active_connection && now < self.busy_at + linger_timeout;
        !awaits_handshakes && !lingers
    }

    pub(super) const fn next_check(&self) -> Instant {
        self.next_check
    }
}

/// Passes a shutdown step to a connection of a single server, whose agents have nowhere to move.
pub(super) fn notify(entry: &mut Entry, now: Instant, step: ShutdownStep) {
    match (step, &mut entry.kind) {
        // Few connections are then idle when the ports close, so few race with a new request.
        (ShutdownStep::Announce, Kind::Http1(_)) => entry.connection_mut().request_reconnect(now),
        (ShutdownStep::Announce, _) | (ShutdownStep::FinishCalls, Kind::Agent(_)) => {}
        (ShutdownStep::CloseTunnels, Kind::Agent(_)) => {
            // After DRAIN, every version of the agent redials within a second. Without it, the
            // backoff would double with each of several restarts in a row.
            entry.connection_mut().drain(now, ShutdownStep::FinishCalls);
            entry.connection_mut().drain(now, step);
        }
        (ShutdownStep::FinishCalls | ShutdownStep::CloseTunnels | ShutdownStep::Leave, _) => {
            entry.connection_mut().drain(now, step);
        }
    }
}

/// The time for which `/ready` fails before the ports close, unless `drain-delay` is set.
pub(super) const DRAIN_DELAY: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The time that peers get to close their connections, while the next process waits to start.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
