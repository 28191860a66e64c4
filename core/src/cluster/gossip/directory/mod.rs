//! The endpoint directory: replicated logs of the endpoints that each node serves.
//!
//! Each log has a single writer, the node that holds the upstreams. The writer numbers its changes
//! (ops) from 1, and a replica applies them strictly in order. A replica is therefore always a
//! prefix of the writer's log, and two replicas can be compared by their last sequence number (the
//! head).
//!
//! This module is independent of time and networking. [`LogWriter`] is the writer's side,
//! [`Replica`] is a copy of one writer's state, and [`Fetch`] transfers a snapshot to a replica
//! that is too far behind to catch up from ops. The caller keeps separate state per node instance,
//! because a restarted node starts a new log.

mod fetch;
mod log_writer;
mod replica;
mod ring;

pub use fetch::{Fetch, FetchError, FetchLimits, Step};
pub use log_writer::LogWriter;
pub use replica::{Behind, Gap, Page, Replica};
pub use ring::RingLimits;

use crate::routing::EndpointId;

/// A change to the directory: the new weight with which a member serves an endpoint.
///
/// An op holds an absolute value rather than a delta. Applying it twice, or to a newer state, is
/// harmless as long as the later ops are applied afterward.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Op {
    /// The endpoint, as an encoded [`RouteKey`](crate::routing::RouteKey).
    ///
    /// Pico's nodes also publish other data under reserved names. In a cluster with such nodes,
    /// skip an entry unless the ID of its decoded key [is public](EndpointId::is_public).
    pub endpoint: EndpointId,
    /// The member's number of upstreams, rounded down to one of 1, 2, 3, 4, 6, 8, 12, 16, 24, ...
    /// 192 and 255, or 0 if the member no longer serves the endpoint.
    pub weight: u8,
}

impl Op {
    /// Returns the op's encoded size in bytes: the name, its length and the weight.
    #[doc(hidden)]
    pub fn wire_bytes(&self) -> usize {
        wire_bytes(&self.endpoint)
    }
}

/// Returns the weight of an endpoint that has the given number of upstreams.
///
/// Weights are quantized, so that an endpoint with many upstreams does not produce an op whenever
/// one connects or disconnects. The result is the largest of 1, 2, 3, 4, 6, 8, 12, 16, 24, ... 192
/// and 255 that does not exceed `upstreams`, and is 0 only if there are no upstreams.
pub fn weight_of(upstreams: u32) -> u8 {
    let below = WEIGHTS.iter().rev().find(|weight| u32::from(**weight) <= upstreams);
    below.copied().unwrap_or(0)
}

fn wire_bytes(endpoint: &EndpointId) -> usize {
    endpoint.as_str().len() + 2
}

const WEIGHTS: [u8; 16] = [1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128, 192, 255];
