//! Chooses the upstream for one attempt of a call.

use super::Worker;
use super::health::Ranking;
use crate::basics::prelude::*;
use crate::node::message::PendingCall;
use crate::protocols::http1::rules;
use crate::routing::{
    Distances, FailedAttempt, Failure, LoadTag, RouteKey, Selector, Target, Upstream,
};

/// The origin and the history of a call that needs an upstream.
pub(super) struct Attempt {
    /// Whether another node has forwarded the call, which may then use only local tunnels.
    pub(super) forwarded: bool,
    /// Whether the call has already waited for the control plane's routes.
    pub(super) node_asked: bool,
    /// The number of times that an upstream has refused the call.
    pub(super) refusals: u8,
    /// The targets that would refuse the call again.
    pub(super) refused_at: Vec<FailedAttempt>,
}

/// The result of load balancing.
pub(super) struct Choice {
    pub(super) upstream: Upstream,
    pub(super) load_tag: LoadTag,
    /// Whether the endpoint has other upstreams.
    pub(super) has_alternative: bool,
    /// Whether the client is bound to the upstream.
    pub(super) is_sticky: bool,
    /// Whether a shortcut may carry the call instead of the link to the upstream.
    pub(super) may_substitute: bool,
}

impl Worker {
    /// Chooses an upstream from the best tier of `ranking` that has one for the call.
    #[inline]
    pub(super) fn choose_upstream(
        &mut self,
        pending: &PendingCall,
        Attempt { forwarded, node_asked, refusals, mut refused_at }: Attempt,
        ranking: &Ranking,
    ) -> Option<Choice> {
        let PendingCall { endpoint, head, tried, .. } = pending;
        let now = self.clock.now();
        let upstreams = self.routes.upstreams(endpoint);
        let has_alternative = upstreams.len() > 1;
        let profile = has_alternative.then(|| self.loads.profile(endpoint, head));
        let distances = if has_alternative {
            self.distances(endpoint, upstreams)
        } else {
            Distances::default()
        };
        // With connection-bound authentication, keep the client on the same agent while that agent
        // is available.
        let client = head.fields.get(rules::CONNECTION_ID_HEADER);
        // Only the first attempt of a call that any agent may serve can take a substitute.
        let may_substitute = client.is_none() && tried.is_none() && !node_asked;
        let last_resorts = self.last_resort_upstreams(pending, may_substitute);
        let standing =
            |instance| if forwarded { None } else { self.links.peer_health(instance, now) };
        let selector = Selector {
            loads: &self.loads,
            standing,
            tried: *tried,
            refusals,
            profile,
            distances: &distances,
        };
        let mut pick = |upstreams: &[Upstream]| {
            client
                .and_then(|client| selector.choose_sticky(client, upstreams))
                .or_else(|| {
                    last_resorts.first()?;
                    let mut preferred = upstreams.to_vec();
                    preferred.retain(|upstream| !last_resorts.contains(&upstream.place));
                    selector.choose(&preferred, &mut self.rng)
                })
                .or_else(|| selector.choose(upstreams, &mut self.rng))
        };
        let mut find = |refused_at: &[FailedAttempt]| {
            let others =
                (!refused_at.is_empty()).then(|| eligible_upstreams(upstreams, refused_at));
            let upstreams = others.as_deref().unwrap_or(upstreams);
            ranking
                .preference_tiers(upstreams)
                .find_map(|tier| pick(&tier))
                .or_else(|| pick(upstreams))
        };
        let mut found = find(&refused_at);
        if found.is_none() && node_asked {
            // The call has already waited for a route update. Try again the targets that earlier
            // reported not serving the endpoint, because they may serve it now.
            refused_at.retain(|refused| refused.failure != Failure::Stale);
            found = find(&refused_at);
        }
        let upstream = found?;
        Some(Choice {
            upstream,
            load_tag: LoadTag::new(endpoint, upstream.place, profile),
            has_alternative,
            is_sticky: client.is_some(),
            may_substitute,
        })
    }

    /// Returns whether the link to `target`, or all its tunnels for `endpoint`, have gone silent.
    pub(super) fn is_silent(&self, endpoint: &RouteKey, target: Target) -> bool {
        matches!(target, Target::Node(node) if self.links.silent_nodes().contains(&node))
            || self.routes.availability(endpoint).is_silent(target)
    }

    fn distances(&self, endpoint: &RouteKey, upstreams: &[Upstream]) -> Distances {
        // An agent opens an extra tunnel while large bodies fill its link. That tunnel seems distant
        // because its pings queue behind those bodies, although it exists for the other calls.
        let is_congested = || upstreams.iter().any(|upstream| self.loads.is_busy(upstream.place));
        let agent_distance = self.routes.agent_distances(endpoint).filter(|_| !is_congested());
        Distances::new(upstreams, |target| {
            let to_node = match target {
                Target::Node(node) => self.node_distance(node),
                Target::Tunnel { .. } => Duration::ZERO,
            };
            let to_agent = agent_distance.as_ref().map(|distance| distance(target).to_duration());
            to_node + to_agent.unwrap_or_default()
        })
    }
}

/// Returns the upstreams that are still eligible for a retry, given the refusals in
/// `refusing_targets`.
///
/// A remote node with several upstreams gets one attempt for each of them. The reason is that the
/// remote node does not try all its upstreams itself if the request has a body.
fn eligible_upstreams(upstreams: &[Upstream], refused_at: &[FailedAttempt]) -> Vec<Upstream> {
    let left = |u: &&Upstream| {
        let mut refusals = refused_at.iter().filter(|refused| refused.place == u.place);
        refusals.clone().count() < usize::try_from(u.weight).unwrap_or(usize::MAX)
            && refusals.all(|refused| refused.failure != Failure::Stale)
    };
    upstreams.iter().filter(left).copied().collect()
}
