//! What goes out: frames gathered into messages, and data that waits its turn for room.

use super::block;
use super::frame::{Header, Kind};
use super::stream::{Stream, Tail};
use crate::head::Fields;
use crate::id::StreamId;
use crate::limits::Limits;
use crate::outbox::{COPY_MAX, Outbox, split_front};
use crate::short_bytes::ExtendShort as _;
use crate::varint;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::BytesMut;

/// The sending half of a tunnel.
///
/// Heads and control frames are framed at once; data while there is room, and else when room
/// comes, the streams taking turns.
#[derive(Debug)]
pub(super) struct Sender {
    /// None while a tunnel is idle.
    queues: Option<Box<SendQueues>>,
    /// Messages taken so far, which is also the number of the oldest one that is not.
    taken: u64,
    /// Bytes that the connection would still take.
    room: usize,
    limits: Arc<Limits>,
}

#[derive(Debug, Default)]
struct SendQueues {
    /// Messages that are full, oldest first.
    full: VecDeque<Outbox>,
    /// The message that frames are put into.
    open: Outbox,
    /// Streams with something waiting, in the order of their turns. Never any while there is
    /// room.
    turns: VecDeque<StreamId>,
    /// Where blocks are put together, so that their length is known before they are framed.
    scratch: Vec<u8>,
}

impl Sender {
    pub(super) const fn new(limits: Arc<Limits>) -> Self {
        Self { queues: None, taken: 0, room: 0, limits }
    }

    pub(super) fn has_message(&self) -> bool {
        self.queues
            .as_ref()
            .is_some_and(|queues| !queues.full.is_empty() || !queues.open.is_empty())
    }

    pub(super) fn take_message(&mut self) -> Outbox {
        if !self.has_message() {
            return Outbox::new();
        }
        self.taken += 1;
        let SendQueues { full, open, .. } = self.queues();
        full.pop_front().unwrap_or_else(|| core::mem::take(open))
    }

    /// The number of the message that the last frame was put into.
    pub(super) fn message(&self) -> u64 {
        self.taken + self.queues.as_ref().map_or(0, |queues| varint::wide(queues.full.len()))
    }

    /// Whether the message with this number was taken.
    pub(super) const fn was_taken(&self, message: u64) -> bool {
        message < self.taken
    }

    /// Sends a frame of which `payload` is all.
    pub(super) fn frame(&mut self, kind: Kind, stream: StreamId, payload: &[u8]) {
        self.put(Header { kind, end: false, stream, length: payload.len() }, payload);
    }

    /// Sends a header block, unless it is longer than `max`. Returns whether it was sent.
    pub(super) fn block(
        &mut self,
        kind: Kind,
        stream: StreamId,
        end: bool,
        max: usize,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let mut scratch = core::mem::take(&mut self.queues().scratch);
        scratch.clear();
        put(&mut scratch);
        let fits = scratch.len() <= max;
        if fits {
            self.put(Header { kind, end, stream, length: scratch.len() }, &scratch);
        }
        self.queues().scratch = scratch;
        fits
    }

    /// Whether the fields of a trailer section are not more than `max` bytes as a block.
    pub(super) fn fits(&mut self, fields: &Fields, max: usize) -> bool {
        let scratch = &mut self.queues().scratch;
        scratch.clear();
        block::put_fields(scratch, fields);
        scratch.len() <= max
    }

    /// Sends data of a stream, or queues it.
    pub(super) fn data<T>(
        &mut self,
        id: StreamId,
        stream: &mut Stream<T>,
        mut bytes: BytesMut,
        end: bool,
    ) {
        if bytes.is_empty() {
            if end {
                self.tail(id, stream, Tail::End);
            }
            return;
        }
        if !stream.waits() {
            while self.room > 0 && !bytes.is_empty() {
                let piece = split_front(&mut bytes, self.piece_max());
                self.put_data(id, piece, end && bytes.is_empty());
            }
            if bytes.is_empty() {
                return;
            }
            self.queues().turns.push_back(id);
        }
        stream.queue.push(bytes);
        if end {
            stream.tail = Tail::End;
        }
    }

    /// Ends a stream's direction, behind its data.
    pub(super) fn tail<T>(&mut self, id: StreamId, stream: &mut Stream<T>, tail: Tail) {
        stream.tail = tail;
        if !stream.waits() {
            self.put_tail(id, stream);
        }
    }

    /// Notes how many bytes the connection would take. Give the [`turns`](Self::next_turn) then.
    pub(super) fn set_room(&mut self, room: usize) {
        self.room = room.saturating_sub(self.pending());
    }

    /// Bytes that are framed and were not taken.
    pub(super) fn pending(&self) -> usize {
        let Some(queues) = &self.queues else { return 0 };
        queues.full.iter().map(Outbox::len).sum::<usize>() + queues.open.len()
    }

    /// Whose turn it is to be framed, if there is room.
    pub(super) fn next_turn(&mut self) -> Option<StreamId> {
        if self.room == 0 { None } else { self.queues.as_mut()?.turns.pop_front() }
    }

    /// Frames a piece of what waits on a stream, and its end if that was the last.
    pub(super) fn turn<T>(&mut self, id: StreamId, stream: &mut Stream<T>) {
        let Some(piece) = stream.queue.take_some(self.piece_max()) else { return };
        let last = !stream.waits();
        let ends = last && matches!(stream.tail, Tail::End);
        self.put_data(id, piece, ends);
        if ends {
            stream.tail = Tail::None;
        } else if last {
            self.put_tail(id, stream);
        } else {
            self.queues().turns.push_back(id);
        }
    }

    /// Forgets what waits on a stream that is gone.
    pub(super) fn forget<T>(&mut self, id: StreamId, stream: &Stream<T>) {
        if stream.waits() {
            self.queues().turns.retain(|turn| *turn != id);
        }
    }

    /// Forgets everything.
    pub(super) fn clear(&mut self) {
        self.queues = None;
    }

    /// Gives back memory that an idle tunnel does not need.
    pub(super) fn shrink(&mut self) {
        if !self.has_message() {
            self.queues.take_if(|queues| queues.turns.is_empty());
        }
    }

    fn queues(&mut self) -> &mut SendQueues {
        self.queues.get_or_insert_default()
    }

    fn put_tail<T>(&mut self, id: StreamId, stream: &mut Stream<T>) {
        match core::mem::replace(&mut stream.tail, Tail::None) {
            Tail::None => {}
            Tail::End => self.frame(Kind::End, id, &[]),
            Tail::Trailers(fields) => {
                let put = |out: &mut _| block::put_fields(out, &fields);
                self.block(Kind::Trailers, id, false, usize::MAX, put);
            }
        }
    }

    fn put_data(&mut self, stream: StreamId, payload: BytesMut, end: bool) {
        let header = Header { kind: Kind::Data, end, stream, length: payload.len() };
        if payload.len() <= COPY_MAX {
            self.put(header, &payload);
        } else {
            self.put(header, &[]).push(payload);
        }
    }

    /// How much goes into the next frame: no more than there is room for, but for few bytes.
    fn piece_max(&self) -> usize {
        self.limits.frame_bytes.max(1).min(self.room.max(PIECE_MIN))
    }

    /// Puts a header, and what is `copied` of its payload, where all of that has its place. Returns that
    /// message.
    fn put(&mut self, header: Header, copied: &[u8]) -> &mut Outbox {
        let SendQueues { full, open, .. } = &mut **self.queues.get_or_insert_default();
        let size = header.size() + header.length;
        if open.len() + size > self.limits.message_bytes && !open.is_empty() {
            full.push_back(core::mem::take(open));
        }
        open.write(header.size() + copied.len(), |tail| {
            header.put(tail);
            tail.extend_short(copied);
        });
        self.room = self.room.saturating_sub(size);
        open
    }
}

/// Bytes of data that are not cut to fit the room.
const PIECE_MIN: usize = 4 * 1024;
