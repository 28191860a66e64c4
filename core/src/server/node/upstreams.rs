//! Applies new and lost upstreams to the routing table, and rebalances the node's tunnels.

use super::{Lifecycle, Node, balance};
use crate::basics::id::WorkerId;
use crate::interface::host::Action;
use crate::interface::note::Note;
use crate::routing::{Change, Place};
use crate::server::directory_entry::DirectoryEntry;
use crate::server::message::ToWorker;

impl Node {
    /// Handles the addition or removal of a local upstream.
    pub(super) fn change(&mut self, change: &Change) {
        match change {
            Change::Put(endpoint, upstream) => {
                self.suspect_others(endpoint, upstream.place);
                self.suspect_substitutes(endpoint);
                if let Place::Tunnel { worker, conn } = upstream.place
                    && self.move_retries.take(self.clock.now(), endpoint)
                {
                    self.send_to_worker(worker, ToWorker::AskToMove(conn));
                }
            }
            Change::Remove(endpoint, place) => {
                self.trust(*place);
                if let Some(evacuation) = &mut self.evacuation {
                    evacuation.on_tunnel_closed(self.clock.now(), endpoint);
                }
            }
        }
        self.route(change);
        let (Change::Put(endpoint, _) | Change::Remove(endpoint, _)) = change;
        let upstreams = balance::local(self.routes.get(endpoint));
        self.advertise(DirectoryEntry::Route(endpoint.clone(), upstreams));
        if !self.routes.availability(endpoint).is_complete() {
            self.advertise_availability(endpoint);
        }
    }

    /// Handles the addition or removal of another node's upstream.
    pub(super) fn change_elsewhere(&mut self, change: &Change) {
        let (Change::Put(endpoint, _) | Change::Remove(endpoint, _)) = change;
        self.suspect_substitutes(endpoint);
        if let Change::Put(endpoint, new) = change {
            let mut known = self.routes.get(endpoint).iter();
            if !known.any(|old| old.place == new.place && old.weight >= new.weight) {
                self.suspect_others(endpoint, new.place);
            }
        }
        self.route(change);
    }

    pub(super) fn route(&mut self, change: &Change) {
        self.balance.apply(&mut self.routes, change);
        self.quotas.on_route(change);
        let (Change::Put(key, _) | Change::Remove(key, _)) = change;
        self.report_route(key);
        if let Some(evacuation) = &mut self.evacuation {
            evacuation.update(self.clock.now(), &self.routes, key);
        }
        if let Change::Remove(endpoint, place) = change
            && !self.precedence.is_standby(endpoint, *place)
        {
            self.forget_health(endpoint, *place);
            self.traffic.on_upstream_removed(endpoint, &self.routes);
        }
        self.pending.changed(self.clock.now(), change, &self.routes);
        self.balance.schedule_check(self.clock.now());
        self.changed = true;
    }

    /// Asks agents to move if this node holds well over its share of the upstreams.
    pub(super) fn rebalance(&mut self) {
        let (Some(cluster), Lifecycle::Serving) = (&self.cluster, &self.lifecycle) else { return };
        let peers = cluster.healthy_peers();
        let Some(surplus) = self.balance.check_balance(self.clock.now(), peers) else { return };
        if surplus.begins {
            let (held, share) = (surplus.held, surplus.share);
            self.actions.push_back(Action::Note(Note::Rebalancing { held, share }));
        }
        let workers = (0..self.workers).map(WorkerId).zip(surplus.workers);
        for (worker, count) in workers.filter(|(_, count)| *count > 0) {
            self.send_to_worker(worker, ToWorker::Shed(count));
        }
    }
}
