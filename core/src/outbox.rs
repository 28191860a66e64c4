//! Bytes on their way out of a machine.

use crate::short_bytes::ExtendShort as _;
use alloc::collections::VecDeque;
use bytes::{Buf, BytesMut};
use core::cell::Cell;

/// What a connection has to send: small writes gathered in one buffer, large ones kept as they
/// were read.
///
/// The driver writes its [`pieces`](Outbox::pieces) in one vectored call and reports how much the
/// socket took; for tests it is a [`Buf`]. An empty
/// outbox holds no memory.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Finished segments, oldest first; none is empty.
    segments: VecDeque<BytesMut>,
    /// Where small writes gather; younger than every segment.
    tail: BytesMut,
    len: usize,
    /// How often it has become empty.
    emptied: u32,
    /// Bytes at the front that are to stay as they are.
    committed: Cell<usize>,
}

/// Payloads up to this size are copied: a short slice must not pin the buffer it was read into.
pub const COPY_MAX: usize = 1024;

/// Copies what is left of a read if that is little, or nothing: even an empty slice holds the whole
/// buffer that it was read into.
pub(crate) fn unpin(input: &mut BytesMut) {
    if input.is_empty() {
        *input = BytesMut::new();
    } else if input.len() <= COPY_MAX {
        *input = BytesMut::from(&input[..]);
    }
}

/// Takes up to so many bytes off the front. All of them are taken without sharing their buffer, which
/// would cost an allocation.
pub(crate) fn split_front(bytes: &mut BytesMut, most: usize) -> BytesMut {
    if most < bytes.len() { bytes.split_to(most) } else { core::mem::take(bytes) }
}

/// Takes `count` bytes off the front: few as a copy, so that they do not pin a whole read.
pub(crate) fn cut_off(input: &mut BytesMut, count: usize) -> BytesMut {
    if count > COPY_MAX {
        return split_front(input, count);
    }
    let mut copy = BytesMut::with_capacity(count);
    copy.extend_short(input.get(..count).unwrap_or_default());
    input.advance(count);
    copy
}

/// Puts a piece of a body behind others: a few bytes as a copy, lest they pin a whole read. Where many wait,
/// their reader may have stalled, and each might hold a buffer of its own: longer ones are copied too.
pub(crate) fn enqueue(queue: &mut VecDeque<BytesMut>, piece: BytesMut) {
    let copied = piece.len() <= COPY_MAX || queue.len() >= SLICES_MAX && piece.len() < SLICE_MIN;
    queue.push_back(if copied { BytesMut::from(&piece[..]) } else { piece });
}

/// Pieces of a queue that stay slices however short they are, and bytes of those behind them that do.
const SLICES_MAX: usize = 8;
const SLICE_MIN: usize = 8 * 1024;

/// A tail of this size is closed and a new one begun, so that growing it never copies much.
const TAIL_MAX: usize = 16 * 1024;

/// The first allocation of a tail: a usual head, and the longest body that is copied.
const TAIL_MIN: usize = 512 + COPY_MAX;

impl Outbox {
    /// An empty outbox.
    pub fn new() -> Self {
        Self::default()
    }

    /// Bytes waiting.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a copy of `bytes`.
    pub fn put(&mut self, bytes: &[u8]) {
        self.write(bytes.len(), |tail| tail.extend_short(bytes));
    }

    /// Appends copies of several parts, which costs less than one after the other.
    pub(crate) fn put_all(&mut self, parts: &[&[u8]]) {
        let count = parts.iter().fold(0, |sum: usize, part| sum.saturating_add(part.len()));
        self.write(count, |tail| {
            for part in parts {
                tail.extend_short(part);
            }
        });
    }

    /// About so many bytes will be put here, and no more for now: many small buffers cost less than as
    /// many of the usual size.
    pub(crate) fn reserve(&mut self, count: usize) {
        if self.tail.capacity() == 0 {
            self.tail = BytesMut::with_capacity(count);
        }
    }

    /// Lets `write` append something of about `count` bytes.
    #[inline]
    pub(crate) fn write(&mut self, count: usize, write: impl FnOnce(&mut BytesMut)) {
        if self.tail.len().saturating_add(count) > self.tail.capacity().min(TAIL_MAX) {
            self.grow(count);
        }
        let before = self.tail.len();
        write(&mut self.tail);
        self.len = self.len.saturating_add(self.tail.len().saturating_sub(before));
    }

    /// Appends `bytes`: by reference if they are many, as a copy if they are few.
    pub fn push(&mut self, bytes: BytesMut) {
        if bytes.len() <= COPY_MAX {
            return self.put(&bytes);
        }
        self.close_tail();
        self.len = self.len.saturating_add(bytes.len());
        enqueue(&mut self.segments, bytes);
    }

    /// A driver has sealed the first `count` bytes, and reports them once the socket has taken what
    /// became of them: until then they are not changed any more, and a request among them counts as
    /// started.
    pub fn commit(&self, count: usize) {
        self.committed.set(count);
    }

    /// Bytes at the front that were sealed so: some of them may have gone.
    pub fn committed(&self) -> usize {
        self.committed.get()
    }

    /// Lets `change` rewrite the last `count` bytes, if none of them has gone or is on its way and
    /// they lie in the tail: it is told the tail and where in it they begin. Else says `false`.
    pub(crate) fn amend(
        &mut self,
        count: usize,
        change: impl FnOnce(&mut BytesMut, usize),
    ) -> bool {
        let Some(start) = self.tail.len().checked_sub(count) else { return false };
        if self.len.saturating_sub(count) < self.committed.get() {
            return false;
        }
        let others = self.len.saturating_sub(self.tail.len());
        change(&mut self.tail, start);
        self.len = others.saturating_add(self.tail.len());
        true
    }

    /// Moves everything that waits in `other` behind what waits here.
    pub fn append(&mut self, other: &mut Outbox) {
        while let Some(segment) = other.take() {
            self.push(segment);
        }
    }

    /// Takes the oldest segment out, in one piece.
    pub fn take(&mut self) -> Option<BytesMut> {
        let segment = match self.segments.pop_front() {
            Some(segment) => segment,
            None if self.tail.is_empty() => return None,
            None => core::mem::take(&mut self.tail),
        };
        self.len = self.len.saturating_sub(segment.len());
        Some(segment)
    }

    /// Takes the oldest segment out, or so many bytes of it if it is longer.
    pub(crate) fn take_some(&mut self, most: usize) -> Option<BytesMut> {
        let front = self.segments.front_mut().unwrap_or(&mut self.tail);
        if front.len() <= most {
            return self.take();
        }
        self.len = self.len.saturating_sub(most);
        Some(front.split_to(most))
    }

    /// Forgets everything.
    pub fn clear(&mut self) {
        let emptied = self.emptied.wrapping_add(1);
        *self = Self { emptied, ..Self::default() };
    }

    /// How often it has become empty. Whoever looks only now and then can tell by it that it was
    /// empty in between.
    pub fn emptied(&self) -> u32 {
        self.emptied
    }

    /// Every waiting byte, as the pieces in which it lies.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.segments
            .iter()
            .chain(core::iter::once(&self.tail))
            .map(|p| &p[..])
            .filter(|p| !p.is_empty())
    }

    fn grow(&mut self, more: usize) {
        let len = self.tail.len();
        if len > 0 && len.saturating_add(more) > TAIL_MAX {
            let next = BytesMut::with_capacity(more.max(TAIL_MAX));
            self.segments.push_back(core::mem::replace(&mut self.tail, next));
        } else if self.tail.capacity() == 0 {
            self.tail = BytesMut::with_capacity(more.max(TAIL_MIN));
        } else if len >= TAIL_MIN {
            // Many write here: to grow step by step would copy it several times.
            self.tail.reserve(TAIL_MAX - len);
        }
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.segments.push_back(self.tail.split());
        }
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.segments.front().unwrap_or(&self.tail)
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.len, "a socket took {count} bytes of {} offered", self.len);
        self.len -= count;
        self.committed.set(self.committed.get().saturating_sub(count));
        let mut left = count;
        while left > 0 {
            let Some(front) = self.segments.front_mut() else {
                self.tail.advance(left);
                break;
            };
            if left < front.len() {
                front.advance(left);
                break;
            }
            left -= front.len();
            self.segments.pop_front();
        }
        if self.len == 0 && count > 0 {
            self.clear();
        }
    }
}
