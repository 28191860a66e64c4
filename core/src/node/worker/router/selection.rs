//! Selects one of a call's upstreams, given the usability and the rank of each.

use super::health::{Ranking, WatchedChoice};
use super::replicas::Group;
use super::usability::Signals;
use super::{Attempt, Destination};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::message::PendingCall;
use crate::protocols::http1::rules;
use crate::routing::{
    AgentDistance, Distances, FailedAttempt, Failure, LoadTag, Protocol, RouteKey, Routes,
    Selector, Target, Upstream,
};

/// The routes and signals from which one attempt's target is selected.
pub(super) struct Selection<'a> {
    pub(super) routes: &'a Routes,
    pub(super) signals: Signals<'a>,
}

/// The result of load balancing.
pub(super) struct Choice {
    upstream: Upstream,
    load_tag: LoadTag,
    /// Whether the result of the attempt can show that the upstream is worse than others.
    is_comparable: bool,
    /// Whether the client is bound to the upstream.
    is_sticky: bool,
    /// Whether a shortcut may carry the call instead of the link to the upstream.
    may_substitute: bool,
}

impl Selection<'_> {
    /// Chooses an upstream from the best tier of `ranking` that has one for the call, and from
    /// `group` if there is one. `link_rtt` returns the round-trip time of the link to a node.
    #[inline]
    pub(super) fn balance(
        &self,
        pending: &PendingCall,
        attempt: Attempt,
        group: Option<&Group>,
        ranking: &Ranking,
        link_rtt: impl Fn(InstanceId) -> Option<Duration>,
        rng: &mut Rng,
    ) -> Option<Choice> {
        let Attempt { has_waited, refusals, mut refused_at, .. } = attempt;
        let PendingCall { endpoint, head, tried, .. } = pending;
        let loads = self.signals.loads;
        let all = self.signals.route.upstreams;
        let has_alternative = all.len() > 1;
        let upstreams = group.map_or(all, |group| group.upstreams.as_slice());
        let profile = has_alternative.then(|| loads.profile(endpoint, head));
        let distances =
            if has_alternative { self.distances(link_rtt) } else { Distances::default() };
        // With connection-bound authentication, keep the client on the same agent while that agent
        // is available.
        let client = head.fields.get(rules::CONNECTION_ID_HEADER);
        // Only the first attempt of a call that any agent may serve can take a substitute.
        let may_substitute = client.is_none() && group.is_none() && tried.is_none() && !has_waited;
        let last_resorts = self.last_resort_upstreams(pending, may_substitute);
        let selector = Selector {
            loads,
            path_health: |target| self.signals.path(target),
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
                    selector.choose(&preferred, rng)
                })
                .or_else(|| selector.choose(upstreams, rng))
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
        if found.is_none() && has_waited {
            // The call has already waited for a route update. Try again the targets that earlier
            // reported not serving the endpoint, because they may serve it now.
            refused_at.retain(|refused| refused.failure != Failure::Stale);
            found = find(&refused_at);
        }
        if found.is_none() && tried.is_none() && refusals == 0 && !refused_at.is_empty() {
            // Only similar calls were refused, and the service may be back.
            found = find(&[]);
        }
        let upstream = found?;
        // The failures of some of a node's replicas say nothing about the node as a whole.
        let is_whole = group.is_none_or(|group| {
            group.upstreams.iter().any(|one| one.place == upstream.place && all.contains(one))
        });
        Some(Choice {
            upstream,
            load_tag: LoadTag::new(endpoint, upstream.place, profile),
            is_comparable: has_alternative && is_whole,
            is_sticky: client.is_some() || group.is_some_and(Group::has_one_replica),
            may_substitute: may_substitute && endpoint.protocol == Protocol::Http,
        })
    }

    /// Returns the target for a chosen upstream: either that upstream, or a shortcut to its agent.
    #[inline]
    pub(super) fn destination(
        &self,
        endpoint: &RouteKey,
        choice: &Choice,
        ranking: &Ranking,
        rng: &mut Rng,
    ) -> Destination {
        let Choice { upstream, load_tag, is_comparable, is_sticky, may_substitute } = *choice;
        let shortcut =
            if may_substitute { self.shortcut(endpoint, upstream, ranking, rng) } else { None };
        let is_watched = is_comparable || shortcut.is_some();
        Destination {
            target: shortcut.map_or(upstream.place, |(target, _)| target),
            bypassed_node: shortcut.map(|(_, node)| node),
            load_tag,
            may_cause_shortcut: may_substitute && self.signals.is_forwarded,
            watched: is_watched.then(|| WatchedChoice {
                endpoint: endpoint.clone(),
                upstream,
                is_sticky,
            }),
        }
    }

    /// Returns a shortcut that can carry a call to the `chosen` node, and that node.
    fn shortcut(
        &self,
        endpoint: &RouteKey,
        chosen: Upstream,
        ranking: &Ranking,
        rng: &mut Rng,
    ) -> Option<(Target, InstanceId)> {
        let Target::Node(node) = chosen.place else { return None };
        let rank = |target| ranking.rank(target);
        let is_healthy = |target| self.signals.has_healthy_path(target);
        let loads = self.signals.loads;
        let shortcut =
            self.routes.choose_shortcut(endpoint, chosen, loads, rank, is_healthy, rng)?;
        is_healthy(chosen.place).then_some((shortcut, node))
    }

    /// Chooses an upstream that the resumption of a TCP connection has not `tried` yet.
    ///
    /// The choice ignores the load, which would favor a dead tunnel on every attempt. It ignores the
    /// service's health too, because the agent already has the connection to the service.
    #[cold]
    pub(super) fn resumption(
        &self,
        endpoint: &RouteKey,
        tried: &[FailedAttempt],
        rng: &mut Rng,
    ) -> Option<Target> {
        let tried: BTreeSet<_> = tried.iter().map(|tried| tried.place).collect();
        let is_excluded = |target: Target| {
            tried.contains(&target) || self.signals.is_forwarded && target.is_remote()
        };
        let upstreams = self.routes.upstreams(endpoint).iter().copied();
        let (reachable, others): (Vec<_>, Vec<_>) = upstreams
            .filter(|upstream| !is_excluded(upstream.place))
            .partition(|upstream| self.signals.usability(*upstream).reaches_agent());
        let candidates = if reachable.is_empty() { others } else { reachable };
        let index = to_usize(rng.below(to_u64(candidates.len())));
        candidates.get(index).map(|upstream| upstream.place)
    }

    /// Prepares the retry of a call that was lost on a shortcut. `holder` is the node that the
    /// shortcut bypassed, which may be down too.
    ///
    /// Sets `call.tried` to control whether the retry may go to that node. Returns `true` to retry
    /// now, or `false` to wait for a route update.
    pub(super) fn reroute_lost_call(
        &self,
        holder: InstanceId,
        call: &mut PendingCall,
        waited: bool,
    ) -> bool {
        let target = Target::Node(holder);
        let mut others =
            self.routes.upstreams(&call.endpoint).iter().filter(|one| one.place != target);
        let better = others.clone().any(|one| self.signals.has_healthy_path(one.place));
        if waited {
            let last = FailedAttempt { place: target, failure: Failure::Unreached };
            call.tried = (better || !self.signals.has_healthy_path(target)).then_some(last);
        } else if others.next().is_some() {
            // Record the bypassed node as no longer serving the endpoint. That makes the call wait
            // for a route update even though other upstreams are known.
            call.tried = Some(FailedAttempt { place: target, failure: Failure::Stale });
        }
        waited || better
    }

    /// Returns the upstreams that a call should use only as a last resort, because a shortcut
    /// indicates that an agent may be dead. Returns none while all shortcuts work.
    ///
    /// The owning node does not see the calls that hang on a shortcut, so its load balancing would
    /// send the dead agent as many calls again.
    fn last_resort_upstreams(&self, call: &PendingCall, may_substitute: bool) -> Vec<Target> {
        let shortcuts = self.routes.substitutes(&call.endpoint);
        // A call can find a shortcut silent before the control plane has told this worker.
        let fails = |&(target, _): &(Target, InstanceId)| {
            !self.signals.has_healthy_path(target)
                || call.tried.is_some_and(|tried| tried.place == target)
        };
        if !shortcuts.iter().any(fails) {
            return Vec::new();
        }
        let is_doubted = |node| {
            let mut its = shortcuts.iter().filter(|(_, holder)| Target::Node(*holder) == node);
            its.clone().any(fails) && (!may_substitute || its.all(fails))
        };
        let targets = self.routes.upstreams(&call.endpoint).iter().map(|upstream| upstream.place);
        targets
            .filter(|target| is_doubted(*target) || !self.signals.has_healthy_path(*target))
            .collect()
    }

    fn distances(&self, link_rtt: impl Fn(InstanceId) -> Option<Duration>) -> Distances {
        let route = self.signals.route;
        let has_distant_agent =
            route.advertisements.iter().any(|(_, agents)| agents.distance != AgentDistance::NEAR);
        // An agent opens an extra tunnel while large bodies fill its link. That tunnel seems distant
        // because its pings queue behind those bodies, although it exists for the other calls.
        let counts_agents = has_distant_agent
            && !route.upstreams.iter().any(|upstream| self.signals.loads.is_busy(upstream.place));
        Distances::new(route.upstreams, |target| {
            let to_node = match target {
                // Gossip measures no distance where UDP is blocked, so a link's measurement is the
                // fallback. Without either, the node counts as near.
                Target::Node(node) => {
                    self.signals.nodes.distance(node).or_else(|| link_rtt(node)).unwrap_or_default()
                }
                Target::Tunnel { .. } => Duration::ZERO,
            };
            if counts_agents {
                to_node + route.advertisement(target).distance.to_duration()
            } else {
                to_node
            }
        })
    }
}

/// Returns the upstreams that are still eligible for a retry, given the refusals in
/// `refused_at`.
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
