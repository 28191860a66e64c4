//! The control plane of a node: routing table, cluster membership and shutdown.
//!
//! Each part queues its actions, and a `pump` method performs them. Some orders matter:
//!
//! 1. Every write to the records is followed by `pump_records`, which passes the changes to their
//!    features. `pump_history` does that itself.
//! 2. `pump` runs gossip, whose events change routes and records. `poll` calls it only while no
//!    action is queued, so `tick` must call it too, after the parts that can advertise something.
//! 3. `pump_management` follows both. It publishes the registry that `pump_records` has updated,
//!    and only then can `confirm_changes` respond. `pump_write_lock` precedes both, because it runs
//!    the changes. `pump_queries` follows each input of a query.
//! 4. Routes and revocations are published last, once for any number of changes. Held calls return
//!    to their workers after the routes that they have waited for.

mod acme;
mod admin;
mod bootstrap;
mod cluster;
mod cluster_events;
mod confirmations;
mod domains;
mod history;
mod known_nodes;
mod lifecycle;
mod limits;
mod management;
mod peer_request;
mod ports;
mod publication;
mod pushes;
mod reachability;
mod replication;
mod restart;
pub(crate) mod revocations;
mod routing;
mod seeds;
mod tenants;
#[cfg(test)]
mod test_kit;
mod usage;
mod watchdog;
mod write_lock;

use crate::access::auth::index::Index;
use crate::access::auth::{Revocation, Revoked};
use crate::access::quotas::Quota;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::{Instant, Monotonic};
use crate::cluster::history::{History, Input as HistoryInput};
use crate::cluster::management::port::BindFailures;
use crate::cluster::management::usage::Ledger;
use crate::cluster::{gossip, records};
use crate::interface::event::{self, Events};
use crate::interface::host::{Action, Host, Input};
use crate::node::api::admin::queries::{self, Queries};
use crate::node::api::management::{LastUse, Management};
use crate::node::message::{DriverRequest, Message, ToControlPlane, ToWorker};
use crate::node::model::clocks::{Clocks, SkewLog};
use crate::node::model::config::{ConfigError, NodeConfig};
use crate::node::model::snapshot::Snapshot;
use crate::proxy::traffic::Counts;
use crate::routing::{RouteKey, Routes};
use cluster::Cluster;
use lifecycle::Lifecycle;
use limits::Limiter;
use revocations::{Input as RevocationsInput, Revocations};
use routing::{Routing, Signal};

/// The control plane of a node.
///
/// It runs gossip, owns the replicated tenants, rules and revocations, and sends the routing table
/// to all workers. It owns the UDP socket of the gossip port. It accepts no connections, but dials
/// other nodes and resolves the names of seeds.
///
/// Its address is [`Address::Node`](crate::host::Address::Node). The [module](crate::node)
/// describes how to run it.
#[derive(Debug)]
pub struct ControlPlane {
    workers: u16,
    snapshot: Arc<Snapshot>,
    /// For metrics: when a certificate's renewal is overdue, by port name.
    renewal_deadlines: BTreeMap<&'static str, u64>,
    /// The digests of the settings that all nodes should share.
    config_digests: crate::node::api::problems::Digests,
    file_status: crate::node::api::problems::FileStatus,
    acme: acme::Acme,
    routing: Routing,
    /// Whether the node started as a member of a cluster, all of whose nodes may have stopped.
    may_follow_outage: bool,
    traffic: crate::proxy::traffic::Store,
    usage_ledger: Ledger,
    usage_handover: usage::Handover,
    records: records::Machine,
    bootstrap: bootstrap::Bootstrap,
    history: Option<Box<History>>,
    revocations: Revocations,
    write_lock: write_lock::WriteLock,
    pushes: pushes::Pushes,
    confirmations: confirmations::Confirmations,
    management: Option<Management>,
    /// The public ports on which each worker cannot listen.
    port_failures: BTreeMap<WorkerId, BindFailures>,
    queries: Queries,
    credential_last_use: LastUse,
    limiter: Limiter,
    lifecycle: Lifecycle,
    /// The cluster state, or `None` if the node is in no cluster.
    cluster: Option<Cluster>,
    clock: Monotonic,
    skew_log: SkewLog,
    watchdog: watchdog::Watchdog,
    actions: VecDeque<Action<Message>>,
    events: Events,
    config: Arc<NodeConfig>,
}

impl ControlPlane {
    /// Creates the control plane, which starts to join its cluster when it is first polled.
    ///
    /// Take `seed` from the operating system at each start. The secrets of tenants' credentials and
    /// the nonces of encrypted datagrams are derived from it.
    ///
    /// # Errors
    ///
    /// Fails if the configuration cannot work, or would expose the gossip port.
    pub fn new(now: Instant, config: &NodeConfig, seed: &Seed) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self::new_unchecked(now, config, seed))
    }

    /// Creates the control plane for the released constructors, which cannot fail.
    pub(crate) fn new_unchecked(now: Instant, config: &NodeConfig, seed: &Seed) -> Self {
        let workers = config.workers;
        let shared = config.to_shared();
        let gossip = config.gossip.as_ref();
        let mut records =
            records::Options::new(gossip.map_or(config.instance_id, |gossip| gossip.boot));
        records.reconcile = crate::cluster::management::reconcile;
        if let Some(gossip) = gossip {
            records.share_secrets = !gossip.keys.is_empty();
        }
        let join = |gossip| Cluster::new(now, gossip, config, seed);
        let history = |options| {
            let elapsed = now.since(Instant::ZERO).as_millis().try_into().unwrap_or(0);
            let me = (config.instance_id, &*config.node_id);
            Box::new(History::new(now, config.build_info.started_ms + elapsed, me, options, seed))
        };
        let mut node = Self {
            workers,
            snapshot: Snapshot::initial(config),
            renewal_deadlines: BTreeMap::new(),
            config_digests: BTreeMap::new(),
            file_status: crate::node::api::problems::FileStatus::default(),
            acme: acme::Acme::new(config.acme),
            routing: Routing::new(config, seed),
            may_follow_outage: gossip.is_some() && !config.starts_single(),
            traffic: crate::proxy::traffic::Store::default(),
            usage_ledger: Ledger::new(
                seed.fork_at("usage", config.instance_id.0).into_rng().next_u32(),
            ),
            usage_handover: usage::Handover::default(),
            records: records::Machine::new(records),
            bootstrap: bootstrap::Bootstrap::new(config),
            history: config.history.clone().map(history),
            write_lock: write_lock::WriteLock::new(records.instance),
            pushes: pushes::Pushes::default(),
            confirmations: confirmations::Confirmations::new(workers),
            revocations: Revocations::new(config.token_ports.clone(), config.login.as_deref()),
            management: config.management.then(|| Management::new(config, seed)),
            port_failures: BTreeMap::new(),
            queries: Queries::new(workers, Arc::clone(&shared)),
            credential_last_use: LastUse::default(),
            limiter: Limiter::new(Arc::clone(&shared)),
            lifecycle: Lifecycle::new(Arc::clone(&shared)),
            cluster: config.gossip.clone().map(join),
            clock: Monotonic::starting_at(now),
            skew_log: SkewLog::default(),
            watchdog: watchdog::Watchdog::default(),
            actions: VecDeque::new(),
            events: Events::default(),
            config: shared,
        };
        let level = format!("{:?}", config.security_level);
        node.config_digests.insert("security-level".into(), Some(level));
        node.traffic.enable_endpoint_labels(config.endpoint_metrics);
        if let Some(stored) = &config.storage {
            node.records.enable_storage();
            if stored.records.is_empty() && config.starts_empty() {
                node.mark_storage_incomplete();
            }
            node.handle(now, Input::Wall(stored.now));
            node.receive(now, ToControlPlane::Restore(stored.records.to_vec()));
            node.publish_registry();
            for revocation in &stored.revocations {
                node.receive(now, ToControlPlane::Revoked(revocation.clone()));
            }
        }
        node.resume_single_server(now, config);
        if node.cluster.is_none() {
            node.mark_ready();
        }
        node
    }

    /// Returns the current configuration.
    #[doc(hidden)]
    pub const fn snapshot(&self) -> &Arc<Snapshot> {
        &self.snapshot
    }

    /// Returns the node's gossip state machine, or `None` for a standalone node.
    pub fn gossip(&self) -> Option<&gossip::Machine> {
        self.cluster.as_ref().map(|cluster| &cluster.gossip)
    }

    /// Returns the node's replicated records.
    #[doc(hidden)]
    pub fn records(&self) -> &records::Machine {
        &self.records
    }

    /// Returns the node's current routing table.
    pub fn routes(&self) -> &Routes {
        self.routing.routes()
    }

    /// Returns the number of units of a quota that the node's connections have reserved.
    #[doc(hidden)]
    pub fn reserved(&self, quota: Quota) -> u32 {
        self.limiter.reserved(quota)
    }

    /// Returns the counters behind the metrics by endpoint. `None` stands for all endpoints beyond
    /// the limit.
    #[doc(hidden)]
    pub fn endpoint_metrics(&self) -> Vec<(Option<RouteKey>, Counts)> {
        self.traffic.labeled_counters()
    }

    pub(in crate::node) fn clocks(&self) -> Clocks<'_> {
        Clocks::new(self.clock.now(), &self.config.node_id, self.gossip())
    }

    /// Returns the revocations of tokens, in the form that the verifier enforces.
    pub(super) fn active_revocations(&self) -> Index {
        let active = self.revocations.list.active.all().iter();
        let of_tokens = active.filter(|revocation| revocation.of != Revoked::Tunnels);
        of_tokens.map(Revocation::normalized).collect::<BTreeSet<_>>().into()
    }

    pub(super) const fn worker_count(&self) -> u16 {
        self.workers
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each message")]
    fn receive(&mut self, now: Instant, message: ToControlPlane) {
        match message {
            ToControlPlane::UpstreamChanged(change) => {
                self.update_routing(|routing, cx| routing.on_local_upstream(cx, &change));
            }
            ToControlPlane::Shortcut { endpoint, target, bypassed_node } => {
                let key = RouteKey::http(endpoint);
                self.update_routing(|routing, cx| {
                    routing.on_shortcut(cx, &key, target, bypassed_node)
                });
            }
            ToControlPlane::AgentRestricted(target, restrictions) => {
                self.routing.on_agent_restricted(target, restrictions);
            }
            ToControlPlane::AgentDeclared(target, declaration) => {
                self.routing.on_agent_declared(target, declaration);
            }
            ToControlPlane::AgentState { endpoint, target, state } => {
                self.signal(Signal::AgentState(endpoint, target, state));
            }
            ToControlPlane::AgentDistance { endpoint, target, distance } => {
                self.signal(Signal::AgentDistance(endpoint, target, distance));
            }
            ToControlPlane::TunnelSilence { endpoint, target, is_silent } => {
                self.signal(Signal::TunnelSilence { endpoint, target, is_silent });
            }
            ToControlPlane::LinkSilence { node, is_silent } => {
                if is_silent {
                    self.cluster.iter_mut().for_each(|cluster| cluster.on_link_failure(now, node));
                }
                self.signal(Signal::LinkSilence { node, is_silent });
            }
            ToControlPlane::LinkLost(node) => {
                self.cluster.iter_mut().for_each(|cluster| cluster.on_link_failure(now, node));
                self.send_to_gossip(gossip::Input::LinkLost(node));
                self.signal(Signal::LinkLost(node));
            }
            ToControlPlane::Ejection(ejection) => self.signal(Signal::Ejection(ejection)),
            ToControlPlane::TargetBusy(target) => self.signal(Signal::Busy(target)),
            ToControlPlane::SuspectTunnel(target) => {
                self.update_routing(|routing, _| routing.suspect_tunnel(target));
            }
            ToControlPlane::ClearSuspicion(target) => {
                self.update_routing(|routing, _| routing.clear_suspicion(target));
                self.update_limiter(Limiter::resolve_deferred);
            }
            ToControlPlane::FindUpstream(call) => {
                self.update_routing(|routing, cx| routing.find_upstream(cx, call));
            }
            ToControlPlane::AskedToMove(endpoints) => self.routing.on_asked_to_move(now, endpoints),
            ToControlPlane::MoveAgents { worker, since } => {
                self.update_routing(|routing, _| routing.on_worker_overloaded(now, worker, since));
            }
            ToControlPlane::SyncRequest { worker, conn, bytes } => {
                self.on_sync_request(worker, conn, bytes);
            }
            ToControlPlane::AdminRequest(request) => {
                match self.limiter.admit_api_request(now, &request) {
                    Ok(()) => self.handle_admin_request(request),
                    Err(refusal) => self.respond(request.id, refusal),
                }
            }
            ToControlPlane::QueryResult(id, job) => {
                self.send_to_queries(queries::Input::WorkerPart(id, job));
            }
            ToControlPlane::CertificateRenewal(port, 0) => _ = self.renewal_deadlines.remove(port),
            ToControlPlane::CertificateRenewal(port, at) => {
                _ = self.renewal_deadlines.insert(port, at);
            }
            ToControlPlane::Certificates(update) => self.update_certificates(update),
            ToControlPlane::DomainLookedUp(id, answer) => self.finish_domain_lookup(id, &answer),
            // Programs that use the released API send the same rules once per worker.
            ToControlPlane::Rules(rules) if Arc::ptr_eq(&rules, &self.snapshot.file_rules) => {}
            ToControlPlane::Rules(rules) => {
                self.publish_snapshot(|snapshot| snapshot.set_file_rules(rules));
                self.update_routing(Routing::on_file_rules_changed);
            }
            ToControlPlane::ErrorPage(page) => {
                self.publish_snapshot(|snapshot| snapshot.error_page = page);
            }
            ToControlPlane::Login(login) => {
                self.publish_snapshot(|snapshot| snapshot.login = Some(login));
            }
            ToControlPlane::FileStatus(status) => self.file_status = status,
            ToControlPlane::ConfigDigest(key, digest) => {
                _ = self.config_digests.insert(key, digest);
            }
            ToControlPlane::Drain => self.update_lifecycle(Lifecycle::drain),
            ToControlPlane::Draining(calls) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_draining(calls));
            }
            ToControlPlane::Activity(activity) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_activity(now, activity));
            }
            ToControlPlane::AgentReturned(endpoint) => {
                self.update_lifecycle(|lifecycle, cx| lifecycle.on_agent_returned(cx, endpoint));
            }
            ToControlPlane::WorkerIdle(worker) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_idle(now, worker));
            }
            ToControlPlane::Closed(calls) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_closed(calls));
            }
            ToControlPlane::Revoked(extension) => {
                self.confirmations.extend_revocation(&extension);
                self.send_to_revocations(RevocationsInput::Import(extension));
            }
            ToControlPlane::PortFailures(worker, failures) => {
                self.on_port_failures(worker, failures);
            }
            ToControlPlane::Enforced(worker, enforced) => {
                self.confirmations.record_enforced(worker, enforced);
            }
            ToControlPlane::TrustedIssuers(all) => {
                self.send_to_revocations(RevocationsInput::Issuers(all));
            }
            ToControlPlane::CredentialUsed(key) => self.credential_last_use.on_used(now, key),
            ToControlPlane::CredentialsInUse(keys) => {
                self.credential_last_use.on_survey_response(now, keys);
            }
            ToControlPlane::ClusterKeys(keys) => {
                if let Some(cluster) = &mut self.cluster {
                    cluster.gossip.set_keys(keys);
                }
            }
            ToControlPlane::Restore(records) => {
                self.send_to_records(records::Input::Restore(records));
            }
            ToControlPlane::Stored(success) => {
                self.send_to_records(records::Input::Stored(success));
            }
            ToControlPlane::History(input) => self.send_to_history(*input),
            ToControlPlane::Traffic(batch) => self.count_traffic(now, batch),
            ToControlPlane::Quota(request) => {
                self.update_limiter(|limiter, cx| limiter.on_quota_request(cx, request))
            }
            ToControlPlane::RateUsage(worker, usage) => {
                self.update_limiter(|limiter, _| limiter.on_rate_usage(now, worker, usage));
            }
        }
    }

    fn signal(&mut self, signal: Signal) {
        self.update_routing(|routing, cx| routing.on_signal(cx, signal));
    }

    /// Passes an input to the routing, and performs the resulting actions.
    fn update_routing(&mut self, input: impl FnOnce(&mut Routing, &routing::Context<'_>)) {
        let now = self.clock.now();
        let peers = cluster::peers_of(self.cluster.as_ref());
        let cx = routing::Context { now, config: &self.config, snapshot: &self.snapshot, peers };
        input(&mut self.routing, &cx);
        while let Some(action) = self.routing.poll() {
            match action {
                routing::Action::Send(worker, message) => self.send_to_worker(worker, message),
                routing::Action::Broadcast(message) => self.broadcast(&message),
                routing::Action::Advertise(entry) => self.advertise(entry),
                routing::Action::Log(event) => self.actions.push_back(Action::Note(event)),
                routing::Action::Event(event) => self.events.push(event),
                routing::Action::RouteChanged { change, tunnels, is_online } => {
                    self.limiter.on_route_changed(&change);
                    self.send_to_history(HistoryInput::Online(change.key.id.clone(), is_online));
                    self.lifecycle.on_route_changed(now, &change.key, &tunnels);
                }
                routing::Action::TunnelClosed(key) => {
                    self.lifecycle.on_tunnel_closed(now, &key);
                }
                routing::Action::LastUpstreamLost(key) => {
                    self.traffic.on_last_upstream_lost(now, &key)
                }
                routing::Action::SuspicionCleared(worker, conn) => {
                    self.limiter.resume_counting((worker, conn))
                }
            }
        }
    }

    /// Passes an input to the lifecycle, and performs the resulting actions.
    fn update_lifecycle(&mut self, input: impl FnOnce(&mut Lifecycle, &lifecycle::Context<'_>)) {
        let peers = cluster::peers_of(self.cluster.as_ref());
        let cx = lifecycle::Context { now: self.clock.now(), routes: self.routing.routes(), peers };
        input(&mut self.lifecycle, &cx);
        while let Some(action) = self.lifecycle.poll() {
            match action {
                lifecycle::Action::Send(worker, message) => self.send_to_worker(worker, message),
                lifecycle::Action::Broadcast(message) => self.broadcast(&message),
                lifecycle::Action::Log(event) => self.actions.push_back(Action::Note(event)),
                lifecycle::Action::Event(event) => self.events.push(event),
                lifecycle::Action::History(input) => self.send_to_history(input),
                lifecycle::Action::Gossip(input) => self.send_to_gossip(input),
                lifecycle::Action::HandOverAndLeave => self.hand_over_and_leave(),
                lifecycle::Action::FlushStorage => {
                    self.usage_ledger.flush(&self.snapshot.registry, &mut self.records);
                    if let Some(batch) = self.records.final_batch() {
                        self.actions.push_back(DriverRequest::Store(batch).send());
                    }
                }
                lifecycle::Action::Done => self.actions.push_back(Action::Done),
            }
        }
    }

    /// Passes an input to the limiter, and performs the resulting actions.
    fn update_limiter(&mut self, input: impl FnOnce(&mut Limiter, &limits::Context<'_>)) {
        let cx = limits::Context {
            now: self.clock.now(),
            routes: self.routing.routes(),
            registry: &self.snapshot.registry,
            suspected_tunnels: self.routing.suspected_tunnels(),
        };
        input(&mut self.limiter, &cx);
        while let Some(action) = self.limiter.poll() {
            match action {
                limits::Action::Send(worker, message) => self.send_to_worker(worker, message),
                limits::Action::Broadcast(message) => self.broadcast(&message),
                limits::Action::SuspectOtherTunnels(endpoint, new) => {
                    self.update_routing(|routing, _| routing.suspect_other_tunnels(&endpoint, new));
                }
            }
        }
    }

    /// Passes the changes of plain names to the registry and to the other nodes.
    fn pump_plain_names(&mut self) {
        while let Some((name, tenant)) = self.limiter.poll_plain_name_charge(self.clock.now()) {
            if let Some(management) = &mut self.management {
                management.set_plain_name_user(&name, tenant);
            }
        }
        while let Some(entry) = self.limiter.poll_advertisement() {
            self.advertise(entry);
            self.pump();
        }
    }

    fn may_rebalance(&self) -> bool {
        self.cluster.is_some() && self.lifecycle.is_serving()
    }

    fn mark_ready(&mut self) {
        // The ACME client must have the domains before it confirms their certificates.
        self.publish_registry();
        let (me, cluster) = (&self.config.node_id, self.cluster.as_ref());
        let is_joining = self.lifecycle.is_joining();
        if is_joining && !self.acme.finish_join(me, cluster, &mut self.actions) {
            self.lifecycle.start_serving();
            self.send_to_history(HistoryInput::Ready);
            if self.may_follow_outage {
                self.resume_after_outage();
            }
            self.publish_revocations();
            self.pump_management();
            self.log_missing_rules();
            self.broadcast(&ToWorker::Ready(!self.snapshot.registry.is_pending));
        }
    }

    fn send_to_worker(&mut self, to: WorkerId, message: ToWorker) {
        self.actions.push_back(message.send(to));
    }

    fn broadcast(&mut self, message: &ToWorker) {
        for worker in (0..self.workers).map(WorkerId) {
            self.send_to_worker(worker, message.clone());
        }
    }
}

impl Machine for ControlPlane {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        self.detect_pause(now);
        let now = self.clock.advance(now);
        if self.lifecycle.is_stopped() {
            return;
        }
        if let Input::Wall(unix_time) = input {
            self.traffic.align_to_wall_clock(now, unix_time);
            let before = self.records.unix_time();
            self.send_to_records(records::Input::UnixTime(unix_time));
            self.set_history_time(before, unix_time);
            if let Some(Cluster { gossip, .. }) = &mut self.cluster {
                gossip.set_unix_time(unix_time);
                let clocks = Clocks::new(now, &self.config.node_id, Some(gossip));
                self.skew_log.update(now, &clocks, &mut self.events);
            }
            let unix =
                unix_time.as_unix().saturating_add_signed(self.clocks().local_clock_correction());
            self.send_to_revocations(RevocationsInput::Time(unix));
            self.run_watchdog(now);
        } else if let Input::Letter(message) = input {
            let Message::ControlPlane(message) = message else {
                return message.report_misaddressed();
            };
            self.receive(now, message);
        } else if let Some(cluster) = &mut self.cluster {
            cluster.handle(now, input);
        }
    }

    fn tick(&mut self, now: Instant) {
        self.detect_pause(now);
        // Use the gossip deadline to detect that the process was suspended, for example by SIGSTOP.
        // That deadline is always set in the near future, so it is long overdue only after a
        // suspension.
        let due = self.gossip().and_then(Machine::deadline);
        let now = self.clock.advance(now);
        self.routing.tick(now, due);
        self.traffic.tick(now);
        self.update_lifecycle(|lifecycle, _| lifecycle.expire_stage(now));
        if let Some(cluster) = &mut self.cluster {
            cluster.tick(now);
        }
        // Finish the work that was due now, so that `deadline` does not return a time in the past.
        if !self.lifecycle.is_stopped() {
            self.queries.tick(now);
            self.pump_queries();
            self.tick_management();
            self.tick_history(now);
            self.tick_usage(now);
            self.tick_last_use(now);
            self.records.tick(now);
            self.pump_records();
            self.pump();
            // An early tick must have no effect, and gossip's timers are frequent enough.
            if due.is_some_and(|due| due <= now) {
                self.publish_cut_off();
            }
            self.update_limiter(Limiter::resolve_deferred);
        }
        if self.may_rebalance() {
            self.update_routing(Routing::rebalance);
        }
        self.update_lifecycle(Lifecycle::tick);
        self.routing.release_pending_calls(now);
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        if self.actions.is_empty() && !self.lifecycle.is_stopped() {
            self.pump();
        }
        if !self.lifecycle.is_stopped() {
            self.pump_write_lock();
            self.pump_management();
            self.confirm_changes();
        }
        // `Done` must be the last action that the driver receives.
        if !self.lifecycle.is_stopped() {
            self.update_routing(|routing, cx| routing.publish_routes(cx.now));
            self.publish_revocations();
            self.update_lifecycle(Lifecycle::advance_evacuation);
            self.update_routing(|routing, _| routing.return_calls());
        }
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        let cluster = self.cluster.as_ref();
        let parts = [
            self.lifecycle.deadline(),
            self.routing.deadline(),
            self.limiter.deadline(),
            self.credential_last_use.deadline(),
            self.records.deadline(),
            self.queries.deadline(),
            self.management.as_ref().and_then(Management::deadline),
            self.history().and_then(Machine::deadline),
            self.traffic.deadline(),
            self.usage_ledger.deadline(),
            cluster.and_then(Cluster::deadline),
            self.routing.rebalance_deadline().filter(|_| self.may_rebalance()),
        ];
        parts.into_iter().flatten().min().filter(|_| !self.lifecycle.is_stopped())
    }
}

impl Host for ControlPlane {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        if self.lifecycle.is_stopped() {
            return None;
        }
        self.cluster.as_ref()?.outbox(conn)
    }

    fn room(&self, conn: ConnId) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.read_capacity(conn))
    }

    fn poll_event(&mut self) -> Option<event::Event> {
        self.events.poll()
    }
}
