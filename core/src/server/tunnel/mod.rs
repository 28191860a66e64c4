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

use crate::basics::limits::Limits;
use crate::basics::prelude::*;

/// Returns the limits of a link between nodes.
fn link_limits(limits: &Limits) -> Arc<Limits> {
    Arc::new(Limits { streams: limits.streams.min(LINK_STREAMS_MAX), ..limits.clone() })
}

/// The maximum number of calls on a link. A worker opens more links when it needs them, and some
/// work on a link, such as measuring its buffers, takes time for each of its calls.
const LINK_STREAMS_MAX: usize = 1024;

/// The path on which nodes open links to each other.
pub(super) const LINK_PATH: &str = "/pico/v1/node";

/// The path to which nodes send gossip sync requests.
pub(super) const SYNC_PATH: &str = "/pico/v1/gossip";
