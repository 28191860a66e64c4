//! A test client that can send arbitrary frames to the server state machine.

use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::http2::StreamId;
use crate::protocols::http2::frame::{
    self, END_HEADERS, END_STREAM, ErrorCode, FrameHeader, HEADER_BYTES, Kind,
};
use crate::protocols::http2::hpack::{Decoder, Encoder};
use crate::protocols::http2::server::{Action, Input, Machine};
use http::{Method, StatusCode};

pub(super) type List<'a> = &'a [(&'a str, &'a str)];

pub(super) const GET: List<'static> =
    &[(":method", "GET"), (":scheme", "http"), (":authority", "a"), (":path", "/")];
pub(super) const POST: List<'static> =
    &[(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", "/")];

pub(super) struct Rig {
    pub(super) machine: Machine,
    pub(super) now: Instant,
    encoder: Encoder,
    decoder: Decoder,
}

/// A frame that the test received from the state machine.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Frame {
    pub(super) kind: Kind,
    pub(super) flags: u8,
    pub(super) stream: StreamId,
    pub(super) payload: Vec<u8>,
}

impl Rig {
    /// Creates a server and a test client that have exchanged their connection prefaces.
    pub(super) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(super) fn with(limits: Limits) -> Self {
        let mut rig = Self::fresh(limits);
        rig.feed(crate::protocols::http2::PREFACE);
        rig.send(Kind::Settings, 0, 0, &[]);
        rig.frames();
        rig
    }

    /// Creates a server and a test client that has not sent anything yet.
    pub(super) fn fresh(limits: Limits) -> Self {
        let now = Instant::ZERO + Duration::from_secs(1);
        let machine = Machine::new(now, Arc::new(limits), Seed::from_u64(1));
        Self { machine, now, encoder: Encoder::default(), decoder: Decoder::default() }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.input(Input::Received(BytesMut::from(bytes)));
    }

    pub(super) fn send(&mut self, kind: Kind, flags: u8, stream: StreamId, payload: &[u8]) {
        let bytes = wire(kind, flags, stream, payload);
        self.feed(&bytes);
    }

    /// Sends a HEADERS frame with a head or trailers.
    pub(super) fn head(&mut self, stream: StreamId, list: List<'_>, end: bool) {
        let block = self.block(list);
        let end = if end { END_STREAM } else { 0 };
        self.send(Kind::Headers, END_HEADERS | end, stream, &block);
    }

    pub(super) fn block(&mut self, list: List<'_>) -> Vec<u8> {
        let mut block = Vec::new();
        self.encoder.begin_block(&mut block);
        for (name, value) in list {
            self.encoder.encode_field(name.as_bytes(), value.as_bytes(), &mut block);
        }
        block
    }

    pub(super) fn data(&mut self, stream: StreamId, bytes: &[u8], end: bool) {
        self.send(Kind::Data, if end { END_STREAM } else { 0 }, stream, bytes);
    }

    pub(super) fn input(&mut self, input: Input) {
        self.machine.handle(self.now, input);
    }

    pub(super) fn respond(&mut self, stream: StreamId, status: u16, list: List<'_>, end: bool) {
        let head = ResponseHead::new(StatusCode::from_u16(status).unwrap(), b"", fields(list));
        self.input(Input::Respond { stream, head, end });
    }

    pub(super) fn body(&mut self, stream: StreamId, bytes: &[u8], end: bool) {
        self.input(Input::Data { stream, bytes: BytesMut::from(bytes), end });
    }

    pub(super) fn wait(&mut self, span: Duration) {
        self.now = self.now + span;
        self.machine.tick(self.now);
    }

    pub(super) fn actions(&mut self) -> Vec<Action> {
        core::iter::from_fn(|| self.machine.poll()).collect()
    }

    /// Drains the server's outbox and returns its frames.
    pub(super) fn frames(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        loop {
            let bytes: Vec<u8> = self.machine.outbox().pieces().flatten().copied().collect();
            if bytes.is_empty() {
                return frames;
            }
            self.input(Input::Sent(bytes.len()));
            let mut rest = &bytes[..];
            while let Some(FrameHeader { len, kind, flags, stream }) = FrameHeader::parse(rest) {
                let payload = rest[HEADER_BYTES..HEADER_BYTES + len].to_vec();
                rest = &rest[HEADER_BYTES + len..];
                frames.push(Frame { kind, flags, stream, payload });
            }
            assert!(rest.is_empty(), "the outbox holds only complete frames");
        }
    }

    /// Decodes the fields of a received HEADERS frame.
    pub(super) fn read(&mut self, frame: &Frame) -> Vec<(String, String)> {
        assert_eq!(frame.kind, Kind::Headers);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut list = Vec::new();
        let show = |name: &[u8], value: &[u8]| list.push((text(name), text(value)));
        self.decoder.decode(&frame.payload, show).expect("header block is valid");
        list
    }

    /// Drains the server's outbox and returns the type, stream and error code of each `RST_STREAM`
    /// and GOAWAY.
    pub(super) fn ended(&mut self) -> Vec<(Kind, StreamId, u32)> {
        let frames = self.frames();
        let ends = frames.iter().filter(|frame| [Kind::Reset, Kind::GoAway].contains(&frame.kind));
        let code = |frame: &Frame| frame::read_u31(&frame.payload[frame.payload.len() - 4..]);
        ends.map(|frame| (frame.kind, frame.stream, code(frame))).collect()
    }
}

pub(super) fn wire(kind: Kind, flags: u8, stream: StreamId, payload: &[u8]) -> Vec<u8> {
    let mut out = Outbox::new();
    frame::put(&mut out, kind, flags, stream, payload);
    out.pieces().flatten().copied().collect()
}

pub(super) fn fields(list: List<'_>) -> Fields {
    let mut fields = Fields::new();
    for (name, value) in list {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    fields
}

pub(super) fn request(method: &str, target: &str, list: List<'_>) -> RequestHead {
    let method = Method::from_bytes(method.as_bytes()).expect("method is valid");
    RequestHead::new(method, target.as_bytes(), fields(list))
}

pub(super) fn reset(stream: StreamId, code: ErrorCode) -> (Kind, StreamId, u32) {
    (Kind::Reset, stream, code.to_u32())
}

pub(super) fn goaway(code: ErrorCode) -> (Kind, StreamId, u32) {
    (Kind::GoAway, 0, code.to_u32())
}
