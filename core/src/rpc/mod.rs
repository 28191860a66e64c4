//! The tunnel protocol: calls, interleaved, both ways, over the messages of one WebSocket.
//!
//! The wire format and the state tables are in `spec/rpc.md`.
//!
//! # Caller errors
//!
//! The machine panics, with a sentence, if its parent
//! - builds it with limits under which the first windows of all calls do not fit into
//!   `tunnel_bytes`, or with a heartbeat of zero;
//! - opens another stream than [`Machine::next_stream`];
//! - says a word that does not come next: a `Request` by `Say`, anything but `Reset` and `Credit`
//!   after its end, data before the final response head, trailers on a raw stream;
//! - says more data than it was given credit for.
//!
//! `Open` at a time when no call may be opened is not an error: the call is reset as not started.

mod block;
mod flow;
mod frame;
mod heartbeat;
mod hello;
mod machine;
mod receive;
mod say;
mod send;
mod stream;
mod word;

pub(crate) use flow::FAR;
pub use machine::Machine;
pub use word::{Reset, Word};

use crate::auth::Token;
use crate::head::RequestHead;
use crate::id::{Boot, StreamId};
use crate::reason::Reason;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::BytesMut;
use core::time::Duration;

/// Which end of the connection this is. The dialler opens odd streams, the acceptor even ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// We dialled: an agent, or a node's outgoing link.
    Dialer,
    /// We accepted.
    Acceptor,
}

/// What each side says of itself before anything else.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    /// Who: an agent's or a node's ID, for people.
    pub id: String,
    /// The software, for people: name and version.
    pub agent: String,
}

/// What the machine is told. `T` is the parent's tag for a call: it comes back with every word.
#[derive(Debug)]
pub enum Input<T> {
    /// A piece of a binary message's payload, unmasked.
    Received(BytesMut),
    /// The message ended. A frame must not straddle messages.
    MessageEnd,
    /// Begin a call.
    Open {
        /// [`Machine::next_stream`].
        stream: StreamId,
        /// The parent's name for it.
        tag: T,
        /// What is asked.
        head: RequestHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Name a call that the peer began. Ignored if the call is over.
    Tag {
        /// Which call.
        stream: StreamId,
        /// The parent's name for it.
        tag: T,
    },
    /// Say the next word of a call. Ignored if the call is over.
    Say {
        /// Which call.
        stream: StreamId,
        /// Any word but `Request`.
        word: Word,
    },
    /// So many bytes would be taken by the connection now: frame what waits.
    Room(usize),
    /// We want no more calls from the peer: say so, and report when its last has ended.
    Drain,
    /// Find out now whether the peer is there: a [`RoundTrip`](Action::RoundTrip) tells.
    Ping,
    /// Say how many nodes agents can connect to. A peer that does not know the frame skips it.
    Nodes(usize),
    /// Say by which URLs clients reach the endpoint, as many as fit a frame. A peer that does not know
    /// the frame skips it.
    Urls(Vec<String>),
    /// Say which token this side has got. A peer that does not know the frame skips it.
    Token(Token),
    /// Say whether this side refuses calls for a while. A peer that does not know the frame skips it.
    Paused(bool),
    /// Say whether the peer should have a shortcut to this node. A peer that does not know the frame
    /// skips it.
    Shortcut(Boot, bool),
    /// The connection is gone: reset every call with this reason, then `Closed`.
    Lost(Reason),
}

/// What the machine asks for.
#[derive(PartialEq, Eq, Debug)]
pub enum Action<T> {
    /// The peer's hello came and suits: calls may begin.
    Ready(Identity),
    /// The peer calls.
    Opened {
        /// The call.
        stream: StreamId,
        /// What is asked.
        head: RequestHead,
        /// Whether no body follows.
        end: bool,
    },
    /// The peer said the next word of a call. The side that has data to send hears `Credit`
    /// before it may send any: a caller after `Open`, a callee after `Opened`.
    Said {
        /// Which call.
        stream: StreamId,
        /// The parent's name for it, if it gave one.
        tag: Option<T>,
        /// The word. After `Reset`, or when both directions have ended, the call is over.
        word: Word,
    },
    /// A ping came back.
    RoundTrip(Duration),
    /// The peer wants no more calls from us. Acknowledged by the machine itself.
    PeerDrains,
    /// Our drain was acknowledged and the peer's last call has ended.
    Drained,
    /// The peer says how many nodes an agent can connect to, itself included.
    Nodes(usize),
    /// The peer says by which URLs clients reach the endpoint: visible ASCII, and all of them.
    Urls(Vec<String>),
    /// The peer says which token it has got: visible ASCII.
    Token(Token),
    /// The peer says whether it refuses calls for a while.
    Paused(bool),
    /// The peer says whether this side should have a shortcut to that node.
    Shortcut(Boot, bool),
    /// The peer broke the protocol or went silent: close the connection with this reason. The
    /// last action; each call has had its `Reset` before.
    Closed(Reason),
}
