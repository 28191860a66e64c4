//! Detects that the peer of a tunnel or link has gone silent, long before the heartbeat times out.
//!
//! Like gRPC's keepalive (proposal A8), the detector pings only a connection that is in use, and
//! accepts any byte as a sign of life. Its verdict closes no connection, and only gives calls another
//! route, so a wrong verdict on a congested connection fails no call.

use crate::basics::pause::PauseDetector;
use crate::basics::time::Instant;
use core::time::Duration;

/// Decides when to ping the peer of one connection, and when to regard the peer as silent.
#[derive(Default, Debug)]
pub(super) struct SilenceDetector {
    state: State,
    /// The number of pings that recent calls still allow. This keeps the cost of pings proportional
    /// to the traffic.
    pings_remaining: u8,
    /// The two latest round-trip times, in milliseconds.
    recent_rtts_ms: Option<[u16; 2]>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// The connection is not in use, or its calls have no other route. Whether they have one is not
    /// checked again before `next_check`.
    Unwatched { next_check: Instant },
    /// The peer gets a ping unless data arrives before `ping_at`.
    Listening { ping_at: Instant },
    /// A ping is outstanding. The peer is silent unless data arrives before `deadline`.
    Probing { deadline: Instant },
    /// The peer has missed a deadline, and has not answered the ping since.
    Silent,
}

impl Default for State {
    fn default() -> Self {
        Self::Unwatched { next_check: Instant::ZERO }
    }
}

/// What the owner of the connection must do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Send a ping, unless one is outstanding.
    Ping,
    /// Report that new calls should avoid the connection.
    ReportSilent,
    /// Report that the connection works again.
    ReportResponsive,
}

impl SilenceDetector {
    /// Records a new call or a datagram of a UDP flow. `has_alternative` returns whether calls could
    /// take another route.
    #[inline]
    pub(super) fn on_call(
        &mut self,
        now: Instant,
        has_alternative: impl FnOnce() -> bool,
    ) -> Option<Step> {
        let State::Unwatched { next_check } = &mut self.state else {
            self.pings_remaining = (self.pings_remaining + PINGS_PER_CALL).min(PINGS_MAX);
            return None;
        };
        if now < *next_check {
            return None;
        }
        if !has_alternative() {
            *next_check = now + ALTERNATIVE_CHECK_INTERVAL;
            return None;
        }
        self.pings_remaining = PINGS_PER_CALL;
        Some(self.start_probe(now))
    }

    /// Records that data has arrived. Only a pong ends a silence, because other data does not show
    /// that the peer receives anything.
    #[inline]
    pub(super) fn on_received(&mut self, now: Instant) {
        if let State::Listening { .. } | State::Probing { .. } = self.state {
            self.listen(now);
        }
    }

    /// Records the answer to any ping.
    pub(super) fn on_round_trip(&mut self, now: Instant, rtt: Duration) -> Option<Step> {
        let latest = rtt.as_millis().try_into().unwrap_or(u16::MAX);
        let previous = self.recent_rtts_ms.map_or(latest, |[_, previous]| previous);
        self.recent_rtts_ms = Some([previous, latest]);
        if !matches!(self.state, State::Silent) {
            return None;
        }
        self.listen(now);
        Some(Step::ReportResponsive)
    }

    /// Tests the peer of a connection that is not being watched, because its calls have gained
    /// another route.
    pub(super) fn watch(&mut self, now: Instant) -> Option<Step> {
        matches!(self.state, State::Unwatched { .. }).then(|| self.start_probe(now))
    }

    /// Tests the peer at once and with a short deadline, because another connection, which may lead
    /// to the same peer, has gone silent.
    pub(super) fn probe_urgently(&mut self, now: Instant) -> Option<Step> {
        let urgent = now + URGENT_PING_TIMEOUT + self.rtt();
        let deadline = match self.state {
            State::Unwatched { .. } | State::Listening { .. } => urgent,
            State::Probing { deadline } => deadline.min(urgent),
            State::Silent => return None,
        };
        self.state = State::Probing { deadline };
        Some(Step::Ping)
    }

    pub(super) fn tick(&mut self, now: Instant) -> Option<Step> {
        match self.state {
            State::Listening { ping_at } if ping_at <= now => Some(self.start_probe(now)),
            // This process was not running, so the response may be waiting in the socket.
            State::Probing { deadline }
                if PauseDetector::FOR_RESPONSES.was_paused(now, deadline) =>
            {
                self.state = State::Probing {
                    deadline: PauseDetector::FOR_RESPONSES.extended_deadline(now),
                };
                None
            }
            State::Probing { deadline } if deadline <= now => {
                self.state = State::Silent;
                Some(Step::ReportSilent)
            }
            State::Unwatched { .. }
            | State::Listening { .. }
            | State::Probing { .. }
            | State::Silent => None,
        }
    }

    /// Returns the earlier of the detector's deadline and `other`.
    #[inline]
    pub(super) fn earliest_deadline(&self, other: Option<Instant>) -> Option<Instant> {
        match self.state {
            State::Listening { ping_at: due } | State::Probing { deadline: due } => {
                Some(other.map_or(due, |other| other.min(due)))
            }
            State::Unwatched { .. } | State::Silent => other,
        }
    }

    pub(super) const fn is_silent(&self) -> bool {
        matches!(self.state, State::Silent)
    }

    fn listen(&mut self, now: Instant) {
        self.state = if self.pings_remaining > 0 {
            State::Listening { ping_at: now + QUIET_PERIOD }
        } else {
            State::default()
        };
    }

    fn start_probe(&mut self, now: Instant) -> Step {
        self.pings_remaining = self.pings_remaining.saturating_sub(1);
        self.state = State::Probing { deadline: now + PING_TIMEOUT + self.rtt() };
        Step::Ping
    }

    /// Returns the time that a ping is expected to take. The lower of two samples follows a lasting
    /// queue, but ignores the one ping that has waited for a frozen peer.
    fn rtt(&self) -> Duration {
        let [previous, latest] = self.recent_rtts_ms.unwrap_or_default();
        Duration::from_millis(previous.min(latest).into())
    }
}

/// How long a connection in use may receive nothing before its peer gets a ping.
const QUIET_PERIOD: Duration = Duration::from_millis(500);
/// How long a ping may take beyond a round trip. On a fast network, TCP retransmits a packet twice
/// in this time, after 200 ms and 600 ms.
const PING_TIMEOUT: Duration = Duration::from_millis(750);
/// The same limit after another connection has gone silent. It allows for one retransmission.
const URGENT_PING_TIMEOUT: Duration = Duration::from_millis(250);
/// The pings that one call allows, which cover 2 s without traffic.
const PINGS_PER_CALL: u8 = 4;
/// The most pings that follow the last call, which cover 10 s.
const PINGS_MAX: u8 = 20;
/// Limits how often the calls on an endpoint's only tunnel cause a lookup of the routes.
const ALTERNATIVE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
