//! Applies new and lost upstreams to the routing table, and rebalances the node's tunnels.

use super::{ControlPlane, Lifecycle, balance};
use crate::basics::id::WorkerId;
use crate::interface::host::Action;
use crate::interface::log_event::LogEvent;
use crate::node::message::ToWorker;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::routing::{AgentDistance, RouteChange, RouteKey, ShortKey, Target};

impl ControlPlane {
    /// Handles the addition or removal of a local upstream.
    pub(super) fn on_local_upstream_changed(&mut self, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        if weight.is_some() {
            self.suspect_other_tunnels(key, target);
            self.suspect_substitutes(key);
            if let Target::Tunnel { worker, conn } = target
                && self.move_retries.should_retry(self.clock.now(), key)
            {
                self.send_to_worker(worker, ToWorker::AskToMove(conn));
            }
        } else {
            self.clear_suspicion(target);
            if let Some(evacuation) = &mut self.evacuation {
                evacuation.on_tunnel_closed(self.clock.now(), key);
            }
        }
        self.apply_route_change(change);
        let upstreams = balance::count_local(self.routes.upstreams(key));
        self.advertise(DirectoryEntry::Route(key.clone(), upstreams));
        if !self.routes.availability(key).is_fully_responsive()
            || self.routes.agent_distances(key).is_some()
        {
            self.advertise_tunnel_states(key);
        }
    }

    /// Records the distance to the agent of a local tunnel.
    pub(super) fn on_agent_distance(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
        distance: AgentDistance,
    ) {
        if self.routes.set_agent_distance(&ShortKey::from_route_key(endpoint), target, distance) {
            self.has_route_changes = true;
            self.advertise_tunnel_states(endpoint);
        }
    }

    /// Handles the addition or removal of another node's upstream.
    pub(super) fn on_remote_upstream_changed(&mut self, change: &RouteChange) {
        let RouteChange { ref key, target, weight } = *change;
        self.suspect_substitutes(key);
        let mut known = self.routes.upstreams(key).iter();
        if weight.is_some_and(|new| !known.any(|old| old.place == target && old.weight >= new)) {
            self.suspect_other_tunnels(key, target);
        }
        self.apply_route_change(change);
    }

    pub(super) fn apply_route_change(&mut self, change: &RouteChange) {
        self.rebalancer.apply_route_change(&mut self.routes, change);
        self.quotas.on_route_changed(change);
        let RouteChange { ref key, target, weight } = *change;
        self.report_route(key);
        self.forget_failure(ShortKey::from_route_key(key), target);
        if let Some(evacuation) = &mut self.evacuation {
            evacuation.on_route_changed(self.clock.now(), &self.routes, key);
        }
        if weight.is_none() && !self.precedence.is_standby(key, target) {
            self.forget_health(key, target);
            self.traffic.on_upstream_removed(self.clock.now(), key, &self.routes);
        }
        self.pending_calls.on_route_changed(self.clock.now(), change, &self.routes);
        self.rebalancer.schedule_check(self.clock.now());
        self.has_route_changes = true;
    }

    /// Asks agents to move if this node holds well over its share of the upstreams.
    pub(super) fn rebalance(&mut self) {
        let (Some(cluster), Lifecycle::Serving) = (&self.cluster, &self.lifecycle) else { return };
        let peers = cluster.healthy_peers();
        let Some(surplus) = self.rebalancer.check_balance(self.clock.now(), peers) else { return };
        if surplus.starts_round {
            let (held, share) = (surplus.local_upstreams, surplus.fair_share);
            self.actions.push_back(Action::Note(LogEvent::Rebalancing { held, share }));
        }
        let workers = (0..self.workers).map(WorkerId).zip(surplus.moves_per_worker);
        for (worker, count) in workers.filter(|(_, count)| *count > 0) {
            self.send_to_worker(worker, ToWorker::ShedAgents(count));
        }
    }
}
