//! Holds calls briefly when their endpoint has no known upstream but may get one soon.
//!
//! Gossip about a new endpoint reaches a node shortly after the agent is reported online. When an
//! agent moves, a node may learn of the removal before the addition. Waiting avoids failing calls
//! that would succeed a moment later. A node without peers expects no gossip, so it holds a call
//! only if it expects the endpoint's agent back.

use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::control_plane::restart::ExpectedEndpoints;
use crate::node::message::PendingCall;
use crate::node::model::fair_shares::FairShares;
use crate::routing::{FailedAttempt, Failure, RouteChange, RouteKey, Routes};

/// The calls that are waiting for their endpoint to get an upstream, and the state that determines
/// how long each may wait.
#[derive(Default, Debug)]
pub(super) struct PendingCalls {
    calls: VecDeque<HeldCall>,
    shares: FairShares<Option<RouteKey>, CALLS_PER_ENDPOINT>,
    /// Endpoints that recently lost their last upstream, and when.
    recently_offline: BTreeMap<RouteKey, Instant>,
    /// When expired entries were last removed from the map of endpoints that lost their last
    /// upstream.
    last_pruned_at: Option<Instant>,
    /// The time until which the routes may be out of date because the process was suspended and
    /// missed gossip.
    routes_stale_until: Option<Instant>,
    expected: ExpectedEndpoints,
}

#[derive(Debug)]
struct HeldCall {
    deadline: Instant,
    call: Box<PendingCall>,
    /// The endpoint whose share the call uses. Endpoints that have not been served recently all use
    /// the share `None`, because a client can make up any number of names.
    share_key: Option<RouteKey>,
    /// Whether every known upstream has reported that it no longer serves the endpoint, and no
    /// upstream has been added since.
    all_upstreams_stale: bool,
}

impl PendingCalls {
    /// Makes calls wait for the agents that a restart has disconnected.
    pub(super) fn expect_endpoints(&mut self, endpoints: ExpectedEndpoints) {
        self.expected = endpoints;
    }

    /// Holds a call that has no upstream, if one may appear soon. Returns the call in `Err` if
    /// waiting would not help.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        call: Box<PendingCall>,
        routes: &Routes,
    ) -> Result<(), Box<PendingCall>> {
        let served = has_upstream(&call, routes);
        // Just after this process resumes from a suspension, a call may have failed even though the
        // other node is healthy, so try that node again.
        let known = !routes.upstreams(&call.endpoint).is_empty();
        let again = known && self.routes_stale_until.is_some() && call.tried.is_some();
        let all_stale = call.tried.is_some_and(|tried| tried.failure == Failure::Stale);
        if served && !again && !all_stale {
            return Err(call);
        }
        let exists = known
            || self.recently_offline.contains_key(&call.endpoint)
            || self.expected.was_online(&call.endpoint.id);
        let share = exists.then(|| call.endpoint.clone());
        if !self.shares.acquire_for_tenant(&share, share.as_ref().map(|key| key.id.tenant_name())) {
            return Err(call);
        }
        // Wait for the agent to reconnect only if the routing table has no other upstream. If it
        // has one, the worker's routes were merely out of date, and no further update will arrive.
        let gone = self
            .recently_offline
            .get(&call.endpoint)
            .copied()
            .or((all_stale && !served).then_some(now));
        let gone = gone.map(|since| since + RECONNECT_WINDOW);
        let expected = self.expected_until(now, &call, routes);
        let others =
            [gone, expected, self.routes_stale_until].into_iter().flatten().filter(|_| !again);
        let deadline = others.fold(now + GOSSIP_DELAY, Instant::max);
        let target = self.calls.iter().position(|other| other.deadline > deadline);
        let held = HeldCall { deadline, call, share_key: share, all_upstreams_stale: all_stale };
        self.calls.insert(target.unwrap_or(self.calls.len()), held);
        Ok(())
    }

    /// Handles a route change, which may add an upstream to an endpoint or remove its last one.
    pub(super) fn on_route_changed(&mut self, now: Instant, change: &RouteChange, routes: &Routes) {
        let endpoint = &change.key;
        if change.weight.is_some() {
            self.expected.on_returned(&endpoint.id, now + RECONNECT_WINDOW);
            let calls = self.calls.iter_mut().filter(|held| held.call.endpoint == *endpoint);
            calls.for_each(|held| held.all_upstreams_stale = false);
        }
        if !routes.upstreams(endpoint).is_empty() {
            self.recently_offline.remove(endpoint);
        } else if self.recently_offline.len() < RECENTLY_OFFLINE_MAX {
            self.recently_offline.insert(endpoint.clone(), now);
            // The endpoint has lost its last upstream. Forget where its held calls failed and
            // extend their wait, because the agent may reconnect at the same target.
            for HeldCall { deadline, call, .. } in &mut self.calls {
                if call.endpoint == *endpoint && call.tried.take().is_some() {
                    *deadline = (now + RECONNECT_WINDOW).max(*deadline);
                }
            }
            self.calls.make_contiguous().sort_by_key(|held| held.deadline);
        }
    }

    /// Removes and returns the calls that now have an upstream or have timed out.
    pub(super) fn take_ready(&mut self, now: Instant, routes: &Routes) -> Vec<PendingCall> {
        let mut over = Vec::new();
        let catching_up = self.routes_stale_until.is_some();
        self.calls.retain_mut(
            |HeldCall { deadline, call, share_key: share, all_upstreams_stale: all_stale }| {
                let doubts = *all_stale || call.tried.is_some() && catching_up;
                let stays = *deadline > now && (doubts || !has_upstream(call, routes));
                if !stays {
                    self.shares
                        .release_for_tenant(share, share.as_ref().map(|key| key.id.tenant_name()));
                    let tried = call.tried.filter(|_| !catching_up);
                    over.push(PendingCall { tried, ..(**call).clone() });
                }
                stays
            },
        );
        over
    }

    /// Removes expired state, and detects whether the process was suspended. A suspension is
    /// assumed if `now` is long after the timer's deadline, `due`.
    pub(super) fn tick(&mut self, now: Instant, due: Option<Instant>) {
        if due.is_some_and(|due| PauseDetector::new(SUSPEND_THRESHOLD).was_paused(now, due)) {
            self.routes_stale_until = Some(now + CATCH_UP_PERIOD);
        }
        self.routes_stale_until = self.routes_stale_until.filter(|until| *until > now);
        if self.last_pruned_at.is_none_or(|last| now.since(last) > RECONNECT_WINDOW) {
            self.last_pruned_at = Some(now);
            self.recently_offline.retain(|_, since| *since + RECONNECT_WINDOW > now);
            self.expected.prune(now);
        }
    }

    /// Returns the earliest time at which a call stops waiting for an upstream.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.calls.front().map(|held| held.deadline)
    }

    /// Returns whether the call's agent has just left, or has not returned since the restart.
    pub(super) fn expects_agent(&self, now: Instant, call: &PendingCall, routes: &Routes) -> bool {
        let left_at = self.recently_offline.get(&call.endpoint);
        // A worker can lose a tunnel before the routes do.
        let is_tunnel_gone =
            |tried: FailedAttempt| matches!(tried.failure, Failure::Stale | Failure::Unreached);
        left_at.is_some_and(|at| now < *at + RECONNECT_WINDOW)
            || call.tried.is_some_and(is_tunnel_gone)
            || self.expected_until(now, call, routes).is_some()
    }

    /// Returns until when a call waits for an agent that has not returned since the restart.
    fn expected_until(&self, now: Instant, call: &PendingCall, routes: &Routes) -> Option<Instant> {
        let deadline = self.expected.deadline(now, &call.endpoint.id)?;
        let has_returned = !routes.upstreams(&call.endpoint).is_empty()
            || self.recently_offline.contains_key(&call.endpoint);
        (!has_returned).then_some(deadline)
    }
}

/// Returns whether the call's endpoint has an upstream to try. The target at which the call already
/// failed does not count, because gossip about its removal may still be in transit.
fn has_upstream(call: &PendingCall, routes: &Routes) -> bool {
    let tried = call.tried.map(|tried| tried.place);
    routes.upstreams(&call.endpoint).iter().any(|upstream| Some(upstream.place) != tried)
}

/// How long gossip about a new endpoint may take to arrive from another node.
const GOSSIP_DELAY: Duration = Duration::from_millis(250);
/// How long an agent may take to reconnect through another node.
const RECONNECT_WINDOW: Duration = Duration::from_secs(2);
/// A timer that fires this late indicates a suspended process, not merely a busy machine.
const SUSPEND_THRESHOLD: Duration = Duration::from_secs(2);
/// How long a node needs to catch up on gossip after a suspension.
const CATCH_UP_PERIOD: Duration = Duration::from_secs(4);
/// The maximum number of calls that may wait for an upstream of one endpoint. Further calls are
/// handed back to their workers immediately.
const CALLS_PER_ENDPOINT: usize = 1_024;
/// The maximum number of endpoints remembered as having recently lost their last upstream.
const RECENTLY_OFFLINE_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::{ConnIds, InstanceId, Side, WorkerId};
    use crate::node::message::CallId;
    use crate::protocols::head::{Fields, RequestHead};
    use crate::routing::Target;
    use http::Method;

    #[test]
    fn one_endpoint_cannot_fill_the_queue_of_pending_calls() {
        let mut pending = PendingCalls::default();
        let routes = Routes::default();
        for name in ["greedy", "modest"] {
            let left = RouteChange {
                key: name.parse().unwrap(),
                target: Target::Node(InstanceId(1)),
                weight: None,
            };
            pending.on_route_changed(Instant::ZERO, &left, &routes);
        }
        let conn = ConnIds::new(Side::Accepted).issue();
        let hold = |pending: &mut PendingCalls, name: &str| {
            let call = PendingCall {
                call: CallId { worker: WorkerId(0), conn, serial: 1 },
                endpoint: name.parse().unwrap(),
                tried: None,
                head: RequestHead::new(Method::GET, b"/", Fields::new()),
                end: true,
            };
            pending.hold(Instant::ZERO, Box::new(call), &routes).is_ok()
        };
        let made_up = (0..5_000).filter(|at| hold(&mut pending, &alloc::format!("x{at}"))).count();
        let greedy = (0..5_000).filter(|_| hold(&mut pending, "greedy")).count();
        assert_eq!((made_up, greedy), (CALLS_PER_ENDPOINT, CALLS_PER_ENDPOINT / 2));
        assert!((0..100).all(|_| hold(&mut pending, "modest")));
        pending.take_ready(Instant::ZERO + RECONNECT_WINDOW, &routes);
        assert!(
            (0..CALLS_PER_ENDPOINT).all(|_| hold(&mut pending, "greedy")),
            "the slots are free again"
        );
    }

    #[test]
    fn failed_call_waits_for_a_new_upstream() {
        for failure in [Failure::Stale, Failure::Lost, Failure::Unreached] {
            let endpoint: RouteKey = "a".parse().unwrap();
            let [first, second] = [1, 2].map(|instance| Target::Node(InstanceId(instance)));
            let serves = |target| RouteChange { key: endpoint.clone(), target, weight: Some(1) };
            let mut pending = PendingCalls::default();
            let mut routes = Routes::default();
            routes.update(&serves(first));
            let conn = ConnIds::new(Side::Accepted).issue();
            let call = PendingCall {
                call: CallId { worker: WorkerId(0), conn, serial: 1 },
                endpoint: endpoint.clone(),
                tried: Some(FailedAttempt { place: first, failure }),
                head: RequestHead::new(Method::GET, b"/", Fields::new()),
                end: true,
            };
            // If the worker has tried all known upstreams, only a new upstream releases the call.
            let mut waits = PendingCalls::default();
            let mut both = routes.clone();
            both.update(&serves(second));
            let held = waits.hold(Instant::ZERO, Box::new(call.clone()), &both).is_ok();
            assert_eq!(held, failure == Failure::Stale);
            assert_eq!(waits.take_ready(Instant::ZERO, &both).len(), 0);
            // After a suspension, the call is retried at the same target.
            let mut woken = PendingCalls::default();
            let late = Instant::ZERO + SUSPEND_THRESHOLD * 2;
            woken.tick(late, Some(Instant::ZERO));
            assert!(woken.hold(late, Box::new(call.clone()), &routes).is_ok());
            assert_eq!(woken.take_ready(late + GOSSIP_DELAY, &routes)[0].tried, None);
            assert!(pending.hold(Instant::ZERO, Box::new(call), &routes).is_ok(), "{failure:?}");
            assert_eq!(pending.take_ready(Instant::ZERO, &routes).len(), 0);
            let patience = if failure == Failure::Stale { RECONNECT_WINDOW } else { GOSSIP_DELAY };
            assert_eq!(pending.deadline(), Some(Instant::ZERO + patience));
            let leaves = RouteChange { weight: None, ..serves(first) };
            routes.update(&leaves);
            pending.on_route_changed(Instant::ZERO, &leaves, &routes);
            assert_eq!(pending.deadline(), Some(Instant::ZERO + RECONNECT_WINDOW));
            let comes = serves(if failure == Failure::Stale { first } else { second });
            routes.update(&comes);
            pending.on_route_changed(Instant::ZERO, &comes, &routes);
            assert_eq!(pending.take_ready(Instant::ZERO, &routes).len(), 1);
        }
    }
}
