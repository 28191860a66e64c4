//! Starts the clients and services of a run whose endpoints carry TCP.

use super::Run;
use super::boot::PORTS;
use crate::actors::ActorClock;
use crate::actors::tcp::{Opening, Plans, TcpArrival, TcpOutcome, TcpPeer, TcpRecord, opening};
use crate::case::{Kind, Member, Role, TcpWay};
use crate::draw::Draw as _;
use crate::kernel::{Location, MachineId, ProcessId};
use crate::rules::{Visit, Visitor, host_name, proxied_address};
use core::net::{IpAddr, SocketAddr};
use pico_core::host::{Address, Port, Transport};
use pico_core::id::WorkerId;
use pico_core::internal::proxy_protocol::{encode_v1, encode_v2};
use pico_core::routing::EndpointId;
use pico_core::{Instant, Seed};

impl Run {
    /// Returns the plans of the TCP connections.
    pub fn tcp_plans(&self) -> Plans {
        Plans::new(&self.case)
    }

    /// Returns the TCP clients or services, including those that have exited.
    pub fn tcp_peers(&self, role: Role) -> impl Iterator<Item = (Member, &TcpPeer)> {
        let machines = self.tcp_machines.iter().filter(move |(member, _)| member.role == role);
        machines.map(|(member, machine)| (*member, self.world.host::<TcpPeer>(*machine)))
    }

    /// Returns the most requests and connections that the load has caused. A forwarder whose
    /// handshake is slow connects again through another node, and both attempts can succeed.
    pub fn most_calls(&self) -> u64 {
        let planned = self.case.load.requests + self.case.load.late;
        if !self.case.shape.forwarders {
            return planned;
        }
        let history = self.world.net().history();
        let whole_run = Instant::ZERO..self.world.now();
        let agents = self.case.shape.hosts().into_iter().filter(|host| host.role == Role::Agent);
        let dialed = agents.flat_map(|agent| history.dialed_by(agent, &whole_run));
        let to_services = dialed.filter(|dial| dial.to.is_some_and(|to| to.role == Role::Service));
        planned.max(to_services.count() as u64)
    }

    /// Iterates over the finished connections of all clients, each with its host and state machine.
    pub fn tcp_client_records(&self) -> impl Iterator<Item = (Member, MachineId, &TcpRecord)> {
        let clients = self.tcp_machines.iter().filter(|(host, _)| host.role == Role::Client);
        clients.flat_map(|&(host, machine)| {
            self.world.host::<TcpPeer>(machine).records().iter().map(move |it| (host, machine, it))
        })
    }

    /// Iterates over the connections that have reached a service, each with its host and state machine.
    pub fn tcp_arrivals(&self) -> impl Iterator<Item = (Member, MachineId, &TcpArrival)> {
        let services = self.tcp_machines.iter().filter(|(host, _)| host.role == Role::Service);
        services.flat_map(|&(host, machine)| {
            self.world.host::<TcpPeer>(machine).arrivals().iter().map(move |it| (host, machine, it))
        })
    }

    /// Iterates over the state machines of TCP clients, services and forwarders, each with its host.
    pub fn tcp_hosts(&self) -> impl Iterator<Item = (Member, MachineId)> {
        let forwarders = self.forwarders.iter().map(|(id, it)| (self.client_of(*id), it.machine));
        self.tcp_machines.iter().copied().chain(forwarders)
    }

    /// Describes a client's finished connection as a visit.
    pub fn tcp_visit(&self, record: &TcpRecord) -> Visit {
        let (id, way) = (record.id, self.tcp_way(record.id));
        let has_token = !way.is_direct() && !self.work.plan(id).is(Kind::Unauthorized);
        let visitor = self.tcp_visitor(id);
        let address = if self.sends_proxy_header(way) && !self.is_unnamed(id) {
            proxied_address(id)
        } else if self.tcp_front(way) == Role::Balancer {
            Member { role: Role::Balancer, at: 0 }.ip()
        } else {
            self.client_of(id).ip()
        };
        // Without keys, a node accepts no token, which only the direct ways do not need. With
        // `init`, every client has its owner's token.
        let passes_port = if self.requires_tokens() {
            has_token && visitor.login.is_none()
        } else {
            way.is_direct() || self.case.shape.init
        };
        let status = record.status.or_else(|| self.forwarders.get(&id)?.refusal());
        Visit {
            id,
            endpoint: self.tcp_plans().of(id).endpoint,
            address,
            front: record.to,
            way: Some(way),
            method: "CONNECT",
            visitor,
            passes_port,
            began: record.began,
            decided: record.decided,
            refusal: status.filter(|_| record.outcome == TcpOutcome::Refused),
        }
    }

    /// Returns whether a connection goes to a private endpoint without a token of its user or of
    /// that user's colleague.
    pub fn is_stranger(&self, id: u64) -> bool {
        self.case.shape.tcp
            && self.case.shape.is_private(self.tcp_plans().of(id).endpoint)
            && (id.is_multiple_of(3)
                || self.tcp_way(id).is_direct()
                || self.tcp_visitor(id).login.is_some()
                || self.work.plan(id).is(Kind::Unauthorized))
    }

    /// Returns the user whose own login a connection to a private endpoint presents, if any. Only
    /// the private agent lists `COLLEAGUE`, so that user avoids endpoints with other agents.
    pub fn tcp_login(&self, id: u64) -> Option<&'static str> {
        let shape = &self.case.shape;
        let index = self.tcp_plans().of(id).endpoint;
        if !shape.is_private(index)
            || shape.init
            || shape.has_rules()
            || self.tcp_way(id).is_direct()
        {
            None
        } else if id.is_multiple_of(6) {
            Some("eve")
        } else {
            let has_one_agent = index + shape.endpoints >= shape.agents;
            (id % 3 == 1 && has_one_agent).then_some(COLLEAGUE)
        }
    }

    pub(super) fn add_tcp_service(&mut self, member: Member, process: ProcessId) {
        let (plans, started) = (self.tcp_plans(), self.world.now());
        let sick = self.sick_periods(member);
        let make = |_: &Seed, now| TcpPeer::service(plans, ActorClock::new(now, started), sick);
        let machine = self.world.add_machine(location(process), &name(member), make);
        self.world.listen(SocketAddr::new(member.ip(), TCP_SERVICE), Port::Proxy, vec![machine]);
        self.tcp_machines.push((member, machine));
    }

    pub(super) fn add_tcp_client(&mut self, member: Member, process: ProcessId, late: bool) {
        let (load, started) = (self.case.load.clone(), self.world.now());
        let ids = load.share(member.at, self.case.shape.clients, late);
        let open = |id| {
            if self.is_forwarded(id) {
                self.add_forwarder(process, id)
            } else {
                self.tcp_opening(id, late)
            }
        };
        let openings = ids.map(open).collect();
        let plans = self.tcp_plans();
        let machine = self.world.add_machine(location(process), &name(member), |_, now| {
            TcpPeer::client(plans, ActorClock::new(now, started), openings, load.every.0)
        });
        self.enable_tls_client(machine);
        self.tcp_machines.push((member, machine));
    }

    /// Opens a node's fixed port for each endpoint, if clients use them. Returns the endpoint of
    /// each port, and whether the port requires the PROXY protocol.
    pub(super) fn open_fixed_ports(
        &mut self,
        node: Member,
        workers: &[MachineId],
    ) -> Vec<(EndpointId, bool)> {
        let (shape, mut ports) = (&self.case.shape, Vec::new());
        for name in
            self.work.endpoints.iter().filter(|_| shape.tcp_ways.contains(&TcpWay::FixedPort))
        {
            self.world.listen_at(ports.len(), fixed_port(node.ip(), ports.len()), workers.to_vec());
            ports.push((name.parse().expect("the generated name is valid"), shape.proxy_protocol));
        }
        ports
    }

    /// Decides where a client connects to, and what it sends first.
    fn tcp_opening(&self, id: u64, late: bool) -> Opening {
        let (way, index) = (self.tcp_way(id), self.tcp_plans().of(id).endpoint);
        // A late client must succeed at its first attempt, so it avoids hosts that are gone.
        let is_usable = |host: &Member| !late || self.instances.current(*host).is_some();
        let shape = &self.case.shape;
        let mut hosts = shape.entry_points(self.client_of(id));
        if self.tcp_front(way) == Role::Node {
            let nodes = |host: Member| {
                if host.role == Role::Node { vec![host] } else { shape.backends(host) }
            };
            hosts = hosts.into_iter().flat_map(nodes).collect();
        }
        if hosts.iter().any(is_usable) {
            hosts.retain(is_usable);
        }
        // Real clients try every address. The invariants of other cases require more: that a
        // connection succeeds at whichever node it is sent to.
        if !self.case.is_deployment() {
            hosts = vec![hosts[usize::try_from(id).expect("the ID is small") % hosts.len()]];
        }
        let address = |host: Member| {
            let ip = host.ip();
            if way == TcpWay::FixedPort { fixed_port(ip, index) } else { (ip, PORTS[0].1).into() }
        };
        let to: Vec<SocketAddr> = hosts.into_iter().map(address).collect();

        let mut bytes = Vec::new();
        if self.is_unnamed(id) {
            bytes.extend(b"PROXY UNKNOWN\r\n");
        } else if self.sends_proxy_header(way) {
            let encode = if id.is_multiple_of(2) { encode_v1 } else { encode_v2 };
            bytes = encode(SocketAddr::new(proxied_address(id), 50_000), to[0]);
        }
        let endpoint = &self.work.endpoints[index];
        let host = host_name(endpoint, self.tcp_visitor(id).uses_domain);
        let credentials = self.tcp_credentials(id);
        bytes.extend(opening(way, endpoint, &host, credentials.as_deref()));
        Opening {
            id,
            way,
            to,
            transport: if way.is_direct() { Transport::Plain } else { self.transport() },
            bytes,
            host,
        }
    }

    /// Returns the value of a connection's authorization header.
    pub(super) fn tcp_credentials(&self, id: u64) -> Option<String> {
        let index = self.tcp_plans().of(id).endpoint;
        let mut tokens = self.credentials(&self.client_of(id).name());
        if let Some(user) = self.tcp_login(id) {
            tokens.valid = Some(self.login_token(user));
        } else if self.case.shape.init || self.case.shape.is_private(index) && !self.is_stranger(id)
        {
            tokens.valid = Some(self.owner_token(Member { role: Role::Agent, at: index }));
        }
        self.work.plan(id).authorization(&tokens)
    }

    /// Returns whether a connection uses a forwarder, which sends no password or PROXY header.
    fn is_forwarded(&self, id: u64) -> bool {
        let way = self.tcp_way(id);
        self.case.shape.forwarders
            && way == TcpWay::Websocket
            && self.tcp_visitor(id).login.is_none()
            && !self.sends_proxy_header(way)
    }

    /// Returns the way in of a connection.
    pub(crate) fn tcp_way(&self, id: u64) -> TcpWay {
        let ways = &self.case.shape.tcp_ways;
        let nth =
            Seed::from_u64(self.case.seed).fork_at("tcp-way", id).into_rng().index(ways.len());
        ways.iter().nth(nth).copied().unwrap_or(TcpWay::Connect)
    }

    /// Returns what a connection presents to the rules, as far as its way in can carry it.
    fn tcp_visitor(&self, id: u64) -> Visitor {
        let (Visitor { uses_domain, login }, way) = (self.work.visitor(id), self.tcp_way(id));
        let uses_domain = uses_domain && (way == TcpWay::Connect || way.is_passthrough());
        Visitor { uses_domain, login: login.filter(|_| !way.is_direct()) }
    }

    /// Returns the role of the hosts that clients connect to. The load balancer has no fixed ports.
    fn tcp_front(&self, way: TcpWay) -> Role {
        if self.case.shape.balancer && way != TcpWay::FixedPort {
            Role::Balancer
        } else {
            Role::Node
        }
    }

    /// Returns whether a connection's PROXY protocol header names no client, so that the node first
    /// treats the connection as a possible health check.
    fn is_unnamed(&self, id: u64) -> bool {
        let way = self.tcp_way(id);
        way == TcpWay::FixedPort && self.sends_proxy_header(way) && id % 5 == 4
    }

    fn sends_proxy_header(&self, way: TcpWay) -> bool {
        let shape = &self.case.shape;
        shape.proxy_port_reads_header() || shape.proxy_protocol && way == TcpWay::FixedPort
    }
}

fn fixed_port(ip: IpAddr, endpoint: usize) -> SocketAddr {
    SocketAddr::new(ip, 9_000 + u16::try_from(endpoint).expect("there are few endpoints"))
}

const fn location(process: ProcessId) -> Location {
    Location { process, address: Address::Worker(WorkerId(0)) }
}

fn name(member: Member) -> String {
    format!("{}/tcp", member.name())
}

/// The user whom private agents admit beside their own.
pub(super) const COLLEAGUE: &str = "bob";
/// The port on which TCP services listen.
pub(super) const TCP_SERVICE: u16 = 3001;
