//! Snapshot transfer, for a replica that is too far behind to catch up from retained ops.
//!
//! The serving peer neither locks nor copies its replica during a transfer, so the snapshot is
//! *fuzzy*: each page shows its key range at some head, and the writer keeps writing between pages.
//! Replaying the ops from the first page's head `F` to the highest head of any page `H` makes the
//! snapshot consistent:
//!
//! - The pages partition the keys without gaps, so each key is read once, at its page's head `P`,
//!   where `F <= P <= H`.
//! - If no op in `F + 1 ..= H` touches a key, the key has the same value at `P` and at `H`.
//! - Otherwise the last such op determines the value at `H`, regardless of the page, because an op
//!   holds an absolute value rather than a delta.
//!
//! After the replay, every key has the writer's value at `H`. The result is a prefix of the
//! writer's log, and ops after `H` can be applied to it. Before the replay the data is
//! inconsistent, so it stays hidden. It replaces the old replica atomically, and only if it is not
//! behind that replica.
//!
//! Pages and ops may come from a peer that is itself a replica, because a replica is always a
//! prefix of the same log and never moves backward.

use super::Op;
use super::replica::{Gap, Page, Replica};
use super::ring::RingLimits;
use crate::basics::prelude::*;
use crate::routing::EndpointId;
use thiserror::Error;

/// A snapshot transfer of one writer's state from one peer.
///
/// Send the peer the request that [`next`](Self::next) returns and pass in the response. Repeat
/// until `next` returns [`Step::Done`], then call [`finish`](Self::finish). Every accepted response
/// makes progress. Any other response fails the fetch permanently and leaves the old replica
/// unchanged.
///
/// A fetch holds a second copy of the writer's entries until it finishes. Drop it if the writer
/// restarts.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// The entries fetched so far, which are inconsistent until the log replay is done. This
    /// replica's sequence number starts at that of the first snapshot page and advances during the
    /// replay.
    entries: Replica,
    /// The log sequence number at which the latest snapshot page was read. The log replay must
    /// reach this number to make the snapshot consistent.
    target_sequence: u64,
    /// The current stage, or the error that permanently failed the fetch.
    stage: Result<Stage, FetchError>,
    restarts: u32,
    limits: FetchLimits,
}

/// The limits of a [`Fetch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchLimits {
    /// The maximum number of endpoints that a fetch holds at any time. Pages are read at different
    /// times, so the count can include endpoints that the source node never served simultaneously.
    pub entries: usize,
    /// The maximum number of times that a fetch restarts because the peer has already discarded the
    /// log entries that the fetch must replay.
    pub restarts: u32,
    /// The limits on the recent log entries that the fetched replica retains.
    pub ring: RingLimits,
}

impl FetchLimits {
    /// The default limit on the number of endpoints in a fetched snapshot.
    pub const ENTRIES: usize = 4 * 1024 * 1024;
    /// The default limit on how often a snapshot fetch restarts.
    pub const RESTARTS: u32 = 3;
}

impl Default for FetchLimits {
    fn default() -> Self {
        Self { entries: Self::ENTRIES, restarts: Self::RESTARTS, ring: RingLimits::default() }
    }
}

/// The next request that a [`Fetch`] needs to send to the peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step<'a> {
    /// Request the next page, and pass the response to [`Fetch::page`].
    Page {
        /// The last endpoint name received, or `None` for the first page.
        after: Option<&'a EndpointId>,
    },
    /// Request the log entries to replay over the fetched pages, and pass the response to
    /// [`Fetch::ops`] or [`Fetch::behind`].
    Ops {
        /// The sequence number of the last log entry replayed.
        after: u64,
    },
    /// The snapshot is complete, and no further request is needed.
    Done,
}

/// The reason why a snapshot fetch failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FetchError {
    /// The response does not match the request.
    #[error("snapshot response does not match the request")]
    OutOfTurn,
    /// The keys are not strictly increasing, within a page or across pages.
    #[error("snapshot keys are not in increasing order")]
    OutOfOrder,
    /// A snapshot page contains an endpoint with weight 0. That weight means "not served", so the
    /// endpoint must not be listed.
    #[error("snapshot page contains an endpoint with weight 0")]
    NotServed,
    /// A snapshot page was read at a lower log sequence number than the previous page.
    #[error("snapshot page at op {came} is older than the previous page at op {before}")]
    HeadWentBack {
        /// The log sequence number at which the previous page was read.
        before: u64,
        /// The log sequence number at which the rejected page was read.
        came: u64,
    },
    /// The response makes no progress: a non-final page is empty, or there are no new log entries
    /// to replay.
    #[error("snapshot response contains no new entries or ops")]
    Empty,
    /// The snapshot has more entries than the limit allows.
    #[error("snapshot exceeds the limit of {limit} entries")]
    TooMany {
        /// The maximum number of entries.
        limit: usize,
    },
    /// There is a gap between the received log entries and those already replayed.
    #[error(transparent)]
    Gap(#[from] Gap),
    /// The fetch reached its restart limit, because the peer kept discarding the log entries that
    /// the fetch must replay.
    #[error("the peer discards its ops faster than the snapshot can be fetched")]
    Forgotten,
    /// The existing replica is ahead of the fetched snapshot.
    #[error("snapshot at op {came} is older than the existing replica at op {held}")]
    Older {
        /// The last log sequence number of the existing replica.
        held: u64,
        /// The last log sequence number of the fetched snapshot.
        came: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Pages,
    Ops,
    Done,
}

impl Fetch {
    /// Creates a fetch that starts at the first page.
    pub fn new(limits: FetchLimits) -> Self {
        let entries = Replica::new(limits.ring);
        Self { entries, target_sequence: 0, stage: Ok(Stage::Pages), restarts: 0, limits }
    }

    /// Returns the next request to send to the peer, or the error that failed the fetch.
    pub fn next(&self) -> Result<Step<'_>, FetchError> {
        Ok(match self.stage? {
            Stage::Pages => Step::Page { after: self.entries.last_endpoint() },
            Stage::Ops => Step::Ops { after: self.entries.head() },
            Stage::Done => Step::Done,
        })
    }

    /// Handles a page received from the peer.
    pub fn page(&mut self, page: Page) -> Result<(), FetchError> {
        let result = self.add_page(page);
        self.apply_result(result)
    }

    /// Replays log entries received from the peer over the fetched pages. `first` is the sequence
    /// number of the first entry. The entries may cover only part of the required range, or extend
    /// beyond it.
    pub fn ops(&mut self, first: u64, ops: impl IntoIterator<Item = Op>) -> Result<(), FetchError> {
        let result = self.replay(first, ops);
        self.apply_result(result)
    }

    /// Restarts the fetch because the peer no longer retains the requested log entries.
    pub fn behind(&mut self) -> Result<(), FetchError> {
        let result = self.restart();
        self.apply_result(result)
    }

    /// Replaces the contents of the replica `old` with the snapshot, and appends the differences to
    /// `changed`. The replica keeps its retention limits. On error, neither argument is modified.
    pub fn finish(self, old: &mut Replica, changed: &mut Vec<Op>) -> Result<(), FetchError> {
        self.expect_stage(Stage::Done)?;
        let held = old.head();
        let came = self.entries.head();
        if came < held {
            return Err(FetchError::Older { held, came });
        }
        old.replace_with(self.entries, changed);
        Ok(())
    }

    /// Returns the number of entries fetched so far.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns `true` if no entries have been fetched.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn add_page(&mut self, page: Page) -> Result<Stage, FetchError> {
        self.expect_stage(Stage::Pages)?;
        let Page { entries, head, last } = page;
        if head < self.target_sequence {
            return Err(FetchError::HeadWentBack { before: self.target_sequence, came: head });
        }
        self.target_sequence = head;
        if entries.is_empty() && !last {
            return Err(FetchError::Empty);
        }
        if self.entries.is_empty() {
            self.entries = Replica::with_head(head, self.limits.ring);
        }
        for entry in &entries {
            if self.entries.last_endpoint().is_some_and(|before| *before >= entry.endpoint) {
                return Err(FetchError::OutOfOrder);
            }
            if entry.weight == 0 {
                return Err(FetchError::NotServed);
            }
            self.entries.set_weight(entry);
            self.check_size()?;
        }
        Ok(if last { self.stage_after_replay() } else { Stage::Pages })
    }

    fn replay(
        &mut self,
        first: u64,
        ops: impl IntoIterator<Item = Op>,
    ) -> Result<Stage, FetchError> {
        self.expect_stage(Stage::Ops)?;
        let before = self.entries.head();
        for (seq, op) in (first..=u64::MAX).zip(ops) {
            self.entries.apply_with(seq, [op], |_| {})?;
            self.check_size()?;
        }
        if self.entries.head() == before {
            return Err(FetchError::Empty);
        }
        Ok(self.stage_after_replay())
    }

    fn restart(&mut self) -> Result<Stage, FetchError> {
        self.expect_stage(Stage::Ops)?;
        if self.restarts >= self.limits.restarts {
            return Err(FetchError::Forgotten);
        }
        self.restarts += 1;
        self.entries = Replica::new(self.limits.ring);
        Ok(Stage::Pages)
    }

    fn expect_stage(&self, stage: Stage) -> Result<(), FetchError> {
        if self.stage? == stage { Ok(()) } else { Err(FetchError::OutOfTurn) }
    }

    fn check_size(&self) -> Result<(), FetchError> {
        let limit = self.limits.entries;
        if self.entries.len() > limit { Err(FetchError::TooMany { limit }) } else { Ok(()) }
    }

    fn stage_after_replay(&self) -> Stage {
        if self.entries.head() < self.target_sequence { Stage::Ops } else { Stage::Done }
    }

    /// Advances to the next stage, or stores the error and frees the fetched entries.
    fn apply_result(&mut self, result: Result<Stage, FetchError>) -> Result<(), FetchError> {
        if result.is_err() {
            self.entries = Replica::new(self.limits.ring);
        }
        self.stage = result;
        result.map(drop)
    }
}
