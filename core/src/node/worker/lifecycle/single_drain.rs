//! A worker's part in the shutdown of a single server (`spec/restart.md#shutdown`).

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::connections::connection::{Role, ShutdownStep};
use crate::node::message::SHORT_REQUEST;
use crate::node::worker::connections::{Connections, Entry, Kind};
use crate::proxy::call::Record;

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

/// What the clients of a worker are doing.
#[derive(Default, Debug)]
pub(in crate::node::worker) struct Survey {
    oldest_request: Option<Duration>,
    youngest_request: Option<Duration>,
    /// Whether a client may be about to send a request, or may still be reading a response. Data
    /// for a closed socket causes a reset, which can discard that response.
    has_active_connection: bool,
}

impl Survey {
    /// Surveys a worker's clients, including those that have left an unsent request body behind.
    pub(in crate::node::worker) fn new(
        now: Instant,
        conns: &mut Connections,
        has_unsent_bodies: bool,
    ) -> Self {
        let mut survey = Self::default();
        for entry in conns.values_mut() {
            if matches!(entry.connection().role(), Role::Client | Role::InboundLink) {
                survey.add_connection(now, entry);
            }
        }
        if has_unsent_bodies {
            // The client has left before the service has read the body, so the service is slow.
            survey.add_request(Duration::MAX);
        }
        survey
    }

    pub(super) const fn oldest_request(&self) -> Option<Duration> {
        self.oldest_request
    }

    fn add_connection(&mut self, now: Instant, entry: &mut Entry) {
        let silence = now.since(entry.last_io);
        let connection = entry.connection_mut();
        let mut unseen_requests = connection.calls_in_flight();
        let mut has_session = false;
        if unseen_requests > 0 {
            connection.visit_calls(&mut |call| {
                unseen_requests = unseen_requests.saturating_sub(1);
                if is_session(&call.record, now, silence) {
                    has_session = true;
                } else {
                    self.add_request(call.record.age(now));
                }
            });
        }
        // A request has no call yet while it waits for a check, such as that of a password.
        if unseen_requests > 0 {
            self.add_request(silence);
        }
        let has_output = connection.outbox().is_some_and(|outbox| !outbox.is_empty());
        self.has_active_connection |= !has_session && (has_output || silence < SILENCE);
    }

    pub(super) fn add_request(&mut self, age: Duration) {
        self.oldest_request = self.oldest_request.max(Some(age));
        self.youngest_request = Some(self.youngest_request.map_or(age, |other| other.min(age)));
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

/// Returns whether a call lasts until its client leaves, so that waiting would not save it.
///
/// A plain TCP connection does not reveal that. It counts as a request while it carries data, and
/// is either new or a bulk transfer.
fn is_session(record: &Record, now: Instant, silence: Duration) -> bool {
    if !record.is_tcp() || record.status != 101 {
        return record.is_open_ended();
    }
    let age = record.age(now);
    let bytes = record.bytes_in.saturating_add(record.bytes_out);
    let is_transfer = age < SHORT_REQUEST || bytes / age.as_secs().max(1) >= BULK_BYTES_PER_SECOND;
    record.is_udp || record.is_resumable || !is_transfer || silence >= SILENCE
}

/// The time for which `/ready` fails before the ports close, unless `drain-delay` is set.
pub(super) const DRAIN_DELAY: Duration = Duration::from_secs(1);
/// The time without data after which a connection is not waited for. It covers a round trip to
/// almost any client.
const SILENCE: Duration = Duration::from_millis(500);
/// The average rate from which a TCP connection is a transfer, and not an interactive session.
const BULK_BYTES_PER_SECOND: u64 = 64 << 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The time that peers get to close their connections, while the next process waits to start.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
