//! Sending of HTTP/2 frames. Header blocks are written immediately, and bodies are scheduled
//! round-robin.

use super::StreamId;
use super::flow::OutgoingBody;
use super::frame::{self, END_HEADERS, END_STREAM, FrameHeader, Kind, PAYLOAD_MAX};
use super::hpack::Encoder;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use bytes::Buf as _;

/// The sending half of an HTTP/2 connection.
#[derive(Default, Debug)]
pub(super) struct Sender {
    pub(super) outbox: Outbox,
    /// The total number of bytes that the socket has accepted.
    bytes_sent: u64,
    /// Markers for the stream frames in the outbox, oldest first.
    frame_markers: VecDeque<FrameMarker>,
    encoder: Encoder,
    /// The header block that is being encoded.
    header_block: Vec<u8>,
    /// The connection's send window: the number of bytes that the peer accepts across all streams.
    pub(super) window: i64,
    /// The largest value that the send window has had, which estimates its full size.
    pub(super) peak_window: i64,
    /// The initial send window of a new stream.
    pub(super) initial_stream_window: i64,
    /// The streams that may have data to send.
    ready_streams: BTreeSet<StreamId>,
    /// The stream that sent most recently, which is the position of the round-robin scheduler.
    pub(super) last_scheduled: StreamId,
}

/// Marks the end of a frame in the outbox, so that its stream can be updated once the socket
/// accepts the frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameMarker {
    end_offset: u64,
    pub(super) stream: StreamId,
    /// The number of body bytes in the frame.
    pub(super) body_bytes: usize,
    /// Whether the frame ends the outgoing side of the stream.
    pub(super) ends_stream: bool,
}

impl Sender {
    pub(super) fn new() -> Self {
        Self {
            window: INITIAL_WINDOW,
            peak_window: INITIAL_WINDOW,
            initial_stream_window: INITIAL_WINDOW,
            ..Self::default()
        }
    }

    /// Starts a header block for a head or trailer section.
    pub(super) fn begin_header_block(&mut self) {
        self.header_block.clear();
        self.encoder.begin_block(&mut self.header_block);
    }

    /// Adds a field to the header block. Converts the name to lowercase and removes whitespace
    /// around the value, as HTTP/2 requires.
    pub(super) fn encode_field(&mut self, name: &[u8], value: &[u8]) {
        let value = value.trim_ascii();
        if name.iter().any(u8::is_ascii_uppercase) {
            self.encoder.encode_field(&name.to_ascii_lowercase(), value, &mut self.header_block);
        } else {
            self.encoder.encode_field(name, value, &mut self.header_block);
        }
    }

    /// Writes the header block as a HEADERS frame and as many CONTINUATION frames as needed.
    pub(super) fn put_header_block(&mut self, stream: StreamId, end: bool) {
        let mut kind = Kind::Headers;
        let mut flags = if end { END_STREAM } else { 0 };
        let mut parts = self.header_block.chunks(PAYLOAD_MAX).peekable();
        while let Some(part) = parts.next() {
            flags |= if parts.peek().is_none() { END_HEADERS } else { 0 };
            frame::put(&mut self.outbox, kind, flags, stream, part);
            kind = Kind::Continuation;
            flags = 0;
        }
        self.push_marker(stream, 0, end);
        if self.header_block.capacity() > BLOCK_CAPACITY_MAX {
            self.header_block = Vec::new();
        }
    }

    /// Writes a body's next DATA frame if flow control allows. Returns the frame's length and
    /// whether it ends the stream.
    pub(super) fn put_data(
        &mut self,
        stream: StreamId,
        body: &mut OutgoingBody,
    ) -> Option<(usize, bool)> {
        let (len, last) = body.next_frame_len(self.window)?;
        let flags = if last { END_STREAM } else { 0 };
        FrameHeader { len, kind: Kind::Data, flags, stream }.put(&mut self.outbox, &[]);
        body.take_data(len, |piece| self.outbox.push(piece));
        self.window -= i64::try_from(len).unwrap_or(i64::MAX);
        self.push_marker(stream, len, last);
        Some((len, last))
    }

    /// Marks a stream as ready to send.
    pub(super) fn mark_ready(&mut self, stream: StreamId) {
        self.ready_streams.insert(stream);
    }

    /// Returns whether a stream is ready to send and only waiting for the scheduler.
    pub(super) fn is_ready(&self, stream: StreamId) -> bool {
        self.ready_streams.contains(&stream)
    }

    /// Removes a stream that cannot send now from the ready set.
    pub(super) fn mark_blocked(&mut self, stream: StreamId) {
        self.ready_streams.remove(&stream);
    }

    /// Returns the next stream to send, round-robin in order of stream ID.
    pub(super) fn next_ready_stream(&self) -> Option<StreamId> {
        let behind = self.ready_streams.range(self.last_scheduled.saturating_add(1)..).next();
        behind.or_else(|| self.ready_streams.first()).copied()
    }

    /// Removes `count` bytes that the socket has accepted from the outbox. Returns whether any
    /// bytes were removed.
    pub(super) fn on_sent(&mut self, count: usize) -> bool {
        let count = count.min(self.outbox.len());
        self.outbox.advance(count);
        self.bytes_sent += u64::try_from(count).unwrap_or_default();
        count > 0
    }

    /// Removes and returns the marker of the next frame that the socket has accepted completely.
    pub(super) fn pop_sent_frame(&mut self) -> Option<FrameMarker> {
        self.frame_markers.pop_front_if(|mark| mark.end_offset <= self.bytes_sent)
    }

    /// Returns the streams with frames that the driver has committed to writing. Those frames may
    /// already have been sent, although the driver has not reported it yet.
    pub(super) fn committed_streams(&self) -> BTreeSet<StreamId> {
        let until = self.bytes_sent + u64::try_from(self.outbox.committed()).unwrap_or_default();
        self.frame_markers
            .iter()
            .take_while(|mark| mark.end_offset <= until)
            .map(|mark| mark.stream)
            .collect()
    }

    /// Resets the sender and returns the number of unsent bytes that were discarded.
    pub(super) fn clear(&mut self) -> usize {
        let lost = self.outbox.len();
        *self = Self::new();
        lost
    }

    /// Applies the peer's limit on the size of the HPACK dynamic table.
    pub(super) fn resize_table(&mut self, size: usize) {
        self.encoder.resize_table(size);
    }

    fn push_marker(&mut self, stream: StreamId, body_bytes: usize, ends_stream: bool) {
        let end_offset = self.bytes_sent + u64::try_from(self.outbox.len()).unwrap_or_default();
        self.frame_markers.push_back(FrameMarker { end_offset, stream, body_bytes, ends_stream });
    }
}

/// The initial flow-control window of connections and streams (RFC 9113, section 6.9.2).
pub(super) const INITIAL_WINDOW: i64 = 65_535;

/// The header block buffer is deallocated after use if its capacity exceeds this size.
const BLOCK_CAPACITY_MAX: usize = 4096;
