//! The messages that carry a TCP connection over a WebSocket.

use crate::basics::machine::Machine as _;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::ws::{self, Kind};
use bytes::BytesMut;
use core::time::Duration;

/// A WebSocket with the subprotocol [`SUBPROTOCOL`](super::SUBPROTOCOL).
#[derive(Debug)]
pub(super) struct WebSocket {
    pub(super) machine: ws::Machine,
    pub(super) role: ws::Role,
    /// The part of [`END_MESSAGE`] that the current text message has yet to match.
    expected: &'static [u8],
    /// When to send a Ping, unless data is sent before.
    pub(super) ping_at: Instant,
}

/// Something that the peer sent, or a step of the closing handshake.
#[derive(Debug)]
pub(super) enum Message {
    Data(BytesMut),
    /// The peer's direction has ended.
    End,
    /// A text message other than the end of data.
    Invalid,
    /// The socket's write side must be shut down.
    Finish,
    /// The connection is over.
    Closed(Reason),
}

impl WebSocket {
    pub(super) fn new(now: Instant, machine: ws::Machine, role: ws::Role) -> Self {
        Self { machine, role, expected: END_MESSAGE, ping_at: now + PING_INTERVAL }
    }

    /// Sends data, followed by the end of data if `end` is set.
    pub(super) fn send(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        self.ping_at = now + PING_INTERVAL;
        if !bytes.is_empty() {
            self.machine.send(Kind::Binary, bytes);
        }
        if end {
            self.machine.send(Kind::Text, END_MESSAGE.into());
        }
    }

    /// Sends a Ping if one is due, unless earlier output is still waiting.
    pub(super) fn keep_alive(&mut self, now: Instant) {
        if self.ping_at <= now {
            self.ping_at = now + PING_INTERVAL;
            if self.machine.outbox().is_empty() {
                self.machine.handle(now, ws::Input::Ping(BytesMut::new()));
            }
        }
    }

    /// Parses the received bytes up to the next message, or chunk of a binary message.
    pub(super) fn poll(&mut self) -> Option<Message> {
        loop {
            match self.machine.poll()? {
                ws::Action::Piece { kind: Kind::Binary, bytes } => {
                    return Some(Message::Data(bytes));
                }
                ws::Action::Piece { kind: Kind::Text, bytes } => {
                    let Some(rest) = self.expected.strip_prefix(&bytes[..]) else {
                        return Some(Message::Invalid);
                    };
                    self.expected = rest;
                }
                ws::Action::MessageEnd { kind: Kind::Text } => {
                    let is_end = core::mem::replace(&mut self.expected, END_MESSAGE).is_empty();
                    return Some(if is_end { Message::End } else { Message::Invalid });
                }
                ws::Action::MessageEnd { kind: Kind::Binary } | ws::Action::Pong(_) => {}
                ws::Action::Finish => return Some(Message::Finish),
                ws::Action::Closed(reason) => return Some(Message::Closed(reason)),
            }
        }
    }
}

/// The text message that ends a direction.
const END_MESSAGE: &[u8] = b"eof";
/// The longest time without output. Load balancers commonly close a connection after 30 or 60
/// seconds of silence.
const PING_INTERVAL: Duration = Duration::from_secs(20);
