//! State that the nodes of a cluster share, and the state machines that replicate and maintain it.
//!
//! The server's control plane runs these machines and connects them to each other.

pub(crate) mod acme;
pub(crate) mod api;
pub(crate) mod challenges;
pub(crate) mod departures;
pub mod gossip;
pub(crate) mod history;
pub(crate) mod management;
pub(crate) mod records;
