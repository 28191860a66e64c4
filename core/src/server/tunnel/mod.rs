//! The node's side of tunnels: agent connections, and links to and from other nodes.

pub(super) mod agent;
mod handshake;
mod held_resets;
pub(super) mod inbound;
pub(super) mod outbound;
mod registration;
mod streams;

/// The path on which nodes open links to each other.
pub(super) const LINK_PATH: &str = "/pico/v1/node";

/// The path to which nodes send gossip sync requests.
pub(super) const CONSULT_PATH: &str = "/pico/v1/gossip";
/// The header with which the dialer of a link states that it enforces managed rules.
const ENFORCES_OBJECTS: &str = "x-pico-objects";
