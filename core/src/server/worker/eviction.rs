//! Room for one more connection: a client makes it that has long been idle, or stalled.

use super::{Entry, Worker};
use crate::id::ConnId;
use crate::server::connection::Inactivity;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// Who goes first: the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rank {
    /// Nothing is lost with it.
    Idle(Instant),
    Stalled(Instant),
    /// It may be about to ask.
    JustIdle(Instant),
}

impl Worker {
    /// Closes the connection of a client that does nothing with it, if there is one.
    pub(super) fn evict(&mut self) {
        let now = self.clock.now();
        loop {
            while let Some((was, conn)) = self.evictable.pop() {
                let entry = self.conns.get_mut(conn).filter(|entry| rank(entry, now) == Some(was));
                if let Some(entry) = entry {
                    entry.connection_mut().evict(now);
                    return self.serve(conn);
                }
            }
            let all = self.conns.iter().filter_map(|(conn, entry)| Some((rank(entry, now)?, conn)));
            let mut all: Vec<(Rank, ConnId)> = all.collect();
            if all.is_empty() {
                return;
            }
            // To look through all of them for each one would take long.
            all.sort_unstable();
            all.truncate(LOOKED_UP);
            all.reverse();
            self.evictable = all;
        }
    }
}

fn rank(entry: &Entry, now: Instant) -> Option<Rank> {
    match entry.connection().inactivity()? {
        Inactivity::Idle(since) if now.since(since) < MOMENT => Some(Rank::JustIdle(since)),
        Inactivity::Idle(since) => Some(Rank::Idle(since)),
        Inactivity::Stalled(since) => (now.since(since) >= MOMENT).then_some(Rank::Stalled(since)),
    }
}

/// For so long anybody may pause.
const MOMENT: Duration = Duration::from_secs(1);
/// Connections that are found at once.
const LOOKED_UP: usize = 64;
