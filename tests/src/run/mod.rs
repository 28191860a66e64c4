//! One simulation run of a case, from the first process start to the last exit.
//!
//! A run has these phases:
//!
//! 1. Warm-up, before the clients start.
//! 2. The fault phase, in which clients make requests and the case's faults are injected.
//! 3. Recovery, in which all faults end and the clients finish, then make a few more requests.
//! 4. An idle period.
//! 5. Graceful shutdown of all nodes and agents.
//!
//! The invariant checkers run throughout, and the first violation ends the run.

mod access;
mod acme;
mod administration;
mod boot;
mod churn;
mod disks;
mod forwarders;
mod history;
mod instances;
mod intruder;
mod login;
mod monitor;
mod nodes;
mod operator_agents;
mod outcomes;
mod ports;
mod resolver;
mod revocations;
mod schedule;
mod sites;
mod stats;
mod tcp;
mod tls;
mod tokens;
pub mod transfer;
mod tunnels;
mod udp_clients;
mod vendor;
mod views;

pub use administration::Administration;
pub use forwarders::Forwarding;
pub use history::{Attempt, WEBHOOK_DELAY};
pub use instances::{Exit, Instance, Instances};
pub use outcomes::{Finished, Outcomes};
pub use revocations::{Confirmation, RevocationRecord, parse_revocation};
pub use stats::{ClusterStats, GossipStats, Reconnection};
pub use tls::HANDSHAKES;
pub use tokens::Credentials;
pub use tunnels::{Tunnel, Tunnels};
pub(crate) use views::Company;

use crate::actors::{Balancer, CLUSTER_PATHS, Client, Lifetimes, Record, Request, Workload};
use crate::case::{Case, Fault, Kind, Member, Role, Span};
use crate::check::{self, Checker, Disruption, VerdictCounter, Violation};
use crate::gossip::Peer;
use crate::kernel::{MachineId, NEVER, Trace, World};
use core::cell::OnceCell;
use core::time::Duration;
use intruder::Intruder;
use pico_core::agent::AgentMachine;
use pico_core::gossip;
use pico_core::id::ConnId;
use pico_core::node::ControlPlane;
use pico_core::{Instant, Seed};
use pico_io::transport::tls::TlsPort;
use schedule::Schedule;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A simulation run, in progress or finished.
pub struct Run {
    /// The case that defines the run.
    pub case: Case,
    /// The simulated processes, network and time.
    pub world: World,
    /// The records of all processes that have run so far, including those that have exited.
    pub instances: Instances,
    /// The requests that the clients make.
    pub work: Workload,
    /// The current phase of the run.
    pub phase: Phase,
    /// The forwarders of TCP connections, by connection ID.
    pub forwarders: BTreeMap<u64, Forwarding>,
    /// What the operator and the users have configured, in a case with `init`.
    pub administration: Administration,
    /// The tunnels so far.
    pub tunnels: Tunnels,
    /// How often each invariant has been judged and excused.
    pub verdicts: VerdictCounter,
    /// The disruptions that the case schedules. The checkers compute them on first use.
    pub(crate) scheduled_disruptions: OnceCell<Vec<Disruption>>,
    /// All disruptions so far. The checkers compute them on first use in each round of checks.
    pub(crate) disruptions: OnceCell<Vec<Disruption>>,
    pub(crate) views: views::Views,
    pub(crate) operator_agents: operator_agents::OperatorAgents,
    schedule: Schedule,
    monitor: monitor::Monitor,
    sites: sites::Sites,
    udp_clients: udp_clients::UdpClients,
    intruder: Intruder,
    /// The TLS configuration of each node's ports, if the case uses TLS.
    tls_ports: BTreeMap<Member, Vec<Arc<TlsPort>>>,
    /// The state machines of TCP clients and services, which run beside the HTTP ones.
    tcp_machines: Vec<(Member, MachineId)>,
    /// The state machine of the browsers, if the case has login.
    pub(crate) browsers: Option<MachineId>,
    /// The clients of the login provider on all nodes.
    provider_clients: Vec<MachineId>,
    /// The versions of the endpoint rules that each node has had.
    rule_periods: Vec<access::RulePeriod>,
    /// The driver of the ACME client of each control plane.
    acme_drivers: BTreeMap<MachineId, MachineId>,
    /// When the agents' tokens are next renewed.
    tokens_due: Instant,
    /// The issue time (`iat`) of each agent's latest token.
    issued: BTreeMap<Member, u64>,
    /// The token revocations so far.
    revocations: Vec<RevocationRecord>,
    disks: disks::Disks,
    webhook_attempts: Vec<Attempt>,
    /// The control plane of each running node, and the sender of its webhook.
    webhook_senders: Vec<(MachineId, MachineId)>,
    /// Number of endpoint changes processed so far, in a run whose nodes run only gossip.
    churned: u64,
    /// The cluster snapshot taken after the load ended.
    cluster_stats: Option<ClusterStats>,
    checkers: Vec<Checker>,
    violation: Option<Violation>,
}

/// The phase of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// Faults are being injected.
    Chaos,
    /// All faults have ended.
    Healed,
    /// All clients have finished or timed out, and the system is idle.
    Idle,
    /// All nodes and agents have been asked to shut down.
    Stopping,
    /// The time allowed for shutdown has passed.
    Over,
}

impl Run {
    /// Creates a run of `case` at time zero, with all processes started except the clients.
    pub fn new(mut case: Case, trace: Trace) -> Self {
        case.shape.apply_init();
        case.shape = case.configured_shape();
        case.fill_load();
        if case.shape.init && case.warm_up == Case::default().warm_up {
            case.warm_up = crate::init::SETUP_TIME.min(case.heal);
        }
        if case.shape.token_lifetime.0.is_zero() {
            case.load.kinds.remove(&Kind::Unauthorized);
        }
        if case.shape.http2 {
            case.load.kinds.retain(|kind| !kind.is_http1_only());
        }
        case.shape.operator |= case.faults.iter().any(|it| matches!(it, Fault::Revoke { .. }));
        let seed = Seed::from_u64(case.seed);
        let endpoints = (0..case.shape.endpoints).map(|at| format!("endpoint-{at}")).collect();
        let mut http = case.load.clone();
        if case.shape.tcp {
            (http.requests, http.late) = (0, 0);
        }
        let mut work = Workload::new(seed.fork("work"), endpoints, http);
        work.has_rules = case.shape.has_rules();
        work.lifetimes = Lifetimes::of(&case);
        let mut checkers = check::checkers();
        if case.is_deployment() {
            checkers.retain(|checker| DEPLOYMENT_INVARIANTS.contains(&checker.invariant.number));
        }
        let mut run = Self {
            world: World::new(&case, trace),
            instances: Instances::default(),
            work,
            phase: Phase::Chaos,
            verdicts: VerdictCounter::default(),
            scheduled_disruptions: OnceCell::new(),
            disruptions: OnceCell::new(),
            views: views::Views::default(),
            tunnels: Tunnels::default(),
            schedule: Schedule::of(&case),
            monitor: monitor::Monitor::default(),
            administration: Administration::new(&seed),
            sites: sites::Sites::default(),
            udp_clients: udp_clients::UdpClients::default(),
            operator_agents: operator_agents::OperatorAgents::default(),
            intruder: Intruder::new(&seed),
            tls_ports: BTreeMap::new(),
            tcp_machines: Vec::new(),
            forwarders: BTreeMap::new(),
            browsers: None,
            provider_clients: Vec::new(),
            rule_periods: Vec::new(),
            acme_drivers: BTreeMap::new(),
            tokens_due: Instant::ZERO,
            issued: BTreeMap::new(),
            revocations: Vec::new(),
            disks: BTreeMap::new(),
            webhook_attempts: Vec::new(),
            webhook_senders: Vec::new(),
            churned: 0,
            cluster_stats: None,
            checkers,
            violation: None,
            case,
        };
        if run.case.faults.iter().any(|fault| matches!(fault, Fault::Intruder { .. })) {
            run.world.start_capture();
        }
        run.world.end_loss_at_heal();
        run.prepare();
        run
    }

    /// Simulates `case` to its end, or to the first invariant violation.
    pub fn play(case: Case, trace: Trace) -> Self {
        let mut run = Self::new(case, trace);
        run.run_to_end();
        run
    }

    pub(crate) fn add_checker(&mut self, checker: Checker) {
        self.checkers.push(checker);
    }

    /// Iterates over the clients' records of all finished HTTP requests.
    pub fn requests(&self) -> impl Iterator<Item = &Record> {
        let clients = self.instances.of(Role::Client);
        clients.flat_map(|client| self.world.host::<Client>(client.machines[0]).records())
    }

    /// Returns the invariant violation that ended the run, if any.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Returns whether the case has no packet loss and no faults other than certificate renewals
    /// and overloads. Clients and services may still abort or fail requests on purpose.
    pub fn is_fault_free(&self) -> bool {
        let harmless =
            |fault: &Fault| matches!(fault, Fault::Renewal { .. } | Fault::Overload { .. });
        self.case.faults.iter().all(harmless) && self.case.link.loss.millionths() == 0
    }

    /// Returns whether all links lose packets at the time `when`.
    pub fn has_loss(&self, when: Instant) -> bool {
        self.case.link.loss.millionths() > 0 && self.is_before_heal(when)
    }

    /// Returns whether a time is in the warm-up or the fault phase.
    pub fn is_before_heal(&self, when: Instant) -> bool {
        when < at(self.case.heal)
    }

    /// Returns whether the warm-up is too short to guarantee that agents register before clients
    /// start.
    pub fn has_short_warm_up(&self) -> bool {
        self.case.warm_up.0 < self.startup_time(Role::Node)
    }

    /// Returns how long after its start a process must serve requests.
    ///
    /// For a node, the time has three parts:
    ///
    /// - A load balancer admits agents only after its readiness check, which runs every second,
    ///   finds a ready node.
    /// - In a cluster, a node is ready once it has synced with another node, which takes 3 s when
    ///   16 nodes start together. The node must then advertise its endpoints.
    /// - An agent that the load balancer has rejected for 4 s may back off for three times as long,
    ///   12 s, before it reconnects.
    pub fn startup_time(&self, role: Role) -> Duration {
        let shape = &self.case.shape;
        let millis = match (role, shape.nodes, shape.balancer) {
            (_, ..2, false) => 500,
            (Role::Agent, ..) => 2_000,
            (_, ..2, true) => 3_500,
            (_, 2.., false) => 5_000,
            (_, 2.., true) => 16_000,
        };
        let retransmissions = if self.has_loss(Instant::ZERO) { 3_000 } else { 0 };
        // DNS, TCP, TLS, the WebSocket and the hello each take a round trip.
        Duration::from_millis(millis + retransmissions) + self.case.link.latency.0 * 10
    }

    /// Runs all phases of the simulation.
    pub fn run_to_end(&mut self) {
        self.run_fault_phase();
        self.heal();
        self.phase = Phase::Healed;
        if !self.case.is_deployment() || self.case.load.late > 0 {
            self.until(Span(self.case.heal.0 + RECOVERY + self.reinstatement_delay()));
            self.finish_visits();
            self.until_clients_are_done();
            self.race();
            self.add_clients(true);
        }
        self.until_clients_are_done();
        if self.case.is_deployment() {
            self.cluster_stats = Some(self.count());
        } else {
            self.rest_and_stop();
        }
        self.phase = Phase::Over;
        self.check_invariants();
        if self.violation.is_none() {
            self.violation = check::unmet_expectation(self);
        }
    }

    /// Runs the idle period and the shutdown, in which the checkers look for leaks.
    fn rest_and_stop(&mut self) {
        // Stay idle until half-open connections are closed. That takes two heartbeats for a tunnel,
        // and the idle timeout for a client connection.
        let stable_period = STABLE_PERIOD + check::gossipers::bound(self);
        if self.case.shape.gossip_only {
            self.advance(stable_period);
        } else if self.case.shape.cluster_queries {
            self.rest_and_request_problems(REST / 2);
            self.send_all_queries();
            self.advance(REST / 2);
            // A certificate is rightly a problem until the backoff after a failed validation ends.
            self.await_certificates();
            self.request_final_problems();
        } else {
            self.advance(REST);
            self.await_certificates();
        }
        // A process detects undeliverable data only when TCP retransmission times out, so wait for
        // it.
        let latest = self.world.now() + RETRANSMIT_MAX;
        while self.violation.is_none()
            && self.world.net().is_retransmitting()
            && self.world.now() < latest
        {
            self.advance(RECOVERY);
        }
        self.request_usage();
        self.phase = Phase::Idle;
        self.cluster_stats = Some(self.count());
        self.check_invariants();
        self.phase = Phase::Stopping;
        self.stop_all();
        self.advance(self.case.shape.drain_delay.0 + self.case.shape.grace_period.0 + DRAIN_SLACK);
    }

    /// Runs the simulation until the clients are due to start.
    pub fn warm_up(&mut self) {
        self.until(self.case.warm_up);
    }

    /// Runs the warm-up and the fault phase, and stops at the time when the faults end.
    pub fn run_fault_phase(&mut self) {
        self.warm_up();
        self.add_clients(false);
        self.until(self.case.heal);
    }

    /// Makes the operator send each cluster-wide query, to the running nodes in turn.
    fn send_all_queries(&mut self) {
        let nodes: Vec<_> = check::gossipers::running(self).iter().map(|it| it.member.at).collect();
        let paths = CLUSTER_PATHS.into_iter().chain(["/status/revocations"]);
        for (path, node) in paths.zip(nodes.iter().cycle()) {
            self.request(Request { path: path.into(), to: Some(*node), ..Request::default() });
        }
    }

    /// Returns whether all started clients have finished all their requests.
    fn clients_are_done(&self) -> bool {
        let mut clients = self.instances.of(Role::Client).flat_map(|instance| &instance.machines);
        clients.all(|machine| self.world.host::<Client>(*machine).is_over())
    }

    /// Returns the number of finished requests.
    fn finished_requests(&self) -> usize {
        let clients = self.instances.of(Role::Client).flat_map(|instance| &instance.machines);
        clients.map(|machine| self.world.host::<Client>(*machine).records().len()).sum()
    }

    /// Runs until the clients finish, or until no request has finished within the case's time limit
    /// (`patience`). If all nodes are down, each request takes minutes to fail.
    fn until_clients_are_done(&mut self) {
        let mut moved = (self.world.now(), self.finished_requests());
        while self.violation.is_none()
            && !self.clients_are_done()
            && self.world.now() < moved.0 + self.case.patience.0
        {
            self.advance(CHECK_INTERVAL);
            let ended = self.finished_requests();
            if ended > moved.1 {
                moved = (self.world.now(), ended);
            }
        }
        // A TCP client gives up on each connection in time.
        while self.violation.is_none() && self.tcp_peers(Role::Client).any(|(_, it)| !it.is_done())
        {
            self.advance(RECOVERY);
        }
        self.until_forwarders_are_done();
    }

    /// Returns the control plane of a node process, or `None` for a gossip-only node.
    pub fn node(&self, instance: &Instance) -> Option<&ControlPlane> {
        let machine = instance.machines.first().filter(|_| instance.member.role == Role::Node)?;
        (!self.case.shape.gossip_only).then(|| self.world.host::<ControlPlane>(*machine))
    }

    /// Returns the state machine with ID `machine` if it is a node's control plane.
    pub fn node_at(&self, machine: MachineId) -> Option<&ControlPlane> {
        self.instances
            .owner_of(machine)
            .filter(|instance| instance.machines[0] == machine)
            .and_then(|instance| self.node(instance))
    }

    /// Returns the gossip state machine if this process is a node.
    pub fn gossip(&self, instance: &Instance) -> Option<&gossip::Machine> {
        let machine = instance.machines.first().filter(|_| instance.member.role == Role::Node)?;
        if self.case.shape.gossip_only {
            return Some(&self.world.host::<Peer>(*machine).gossip);
        }
        Some(self.world.host::<ControlPlane>(*machine).gossip())
    }

    /// Returns the agent state machine if this process is an agent.
    pub fn agent(&self, instance: &Instance) -> Option<&AgentMachine> {
        let machine = instance.machines.first().filter(|_| instance.member.role == Role::Agent)?;
        Some(self.world.host::<AgentMachine>(*machine))
    }

    /// Returns the simulated host at the other end of a connection. If that is the load balancer,
    /// returns the host behind it.
    pub fn peer(&self, machine: MachineId, conn: ConnId) -> Option<Member> {
        let (far, _) = self.follow((machine, conn)).1?;
        self.instances.owner_of(far).map(|instance| instance.member)
    }

    /// Returns when a node closed its proxy port or exited, or [`NEVER`].
    pub fn ports_closed_at(&self, node: &Instance) -> Instant {
        self.world.proxy_port_closures(node.workers()).chain(node.ended).min().unwrap_or(NEVER)
    }

    /// Returns whether a fault or packet loss has affected a connection, or its continuation behind
    /// the load balancer.
    pub fn was_hit(&self, machine: MachineId, conn: ConnId) -> bool {
        let net = self.world.net();
        let is_hit_behind = |(far, front)| {
            let mut balancers = self.instances.of(Role::Balancer);
            if !balancers.any(|balancer| balancer.machines[0] == far) {
                return false;
            }
            let all = self.world.host::<Balancer>(far).proxied_conns().iter();
            let mut dials =
                all.filter(|proxied| proxied.front == front).flat_map(|proxied| &proxied.dials);
            dials.any(|(_, back)| net.was_hit(far, *back))
        };
        net.was_hit(machine, conn) || net.other_end(machine, conn).is_some_and(is_hit_behind)
    }

    /// Returns the endpoint that an agent serves.
    pub fn endpoint_of(&self, agent: Member) -> &str {
        &self.work.endpoints[agent.at % self.work.endpoints.len()]
    }

    /// Returns the number of forged and replayed gossip datagrams that the simulated intruder has
    /// sent.
    pub const fn intrusions(&self) -> u64 {
        self.intruder.sent()
    }

    /// Runs the invariant checkers and stores the first violation.
    fn check_invariants(&mut self) {
        if self.violation.is_some() {
            return;
        }
        self.observe_tunnels();
        self.observe_views();
        self.observe_companies();
        self.disruptions.take();
        let mut checkers = core::mem::take(&mut self.checkers);
        self.violation = checkers.iter_mut().find_map(|checker| {
            self.verdicts.select(checker.invariant);
            (checker.check)(self).err()
        });
        self.checkers = checkers;
    }
}

/// Returns the simulation time of the current run, for progress reports only. Concurrent runs all
/// update this value, so nothing else may depend on it.
pub fn simulated() -> Duration {
    Duration::from_nanos(SIMULATED.load(Ordering::Relaxed))
}

static SIMULATED: AtomicU64 = AtomicU64::new(0);

/// Converts an offset from the start of the simulation to an instant.
fn at(span: Span) -> Instant {
    Instant::from_nanos(span.as_nanos())
}

/// The invariants that hold for any timeouts and any topology: `once`, `placed`, `bytes`, the first
/// part of `streams`, and `running`. The others rely on the simulator's own settings to decide which
/// failures are avoidable.
pub const DEPLOYMENT_INVARIANTS: [u8; 5] = [7, 8, 9, 20, 49];
/// Interval between invariant checks, in simulation time.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time allowed for agents to reconnect after all faults have ended.
const RECOVERY: Duration = Duration::from_secs(30);
/// Length of the idle period, which exceeds the lifetime of any unused connection.
const REST: Duration = Duration::from_mins(6);
/// Upper bound on how long TCP retransmits unacknowledged data, as on Linux.
const RETRANSMIT_MAX: Duration = Duration::from_mins(16);
/// Extra idle time for the invariant checkers to verify that a gossip-only cluster stays stable.
const STABLE_PERIOD: Duration = Duration::from_mins(1);
/// Time that a graceful shutdown may take beyond its grace period.
const DRAIN_SLACK: Duration = Duration::from_secs(10);
