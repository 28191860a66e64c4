//! What goes to the peer: heads at once, bodies in turn, and what has become of them.

use super::StreamId;
use super::flow::Outgoing;
use super::frame::{self, Code, END_HEADERS, END_STREAM, Head, Kind, PAYLOAD_MAX};
use super::hpack::Encoder;
use crate::outbox::Outbox;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Buf as _;

/// The outgoing half of a connection.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) outbox: Outbox,
    /// Bytes that have gone to the socket.
    gone: u64,
    /// What lies in the outbox, oldest first.
    marks: VecDeque<Mark>,
    encoder: Encoder,
    /// The header block under way.
    block: Vec<u8>,
    /// Bytes that the peer takes on all streams together, and on a new one.
    pub(super) window: i64,
    pub(super) stream_window: i64,
    /// Streams that may have something to send.
    ready: BTreeSet<StreamId>,
    /// Whose turn it was.
    pub(super) turn: StreamId,
}

/// The end of a frame in the outbox of which somebody wants to hear.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    at: u64,
    pub(super) stream: StreamId,
    /// Bytes of the body in it.
    pub(super) taken: usize,
    /// Whether the stream's outgoing half ends with it.
    pub(super) last: bool,
}

impl Sender {
    pub(super) fn new() -> Self {
        Self {
            outbox: Outbox::new(),
            gone: 0,
            marks: VecDeque::new(),
            encoder: Encoder::new(),
            block: Vec::new(),
            window: WINDOW,
            stream_window: WINDOW,
            ready: BTreeSet::new(),
            turn: 0,
        }
    }

    /// Begins a head or a trailer section.
    pub(super) fn begin(&mut self) {
        self.block.clear();
        self.encoder.begin(&mut self.block);
    }

    /// Adds a field to it. The name may have capitals, which HTTP/2 does not.
    pub(super) fn field(&mut self, name: &[u8], value: &[u8]) {
        if name.iter().any(u8::is_ascii_uppercase) {
            self.encoder.field(&name.to_ascii_lowercase(), value, &mut self.block);
        } else {
            self.encoder.field(name, value, &mut self.block);
        }
    }

    /// Sends it, in as many frames as it takes.
    pub(super) fn put_block(&mut self, stream: StreamId, end: bool) {
        let mut kind = Kind::Headers;
        let mut flags = if end { END_STREAM } else { 0 };
        let mut parts = self.block.chunks(PAYLOAD_MAX).peekable();
        while let Some(part) = parts.next() {
            flags |= if parts.peek().is_none() { END_HEADERS } else { 0 };
            frame::put(&mut self.outbox, kind, flags, stream, part);
            (kind, flags) = (Kind::Continuation, 0);
        }
        self.mark(stream, 0, end);
        if self.block.capacity() > BLOCK_KEPT {
            self.block = Vec::new();
        }
    }

    /// Sends the next frame of a body, if it may: returns its length, and whether it was the stream's
    /// last.
    pub(super) fn put_data(
        &mut self,
        stream: StreamId,
        body: &mut Outgoing,
    ) -> Option<(usize, bool)> {
        let (len, last) = body.ready(self.window)?;
        let flags = if last { END_STREAM } else { 0 };
        Head { len, kind: Kind::Data, flags, stream }.put(&mut self.outbox, &[]);
        body.take(len, |piece| self.outbox.push(piece));
        self.window -= i64::try_from(len).unwrap_or(i64::MAX);
        self.mark(stream, len, last);
        Some((len, last))
    }

    pub(super) fn reset(&mut self, stream: StreamId, code: Code) {
        frame::put_reset(&mut self.outbox, stream, code);
    }

    /// A stream may have something to send.
    pub(super) fn wake(&mut self, stream: StreamId) {
        self.ready.insert(stream);
    }

    /// Whether a stream waits for its turn only.
    pub(super) fn is_ready(&self, stream: StreamId) -> bool {
        self.ready.contains(&stream)
    }

    /// Whether some of a stream's body waits for the socket.
    pub(super) fn holds(&self, stream: StreamId) -> bool {
        self.marks.iter().any(|mark| mark.stream == stream && mark.taken > 0)
    }

    /// A stream has nothing to send that could go now.
    pub(super) fn rest(&mut self, stream: StreamId) {
        self.ready.remove(&stream);
    }

    /// Whose turn it is to send: they take turns by their numbers.
    pub(super) fn next_turn(&self) -> Option<StreamId> {
        let behind = self.ready.range(self.turn.saturating_add(1)..).next();
        behind.or_else(|| self.ready.first()).copied()
    }

    /// The socket took so many bytes. Says whether it took any.
    pub(super) fn sent(&mut self, count: usize) -> bool {
        let count = count.min(self.outbox.len());
        self.outbox.advance(count);
        self.gone += u64::try_from(count).unwrap_or_default();
        count > 0
    }

    /// The next frame that has gone to the socket.
    pub(super) fn next_gone(&mut self) -> Option<Mark> {
        self.marks.pop_front_if(|mark| mark.at <= self.gone)
    }

    /// The streams of which frames may have gone, though the socket has yet to say so.
    pub(super) fn sealed(&self) -> BTreeSet<StreamId> {
        let until = self.gone + u64::try_from(self.outbox.committed()).unwrap_or_default();
        self.marks.iter().take_while(|mark| mark.at <= until).map(|mark| mark.stream).collect()
    }

    /// Forgets everything, and says how much that was.
    pub(super) fn clear(&mut self) -> usize {
        let lost = self.outbox.len();
        *self = Self::new();
        lost
    }

    /// Sets how many bytes the peer's tables take.
    pub(super) fn resize_table(&mut self, size: usize) {
        self.encoder.resize(size);
    }

    fn mark(&mut self, stream: StreamId, taken: usize, last: bool) {
        let at = self.gone + u64::try_from(self.outbox.len()).unwrap_or_default();
        self.marks.push_back(Mark { at, stream, taken, last });
    }
}

/// The window of connections and streams if nobody has said otherwise (RFC 9113, section 6.9.2).
pub(super) const WINDOW: i64 = 65_535;

/// What is kept for the next block is no more than usual ones need.
const BLOCK_KEPT: usize = 4096;
