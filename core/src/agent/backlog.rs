//! Detects new connections that are stuck in a service's `listen` backlog, and decides when to
//! evict an idle connection to unblock them.
//!
//! Some services have a small pool of workers, each of which serves one connection until it closes.
//! If idle keep-alive connections occupy all workers, the service never accepts a new connection.
//! Other services are merely slow, and closing their idle connections would not help. The heuristic
//! is therefore an adaptive timeout: one idle connection is evicted for each new connection that
//! has waited longer than the service's recent response latency plus a margin.

use crate::id::ConnId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// Tracks the new connections to one service that have not received a response yet.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// Connections that may be waiting for a service worker, each with the time it was dialed.
    waiting: BTreeMap<ConnId, Instant>,
    /// Connections for which an idle connection has been closed, each with the time it was dialed
    /// and the time of that close.
    freed: BTreeMap<ConnId, (Instant, Instant)>,
    /// The service's recent peak response latency, which decays to a quarter with each faster
    /// response.
    latency: Duration,
    /// Until this time, the service is assumed to have few workers.
    few_workers_until: Instant,
}

impl Backlog {
    /// Records that a new connection is being dialed.
    pub(super) fn dialled(&mut self, now: Instant, conn: ConnId) {
        self.waiting.insert(conn, now);
    }

    /// Records the start of the first response on a new connection.
    pub(super) fn answered(&mut self, now: Instant, conn: ConnId) {
        if let Some(dialled) = self.waiting.remove(&conn) {
            self.record_latency(now.since(dialled));
        } else if let Some((dialled, freed)) = self.freed.remove(&conn) {
            // The service may have been working on the request all along, so this is only a lower
            // bound on its latency.
            let least = now.since(freed);
            self.latency = least.min(LATENCY_MAX).max(self.latency);
            if now >= self.few_workers_until
                && freed.since(dialled) >= MARGIN
                && least < PROMPT_RESPONSE
            {
                self.few_workers_until = now + FEW_WORKERS_TTL;
            }
        }
    }

    /// Records the latency of a response that did not wait for a service worker.
    pub(super) fn record_latency(&mut self, span: Duration) {
        self.latency = span.min(LATENCY_MAX).max(self.latency / 4);
    }

    /// Records that an idle connection was closed, which frees a service worker for the connection
    /// that has waited longest.
    pub(super) fn record_idle_close(&mut self, now: Instant) {
        if let Some((next, dialled)) = self.waiting.pop_first() {
            self.freed.insert(next, (dialled, now));
        }
    }

    /// Returns when to evict an idle connection, or `None` if no new connection is waiting.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let (_, dialled) = self.waiting.first_key_value()?;
        let margin = if now < self.few_workers_until { FEW_WORKERS_MARGIN } else { MARGIN };
        Some(*dialled + self.latency + self.latency / 4 + margin)
    }

    /// Stops tracking a closed connection.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.waiting.remove(&conn);
        self.freed.remove(&conn);
    }
}

/// How overdue a response must be before an idle connection is evicted. This exceeds `SLOW_CLOSE`,
/// so the evicted connection has shown by then that the service keeps connections alive.
/// `FEW_WORKERS_MARGIN` applies instead to a service with few workers.
const MARGIN: Duration = Duration::from_millis(300);
const FEW_WORKERS_MARGIN: Duration = Duration::from_millis(20);
/// A response within `PROMPT_RESPONSE` of an eviction marks the service as having few workers for
/// `FEW_WORKERS_TTL`.
const PROMPT_RESPONSE: Duration = Duration::from_millis(100);
const FEW_WORKERS_TTL: Duration = Duration::from_mins(1);
/// The cap on the latency estimate. Compared with slower responses, opening a new connection is
/// cheap and waiting is expensive.
const LATENCY_MAX: Duration = Duration::from_millis(500);
