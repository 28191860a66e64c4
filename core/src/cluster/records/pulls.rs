//! Decides when to pull changes, and from which peers.

use super::wire::{Page, Request, Summary};
use crate::basics::backoff::Backoff;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The progress of replication from each peer that advertises records.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    peers: BTreeMap<InstanceId, Peer>,
    /// The peers that may have changes that this node lacks.
    peers_ahead: BTreeSet<InstanceId>,
    in_flight: BTreeMap<InstanceId, Pull>,
    /// The peers from which a first copy is wanted. Their summaries can be outdated, so only the
    /// response to a later request proves that the copy is complete.
    sources: BTreeSet<InstanceId>,
    /// The live peers from which a copy is complete.
    copied: BTreeSet<InstanceId>,
    /// This node's latest digests. A peer with one of them has nothing that this node lacks.
    recent_local_digests: VecDeque<u64>,
    /// When to pull all records again, because some did not fit.
    full_pull_at: Option<Instant>,
    /// When the next delayed pull can start.
    next_start: Option<Instant>,
}

#[derive(Debug, Default)]
struct Peer {
    summary: Summary,
    /// The peer's sequence number up to which this node has all changes.
    cursor: u64,
    priority_pass: PriorityPass,
    /// Whether this node has caught up with the peer at least once.
    synced: bool,
    /// Whether the last response was a page that further pages follow.
    has_more: bool,
    /// The number of consecutive failed requests.
    failures: u32,
    retry_at: Option<Instant>,
}

/// A pass over the peer's records without the history. It interrupts a long transfer, so that
/// revocations and certificates do not wait behind the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum PriorityPass {
    #[default]
    NotStarted,
    After(u64),
    Done,
}

impl Peer {
    const fn request(&self, to: InstanceId) -> Request {
        match self.priority_pass {
            PriorityPass::After(after_sequence) => {
                Request { to, after_sequence, skips_history: true }
            }
            PriorityPass::NotStarted | PriorityPass::Done => {
                Request { to, after_sequence: self.cursor, skips_history: false }
            }
        }
    }

    fn advance(&mut self, page: &Page) {
        self.failures = 0;
        self.retry_at = None;
        if let PriorityPass::After(_) = self.priority_pass {
            self.priority_pass = if page.last {
                PriorityPass::Done
            } else {
                PriorityPass::After(page.up_to_sequence)
            };
            return;
        }
        self.cursor = page.up_to_sequence;
        self.has_more = !page.last;
        self.synced |= page.last;
        if page.last {
            self.priority_pass = PriorityPass::NotStarted;
        } else if self.priority_pass == PriorityPass::NotStarted
            && page.records.iter().any(|record| record.kind.is_history())
        {
            self.priority_pass = PriorityPass::After(page.up_to_sequence);
        }
    }
}

/// A request in flight.
#[derive(Debug)]
struct Pull {
    request: Request,
    /// The peer's summary when the request was sent.
    summary: Summary,
    /// When other peers with the same digest may be asked too.
    hedge_at: Instant,
    /// Whether the peer was a source when the request was sent.
    is_from_source: bool,
}

impl Pulls {
    pub(super) fn update_peer(&mut self, instance: InstanceId, summary: Summary) {
        self.peers.entry(instance).or_default().summary = summary;
        self.peers_ahead.insert(instance);
    }

    pub(super) fn add_source(&mut self, instance: InstanceId) {
        self.peers.entry(instance).or_default();
        self.peers_ahead.insert(instance);
        self.sources.insert(instance);
        // The peer may have received records since an earlier request.
        self.copied.remove(&instance);
        if let Some(pull) = self.in_flight.get_mut(&instance) {
            pull.is_from_source = false;
        }
    }

    pub(super) fn clear_sources(&mut self) {
        self.sources.clear();
    }

    pub(super) fn copied(&self) -> impl Iterator<Item = InstanceId> {
        self.copied.iter().copied()
    }

    /// Remembers this node's current digest.
    pub(super) fn record_digest(&mut self, digest: u64) {
        if self.recent_local_digests.front() != Some(&digest) {
            self.recent_local_digests.truncate(DIGESTS_MAX - 1);
            self.recent_local_digests.push_front(digest);
        }
    }

    pub(super) fn remove_peer(&mut self, instance: InstanceId) {
        self.peers.remove(&instance);
        self.sources.remove(&instance);
        self.copied.remove(&instance);
        self.peers_ahead.remove(&instance);
    }

    /// Forgets having caught up with the peers that are ahead. An earlier summary can match the
    /// records that this node had stored before its restart.
    pub(super) fn require_current_summaries(&mut self) {
        for (instance, peer) in &mut self.peers {
            peer.synced &= !self.peers_ahead.contains(instance);
        }
    }

    /// Returns whether this node has caught up with every peer at least once.
    pub(super) fn is_synced(&self) -> bool {
        self.peers.values().all(|peer| peer.synced)
    }

    /// Returns whether a peer has changes that take more than one successful request to pull.
    pub(super) fn is_lagging(&self) -> bool {
        let mut ahead = self.peers_ahead.iter().filter_map(|instance| self.peers.get(instance));
        ahead.any(|peer| !peer.synced || peer.has_more || peer.failures > 0)
    }

    pub(super) fn cursor(&self, instance: InstanceId) -> u64 {
        self.peers.get(&instance).map_or(0, |peer| peer.cursor)
    }

    /// Returns whether a transfer of several pages is in progress.
    pub(super) fn is_transferring(&self) -> bool {
        self.peers_ahead
            .iter()
            .any(|instance| self.peers.get(instance).is_some_and(|peer| peer.has_more))
    }

    /// Records the result of the request to `instance`. Returns whether `page` is a valid response.
    pub(super) fn complete(
        &mut self,
        now: Instant,
        instance: InstanceId,
        page: Option<&Page>,
    ) -> bool {
        let Some(pull) = self.in_flight.remove(&instance) else {
            debug_assert!(false, "no request to {instance:?} is in flight");
            return false;
        };
        let page = page.filter(|page| {
            page.from == instance
                && (page.last || page.up_to_sequence > pull.request.after_sequence)
        });
        // Keep the cursor if it was reset while the request was in flight.
        let peer =
            self.peers.get_mut(&instance).filter(|peer| peer.request(instance) == pull.request);
        match (peer, page) {
            (Some(peer), Some(page)) => {
                peer.advance(page);
                if page.last && pull.is_from_source {
                    self.copied.insert(instance);
                    self.sources.remove(&instance);
                }
                let is_current = peer.summary == pull.summary && !self.sources.contains(&instance);
                if page.last && !pull.request.skips_history && is_current {
                    self.peers_ahead.remove(&instance);
                }
            }
            (Some(peer), None) => {
                peer.retry_at = Some(now + BACKOFF.delay(peer.failures));
                peer.has_more = false;
                peer.failures = peer.failures.saturating_add(1);
            }
            (None, _) => {}
        }
        page.is_some()
    }

    /// Arranges to pull all records again later, when there may be space for those that were
    /// dropped.
    pub(super) fn schedule_full_pull(&mut self, now: Instant) {
        self.full_pull_at.get_or_insert(now + FULL_PULL_DELAY);
    }

    /// Returns the requests to send now. `me` is this node's instance ID.
    pub(super) fn start(&mut self, now: Instant, me: InstanceId) -> Vec<Request> {
        if self.full_pull_at.take_if(|at| *at <= now).is_some() {
            self.peers.values_mut().for_each(|peer| peer.cursor = 0);
            self.peers_ahead.extend(self.peers.keys().copied());
        }
        let mut candidates = Vec::new();
        self.peers_ahead.retain(|instance| {
            let Some(peer) = self.peers.get_mut(instance) else { return false };
            let has_nothing_new = peer.summary.sequence <= peer.cursor
                || self.recent_local_digests.contains(&peer.summary.digest);
            if has_nothing_new && !self.sources.contains(instance) {
                peer.cursor = peer.cursor.max(peer.summary.sequence);
                peer.synced = true;
                peer.has_more = false;
                peer.priority_pass = PriorityPass::NotStarted;
                return false;
            }
            // Prefer reliable peers, then the shortest transfer, which continues one in progress.
            // The XOR makes different nodes choose different peers.
            let missing = peer.summary.sequence.saturating_sub(peer.cursor);
            candidates.push(((peer.failures, missing, instance.0 ^ me.0), *instance));
            true
        });
        candidates.sort_unstable();
        self.next_start = None;
        candidates.into_iter().filter_map(|(_, instance)| self.try_start(now, instance)).collect()
    }

    fn try_start(&mut self, now: Instant, instance: InstanceId) -> Option<Request> {
        if self.in_flight.len() >= PULLS_MAX || self.in_flight.contains_key(&instance) {
            return None;
        }
        let peer = self.peers.get(&instance)?;
        let summary = peer.summary;
        let retry_at = peer.retry_at;
        let request = peer.request(instance);
        // Peers with the same digest have the same records, so ask only one unless it is slow.
        let same = self.in_flight.values().filter(|pull| pull.summary.digest == summary.digest);
        let start = same.map(|pull| pull.hedge_at).chain(retry_at).max();
        if let Some(start) = start.filter(|start| *start > now) {
            self.next_start = Some(self.next_start.map_or(start, |next| next.min(start)));
            return None;
        }
        let hedge_at = now + HEDGE_DELAY;
        let is_from_source = self.sources.contains(&instance);
        self.in_flight.insert(instance, Pull { request, summary, hedge_at, is_from_source });
        Some(request)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_start.into_iter().chain(self.full_pull_at).min()
    }
}

/// The maximum number of requests in flight.
pub const PULLS_MAX: usize = 3;
/// The number of own digests to remember, so that a peer may lag by that many changes.
const DIGESTS_MAX: usize = 256;
/// How long a request may take before another peer with the same records is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
/// The delay after a failed request.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The delay before all records are pulled again. It is long because the transfer can be large.
const FULL_PULL_DELAY: Duration = Duration::from_mins(10);
