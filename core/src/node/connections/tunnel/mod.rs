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

pub(in crate::node) mod agent;
mod agent_distance;
mod deferred_resets;
pub(in crate::node) mod epochs;
mod gossip_port;
mod handshake;
pub(in crate::node) mod inbound;
pub(in crate::node) mod outbound;
mod registration;
mod relay;
mod route_refusals;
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
