//! One call: where each of its directions stands, and what may be received and sent.

use super::hello::CREDIT_MAX;
use crate::head::Fields;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::time::Instant;
use crate::varint;
use alloc::boxed::Box;
use core::time::Duration;

/// How far one direction of a call has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// A response whose final head is still to come.
    Head,
    /// A body, which trailers may end.
    Body,
    /// Raw bytes after a 101.
    Raw,
    /// Nothing more comes.
    Ended,
}

/// What stands behind the data that is queued.
#[derive(Debug)]
pub(super) enum Tail {
    /// Nothing so far, or nothing any more.
    None,
    /// The end of the direction.
    End,
    /// Trailers, which end the direction.
    Trailers(Box<Fields>),
}

/// One call, from either side.
#[derive(Debug)]
pub(super) struct Stream<T> {
    pub(super) tag: Option<T>,
    /// What the peer says.
    pub(super) inbound: Stage,
    /// What our parent has said, of which some may still be queued.
    pub(super) outbound: Stage,
    pub(super) window: Window,
    /// Bytes that the parent may still say.
    pub(super) credit: usize,
    /// Bytes that the peer has granted beyond those, of which the parent does not know yet.
    pub(super) withheld: u64,
    /// Data that waits for room.
    pub(super) queue: Outbox,
    pub(super) tail: Tail,
    /// The message that holds its request, if we opened it.
    pub(super) message: u64,
    /// Interim responses that came.
    pub(super) interims: usize,
    /// Whether the parent, having said all, wants no more from the peer: a reset that says so
    /// stands behind what waits.
    pub(super) stop_sending: bool,
    /// Whether the peer, having said all of its request, wants no answer. The parent hears that
    /// behind the body.
    pub(super) abandoned: bool,
}

impl<T> Stream<T> {
    /// Whether data waits for room. The tail waits behind data only.
    pub(super) fn waits(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether the parent hears nothing more of it: because all is said, or at its own wish.
    pub(super) fn is_left(&self) -> bool {
        self.is_over() || self.stop_sending
    }

    /// Whether it is a whole request of the peer's that the parent has neither taken nor answered.
    pub(super) fn is_undelivered(&self) -> bool {
        self.inbound == Stage::Ended && self.outbound == Stage::Head && self.window.unread > 0
    }

    /// Whether each side has said its last.
    pub(super) fn is_over(&self) -> bool {
        self.inbound == Stage::Ended && self.outbound == Stage::Ended
    }

    /// Whether nothing of it is left to do.
    pub(super) fn is_done(&self) -> bool {
        self.is_over() && !self.waits()
    }

    /// Adds the peer's credit, unless it could overflow what a peer may grant.
    pub(super) fn granted(&mut self, count: u64) -> Result<(), Reason> {
        let open = varint::wide(self.credit.saturating_add(self.queue.len()));
        if open.saturating_add(self.withheld).saturating_add(count) > CREDIT_MAX {
            return Err(Reason::FlowControl);
        }
        self.withheld += count;
        Ok(())
    }

    /// What the parent may say more. It is never told of more than `most` bytes at once, whatever
    /// the peer grants, because all of them may have to wait here.
    pub(super) fn release_credit(&mut self, most: usize) -> Option<usize> {
        let open = self.credit.saturating_add(self.queue.len());
        let room = varint::wide(most.saturating_sub(open));
        let count = self.withheld.min(room);
        if count == 0 || count < self.withheld && count < varint::wide(most / 4) {
            return None;
        }
        self.withheld -= count;
        self.credit += varint::narrow(count);
        Some(varint::narrow(count))
    }
}

/// What one stream's peer may send: `left` is granted and did not come, `unread` came and was
/// not taken, and both together never exceed `size`.
#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    left: usize,
    unread: usize,
    /// Bytes taken since `since`, which begins with the first of all: a sender may think before it.
    taken: usize,
    since: Option<Instant>,
    /// Since when more than an eighth of it has waited for the consumer.
    backlog: Option<Instant>,
}

impl Window {
    pub(super) const fn new(size: usize) -> Self {
        Self { size, left: size, unread: 0, taken: 0, since: None, backlog: None }
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Whether `count` more bytes are granted.
    pub(super) const fn allows(&self, count: usize) -> bool {
        count <= self.left
    }

    /// Notes bytes that came, after [`allows`](Self::allows) said yes to all of their frame.
    pub(super) fn received(&mut self, count: usize, now: Instant) {
        self.left = self.left.saturating_sub(count);
        self.unread += count;
        if self.has_backlog() {
            self.backlog.get_or_insert(now);
        }
    }

    const fn has_backlog(&self) -> bool {
        self.unread > self.size / 8
    }

    /// Notes that bytes were taken. Once they are `enough`, and next to none wait, returns how many they
    /// are and how long `enough` took of them on average, or their backlog if that lasted longer: if it was
    /// few round trips, the window may be what holds the peer back.
    pub(super) fn taken(
        &mut self,
        count: usize,
        enough: usize,
        now: Instant,
    ) -> Option<(usize, Duration)> {
        let count = count.min(self.unread);
        if count == 0 {
            return None;
        }
        self.unread -= count;
        self.taken = self.taken.saturating_add(count);
        let span = now.since(*self.since.get_or_insert(now));
        if self.has_backlog() {
            return None;
        }
        let waited = now.since(self.backlog.take().unwrap_or(now));
        if self.taken < enough {
            return None;
        }
        self.since = Some(now);
        let times = u32::try_from(self.taken / enough.max(1)).unwrap_or(u32::MAX);
        Some((core::mem::take(&mut self.taken), waited.max(span / times)))
    }

    pub(super) fn grow(&mut self, count: usize) {
        self.size += count;
    }

    /// What to grant now: nothing until it is half of the window or [`GRANT`], so that credit
    /// frames are few, and that a peer far away is not kept waiting for what is long free.
    pub(super) fn grant(&mut self) -> Option<usize> {
        let owed = self.size.saturating_sub(self.left).saturating_sub(self.unread);
        if owed == 0 || owed < GRANT.min(self.size / 2) {
            return None;
        }
        self.left += owed;
        Some(owed)
    }
}

/// What is granted at once, however large a window is. A sender has spent half of a large window
/// before it hears of the half that was taken: a way that holds a large part of the window would
/// run dry.
const GRANT: usize = 256 * 1024;
