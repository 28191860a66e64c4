//! New connections that a service has not answered yet, and when an idle one makes way for them.
//!
//! Some services have a few workers, each of which stays with a connection: a new one is not looked at
//! while idle ones hold them all. Others are merely slow, and must not lose their connections for that.
//! The two are told apart by trial.

use crate::id::ConnId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// The new connections to one service that have had no answer.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// Those for which none has made way, and when each was dialled.
    waiting: BTreeMap<ConnId, Instant>,
    /// When one of them was last answered, or had way made for it.
    moved: Instant,
    /// The last one for which way was made after a long wait, and when.
    trial: Option<(ConnId, Instant)>,
    /// For how long that is believed if it helps: the longer, the more often it has in a row.
    trust: Duration,
    /// Until then waits are short. They show nothing: each quick answer seems to be their doing.
    short_until: Instant,
}

impl Backlog {
    /// A connection is being dialled.
    pub(super) fn dialled(&mut self, now: Instant, conn: ConnId) {
        self.waiting.insert(conn, now);
    }

    /// The service has begun to answer on a connection that was not used before.
    pub(super) fn answered(&mut self, now: Instant, conn: ConnId) {
        if let Some(dialled) = self.waiting.remove(&conn) {
            self.moved = now;
            if now.since(dialled) >= LONG_WAIT {
                // It takes so long by itself.
                self.trust = Duration::ZERO;
            }
        } else if let Some((_, at)) = self.trial.take_if(|(other, _)| *other == conn) {
            let longer = self.trust.saturating_mul(2).clamp(TRUST_MIN, TRUST_MAX);
            self.trust = if now.since(at) < PROMPT { longer } else { Duration::ZERO };
            self.short_until = now + self.trust;
        }
    }

    /// A connection is no more.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.waiting.remove(&conn);
    }

    /// From when on an idle connection is to make way.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let (_, dialled) = self.waiting.first_key_value()?;
        let is_short = now < self.short_until;
        Some(if is_short { *dialled + SHORT_WAIT } else { self.moved.max(*dialled) + LONG_WAIT })
    }

    /// An idle connection was closed for the one that has waited longest.
    pub(super) fn made_way(&mut self, now: Instant) {
        let first = self.waiting.pop_first().filter(|_| now >= self.short_until);
        self.trial = first.map(|(conn, _)| (conn, now));
        self.moved = now;
    }
}

/// How long the backlog stands still before an idle connection makes way: until that has outlasted a
/// slow close. And how long one waits at a service that has few workers.
const LONG_WAIT: Duration = Duration::from_millis(300);
const SHORT_WAIT: Duration = Duration::from_millis(20);
/// An answer that comes so soon after way was made is put down to that.
const PROMPT: Duration = Duration::from_millis(100);
const TRUST_MIN: Duration = Duration::from_secs(2);
const TRUST_MAX: Duration = Duration::from_mins(1);
