//! What the routing reports to the status API about the upstreams that it avoids.

/// The reasons, other than a pause, for which load balancing avoids a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node) struct TunnelHealth {
    /// Whether the agent reports that its service is unhealthy.
    pub(in crate::node) unhealthy: bool,
    /// Whether a worker has ejected the tunnel.
    pub(in crate::node) ejected: bool,
}

/// The numbers of an endpoint's upstreams that load balancing avoids.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node) struct AvoidedUpstreams {
    /// The number of upstreams whose agent is paused or unhealthy.
    pub(in crate::node) unavailable: u64,
    /// The number of other upstreams that the responding node has ejected.
    pub(in crate::node) ejected: u64,
}
