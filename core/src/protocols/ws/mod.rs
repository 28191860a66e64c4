//! The WebSocket protocol (RFC 6455). `spec/websocket.md` lists what this implementation accepts
//! and rejects.

mod close;
mod codec;
pub mod handshake;
mod machine;
mod masking_keys;
mod reader;
mod utf8;

pub use machine::Machine;

use crate::basics::outbox::Outbox;
use crate::basics::reason::Reason;
use bytes::BytesMut;

/// The local side's role. A client masks the frames that it sends, and a server must not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The side that opened the connection.
    Client,
    /// The side that accepted the connection.
    Server,
}

/// The type of a data message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A text message, in UTF-8.
    Text,
    /// A binary message.
    Binary,
}

/// An input to the WebSocket state machine.
#[derive(Debug)]
pub enum Input {
    /// Bytes arrived from the peer.
    Received(BytesMut),
    /// The peer closed its side of the TCP connection (FIN).
    Eof,
    /// This many bytes of the outbox were written to the socket.
    Sent(usize),
    /// Sends a message as a single frame. Ignored once the closing handshake has started.
    Message {
        /// The message type. The caller must ensure that text is valid UTF-8.
        kind: Kind,
        /// The message payload.
        payload: Outbox,
    },
    /// Sends a Ping frame. The caller must limit the payload to 125 bytes. Ignored once the closing
    /// handshake has started.
    Ping(BytesMut),
    /// Starts the closing handshake with this reason's status code. Data is still delivered until
    /// the peer's Close frame arrives. Ignored once the closing handshake has started.
    Close(Reason),
}

/// An output of the WebSocket state machine.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// An unmasked chunk of a data message, delivered as soon as it arrives. A message may be split
    /// into any number of chunks.
    #[doc(alias = "Chunk")]
    Piece {
        /// The message type.
        kind: Kind,
        /// The chunk's bytes, never empty.
        bytes: BytesMut,
    },
    /// The current message ended. An empty message produces this action without any `Piece`.
    MessageEnd {
        /// The message type.
        kind: Kind,
    },
    /// A Pong frame arrived with this payload.
    Pong(BytesMut),
    /// Shut down the socket's write side (send FIN) once the outbox is empty.
    Finish,
    /// The connection has ended and should be dropped. This is the last action. The reason is
    /// [`Reason::Closed`] after a clean close by the peer or the caller.
    Closed(Reason),
}
