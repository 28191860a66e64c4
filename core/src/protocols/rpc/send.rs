//! The send path: batches frames into WebSocket messages and schedules queued data round-robin.

use super::block;
use super::frame::{Header, Kind};
use super::stream::{Stream, Tail};
use super::turns::Turns;
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::outbox::{COPY_MAX, Outbox, split_front};
use crate::basics::prelude::*;
use crate::basics::varint;
use crate::protocols::head::Fields;

/// The sending half of a tunnel.
///
/// Header blocks and control frames are framed immediately. Data is framed while the connection has
/// write capacity. Otherwise it is queued per stream, and streams are served round-robin.
///
/// Small amounts of data from streams with an empty queue bypass bulk transfers, like the sparse
/// flows of RFC 8290.
#[derive(Debug)]
pub(super) struct Sender {
    /// The send queues, or `None` while the tunnel is idle.
    queues: Option<Box<SendQueues>>,
    /// The number of messages handed to the WebSocket, which is also the index of the next message.
    taken: u64,
    /// The connection's remaining write capacity, in bytes.
    write_capacity: usize,
    limits: Arc<Limits>,
}

#[derive(Debug, Default)]
struct SendQueues {
    /// The full messages waiting to be sent, oldest first.
    full: VecDeque<Outbox>,
    /// The message to which new frames are appended.
    open: Outbox,
    /// The round-robin queue of streams with queued data. Empty while there is write capacity.
    turns: Turns,
    /// The bytes that may still bypass the round-robin queue. Only the turn of a bulk transfer
    /// renews this allowance, which bounds the outbox and prevents starvation.
    bypass: usize,
    /// A buffer for encoding header blocks, whose length must be known before they are framed.
    scratch: Vec<u8>,
}

impl Sender {
    pub(super) const fn new(limits: Arc<Limits>) -> Self {
        Self { queues: None, taken: 0, write_capacity: 0, limits }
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

    /// Returns the index of the message that holds the most recent frame.
    pub(super) fn message(&self) -> u64 {
        self.taken + self.queues.as_ref().map_or(0, |queues| varint::wide(queues.full.len()))
    }

    /// Returns `true` if the message with this index has been handed to the WebSocket.
    pub(super) const fn was_taken(&self, message: u64) -> bool {
        message < self.taken
    }

    /// Sends a frame with the given payload and no end flag.
    pub(super) fn frame(&mut self, kind: Kind, stream: StreamId, payload: &[u8]) {
        self.put(Header { kind, end: false, stream, length: payload.len() }, payload);
    }

    /// Sends a frame whose payload `put` encodes, unless it exceeds `max` bytes. Returns whether
    /// the frame was sent.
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

    /// Returns `true` if the trailers encode to at most `max` bytes.
    pub(super) fn fits(&mut self, fields: &Fields, max: usize) -> bool {
        let scratch = &mut self.queues().scratch;
        scratch.clear();
        block::put_fields(scratch, fields);
        scratch.len() <= max
    }

    /// Puts as much of a stream's data into DATA frames as the write capacity allows, and queues
    /// the rest.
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
        if !stream.has_queued_data() {
            while self.write_capacity > 0 && !bytes.is_empty() {
                let piece = split_front(&mut bytes, self.piece_max());
                self.put_data(id, piece, end && bytes.is_empty());
            }
            if bytes.is_empty() {
                return;
            }
            let queues = self.queues();
            if !queues.turns.is_empty()
                && let Some(left) = queues.bypass.checked_sub(bytes.len() + FRAMING_BYTES)
            {
                queues.bypass = left;
                return self.put_data(id, bytes, end);
            }
            queues.turns.push(&stream.group, id);
        }
        stream.queue.push(bytes);
        if end {
            stream.tail = Tail::End;
        }
    }

    /// Ends a stream's outbound direction after its queued data.
    pub(super) fn tail<T>(&mut self, id: StreamId, stream: &mut Stream<T>, tail: Tail) {
        stream.tail = tail;
        if !stream.has_queued_data() {
            self.put_tail(id, stream);
        }
    }

    /// Sets the connection's write capacity. The caller must then serve the streams that
    /// [`next_turn`](Self::next_turn) returns.
    pub(super) fn set_write_capacity(&mut self, capacity: usize) {
        self.write_capacity = capacity.saturating_sub(self.pending());
    }

    /// Returns the number of bytes that are framed but not yet handed to the WebSocket.
    pub(super) fn pending(&self) -> usize {
        let Some(queues) = &self.queues else { return 0 };
        queues.full.iter().map(Outbox::len).sum::<usize>() + queues.open.len()
    }

    /// Returns `true` if several streams have queued data.
    pub(super) fn is_contended(&self) -> bool {
        self.queues.as_ref().is_some_and(|queues| queues.turns.has_several())
    }

    /// Returns the next stream in round-robin order, or `None` if there is no write capacity.
    pub(super) fn next_turn(&mut self) -> Option<StreamId> {
        if self.write_capacity == 0 { None } else { self.queues.as_mut()?.turns.pop() }
    }

    /// Sends one chunk of a stream's queued data as a DATA frame. After the last chunk, also sends
    /// any pending end of stream or trailers.
    pub(super) fn turn<T>(&mut self, id: StreamId, stream: &mut Stream<T>) {
        let Some(piece) = stream.queue.take_up_to(self.piece_max()) else { return };
        let last = !stream.has_queued_data();
        let ends = last && matches!(stream.tail, Tail::End);
        if piece.len() >= PIECE_MIN {
            self.queues().bypass = PIECE_MIN;
        }
        self.put_data(id, piece, ends);
        if ends {
            stream.tail = Tail::None;
        } else if last {
            self.put_tail(id, stream);
        } else {
            self.queues().turns.push(&stream.group, id);
        }
    }

    /// Takes a removed stream out of the round-robin queue.
    pub(super) fn forget<T>(&mut self, id: StreamId, stream: &Stream<T>) {
        if stream.has_queued_data() {
            self.queues().turns.remove(&stream.group, id);
        }
    }

    /// Discards all unsent messages and the round-robin queue.
    pub(super) fn clear(&mut self) {
        self.queues = None;
    }

    /// Frees the send queues if they are empty.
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

    /// Returns the payload limit of the next DATA frame: the write capacity, but at least
    /// `PIECE_MIN` and at most `frame_bytes`.
    fn piece_max(&self) -> usize {
        self.limits.frame_bytes.max(1).min(self.write_capacity.max(PIECE_MIN))
    }

    /// Appends a frame header and the payload bytes in `copied` to the current WebSocket message.
    /// Starts a new message first if the whole frame would not fit. Returns the message, so that
    /// the caller can append any remaining payload.
    fn put(&mut self, header: Header, copied: &[u8]) -> &mut Outbox {
        let SendQueues { full, open, .. } = &mut **self.queues.get_or_insert_default();
        let size = header.size() + header.length;
        if open.len() + size > self.limits.message_bytes && !open.is_empty() {
            full.push_back(core::mem::take(open));
        }
        open.write(header.size() + copied.len(), |tail| {
            header.put(tail);
            tail.extend_from_slice(copied);
        });
        self.write_capacity = self.write_capacity.saturating_sub(size);
        open
    }
}

/// The smallest size to which DATA frames are split to fit the write capacity.
const PIECE_MIN: usize = 4 * 1024;
/// The approximate size of the RPC and WebSocket headers of a small DATA frame.
const FRAMING_BYTES: usize = 16;
