//! The ways in to a TCP endpoint, as a client sees them: what it sends first, and how the bytes of
//! the connection are framed.

use super::TcpOutcome;
use crate::case::TcpWay;
use pico_core::Outbox;
use pico_core::internal::postgres::SSL_REQUEST;

/// The framing of one connection.
#[derive(Debug, Default)]
pub(super) struct Framing {
    /// The way in, or `None` at a service.
    pub(super) way: Option<TcpWay>,
    /// The status of the node's HTTP response.
    pub(super) status: Option<u16>,
    /// Whether a WebSocket has sent `eof`.
    pub(super) sent_eof: bool,
    /// Whether a WebSocket has received the Close frame of a clean end.
    pub(super) got_close: bool,
    /// An incomplete response head or frame.
    buffer: Vec<u8>,
}

impl Framing {
    pub(super) fn new(way: TcpWay) -> Self {
        Self { way: Some(way), ..Self::default() }
    }

    pub(super) fn is_websocket(&self) -> bool {
        self.way == Some(TcpWay::Websocket)
    }

    /// Returns the data in `bytes`, and whether the peer's direction has ended.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<(Vec<u8>, bool), TcpOutcome> {
        self.buffer.extend(bytes);
        if self.status.is_none() && self.way.is_some_and(|way| !way.is_direct()) {
            let Some(end) = self.buffer.windows(4).position(|four| four == b"\r\n\r\n") else {
                return Ok((Vec::new(), false));
            };
            let head: Vec<_> = self.buffer.drain(..end + 4).collect();
            self.status =
                String::from_utf8_lossy(&head).split(' ').nth(1).and_then(|it| it.parse().ok());
            if self.status != Some(if self.is_websocket() { 101 } else { 200 }) {
                return Err(TcpOutcome::Refused);
            }
        }
        if !self.is_websocket() {
            return Ok((core::mem::take(&mut self.buffer), false));
        }
        let (mut data, mut has_ended) = (Vec::new(), false);
        while let Some((opcode, payload)) = self.next_frame() {
            match (opcode, &payload[..]) {
                (BINARY, _) if !has_ended => data.extend(payload),
                (TEXT, b"eof") => has_ended = true,
                (PING, _) => {}
                (CLOSE, _) if payload.starts_with(&NORMAL) => self.got_close = true,
                (CLOSE, _) => return Err(TcpOutcome::Broken),
                _ => return Err(TcpOutcome::Wrong(format!("an unexpected frame {opcode:#x}"))),
            }
        }
        Ok((data, has_ended))
    }

    pub(super) fn send(&self, outbox: &mut Outbox, data: &[u8]) {
        if self.is_websocket() { put_frame(outbox, BINARY, data) } else { outbox.put(data) }
    }

    /// Ends the outbound direction. Returns whether the socket may send its FIN, which a WebSocket
    /// does only after the closing handshake.
    pub(super) fn finish(&mut self, outbox: &mut Outbox) -> bool {
        if self.is_websocket() && !core::mem::replace(&mut self.sent_eof, true) {
            put_frame(outbox, TEXT, b"eof");
        }
        if self.got_close {
            put_frame(outbox, CLOSE, &NORMAL);
        }
        self.got_close || !self.is_websocket()
    }

    /// Removes a complete frame from the buffer, and returns its first byte and its payload.
    fn next_frame(&mut self) -> Option<(u8, Vec<u8>)> {
        let ([first, length], rest) = self.buffer.split_first_chunk()?;
        let width = match length {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let (digits, rest) = rest.split_at_checked(width)?;
        let extended = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
        let length = if width == 0 { usize::from(*length) } else { extended };
        let frame = (*first, rest.get(..length)?.to_vec());
        self.buffer.drain(..2 + width + length);
        Some(frame)
    }
}

/// Returns the first bytes that a client sends to reach `endpoint`, whose host name is `host`.
/// `credentials` is the value of an authorization header.
pub fn opening(way: TcpWay, endpoint: &str, host: &str, credentials: Option<&str>) -> Vec<u8> {
    let header = |name| credentials.map(|it| format!("{name}: {it}\r\n")).unwrap_or_default();
    match way {
        TcpWay::Connect => {
            // Without a public URL, any name but a custom domain is the whole endpoint ID.
            let target = if host.starts_with(endpoint) { endpoint } else { host };
            format!("CONNECT {target}:1 HTTP/1.1\r\n{}\r\n", header("Proxy-Authorization")).into()
        }
        TcpWay::Websocket => format!(
            "GET /pico/v1/tcp/{endpoint} HTTP/1.1\r\nHost: pico.test\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: pico.tcp.v1\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{}\r\n",
            header("Authorization")
        )
        .into(),
        TcpWay::FixedPort => Vec::new(),
        TcpWay::Passthrough => client_hello(host),
        TcpWay::Postgres => SSL_REQUEST.into(),
    }
}

/// Builds the smallest TLS `ClientHello` that names a server.
pub(super) fn client_hello(host: &str) -> Vec<u8> {
    let sized = |prefix: &[u8], body: &[u8]| [prefix, &length(body), body].concat();
    let extension = sized(&[0, 0], &sized(&[], &sized(&[0], host.as_bytes())));
    // The version, the random bytes, no session, one cipher suite and no compression.
    let fixed = [&[3, 3][..], &[7; 32], &[0, 0, 2, 0x13, 1, 1, 0]].concat();
    sized(&[HANDSHAKE, 3, 1], &sized(&[1, 0], &sized(&fixed, &extension)))
}

/// Splits off the `ClientHello` at the start of a service's input, which is empty if the client
/// sends none. Returns `None` if the message is incomplete.
pub(super) fn split_hello(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let [kind, _, _, high, low] = *input.first_chunk()?;
    let length = if kind == HANDSHAKE { 5 + u16::from_be_bytes([high, low]) } else { 0 };
    input.split_at_checked(length.into())
}

fn put_frame(outbox: &mut Outbox, first: u8, payload: &[u8]) {
    const MASK: [u8; 4] = [0x5a, 1, 2, 3];
    match length(payload) {
        [0, short @ 0..126] => outbox.put(&[first, 0x80 | short]),
        [high, low] => outbox.put(&[first, 0x80 | 0x7e, high, low]),
    }
    let masked = payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask);
    outbox.put(&MASK.into_iter().chain(masked).collect::<Vec<_>>());
}

fn length(bytes: &[u8]) -> [u8; 2] {
    u16::try_from(bytes.len()).expect("clients send small pieces").to_be_bytes()
}

/// The content type of a TLS handshake record.
const HANDSHAKE: u8 = 22;
// The first bytes of unfragmented WebSocket frames.
const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
/// The close code of a clean end.
const NORMAL: [u8; 2] = 1000_u16.to_be_bytes();
