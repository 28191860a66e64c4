//! Estimates how long a service keeps the idle connections of one endpoint alive.
//!
//! Some services close idle connections without notice. If a request races with such a close, the
//! agent cannot determine whether the service read it, so it can retry only GET, HEAD and OPTIONS.
//! Other requests therefore reuse an idle connection only after the service has been seen to keep
//! connections alive for long enough.

use crate::basics::time::Instant;
use core::time::Duration;

/// The observed keep-alive behavior of a service (RFC 9112, section 9.3).
#[derive(Default, Debug)]
pub(super) struct KeepAliveStats {
    /// The longest time for which a connection was seen to be idle and still open.
    longest_idle: Duration,
    /// The most recent close of an idle connection by the service: when this observation expires,
    /// and how long the connection had been idle.
    last_idle_close: Option<(Instant, Duration)>,
    /// Whether the service has ever responded to a second request on the same connection.
    pub(super) reuses_connections: bool,
}

impl KeepAliveStats {
    /// Records that a connection was still open after being idle for `idle`.
    pub(super) fn record_idle_survival(&mut self, idle: Duration) {
        self.longest_idle = self.longest_idle.max(idle);
    }

    /// Records that the service closed a connection that had been idle for the duration `idle`.
    /// `lost` is set if a request was lost as a result. The close is ignored if the service
    /// recently closed a connection after a much shorter idle time.
    pub(super) fn record_idle_close(&mut self, now: Instant, idle: Duration, lost: bool) {
        let until =
            now + if lost && !self.reuses_connections { NO_KEEP_ALIVE_TTL } else { IDLE_CLOSE_TTL };
        match self.last_idle_close.filter(|(until, _)| now < *until) {
            Some((_, soonest)) if idle > soonest.saturating_add(CLOSE_DELAY_MAX) => {}
            Some((longer, _)) => self.last_idle_close = Some((until.max(longer), idle)),
            None => self.last_idle_close = Some((until, idle)),
        }
    }

    /// Returns `true` if a connection that has been idle for `idle` is safe to reuse: other
    /// connections have stayed open for at least twice that long plus [`CLOSE_DELAY_MAX`].
    pub(super) fn is_safe_to_reuse(&self, now: Instant, idle: Duration) -> bool {
        let twice = idle.saturating_mul(2);
        let lasts = |span: Duration| span >= twice.saturating_add(CLOSE_DELAY_MAX);
        lasts(self.longest_idle)
            && self.last_idle_close.is_none_or(|(until, idle)| now >= until || lasts(idle))
    }
}

/// The time that a heavily loaded service without keep-alive may take to close a connection after
/// its response.
pub(super) const CLOSE_DELAY_MAX: Duration = Duration::from_millis(250);
/// How long the agent takes into account that the service closed an idle connection, when it
/// decides whether reuse is safe.
const IDLE_CLOSE_TTL: Duration = Duration::from_mins(1);
/// How long a service's close of an idle connection is taken into account if the service appears
/// not to support keep-alive: the close lost a request, and no connection has ever had two
/// responses.
const NO_KEEP_ALIVE_TTL: Duration = Duration::from_hours(1);
