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
    end_message_remaining: &'static [u8],
    /// When to send a Ping, unless data is sent before.
    pub(super) next_ping_at: Instant,
}

/// Something that the peer sent, or a step of the closing handshake.
#[derive(Debug)]
pub(super) enum Message {
    Data(BytesMut),
    /// The peer's direction has ended.
    EndOfData,
    /// A text message other than the end of data.
    Invalid,
    /// The socket's write side must be shut down.
    ShutdownWrite,
    /// The connection is over.
    Closed(Reason),
}

impl WebSocket {
    pub(super) fn new(now: Instant, machine: ws::Machine, role: ws::Role) -> Self {
        Self {
            machine,
            role,
            end_message_remaining: END_MESSAGE,
            next_ping_at: now + PING_INTERVAL,
        }
    }

    /// Sends data, followed by the end of data if `end` is set.
    pub(super) fn send(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        self.next_ping_at = now + PING_INTERVAL;
        if !bytes.is_empty() {
            self.machine.send(Kind::Binary, bytes);
        }
        if end {
            self.machine.send(Kind::Text, END_MESSAGE.into());
        }
    }

    /// Sends a Ping if one is due, unless earlier output is still waiting.
    pub(super) fn ping_if_due(&mut self, now: Instant) {
        if self.next_ping_at <= now {
            self.next_ping_at = now + PING_INTERVAL;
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
                    let Some(rest) = self.end_message_remaining.strip_prefix(&bytes[..]) else {
                        return Some(Message::Invalid);
                    };
                    self.end_message_remaining = rest;
                }
                ws::Action::MessageEnd { kind: Kind::Text } => {
                    let is_end =
                        core::mem::replace(&mut self.end_message_remaining, END_MESSAGE).is_empty();
                    return Some(if is_end { Message::EndOfData } else { Message::Invalid });
                }
                ws::Action::MessageEnd { kind: Kind::Binary } | ws::Action::Pong(_) => {}
                ws::Action::Finish => return Some(Message::ShutdownWrite),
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
