//! The server side of Pico: workers that proxy requests, and the control plane that routes them.
//!
//! A [`Worker`] owns connections: clients on the proxy port, agents on the upstream port, operators
//! on the admin port, and links to and from other nodes on the gossip port. A call reaches its
//! tunnel in one of three ways:
//!
//! - by a move in memory, if the same worker owns the tunnel;
//! - as a message, if another worker of the node owns it;
//! - over a link (`spec/link.md`), if another node owns it.
//!
//! The [`Node`] is the control plane. It collects the upstreams that workers and other nodes
//! report, and distributes one routing table to all workers.

mod access;
pub(crate) mod acme_client;
pub(crate) mod admin;
pub(crate) mod admit;
mod bandwidth;
pub(crate) mod certificates;
mod check;
mod client;
pub(crate) mod cluster_query;
pub(crate) mod config;
mod connection;
mod counts;
pub(crate) mod directory_entry;
pub(crate) mod domains;
pub(crate) mod login;
pub(crate) mod management;
pub(crate) mod message;
pub(crate) mod node;
mod problems;
mod shares;
mod shortcuts;
pub(crate) mod snapshot;
#[doc(hidden)]
pub mod status;
pub(crate) mod stored_state;
mod tally;
mod traffic;
mod tunnel;
pub(crate) mod verifier;
pub(crate) mod worker;

#[doc(hidden)]
pub use crate::basics::counters::{ByReason, Statuses};
pub use config::Rebalance;
pub use counts::Counts;
#[doc(hidden)]
pub use message::CallId;
pub use node::Membership;
#[doc(hidden)]
pub use tally::{
    Calls, Histogram, LinkState, LinkTally, PortTally, Ports, Relayed, Requests, Tally, Tunnels,
};

pub use crate::compat::letter::Letter;
#[doc(hidden)]
pub use crate::compat::letter::PendingCall;
pub use crate::compat::server::{Node, Worker};
pub use crate::compat::settings::Settings;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::compat::aliases::Sought;
