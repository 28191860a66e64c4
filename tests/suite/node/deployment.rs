//! A test harness that connects real agents to real nodes, with a service behind each agent.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{self as agent_kit, SERVER};
use crate::node::kit::admin::response;
use crate::node::kit::{At, Cluster, Rig, add_cluster_key, default_config, join_cluster};
use crate::node::management_kit::{UNIX, managed, send};
use bytes::BytesMut;
use pico_core::UnixTime;
use pico_core::agent::{BearerToken, ListenerId, ListenerOptions, Message as ToAgent, TcpOptions};
use pico_core::endpoints::{Authentication, EndpointPattern, Rule, Rules, Users};
use pico_core::host::{Address, ConnectionInfo, Input, Port};
use pico_core::id::ConnId;
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::{ListenerAccess, LogEvent};
use pico_core::node::{Message, NodeConfig, PortRange, StoredState};
use pico_core::routing::PublicUrl;
use pico_io::config::in_memory;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const ANN: &str = "authorization: Basic YW5uOnNlY3JldA==\r\n";
pub(crate) const BOB: &str = "authorization: Basic Ym9iOnNlY3JldA==\r\n";
pub(crate) const STRANGER: &str = "203.0.113.5:5";
pub(crate) const OFFICE: &str = "192.0.2.7:5";
/// The only number in `proxy.ports`.
pub(crate) const PUBLIC_PORT: u16 = 100;

/// Clients and operators use the first running node, and agents the last one.
pub(crate) struct Deployment {
    pub(crate) cluster: Cluster,
    pub(crate) agents: Vec<Process>,
    /// Whether the agents' connection attempts fail.
    pub(crate) is_cut_off: bool,
    /// Whether new agents ask for reports, which the Go library does not.
    pub(crate) reports_access: bool,
    configs: Vec<NodeConfig>,
    pub(crate) running: BTreeSet<usize>,
    /// The node that clients and operators use.
    pub(crate) entry: usize,
    /// The node that agents use.
    owner: usize,
}

/// A running agent.
pub(crate) struct Process {
    rig: agent_kit::Rig,
    tunnels: Vec<(ConnId, At)>,
    services: Vec<ConnId>,
    /// The number of connections that the service has accepted.
    accepted: usize,
    /// The requests that the service has received.
    pub(crate) requests: Vec<String>,
    /// The latest report of who can reach the listener.
    pub(crate) access: ListenerAccess,
    /// How often the agent has reported that the server refused a visitor.
    pub(crate) refusals: usize,
}

/// Returns a listener with some of the flags `public`, `password` (for bob), `office`, `tcp`, `udp`,
/// `port`, `private`, `allow-bob`, `standby` and `sticky`.
pub(crate) fn listener(endpoint: &str, flags: &str) -> ListenerOptions {
    let mut listener = agent_kit::settings(&[endpoint]).listeners.remove(0);
    let mut rule = Rule::new(EndpointPattern::parse(endpoint).unwrap(), Authentication::Public);
    for flag in flags.split_whitespace() {
        match flag {
            "public" => listener.public = true,
            "tcp" => listener.tcp = Some(TcpOptions::default()),
            "udp" => listener.tcp.get_or_insert_default().udp = true,
            "private" => listener.tcp.get_or_insert_default().private = true,
            "allow-bob" => {
                listener.tcp.get_or_insert_default().private = true;
                listener.colleagues.insert("bob".into());
            }
            "port" => listener.public_port = true,
            "standby" => listener.role.standby = true,
            "sticky" => listener.role.sticky = true,
            "office" => rule.networks.push("192.0.2.0/24".parse().unwrap()),
            "password" => {
                let mut users = Users::default();
                users.add("bob:secret");
                rule.authentication = Authentication::Basic(users);
            }
            _ => panic!("unknown flag {flag}"),
        }
    }
    listener.rule = Some(rule);
    listener
}

impl Deployment {
    /// Starts `count` nodes. Any token covers `acme*`.
    pub(crate) fn new(count: usize) -> Self {
        Self::with(count, |_| {})
    }

    pub(crate) fn with(count: usize, change: impl Fn(&mut NodeConfig)) -> Self {
        let config = |node| {
            let mut config = default_config(node);
            config.workers = 1;
            config.token_ports = vec![Port::Upstream, Port::Admin];
            config.public_url = PublicUrl::parse("https://*.example.com");
            config.public_ports = Some(PortRange::new(Some([127, 0, 0, 1].into()), [PUBLIC_PORT]));
            add_cluster_key(&mut config);
            if node > 0 {
                join_cluster(&mut config);
            }
            change(&mut config);
            config
        };
        let configs: Vec<_> = (0..count).map(config).collect();
        let nodes =
            configs.iter().map(|config| accept_tokens(Rig::of(with_storage(config, Vec::new()))));
        let cluster = Cluster::of(nodes.collect());
        let mut deployment = Self {
            cluster,
            agents: Vec::new(),
            is_cut_off: false,
            reports_access: true,
            configs,
            running: (0..count).collect(),
            entry: 0,
            owner: count - 1,
        };
        if count > 1 {
            deployment.pass(Duration::from_secs(6));
        }
        deployment
    }

    /// Starts an agent as `pico agent` does, and returns its index.
    pub(crate) fn start(&mut self, listener: ListenerOptions) -> usize {
        self.request_port(&listener);
        let mut options = agent_kit::settings(&[]);
        options.listeners = vec![listener];
        options.token = Some(BearerToken("t".into()));
        options.tunnels = 1;
        options.report_access = self.reports_access;
        options.instance = Some(self.agents.len() as u64 + 1);
        let rig = agent_kit::Rig::new(options);
        let (tunnels, services, requests, access) = Default::default();
        self.agents.push(Process {
            rig,
            tunnels,
            services,
            accepted: 0,
            requests,
            access,
            refusals: 0,
        });
        self.pass(SETTLING_TIME);
        self.agents.len() - 1
    }

    pub(crate) fn reload(&mut self, agent: usize, listener: ListenerOptions) {
        self.request_port(&listener);
        let message = ToAgent::replace_listener(ListenerId(0), listener).unwrap();
        self.agents[agent].rig.input(Input::Letter(message));
        self.settle();
    }

    /// Sends the request of `--public-port`, if the listener has that flag. The request can fail.
    fn request_port(&mut self, listener: &ListenerOptions) {
        let Some(tcp) = listener.tcp.filter(|_| listener.public_port) else { return };
        let protocol = if tcp.udp { "udp" } else { "tcp" };
        let body = json!({ "endpoint": listener.endpoint.as_str(), "protocols": protocol });
        self.call_with("POST /ports", "x-pico-public-port: 1\r\n", &body.to_string());
    }

    pub(crate) fn stop(&mut self, agent: usize) {
        if !self.agents[agent].rig.done {
            self.agents[agent].rig.drain();
        }
        self.pass(SETTLING_TIME);
    }

    /// Breaks all tunnels.
    pub(crate) fn cut_tunnels(&mut self) {
        (0..self.agents.len()).for_each(|agent| self.cut_tunnels_of(agent));
    }

    pub(crate) fn cut_tunnels_of(&mut self, agent: usize) {
        let agent = &mut self.agents[agent];
        for (conn, at) in std::mem::take(&mut agent.tunnels) {
            self.cluster.nodes[self.owner].lose(at);
            agent.rig.lose(conn);
        }
    }

    /// Restarts a single server, with its state directory or without.
    pub(crate) fn restart(&mut self, keeps_state: bool) {
        self.cut_tunnels();
        if !keeps_state {
            self.cluster.disks.clear();
        }
        let records = self.cluster.disks.get(&0).cloned().unwrap_or_default();
        let rig = Rig::start(self.cluster.now(), with_storage(&self.configs[0], records));
        self.cluster.nodes[0] = accept_tokens(rig);
        self.pass(Duration::from_secs(3));
    }

    /// Crashes the nodes in `crashing` at once, and then starts those in `starting` that are down.
    /// At least one node must be running afterward.
    pub(crate) fn crash_and_start(&mut self, crashing: &[usize], starting: &[usize]) {
        self.cut_tunnels();
        for node in crashing {
            self.cluster.kill(*node);
            self.running.remove(node);
        }
        for &node in starting {
            if self.running.insert(node) {
                let config = &mut self.configs[node];
                config.instance_id.0 += 100;
                config.gossip.boot = config.instance_id;
                config.gossip.generation += 1;
                let records = self.cluster.disks[&node].clone();
                self.cluster.start(node, with_storage(config, records));
                let rig = self.cluster.nodes.remove(node);
                self.cluster.nodes.insert(node, accept_tokens(rig));
            }
        }
        self.entry = *self.running.first().unwrap();
        self.owner = *self.running.last().unwrap();
        // A join can take 10 s, and an agent's backoff 15 s.
        self.pass(Duration::from_secs(26));
    }

    /// Replaces the endpoints file of a node. Returns the changes that the node logs.
    pub(crate) fn set_file(&mut self, node: usize, text: &str) -> Vec<String> {
        let config = &mut self.configs[node];
        config.rules = file_rules(text);
        let rig = &mut self.cluster.nodes[node];
        rig.log_events.clear();
        rig.write_to(
            Address::Node,
            Message::ControlPlane(ToControlPlane::Rules(config.rules.clone())),
        );
        let mut logged = Vec::new();
        for event in rig.log_events.drain(..) {
            if let LogEvent::AudiencesChanged { changes, .. } = event {
                logged.extend(changes);
            }
        }
        self.settle();
        logged
    }

    /// Sends a request to the admin API.
    pub(crate) fn call(&mut self, line: &str, body: &str) -> (u16, Value) {
        self.call_with(line, "", body)
    }

    fn call_with(&mut self, line: &str, headers: &str, body: &str) -> (u16, Value) {
        let at = send(&mut self.cluster.nodes[self.entry], line, headers, body);
        self.pass(Duration::from_millis(20));
        let result = response(&mut self.cluster.nodes[self.entry], at);
        self.cluster.nodes[self.entry].eof(at);
        result
    }

    #[track_caller]
    pub(crate) fn ok(&mut self, line: &str, body: &str) -> Value {
        let (status, json) = self.call(line, body);
        assert!(matches!(status, 200 | 201), "{line}: {status} {json}");
        json
    }

    /// Sends a request such as `GET acme-shop/admin` or `CONNECT acme-db`, and leaves its connection
    /// open. A name without a dot is below the public domain.
    pub(crate) fn open(&mut self, peer: &str, line: &str, headers: &str) -> At {
        let (method, url) = line.split_once(' ').unwrap();
        let (host, path) = url.split_once('/').unwrap_or((url, ""));
        let request = if method == "CONNECT" {
            format!("CONNECT {host}:1 HTTP/1.1\r\nhost: {host}:1\r\n{headers}\r\n")
        } else {
            let domain = if host.contains('.') { "" } else { ".example.com" };
            format!("{method} /{path} HTTP/1.1\r\nhost: {host}{domain}\r\n{headers}\r\n")
        };
        let client = self.cluster.nodes[self.entry].accept_from(0, Port::Proxy, peer);
        self.cluster.nodes[self.entry].receive(client, request.as_bytes());
        self.settle();
        client
    }

    /// Returns the response, which is empty if the node holds the request.
    pub(crate) fn fetch(&mut self, peer: &str, line: &str, headers: &str) -> String {
        let client = self.open(peer, line, headers);
        let text = self.cluster.nodes[self.entry].text(client);
        if !self.cluster.nodes[self.entry].closed.contains(&client) {
            self.cluster.nodes[self.entry].lose(client);
        }
        text
    }

    /// Connects to the public port as if it led to `endpoint`, for `tcp` or `udp`. Returns the
    /// client, and the agent whose service has accepted the connection.
    pub(crate) fn open_port(
        &mut self,
        peer: &str,
        endpoint: &str,
        protocol: &str,
    ) -> (At, Option<usize>) {
        let mut info = ConnectionInfo::default();
        info.endpoint = endpoint.parse().ok();
        info.local = Some(([127, 0, 0, 1], PUBLIC_PORT).into());
        info.is_udp = protocol == "udp";
        let before: Vec<_> = self.agents.iter().map(|agent| agent.accepted).collect();
        let client = self.cluster.nodes[self.entry].accept_from_with(0, Port::Proxy, peer, info);
        self.settle();
        let mut agents = self.agents.iter().zip(before);
        (client, agents.position(|(agent, before)| agent.accepted > before))
    }

    /// Like `open_port`, but closes the connection.
    pub(crate) fn visit_port(
        &mut self,
        peer: &str,
        endpoint: &str,
        protocol: &str,
    ) -> Option<usize> {
        let (client, agent) = self.open_port(peer, endpoint, protocol);
        if !self.cluster.nodes[self.entry].closed.contains(&client) {
            self.cluster.nodes[self.entry].lose(client);
        }
        agent
    }

    /// Returns the status of a stranger's request, or 0 if the node holds the request.
    pub(crate) fn visit(&mut self, line: &str, headers: &str) -> u16 {
        status(&self.fetch(STRANGER, line, headers))
    }

    pub(crate) fn pass(&mut self, span: Duration) {
        let step = span.min(SETTLING_TIME);
        for _ in 0..span.as_millis() / step.as_millis() {
            self.settle();
            self.cluster.pass(step);
            self.agents.iter_mut().for_each(|agent| agent.rig.wait(step));
        }
        self.settle();
    }

    fn settle(&mut self) {
        loop {
            self.cluster.settle();
            let node = &mut self.cluster.nodes[self.owner];
            let mut has_moved = false;
            for agent in &mut self.agents {
                has_moved |=
                    agent.connect(node, self.is_cut_off) | agent.carry(node) | agent.serve();
            }
            if !has_moved {
                return;
            }
        }
    }
}

// Each method returns whether it has made progress, so that `settle` knows when to stop.
impl Process {
    fn connect(&mut self, node: &mut Rig, is_cut_off: bool) -> bool {
        let Some((conn, to)) = self.rig.dials.pop_front() else { return false };
        if to.port() != SERVER {
            self.services.push(conn);
            self.accepted += 1;
        } else if is_cut_off {
            self.rig.refuse(conn);
            return true;
        } else {
            self.tunnels.push((conn, node.accept(0, Port::Upstream)));
        }
        self.rig.connect(conn);
        true
    }

    fn carry(&mut self, node: &mut Rig) -> bool {
        let mut has_moved = false;
        for (conn, at) in self.tunnels.clone() {
            let up = self.rig.out.remove(&conn).unwrap_or_default();
            if !up.is_empty() && !node.closed.contains(&at) {
                node.receive(at, &up);
            }
            let down = node.bytes(at);
            if !down.is_empty() && !self.rig.closed.contains(&conn) {
                self.rig.input(Input::Received { conn, bytes: BytesMut::from(&down[..]) });
            }
            let has_ended = node.closed.contains(&at)
                || node.finished.contains(&at)
                || self.rig.closed.contains(&conn);
            if has_ended {
                self.tunnels.retain(|(other, _)| *other != conn);
                if !node.closed.contains(&at) {
                    node.lose(at);
                }
                if !self.rig.closed.contains(&conn) {
                    self.rig.lose(conn);
                }
            }
            has_moved |= has_ended || !up.is_empty() || !down.is_empty();
        }
        for event in self.rig.take_log_events() {
            self.refusals += usize::from(matches!(event, LogEvent::VisitorRefused { .. }));
            if let LogEvent::AccessChanged { access, .. } = event {
                self.access = access;
            }
        }
        self.rig.trace.clear();
        has_moved
    }

    /// Responds to every request, except to those for `/wait`.
    fn serve(&mut self) -> bool {
        self.services.retain(|conn| !self.rig.closed.contains(conn));
        let before = self.requests.len();
        for conn in self.services.clone() {
            let request = self.rig.text(conn);
            if !request.is_empty() {
                if !request.contains(" /wait ") {
                    self.rig.receive(conn, b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
                }
                self.requests.push(request);
            }
        }
        self.requests.len() > before
    }
}

/// Loads an endpoints file. The file `users` has ann's password.
pub(crate) fn file_rules(text: &str) -> Arc<Rules> {
    let files = vec![("/e.yaml".into(), text.into()), ("/users".into(), "ann:secret".into())];
    Arc::new(in_memory::rules("/e.yaml", files).unwrap())
}

pub(crate) fn status(response: &str) -> u16 {
    response.get(9..12).map_or(0, |status| status.parse().unwrap())
}

pub(crate) fn with_storage(
    config: &NodeConfig,
    records: Vec<pico_core::internal::records::Record>,
) -> NodeConfig {
    let mut config = config.clone();
    config.storage = Some(StoredState::new(UnixTime::from_unix(UNIX), records, Vec::new()));
    config
}

fn accept_tokens(rig: Rig) -> Rig {
    let mut rig = managed(rig);
    rig.grant.as_mut().unwrap().endpoints = vec![EndpointPattern::parse("acme*").unwrap()];
    rig
}

/// The time in which an agent connects or stops, and gossip reports that.
const SETTLING_TIME: Duration = Duration::from_millis(500);
