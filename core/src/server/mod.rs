//! The node of release 0.1.1. Use [`node`](crate::node) in new code.
//!
//! [`Node`] and [`Worker`] wrap today's state machines, but [`Settings`] and [`Letter`] cannot
//! grow. These wrappers therefore have no tenants, managed rules, storage or public ports.

// The private modules implement today's node, which `crate::node` exports and documents.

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
pub(crate) mod control_plane;
mod counters;
mod counts;
pub(crate) mod directory_entry;
pub(crate) mod domains;
mod fair_shares;
pub(crate) mod login;
pub(crate) mod management;
pub(crate) mod message;
pub(crate) mod problems;
mod roster;
mod shortcuts;
pub(crate) mod snapshot;
#[doc(hidden)]
pub mod status;
pub(crate) mod stored_state;
mod traffic;
mod tunnel;
pub(crate) mod verifier;
pub(crate) mod worker;

#[doc(hidden)]
pub use crate::basics::counters::{ByReason, Statuses};
pub use config::Rebalance;
#[doc(hidden)]
pub use counters::{
    Calls, Counters, Histogram, LinkCounters, LinkState, PortCounters, Ports, Relayed, Requests,
    Tunnels,
};
pub use counts::Counts;
#[doc(hidden)]
pub use message::CallId;

pub use crate::compat::letter::Letter;
#[doc(hidden)]
pub use crate::compat::letter::PendingCall;
pub use crate::compat::server::{Node, Worker};
pub use crate::compat::settings::{Membership, Settings};

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::compat::aliases::Sought;

#[doc(hidden)]
pub use crate::compat::aliases::{LinkTally, PortTally, Tally};
