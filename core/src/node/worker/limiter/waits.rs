//! Timeouts for the connections and requests that wait for another thread.
//!
//! The control plane and the first worker answer every message, but can be stalled or far behind.

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::node::message::CallId;

/// What waits for which answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::node::worker) enum Wait {
    /// A new connection or tunnel waits for its quota.
    Quota(ConnId),
    /// The request with this serial number waits for the receipt of a rate limit.
    RateLimit(ConnId, u64),
    /// A call waits for an upstream.
    Upstream(CallId),
}

impl Wait {
    pub(super) const fn timeout(self) -> Duration {
        match self {
            Self::Quota(_) | Self::RateLimit(..) => DECISION_TIMEOUT,
            Self::Upstream(_) => UPSTREAM_TIMEOUT,
        }
    }
}

/// The maximum time to wait for a decision that another thread makes without delay.
pub(in crate::node::worker) const DECISION_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum time to wait for an upstream. The control plane holds such calls on purpose, so this
/// must exceed its longest hold.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(30);
