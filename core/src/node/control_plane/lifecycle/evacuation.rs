//! Decides how long a draining node waits for its agents to move.
//!
//! The decision needs nothing from the agents but their usual reconnection, so it works with all
//! versions. A route change costs a few lookups. Only a change of the live nodes visits every
//! endpoint.

use super::Action;
use super::move_pacer::MovePacer;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::{LogEvent, StrandedCause};
use crate::node::control_plane::routing::TunnelCounts;
use crate::routing::{EndpointId, PeerHealth, Peers, RouteKey, Routes};

/// The progress of a draining node's agents toward other nodes.
#[derive(Default, Debug)]
pub(super) struct Evacuation {
    /// The endpoints that have had a tunnel to this node during the drain.
    peak_tunnels: BTreeMap<RouteKey, PeakTunnelCounts>,
    /// The endpoints that still depend on this node.
    dependent_endpoints: BTreeSet<RouteKey>,
    /// The number of endpoints that have stopped depending on this node.
    moved_count: usize,
    /// The other nodes whose tunnels replace this node's.
    live_peers: BTreeSet<InstanceId>,
    /// Whether another node stays. A suspected node counts, because it may only be busy.
    has_destination: bool,
    /// When `dependent_endpoints` last changed or an endpoint gained a tunnel on another node.
    last_progress_at: Instant,
    /// How often the agents of each dependent endpoint have dialed this node since
    /// `last_progress_at`.
    redial_counts: BTreeMap<RouteKey, u32>,
    /// The number of endpoints in `redial_counts` whose agents seem to reach no other node.
    pinned_count: usize,
    /// The latest end of the wait.
    hard_deadline: Instant,
    /// Present until all agents have been asked to move, if there are many.
    pacer: Option<MovePacer>,
    /// When the wait was last logged.
    last_logged_at: Option<Instant>,
    /// While the node waits, the time of the next review.
    next_check: Option<Instant>,
}

/// The agents that a draining node asks to move.
pub(super) enum AgentsToMove {
    Endpoint(RouteKey),
    /// All that have not been asked yet.
    Remaining,
}

/// The highest numbers of tunnels that an endpoint has had during the drain.
#[derive(Default, Debug)]
struct PeakTunnelCounts {
    local: u32,
    remote: u32,
}

impl Evacuation {
    pub(super) fn new(
        now: Instant,
        hard_deadline: Instant,
        routes: &Routes,
        peers: &Peers,
    ) -> Self {
        let mut evacuation = Self { last_progress_at: now, hard_deadline, ..Self::default() };
        evacuation.set_peers(now, routes, peers);
        for (endpoint, _) in routes.entries() {
            evacuation.on_route_changed(now, endpoint, &TunnelCounts::new(routes, endpoint));
        }
        evacuation.pacer = MovePacer::new(&evacuation.dependent_endpoints);
        evacuation
    }

    /// Handles a change of the cluster's members.
    pub(super) fn set_peers(&mut self, now: Instant, routes: &Routes, peers: &Peers) {
        self.has_destination = peers.values().any(|peer| peer.health != PeerHealth::Leaving);
        let alive = peers.iter().filter(|(_, peer)| peer.health == PeerHealth::Alive);
        let alive: BTreeSet<_> = alive.map(|(instance, _)| *instance).collect();
        if alive != self.live_peers {
            self.live_peers = alive;
            for endpoint in self.peak_tunnels.keys().cloned().collect::<Vec<_>>() {
                self.on_route_changed(now, &endpoint, &TunnelCounts::new(routes, &endpoint));
            }
        }
    }

    /// Handles a change of an endpoint's routes.
    pub(super) fn on_route_changed(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        tunnels: &TunnelCounts,
    ) {
        let here = tunnels.local();
        if here == 0 && !self.peak_tunnels.contains_key(endpoint) {
            return;
        }
        let elsewhere = tunnels.available_on(&self.live_peers);
        let peak = self.peak_tunnels.entry(endpoint.clone()).or_default();
        // Redundant tunnels count as progress too, because the others may be queued behind them.
        let mut is_progress = elsewhere > peak.remote;
        *peak =
            PeakTunnelCounts { local: peak.local.max(here), remote: peak.remote.max(elsewhere) };
        if here > 0 && elsewhere < peak.local {
            is_progress |= self.dependent_endpoints.insert(endpoint.clone());
        } else if self.dependent_endpoints.remove(endpoint) {
            is_progress = true;
            self.moved_count += 1;
            if let Some(pacer) = &mut self.pacer {
                pacer.on_answer(now, endpoint);
            }
        }
        if is_progress {
            self.record_progress(now);
        }
    }

    /// Handles the removal of a local tunnel. For an endpoint with many agents, this is the only
    /// sign of most moves, because gossip rounds the numbers of tunnels.
    pub(super) fn on_tunnel_closed(&mut self, now: Instant, endpoint: &RouteKey) {
        if self.dependent_endpoints.contains(endpoint) {
            self.record_progress(now);
        }
    }

    /// Records that this node has refused an agent of `endpoint` that tried to register again.
    pub(super) fn on_agent_returned(&mut self, now: Instant, routes: &Routes, endpoint: RouteKey) {
        if let Some(pacer) = &mut self.pacer {
            pacer.on_answer(now, &endpoint);
        }
        if self.dependent_endpoints.contains(&endpoint) {
            let enough = TunnelCounts::new(routes, &endpoint).local().saturating_mul(REDIALS_MAX);
            let returns = self.redial_counts.entry(endpoint).or_default();
            *returns = returns.saturating_add(1);
            self.pinned_count += usize::from(*returns == enough);
        }
    }

    /// Returns `true` if agents must be asked to move only through [`next_move`](Self::next_move).
    pub(super) const fn is_paced(&self) -> bool {
        self.pacer.is_some()
    }

    /// Returns the agents that must be asked to move now.
    pub(super) fn next_move(&mut self, now: Instant) -> Option<AgentsToMove> {
        let is_late = self.give_up_deadline().0 <= now + MOVE_ALL_LEAD_TIME;
        let pacer = self.pacer.as_mut()?;
        if let Some(endpoint) = pacer.next(now, &self.dependent_endpoints) {
            return Some(AgentsToMove::Endpoint(endpoint));
        }
        self.pacer.take_if(|pacer| is_late || pacer.is_finished()).map(|_| AgentsToMove::Remaining)
    }

    /// Decides whether the node must keep serving. Returns the decision if it has changed.
    pub(super) fn decide_keep_serving(
        &mut self,
        now: Instant,
        out: &mut VecDeque<Action>,
    ) -> Option<bool> {
        let waited = self.next_check.is_some();
        let (until, _) = self.give_up_deadline();
        let waits = !self.dependent_endpoints.is_empty() && now < until;
        if waits && self.last_logged_at.is_none_or(|logged| logged + LOG_INTERVAL <= now) {
            self.last_logged_at = Some(now);
            let endpoints = self.dependent_endpoints.len();
            let examples = self.sample_endpoints();
            out.push_back(Action::Log(LogEvent::AwaitingAgents { endpoints, examples }));
        }
        self.next_check =
            self.last_logged_at.filter(|_| waits).map(|logged| until.min(logged + LOG_INTERVAL));
        if self.is_paced() {
            self.next_check = self.next_check.min(Some(now + PACING_INTERVAL));
        }
        (waits != waited).then_some(waits)
    }

    /// Returns the outcome when the node closes its tunnels, unless the node has never waited.
    pub(super) fn outcome(&self) -> Option<LogEvent> {
        self.last_logged_at?;
        Some(if self.dependent_endpoints.is_empty() {
            LogEvent::AgentsMoved { endpoints: self.moved_count }
        } else {
            let endpoints = self.dependent_endpoints.len();
            let examples = self.sample_endpoints();
            LogEvent::AgentsStranded { endpoints, examples, cause: self.give_up_deadline().1 }
        })
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_check
    }

    fn record_progress(&mut self, now: Instant) {
        self.last_progress_at = now;
        self.pinned_count = 0;
        self.redial_counts.clear();
    }

    /// Returns when and why the node gives up if there is no further progress.
    ///
    /// A lack of progress alone is no reason. An agent can be queued at a busy node for any time,
    /// and one that is gone loses its tunnel at the heartbeat timeout.
    fn give_up_deadline(&self) -> (Instant, StrandedCause) {
        let (patience, cause) = if !self.has_destination {
            (Duration::ZERO, StrandedCause::NoOtherNode)
        } else if self.pinned_count >= self.dependent_endpoints.len() {
            (PINNED_TIMEOUT, StrandedCause::SameNode)
        } else {
            return (self.hard_deadline, StrandedCause::GracePeriod);
        };
        let until = self.last_progress_at + patience;
        if until < self.hard_deadline {
            (until, cause)
        } else {
            (self.hard_deadline, StrandedCause::GracePeriod)
        }
    }

    fn sample_endpoints(&self) -> Vec<EndpointId> {
        self.dependent_endpoints
            .iter()
            .take(LOGGED_ENDPOINTS_MAX)
            .map(|key| key.id.clone())
            .collect()
    }
}

/// The number of refused attempts per tunnel after which an agent seems to reach only this node.
const REDIALS_MAX: u32 = 3;
/// How long the node waits without progress if all remaining agents keep returning to it.
const PINNED_TIMEOUT: Duration = Duration::from_secs(2);
/// How long before it gives up the node asks all remaining agents to move.
const MOVE_ALL_LEAD_TIME: Duration = Duration::from_secs(6);
/// The maximum interval between reviews while requests are paced.
const PACING_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The number of endpoints that a log line names.
const LOGGED_ENDPOINTS_MAX: usize = 5;
