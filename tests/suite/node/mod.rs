//! Tests of a node and its links to other nodes, in which the test plays the agents and clients.

mod acme;
mod api;
mod connections;
mod control_plane;
mod deployment;
mod history_kit;
pub(crate) mod kit;
mod management_kit;
mod verifier;
mod worker;
