//! The node's side of tunnels: agent connections, and links to and from other nodes.

/// Implements the methods of `Connection` that depend only on the field `stage`.
macro_rules! delegate_to_stage {
    () => {
        fn outbox(&self) -> Option<&crate::Outbox> {
            self.stage.outbox()
        }

        fn read_capacity(&self) -> usize {
            self.stage.read_capacity()
        }

        fn min_rtt(&self) -> Option<core::time::Duration> {
            self.stage.min_rtt()
        }

        fn is_contended(&self) -> bool {
            self.stage.is_contended()
        }

        fn is_closed(&self) -> bool {
            self.stage.is_closed()
        }
    };
}

pub(super) mod agent;
mod agent_distance;
mod deferred_resets;
mod handshake;
pub(super) mod inbound;
pub(super) mod outbound;
mod registration;
mod silence;
mod streams;

/// The path on which nodes open links to each other.
pub(super) const LINK_PATH: &str = "/pico/v1/node";

/// The path to which nodes send gossip sync requests.
pub(super) const SYNC_PATH: &str = "/pico/v1/gossip";
