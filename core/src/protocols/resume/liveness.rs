//! Decides when a resumable connection is suspended, and when it expires.

use super::Role;
use crate::basics::time::Instant;
use core::time::Duration;

/// The timers of one end. Only the forwarder sends pings, because only it can open another call.
#[derive(Debug)]
pub(super) struct Liveness {
    role: Role,
    timeout: Duration,
    /// When the forwarder sends its next ping, unless it is waiting for an answer.
    ping_at: Option<Instant>,
    /// When the current call counts as silent, unless it already does or has ended.
    silent_at: Option<Instant>,
    /// When the connection expires, if it is suspended.
    expires_at: Option<Instant>,
    /// Whether the forwarder is known to have the ticket.
    is_confirmed: bool,
}

impl Liveness {
    pub(super) fn new(now: Instant, role: Role, timeout: Duration) -> Self {
        let (ping_at, silent_at, expires_at) = (None, None, None);
        let mut this = Self { role, timeout, ping_at, silent_at, expires_at, is_confirmed: false };
        this.on_received(now);
        this.is_confirmed = role == Role::Forwarder;
        this
    }

    pub(super) fn on_received(&mut self, now: Instant) {
        (self.expires_at, self.is_confirmed) = (None, true);
        (self.ping_at, self.silent_at) = match self.role {
            Role::Forwarder => (Some(now + IDLE_PING), None),
            Role::Agent => (None, Some(now + IDLE_PING + PING_TIMEOUT)),
        };
    }

    /// Schedules the next ping earlier, because an application is probably waiting for data.
    pub(super) fn on_data(&mut self, now: Instant) {
        self.ping_by(now + ACTIVE_PING);
    }

    pub(super) fn ping_by(&mut self, latest: Instant) {
        self.ping_at = self.ping_at.map(|at| at.min(latest));
    }

    /// Handles a new call. The connection stays suspended until a record arrives on that call.
    pub(super) fn on_attached(&mut self, now: Instant) {
        self.silent_at = Some(now + PING_TIMEOUT);
    }

    /// Suspends the connection. A peer that has `departed` from a working call is either dead or
    /// knows that it must reconnect, so it gets less time.
    pub(super) fn suspend(&mut self, now: Instant, departed: bool) {
        let most = if departed || !self.is_confirmed { DEPARTED_TIMEOUT } else { Duration::MAX };
        self.expires_at.get_or_insert(now + self.timeout.min(most));
        (self.ping_at, self.silent_at) = (None, None);
    }

    /// Fires the expired timers. Returns whether a ping must be sent.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        if self.silent_at.is_some_and(|at| at <= now) {
            // The call may still deliver the ticket, however late.
            self.is_confirmed = true;
            self.suspend(now, false);
        }
        let pings = self.ping_at.take_if(|at| *at <= now).is_some();
        if pings {
            self.silent_at = Some(now + PING_TIMEOUT);
        }
        pings
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        [self.ping_at, self.silent_at, self.expires_at].into_iter().flatten().min()
    }

    pub(super) const fn is_suspended(&self) -> bool {
        self.expires_at.is_some()
    }

    pub(super) const fn needs_call(&self) -> bool {
        self.is_suspended() && self.silent_at.is_none()
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}

/// How long the forwarder receives nothing before it sends a ping.
const IDLE_PING: Duration = Duration::from_secs(10);
/// The same after data in either direction.
const ACTIVE_PING: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Leaves a live peer time to reconnect through a load balancer that restarts.
const DEPARTED_TIMEOUT: Duration = Duration::from_secs(20);
