//! The tunnel's RPC protocol, which multiplexes calls in both directions over one WebSocket.
//!
//! `spec/rpc.md` defines the wire format and the state tables. The *parent* is the state machine or
//! driver that owns a [`Machine`], sends it [`Input`]s and polls its [`Action`]s.
//!
//! # Panics
//!
//! The state machine panics if its parent:
//! - creates it with a zero heartbeat interval, or with limits under which the initial windows of
//!   all calls exceed `tunnel_bytes`;
//! - opens a stream other than [`Machine::next_stream`];
//! - sends a stream event out of order: a `Request` through `Say`, anything except `Reset` and
//!   `Credit` after the end of its direction, data before the final response head, or trailers on
//!   an upgraded stream;
//! - sends more data than its flow-control credit allows.
//!
//! Sending `Open` when no call can be opened is not an error: the call is reset as not started.

mod block;
mod flow;
mod frame;
mod heartbeat;
mod hello;
mod machine;
mod outgoing;
mod receive;
mod send;
mod stream;
mod turns;
mod word;

pub use machine::Machine;
pub use word::{Reset, Word};

use crate::basics::id::{Boot, StreamId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::bearer::Token;
use crate::protocols::head::RequestHead;

/// The local side's role. The dialer uses odd stream IDs, and the acceptor uses even ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The side that opened the connection: an agent, or a node on an outgoing link.
    Dialer,
    /// The side that accepted the connection.
    Acceptor,
}

/// The identity that each side announces in its HELLO frame.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    /// The agent's or node's ID, for display only.
    pub id: String,
    /// The software name and version, for display only.
    pub agent: String,
}

/// An input to the RPC state machine. `T` is the type of a call's tag: an identifier that the
/// machine's owner chooses, and that is returned with each of the call's stream events.
#[derive(Debug)]
pub enum Input<T> {
    /// A chunk of a binary WebSocket message's payload arrived, already unmasked.
    Received(BytesMut),
    /// The current WebSocket message ended. A frame must not span two messages.
    MessageEnd,
    /// Opens a call.
    Open {
        /// The stream ID, which must equal [`Machine::next_stream`].
        stream: StreamId,
        /// The identifier to return with each of the call's stream events.
        tag: T,
        /// The request head.
        head: RequestHead,
        /// Whether the request has no body.
        end: bool,
    },
    /// Assigns a tag (an identifier that is returned with each stream event) to a call that the
    /// peer opened. Ignored if the call has ended.
    Tag {
        /// The call's stream ID.
        stream: StreamId,
        /// The identifier to return with each of the call's stream events.
        tag: T,
    },
    /// Sends a stream event on a call. Ignored if the call has ended.
    #[doc(alias = "SendEvent")]
    Say {
        /// The call's stream ID.
        stream: StreamId,
        /// Any stream event except `Request`.
        word: Word,
    },
    /// Sets the number of bytes that the connection can accept now. Queued data is then put into
    /// frames, up to that amount.
    #[doc(alias = "WriteCapacity")]
    Room(usize),
    /// Asks the peer to stop opening calls. [`Action::Drained`] follows when its last call has
    /// ended.
    Drain,
    /// Sends a ping now, unless one is outstanding. The pong produces a
    /// [`RoundTrip`](Action::RoundTrip).
    Ping,
    /// Sends the number of nodes that agents can connect to. Older peers skip this frame.
    Nodes(usize),
    /// Sends the endpoint's public URLs, as many as fit in one frame. Older peers skip this frame.
    Urls(Vec<String>),
    /// Sends the local side's renewed token. Older peers skip this frame.
    Token(Token),
    /// Announces whether the local side is temporarily refusing calls. Older peers skip this frame.
    Paused(bool),
    /// Asks the agent to open (`true`) or close (`false`) a shortcut: a direct tunnel to the given
    /// entry node. Older peers skip this frame.
    Shortcut(Boot, bool),
    /// The connection was lost. Resets every call with this reason, then emits `Closed`.
    Lost(Reason),
}

/// An output of the RPC state machine.
#[derive(PartialEq, Eq, Debug)]
pub enum Action<T> {
    /// The peer sent a compatible HELLO, so calls can now be opened.
    Ready(Identity),
    /// The peer opened a call.
    Opened {
        /// The call's stream ID.
        stream: StreamId,
        /// The request head.
        head: RequestHead,
        /// Whether the request has no body.
        end: bool,
    },
    /// A stream event occurred on a call. Do not send data on a call before its first `Credit`
    /// event. That event follows `Open` on the calling side and `Opened` on the called side.
    #[doc(alias = "StreamEvent")]
    Said {
        /// The call's stream ID.
        stream: StreamId,
        /// The identifier that was assigned to the call with `Open` or `Tag`, if any.
        tag: Option<T>,
        /// The stream event. The call ends after a `Reset`, or when both directions have ended.
        word: Word,
    },
    /// A pong arrived. Holds the measured round-trip time.
    RoundTrip(Duration),
    /// The peer is draining and accepts no new calls. The state machine sends the acknowledgment.
    PeerDrains,
    /// The peer acknowledged the local drain, and the last call that it opened has ended.
    Drained,
    /// The peer reported the number of nodes that an agent can connect to, including itself.
    Nodes(usize),
    /// The peer reported the complete list of the endpoint's public URLs, in visible ASCII.
    Urls(Vec<String>),
    /// The peer presented a renewed token, in visible ASCII.
    Token(Token),
    /// The peer reported whether it is temporarily refusing calls.
    Paused(bool),
    /// The peer asks this agent to open (`true`) or close (`false`) a shortcut: a direct tunnel to
    /// the given entry node.
    Shortcut(Boot, bool),
    /// Close the connection with this reason: the peer violated the protocol or timed out, or the
    /// connection was lost. This is the last action, and every call has already been reset.
    Closed(Reason),
}
