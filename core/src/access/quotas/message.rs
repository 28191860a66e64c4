//! The messages about quotas between the threads of a node.

use super::{Claim, LimitExceeded, RateKey};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::routing::RouteKey;

/// A quota message from a worker to the control plane.
#[derive(Clone, Debug)]
pub enum QuotaRequest {
    /// Reserve quota units for a connection. A tunnel has a `route`, and also counts against the
    /// limits of its tenant. The control plane replies with [`QuotaDecision::Reservation`].
    Reserve {
        worker: WorkerId,
        conn: ConnId,
        route: Option<RouteKey>,
        claims: Vec<Claim>,
        /// The tenant whose credential opens a tunnel for a plain name.
        plain_name_user: Option<Arc<str>>,
    },
    /// Release everything that a closed connection has reserved.
    Release { worker: WorkerId, conn: ConnId },
}

/// A quota message from the control plane or the first worker to a worker.
#[derive(Clone, Debug)]
pub enum QuotaDecision {
    /// The workers together have exceeded these rate limits. Each duration is the time until the
    /// token bucket is full again.
    RatesExceeded(Arc<[(RateKey, Duration)]>),
    /// The reply to the reservation of a connection or tunnel.
    Reservation(ConnId, Result<(), LimitExceeded>),
}
