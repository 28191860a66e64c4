//! UDP endpoints (`spec/udp.md`).
//!
//! A *flow* is the traffic between one client address and one local address. Drivers present each
//! flow as a connection whose bytes are datagrams with a length prefix, so nodes and agents treat it
//! like a TCP connection. The types here convert between the two forms, and decide what to drop.
//!
//! A datagram cannot be dropped once it is in a tunnel, so the RPC layer releases little credit to
//! a flow at a time, however large its window is.

mod client_key;
mod eviction;
mod flows;
mod framing;
mod search;
mod sources;

pub(crate) use client_key::ClientKey;
pub(crate) use eviction::EvictionQueue;
pub use flows::{FlowKey, Flows, ReceiveOutcome};
pub(crate) use framing::Reassembler;
pub use framing::{Decoder, Queue};
pub(crate) use search::SessionSearch;

use core::time::Duration;

/// The end of the path at which an agent registers a UDP endpoint.
pub(crate) const REGISTRATION_SUFFIX: &str = "/udp";

/// The default for how long a flow may carry no datagram (RFC 4787, section 4.3).
pub const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// How much of a flow's data may wait for a busy tunnel, however large the peer's window is.
/// Datagrams can be dropped only before they enter a tunnel.
pub(crate) const BACKLOG_BYTES: usize = 32 * 1024;

/// Why a datagram was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DropReason {
    /// The tunnel could not carry it in time.
    Congestion,
    /// It would have started a flow beyond a limit.
    FlowLimit,
    /// Its flow has just been refused or has failed, or waits for a route.
    Refused,
    /// It exceeds the limit on replies to one address.
    ReplyLimit,
    /// The system did not accept it for sending.
    Socket,
}

/// The number of dropped datagrams, in the order of [`DropReason::NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct DropCounts(pub [u64; DropReason::NAMES.len()]);

impl DropReason {
    /// The names of the variants in metrics.
    pub const NAMES: [&str; 5] = ["congestion", "flow_limit", "refused", "reply_limit", "socket"];
}

impl DropCounts {
    /// Returns the number of datagrams that were dropped for one reason.
    pub const fn get(&self, reason: DropReason) -> u64 {
        let [congestion, flow_limit, refused, reply_limit, socket] = self.0;
        match reason {
            DropReason::Congestion => congestion,
            DropReason::FlowLimit => flow_limit,
            DropReason::Refused => refused,
            DropReason::ReplyLimit => reply_limit,
            DropReason::Socket => socket,
        }
    }

    /// Counts dropped datagrams.
    pub const fn add(&mut self, loss: DropReason, count: u64) {
        let [congestion, flow_limit, refused, reply_limit, socket] = &mut self.0;
        *match loss {
            DropReason::Congestion => congestion,
            DropReason::FlowLimit => flow_limit,
            DropReason::Refused => refused,
            DropReason::ReplyLimit => reply_limit,
            DropReason::Socket => socket,
        } += count;
    }
}
