//! Decides how long a draining node waits for its agents to move (`spec/routing.md`).
//!
//! The decision needs nothing from the agents but their usual reconnection, so it works with all
//! versions. A route change costs a few lookups. Only a change of the live nodes visits every
//! endpoint.

use super::balance::local;
use super::move_pacer::MovePacer;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::sorted_map::SortedMap;
use crate::basics::sorted_set::SortedSet;
use crate::basics::time::Instant;
use crate::interface::event::{Event, Events, StrandedCause};
use crate::routing::{EndpointId, PeerHealth, Peers, RouteKey, Routes, Target, Upstream};
use crate::server::config::NodeConfig;

/// The progress of a draining node's agents toward other nodes.
#[derive(Default, Debug)]
pub(super) struct Evacuation {
    /// The endpoints that have had a tunnel to this node during the drain.
    endpoints: SortedMap<RouteKey, Peak>,
    /// The endpoints that still depend on this node.
    dependent: SortedSet<RouteKey>,
    /// The number of endpoints that have stopped depending on this node.
    moved: usize,
    /// The other nodes whose tunnels replace this node's.
    alive: SortedSet<InstanceId>,
    /// Whether another node stays. A suspected node counts, because it may only be busy.
    has_destination: bool,
    /// When `dependent` last changed or an endpoint gained a tunnel on another node.
    progress: Instant,
    /// How often the agents of each dependent endpoint have dialed this node since `progress`.
    returns: SortedMap<RouteKey, u32>,
    /// The number of endpoints in `returns` whose agents seem to reach no other node.
    pinned: usize,
    /// The latest end of the wait.
    limit: Instant,
    /// Present until all agents have been asked to move, if there are many.
    pacer: Option<MovePacer>,
    /// When the wait was last logged.
    logged: Option<Instant>,
    /// While the node waits, the time of the next review.
    due: Option<Instant>,
}

/// The agents that a draining node asks to move.
pub(super) enum Move {
    Endpoint(RouteKey),
    /// All that have not been asked yet.
    Rest,
}

/// The highest numbers of tunnels that an endpoint has had during the drain.
#[derive(Default, Debug)]
struct Peak {
    here: u32,
    elsewhere: u32,
}

impl Evacuation {
    pub(super) fn new(now: Instant, config: &NodeConfig, routes: &Routes, peers: &Peers) -> Self {
        // Leave a part of the grace period for the requests that arrive last.
        let limit = now + config.grace_period / 10 * 9;
        let mut evacuation = Self { progress: now, limit, ..Self::default() };
        evacuation.set_peers(now, routes, peers);
        routes.entries().for_each(|(endpoint, _)| evacuation.update(now, routes, endpoint));
        evacuation.pacer = MovePacer::new(&evacuation.dependent);
        evacuation
    }

    /// Handles a change of the cluster's members.
    pub(super) fn set_peers(&mut self, now: Instant, routes: &Routes, peers: &Peers) {
        self.has_destination = peers.values().any(|peer| peer.standing != PeerHealth::Leaving);
        let alive = peers.iter().filter(|(_, peer)| peer.standing == PeerHealth::Alive);
        let alive: SortedSet<_> = alive.map(|(instance, _)| *instance).collect();
        if alive != self.alive {
            self.alive = alive;
            for endpoint in self.endpoints.keys().cloned().collect::<Vec<_>>() {
                self.update(now, routes, &endpoint);
            }
        }
    }

    /// Handles a change of an endpoint's routes.
    pub(super) fn update(&mut self, now: Instant, routes: &Routes, endpoint: &RouteKey) {
        let (upstreams, available) = (routes.upstreams(endpoint), routes.availability(endpoint));
        let here = local(upstreams);
        if here == 0 && !self.endpoints.contains_key(endpoint) {
            return;
        }
        let stays = |one: &&Upstream| {
            matches!(one.place, Target::Node(instance)
                if self.alive.contains(&instance))
        };
        let elsewhere = upstreams.iter().filter(stays).map(|one| available.tunnels(*one));
        let elsewhere = elsewhere.fold(0, u32::saturating_add);
        let peak = self.endpoints.entry(endpoint.clone()).or_default();
        // Redundant tunnels count as progress too, because the others may be queued behind them.
        let mut is_progress = elsewhere > peak.elsewhere;
        *peak = Peak { here: peak.here.max(here), elsewhere: peak.elsewhere.max(elsewhere) };
        if here > 0 && elsewhere < peak.here {
            is_progress |= self.dependent.insert(endpoint.clone());
        } else if self.dependent.remove(endpoint) {
            (is_progress, self.moved) = (true, self.moved + 1);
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
        if self.dependent.contains(endpoint) {
            self.record_progress(now);
        }
    }

    /// Records that this node has refused an agent of `endpoint` that tried to register again.
    pub(super) fn on_agent_returned(&mut self, now: Instant, routes: &Routes, endpoint: RouteKey) {
        if let Some(pacer) = &mut self.pacer {
            pacer.on_answer(now, &endpoint);
        }
        if self.dependent.contains(&endpoint) {
            let enough = local(routes.upstreams(&endpoint)).saturating_mul(RETURNS_MAX);
            let returns = self.returns.entry(endpoint).or_default();
            *returns = returns.saturating_add(1);
            self.pinned += usize::from(*returns == enough);
        }
    }

    /// Returns `true` if agents must be asked to move only through [`next_move`](Self::next_move).
    pub(super) const fn is_paced(&self) -> bool {
        self.pacer.is_some()
    }

    /// Returns the agents that must be asked to move now.
    pub(super) fn next_move(&mut self, now: Instant) -> Option<Move> {
        let is_late = self.timeout().0 <= now + LAST_CALL;
        let pacer = self.pacer.as_mut()?;
        if let Some(endpoint) = pacer.next(now, &self.dependent) {
            return Some(Move::Endpoint(endpoint));
        }
        self.pacer.take_if(|pacer| is_late || pacer.is_finished()).map(|_| Move::Rest)
    }

    /// Decides whether the node must keep serving. Returns the decision if it has changed.
    pub(super) fn review(&mut self, now: Instant, events: &mut Events) -> Option<bool> {
        let (waited, (until, _)) = (self.due.is_some(), self.timeout());
        let waits = !self.dependent.is_empty() && now < until;
        if waits && self.logged.is_none_or(|logged| logged + LOG_INTERVAL <= now) {
            self.logged = Some(now);
            let (endpoints, examples) = (self.dependent.len(), self.examples());
            events.push(Event::AwaitingAgents { endpoints, examples });
        }
        self.due = self.logged.filter(|_| waits).map(|logged| until.min(logged + LOG_INTERVAL));
        if self.is_paced() {
            self.due = self.due.min(Some(now + PACING_INTERVAL));
        }
        (waits != waited).then_some(waits)
    }

    /// Returns the outcome when the node closes its tunnels, unless the node has never waited.
    pub(super) fn finish(self) -> Option<Event> {
        self.logged?;
        Some(if self.dependent.is_empty() {
            Event::AgentsMoved { endpoints: self.moved }
        } else {
            let (endpoints, examples) = (self.dependent.len(), self.examples());
            Event::AgentsStranded { endpoints, examples, cause: self.timeout().1 }
        })
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    fn record_progress(&mut self, now: Instant) {
        (self.progress, self.pinned) = (now, 0);
        self.returns.clear();
    }

    /// Returns when and why the node gives up if there is no further progress.
    fn timeout(&self) -> (Instant, StrandedCause) {
        let (patience, cause) = if !self.has_destination {
            (Duration::ZERO, StrandedCause::NoOtherNode)
        } else if self.pinned >= self.dependent.len() {
            (PINNED_TIMEOUT, StrandedCause::SameNode)
        } else {
            let backlog = u32::try_from(self.moved.min(self.dependent.len())).unwrap_or(u32::MAX);
            (STALL_TIMEOUT + STALL_PER_ENDPOINT * backlog, StrandedCause::NoProgress)
        };
        let until = self.progress + patience;
        if until < self.limit { (until, cause) } else { (self.limit, StrandedCause::GracePeriod) }
    }

    fn examples(&self) -> Vec<EndpointId> {
        self.dependent.iter().take(EXAMPLES_MAX).map(|key| key.id.clone()).collect()
    }
}

/// The number of refused attempts per tunnel after which an agent seems to reach only this node.
const RETURNS_MAX: u32 = 3;
/// How long the node waits without progress if all remaining agents keep returning to it.
const PINNED_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the node waits without progress otherwise. It lets an agent's handshake at an
/// unresponsive node time out, and the next attempt succeed.
const STALL_TIMEOUT: Duration = Duration::from_secs(12);
/// The additional wait per endpoint if a fleet stalls halfway. Attempts that have timed out can
/// fill a load balancer's queue, which then needs time to recover.
const STALL_PER_ENDPOINT: Duration = Duration::from_millis(250);
/// How long before it gives up the node asks all remaining agents to move.
const LAST_CALL: Duration = Duration::from_secs(6);
/// The maximum interval between reviews while requests are paced.
const PACING_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The number of endpoints that a log line names.
const EXAMPLES_MAX: usize = 5;
