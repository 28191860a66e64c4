//! Selects an upstream for a call by distance and load.

use super::choose::{FailedAttempt, Loads, choose_sticky, choose_with_sessions};
use super::distance::{Distances, Split};
use super::peers::PeerHealth;
use super::routes::{Target, Upstream};
use super::sessions::CallProfile;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;

/// The inputs of load balancing for one attempt of a call.
pub(crate) struct Selector<'a, F> {
    pub(crate) loads: &'a Loads,
    /// Returns the health of the connection to a target, or `None` if the target must not be chosen.
    pub(crate) path_health: F,
    pub(crate) tried: Option<FailedAttempt>,
    /// The number of times that an upstream has refused the call.
    pub(crate) refusals: u8,
    /// What is known about the call, if its endpoint has several upstreams.
    pub(crate) profile: Option<CallProfile>,
    pub(crate) distances: &'a Distances,
}

impl<F: Fn(Target) -> Option<PeerHealth>> Selector<'_, F> {
    /// Chooses among the nearest healthy upstreams, unless a distant one is much less loaded.
    ///
    /// The near upstreams are filtered first. A penalty in the power of two choices would not keep
    /// calls near, because both random candidates can be distant.
    #[inline]
    pub(crate) fn choose(&self, upstreams: &[Upstream], rng: &mut Rng) -> Option<Upstream> {
        let Some(Split { near, distant }) =
            self.distances.split(upstreams, |one| self.is_candidate(one))
        else {
            return self.balance(upstreams, rng);
        };
        let costs = distant.into_iter().map(|(upstream, extra)| {
            (self.requests_per_tunnel(upstream).saturating_add(distance_cost(extra)), upstream)
        });
        let (cost, spillover) = costs.min_by_key(|(cost, _)| *cost)?;
        let nearby = self.balance(&near, rng)?;
        let is_overloaded =
            self.requests_per_tunnel(nearby) >= cost || self.refusals >= NEAR_REFUSALS_MAX;
        Some(if is_overloaded { spillover } else { nearby })
    }

    /// Chooses the same one of the nearest healthy upstreams for all calls of `client`.
    pub(crate) fn choose_sticky(&self, client: &[u8], upstreams: &[Upstream]) -> Option<Upstream> {
        let split = self.distances.split(upstreams, |one| self.is_candidate(one));
        let near = split.as_ref().map_or(upstreams, |split| &split.near);
        choose_sticky(client, near, |one| self.is_candidate(one))
    }

    fn balance(&self, upstreams: &[Upstream], rng: &mut Rng) -> Option<Upstream> {
        let sessions =
            |target| self.profile.map_or(0, |call| self.loads.competing_sessions(call, target));
        choose_with_sessions(upstreams, self.loads, &self.path_health, self.tried, &sessions, rng)
    }

    fn is_candidate(&self, upstream: &Upstream) -> bool {
        (self.path_health)(upstream.place) == Some(PeerHealth::Alive)
            && self.tried.is_none_or(|tried| tried.place != upstream.place)
    }

    /// Returns the load that decides about spillover. It omits sessions, large bodies and the calls
    /// of other endpoints, none of which shows that the service is overloaded.
    fn requests_per_tunnel(&self, upstream: Upstream) -> u32 {
        let requests = self.profile.map_or(0, |call| self.loads.requests(call, upstream.place));
        requests / upstream.weight.max(1)
    }
}

/// Returns how many more requests a near upstream may have than one that is `extra` farther away.
fn distance_cost(extra: Duration) -> u32 {
    let requests = extra.as_millis() / DELAY_PER_REQUEST.as_millis();
    u32::try_from(requests).unwrap_or(u32::MAX).max(DISTANCE_COST_MIN)
}

/// The time by which each request in flight is assumed to delay a new one.
const DELAY_PER_REQUEST: Duration = Duration::from_millis(5);
/// The lowest cost of a distant upstream, so that the requests of one page load stay together.
const DISTANCE_COST_MIN: u32 = 16;
/// The number of refusals after which a call goes to a distant upstream. Its remaining retries could
/// otherwise alternate between two full tunnels.
const NEAR_REFUSALS_MAX: u8 = 2;
