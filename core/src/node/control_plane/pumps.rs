//! Runs the parts in order, and performs their actions.
//!
//! A *pump* performs the actions that one part has queued. Most pumps directly follow an input to
//! their part. The records, which many parts write, are [drained](ControlPlane::drain_records) once
//! an input has been handled. The other pumps run in [`ControlPlane::run_pumps`], which defines
//! their order.

use super::lifecycle::{self, Lifecycle};
use super::limits::{self, Limiter};
use super::membership::Event;
use super::routing::{self, Routing};
use super::{ControlPlane, usage};
use crate::basics::machine::Machine;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::history::Input as HistoryInput;
use crate::interface::host::Action;
use crate::node::api::admin::Response;
use crate::node::message::{DriverRequest, ToWorker};
use crate::node::model::directory_entry::DirectoryEntry;

impl ControlPlane {
    /// Runs the pumps that depend on each other, before the driver takes an action.
    pub(super) fn run_pumps(&mut self) {
        // Gossip comes first, because its events change routes and records. It runs only once the
        // driver has taken all earlier actions.
        if !self.io.has_actions() {
            self.pump_gossip();
        }
        // Gossip can end the shutdown, and `Done` must be the last action that the driver receives.
        if self.lifecycle.is_stopped() {
            return;
        }
        // The write lock runs the changes, whose records update the registry. The management then
        // publishes that registry, and only then can a change be confirmed.
        self.pump_write_lock();
        self.pump_management();
        self.confirm_changes();
        // Without a public URL, workers recognize the hosts of offline endpoints by the history.
        if self.config.public_url.is_none()
            && let Some(history) = self.recorder.history()
        {
            self.routing.set_offline(history.offline_endpoints());
        }
        // Routes and revocations are published last, once for any number of changes.
        self.update_routing(|routing, cx| routing.publish_routes(cx.now));
        self.publish_revocations();
        // Held connections start only once the workers have all of the above.
        let is_ready = self.is_ready();
        let can_serve_alone =
            !is_ready && !self.snapshot.registry.is_pending && self.membership.has_found_nobody();
        self.update_lifecycle(|lifecycle, _| lifecycle.report_readiness(is_ready, can_serve_alone));
        // The changes of the routes decide which agents a draining node asks next.
        self.update_lifecycle(Lifecycle::advance_evacuation);
        // Held calls return to their workers after the routes that they have waited for.
        self.update_routing(|routing, _| routing.return_calls());
    }

    /// Ticks each part, and finishes the work that was due, so that the deadline is in the future.
    pub(super) fn run_timers(&mut self, now: Instant) {
        // Use the gossip deadline to detect that the process was suspended, for example by SIGSTOP.
        // That deadline is always set in the near future, so it is long overdue only after a
        // suspension.
        let due = self.gossip().deadline();
        self.routing.tick(now, due);
        self.traffic.tick(now);
        self.update_lifecycle(|lifecycle, _| lifecycle.expire_stage(now));
        self.membership.tick(now);
        if !self.lifecycle.is_stopped() {
            self.tick_replicated_state(now);
            self.queries.tick(now);
            self.pump_queries();
            self.drain_records();
            // `run_pumps` may skip gossip, so it runs here, after the parts that can advertise.
            self.pump_gossip();
            // An early tick must have no effect, and gossip's timers are frequent enough.
            if due.is_some_and(|due| due <= now) {
                self.publish_cut_off();
            }
            self.update_limiter(Limiter::resolve_deferred);
            // A record that this tick has written is advertised through a timer of gossip.
            self.membership.tick(now);
            self.pump_gossip();
        }
        if self.lifecycle.is_serving() {
            self.update_routing(Routing::rebalance);
        }
        self.update_lifecycle(Lifecycle::review_wait);
        self.routing.release_pending_calls(now);
    }

    /// Runs gossip and the requests to other nodes, and handles their events.
    pub(super) fn pump_gossip(&mut self) {
        let events = self.membership.pump(&mut self.io);
        if events.iter().any(|event| matches!(event, Event::MemberChanged(_))) {
            self.update_lifecycle(Lifecycle::on_peers_changed);
            let peers = self.membership.peers();
            self.routing.on_peers_changed(self.io.now(), peers);
            self.io.broadcast(&ToWorker::Peers(Arc::new(peers.clone())));
            self.acme.report_members(&mut self.io, peers);
        }
        if let Some(distances) = self.membership.gossip_mut().take_distances() {
            self.io.broadcast(&ToWorker::NodeDistances(Arc::new(distances)));
        }
        for event in events {
            self.on_cluster_event(event);
        }
        if !self.lifecycle.is_stopped()
            && let Some(event) = self.membership.finish_join(&mut self.io, &self.records)
        {
            self.on_cluster_event(event);
        }
    }

    /// Passes an input to the routing, and performs the resulting actions.
    pub(super) fn update_routing(
        &mut self,
        input: impl FnOnce(&mut Routing, &routing::Context<'_>),
    ) {
        let now = self.io.now();
        let peers = self.membership.peers();
        let cx = routing::Context { now, config: &self.config, snapshot: &self.snapshot, peers };
        input(&mut self.routing, &cx);
        while let Some(action) = self.routing.poll() {
            match action {
                routing::Action::Send(worker, message) => self.io.send_to_worker(worker, message),
                routing::Action::Broadcast(message) => self.io.broadcast(&message),
                routing::Action::Advertise(entry) => self.advertise(entry),
                routing::Action::Log(event) => self.io.log(event),
                routing::Action::RouteChanged { change, tunnels, is_online } => {
                    self.limiter.on_route_changed(&change);
                    self.send_to_history(HistoryInput::Online(change.key.id.clone(), is_online));
                    self.lifecycle.on_route_changed(now, &change.key, &tunnels);
                }
                routing::Action::TunnelClosed(key) => {
                    self.lifecycle.on_tunnel_closed(now, &key);
                }
                routing::Action::LastUpstreamLost(key) => {
                    self.traffic.on_last_upstream_lost(now, &key);
                }
                routing::Action::SuspicionCleared(worker, conn) => {
                    self.limiter.resume_counting((worker, conn));
                }
            }
        }
    }

    /// Passes an input to the lifecycle, and performs the resulting actions.
    pub(super) fn update_lifecycle(
        &mut self,
        input: impl FnOnce(&mut Lifecycle, &lifecycle::Context<'_>),
    ) {
        let peers = self.membership.peers();
        let cx = lifecycle::Context { now: self.io.now(), routes: self.routing.routes(), peers };
        input(&mut self.lifecycle, &cx);
        while let Some(action) = self.lifecycle.poll() {
            match action {
                lifecycle::Action::Send(worker, message) => self.io.send_to_worker(worker, message),
                lifecycle::Action::Broadcast(message) => self.io.broadcast(&message),
                lifecycle::Action::Log(event) => self.io.log(event),
                lifecycle::Action::History(input) => self.send_to_history(input),
                lifecycle::Action::Gossip(input) => {
                    self.membership.send_to_gossip(self.io.now(), input);
                }
                lifecycle::Action::HandOverAndLeave => self.hand_over_and_leave(),
                lifecycle::Action::FlushStorage => {
                    for change in self.write_lock.take_queued() {
                        self.io.respond(change.id, Response::Error(Reason::Draining));
                    }
                    self.usage.flush(&mut self.records, &self.snapshot.registry);
                    if let Some(batch) = self.records.final_batch() {
                        self.io.push(DriverRequest::Store(batch).send());
                    }
                }
                lifecycle::Action::Done => self.io.push(Action::Done),
            }
        }
    }

    /// Passes an input to the limiter, and performs the resulting actions.
    pub(super) fn update_limiter(
        &mut self,
        input: impl FnOnce(&mut Limiter, &limits::Context<'_>),
    ) {
        let cx = limits::Context {
            now: self.io.now(),
            routes: self.routing.routes(),
            registry: &self.snapshot.registry,
            suspected_tunnels: self.routing.suspected_tunnels(),
        };
        input(&mut self.limiter, &cx);
        while let Some(action) = self.limiter.poll() {
            match action {
                limits::Action::Send(worker, message) => self.io.send_to_worker(worker, message),
                limits::Action::SuspectOtherTunnels(endpoint, new) => {
                    self.update_routing(|routing, _| routing.suspect_other_tunnels(&endpoint, new));
                }
            }
        }
    }

    /// Changes an entry in this node's gossip directory.
    pub(super) fn advertise(&mut self, entry: DirectoryEntry) {
        self.membership.advertise(self.io.now(), entry);
    }

    /// Ends the join, unless the ACME client must first install its certificates.
    pub(super) fn mark_ready(&mut self) {
        // The ACME client must have the domains before it confirms their certificates.
        self.publish_registry();
        if !self.lifecycle.is_joining() || self.acme.finish_join(&mut self.io, &self.membership) {
            return;
        }
        self.lifecycle.start_serving();
        self.send_to_history(HistoryInput::Ready);
        self.expect_agents_after_outage();
        self.publish_revocations();
        self.pump_management();
    }

    /// Holds the calls for the agents that an outage of the whole cluster has disconnected, from
    /// the time at which this node can admit those agents.
    pub(super) fn expect_agents_after_outage(&mut self) {
        if self.lifecycle.is_serving()
            && self.bootstrap.is_established()
            && let Some(endpoints) = self.restart.expected_after_join(self.io.now(), self.history())
        {
            self.routing.expect_endpoints(endpoints);
        }
    }

    fn hand_over_and_leave(&mut self) {
        self.bootstrap.on_leaving(&self.membership, &mut self.records);
        let count = self.usage.close(&mut self.records, &self.snapshot.registry, &self.membership);
        let recipients = usage::handover_recipients(&self.membership, &self.management);
        self.usage.start_handover(self.io.now(), &self.records, count, recipients);
    }

    /// Tells the workers when this node has lost or regained contact with all other nodes.
    fn publish_cut_off(&mut self) {
        if !self.lifecycle.is_serving() {
            return;
        }
        let was_cut_off = self.snapshot.is_cut_off;
        let is_cut_off = self.membership.is_cut_off(self.io.now(), &self.records, was_cut_off);
        if is_cut_off != was_cut_off {
            self.publish_snapshot(|snapshot| snapshot.is_cut_off = is_cut_off);
        }
    }
}
