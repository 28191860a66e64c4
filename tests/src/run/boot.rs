//! Starts the simulated processes of a run.

use super::tcp::{COLLEAGUE, TCP_SERVICE};
use super::{Instance, Run, nodes};
use crate::actors::{
    ActorClock, Backend, Balancer, Client, ClientConfig, HEALTH_PATH, Operator, Service, ServiceId,
    Target,
};
use crate::case::{Fault, Member, Role};
use crate::kernel::{Location, MachineId, ProcessId};
use crate::sites::Tenant;
use core::net::SocketAddr;
use core::ops::Range;
use core::time::Duration;
use pico_core::agent;
use pico_core::agent::{
    AgentMachine, BearerToken, HealthCheck, HealthProbe, ListenerOptions, Options, TcpOptions,
};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::memory::MemoryBudget;
use pico_core::routing::EndpointId;
use pico_core::rpc::Identity;
use pico_core::{Instant, Limits, Seed};
use std::sync::Arc;

/// The host name that agents and clients use for the nodes or their load balancer.
pub(super) const NAME: &str = "pico.test";

/// The identity under which a process is started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StartAs {
    /// The process uses its usual name.
    Own,
    /// The process uses a new name that has never been used.
    Renamed,
    /// The node uses the name of this other node, creating a duplicate node ID.
    Of(Member),
    /// The process is a node of a different cluster.
    Foreign,
}

/// The ports on which a node or load balancer listens.
pub(super) const PORTS: [(Port, u16); 3] =
    [(Port::Proxy, 8001), (Port::Upstream, 8002), (Port::Admin, 8003)];

impl Run {
    /// Sets up DNS, creates a process for every host, and starts all except the clients.
    pub(super) fn prepare(&mut self) {
        let hosts = self.case.shape.hosts();
        self.publish_names(self.case.shape.added_node());
        for member in &hosts {
            self.world.process(*member);
        }
        // Start nodes first, and services before their agents.
        for role in
            [Role::Ca, Role::Node, Role::Balancer, Role::Service, Role::Agent, Role::Operator]
        {
            for member in hosts.iter().filter(|host| host.role == role) {
                // With `init`, agents start once they have their credentials.
                let shape = &self.case.shape;
                let starts_later =
                    shape.init && role == Role::Agent || shape.added_node() == Some(*member);
                if !starts_later {
                    self.boot(*member, StartAs::Own);
                }
            }
        }
    }

    /// Sets the DNS records for clients and for nodes, without a node that does not exist yet.
    fn publish_names(&mut self, missing: Option<Member>) {
        let front = if self.case.shape.balancer { Role::Balancer } else { Role::Node };
        for (name, role) in [(NAME, front), (nodes::NAME, Role::Node)] {
            let mut hosts = self.case.shape.hosts();
            hosts.retain(|host| host.role == role && Some(*host) != missing);
            self.world.name(name, hosts.into_iter().map(Member::ip).collect());
        }
        let shape = &self.case.shape;
        let users = [Role::Agent, Role::Client].into_iter().flat_map(|role| shape.hosts_with(role));
        for user in users.filter(|_| !shape.layout.is_empty()) {
            let hosts = shape.entry_points(user).into_iter().filter(|host| Some(*host) != missing);
            self.world.name(&self.server_name(user), hosts.map(Member::ip).collect());
        }
    }

    /// Returns the DNS name to which an agent or a client connects.
    pub(super) fn server_name(&self, user: Member) -> String {
        let shape = &self.case.shape;
        if shape.layout.is_empty() {
            return NAME.into();
        }
        format!("{}s.zone-{}.{NAME}", user.role.name(), shape.zone(user))
    }

    /// Starts the process of a simulated host that is not running.
    pub(super) fn boot(&mut self, member: Member, start_as: StartAs) {
        let number = self.instances.start_count(member);
        let name = match start_as {
            StartAs::Own | StartAs::Foreign => member.name(),
            StartAs::Renamed => format!("{}-{number}", member.name()),
            StartAs::Of(other) => other.name(),
        };
        let foreign = start_as == StartAs::Foreign;
        let process = self.world.process(member);
        if number > 0 {
            self.world.restart(process);
        }
        if self.case.shape.added_node() == Some(member) {
            self.publish_names(None);
        }
        let machines = match member.role {
            Role::Node => self.add_node(member, process, &name, foreign),
            Role::Agent => {
                let mut machines = vec![self.add_agent(member, process, &name)];
                machines.extend(self.add_site_agents(member, process));
                machines
            }
            Role::Service => vec![self.add_service(member, process, &name, number)],
            Role::Balancer => vec![self.add_balancer(member, process, &name)],
            Role::Operator => {
                let mut machines = vec![self.add_operator(process, &name, false)];
                if self.case.shape.tenants {
                    machines.push(self.add_operator(process, "vendor", true));
                }
                self.start_browsers(process);
                if self.case.shape.init {
                    self.start_api_clients(process);
                }
                machines
            }
            Role::Ca => vec![self.add_ca(process, &name)],
            Role::Client => return,
        };
        let name = if member.role == Role::Node { self.node_name(&name) } else { name };
        let started = self.world.now();
        let (stop_requested, ended) = (None, None);
        self.instances.begin(Instance {
            member,
            number,
            name,
            foreign,
            process,
            machines,
            started,
            stop_requested,
            ended,
            exit: None,
        });
    }

    fn add_agent(&mut self, member: Member, process: ProcessId, name: &str) -> MachineId {
        let service = Member { role: Role::Service, at: member.at };
        let endpoint = &self.work.endpoints[member.at % self.work.endpoints.len()];
        let mut listener = ListenerOptions::new(
            EndpointId::parse(endpoint.as_bytes()).expect("the generated name is valid"),
            agent::Service { host: service.ip().to_string(), port: SERVICE },
        );
        // Tokens protect the endpoint. With `init` or TCP, a rule opens it instead.
        listener.public = !(self.requires_tokens() || self.case.shape.init || self.case.shape.tcp);
        listener.retry_for = self.case.shape.retry_for.0;
        listener.role.standby = self.case.shape.is_standby(member.at);
        listener.role.sticky = self.case.shape.sticky && member.at < self.case.shape.endpoints;
        let probe = HealthProbe::http(HEALTH_PATH).filter(|_| self.case.shape.health_checks);
        listener.health_check = probe
            .map(|http| if self.case.shape.tcp { HealthProbe::Tcp } else { http })
            .map(HealthCheck::new);
        let configured = self.case.config.as_ref().map(|config| config.load_agent().expect(VALID));
        let configured_check =
            configured.as_ref().and_then(|agent| agent.options.listeners[0].health_check.clone());
        if let Some(mut check) = configured_check {
            if check.probe != HealthProbe::Tcp {
                let http = HealthProbe::http(HEALTH_PATH).filter(|_| !self.case.shape.tcp);
                check.probe = http.unwrap_or(HealthProbe::Tcp);
            }
            listener.health_check = Some(check);
        }
        if self.case.shape.tcp {
            let mut tcp = TcpOptions::default();
            tcp.private = self.case.shape.is_private(member.at);
            if tcp.private {
                listener.colleagues.insert(COLLEAGUE.into());
            }
            (listener.tcp, listener.service.port) = (Some(tcp), TCP_SERVICE);
        }
        let mut options = self.agent_options(member, name, vec![listener]);
        let credential = self.administration.tokens.get(&Tenant::Load).cloned();
        if let Some((config, agent)) = self.case.config.as_ref().zip(configured) {
            options.grace_period = agent.options.grace_period;
            options.unresponsive_timeout = agent.options.unresponsive_timeout;
            options.resume_timeout = agent.options.resume_timeout;
            if config.agent.contains_key("memory-limit") {
                options.memory = agent.options.memory;
            }
        }
        options.token = credential.or_else(|| self.agent_token(member)).map(BearerToken);
        self.start_agent(process, WorkerId(0), options)
    }

    /// Returns the options of an agent that starts now, without its token.
    pub(super) fn agent_options(
        &self,
        host: Member,
        name: &str,
        listeners: Vec<ListenerOptions>,
    ) -> Options {
        let shape = &self.case.shape;
        let port = if shape.init { PORTS[0].1 } else { PORTS[1].1 };
        let server = agent::Server { host: self.server_name(host), port, prefix: String::new() };
        let identity = Identity { id: name.to_owned(), agent: "sim".into() };
        let instance = (host.at as u64) << 32 | (self.instances.start_count(host) as u64) << 1;
        let mut options = Options::new(server, identity, listeners);
        options.tunnels = shape.tunnels;
        options.memory = self.new_memory_budget();
        options.transport = self.transport();
        options.can_refresh_token = shape.init || self.requires_tokens();
        options.instance = shape.history.then_some(instance);
        options.host_id = (shape.standby || shape.sticky).then_some(host.at as u64);
        options.report_access = shape.history;
        options.serves_while_stopping = true;
        options
    }

    pub(super) fn start_agent(
        &mut self,
        process: ProcessId,
        worker: WorkerId,
        options: Options,
    ) -> MachineId {
        let limits = match &self.case.config {
            Some(config) => Arc::new(config.load_agent().expect(VALID).limits),
            None => self.limits(),
        };
        let name = options.identity.id.clone();
        let location = Location { process, address: Address::Worker(worker) };
        let machine = self.world.add_machine(location, &name, |seed, now| {
            AgentMachine::new(now, options, seed.clone(), limits)
                .expect("the agent settings are valid")
        });
        self.enable_tls_client(machine)
    }

    fn add_service(
        &mut self,
        member: Member,
        process: ProcessId,
        name: &str,
        restarts: usize,
    ) -> MachineId {
        let location = Location { process, address: Address::Node };
        let work = self.work.clone();
        let endpoint = member.at % work.endpoints.len();
        let restarts = u32::try_from(restarts).expect("the restart count fits in a u32");
        let (served, started) = (ServiceId { name: name.to_owned(), restarts }, self.world.now());
        let sick = self.sick_periods(member);
        let make = |seed: &Seed, now| {
            Service::new(ActorClock::new(now, started), seed, work, served, endpoint)
                .sick_during(sick)
        };
        let machine = self.world.add_machine(location, name, make);
        self.world.listen(SocketAddr::new(member.ip(), SERVICE), Port::Proxy, vec![machine]);
        if self.case.shape.tcp {
            self.add_tcp_service(member, process);
        }
        self.add_site_services(member, process);
        machine
    }

    /// Returns the periods in which a service is sick.
    pub(super) fn sick_periods(&self, member: Member) -> Vec<Range<Instant>> {
        let sick = self.case.faults.iter().filter_map(|fault| {
            let Fault::Sick { who, at, lasts } = fault else { return None };
            let (from, until) = (at.0, (at.0 + lasts.0).min(self.case.heal.0));
            self.case
                .shape
                .selects(who, member)
                .then(|| Instant::ZERO + from..Instant::ZERO + until)
        });
        sick.collect()
    }

    fn add_balancer(&mut self, member: Member, process: ProcessId, name: &str) -> MachineId {
        let nodes = self.case.shape.backends(member).into_iter();
        let backend = |ip| {
            let [proxy, upstream, admin] = PORTS.map(|(_, port)| SocketAddr::new(ip, port));
            Backend { proxy, upstream, admin }
        };
        let backends = nodes.map(|node| backend(node.ip())).collect();
        let (late, started) = (self.case.shape.retires_late.0, self.world.now());
        let location = Location { process, address: Address::Node };
        let transport = self.transport();
        let make = |_: &Seed, now| {
            Balancer::new(ActorClock::new(now, started), backends, late).with_transport(transport)
        };
        let machine = self.world.add_machine(location, name, make);
        self.enable_tls_client(machine);
        for (port, number) in [PORTS[0], PORTS[1]] {
            self.world.listen(SocketAddr::new(member.ip(), number), port, vec![machine]);
        }
        machine
    }

    /// Starts the operator, or the vendor's backend, which sends only scripted requests.
    fn add_operator(&mut self, process: ProcessId, name: &str, is_vendor: bool) -> MachineId {
        let hosts = self.case.shape.hosts();
        let nodes = hosts.iter().filter(|host| host.role == Role::Node);
        let admin = |node: &Member| SocketAddr::new(node.ip(), PORTS[2].1);
        let nodes: Vec<_> = nodes.map(|node| (admin(node), self.node_name(&node.name()))).collect();
        let started = self.world.now();
        // Every case with `init` has an operator, but not all of them need the costly random queries.
        let is_silent = is_vendor || self.case.shape.init && !self.case.shape.cluster_queries;
        let lasts = if is_silent { Duration::ZERO } else { self.case.heal.0 + OPERATOR_AFTER_HEAL };
        let until = Instant::ZERO + lasts;
        let address = if is_vendor { Address::Worker(WorkerId(0)) } else { Address::Node };
        let location = Location { process, address };
        let transport = self.transport();
        let token = self.operator_token();
        let cluster_queries = self.case.shape.cluster_queries;
        let machine = self.world.add_machine(location, name, |seed, now| {
            let actor_clock = ActorClock::new(now, started);
            Operator::new(actor_clock, seed, (nodes, transport), OPERATOR_INTERVAL, until)
                .with_token(token)
                .with_cluster_queries(cluster_queries)
        });
        self.enable_tls_client(machine)
    }

    /// Starts the clients. They make the requests of the fault phase or, if `late` is set, the
    /// requests that follow recovery.
    pub(super) fn add_clients(&mut self, late: bool) {
        if self.violation.is_some() {
            return;
        }
        let shape = self.case.shape.clone();
        let started = self.world.now();
        let hosts = shape.hosts();
        for member in hosts.into_iter().filter(|host| host.role == Role::Client) {
            let number = self.instances.start_count(member);
            let process = self.world.process(member);
            if number > 0 {
                self.world.restart(process);
                self.instances
                    .current_mut(member)
                    .expect("the client's previous instance is still running")
                    .ended = Some(started);
            }
            let location = Location { process, address: Address::Node };
            let to = Target::Name { host: self.server_name(member), port: PORTS[0].1 };
            let share = (member.at, shape.clients);
            let mut config = ClientConfig::new(self.work.clone(), late, share, shape.lanes, to);
            let name = member.name();
            (config.transport, config.credentials) = (self.transport(), self.credentials(&name));
            config.http2 = shape.http2;
            let machine = self.world.add_machine(location, &name, |seed, now| {
                Client::new(ActorClock::new(now, started), seed, config)
            });
            self.enable_tls_client(machine);
            if shape.tcp {
                self.add_tcp_client(member, process, late);
            }
            if shape.init && !late {
                self.add_visitor(member, process);
            }
            let (machines, foreign, stop_requested, ended) = (vec![machine], false, None, None);
            let instance = Instance {
                member,
                number,
                name,
                foreign,
                process,
                machines,
                started,
                stop_requested,
                ended,
                exit: None,
            };
            self.instances.begin(instance);
        }
    }

    /// Returns the memory budget of a process that starts now.
    pub(super) fn new_memory_budget(&self) -> MemoryBudget {
        match self.case.shape.memory_limit {
            0 => MemoryBudget::default(),
            limit => MemoryBudget::new(limit),
        }
    }

    /// Returns the limits for nodes and agents, small enough for a simulation to reach them. For a
    /// deployment, returns those of its nodes.
    pub fn limits(&self) -> Arc<Limits> {
        if let Some(config) = &self.case.config {
            return config.load_server().expect(VALID).config.limits;
        }
        let shape = &self.case.shape;
        let usual = Limits::default();
        let timeout = shape.http_timeout.0;
        Arc::new(Limits {
            response_timeout: timeout,
            body_timeout: timeout,
            stall_timeout: timeout,
            write_timeout: timeout,
            idle_timeout: Duration::from_mins(5),
            connections: shape.connections,
            streams: shape.streams,
            window_bytes: shape.window_bytes,
            outbox_bytes: shape.outbox_bytes,
            ..usual
        })
    }
}

/// Why loading the configuration of a case cannot fail.
pub(super) const VALID: &str = "the case has been validated";
/// The interval between the simulated operator's admin API requests.
const OPERATOR_INTERVAL: Duration = Duration::from_millis(250);
/// How long the simulated operator keeps sending requests after the fault phase has ended.
const OPERATOR_AFTER_HEAL: Duration = Duration::from_mins(1);
/// The port on which services listen.
pub(super) const SERVICE: u16 = 3000;
