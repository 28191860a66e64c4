//! Remembers the tunnels whose agents could not reach the service of a path route.
//!
//! A node cannot replay the body of a forwarded call, so the entry node retries it. Such a tunnel
//! is not avoided, because its other paths may work, and the retry could choose it again.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::Target;

/// The recent `route_unreachable` refusals of the calls on one link, oldest first.
#[derive(Debug, Default)]
pub(super) struct RouteRefusals(VecDeque<Refusal>);

#[derive(Debug)]
struct Refusal {
    request_target: Box<[u8]>,
    tunnel: Target,
    expires: Instant,
}

impl RouteRefusals {
    pub(super) fn record(&mut self, now: Instant, request_target: &[u8], tunnel: Target) {
        if self.0.len() == REFUSALS_MAX {
            self.0.pop_front();
        }
        let request_target = request_target.into();
        self.0.push_back(Refusal { request_target, tunnel, expires: now + LIFETIME });
    }

    /// Iterates over the tunnels that have recently refused a request with this target.
    pub(super) fn tunnels(
        &mut self,
        now: Instant,
        request_target: &[u8],
    ) -> impl Iterator<Item = Target> {
        self.0.retain(|refusal| now < refusal.expires);
        let same = self.0.iter().filter(move |refusal| *refusal.request_target == *request_target);
        same.map(|refusal| refusal.tunnel)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// How long a refusal is remembered. The entry node's retry arrives within this time.
const LIFETIME: Duration = Duration::from_secs(2);
/// The number of refusals that a link remembers. Each is needed for only one round trip.
const REFUSALS_MAX: usize = 32;
