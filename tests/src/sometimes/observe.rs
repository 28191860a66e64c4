//! Detects coverage points in the records of a finished run.

use super::{Point, Reached, cluster};
use crate::actors::tcp::TcpOutcome;
use crate::actors::{
    Answer as Told, Arrival, Balancer, Client, End, Operator, Outcome, Plan, Record, Service,
};
use crate::case::TcpWay;
use crate::case::{Answer, Fault, Kind, Role};
use crate::kernel::MachineId;
use crate::rules::proxied_address;
use crate::run::{Instance, Run};
use core::time::Duration;
use pico_core::host::Fault as Failure;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_core::{Instant, Reason};
use std::collections::BTreeMap;

/// For each request ID, the records of the services that received the request, each with the index
/// of the service's state machine.
type Arrivals<'a> = BTreeMap<u64, Vec<(usize, &'a Arrival)>>;
/// For each agent, the times at which it came online and the node that it connected to.
type Tunnels = BTreeMap<usize, Vec<(Instant, String)>>;

/// Adds the coverage points that the records of `run` show.
pub(super) fn observe(run: &Run, reached: &mut Reached) {
    let mut arrivals = Arrivals::new();
    for instance in run.instances.of(Role::Service) {
        for machine in &instance.machines {
            for arrival in run.world.host::<Service>(*machine).arrivals() {
                arrivals.entry(arrival.id).or_default().push((machine.0, arrival));
            }
        }
    }
    let mut tunnels = Tunnels::new();
    for (at, machine, log_event) in run.world.log_events() {
        if let LogEvent::Online { node, .. } = log_event
            && let Some(agent) = run.instances.owner_of(*machine)
        {
            tunnels.entry(agent.member.at).or_default().push((*at, node.clone()));
        }
    }
    let clients = run.instances.of(Role::Client).flat_map(|instance| &instance.machines);
    for machine in clients {
        let mut nameless = false;
        for record in run.world.host::<Client>(*machine).records() {
            let came = arrivals.get(&record.id).map(Vec::as_slice).unwrap_or_default();
            let plan = run.work.plan(record.id);
            let tunnels = &tunnels;
            let (_, far_end) = run.follow((*machine, record.conn));
            let entry = far_end.and_then(|(worker, _)| run.instances.owner_of(worker));
            let entry = entry.filter(|process| process.member.role == Role::Node);
            let mut see =
                RequestObserver { run, record, entry, plan: &plan, tunnels, came, reached };
            see.answers();
            see.failures();
            see.times();
            nameless |= record.to.is_none() && record.outcome == Outcome::Unreachable;
            if nameless && record.to.is_some() {
                reached.add(Point::NameFailed);
            }
        }
    }
    operators(run, reached);
    log_events(run, reached);
    tcp_connections(run, reached);
    let is_unhealthy = |event: &LogEvent| matches!(event, LogEvent::ServiceUnhealthy { .. });
    if run.world.log_events().iter().any(|(_, _, event)| is_unhealthy(event)) {
        reached.add(Point::Unhealthy);
    }
    cluster::observe(run, reached);
    balancers(run, reached);
    if run.world.net().counts().late > 0 {
        reached.add(Point::SentAgain);
    }
}

/// Adds the coverage points for the ways in by which TCP connections ended cleanly.
fn tcp_connections(run: &Run, reached: &mut Reached) {
    let records = run.tcp_peers(Role::Client).flat_map(|(_, client)| client.records());
    for record in records.filter(|record| record.outcome == TcpOutcome::Complete) {
        let visit = run.tcp_visit(record);
        match visit.way {
            Some(TcpWay::Connect)
                if visit.passes_port && !run.case.shape.token_lifetime.0.is_zero() =>
            {
                reached.add(Point::ByConnect);
            }
            Some(TcpWay::Websocket) => reached.add(Point::ByWebsocket),
            Some(TcpWay::FixedPort) => reached.add(Point::ByFixedPort),
            Some(TcpWay::Passthrough) => reached.add(Point::ByPassthrough),
            Some(TcpWay::Postgres) => reached.add(Point::ByPostgres),
            Some(TcpWay::Connect) | None => {}
        }
        if visit.address == proxied_address(visit.id) {
            reached.add(Point::ByProxyHeader);
        }
    }
}

/// Adds the coverage points for the responses that operators received.
fn operators(run: &Run, reached: &mut Reached) {
    for instance in run.instances.of(Role::Operator) {
        let queries = run.world.host::<Operator>(instance.machines[0]).queries();
        let across = queries.iter().filter(|one| one.about.is_some_and(|about| about != one.to));
        for query in across {
            match &query.answer {
                Told::Said(200, _) => reached.add(Point::ToldAcross),
                Told::Said(502 | 504, _) => reached.add(Point::ToldNothing),
                Told::Said(..)
                | Told::Open
                | Told::Unreachable
                | Told::Broken
                | Told::Silence
                | Told::Wrong(_) => {}
            }
        }
    }
}

/// Detects the coverage points that one request reached.
struct RequestObserver<'a> {
    run: &'a Run,
    record: &'a Record,
    /// The node that the client has reached, also through a load balancer.
    entry: Option<&'a Instance>,
    plan: &'a Plan,
    tunnels: &'a Tunnels,
    came: &'a [(usize, &'a Arrival)],
    reached: &'a mut Reached,
}

impl RequestObserver<'_> {
    fn add(&mut self, point: Point, yes: bool) {
        if yes {
            self.reached.add(point);
        }
    }

    fn complete(&self) -> bool {
        matches!(self.record.outcome, Outcome::Complete { .. })
    }

    /// Adds the coverage points for a request that succeeded.
    fn answers(&mut self) {
        let (record, plan) = (self.record, self.plan);
        if !self.complete() {
            return;
        }
        self.add(Point::Reused, record.before > 0);
        self.add(Point::Pipelined, record.behind.is_some());
        self.add(Point::Shared, record.shared);
        self.add(Point::Interim, record.interim > 0);
        self.add(Point::Refused, plan.is(Kind::Expects) && plan.refuses);
        let early = |(_, arrival): &(usize, &Arrival)| {
            arrival.head.is_some_and(|head| arrival.complete.is_none_or(|all| head < all))
        };
        let uploads = plan.request.len > 0 && !plan.is(Kind::Upgrade);
        self.add(Point::Early, uploads && plan.is(Kind::Early) && self.came.iter().any(early));
        self.add(Point::HalfClosed, plan.is_half_closed());
        let halves = self.came.iter().any(|(_, arrival)| arrival.complete.is_some());
        self.add(Point::TunnelEnded, plan.is_upgrade() && halves);
        let window = self.run.case.shape.window_bytes;
        let slow = record.paused > Duration::from_millis(100) && record.received > 4 * window;
        self.add(Point::CreditStalled, plan.is(Kind::SlowReader) && slow);
        let long = record.head.is_some_and(|head| record.ended > head + Duration::from_secs(5));
        self.add(Point::Streamed, plan.is(Kind::Events) && long);
        let services = self.came.iter().any(|(machine, _)| *machine != self.came[0].0);
        self.add(Point::Elsewhere, services);
        let endpoint = &self.run.work.endpoints[plan.endpoint];
        let registered = |(at, _, event): &&(Instant, _, LogEvent)| {
            *at < record.began
                && matches!(event, LogEvent::Registered { endpoint: other, .. }
                    if other == endpoint)
        };
        let waited = self.run.world.log_events().iter().find(registered).is_none();
        self.add(Point::Waited, self.run.has_short_warm_up() && waited);
        let forwarded =
            self.came.iter().any(|(machine, arrival)| self.hop(*machine, arrival).is_some());
        self.add(Point::Forwarded, forwarded);
    }

    /// Adds the coverage points for a request that failed.
    fn failures(&mut self) {
        let (outcome, plan) = (&self.record.outcome, self.plan);
        let error = matches!(outcome, Outcome::Error { .. });
        let cut = matches!(outcome, Outcome::Broken { begun: true, .. });
        self.add(Point::CutSignalled, cut && plan.is(Kind::ServiceCuts));
        self.add(Point::ServiceLost, error && plan.is(Kind::ServiceCloses));
        self.add(Point::Babbled, error && plan.is(Kind::ServiceBabbles));
        self.add(Point::TimedOut, error && plan.is(Kind::ServiceHangs));
        let lost = |(_, arrival): &(usize, &Arrival)| matches!(arrival.end, End::Lost | End::Fin);
        let heard = self.came.iter().any(lost);
        self.add(Point::Aborted, *outcome == Outcome::Aborted && heard);
        let nobody = matches!(outcome, Outcome::Error { code, .. }
            if code == Reason::NoUpstream.codes().code);
        self.add(Point::NoUpstream, nobody);
        let raced = matches!(outcome, Outcome::Broken { begun: false, reused: true });
        self.add(Point::RaceLost, raced);
    }

    /// Adds the coverage points for faults and shutdowns that occurred while the request was in
    /// flight.
    fn times(&mut self) {
        let (run, record) = (self.run, self.record);
        let within = |at: Instant| record.began < at && at < record.ended;
        for fault in &run.case.faults {
            let Some(at) = fault.at().map(|at| Instant::ZERO + at.0) else { continue };
            let server = fault.names()[0];
            let server = ["node", "agent", "all"].iter().any(|role| server.starts_with(role));
            if !within(at) || !server {
                continue;
            }
            if let Fault::Pause { lasts, .. } = fault {
                let end = (at + lasts.0).min(Instant::ZERO + run.case.heal.0);
                let late = record.answered.is_some_and(|answered| answered >= end);
                self.add(Point::PausedLate, self.complete() && late && lasts.0 > LONG);
            }
            self.add(Point::PowerLost, matches!(fault, Fault::PowerLoss { .. }));
        }
        if self.plan.is_upgrade() && self.complete() {
            let stopping = |instance: &Instance| {
                let upgraded = record
                    .head
                    .is_some_and(|head| instance.stop_requested.is_some_and(|t| head < t));
                upgraded && instance.stop_requested.is_some_and(within)
            };
            let nodes = run.instances.of(Role::Node).any(stopping);
            self.add(Point::DrainUpgrade, nodes || run.instances.of(Role::Agent).any(stopping));
            let on_its_way = |instance: &Instance| {
                let through = |(machine, arrival): &(usize, &Arrival)| {
                    self.hop(*machine, arrival).is_some_and(|nodes| nodes.contains(&instance.name))
                };
                stopping(instance) && self.came.iter().any(through)
            };
            self.add(Point::DrainForwarded, run.instances.of(Role::Node).any(on_its_way));
        }
        let lost = |(machine, arrival): &(usize, &Arrival)| {
            let Some(nodes) = self.hop(*machine, arrival) else { return false };
            let died = |instance: &Instance| {
                instance.stop_requested.is_none()
                    && instance.ended.is_some_and(within)
                    && nodes.contains(&instance.name)
            };
            run.instances.of(Role::Node).any(died)
        };
        self.add(Point::LinkLost, self.came.iter().any(lost));
    }

    /// Returns the node that the client connected to and the node that held the tunnel, if they
    /// differ.
    fn hop(&self, service: usize, arrival: &Arrival) -> Option<[String; 2]> {
        let first = &self.entry?.name;
        let service = self.run.instances.owner_of(MachineId(service))?.member.at;
        let tunnels = self.tunnels.get(&service)?;
        let before = tunnels.iter().rev().find(|(at, _)| *at <= arrival.began);
        let (_, second) = before?;
        (first != second).then(|| [first.clone(), second.clone()])
    }
}

/// Adds the coverage points that the log events of agents and nodes show.
#[expect(clippy::wildcard_enum_match_arm, reason = "few events indicate a coverage point")]
fn log_events(run: &Run, reached: &mut Reached) {
    let mut down: BTreeMap<usize, Point> = BTreeMap::new();
    let mut calls: BTreeMap<usize, usize> = BTreeMap::new();
    for (at, machine, event) in run.world.log_events() {
        match event {
            LogEvent::Offline { why, .. } => {
                let point = match why {
                    DisconnectReason::Fault(Failure::Refused) => Some(Point::DialRefused),
                    DisconnectReason::Reason(Reason::HeartbeatTimeout) => Some(Point::Silence),
                    DisconnectReason::Fault(_)
                    | DisconnectReason::Reason(_)
                    | DisconnectReason::Status(_)
                    | DisconnectReason::LookupTimeout
                    | DisconnectReason::TlsTimeout
                    | DisconnectReason::HandshakeTimeout => None,
                };
                if let Some(point) = point {
                    down.insert(machine.0, point);
                }
            }
            LogEvent::Online { .. } => {
                if let Some(point) = down.remove(&machine.0) {
                    reached.add(point);
                }
                let instance = run.instances.owner_of(*machine);
                if instance.is_some_and(|instance| names_fail(run, instance, *at)) {
                    reached.add(Point::NameKept);
                }
                if let Some(instance) = instance.filter(|instance| instance.number > 0) {
                    reached.add(Point::Returned);
                    if instance.name != instance.member.name() {
                        reached.add(Point::Renamed);
                    }
                }
            }
            LogEvent::Registered { .. }
                if run.instances.owner_of(*machine).is_some_and(|instance| instance.number > 0) =>
            {
                reached.add(Point::NodeReturned);
            }
            LogEvent::Draining { calls: under_way } => {
                calls.insert(machine.0, *under_way);
            }
            LogEvent::Drained { cut: 0 }
                if calls.get(&machine.0).is_some_and(|under_way| *under_way > 0) =>
            {
                reached.add(Point::Drained);
            }
            _ => {}
        }
    }
}

/// Returns whether DNS lookups fail for this host at time `now`.
fn names_fail(run: &Run, instance: &Instance, now: Instant) -> bool {
    let heal = Instant::ZERO + run.case.heal.0;
    let fails = |fault: &Fault| {
        let Fault::Names { who, at, lasts, answer } = fault else { return false };
        let from = Instant::ZERO + at.0;
        let failing = matches!(answer, Answer::Fails | Answer::Never);
        // Ignore the first second of the fault: a connection made then may use a DNS lookup that
        // completed just before the fault.
        let began = from + Duration::from_secs(1) < now;
        failing
            && began
            && now < (from + lasts.0).min(heal)
            && run.case.shape.selects(who, instance.member)
    };
    run.case.faults.iter().any(fails)
}

/// Adds the coverage point for a load balancer that routed a connection to a node that had already
/// exited or started to shut down.
fn balancers(run: &Run, reached: &mut Reached) {
    for balancer in run.instances.of(Role::Balancer) {
        for proxied in run.world.host::<Balancer>(balancer.machines[0]).proxied_conns() {
            for (node, _) in &proxied.dials {
                let left = |instance: &Instance| {
                    let stopping = instance.stop_requested.is_some_and(|stop| stop < proxied.at);
                    let next = run.instances.of(Role::Node).any(|other| {
                        other.member == instance.member
                            && other.number > instance.number
                            && other.started < proxied.at
                    });
                    let ended = instance.ended.is_some_and(|ended| ended < proxied.at);
                    instance.member.at == *node && (stopping || ended) && !next
                };
                if run.instances.of(Role::Node).any(left) {
                    reached.add(Point::LeftNode);
                }
            }
        }
    }
}

/// The duration above which a pause counts as noticeable.
const LONG: Duration = Duration::from_millis(500);
