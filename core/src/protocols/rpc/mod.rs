//! The tunnel's RPC protocol, which multiplexes calls in both directions over one WebSocket.
//!
//! A *call* is one HTTP request and its response. As in HTTP/2, each call has its own *stream*
//! with its own flow control, so a slow call does not block the others. Each side of the connection
//! runs one [`Machine`], and either side can open calls.
//!
//! This machine exchanges whole messages, over any transport that delivers them reliably and in
//! order. For a byte stream, use [`tunnel::Machine`](crate::tunnel::Machine), which adds the
//! WebSocket framing. `spec/rpc.md` in the repository defines the wire format.
//!
//! # Driving the machine
//!
//! As with every [`Machine`](crate::Machine), call `handle` for each input and `tick` at the
//! `deadline`, and then `poll` until it returns `None`. Ticks send heartbeats and detect a dead
//! peer. The driver also connects the machine to the transport:
//!
//! - **Receive.** Pass each message as one or more [`Input::Received`] chunks, followed by
//!   [`Input::MessageEnd`].
//! - **Send.** No action announces outgoing messages. After creating the machine, and after inputs
//!   and ticks, call [`Machine::take_message`] while [`Machine::has_message`] is true.
//! - **Report write capacity** with [`Input::Room`], at the start and after each write. The
//!   capacity is initially zero, so no body data is sent without this input.
//! - **Close** the connection on [`Action::Closed`]. If it fails first, pass [`Input::Lost`].
//!
//! # Making a call
//!
//! Both sides start with a HELLO frame, which announces their identity and limits. Calls can be
//! opened once the peer's HELLO has produced [`Action::Ready`].
//!
//! 1. The caller passes [`Input::Open`] with the request head. The callee gets [`Action::Opened`].
//! 2. The bodies, the response head and any trailers travel as [stream events](StreamEvent). One
//!    side passes [`Input::Say`], and the other gets [`Action::Said`].
//! 3. The call ends when both directions have ended, or when either side sends
//!    [`StreamEvent::Reset`].
//!
//! # Flow control
//!
//! A side may send only as many body bytes as it has *credit* for. The machine emits
//! [`StreamEvent::Credit`] at the start of a call, and whenever the peer grants more. Add up these
//! amounts for each call, and subtract the bytes that you send.
//!
//! The receiver of a body sends `StreamEvent::Credit` for the bytes that it has consumed, or the
//! sender stalls after one [window](crate::Limits::window_bytes). A proxy does this only after the
//! next hop has accepted the bytes, so that backpressure reaches the source. The machine batches
//! credit and enlarges the windows of fast calls, so the two sides see different amounts.
//!
//! # Panics
//!
//! Invalid data from the peer never causes a panic. The machine panics if the driver:
//!
//! - creates it with [invalid limits](Machine::new);
//! - opens a stream other than [`Machine::next_stream`];
//! - sends a stream event out of order: a `Request` through `Say`, anything except `Reset` and
//!   `Credit` after the end of its direction, response data before the final response head, or
//!   trailers on an upgraded stream;
//! - sends more data than its flow-control credit allows.
//!
//! # Example: a request and its response
//!
//! This program also depends on version 1 of the `bytes` and `http` crates. Run it in the
//! repository with `cargo run -p pico-core --example rpc_pair`.
//!
#![cfg_attr(
    any(doc, doctest),
    doc = concat!("```\n", include_str!("../../../examples/rpc_pair.rs"), "```")
)]

mod flow;
mod frame;
mod header_block;
mod heartbeat;
mod hello;
mod machine;
mod memory;
mod outgoing;
mod receive;
mod round_robin;
mod send;
mod send_credit;
mod stream;
mod stream_event;

pub use crate::protocols::bearer::Token;
pub use machine::Machine;
pub(crate) use memory::Accounting;
pub use stream_event::{Reset, StreamEvent};

use crate::basics::id::{InstanceId, StreamId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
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
    /// Opens a call. Unless [`Machine::may_open`] is true, the call is reset as not started.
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
        word: StreamEvent,
    },
    /// Sets the number of bytes that the connection can accept now. Queued data is then put into
    /// frames, up to that amount. Heads and control frames do not wait for capacity.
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
    /// Asks the agent to open a shortcut: a direct tunnel to the given entry node, which saves the
    /// hop between two nodes. Older peers skip this frame.
    Shortcut(InstanceId),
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
        word: StreamEvent,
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
    /// The peer asks this agent to open a shortcut: a direct tunnel to the given entry node.
    Shortcut(InstanceId),
    /// Close the connection with this reason: the peer violated the protocol or timed out, or the
    /// connection was lost. This is the last action, and every call has already been reset.
    Closed(Reason),
}
