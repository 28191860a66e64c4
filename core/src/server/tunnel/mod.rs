//! Tunnels, as a node holds them: those of agents, which serve, and links to and from other nodes.

pub(super) mod agent;
mod handshake;
pub(super) mod inbound;
pub(super) mod outbound;
mod registration;
pub(super) mod splice;
mod streams;

/// Where nodes connect to.
pub(super) const LINK_PATH: &str = "/pico/v1/node";

/// Where nodes consult each other.
pub(super) const CONSULT_PATH: &str = "/pico/v1/gossip";
