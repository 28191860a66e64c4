//! Timeouts and limits for inbound handshakes, and rate-limited reporting of handshake failures.

use super::preface::Rejection;
use super::{Channel, Origin};
use crate::log;
use crate::transport::tls::Missing;
use pico_core::Instant;
use pico_core::host::Port;
use pico_core::id::ConnId;
use pico_core::log_event::{HandshakeError, LogEvent, TlsError};
use pico_core::throttle::Throttle;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The inbound connections that are still in their handshake, and so not yet visible to the state
/// machine.
///
/// The two kinds of handshake handle overload differently:
///
/// - TLS clients are arbitrary, and all reconnect at once after a restart. No TLS handshake is
///   evicted for another: at the limit, the driver stops accepting. A connection that starts with a
///   preface counts as a TLS handshake.
/// - Cluster peers are few, and prove immediately that they have the cluster key. At the limit, the
///   oldest Noise handshake is unlikely to be a real node and is evicted.
#[derive(Default, Debug)]
pub struct PendingHandshakes {
    /// The deadlines of the pending Noise (cluster) handshakes, oldest first.
    noise_deadlines: VecDeque<(Instant, ConnId)>,
    /// The deadlines of the pending TLS handshakes on each port, oldest first.
    tls_deadlines: BTreeMap<Port, VecDeque<(Instant, ConnId)>>,
    /// Rate limit for reporting failed Noise handshakes.
    noise_throttle: Throttle,
    /// Rate limits for reporting failed TLS handshakes, per port and error.
    tls_throttles: BTreeMap<(Port, TlsError), Throttle>,
    /// Rate limits for reporting the rejections of prefaces.
    preface_throttles: BTreeMap<Rejection, Throttle>,
}

impl PendingHandshakes {
    /// Starts the timeout of a newly accepted connection, unless its channel is already open.
    pub fn track(&mut self, now: Instant, conn: ConnId, channel: &Channel) {
        match channel.origin() {
            Origin::Accepted(port, _) if channel.is_tls() || channel.is_in_preface() => {
                self.begin_tls(now, port, conn);
            }
            Origin::Accepted(..) if !channel.is_known() => self.begin(now, conn),
            Origin::Accepted(..) | Origin::Dialled(_) => {}
        }
    }

    /// Starts the timeout of an inbound Noise (cluster) handshake.
    pub fn begin(&mut self, now: Instant, conn: ConnId) {
        self.noise_deadlines.push_back((now + NOISE_TIMEOUT, conn));
    }

    /// Starts the timeout of an inbound TLS handshake on `port`.
    pub fn begin_tls(&mut self, now: Instant, port: Port, conn: ConnId) {
        self.tls_deadlines.entry(port).or_default().push_back((now + TLS_TIMEOUT, conn));
    }

    /// Removes a connection that has completed its handshake or has closed.
    pub fn forget(&mut self, conn: ConnId) {
        for waiting in self.tls_deadlines.values_mut().chain([&mut self.noise_deadlines]) {
            if let Some(at) = waiting.iter().position(|(_, waiting)| *waiting == conn) {
                waiting.remove(at);
            }
        }
        self.tls_deadlines.retain(|_, waiting| !waiting.is_empty());
    }

    /// Returns the number of TLS handshakes in progress on `port`.
    pub fn count(&self, port: Port) -> usize {
        self.tls_deadlines.get(&port).map_or(0, VecDeque::len)
    }

    /// Returns a connection to drop: one whose handshake has timed out, or the oldest Noise
    /// handshake if there are too many.
    pub fn pop_expired(&mut self, now: Instant) -> Option<ConnId> {
        if self.is_empty() {
            return None;
        }
        let full = self.noise_deadlines.len() > NOISE_HANDSHAKES_MAX;
        let due = |(due, conn): &(Instant, ConnId)| (*due <= now).then_some(*conn);
        let node = self.noise_deadlines.front().filter(|_| full).map(|(_, conn)| *conn);
        node.or_else(|| self.oldest().find_map(due))
    }

    /// Returns the time at which the next handshake times out.
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_empty() { None } else { self.oldest().map(|(due, _)| *due).min() }
    }

    fn is_empty(&self) -> bool {
        self.noise_deadlines.is_empty() && self.tls_deadlines.is_empty()
    }

    fn oldest(&self) -> impl Iterator<Item = &(Instant, ConnId)> {
        self.tls_deadlines.values().chain([&self.noise_deadlines]).filter_map(VecDeque::front)
    }

    /// Returns the event to log for a connection that broke, or that the driver drops because of
    /// `why`. Returns `None` if the cause is not a handshake or authentication error, or if the
    /// event is suppressed by rate limiting.
    pub fn report_failure(
        &mut self,
        now: Instant,
        channel: &mut Channel,
        why: Option<HandshakeError>,
    ) -> Option<LogEvent> {
        if channel.is_in_preface() {
            return None;
        }
        // Do not log TLS handshake timeouts: idle connections to a public port are routine.
        let why = why.filter(|_| !channel.is_tls()).or_else(|| channel.handshake_error())?;
        if let HandshakeError::Tls(why) = why {
            // On an outbound connection, the state machine receives the TLS error and logs it.
            let Origin::Accepted(port, peer) = channel.origin() else { return None };
            let throttle = self.tls_throttles.entry((port, why)).or_default();
            let suppressed = throttle.admit(now, REPORT_INTERVAL)?;
            return Some(LogEvent::TlsFailed { port, peer, why, suppressed });
        }
        let suppressed = self.noise_throttle.admit(now, REPORT_INTERVAL)?;
        Some(LogEvent::Untrusted { peer: channel.peer(), why, suppressed })
    }

    /// Logs why a connection has failed its preface, handshake or authentication, if it has.
    pub(crate) fn log_failure(
        &mut self,
        now: Instant,
        channel: &mut Channel,
        why: Option<HandshakeError>,
        log_sink: &dyn Fn(LogEvent),
    ) {
        if let Some(rejection) = channel.preface_rejection(why == Some(HandshakeError::Late))
            && let throttle = self.preface_throttles.entry(rejection).or_default()
            && let Some(suppressed) = throttle.admit(now, REPORT_INTERVAL)
        {
            let cause = (rejection.reason, rejection.hint);
            log::connection_rejected(rejection.port, channel.peer(), cause, suppressed);
            return;
        }
        let event = self.report_failure(now, channel, why);
        let is_reported = event.is_some();
        match (event, channel.tls_rejection()) {
            // `TlsError` has no variant for this cause, so the log event would blame the peer.
            (Some(LogEvent::TlsFailed { port, peer, suppressed, .. }), Some(rejection))
                if rejection.missing == Some(Missing::OwnCertificate) =>
            {
                log::tls::inbound_failed(port, peer, &rejection.reason, suppressed);
            }
            (Some(event), _) => log_sink(event),
            (None, _) => {}
        }
        let Some(rejection) = channel.tls_rejection() else { return };
        let why = &rejection.reason;
        let hint = rejection.remedy;
        match channel.origin() {
            Origin::Dialled(peer) => {
                let lacks_alt_name = rejection.missing == Some(Missing::AltName);
                log::tls::outbound_rejected(peer, why, hint, lacks_alt_name);
            }
            Origin::Accepted(port, peer) if is_reported => {
                log::tls::inbound_rejected(port, peer, why, hint);
            }
            Origin::Accepted(..) => {}
        }
    }
}

/// The timeout for an inbound Noise handshake.
const NOISE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for an inbound TLS handshake, which is longer because the client may be on a
/// high-latency link.
const TLS_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of pending Noise handshakes. Beyond this, the oldest one is evicted.
const NOISE_HANDSHAKES_MAX: usize = 256;
/// Minimum interval between reports of the same kind of handshake failure.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::id::{ConnIds, Side};

    #[test]
    fn oldest_noise_handshake_is_dropped_on_timeout_or_overflow() {
        let mut handshakes = PendingHandshakes::default();
        let mut ids = ConnIds::new(Side::Accepted);
        let all: Vec<ConnId> = (0..=NOISE_HANDSHAKES_MAX).map(|_| ids.issue()).collect();
        let now = Instant::ZERO;
        handshakes.begin(now, all[0]);
        handshakes.begin(now, all[1]);
        assert_eq!(
            (handshakes.pop_expired(now), handshakes.deadline()),
            (None, Some(now + NOISE_TIMEOUT))
        );
        handshakes.forget(all[0]);
        assert_eq!(handshakes.pop_expired(now + NOISE_TIMEOUT), Some(all[1]));
        handshakes.forget(all[1]);
        assert_eq!(
            (handshakes.pop_expired(now + NOISE_TIMEOUT), handshakes.deadline()),
            (None, None)
        );
        for conn in &all {
            handshakes.begin(now, *conn);
        }
        assert_eq!(handshakes.pop_expired(now), Some(all[0]));
        handshakes.forget(all[0]);
        assert_eq!(handshakes.pop_expired(now), None);
    }

    #[test]
    fn pending_tls_handshakes_time_out_but_are_never_evicted() {
        let mut handshakes = PendingHandshakes::default();
        let mut ids = ConnIds::new(Side::Accepted);
        let all: Vec<ConnId> = (0..2 * NOISE_HANDSHAKES_MAX).map(|_| ids.issue()).collect();
        let now = Instant::ZERO;
        let due = Instant::ZERO + TLS_TIMEOUT;
        for conn in &all {
            handshakes.begin_tls(now, Port::Proxy, *conn);
        }
        assert_eq!((handshakes.pop_expired(now), handshakes.deadline()), (None, Some(due)));
        handshakes.forget(all[0]);
        assert_eq!(handshakes.pop_expired(due), Some(all[1]));
        let counts = [Port::Proxy, Port::Upstream].map(|port| handshakes.count(port));
        assert_eq!(counts, [all.len() - 1, 0]);
    }
}
