//! Reads what nodes and agents send on tunnels and links, as a packet capture with the keys would.
//!
//! The tap reads a send buffer as soon as the state machine has written to it, so it also sees a
//! call that a dead connection never transmits. It shares no code with Pico's parsers.

use super::SocketId;
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::OpCode;

/// What all nodes and agents have sent so far.
#[derive(Debug, Default)]
pub struct Capture {
    /// The agents' requests for a tunnel, by the requesting socket.
    pub registrations: BTreeMap<SocketId, Registration>,
    /// The first HTTP response on each socket of a node, oldest first.
    pub responses: Vec<FirstResponse>,
    /// The calls, oldest first.
    pub calls: Vec<Call>,
    /// The indexes in `calls` for each request of the load, by the request's ID.
    pub calls_by_request: BTreeMap<u64, Vec<usize>>,
    /// When each socket sent a DRAIN frame.
    pub drains: BTreeMap<SocketId, Instant>,
}

/// A request for a tunnel.
#[derive(Debug)]
pub struct Registration {
    /// The endpoint ID.
    pub endpoint: String,
    /// Whether the request is for a shortcut.
    pub is_shortcut: bool,
}

/// The first response on a socket.
#[derive(Clone, Copy, Debug)]
pub struct FirstResponse {
    /// When the response was sent.
    pub at: Instant,
    /// The socket that sent the response.
    pub socket: SocketId,
    /// The status code.
    pub status: u16,
}

/// A REQUEST frame: one hop of one attempt to deliver a request, TCP connection or UDP flow.
#[derive(Debug)]
pub struct Call {
    /// When the frame was written.
    pub at: Instant,
    /// The node's end of the tunnel or link.
    pub socket: SocketId,
    /// The ID, if the call is for an HTTP request of the load.
    pub request: Option<u64>,
    /// The endpoint ID, if the call is on a link.
    pub endpoint: Option<String>,
}

/// The taps on the connections of one state machine.
#[derive(Debug, Default)]
pub(super) struct Taps {
    /// The state of each connection that has been written to, or `None` if it is of no interest.
    conns: BTreeMap<ConnId, Option<Tap>>,
    /// The connections whose send buffer may grow without another `Action::Write`.
    unsent: BTreeSet<ConnId>,
}

/// Decodes one direction of a connection: an HTTP head, then RPC frames in WebSocket frames.
#[derive(Debug, Default)]
struct Tap {
    /// The number of bytes at the start of the send buffer that have been decoded.
    decoded: usize,
    is_upgraded: bool,
    /// The start of the HTTP head, or of the next WebSocket frame header.
    header: Vec<u8>,
    /// The number of bytes that remain of the WebSocket frame.
    remaining: usize,
    is_data: bool,
    /// The masking key, rotated so that its first byte applies to the next byte.
    mask: [u8; 4],
    /// The start of the next RPC frame.
    frame: Vec<u8>,
    /// The number of bytes that remain of an RPC frame that is skipped.
    skipped: usize,
}

/// Where and when a tap has read some bytes, and where it records them.
pub(super) struct Recorder<'a> {
    pub(super) capture: &'a mut Capture,
    pub(super) socket: SocketId,
    pub(super) now: Instant,
}

impl Taps {
    /// Decodes the new bytes of a send buffer, of which the socket has just accepted `sent` bytes.
    pub(super) fn read(&mut self, outbox: Option<&Outbox>, sent: usize, mut to: Recorder<'_>) {
        let conn = to.socket.1;
        let slot = self.conns.entry(conn).or_insert_with(|| Some(Tap::default()));
        let Some(tap) = slot else { return };
        match outbox {
            Some(outbox) if tap.read(outbox, &mut to) => tap.decoded -= sent,
            _ => *slot = None,
        }
        if slot.as_ref().is_some_and(|tap| tap.decoded > 0) {
            self.unsent.insert(conn);
        } else {
            self.unsent.remove(&conn);
        }
    }

    /// Returns the connections that had unsent bytes when they were last read.
    pub(super) fn unsent(&self) -> Vec<ConnId> {
        self.unsent.iter().copied().collect()
    }

    pub(super) fn close(&mut self, conn: ConnId) {
        self.conns.remove(&conn);
        self.unsent.remove(&conn);
    }
}

impl Tap {
    /// Decodes the new bytes. Returns whether the connection can still carry calls.
    fn read(&mut self, outbox: &Outbox, to: &mut Recorder<'_>) -> bool {
        // A state machine discards its send buffer only when it gives up the connection.
        if outbox.len() < self.decoded {
            return false;
        }
        let mut old = core::mem::replace(&mut self.decoded, outbox.len());
        for piece in outbox.pieces() {
            let mut new = &piece[old.min(piece.len())..];
            old = old.saturating_sub(piece.len());
            while let [byte, rest @ ..] = new {
                if self.remaining > 0 {
                    let (payload, rest) = new.split_at(self.remaining.min(new.len()));
                    self.read_payload(payload, to);
                    new = rest;
                    continue;
                }
                self.header.push(*byte);
                new = rest;
                if self.is_upgraded {
                    self.read_frame_header();
                } else if !self.read_head(to) {
                    return false;
                }
            }
        }
        true
    }

    /// Records the HTTP head if it is complete. Returns whether it can open a tunnel or link.
    fn read_head(&mut self, to: &mut Recorder<'_>) -> bool {
        if self.header.len() == RESPONSE.len() {
            return self.header == RESPONSE || self.header == REQUEST;
        }
        if !self.header.ends_with(b"\r\n\r\n") {
            return true;
        }
        let head = String::from_utf8_lossy(&self.header).to_ascii_lowercase();
        let second_word = head.split(' ').nth(1).unwrap_or_default();
        if let Ok(status) = second_word.parse() {
            to.capture.responses.push(FirstResponse { at: to.now, socket: to.socket, status });
        } else if let Some(path) = second_word.strip_prefix("/pico/v1/listener/") {
            let endpoint = path.split('/').next().unwrap_or_default().to_owned();
            let is_shortcut = head.contains("\r\nx-pico-shortcut:");
            to.capture.registrations.insert(to.socket, Registration { endpoint, is_shortcut });
        }
        self.is_upgraded = head.contains("\r\nsec-websocket-protocol: pico.rpc.v1\r\n");
        self.header.clear();
        self.is_upgraded
    }

    fn read_frame_header(&mut self) {
        let parsed = FrameHeader::parse(&mut Cursor::new(&self.header));
        let Some((header, len)) = parsed.expect("Pico sends valid WebSocket frames") else {
            return;
        };
        self.remaining = usize::try_from(len).expect("the frame fits in memory");
        self.is_data = matches!(header.opcode, OpCode::Data(_));
        self.mask = header.mask.unwrap_or_default();
        self.header.clear();
    }

    fn read_payload(&mut self, mut payload: &[u8], to: &mut Recorder<'_>) {
        self.remaining -= payload.len();
        while self.is_data && !payload.is_empty() {
            let mut count = self.skipped.min(payload.len());
            self.skipped -= count;
            if count == 0 {
                count = 1;
                self.frame.push(payload[0] ^ self.mask[0]);
                self.read_rpc_frame(to);
            }
            self.mask.rotate_left(count % 4);
            payload = &payload[count..];
        }
    }

    /// Records the RPC frame if it is complete, or skips its payload (`spec/rpc.md`).
    fn read_rpc_frame(&mut self, to: &mut Recorder<'_>) {
        let [kind, _flags, rest @ ..] = &self.frame[..] else { return };
        let Some((len, payload)) = number(rest).and_then(|(_stream, rest)| number(rest)) else {
            return;
        };
        match *kind {
            REQUEST_FRAME if payload.len() < len => return,
            REQUEST_FRAME => to.record_call(payload),
            DRAIN_FRAME => _ = to.capture.drains.entry(to.socket).or_insert(to.now),
            _ => self.skipped = len,
        }
        self.frame.clear();
    }
}

impl Recorder<'_> {
    fn record_call(&mut self, block: &[u8]) {
        let (_method, rest) = name(block).expect("a request has a method");
        let (target, mut fields) = text(rest).expect("a request has a target");
        let id = target.strip_prefix("/r/").and_then(|rest| rest.split('?').next());
        let request = id.and_then(|id| id.parse().ok());
        let mut endpoint = None;
        while let Some((code, rest)) = name(fields) {
            let (value, rest) = text(rest).expect("a field has a value");
            if code & !CANONICAL == ENDPOINT_FIELD {
                // The routing key of a TCP or UDP endpoint has a prefix that ends with a tilde.
                endpoint = value.rsplit('~').next().map(str::to_owned);
            }
            fields = rest;
        }
        let calls = &mut self.capture.calls;
        if let Some(id) = request {
            self.capture.calls_by_request.entry(id).or_default().push(calls.len());
        }
        calls.push(Call { at: self.now, socket: self.socket, request, endpoint });
    }
}

/// Parses a method or a field name, and returns its code, or 0 for a literal.
fn name(bytes: &[u8]) -> Option<(u8, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => Some((0, text(rest)?.1)),
        (code, rest) => Some((*code, rest)),
    }
}

fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = number(bytes)?;
    let (text, rest) = rest.split_at_checked(len)?;
    Some((str::from_utf8(text).unwrap_or_default(), rest))
}

/// Parses a variable-length integer, and returns it with the remaining input.
fn number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let first = *bytes.first()?;
    let (raw, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    let start = usize::from(first & 0x3f);
    Some((raw[1..].iter().fold(start, |all, byte| (all << 8) | usize::from(*byte)), rest))
}

/// The first bytes of the heads that are of interest. Both have the same length.
const REQUEST: &[u8] = b"GET /pico";
const RESPONSE: &[u8] = b"HTTP/1.1 ";
const REQUEST_FRAME: u8 = 0x01;
const DRAIN_FRAME: u8 = 0x0a;
/// The code of `x-pico-endpoint` in the static table.
const ENDPOINT_FIELD: u8 = 24;
/// The bit of a code that selects the canonical spelling.
const CANONICAL: u8 = 0x80;
