//! Decides when a resumable connection is suspended, and when it expires.

use super::{DEFAULT_SUSPENSION_TIMEOUT, Role};
use crate::basics::time::Instant;
use core::time::Duration;

/// The timers of one end. Only the forwarder sends pings, because only it can open another call.
#[derive(Debug)]
pub(super) struct Liveness {
    role: Role,
    timeout: Duration,
    pub(super) last_received_at: Instant,
    /// When the forwarder sends its next ping, unless it is waiting for an answer.
    next_ping_at: Option<Instant>,
    /// When the current call counts as silent, unless it already does or has ended.
    silence_deadline: Option<Instant>,
    /// When the latest ping on the current call was sent, or is due if this end is the agent.
    last_ping_at: Option<Instant>,
    /// The longest recent wait for an answer, and when it was last updated.
    peak_delay: (Duration, Instant),
    suspension: Option<Suspension>,
    /// Whether the forwarder is known to have the ticket.
    is_ticket_confirmed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Suspension {
    since: Instant,
    expires_at: Instant,
    /// Whether an open call was given up for an attempt, which may have failed since.
    is_handover: bool,
}

impl Liveness {
    pub(super) fn new(now: Instant, role: Role, timeout: Duration) -> Self {
        let mut this = Self {
            role,
            timeout,
            last_received_at: now,
            next_ping_at: None,
            silence_deadline: None,
            last_ping_at: None,
            peak_delay: (Duration::ZERO, now),
            suspension: None,
            is_ticket_confirmed: false,
        };
        this.on_received(now);
        this.is_ticket_confirmed = role == Role::Forwarder;
        this
    }

    pub(super) fn on_received(&mut self, now: Instant) {
        if let Some(at) = self.last_ping_at {
            self.on_round_trip(now, now.since(at));
        }
        self.suspension = None;
        self.is_ticket_confirmed = true;
        self.last_received_at = now;
        let ping_at = now + IDLE_PING_DELAY;
        (self.next_ping_at, self.last_ping_at, self.silence_deadline) = match self.role {
            Role::Forwarder => (Some(ping_at), None, None),
            Role::Agent => {
                (None, Some(ping_at), Some(ping_at + PING_TIMEOUT + self.timeout_margin()))
            }
        };
    }

    /// Tracks a decaying maximum. An average would be too low, because any record ends a wait.
    pub(super) fn on_round_trip(&mut self, now: Instant, sample: Duration) {
        let (longest, at) = self.peak_delay;
        if sample >= longest || now.since(at) >= DELAY_HALF_LIFE {
            self.peak_delay = (sample.max(longest / 2).min(DELAY_SAMPLE_MAX), now);
        }
    }

    /// Returns the time to add to each timeout on this path.
    pub(super) fn timeout_margin(&self) -> Duration {
        self.peak_delay.0 * 2
    }

    /// Schedules the next ping earlier, because an application is probably waiting for data.
    pub(super) fn on_data(&mut self, now: Instant) {
        self.schedule_ping_by(now + ACTIVE_PING_DELAY);
    }

    /// Requires a prompt answer, because earlier delays may have belonged to another network.
    pub(super) fn probe(&mut self, now: Instant) {
        self.peak_delay = (Duration::ZERO, now);
        self.last_ping_at = None;
        self.silence_deadline = self.silence_deadline.map(|at| at.min(now + PING_TIMEOUT));
        self.schedule_ping_by(now);
    }

    /// Handles a new call. The connection stays suspended until a record arrives on that call.
    pub(super) fn on_call_attached(&mut self, now: Instant) {
        self.on_silent(now);
        self.silence_deadline = Some(now + PING_TIMEOUT + self.timeout_margin());
    }

    /// Handles the end of a call. If an attempt has replaced the call, the connection would have
    /// continued without resumption, so a short timeout does not apply.
    pub(super) fn on_call_lost(&mut self, now: Instant, is_replaced: bool) {
        self.last_ping_at = None;
        if is_replaced || self.suspension.is_some_and(|suspension| suspension.is_handover) {
            self.on_silent(now);
            self.suspension.iter_mut().for_each(|suspension| suspension.is_handover = true);
        } else {
            self.suspend(now, if self.is_ticket_confirmed { self.timeout } else { Duration::ZERO });
        }
    }

    /// Returns whether a call on which the peer has received nothing for `peer_silence` is probably
    /// congested. A TCP connection that has failed in one direction soon stops in the other too.
    pub(super) fn is_only_slow(&self, now: Instant, peer_silence: Duration) -> bool {
        now.since(self.last_received_at) <= RECENT_INPUT
            && (PING_TIMEOUT..CONGESTION_SILENCE_MAX).contains(&peer_silence)
    }

    pub(super) fn shorten_suspension(&mut self, now: Instant) {
        if let Some(suspension) = &mut self.suspension {
            suspension.expires_at = suspension.expires_at.min(now + RECONNECT_TIME_MIN);
        }
    }

    /// Fires the expired timers. Returns whether a ping must be sent.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        if self.silence_deadline.is_some_and(|at| at <= now) {
            self.on_silent(now);
        }
        let pings = self.next_ping_at.take_if(|at| *at <= now).is_some();
        if pings {
            self.silence_deadline = Some(now + PING_TIMEOUT + self.timeout_margin());
            self.last_ping_at = Some(now);
        }
        pings
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let expires_at = self.suspension.map(|suspension| suspension.expires_at);
        [self.next_ping_at, self.silence_deadline, expires_at].into_iter().flatten().min()
    }

    pub(super) const fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    pub(super) const fn needs_new_call(&self) -> bool {
        self.is_suspended() && self.silence_deadline.is_none()
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.suspension.is_some_and(|suspension| suspension.expires_at <= now)
    }

    fn schedule_ping_by(&mut self, latest: Instant) {
        self.next_ping_at = self.next_ping_at.map(|at| at.min(latest));
    }

    /// A short timeout must not end an open call, which would continue without resumption.
    fn on_silent(&mut self, now: Instant) {
        // The call may still deliver the ticket, however late.
        self.is_ticket_confirmed = true;
        self.suspend(now, self.timeout.max(DEFAULT_SUSPENSION_TIMEOUT));
    }

    fn suspend(&mut self, now: Instant, total: Duration) {
        let since = self.suspension.map_or(now, |suspension| suspension.since);
        let expires_at = (since + total).max(now + self.timeout.min(RECONNECT_TIME_MIN));
        let is_handover = self.suspension.is_some_and(|suspension| suspension.is_handover);
        self.suspension = Some(Suspension { since, expires_at, is_handover });
        self.next_ping_at = None;
        self.silence_deadline = None;
    }
}

/// How long the forwarder receives nothing before it sends a ping.
const IDLE_PING_DELAY: Duration = Duration::from_secs(10);
/// The same after data in either direction.
const ACTIVE_PING_DELAY: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the ping that precedes an attempt shows that the current call works.
const RECENT_INPUT: Duration = Duration::from_secs(2);
/// The silence from which a call is replaced even if its other direction works.
const CONGESTION_SILENCE_MAX: Duration = Duration::from_mins(1);
/// The minimum time for replacing a lost call, however long that call was silent.
const RECONNECT_TIME_MIN: Duration = Duration::from_secs(20);
/// A longer wait is an outage, and says nothing about the round-trip time.
const DELAY_SAMPLE_MAX: Duration = Duration::from_secs(15);
/// Spans several pings even on an idle connection.
const DELAY_HALF_LIFE: Duration = Duration::from_secs(30);
