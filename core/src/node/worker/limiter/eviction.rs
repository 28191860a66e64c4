//! Eviction at the connection limit: closes the longest idle or stalled connections to admit new
//! ones.

use crate::basics::id::{ConnId, ConnMap};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::node::connections::connection::Inactivity;
use crate::node::worker::connections::Entry;

/// A cached ranking of the best connections to evict.
#[derive(Default, Debug)]
pub(super) struct EvictionCandidates {
    /// The candidates, with the next one to evict at the end.
    ranked: Vec<(EvictionOrder, ConnId)>,
    ranked_at: Instant,
    /// The earliest time of the next scan for connections to evict. Set when a scan finds too few
    /// candidates.
    next_scan_at: Instant,
}

/// The eviction priority of a connection. The smallest value is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum EvictionOrder {
    /// An idle connection, which can be closed without losing a request.
    Idle(Instant),
    Stalled(Instant),
    /// A connection that has only just become idle, and may be about to send a request.
    RecentlyIdle(Instant),
}

impl EvictionCandidates {
    /// Returns the next connection to evict so that fewer than `most` remain. Returns `None` if
    /// there is room, or if too few connections are inactive to make room.
    pub(super) fn next(
        &mut self,
        now: Instant,
        conns: &ConnMap<Entry>,
        most: usize,
    ) -> Option<(ConnId, EvictionOrder)> {
        let excess = conns.len().checked_sub(most).filter(|_| now >= self.next_scan_at)?;
        let ranked = &mut self.ranked;
        loop {
            if ranked.len() <= excess || now.since(self.ranked_at) > RANKING_TTL {
                *ranked = conns
                    .iter()
                    .filter_map(|(conn, entry)| Some((rank(entry, now)?, conn)))
                    .collect();
                // Keep a batch of candidates, because scanning all connections for each eviction
                // would be slow.
                ranked.sort_unstable();
                ranked.truncate(excess + RANKED_BATCH);
                ranked.reverse();
                ranked.shrink_to_fit();
                self.ranked_at = now;
            }
            let enough = ranked.len() > excess;
            let Some((was, conn)) = ranked.pop_if(|_| enough) else {
                // Wait 1 ms per 1,000 connections before the next scan, far longer than the scan
                // itself takes.
                self.next_scan_at =
                    now + RANKING_TTL.min(Duration::from_millis(to_u64(most / 1_000)));
                return None;
            };
            if conns.get(conn).is_some_and(|entry| rank(entry, now) == Some(was)) {
                return Some((conn, was));
            }
        }
    }
}

fn rank(entry: &Entry, now: Instant) -> Option<EvictionOrder> {
    match entry.connection().eviction_eligibility()? {
        Inactivity::Idle(since) if now.since(since) < FIRST_REQUEST_GRACE => {
            Some(EvictionOrder::RecentlyIdle(since))
        }
        Inactivity::AwaitingFirstRequest(since) if now.since(since) < FIRST_REQUEST_GRACE => None,
        Inactivity::Idle(since) | Inactivity::AwaitingFirstRequest(since) => {
            Some(EvictionOrder::Idle(since))
        }
        Inactivity::Stalled(since) => {
            (now.since(since) >= STALL_THRESHOLD).then_some(EvictionOrder::Stalled(since))
        }
    }
}

/// How long a peer may take to send a request after connecting.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);
/// How long a connection must make no progress to count as stalled. A slow reader's socket accepts
/// data in steps of about 64 KiB, with long pauses in between.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);
/// The number of extra eviction candidates that one scan of the connections caches for later
/// evictions.
const RANKED_BATCH: usize = 64;
/// How long the cached eviction candidates stay valid.
const RANKING_TTL: Duration = Duration::from_millis(100);
