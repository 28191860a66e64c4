//! Owns the node's routing table, and everything that decides which upstreams are in it.
//!
//! Each worker's router chooses targets, and is where a new routing signal takes effect. This part
//! puts the [`Advertisement`]s of local tunnels and of other nodes into the table, and derives this
//! node's own advertisements from them.
//!
//! One input can change several routes, and other parts follow each change. All results therefore
//! leave in order through one queue of [`Action`]s.

mod balance;
mod generated_names;
mod health;
mod move_retries;
mod newest_runs;
mod pending_calls;
mod precedence;
mod replicas;
mod suspicions;
mod table;
#[cfg(test)]
mod tests;

pub(super) use table::TunnelCounts;

use super::restart::ExpectedEndpoints;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::shared_map::SharedMap;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::interface::log_event::LogEvent;
use crate::node::api::audience::EffectiveAccess;
use crate::node::api::node_view::{AgentProtection, UpstreamHealth};
use crate::node::message::{PendingCall, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::protection::AccessReport;
use crate::routing::{
    Advertisement, EjectionChange, PeerHealth, Peers, Protocol, RouteChange, RouteKey, Routes,
    Target, TunnelState,
};
use balance::Rebalancer;
use health::Health;
use move_retries::MoveRetries;
use pending_calls::PendingCalls;
use precedence::{Change, Precedence};
use replicas::Replicas;
use suspicions::Suspicions;
use table::{Table, count_local};

/// The routes of a node, and the state from which they result.
#[derive(Debug)]
pub(super) struct Routing {
    table: Table,
    health: Health,
    suspicions: Suspicions,
    precedence: Precedence,
    replicas: Replicas,
    /// Calls that are held because an upstream for them may appear soon.
    pending_calls: PendingCalls,
    /// Calls for which a worker found no upstream. Each call is handed back to its worker once the
    /// latest routes have been sent.
    unrouted_calls: VecDeque<Box<PendingCall>>,
    rebalancer: Rebalancer,
    move_retries: MoveRetries,
    /// The earliest time at which an overloaded worker may move agents again.
    move_agents_after: Instant,
    actions: Actions,
}

/// The data that [`Routing`] reads.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) config: &'a NodeConfig,
    pub(super) snapshot: &'a Snapshot,
    pub(super) peers: &'a Peers,
}

/// An output of [`Routing`].
#[derive(Debug)]
pub(super) enum Action {
    Send(WorkerId, ToWorker),
    Broadcast(ToWorker),
    /// Change an entry in this node's gossip directory.
    Advertise(DirectoryEntry),
    Log(LogEvent),
    /// A route has changed. The other fields describe its endpoint right after that change.
    RouteChanged {
        change: RouteChange,
        tunnels: TunnelCounts,
        /// Whether the endpoint has an upstream for any protocol.
        is_online: bool,
    },
    /// A local tunnel of this endpoint is about to leave the routes.
    TunnelClosed(RouteKey),
    /// This endpoint has lost its last upstream, which was not merely outranked.
    LastUpstreamLost(RouteKey),
    /// This tunnel has responded or closed.
    SuspicionCleared(WorkerId, ConnId),
}

type Actions = VecDeque<Action>;

impl Routing {
    pub(super) fn new(config: &NodeConfig, seed: &Seed) -> Self {
        let rng = seed.fork("balance").into_rng();
        Self {
            table: Table::default(),
            health: Health::default(),
            suspicions: Suspicions::default(),
            precedence: Precedence::default(),
            replicas: Replicas::new(config.instance_id),
            pending_calls: PendingCalls::default(),
            unrouted_calls: VecDeque::new(),
            rebalancer: Rebalancer::new(config.rebalance, config.workers, rng),
            move_retries: MoveRetries::default(),
            move_agents_after: Instant::ZERO,
            actions: Actions::new(),
        }
    }

    /// Handles the addition or removal of a local upstream.
    pub(super) fn on_local_upstream(&mut self, cx: &Context<'_>, change: &RouteChange) {
        let is_replica = self.precedence.on_upstream_changed(change, self.table.routes());
        self.apply_tunnel_state(&change.key, change.target);
        self.apply_local_change(cx.now, change);
        if is_replica {
            let report = AccessReport { shared: true, ..AccessReport::default() };
            self.report_access(cx, &change.key, &[change.target], report);
        } else {
            self.review_precedence(cx, &change.key);
        }
        self.advertise(cx.now, &change.key);
    }

    /// Handles the first state of a local tunnel, which precedes its upstream, or a later state.
    pub(super) fn on_tunnel_state(
        &mut self,
        cx: &Context<'_>,
        key: &RouteKey,
        target: Target,
        state: &TunnelState,
    ) {
        // The first state takes effect together with the upstream.
        let Some(before) = self.precedence.set_state(key, target, state) else { return };
        self.health.on_tunnel_state(cx, key, target, state, before.is_silent, &mut self.actions);
        self.apply_tunnel_state(key, target);
        if state.declaration != before.declaration {
            self.review_precedence(cx, key);
        }
        self.advertise(cx.now, key);
    }

    /// Handles a shortcut that has opened or, without a `bypassed_node`, has closed.
    pub(super) fn on_shortcut(
        &mut self,
        cx: &Context<'_>,
        key: &RouteKey,
        target: Target,
        bypassed_node: Option<InstanceId>,
    ) {
        self.table.edit().set_shortcut(key.clone(), target, bypassed_node);
        if bypassed_node.is_none() {
            self.health.forget(key, target);
            self.precedence.on_shortcut_closed(key, target);
        }
        self.apply_tunnel_state(key, target);
        self.review_precedence(cx, key);
        self.advertise(cx.now, key);
        self.clear_suspicion(target);
    }

    /// Handles a worker's report that its links to a node have gone silent, or respond again.
    pub(super) fn on_link_silence(&mut self, cx: &Context<'_>, node: InstanceId, is_silent: bool) {
        if is_silent {
            self.actions.push_back(Action::Broadcast(ToWorker::LinkLost(node)));
        }
        let upstream = health::target_name(Target::Node(node), cx.peers);
        let event = LogEvent::SilenceChanged { endpoint: None, upstream, is_silent };
        self.actions.push_back(Action::Log(event));
    }

    pub(super) fn on_ejection(&mut self, cx: &Context<'_>, change: EjectionChange) {
        self.health.record_ejection(cx, change, &self.table, &mut self.actions);
    }

    /// Makes the workers ping a tunnel and avoid it until it responds.
    pub(super) fn suspect_tunnel(&mut self, target: Target) {
        self.suspicions.suspect(target, &mut self.actions);
    }

    /// Suspects the local tunnels of `endpoint`, other than `new`.
    pub(super) fn suspect_other_tunnels(&mut self, endpoint: &RouteKey, new: Target) {
        self.suspicions.suspect_others(self.table.routes(), endpoint, new, &mut self.actions);
    }

    /// Handles a tunnel that has responded or closed.
    pub(super) fn clear_suspicion(&mut self, target: Target) {
        self.suspicions.clear(target, &mut self.actions);
    }

    /// Applies a batch of changes to other nodes' directories, and only then decides precedence.
    /// Part of a batch can describe an agent that never existed, and outranking other agents even
    /// briefly would displace them for good.
    pub(super) fn on_peer_entries(
        &mut self,
        cx: &Context<'_>,
        entries: &[(InstanceId, DirectoryEntry)],
    ) {
        let mut changed = BTreeSet::new();
        for (node, entry) in entries {
            changed.extend(self.apply_peer_entry(cx.now, *node, entry));
        }
        for key in changed {
            self.review_precedence(cx, &key);
            self.update_replicas(cx.now, &key);
        }
    }

    /// Updates the agents' reports after the rules in the endpoints file have changed.
    pub(super) fn on_file_rules_changed(&mut self, cx: &Context<'_>) {
        for key in self.precedence.keys_of_agents() {
            self.review_precedence(cx, &key);
        }
    }

    /// Updates the agents' reports for the managed rules and ports that differ from `before`.
    pub(super) fn on_registry_changed(&mut self, cx: &Context<'_>, before: &Registry) {
        let registry = &cx.snapshot.registry;
        for rule in registry.rules.changes_since(&before.rules) {
            self.review_rule(cx, rule);
        }
        for tenant in registry.suspended.changes_since(&before.suspended) {
            self.review_rule(cx, tenant);
            self.review_rule(cx, &format!("{tenant}-*"));
        }
        for key in registry.ports.changes_since(&before.ports) {
            for port in registry.ports.get(key).into_iter().chain(before.ports.get(key)) {
                self.review_rule(cx, port.endpoint.as_str());
            }
        }
    }

    pub(super) fn on_peers_changed(&mut self, now: Instant, peers: &Peers) {
        self.rebalancer.set_peers(now, peers.keys().copied().collect());
    }

    /// Asks agents to move if this node holds well over its share of the upstreams.
    pub(super) fn rebalance(&mut self, cx: &Context<'_>) {
        let healthy = cx.peers.iter().filter(|(_, peer)| peer.health == PeerHealth::Alive);
        let healthy = healthy.map(|(instance, _)| *instance);
        let Some(surplus) = self.rebalancer.check_balance(cx.now, healthy) else { return };
        if surplus.starts_round {
            let event =
                LogEvent::Rebalancing { held: surplus.local_upstreams, share: surplus.fair_share };
            self.actions.push_back(Action::Log(event));
        }
        let workers = (0..cx.config.workers).map(WorkerId).zip(surplus.moves_per_worker);
        for (worker, count) in workers.filter(|(_, count)| *count > 0) {
            self.actions.push_back(Action::Send(worker, ToWorker::ShedAgents(count)));
        }
    }

    /// Records that a worker has asked an agent of each of these endpoints to move.
    pub(super) fn on_asked_to_move(&mut self, now: Instant, endpoints: Vec<RouteKey>) {
        self.move_retries.extend(now, endpoints);
    }

    /// Lets an overloaded worker move the agents that have been active `since` some time, unless
    /// any worker has done so recently.
    pub(super) fn on_worker_overloaded(&mut self, now: Instant, worker: WorkerId, since: Instant) {
        if now >= self.move_agents_after {
            self.move_agents_after = now + MOVE_AGENTS_INTERVAL;
            self.actions.push_back(Action::Send(worker, ToWorker::MoveAgents(since)));
        }
    }

    /// Makes calls wait for the agents that a restart has disconnected.
    pub(super) fn expect_endpoints(&mut self, endpoints: ExpectedEndpoints) {
        self.pending_calls.expect_endpoints(endpoints);
    }

    /// Handles a call for which a worker has no upstream. The call is returned to the worker after
    /// the node's current routes, either immediately or after waiting for a route update.
    pub(super) fn find_upstream(&mut self, cx: &Context<'_>, call: Box<PendingCall>) {
        let routes = self.table.routes();
        if cx.peers.is_empty() && !self.pending_calls.expects_agent(cx.now, &call, routes) {
            self.unrouted_calls.push_back(call);
        } else if let Err(call) = self.pending_calls.hold(cx.now, call, routes) {
            self.unrouted_calls.push_back(call);
        }
    }

    /// Removes expired state. If `now` is long after `due`, the process has been suspended.
    pub(super) fn tick(&mut self, now: Instant, due: Option<Instant>) {
        self.pending_calls.tick(now, due);
    }

    /// Stops holding the calls that have an upstream or have timed out.
    pub(super) fn release_pending_calls(&mut self, now: Instant) {
        let ready = self.pending_calls.take_ready(now, self.table.routes());
        self.unrouted_calls.extend(ready.into_iter().map(Box::new));
    }

    /// Sets the endpoints that have gone offline, which the workers receive with the routes.
    pub(super) fn set_offline(&mut self, offline: &SharedMap<()>) {
        if !offline.is_clone_of(&self.table.routes().offline) {
            self.table.edit().offline = offline.clone();
        }
    }

    /// Sends the routing table to the workers, if it has changed.
    pub(super) fn publish_routes(&mut self, now: Instant) {
        if self.table.take_changes() {
            self.release_pending_calls(now);
            let routes = Arc::new(self.table.routes().clone());
            self.actions.push_back(Action::Broadcast(ToWorker::Routes(routes)));
        }
    }

    /// Returns the calls that are no longer held to their workers. Publish the routes first.
    pub(super) fn return_calls(&mut self) {
        while let Some(call) = self.unrouted_calls.pop_front() {
            self.actions.push_back(Action::Send(call.call.worker, ToWorker::RetryRouting(call)));
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        if self.actions.is_empty() {
            // A snapshot of another node's directory queues an action for each of its endpoints.
            self.actions.shrink_to(ACTIONS_CAPACITY_MAX);
        }
        self.actions.pop_front()
    }

    /// Returns when a held call times out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending_calls.deadline()
    }

    /// Returns when to call [`Self::rebalance`].
    pub(super) fn rebalance_deadline(&self) -> Option<Instant> {
        self.rebalancer.deadline()
    }

    pub(super) const fn routes(&self) -> &Routes {
        self.table.routes()
    }

    /// Returns the tunnels that may be dead and have not yet answered a ping.
    pub(super) const fn suspected_tunnels(&self) -> &BTreeSet<Target> {
        self.suspicions.targets()
    }

    pub(super) const fn health(&self) -> &dyn UpstreamHealth {
        &self.health
    }

    pub(super) const fn agents(&self) -> &dyn AgentProtection {
        self
    }

    /// Applies one change of another node's directory. Returns the endpoint that needs a review.
    fn apply_peer_entry(
        &mut self,
        now: Instant,
        node: InstanceId,
        entry: &DirectoryEntry,
    ) -> Option<RouteKey> {
        let target = Target::Node(node);
        match *entry {
            DirectoryEntry::Route(ref key, tunnels) => {
                let weight = (tunnels > 0).then_some(tunnels);
                self.apply_remote_change(now, &RouteChange { key: key.clone(), target, weight });
                Some(key.clone())
            }
            DirectoryEntry::Advertisement(ref key, new) => {
                let old = self.set_advertisement(key, target, new);
                let is_same = new.protection == old.protection
                    && new.declaration == old.declaration
                    && new.roles == old.roles;
                (!is_same).then(|| key.clone())
            }
            DirectoryEntry::NameClaim(claim, is_set) => {
                self.precedence.generated_names.update_peer(node, claim, is_set)
            }
            DirectoryEntry::NewestRun(name, run, is_set) => {
                self.precedence.newest_runs.update_peer(node, name, run, is_set)
            }
            DirectoryEntry::Replica(name, replica, condition) => {
                self.replicas.update_peer(node, name, replica, condition)
            }
            DirectoryEntry::PlainName(..)
            | DirectoryEntry::Records(..)
            | DirectoryEntry::ObjectSupport(_)
            | DirectoryEntry::Bootstrap(_)
            | DirectoryEntry::Disk(..) => None,
        }
    }

    fn apply_remote_change(&mut self, now: Instant, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        self.precedence.clear_outranked(key, target);
        self.suspicions.suspect_substitutes(self.table.routes(), key, &mut self.actions);
        let mut known = self.table.routes().upstreams(key).iter();
        if weight.is_some_and(|new| !known.any(|old| old.place == target && old.weight >= new)) {
            self.suspect_other_tunnels(key, target);
        }
        self.apply_change(now, change);
    }

    fn apply_local_change(&mut self, now: Instant, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        if weight.is_some() {
            self.suspect_other_tunnels(key, target);
            self.suspicions.suspect_substitutes(self.table.routes(), key, &mut self.actions);
            if let Target::Tunnel { worker, conn } = target
                && self.move_retries.should_retry(now, key)
            {
                self.actions.push_back(Action::Send(worker, ToWorker::AskToMove(conn)));
            }
        } else {
            self.clear_suspicion(target);
            self.actions.push_back(Action::TunnelClosed(key.clone()));
        }
        self.apply_change(now, change);
    }

    /// Puts the advertisement of a local tunnel into the routes, or removes that of a closed one.
    fn apply_tunnel_state(&mut self, key: &RouteKey, target: Target) {
        if !target.is_remote() {
            let advertisement = self.precedence.state(target).map(Advertisement::of_tunnel);
            self.set_advertisement(key, target, advertisement.unwrap_or_default());
        }
    }

    /// Replaces the advertisement of a local tunnel or another node. Returns the previous one.
    fn set_advertisement(
        &mut self,
        key: &RouteKey,
        target: Target,
        new: Advertisement,
    ) -> Advertisement {
        let old = self.routes().route(key).advertisement(target);
        if new != old {
            self.table.edit().set_advertisement(key, target, new);
        }
        if new.available != old.available {
            self.health.forget_failure(key, target);
        }
        // An agent that has gone silent usually has more tunnels, which have no pings while they
        // have no calls. They would attract the calls that now avoid `target`, so test them first.
        if new.responsive.is_some_and(|count| old.responsive.is_none_or(|before| count < before)) {
            let tunnels = self.table.targets(key).filter_map(|target| match target {
                Target::Tunnel { worker, conn } => {
                    Some(Action::Send(worker, ToWorker::ProbeTunnel(conn)))
                }
                Target::Node(_) => None,
            });
            self.actions.extend(tunnels.take(PROBED_MAX));
        }
        old
    }

    /// Updates this node's directory after a change of its tunnels for an endpoint.
    fn advertise(&mut self, now: Instant, key: &RouteKey) {
        let tunnels = count_local(self.routes().upstreams(key));
        let advertisement = self.table.own_advertisement(key, self.precedence.own_protection(key));
        let entries = [
            DirectoryEntry::Route(key.clone(), tunnels),
            DirectoryEntry::Advertisement(key.clone(), advertisement),
        ];
        self.actions.extend(entries.map(Action::Advertise));
        self.update_replicas(now, key);
    }

    fn update_replicas(&mut self, now: Instant, key: &RouteKey) {
        self.replicas.update(now, key, &self.precedence, &mut self.table, &mut self.actions);
    }

    fn apply_change(&mut self, now: Instant, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        self.rebalancer.apply_route_change(self.table.edit(), change);
        let routes = self.table.routes();
        let keys = RouteKey::for_all_protocols(&key.id);
        self.actions.push_back(Action::RouteChanged {
            change: change.clone(),
            tunnels: TunnelCounts::new(routes, key),
            is_online: keys.iter().any(|key| !routes.upstreams(key).is_empty()),
        });
        self.health.forget_failure(key, target);
        if weight.is_none() && !self.precedence.is_outranked(key, target) {
            self.health.forget(key, target);
            if self.table.routes().upstreams(key).is_empty() {
                self.actions.push_back(Action::LastUpstreamLost(key.clone()));
            }
        }
        self.pending_calls.on_route_changed(now, change, self.table.routes());
        self.rebalancer.schedule_check(now);
    }

    fn review_rule(&mut self, cx: &Context<'_>, rule: &str) {
        for key in self.precedence.keys_under_rule(rule) {
            self.review_precedence(cx, &key);
        }
    }

    /// Removes an endpoint's outranked targets from the routes, or restores them. Workers receive
    /// the routes only afterward, so they never see a new target that has to yield.
    fn review_precedence(&mut self, cx: &Context<'_>, key: &RouteKey) {
        let needs_declaration = if key.protocol == Protocol::Http {
            cx.config.requires_grant(cx.snapshot.rules.of(&key.id).as_ref())
        } else {
            cx.snapshot.registry.has_agent_port(key)
        };
        let protection = self.precedence.own_protection(key);
        let review = self.precedence.review(key, self.table.routes(), needs_declaration);
        let has_changed =
            !review.changes.is_empty() || protection != self.precedence.own_protection(key);
        for change in review.changes {
            match change {
                Change::Advertise(entry) => self.actions.push_back(Action::Advertise(entry)),
                Change::Upstream(change) if change.target.is_remote() => {
                    self.apply_change(cx.now, &change);
                }
                Change::Upstream(change) => self.apply_local_change(cx.now, &change),
                Change::Shortcut(target, bypassed_node) => {
                    self.table.edit().set_shortcut(key.clone(), target, bypassed_node);
                }
            }
        }
        if has_changed {
            self.advertise(cx.now, key);
        }
        if let Some((upstreams, report)) = review.report {
            self.report_access(cx, key, &upstreams, report);
        }
    }

    fn report_access(
        &mut self,
        cx: &Context<'_>,
        key: &RouteKey,
        upstreams: &[Target],
        report: AccessReport,
    ) {
        let Context { config, snapshot, .. } = *cx;
        let routes = self.table.routes();
        let access =
            EffectiveAccess { config, snapshot, routes, agents: self.agents(), history: None };
        let mut restrictions = BTreeMap::new();
        for target in upstreams.iter().filter(|target| !target.is_remote()) {
            let agents = self.agents_behind(key, *target);
            restrictions.entry(agents).or_insert_with(|| access.restrictions(key, agents));
        }
        self.precedence.report_access(
            routes,
            key,
            upstreams,
            report,
            &restrictions,
            &mut self.actions,
        );
    }
}

/// The capacity that the empty queue of actions keeps.
const ACTIONS_CAPACITY_MAX: usize = 256;
/// The maximum number of an endpoint's tunnels that one silence causes to be tested.
const PROBED_MAX: usize = 64;
/// Minimum interval between two rounds of moving agents away from an overloaded worker. Each move
/// leaves the old tunnel open until its long-running calls finish.
const MOVE_AGENTS_INTERVAL: Duration = Duration::from_mins(10);
