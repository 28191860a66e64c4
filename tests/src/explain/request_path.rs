//! Finds the path of a request: the connections that carried it and the hosts along them.

use super::describe;
use super::hops::Hop;
use crate::actors::{Arrival, Balancer, Client, Outcome, Record, Service};
use crate::case::{Fault, Member, Role};
use crate::kernel::{Entry, MachineId, Step};
use crate::run::{Instance, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use std::collections::{BTreeMap, BTreeSet};

/// The connections, state machines and time range that an explanation covers.
#[derive(Clone, Debug)]
pub(super) struct RequestPath {
    /// The start of the time range.
    pub(super) from: Instant,
    /// The end of the time range.
    pub(super) to: Instant,
    /// The connections that carried the request and were not multiplexed with other requests, such
    /// as the client's and the service's. Each has a display name.
    pub(super) conns: BTreeMap<(MachineId, ConnId), &'static str>,
    /// The tunnels and links, which multiplex many requests, each with a display name.
    pub(super) tunnels: BTreeMap<(MachineId, ConnId), &'static str>,
    /// The state machines that the request passed through.
    pub(super) machines: BTreeSet<MachineId>,
    /// The request IDs under which the service and the access log recorded the request.
    pub(super) names: BTreeSet<String>,
    /// For each reused connection, the time range in which it carried this request.
    pub(super) times: BTreeMap<(MachineId, ConnId), (Instant, Instant)>,
    /// The hops on which nodes forwarded the request.
    pub(super) hops: Vec<Hop>,
    /// The remote ends of the links that carried the request to other nodes.
    pub(super) links: BTreeSet<(MachineId, ConnId)>,
    /// The call IDs that workers used for the request. Each is paired with its node, identified by
    /// that node's first state machine.
    pub(super) calls: BTreeSet<(MachineId, String)>,
}

impl RequestPath {
    /// Creates an empty request path that covers the given time range.
    pub(super) fn at(from: Instant, to: Instant) -> Self {
        Self {
            from,
            to,
            conns: BTreeMap::new(),
            tunnels: BTreeMap::new(),
            machines: BTreeSet::new(),
            names: BTreeSet::new(),
            times: BTreeMap::new(),
            hops: Vec::new(),
            links: BTreeSet::new(),
            calls: BTreeSet::new(),
        }
    }

    /// Creates an empty path for a request that began and ended at these times.
    pub(super) fn during(began: Instant, ended: Instant) -> Self {
        Self::at(began, ended + AFTER)
    }

    /// Finds the path of request `id`, or returns `None` if the request was never sent.
    pub(super) fn of(run: &Run, id: u64) -> Option<Self> {
        let (records, arrivals) = (records(run, id), arrivals(run, id));
        // Clients record only finished requests, so search the trace for an unfinished one.
        let seen = if records.is_empty() { seen_by_client(run, id) } else { Vec::new() };
        let begins = records.iter().map(|(_, record)| record.began);
        let begins = begins.chain(arrivals.iter().map(|(_, arrival)| arrival.began));
        let from = begins.chain(seen.iter().map(|(at, ..)| *at)).min()?;
        let ends = records.iter().map(|(_, record)| record.ended);
        let ends = ends.chain(arrivals.iter().filter_map(|(_, arrival)| arrival.ended));
        // If the request never finished, cover the rest of the run.
        let open = arrivals.iter().any(|(_, arrival)| arrival.ended.is_none());
        let to = if open || records.is_empty() { run.world.now() } else { ends.max()? };
        let mut path = Self::during(from, to);
        for (machine, record) in &records {
            path.add_client_side(run, *machine, record.conn);
            record.tried.iter().for_each(|conn| path.add_client_side(run, *machine, *conn));
        }
        for (_, machine, conn) in &seen {
            path.add_client_side(run, *machine, *conn);
        }
        for (machine, arrival) in &arrivals {
            path.add_service_side(run, *machine, arrival.conn);
            path.limit_shared_connection(run, *machine, arrival);
            path.names.extend(arrival.request_id.clone());
        }
        let target = format!("/r/{id}");
        for (_, _, event) in run.world.log_events() {
            if let LogEvent::Request(request) = event
                && request.path == target
            {
                path.names.insert(request.id.clone());
            }
        }
        path.follow(run, id);
        if arrivals.is_empty() && path.hops.is_empty() {
            // No service received the request and no hop is known, so include the tunnels of every
            // agent that serves its endpoint.
            let endpoint = run.work.plan(id).endpoint;
            for instance in run.instances.of(Role::Agent) {
                let there = instance.started <= path.to
                    && instance.ended.is_none_or(|at| at + BEFORE > from);
                if there && instance.member.at % run.case.shape.endpoints == endpoint {
                    path.tunnels_of(run, instance.machines[0]);
                }
            }
        }
        Some(path)
    }

    /// Adds the path from a client's connection to the worker that accepted it, including any load
    /// balancer.
    pub(super) fn add_client_side(&mut self, run: &Run, machine: MachineId, conn: ConnId) {
        self.conns.insert((machine, conn), "its connection");
        self.machines.insert(machine);
        let Some((peer, other)) = run.world.net().other_end(machine, conn) else { return };
        self.conns.insert((peer, other), "the client's connection");
        self.machines.insert(peer);
        if run
            .instances
            .owner_of(peer)
            .is_some_and(|instance| instance.member.role == Role::Balancer)
        {
            for (back, node, front) in backend_connections(run, peer, other) {
                self.conns.insert((peer, back), "the node's connection");
                self.conns.insert((node, front), "the client's connection");
                self.machines.insert(node);
            }
        }
    }

    /// Determines when a reused service connection carried this request rather than an earlier or
    /// later one.
    fn limit_shared_connection(&mut self, run: &Run, machine: MachineId, arrival: &Arrival) {
        let all = run.world.host::<Service>(machine).arrivals().iter();
        let others = all.filter(|other| other.conn == arrival.conn);
        let (mut from, mut to) = (Instant::ZERO, self.to.max(run.world.now()));
        for other in others {
            if other.before < arrival.before {
                from = from.max(other.ended.unwrap_or(other.began));
            } else if other.before > arrival.before {
                to = to.min(other.began);
            }
        }
        let near = (machine, arrival.conn);
        let far = run.world.net().other_end(machine, arrival.conn);
        // The agent reuses the connection only after it has read the whole previous response.
        if let Some(far) = far {
            let reads = |step: &&Step| {
                let read =
                    |entry: &Entry| entry.conn == Some(far.1) && entry.text.starts_with("Received");
                step.machine == far.0 && step.inputs.iter().any(read)
            };
            let steps = run.world.trace().steps();
            let before = &steps[..steps.partition_point(|step| step.at < arrival.began)];
            let read = before.iter().rev().find(reads).filter(|_| arrival.before > 0);
            let read = read.map(|step| step.at + Duration::from_nanos(1));
            self.times.insert(far, (from.max(read.unwrap_or(from)), to));
        }
        self.times.insert(near, (from, to));
    }

    /// Returns whether traffic on a connection at time `at` can belong to the request.
    pub(super) fn is_mine(&self, on: (MachineId, ConnId), at: Instant) -> bool {
        self.times.get(&on).is_none_or(|(from, to)| (*from..=*to).contains(&at))
    }

    /// Adds the path from a service's connection back to the agent that dialed it, and that agent's
    /// tunnels.
    pub(super) fn add_service_side(&mut self, run: &Run, machine: MachineId, conn: ConnId) {
        self.conns.insert((machine, conn), "the agent's connection");
        self.machines.insert(machine);
        let Some((agent, dialled)) = run.world.net().other_end(machine, conn) else { return };
        self.conns.insert((agent, dialled), "the service's connection");
        self.tunnels_of(run, agent);
    }

    /// Adds to the request's path all tunnels that an agent had during the run.
    fn tunnels_of(&mut self, run: &Run, agent: MachineId) {
        self.machines.insert(agent);
        for step in run.world.trace().steps().iter().filter(|step| step.machine == agent) {
            for entry in step.inputs.iter().filter(|entry| entry.text.starts_with("Connected")) {
                let Some(conn) = entry.conn else { continue };
                let Some((peer, other)) = run.world.net().other_end(agent, conn) else { continue };
                self.tunnel(run, (agent, conn), (peer, other));
            }
        }
    }

    fn tunnel(&mut self, run: &Run, near: (MachineId, ConnId), far: (MachineId, ConnId)) {
        let Some(instance) = run.instances.owner_of(far.0) else { return };
        match instance.member.role {
            Role::Node => {
                self.tunnels.extend([(near, "its tunnel"), (far, "the agent's tunnel")]);
                self.machines.insert(far.0);
            }
            Role::Balancer => {
                self.tunnels.extend([(near, "its tunnel"), (far, "the agent's tunnel")]);
                self.machines.insert(far.0);
                for (back, node, front) in backend_connections(run, far.0, far.1) {
                    self.tunnels.insert((far.0, back), "the node's end of the tunnel");
                    self.tunnels.insert((node, front), "the agent's tunnel");
                    self.machines.insert(node);
                }
            }
            Role::Agent | Role::Service | Role::Client | Role::Operator | Role::Ca => {}
        }
    }

    /// Returns the display name of a connection if it is on the request's path.
    pub(super) fn has(&self, machine: MachineId, conn: ConnId) -> Option<&'static str> {
        self.conns.get(&(machine, conn)).or_else(|| self.tunnels.get(&(machine, conn))).copied()
    }

    /// Returns all processes that ran on the hosts along the request's path, ordered by start time.
    pub(super) fn instances<'a>(&self, run: &'a Run) -> Vec<&'a Instance> {
        let members = self.members(run);
        let mut instances: Vec<&Instance> = Vec::new();
        for role in Role::ALL {
            instances.extend(
                run.instances.of(role).filter(|instance| members.contains(&instance.member)),
            );
        }
        instances.sort_by_key(|instance| instance.started);
        instances
    }

    fn members(&self, run: &Run) -> BTreeSet<Member> {
        let instances = self.machines.iter().filter_map(|machine| run.instances.owner_of(*machine));
        instances.map(|instance| instance.member).collect()
    }

    /// Describes the injected faults that may have affected the request.
    pub(super) fn faults(&self, run: &Run) -> Vec<String> {
        let members = self.members(run);
        let concerned = run.case.faults.iter().filter(|fault| self.concerns(run, fault, &members));
        let mut all: Vec<String> = concerned.map(describe::fault).collect();
        let loss = run.case.link.loss.millionths();
        if loss > 0 {
            all.push(format!("all links lose {loss} packets per million"));
        }
        all
    }

    fn concerns(&self, run: &Run, fault: &Fault, members: &BTreeSet<Member>) -> bool {
        let shape = &run.case.shape;
        let means = |who: &str| members.iter().any(|member| shape.selects(who, *member));
        if !fault.names().iter().all(|who| means(who)) {
            return false;
        }
        let Some(at) = fault.at() else { return true };
        let from = Instant::ZERO + at.0;
        let lasts = fault.lasts().or_else(|| fault.back()).map_or(BEFORE, |span| span.0);
        let last = Instant::ZERO + fault.last_at(run.case.host_count(fault)).unwrap_or(at).0;
        from < self.to && self.from < last + lasts + BEFORE
    }
}

/// Describes a request's planned behavior, its hops and its outcome.
pub(super) fn request(run: &Run, id: u64, path: &RequestPath) -> Vec<String> {
    let plan = run.work.plan(id);
    let mut lines = describe::plan(&plan, &run.work.endpoints[plan.endpoint]);
    let records = records(run, id);
    for (machine, record) in &records {
        let net = run.world.net();
        let conns = record.tried.iter().chain([&record.conn]);
        let hits = conns.filter(|conn| net.was_hit(*machine, **conn)).count();
        lines.push(describe::ended(record));
        if hits > 0 {
            lines.push(format!(
                "a fault or packet loss affected {hits} of the request's connections"
            ));
        }
    }
    if records.is_empty() {
        lines.push("the request never finished at the client".into());
    }
    for Hop { at, by, to, turn, .. } in &path.hops {
        let when = match turn {
            Some(_) => format!("at {} ", describe::time(*at)),
            None => "finally ".into(),
        };
        lines.push(format!("{when}{by} forwarded it to {to}"));
    }
    lines.extend(path.hops.iter().filter_map(|hop| describe_tunnel_close(run, hop, path.to)));
    let arrivals = arrivals(run, id);
    for (machine, arrival) in &arrivals {
        let served = run.world.host::<Service>(*machine).served().to_string();
        lines.push(describe::arrived(&served, arrival));
    }
    if arrivals.is_empty() {
        lines.push("the request never reached a service".into());
    }
    lines.extend(records.iter().filter_map(|(_, record)| describe_stall(run, record, &arrivals)));
    lines
}

/// Describes when and why a node closed a tunnel that it had forwarded the request on. Ignores a
/// closure after the request's `end`.
fn describe_tunnel_close(run: &Run, hop: &Hop, end: Instant) -> Option<String> {
    let (machine, conn) = hop.on;
    let steps = run.world.trace().steps().iter().filter(|step| step.machine == machine);
    let has = |entries: &[Entry], name: &str| {
        entries.iter().any(|entry| entry.conn == Some(conn) && entry.text.starts_with(name))
    };
    let close = steps.clone().find(|step| step.at >= hop.at && has(&step.actions, "Close"))?;
    // A retired tunnel is unregistered at its heartbeat timeout, long before its socket closes.
    // The node's clock may run fast, so slightly less silence is enough.
    let timeout = run.limits().heartbeat * 19 / 10;
    let is_silent = |at: Instant| {
        let mut recent = steps.clone().filter(|step| step.at <= at && at < step.at + timeout);
        (hop.at..close.at).contains(&at) && !recent.any(|step| has(&step.inputs, "Received"))
    };
    let (at, reason) = run.world.log_events().iter().find_map(|(at, other, event)| {
        let LogEvent::Unregistered { reason, .. } = event else { return None };
        let is_own = *other == machine && (*at == close.at || is_silent(*at));
        is_own.then(|| (*at, reason.codes().code))
    })?;
    if at > end {
        return None;
    }
    let scope = if at < close.at { " for requests" } else { "" };
    let (at, to) = (describe::time(at), &hop.to);
    Some(format!("at {at} {} closed the tunnel to {to}{scope}: {reason}", close.name))
}

/// Describes where a stalled request is stuck, judging by the bytes that the client and the service
/// received.
fn describe_stall(
    run: &Run,
    record: &Record,
    arrivals: &[(MachineId, &Arrival)],
) -> Option<String> {
    let plan = run.work.plan(record.id);
    let window = run.case.shape.window_bytes;
    if record.outcome != Outcome::Silence {
        return None;
    }
    let credit = |came: usize| {
        let used = "which is the stream's whole initial window (shape.window-bytes): the sender is \
             waiting for flow-control credit";
        if came == window {
            used
        } else {
            "and the rest is in flight or waiting for flow-control credit"
        }
    };
    let (came, whole) = (record.received, plan.body_len());
    if record.head.is_some() && came < whole {
        let credit = credit(came);
        return Some(format!("the client received {came} of {whole} response bytes, {credit}"));
    }
    let arrival = arrivals.last().map(|(_, arrival)| *arrival)?;
    let (came, whole) = (arrival.received, plan.request.len);
    (arrival.complete.is_none() && came < whole).then(|| {
        let credit = credit(came);
        format!("the service received {came} of {whole} request body bytes, {credit}")
    })
}

/// Returns the clients' records of a request. There should be exactly one.
pub(super) fn records(run: &Run, id: u64) -> Vec<(MachineId, &Record)> {
    let machines = run.instances.of(Role::Client).flat_map(|instance| &instance.machines);
    let of = |machine: &MachineId| {
        let records = run.world.host::<Client>(*machine).records();
        let machine = *machine;
        records.iter().filter(move |record| record.id == id).map(move |record| (machine, record))
    };
    machines.flat_map(of).collect()
}

/// Returns the services' records of a request.
pub(super) fn arrivals(run: &Run, id: u64) -> Vec<(MachineId, &Arrival)> {
    let machines = run.instances.of(Role::Service).flat_map(|instance| &instance.machines);
    let of = |machine: &MachineId| {
        let arrivals = run.world.host::<Service>(*machine).arrivals();
        let machine = *machine;
        arrivals.iter().filter(move |arrival| arrival.id == id).map(move |it| (machine, it))
    };
    machines.flat_map(of).collect()
}

/// Finds a request that no client recorded. Returns when a node received its head, and on which
/// client connection.
fn seen_by_client(run: &Run, id: u64) -> Vec<(Instant, MachineId, ConnId)> {
    let target = format!(" /r/{id}?");
    let mut seen = Vec::new();
    for step in run.world.trace().steps() {
        for entry in step.inputs.iter().filter(|entry| entry.text.starts_with("Received")) {
            let Some(conn) = entry.conn.filter(|_| entry.text.contains(&target)) else { continue };
            let far = run.world.net().other_end(step.machine, conn);
            let client = far.filter(|(machine, _)| {
                run.instances
                    .owner_of(*machine)
                    .is_some_and(|instance| instance.member.role == Role::Client)
            });
            seen.extend(client.map(|(machine, conn)| (step.at, machine, conn)));
        }
    }
    seen
}

/// Returns the backend connections that a load balancer opened for the connection `front`, each as
/// the load balancer's end and the node's end.
pub(super) fn backend_connections(
    run: &Run,
    machine: MachineId,
    front: ConnId,
) -> Vec<(ConnId, MachineId, ConnId)> {
    let proxied_conns = run.world.host::<Balancer>(machine).proxied_conns().iter();
    let dials = proxied_conns.filter(|proxied| proxied.front == front).flat_map(|it| &it.dials);
    let ends = dials.filter_map(|(_, back)| {
        let (node, far) = run.world.net().other_end(machine, *back)?;
        Some((*back, node, far))
    });
    ends.collect()
}

/// How long after the end of a request events are still included.
const AFTER: Duration = Duration::from_millis(5);
/// How long after its end a fault is still considered relevant.
const BEFORE: Duration = Duration::from_secs(30);
