//! A worker's part in the shutdown of a single server (`spec/restart.md#shutdown`).

use super::Worker;
use super::connections::{Entry, Kind};
use super::drain::Lifecycle;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::connections::connection::{Role, ShutdownStep};
use crate::node::message::{Activity, SHORT_REQUEST, ToControlPlane};
use crate::proxy::call::Record;

/// The times of a single server's shutdown.
#[derive(Clone, Copy, Debug)]
pub(super) struct SingleDrain {
    grace_end: Instant,
    ports_closed_at: Instant,
    /// When the worker last had a request in flight, or else when the ports closed.
    busy_at: Instant,
    /// When the worker next checks whether its requests have finished, once the ports are closed.
    pub(super) next_check: Instant,
}

/// What the clients of a worker are doing.
#[derive(Default)]
struct Survey {
    oldest_request: Option<Duration>,
    youngest_request: Option<Duration>,
    /// Whether a client may be about to send a request, or may still be reading a response. Data
    /// for a closed socket causes a reset, which can discard that response.
    has_active_connection: bool,
}

impl Worker {
    /// Starts the first shutdown step, in which clients and agents are served as before.
    pub(super) fn start_single_drain(&mut self) {
        if self.lifecycle != Lifecycle::Serving {
            return;
        }
        let now = self.clock.now();
        let grace_end = now + self.config.grace_period;
        self.single_drain =
            Some(SingleDrain { grace_end, ports_closed_at: now, busy_at: now, next_check: now });
        self.start_drain_delay();
        if !self.config.is_drain_delay_set {
            self.lifecycle = Lifecycle::DrainDelay(now + DRAIN_DELAY, now + DRAIN_DELAY);
        }
    }

    pub(super) fn report_activity(&mut self) {
        let now = self.clock.now();
        let is_in_drain_delay =
            matches!(self.lifecycle, Lifecycle::DrainDelay(until, _) if until > now);
        let oldest_request = self.survey(now).oldest_request;
        let activity = Activity { is_in_drain_delay, oldest_request };
        self.send_to_control_plane(ToControlPlane::Activity(activity));
    }

    /// Starts the second shutdown step, when the control plane expects it to be short.
    pub(super) fn close_single_ports(&mut self) {
        let now = self.clock.now();
        if let (Some(drain), Lifecycle::DrainDelay(..)) = (&mut self.single_drain, self.lifecycle) {
            drain.ports_closed_at = now;
            drain.busy_at = now;
            drain.next_check = now + CHECK_INTERVAL;
            self.drain();
        }
    }

    /// Returns whether the second shutdown step is over, although connections are still open.
    pub(super) fn has_finished_requests(&mut self, now: Instant) -> bool {
        let survey = self.survey(now);
        let Some(drain) = &mut self.single_drain else { return false };
        drain.next_check = now + CHECK_INTERVAL;
        let is_in_grace_period = now < drain.grace_end;
        if survey.youngest_request.is_some_and(|age| is_in_grace_period || age < SHORT_REQUEST) {
            drain.busy_at = now;
            return false;
        }
        // A port counts as listening until its TLS handshakes have ended.
        let awaits_handshakes = self.listening && now < drain.ports_closed_at + SILENCE;
        let lingers =
            survey.has_active_connection && now < drain.busy_at + self.config.limits.linger_timeout;
        !awaits_handshakes && !lingers
    }

    fn survey(&mut self, now: Instant) -> Survey {
        let mut survey = Survey::default();
        for entry in self.conns.values_mut() {
            if matches!(entry.connection().role(), Role::Client | Role::InboundLink) {
                survey.add_connection(now, entry);
            }
        }
        if !self.unsent_bodies.is_empty() {
            // The client has left before the service has read the body, so the service is slow.
            survey.add_request(Duration::MAX);
        }
        survey
    }
}

impl Survey {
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

    fn add_request(&mut self, age: Duration) {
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
const DRAIN_DELAY: Duration = Duration::from_secs(1);
/// The time without data after which a connection is not waited for. It covers a round trip to
/// almost any client.
const SILENCE: Duration = Duration::from_millis(500);
/// The average rate from which a TCP connection is a transfer, and not an interactive session.
const BULK_BYTES_PER_SECOND: u64 = 64 << 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The time that peers get to close their connections, while the next process waits to start.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
