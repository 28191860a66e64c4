//! The write buffer of a state machine, and helpers that avoid retaining large read buffers.

use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use bytes::{Buf, BytesMut};
use core::sync::atomic::{AtomicUsize, Ordering};

/// A connection's write buffer: the bytes that are waiting to be sent.
///
/// Small writes are coalesced in one buffer, and large ones are queued without copying. The driver
/// writes the [`pieces`](Outbox::pieces) with one vectored call and reports how many bytes the
/// socket accepted. Tests can read the outbox as a [`Buf`]. An empty outbox holds no memory.
#[derive(Debug, Default)]
#[doc(alias = "WriteBuffer")]
pub struct Outbox {
    /// Completed segments, oldest first. No segment is empty.
    segments: VecDeque<BytesMut>,
    /// The tail: a buffer that coalesces small writes. Its bytes are sent after all completed
    /// segments.
    tail: BytesMut,
    len: usize,
    /// The number of times that the outbox has become empty.
    times_emptied: u32,
    /// The number of bytes at the front that the driver may already have sent, and that must
    /// therefore not be modified. It is atomic because drivers set it through a shared reference,
    /// and a `Cell` would keep every state machine from being `Sync`.
    committed: AtomicUsize,
}

/// Payloads of up to this many bytes are copied, so that a short slice does not keep a whole read
/// buffer alive.
pub const COPY_MAX: usize = 1024;

/// Releases the read buffer behind `input` by copying the remainder, if that is small or empty.
/// Even an empty slice keeps its whole buffer alive.
pub(crate) fn release_read_buffer(input: &mut BytesMut) {
    if input.is_empty() {
        *input = BytesMut::new();
    } else if input.len() <= COPY_MAX {
        *input = BytesMut::from(&input[..]);
    }
}

/// Returns the memory that unprocessed input takes. Input that is too large to be copied keeps its
/// whole read buffer alive, which is about as large as an initial window.
pub(crate) fn input_memory_bytes(input: &BytesMut, limits: &Limits) -> usize {
    if input.len() > COPY_MAX { input.len().max(limits.window_bytes) } else { input.len() }
}

/// Splits off up to `most` bytes from the front. If that is everything, moves the buffer instead of
/// sharing it, which avoids an allocation.
pub(crate) fn split_front(bytes: &mut BytesMut, most: usize) -> BytesMut {
    if most < bytes.len() { bytes.split_to(most) } else { core::mem::take(bytes) }
}

/// Removes `count` bytes from the front. A small piece is copied, so that it does not keep the
/// whole read buffer alive.
pub(crate) fn take_front(input: &mut BytesMut, count: usize) -> BytesMut {
    if count > COPY_MAX {
        return split_front(input, count);
    }
    let mut copy = BytesMut::with_capacity(count);
    copy.extend_from_slice(input.get(..count).unwrap_or_default());
    input.advance(count);
    copy
}

/// Appends a piece of a body to a queue.
///
/// A small piece is copied, so that it does not keep a whole read buffer alive. If the queue is
/// long, medium-sized pieces are copied too, because the reader may have stalled and each piece
/// could retain a different buffer.
pub(crate) fn enqueue_body_chunk(queue: &mut VecDeque<BytesMut>, piece: BytesMut) {
    let copied = piece.len() <= COPY_MAX || queue.len() >= SLICES_MAX && piece.len() < SLICE_MIN;
    queue.push_back(if copied { BytesMut::from(&piece[..]) } else { piece });
}

/// The number of queued body pieces from which medium-sized pieces are copied too, because the
/// reader may have stalled.
const SLICES_MAX: usize = 8;
/// In a long queue, body pieces shorter than this many bytes are copied, so that they do not keep
/// their read buffers alive.
const SLICE_MIN: usize = 8 * 1024;

/// The size at which the buffer that coalesces small writes (the tail) is completed and a new one
/// is started, so that growing the buffer never copies much.
const TAIL_MAX: usize = 16 * 1024;

/// The initial capacity of the buffer that coalesces small writes: a typical message head plus the
/// largest body that is copied.
const TAIL_MIN: usize = 512 + COPY_MAX;

impl Outbox {
    /// Creates an empty outbox.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of queued bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether no bytes are queued.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a copy of `bytes`.
    pub fn put(&mut self, bytes: &[u8]) {
        self.write(bytes.len(), |tail| tail.extend_from_slice(bytes));
    }

    /// Appends copies of several slices, which is faster than calling [`put`](Self::put) for each.
    pub(crate) fn put_all(&mut self, parts: &[&[u8]]) {
        let count = parts.iter().fold(0, |sum: usize, part| sum.saturating_add(part.len()));
        self.write(count, |tail| {
            for part in parts {
                tail.extend_from_slice(part);
            }
        });
    }

    /// Allocates exactly `count` bytes for the small-write buffer, if it has no memory yet. Use
    /// this when no further writes are expected soon: across many connections, it is cheaper than
    /// the default capacity.
    pub(crate) fn reserve(&mut self, count: usize) {
        if self.tail.capacity() == 0 {
            self.tail = BytesMut::with_capacity(count);
        }
    }

    /// Calls `write` to append about `count` bytes directly to the buffer that coalesces small
    /// writes.
    #[inline]
    pub(crate) fn write(&mut self, count: usize, write: impl FnOnce(&mut BytesMut)) {
        if self.tail.len().saturating_add(count) > self.tail.capacity().min(TAIL_MAX) {
            self.grow(count);
        }
        let before = self.tail.len();
        write(&mut self.tail);
        self.len = self.len.saturating_add(self.tail.len().saturating_sub(before));
    }

    /// Appends `bytes`. A small payload is copied, and a large one is queued by reference.
    pub fn push(&mut self, bytes: BytesMut) {
        if bytes.len() <= COPY_MAX {
            return self.put(&bytes);
        }
        self.close_tail();
        self.len = self.len.saturating_add(bytes.len());
        enqueue_body_chunk(&mut self.segments, bytes);
    }

    /// Marks the first `count` bytes as committed: the driver has encrypted them, and reports them
    /// as sent once the socket accepts the ciphertext. Committed bytes must not change, and a
    /// request among them counts as possibly received by the peer.
    pub fn commit(&self, count: usize) {
        self.committed.store(count, Ordering::Relaxed);
    }

    /// Returns the number of leading bytes that are committed and may already have been sent.
    pub fn committed(&self) -> usize {
        self.committed.load(Ordering::Relaxed)
    }

    /// Returns the memory that the queued bytes take, including the driver's encrypted copy.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.len.saturating_add(self.committed())
    }

    /// Lets the closure `change` rewrite the last `count` queued bytes. The closure receives the
    /// small-write buffer and the offset of those bytes in it. Returns `false` without calling it
    /// if any of the bytes may have been sent or is outside that buffer.
    pub(crate) fn rewrite_tail(
        &mut self,
        count: usize,
        change: impl FnOnce(&mut BytesMut, usize),
    ) -> bool {
        let Some(start) = self.tail.len().checked_sub(count) else { return false };
        if self.len.saturating_sub(count) < self.committed() {
            return false;
        }
        let others = self.len.saturating_sub(self.tail.len());
        change(&mut self.tail, start);
        self.len = others.saturating_add(self.tail.len());
        true
    }

    /// Moves all bytes from `other` to the end of this outbox.
    pub fn append(&mut self, other: &mut Outbox) {
        while let Some(segment) = other.take() {
            self.push(segment);
        }
    }

    /// Removes and returns the first contiguous run of queued bytes.
    pub fn take(&mut self) -> Option<BytesMut> {
        let segment = match self.segments.pop_front() {
            Some(segment) => segment,
            None if self.tail.is_empty() => return None,
            None => core::mem::take(&mut self.tail),
        };
        self.len = self.len.saturating_sub(segment.len());
        Some(segment)
    }

    /// Removes and returns up to `most` bytes from the first contiguous run of queued bytes.
    pub(crate) fn take_up_to(&mut self, most: usize) -> Option<BytesMut> {
        let front = self.segments.front_mut().unwrap_or(&mut self.tail);
        if front.len() <= most {
            return self.take();
        }
        self.len = self.len.saturating_sub(most);
        Some(front.split_to(most))
    }

    /// Discards all queued bytes and releases the memory.
    pub fn clear(&mut self) {
        let times_emptied = self.times_emptied.wrapping_add(1);
        *self = Self { times_emptied, ..Self::default() };
    }

    /// Returns how many times the outbox has become empty. A caller that polls occasionally can use
    /// this counter to detect that the outbox was empty in between.
    pub fn emptied(&self) -> u32 {
        self.times_emptied
    }

    /// Iterates over all queued bytes as slices, in order.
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
            // The buffer is receiving many small writes, so grow it to full size at once to avoid
            // repeated copying.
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
        assert!(count <= self.len, "cannot advance by {count} bytes: only {} are queued", self.len);
        self.len -= count;
        self.commit(self.committed().saturating_sub(count));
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
