//! New connections that a service has not answered yet, which may lie in the backlog of its `listen`,
//! and when an idle one makes way for them.
//!
//! Some services have a few workers, each of which stays with a connection: a new one is not looked at
//! while idle ones hold them all. Others are merely slow, and must not lose their connections for that.
//! So one makes way for each that waits for longer than the service's answers take.

use crate::id::ConnId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// The new connections to one service that have had no answer.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// Those that may be waiting for a worker, and when each was dialled.
    waiting: BTreeMap<ConnId, Instant>,
    /// Those for which an idle one has made way: when they were dialled, and when that was.
    freed: BTreeMap<ConnId, (Instant, Instant)>,
    /// How long the slowest of the last answers took.
    latency: Duration,
    /// Until then the service is known to have few workers.
    few_until: Instant,
}

impl Backlog {
    /// A connection is being dialled.
    pub(super) fn dialled(&mut self, now: Instant, conn: ConnId) {
        self.waiting.insert(conn, now);
    }

    /// The service has begun to answer on a connection that was not used before.
    pub(super) fn answered(&mut self, now: Instant, conn: ConnId) {
        if let Some(dialled) = self.waiting.remove(&conn) {
            self.took(now.since(dialled));
        } else if let Some((dialled, freed)) = self.freed.remove(&conn) {
            // The service may have been at it all the time, and is no faster than this.
            let least = now.since(freed);
            self.latency = least.min(LATENCY_MAX).max(self.latency);
            if now >= self.few_until && freed.since(dialled) >= MARGIN && least < PROMPT {
                self.few_until = now + REMEMBERED;
            }
        }
    }

    /// An answer took so long, with nothing in its way.
    pub(super) fn took(&mut self, span: Duration) {
        self.latency = span.min(LATENCY_MAX).max(self.latency / 4);
    }

    /// An idle connection is no more: its worker is free for the one that has waited longest.
    pub(super) fn made_way(&mut self, now: Instant) {
        if let Some((next, dialled)) = self.waiting.pop_first() {
            self.freed.insert(next, (dialled, now));
        }
    }

    /// From when on an idle connection is to make way.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let (_, dialled) = self.waiting.first_key_value()?;
        let margin = if now < self.few_until { MARGIN_OF_FEW } else { MARGIN };
        Some(*dialled + self.latency + self.latency / 4 + margin)
    }

    /// A connection is no more.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.waiting.remove(&conn);
        self.freed.remove(&conn);
    }
}

/// By how much an answer has to be late: so that the idle connection has outlasted a slow close. And at
/// a service that is known to have few workers.
const MARGIN: Duration = Duration::from_millis(300);
const MARGIN_OF_FEW: Duration = Duration::from_millis(20);
/// An answer that comes so soon after way was made shows that, for so long.
const PROMPT: Duration = Duration::from_millis(100);
const REMEMBERED: Duration = Duration::from_mins(1);
/// Beside answers that take longer, a new connection costs little, and to wait for one of them much.
const LATENCY_MAX: Duration = Duration::from_millis(500);
