//! Detects new connections that are stuck in a service's `listen` backlog, and decides when to
//! evict an idle connection to unblock them.
//!
//! Some services have a small pool of workers, each of which serves one connection until it closes.
//! If idle keep-alive connections occupy all workers, the service never accepts a new connection.
//! Other services are merely slow, and closing their idle connections would not help. The heuristic
//! is therefore an adaptive timeout: one idle connection is evicted for each new connection that
//! has waited longer than the service's recent response latency plus a margin.

use crate::basics::id::ConnId;
use crate::basics::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// Tracks the new connections to one service that have not received a response yet.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// New connections that the service may not have accepted yet because all its workers are
    /// occupied, each with the time it was dialed.
    unanswered_conns: BTreeMap<ConnId, Instant>,
    /// New connections that the agent tried to unblock by closing an idle connection. Each entry
    /// holds the time of the dial and the time of that close.
    unblock_attempts: BTreeMap<ConnId, (Instant, Instant)>,
    /// An estimate of the service's recent peak response latency. Each response sets it to that
    /// response's latency or to a quarter of the previous estimate, whichever is greater.
    peak_latency: Duration,
    /// Until this time, the agent assumes that the service has few workers, and so evicts idle
    /// connections sooner.
    few_workers_until: Instant,
}

impl Backlog {
    /// Records that a new connection is being dialed.
    pub(super) fn on_dial(&mut self, now: Instant, conn: ConnId) {
        self.unanswered_conns.insert(conn, now);
    }

    /// Records the start of the first response on a new connection.
    pub(super) fn on_first_response(&mut self, now: Instant, conn: ConnId) {
        if let Some(dialled) = self.unanswered_conns.remove(&conn) {
            self.record_latency(now.since(dialled));
        } else if let Some((dialled, freed)) = self.unblock_attempts.remove(&conn) {
            // The service may have been working on the request before the idle connection was
            // closed, so the time since that close is only a lower bound on its latency.
            let least = now.since(freed);
            self.peak_latency = least.min(LATENCY_MAX).max(self.peak_latency);
            if now >= self.few_workers_until
                && freed.since(dialled) >= EVICTION_MARGIN
                && least < PROMPT_RESPONSE_THRESHOLD
            {
                self.few_workers_until = now + FEW_WORKERS_TTL;
            }
        }
    }

    /// Updates the service's latency estimate with a response that was not delayed in the service's
    /// `listen` backlog.
    pub(super) fn record_latency(&mut self, span: Duration) {
        self.peak_latency = span.min(LATENCY_MAX).max(self.peak_latency / 4);
    }

    /// Records that an idle connection was closed. This frees one of the service's workers, which
    /// is assumed to accept the new connection that has waited longest.
    pub(super) fn record_idle_close(&mut self, now: Instant) {
        if let Some((next, dialled)) = self.unanswered_conns.pop_first() {
            self.unblock_attempts.insert(next, (dialled, now));
        }
    }

    /// Returns when to evict an idle connection, or `None` if no new connection is waiting.
    pub(super) fn eviction_deadline(&self, now: Instant) -> Option<Instant> {
        let (_, dialled) = self.unanswered_conns.first_key_value()?;
        let margin =
            if now < self.few_workers_until { FEW_WORKERS_MARGIN } else { EVICTION_MARGIN };
        Some(*dialled + self.peak_latency + self.peak_latency / 4 + margin)
    }

    /// Stops tracking a closed connection.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.unanswered_conns.remove(&conn);
        self.unblock_attempts.remove(&conn);
    }
}

/// How much longer than the service's usual latency a new connection must wait before the agent
/// evicts an idle connection to unblock it. The value exceeds `CLOSE_DELAY_MAX`, so an idle
/// connection that is still open by then proves that the service supports keep-alive.
const EVICTION_MARGIN: Duration = Duration::from_millis(300);
/// The shorter wait, beyond the usual latency, before evicting an idle connection of a service that
/// appears to have few workers.
const FEW_WORKERS_MARGIN: Duration = Duration::from_millis(20);
/// If a blocked connection gets its response within this time after an idle connection is evicted,
/// the agent concludes that the service has few workers.
const PROMPT_RESPONSE_THRESHOLD: Duration = Duration::from_millis(100);
/// How long the agent keeps assuming that a service has few workers after it observed this.
const FEW_WORKERS_TTL: Duration = Duration::from_mins(1);
/// The upper bound on the estimate of a service's latency. For a slower service, waiting longer to
/// evict an idle connection would cost more than reopening that connection.
const LATENCY_MAX: Duration = Duration::from_millis(500);
