//! The send path: batches frames into WebSocket messages and schedules queued data round-robin.

use super::frame::{Header, Kind};
use super::header_block;
use super::round_robin::RoundRobin;
use super::stream::{PendingEnd, Stream};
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
    messages_taken: u64,
    /// The connection's remaining write capacity, in bytes.
    write_capacity: usize,
    limits: Arc<Limits>,
}

#[derive(Debug, Default)]
struct SendQueues {
    /// The full messages waiting to be sent, oldest first.
    full_messages: VecDeque<Outbox>,
    /// The message to which new frames are appended.
    current_message: Outbox,
    /// The round-robin queue of streams with queued data. Empty while there is write capacity.
    round_robin: RoundRobin,
    /// The bytes that may still bypass the round-robin queue. Only the turn of a bulk transfer
    /// renews this allowance, which bounds the outbox and prevents starvation.
    bypass_bytes_remaining: usize,
    /// A buffer for encoding header blocks, whose length must be known before they are framed.
    scratch: Vec<u8>,
}

impl Sender {
    pub(super) const fn new(limits: Arc<Limits>) -> Self {
        Self { queues: None, messages_taken: 0, write_capacity: 0, limits }
    }

    pub(super) fn has_message(&self) -> bool {
        self.queues.as_ref().is_some_and(|queues| {
            !queues.full_messages.is_empty() || !queues.current_message.is_empty()
        })
    }

    pub(super) fn take_message(&mut self) -> Outbox {
        if !self.has_message() {
            return Outbox::new();
        }
        self.messages_taken += 1;
        let SendQueues { full_messages, current_message, .. } = self.queues();
        full_messages.pop_front().unwrap_or_else(|| core::mem::take(current_message))
    }

    /// Returns the index of the message that holds the most recent frame.
    pub(super) fn current_message_index(&self) -> u64 {
        self.messages_taken
            + self.queues.as_ref().map_or(0, |queues| varint::to_u64(queues.full_messages.len()))
    }

    /// Returns `true` if the message with this index has been handed to the WebSocket.
    pub(super) const fn was_message_taken(&self, message: u64) -> bool {
        message < self.messages_taken
    }

    /// Sends a frame with the given payload and no end flag.
    pub(super) fn send_frame(&mut self, kind: Kind, stream: StreamId, payload: &[u8]) {
        self.put_frame(Header { kind, end: false, stream, length: payload.len() }, payload);
    }

    /// Sends a frame whose payload `put` encodes, unless it exceeds `max` bytes. Returns whether
    /// the frame was sent.
    pub(super) fn send_header_block(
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
            self.put_frame(Header { kind, end, stream, length: scratch.len() }, &scratch);
        }
        self.queues().scratch = scratch;
        fits
    }

    /// Returns `true` if the trailers encode to at most `max` bytes.
    pub(super) fn trailers_fit(&mut self, fields: &Fields, max: usize) -> bool {
        let scratch = &mut self.queues().scratch;
        scratch.clear();
        header_block::put_fields(scratch, fields);
        scratch.len() <= max
    }

    /// Puts as much of a stream's data into DATA frames as the write capacity allows, and queues
    /// the rest.
    pub(super) fn send_data<T>(
        &mut self,
        id: StreamId,
        stream: &mut Stream<T>,
        mut bytes: BytesMut,
        end: bool,
    ) {
        if bytes.is_empty() {
            if end {
                self.send_end(id, stream, PendingEnd::End);
            }
            return;
        }
        if !stream.has_queued_data() {
            while self.write_capacity > 0 && !bytes.is_empty() {
                let piece = split_front(&mut bytes, self.max_chunk_len());
                self.put_data(id, piece, end && bytes.is_empty());
            }
            if bytes.is_empty() {
                return;
            }
            let queues = self.queues();
            if !queues.round_robin.is_empty()
                && let Some(left) =
                    queues.bypass_bytes_remaining.checked_sub(bytes.len() + FRAMING_BYTES)
            {
                queues.bypass_bytes_remaining = left;
                return self.put_data(id, bytes, end);
            }
            queues.round_robin.push(&stream.group, id);
        }
        stream.send_queue.push(bytes);
        if end {
            stream.pending_end = PendingEnd::End;
        }
    }

    /// Ends a stream's outbound direction after its queued data.
    pub(super) fn send_end<T>(&mut self, id: StreamId, stream: &mut Stream<T>, tail: PendingEnd) {
        stream.pending_end = tail;
        if !stream.has_queued_data() {
            self.put_end(id, stream);
        }
    }

    /// Sets the connection's write capacity. The caller must then serve the streams that
    /// [`next_ready_stream`](Self::next_ready_stream) returns.
    pub(super) fn set_write_capacity(&mut self, capacity: usize) {
        self.write_capacity = capacity.saturating_sub(self.pending_bytes());
    }

    /// Returns the number of bytes that are framed but not yet handed to the WebSocket.
    pub(super) fn pending_bytes(&self) -> usize {
        let Some(queues) = &self.queues else { return 0 };
        queues.full_messages.iter().map(Outbox::len).sum::<usize>() + queues.current_message.len()
    }

    /// Returns `true` if several streams have queued data.
    pub(super) fn is_contended(&self) -> bool {
        self.queues.as_ref().is_some_and(|queues| queues.round_robin.has_multiple_streams())
    }

    /// Iterates over the streams that have queued data.
    pub(super) fn queued_streams(&self) -> impl Iterator<Item = StreamId> {
        self.queues.iter().flat_map(|queues| queues.round_robin.streams())
    }

    /// Returns the next stream in round-robin order, or `None` if there is no write capacity.
    pub(super) fn next_ready_stream(&mut self) -> Option<StreamId> {
        if self.write_capacity == 0 { None } else { self.queues.as_mut()?.round_robin.pop() }
    }

    /// Sends one chunk of a stream's queued data as a DATA frame. After the last chunk, also sends
    /// any pending end of stream or trailers.
    pub(super) fn send_chunk<T>(&mut self, id: StreamId, stream: &mut Stream<T>) {
        let Some(piece) = stream.send_queue.take_up_to(self.max_chunk_len()) else { return };
        let last = !stream.has_queued_data();
        let ends = last && matches!(stream.pending_end, PendingEnd::End);
        if piece.len() >= CHUNK_MIN {
            self.queues().bypass_bytes_remaining = CHUNK_MIN;
        }
        self.put_data(id, piece, ends);
        if ends {
            stream.pending_end = PendingEnd::None;
        } else if last {
            self.put_end(id, stream);
        } else {
            self.queues().round_robin.push(&stream.group, id);
        }
    }

    /// Takes a removed stream out of the round-robin queue.
    pub(super) fn remove_stream<T>(&mut self, id: StreamId, stream: &Stream<T>) {
        if stream.has_queued_data() {
            self.queues().round_robin.remove(&stream.group, id);
        }
    }

    /// Discards all unsent messages and the round-robin queue.
    pub(super) fn clear(&mut self) {
        self.queues = None;
    }

    /// Frees the send queues if they are empty.
    pub(super) fn shrink(&mut self) {
        if !self.has_message() {
            self.queues.take_if(|queues| queues.round_robin.is_empty());
        }
    }

    fn queues(&mut self) -> &mut SendQueues {
        self.queues.get_or_insert_default()
    }

    fn put_end<T>(&mut self, id: StreamId, stream: &mut Stream<T>) {
        match core::mem::replace(&mut stream.pending_end, PendingEnd::None) {
            PendingEnd::None => {}
            PendingEnd::End => self.send_frame(Kind::End, id, &[]),
            PendingEnd::Trailers(fields) => {
                let put = |out: &mut _| header_block::put_fields(out, &fields);
                self.send_header_block(Kind::Trailers, id, false, usize::MAX, put);
            }
        }
    }

    fn put_data(&mut self, stream: StreamId, payload: BytesMut, end: bool) {
        let header = Header { kind: Kind::Data, end, stream, length: payload.len() };
        if payload.len() <= COPY_MAX {
            self.put_frame(header, &payload);
        } else {
            self.put_frame(header, &[]).push(payload);
        }
    }

    /// Returns the payload limit of the next DATA frame: the write capacity, but at least
    /// `CHUNK_MIN` and at most `frame_bytes`.
    fn max_chunk_len(&self) -> usize {
        self.limits.frame_bytes.max(1).min(self.write_capacity.max(CHUNK_MIN))
    }

    /// Appends a frame header and the payload bytes in `copied` to the current WebSocket message.
    /// Starts a new message first if the whole frame would not fit. Returns the message, so that
    /// the caller can append any remaining payload.
    fn put_frame(&mut self, header: Header, copied: &[u8]) -> &mut Outbox {
        let SendQueues { full_messages, current_message, .. } =
            &mut **self.queues.get_or_insert_default();
        let size = header.encoded_len() + header.length;
        if current_message.len() + size > self.limits.message_bytes && !current_message.is_empty() {
            full_messages.push_back(core::mem::take(current_message));
        }
        current_message.write(header.encoded_len() + copied.len(), |tail| {
            header.put(tail);
            tail.extend_from_slice(copied);
        });
        self.write_capacity = self.write_capacity.saturating_sub(size);
        current_message
    }
}

/// The smallest size to which DATA frames are split to fit the write capacity.
const CHUNK_MIN: usize = 4 * 1024;
/// The approximate size of the RPC and WebSocket headers of a small DATA frame.
const FRAMING_BYTES: usize = 16;
