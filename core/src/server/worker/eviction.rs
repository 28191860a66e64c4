//! Room for one more connection: whoever has long been idle, or stalled, makes it.

use super::{Entry, Worker};
use crate::id::ConnId;
use crate::server::connection::Inactivity;
use crate::time::Instant;
use crate::varint::wide;
use alloc::vec::Vec;
use core::time::Duration;

/// Those that were the first to go when they were looked for.
#[derive(Default, Debug)]
pub(super) struct EvictionCandidates {
    /// The very first last.
    ranked: Vec<(EvictionOrder, ConnId)>,
    at: Instant,
    /// There were too few, and until then none are looked for.
    none_until: Instant,
}

/// Who goes first: the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum EvictionOrder {
    /// Nothing is lost with it.
    Idle(Instant),
    Stalled(Instant),
    /// It may be about to ask.
    JustIdle(Instant),
}

impl Worker {
    /// Closes connections with which nothing is done until there is room for one more, if there
    /// are enough of them. It may go so far `beyond` the limit.
    pub(super) fn make_room(&mut self, beyond: usize) {
        let (now, most) =
            (self.clock.now(), self.settings.limits.connections.saturating_add(beyond));
        while let Some(excess) = self.conns.len().checked_sub(most) {
            let EvictionCandidates { ranked, at, none_until } = &mut self.evictable;
            if now < *none_until {
                return;
            }
            if ranked.len() <= excess || now.since(*at) > RANKED_FOR {
                let all = self.conns.iter();
                *ranked = all.filter_map(|(conn, entry)| Some((rank(entry, now)?, conn))).collect();
                // To look through all of them for each one would take long.
                ranked.sort_unstable();
                ranked.truncate(excess + LOOKED_UP);
                ranked.reverse();
                ranked.shrink_to_fit();
                *at = now;
            }
            let enough = ranked.len() > excess;
            let Some((was, conn)) = ranked.pop_if(|_| enough) else {
                // A thousand are looked through in far less than a millisecond.
                *none_until = now + RANKED_FOR.min(Duration::from_millis(wide(most / 1_000)));
                return;
            };
            let entry = self.conns.get_mut(conn).filter(|entry| rank(entry, now) == Some(was));
            if let Some(entry) = entry {
                entry.connection_mut().evict(now);
                self.serve(conn);
            }
        }
    }
}

fn rank(entry: &Entry, now: Instant) -> Option<EvictionOrder> {
    match entry.connection().inactivity()? {
        Inactivity::Idle(since) if now.since(since) < MOMENT => {
            Some(EvictionOrder::JustIdle(since))
        }
        Inactivity::Silent(since) if now.since(since) < MOMENT => None,
        Inactivity::Idle(since) | Inactivity::Silent(since) => Some(EvictionOrder::Idle(since)),
        Inactivity::Stalled(since) => {
            (now.since(since) >= STALLED).then_some(EvictionOrder::Stalled(since))
        }
    }
}

/// How long it may take to connect and to ask.
const MOMENT: Duration = Duration::from_secs(1);
/// For so long the socket of a slow reader takes nothing: it does so in steps of some 64 KiB.
const STALLED: Duration = Duration::from_secs(5);
/// Connections that are found at once, and for how long they count as the first to go.
const LOOKED_UP: usize = 64;
const RANKED_FOR: Duration = Duration::from_millis(100);
