//! Load balancing: chooses one of an endpoint's upstreams for each call.

use super::key::RouteKey;
use super::peers::PeerHealth;
use super::routes::{Target, Upstream};
use super::sessions::{CallProfile, LoadTag, Sessions};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, fnv1a};
use crate::basics::time::Instant;
use crate::protocols::head::RequestHead;

/// One worker's load-balancing state: the calls in flight to each target, and the targets to avoid.
///
/// Pair each [`begin`](Self::begin) with one [`end`](Self::end), also if the call fails. One value
/// covers all endpoints, because the calls to another node share a link.
#[derive(Clone, Default, Debug)]
pub struct Loads {
    /// The number of calls in flight to each target, and the node for which it substitutes, if any.
    calls: BTreeMap<Target, (u32, Option<InstanceId>)>,
    /// For each other node, the calls in flight on its substitutes, which count toward its load.
    substitute_calls: BTreeMap<Target, u32>,
    /// The sessions, which `calls` omits.
    sessions: Sessions,
    /// Targets that are congested by large bodies, each with the time at which that mark expires.
    busy: VecDeque<(Instant, Target)>,
    /// Tunnels that are suspected of being dead.
    suspected: BTreeSet<Target>,
    /// Tunnels whose agents could not reach their service, each with the time until which it is
    /// avoided, in the order of their latest refusals.
    avoided: VecDeque<(Instant, Target)>,
}

impl Loads {
    /// Creates the state for a worker with no calls in flight.
    pub const fn new() -> Self {
        Self {
            calls: BTreeMap::new(),
            substitute_calls: BTreeMap::new(),
            sessions: Sessions::new(),
            busy: VecDeque::new(),
            suspected: BTreeSet::new(),
            avoided: VecDeque::new(),
        }
    }

    /// Marks a local tunnel as possibly dead, for example because a ping is overdue. Until you call
    /// [`trust`](Self::trust), the tunnel is chosen only if no upstream is healthy. Marking another
    /// node has no effect.
    pub fn suspect(&mut self, target: Target) {
        self.suspected.insert(target);
    }

    /// Removes the "possibly dead" mark from a tunnel that has responded or closed.
    pub fn trust(&mut self, target: Target) {
        self.suspected.remove(&target);
    }

    /// Briefly avoids a local tunnel whose agent could not reach its service.
    pub(crate) fn avoid(&mut self, now: Instant, target: Target) {
        if !target.is_remote() {
            self.avoided.retain(|(_, other)| *other != target);
            // Bound the list: lookups are linear, and avoiding this many tunnels at once does not
            // help.
            self.avoided.truncate(AVOIDED_MAX - 1);
            self.avoided.push_back((now + AVOID_DURATION, target));
        }
    }

    /// Removes expired entries from the lists of avoided and busy targets.
    pub(crate) fn expire(&mut self, now: Instant) {
        for list in [&mut self.avoided, &mut self.busy] {
            while list.pop_front_if(|(until, _)| *until <= now).is_some() {}
        }
    }

    /// Returns the health of the connection to `target`, or `None` if the target must not be
    /// chosen. `node_health` returns that result for another node.
    pub(crate) fn path_health(
        &self,
        target: Target,
        node_health: impl FnOnce(InstanceId) -> Option<PeerHealth>,
    ) -> Option<PeerHealth> {
        match target {
            Target::Tunnel { .. } if self.is_degraded(target) => Some(PeerHealth::Suspect),
            Target::Tunnel { .. } => Some(PeerHealth::Alive),
            Target::Node(instance) => node_health(instance),
        }
    }

    /// Returns `true` if other targets are preferred to this tunnel, because it may be dead or its
    /// agent recently failed to reach the service.
    fn is_degraded(&self, target: Target) -> bool {
        self.suspected.contains(&target) || self.refusal_rank(target).is_some()
    }

    /// Returns the number of avoided tunnels whose latest refusal precedes that of `target`, if
    /// `target` is avoided.
    fn refusal_rank(&self, target: Target) -> Option<usize> {
        self.avoided.iter().position(|(_, other)| *other == target)
    }

    /// Increments the number of calls in flight to `target`.
    pub fn begin(&mut self, target: Target) {
        self.begin_for(target, None, LoadTag::default());
    }

    /// Increments the number of calls in flight to `target`. If the target substitutes
    /// for the node `holder`, the call also counts toward that node's load.
    pub(crate) fn begin_for(&mut self, target: Target, holder: Option<InstanceId>, tag: LoadTag) {
        self.sessions.begin_request(tag);
        let (calls, holder) = self.calls.entry(target).or_insert((0, holder));
        *calls = calls.saturating_add(1);
        if let Some(holder) = *holder {
            let calls = self.substitute_calls.entry(Target::Node(holder)).or_default();
            *calls = calls.saturating_add(1);
        }
    }

    /// Decrements the number of calls in flight to `target`.
    pub fn end(&mut self, target: Target) {
        if let Some((calls, holder)) = self.calls.get_mut(&target) {
            if let Some(holder) = holder.map(Target::Node) {
                match self.substitute_calls.get_mut(&holder) {
                    Some(calls) if *calls > 1 => *calls -= 1,
                    Some(_) | None => _ = self.substitute_calls.remove(&holder),
                }
            }
            *calls = calls.saturating_sub(1);
            if *calls == 0 {
                self.calls.remove(&target);
            }
        }
    }

    /// Counts a call as a session instead of a request.
    pub(crate) fn begin_session(&mut self, target: Target, tag: LoadTag) {
        self.release(target, tag);
        self.sessions.begin_session(target, tag);
    }

    /// Stops counting a request or a session.
    #[inline]
    pub(crate) fn release(&mut self, target: Target, tag: LoadTag) {
        if tag.is_session() {
            self.sessions.end_session(target, tag);
        } else {
            self.sessions.end_request(tag);
            self.end(target);
        }
    }

    /// Returns what load balancing needs to know about a new call.
    pub(crate) fn profile(&self, endpoint: &RouteKey, head: &RequestHead) -> CallProfile {
        self.sessions.profile(endpoint, head)
    }

    /// Returns the sessions at `upstream` that count as load for a new call.
    pub(super) fn competing_sessions(&self, call: CallProfile, upstream: Target) -> u32 {
        if call.opens_session { self.sessions.count(call, upstream) } else { 0 }
    }

    /// Returns the number of requests that the endpoint of a new call has in flight at `upstream`.
    pub(super) fn requests(&self, call: CallProfile, upstream: Target) -> u32 {
        match upstream {
            Target::Tunnel { .. } => self.get(upstream),
            Target::Node(node) => self.sessions.requests_at(call, node),
        }
    }

    /// Marks `target` as busy with a large body, which delays other calls. Returns `true`
    /// if the mark is new or renewed and should be shared with the other workers.
    pub(crate) fn mark_busy(&mut self, now: Instant, target: Target) -> bool {
        let known = self
            .busy
            .iter()
            .any(|(until, other)| *other == target && *until > now + BUSY_DURATION / 2);
        self.busy.retain(|(until, other)| *until > now && (known || *other != target));
        if known || self.busy.len() >= AVOIDED_MAX {
            return false;
        }
        self.busy.push_back((now + BUSY_DURATION, target));
        true
    }

    /// Returns the load of `target` if it received one more call. The load is the number
    /// of calls in flight, plus a penalty if large bodies congest the target.
    pub(super) fn projected_load(&self, target: Target) -> u64 {
        let substituted = self.substitute_calls.get(&target).copied().unwrap_or(0);
        let busy = if self.is_busy(target) { BUSY_LOAD_PENALTY } else { 0 };
        u64::from(self.get(target)) + u64::from(substituted) + busy + 1
    }

    /// Returns `true` if `target` has recently carried large bodies, which delay other
    /// calls.
    pub(crate) fn is_busy(&self, target: Target) -> bool {
        self.busy.iter().any(|(_, other)| *other == target)
    }

    /// Returns the number of calls in flight to `target`.
    pub fn get(&self, target: Target) -> u32 {
        self.calls.get(&target).map_or(0, |(calls, _)| *calls)
    }

    /// Returns the total number of calls in flight.
    pub fn total(&self) -> u64 {
        let (tunnels, nodes) = self.totals();
        tunnels + nodes
    }

    /// Returns the number of calls in flight to local tunnels and to other nodes, in that order.
    pub fn totals(&self) -> (u64, u64) {
        let mut tunnels = 0;
        let mut nodes = 0;
        let requests = self.calls.iter().map(|(target, (calls, _))| (*target, *calls));
        for (target, calls) in requests.chain(self.sessions.by_target()) {
            *if target.is_remote() { &mut nodes } else { &mut tunnels } += u64::from(calls);
        }
        (tunnels, nodes)
    }
}

/// A failed attempt of a call, which [`choose`] takes into account for the retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailedAttempt {
    /// The target of the attempt.
    pub place: Target,
    /// How the attempt failed.
    pub failure: Failure,
}

/// How an attempt to send a call to a target failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The request did not reach the target, or the target accepted no part of it.
    Unreached,
    /// The target responded that it does not serve the endpoint.
    Stale,
    /// Any other failure: the call was refused, or was lost after it may have started.
    Lost,
}

impl FailedAttempt {
    /// Returns `true` if the target that just failed is still a better choice for the retry than an
    /// unhealthy target. This applies to a remote node with several upstreams, because only one of
    /// them failed.
    fn is_retry_candidate(self, upstream: &Upstream) -> bool {
        upstream.place.is_remote() && upstream.weight > 1 && self.failure != Failure::Stale
    }

    /// Returns `true` if the target that just failed may receive the retry as a last resort. This
    /// applies to a remote node that the call never reached, because that node has not refused the
    /// call.
    fn is_last_resort_candidate(self, upstream: &Upstream) -> bool {
        upstream.place.is_remote() && self.failure == Failure::Unreached
    }
}

/// Chooses an upstream by the power of two choices: the less loaded of two random candidates.
///
/// This balances almost as well as comparing all loads, and avoids herding (Mitzenmacher, 2001). A
/// candidate's load is (calls in flight + 1) / weight. It is doubled for a remote node, because of
/// the extra hop. Pico's workers add a penalty for a candidate that is busy with large bodies.
///
/// The closure returns the health of another node, or `None` if that node is dead or unknown and
/// must not be chosen. A node that is not [`PeerHealth::Alive`], or a [suspected](Loads::suspect)
/// tunnel, is chosen only if there is no healthy upstream.
///
/// A retry excludes the target that was already `tried`, with two exceptions:
///
/// - The target is a node with several upstreams, and no other target is healthy.
/// - The target is a node that the call did not reach, and there is no other target.
///
/// Returns `None` if no upstream is eligible. The [module documentation](crate::routing) has an
/// example.
pub fn choose(
    upstreams: &[Upstream],
    loads: &Loads,
    standing: impl Fn(InstanceId) -> Option<PeerHealth>,
    tried: Option<FailedAttempt>,
    rng: &mut Rng,
) -> Option<Upstream> {
    let path_health = |target| loads.path_health(target, &standing);
    choose_with_sessions(upstreams, loads, path_health, tried, &|_| 0, rng)
}

/// Like [`choose`], but adds the result of `sessions` to the load of each target.
pub(super) fn choose_with_sessions(
    upstreams: &[Upstream],
    loads: &Loads,
    path_health: impl Fn(Target) -> Option<PeerHealth>,
    tried: Option<FailedAttempt>,
    sessions: &dyn Fn(Target) -> u32,
    rng: &mut Rng,
) -> Option<Upstream> {
    let health = |u: &Upstream| path_health(u.place);
    if let ([only], None) = (upstreams, tried) {
        return health(only).map(|_| *only);
    }
    let fit = |healthy: bool| {
        let health = &health;
        move |u: &&Upstream| {
            let fits = health(u).is_some_and(|health| (health == PeerHealth::Alive) == healthy);
            fits && tried.is_none_or(|tried| tried.place != u.place)
        }
    };
    let again = |may: fn(FailedAttempt, &Upstream) -> bool| {
        let tried = tried?;
        let upstream = upstreams.iter().find(|u| u.place == tried.place)?;
        may(tried, upstream).then_some(*upstream)
    };
    let healthy = upstreams.iter().any(|u| fit(true)(&u));
    let same = again(FailedAttempt::is_retry_candidate)
        .filter(|u| health(u) == Some(PeerHealth::Alive) && !healthy);
    if same.is_some() {
        return same;
    }
    let fits = upstreams.iter().filter(fit(healthy));
    // Avoided tunnels take turns, so that the attempts of another node's call reach each of them.
    let rank = |u: &Upstream| if healthy { None } else { loads.refusal_rank(u.place) };
    let earliest = if healthy { None } else { fits.clone().filter_map(rank).min() };
    let mut fits = fits.filter(|u| rank(u).is_none_or(|rank| Some(rank) == earliest));
    let count = fits.clone().count();
    if count == 0 {
        return again(FailedAttempt::is_last_resort_candidate).filter(|u| health(u).is_some());
    }
    if count == 1 {
        return fits.next().copied();
    }
    let bound = u64::try_from(count).unwrap_or(u64::MAX);
    let first = rng.below(bound);
    let other = (first + 1 + rng.below(bound - 1)) % bound;
    let nth = |at: u64| fits.clone().nth(usize::try_from(at).unwrap_or(0));
    let first = nth(first)?;
    let other = nth(other)?;
    let load = |target| loads.projected_load(target) + u64::from(sessions(target));
    Some(if is_less_loaded(other, first, load) { *other } else { *first })
}

/// Chooses an upstream with session affinity, by rendezvous hashing.
///
/// Returns the candidate for which the hash of the upstream and `client` is highest. A
/// client therefore keeps its upstream when other upstreams are removed, and rarely moves when one
/// is added.
pub(super) fn choose_sticky(
    client: &[u8],
    upstreams: &[Upstream],
    is_candidate: impl Fn(&Upstream) -> bool,
) -> Option<Upstream> {
    let rank = |u: &&Upstream| {
        let (kind, number) = match u.place {
            Target::Tunnel { worker, conn } => (u64::from(worker.0) + 1, conn.number()),
            Target::Node(instance) => (0, instance.0),
        };
        fnv1a(&[&kind.to_le_bytes()[..], &number.to_le_bytes(), client].concat())
    };
    upstreams.iter().filter(|upstream| is_candidate(upstream)).max_by_key(rank).copied()
}

/// Returns `true` if `a` has a strictly lower weighted load than `b`. Cross-multiplies to avoid
/// division.
fn is_less_loaded(a: &Upstream, b: &Upstream, load: impl Fn(Target) -> u64) -> bool {
    let work = |u: &Upstream| load(u.place) << u32::from(u.place.is_remote());
    let weight = |u: &Upstream| u64::from(u.weight.max(1));
    work(a) * weight(b) < work(b) * weight(a)
}

/// How long load balancing treats a connection as congested after a call has transferred a large
/// body on it.
pub(crate) const BUSY_DURATION: Duration = Duration::from_secs(10);
/// The load penalty for a target that is busy with large bodies, as an equivalent number of calls.
const BUSY_LOAD_PENALTY: u64 = 7;
/// The maximum number of entries in each of the two lists of targets to avoid: tunnels with an
/// unreachable service, and targets congested by large bodies.
const AVOIDED_MAX: usize = 64;
/// How long a tunnel is avoided after its agent could not reach the service.
const AVOID_DURATION: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn sticky_routing_survives_membership_changes() {
        let node =
            |instance: u64| Upstream { place: Target::Node(InstanceId(instance)), weight: 1 };
        let all: Vec<_> = (1..=9).map(node).collect();
        let mut counts = [0; 10];
        for client in 0..900_u64 {
            let name = client.to_le_bytes();
            let pick = |some: &[Upstream]| {
                choose_sticky(&name, some, |_| true).map(|upstream| upstream.place)
            };
            let target = pick(&all).unwrap();
            let Target::Node(instance) = target else { panic!("{target:?}") };
            counts[usize::try_from(instance.0).unwrap()] += 1;
            let fewer: Vec<_> = all
                .iter()
                .rev()
                .filter(|u| u.place == target || client % 2 == 0)
                .copied()
                .collect();
            assert_eq!(pick(&fewer), Some(target));
        }
        assert!(counts[1..].iter().all(|count| (50..200).contains(count)), "{counts:?}");
    }
}
