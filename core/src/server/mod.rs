//! The server side of Pico: workers that proxy requests, and the control plane that routes them.
//!
//! A [`Worker`] owns connections: clients on the proxy port, agents on the upstream port, operators
//! on the admin port, and links to and from other nodes on the gossip port. A call reaches its
//! tunnel in one of three ways:
//!
//! - by a move in memory, if the same worker owns the tunnel;
//! - as a message ([`Letter`]), if another worker of the node owns it;
//! - over a link (`spec/link.md`), if another node owns it.
//!
//! The [`Node`] is the control plane. It collects the upstreams that workers and other nodes
//! report, and distributes one routing table ([`Routes`](crate::routing::Routes)) to all workers.

mod access;
mod admin;
mod admit;
pub(crate) mod answer;
mod client;
mod connection;
mod counts;
mod letter;
mod node;
mod settings;
pub mod status;
mod tally;
mod tunnel;
mod worker;

pub use counts::Counts;
pub use letter::{CallId, Letter, PendingCall};
pub use node::{Membership, Node};
pub(crate) use settings::address;
pub use settings::{Rebalance, Settings};
pub use tally::{
    ByReason, Calls, Histogram, LinkState, LinkTally, PortTally, Ports, Relayed, Requests,
    Statuses, Tally, Tunnels,
};
pub use worker::Worker;

/// The former name of [`PendingCall`].
#[deprecated(note = "renamed to `PendingCall`")]
pub type Sought = PendingCall;
