//! The topology of a simulation: its hosts, their names and their configuration.

use super::{Distance, Span, TcpWay, Zone};
use crate::acme::Quirk;
use core::net::{IpAddr, Ipv4Addr};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The hosts of a simulation and their configuration. Hosts are named by role and index: `node-0`,
/// `agent-2`, `service-2`, `client-1`, `balancer`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Shape {
    /// The number of nodes.
    pub nodes: usize,
    /// When the last node is added to a running cluster, with an empty disk. With 0, it starts with
    /// the other nodes.
    pub node_added_at: Span,
    /// Whether the nodes run the configuration that `pico init` writes, with users who publish
    /// [sites](crate::sites). This sets `tls`, `keys`, `disk`, `history`, `acme` and `operator`.
    pub init: bool,
    /// Has no effect. Case files up to version 0.1.6 contain this key.
    #[serde(skip_serializing)]
    pub security_level: Ignored,
    /// The number of workers per node.
    pub workers: u16,
    /// The number of agents. Each agent has its own service.
    pub agents: usize,
    /// The number of nodes that each agent connects to, if the cluster has that many.
    pub tunnels: usize,
    /// How long an agent holds a request while its service accepts no connections.
    pub retry_for: Span,
    /// The number of nodes that do not accept agents. These are the nodes with the highest indexes.
    pub client_only_nodes: usize,
    /// The number of calls from one entry node after which an agent is offered a shortcut (a direct
    /// tunnel to that node).
    pub shortcut_requests: u32,
    /// The number of endpoints. Agent `n` serves endpoint `n % endpoints`.
    pub endpoints: usize,
    /// The number of clients.
    pub clients: usize,
    /// The number of concurrent connections per client.
    pub lanes: usize,
    /// The number of zones. The hosts of each role are assigned to zones round-robin, and a service
    /// is in the same zone as its agent.
    pub zones: usize,
    /// The zones with their hosts, instead of `nodes`, `agents`, `clients`, `zones` and `balancer`.
    /// The hosts of each role are numbered in the order of the zones.
    pub layout: Vec<Zone>,
    /// The latencies between groups of hosts. If several apply, the last one counts.
    pub distances: Vec<Distance>,
    /// Whether traffic between nodes is protected by a cluster key.
    pub keys: bool,
    /// Whether clients, agents, operators and load balancers connect to nodes over TLS.
    pub tls: bool,
    /// Whether clients use HTTP/2. HTTP/2 clients do not upgrade, half-close or pipeline.
    pub http2: bool,
    /// Whether agents check the health of their services with HTTP requests.
    pub health_checks: bool,
    /// Whether the last agent of each endpoint is a standby, unless it is the only one.
    pub standby: bool,
    /// Whether the first agent of each endpoint asks for sticky routing.
    pub sticky: bool,
    /// Whether nodes keep a history and send a webhook.
    pub history: bool,
    /// Whether nodes keep their records in a state directory, on a disk that outlives the process.
    pub disk: bool,
    /// The largest error of a node's wall clock. Each node is ahead or behind by a random number of
    /// seconds for the whole run.
    pub clock_skew: Span,
    /// Whether the endpoints carry TCP. Each request of the load is then a connection.
    pub tcp: bool,
    /// The ways in that TCP clients choose from. Without any, they use CONNECT.
    pub tcp_ways: BTreeSet<TcpWay>,
    /// Whether TCP clients act as trusted proxies, and send a PROXY protocol header to the fixed
    /// ports. Without TLS, ACME and a load balancer, they also send it to the proxy port.
    pub proxy_protocol: bool,
    /// Whether the first agent of each TCP endpoint is private, so that it outranks the endpoint's
    /// other agents. This has no effect without tokens.
    pub private: bool,
    /// Whether the nodes have small tables of UDP flows, which players and crowds fill. This needs
    /// `init`.
    pub udp: bool,
    /// Whether TCP clients open each WebSocket through `pico forward`, which resumes it.
    pub forwarders: bool,
    /// The interval at which the nodes get a new version of their generated endpoint rules, from the
    /// end of the warm-up until `heal`. With 0, there are no rules.
    pub rules_every: Span,
    /// The quotas and rate limits of each node, by their configuration keys.
    pub quotas: BTreeMap<String, u32>,
    /// Whether the nodes order certificates from the host `ca`. A cluster then needs `keys`.
    pub acme: bool,
    /// The unusual behaviors of the CA.
    pub ca_quirks: BTreeSet<Quirk>,
    /// Whether the operator asks one node to renew the wildcard certificate once it is issued.
    pub acme_renewal: bool,
    /// The lifetime of agent tokens. If it is not 0, nodes require tokens on their ports. Agents
    /// receive new tokens before the old ones expire.
    pub token_lifetime: Span,
    /// Whether a load balancer is in front of the nodes. Otherwise clients and agents find the
    /// nodes through DNS.
    pub balancer: bool,
    /// Whether an operator queries the nodes' admin ports every 250 ms.
    pub operator: bool,
    /// Whether the operator also sends cluster-wide queries, and each of them once more at rest.
    pub cluster_queries: bool,
    /// Whether a vendor's backend changes tenants and their objects until `heal`. This has no effect
    /// without `operator` and either tokens or `init`, or in a cluster without `keys`.
    pub tenants: bool,
    /// Whether, with `tenants`, further tenants get and use public ports.
    pub public_ports: bool,
    /// Whether browsers log in to endpoints of their own. Without `init`, this has no effect
    /// without `operator`, or with `tcp`, `acme`, `tenants` or quotas on clients.
    pub login: bool,
    /// How long the load balancer keeps sending connections to a node that has left.
    pub retires_late: Span,
    /// The minimum interval between new connections of agents to each node or load balancer, from
    /// the end of the warm-up until `heal`. It makes a few agents reconnect like a large fleet.
    pub accept_every: Span,
    /// How long a node keeps accepting new requests after a graceful shutdown starts.
    pub drain_delay: Span,
    /// The maximum total duration of a drain.
    pub grace_period: Span,
    /// The timeout for a response, a body or a write that makes no progress. Pico's defaults are
    /// minutes long, so simulated clients would give up first.
    pub http_timeout: Span,
    /// The maximum number of connections of each worker.
    pub connections: usize,
    /// The maximum number of concurrent calls on a tunnel or link.
    pub streams: usize,
    /// The initial flow-control credit of a stream, in bytes.
    pub window_bytes: usize,
    /// The size of a connection's send buffer, in bytes.
    pub outbox_bytes: usize,
    /// The `memory-limit` of each node and agent, in bytes. With 0, memory is ample.
    pub memory_limit: usize,
    /// How nodes discover each other.
    pub join: Join,
    /// Runs only the gossip protocol, so that a thousand nodes can be simulated. There are no
    /// agents or clients, and the workload sets the endpoints that each node announces.
    pub gossip_only: bool,
    /// The length in bytes to which node names are padded. The names of endpoints that are only
    /// announced through gossip are padded to twice this length, up to the maximum for endpoint
    /// names.
    pub name_bytes: usize,
    /// How long a node keeps its record of another node that was declared dead.
    pub remembered: Span,
    /// Simulates mixed versions: every second node announces a future version, and metadata that
    /// the other nodes do not recognize.
    pub mixed: bool,
    /// Whether drivers read and write in the order of the production driver, instead of in a random
    /// order.
    pub production_order: bool,
}

/// The value of a key that is read and discarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(from = "IgnoredAny")]
pub struct Ignored;

impl From<IgnoredAny> for Ignored {
    fn from(_: IgnoredAny) -> Self {
        Self
    }
}

/// How nodes discover each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Join {
    /// Nodes join through the addresses of the first three nodes.
    #[default]
    First,
    /// Nodes join through a DNS name that resolves to all nodes.
    Name,
    /// Nodes join through the address of the first node.
    One,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            nodes: 1,
            node_added_at: Span::default(),
            init: false,
            security_level: Ignored,
            workers: 2,
            agents: 3,
            tunnels: 2,
            retry_for: Span::default(),
            client_only_nodes: 0,
            shortcut_requests: 1_000,
            endpoints: 2,
            clients: 2,
            lanes: 3,
            zones: 1,
            layout: Vec::new(),
            distances: Vec::new(),
            keys: false,
            tls: false,
            http2: false,
            health_checks: false,
            standby: false,
            sticky: false,
            history: false,
            disk: false,
            clock_skew: Span::default(),
            tcp: false,
            tcp_ways: BTreeSet::new(),
            proxy_protocol: false,
            private: false,
            udp: false,
            forwarders: false,
            rules_every: Span::default(),
            quotas: BTreeMap::new(),
            acme: false,
            ca_quirks: BTreeSet::new(),
            acme_renewal: false,
            token_lifetime: Span::default(),
            balancer: false,
            operator: false,
            cluster_queries: false,
            tenants: false,
            public_ports: false,
            login: false,
            retires_late: Span::secs(3),
            accept_every: Span::default(),
            drain_delay: Span::secs(5),
            grace_period: Span::secs(60),
            http_timeout: Span::secs(30),
            streams: 1_024,
            window_bytes: 64 * 1024,
            outbox_bytes: 256 * 1024,
            memory_limit: 0,
            connections: pico_core::Limits::default().connections,
            join: Join::First,
            gossip_only: false,
            name_bytes: 0,
            remembered: Span::secs(24 * 3_600),
            mixed: false,
            production_order: false,
        }
    }
}

/// The role of a simulated host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// A Pico node.
    Node,
    /// A Pico agent.
    Agent,
    /// The local application that an agent forwards requests to.
    Service,
    /// An HTTP client.
    Client,
    /// The load balancer in front of the nodes.
    Balancer,
    /// An operator that queries the nodes' admin ports.
    Operator,
    /// The CA that issues automatic certificates.
    Ca,
}

impl Role {
    /// All host roles.
    pub const ALL: [Self; 7] = [
        Self::Node,
        Self::Agent,
        Self::Service,
        Self::Client,
        Self::Balancer,
        Self::Operator,
        Self::Ca,
    ];

    /// Returns the name of the role, which is the prefix of its host names.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Agent => "agent",
            Self::Service => "service",
            Self::Client => "client",
            Self::Balancer => "balancer",
            Self::Operator => "operator",
            Self::Ca => "ca",
        }
    }

    /// Returns the second octet of the IP addresses of hosts with this role.
    const fn net(self) -> u8 {
        match self {
            Self::Node => 1,
            Self::Agent => 2,
            Self::Service => 3,
            Self::Client => 4,
            Self::Balancer => 5,
            Self::Operator => 6,
            Self::Ca => 7,
        }
    }
}

impl Shape {
    /// Returns all hosts, ordered by role and index.
    pub fn hosts(&self) -> Vec<Member> {
        Role::ALL.into_iter().flat_map(|role| self.hosts_with(role)).collect()
    }

    /// Iterates over the hosts with the given role.
    pub fn hosts_with(&self, role: Role) -> impl Iterator<Item = Member> + use<> {
        (0..self.count(role)).map(move |at| Member { role, at })
    }

    /// Returns the number of hosts with the given role.
    pub fn count(&self, role: Role) -> usize {
        match role {
            Role::Node => self.nodes,
            Role::Agent
            | Role::Service
            | Role::Client
            | Role::Balancer
            | Role::Operator
            | Role::Ca
                if self.gossip_only =>
            {
                0
            }
            Role::Agent | Role::Service => self.agents,
            Role::Client => self.clients,
            Role::Balancer => self.count_in_layout(role).max(usize::from(self.balancer)),
            Role::Operator => usize::from(self.operator),
            Role::Ca => usize::from(self.acme),
        }
    }

    /// Returns whether the given host is a node that accepts agent connections.
    pub fn takes_agents(&self, member: Member) -> bool {
        member.role == Role::Node && member.at < self.nodes.saturating_sub(self.client_only_nodes)
    }

    /// Returns whether the agent with this index is a standby.
    pub const fn is_standby(&self, agent: usize) -> bool {
        self.standby && agent >= self.endpoints && agent + self.endpoints >= self.agents
    }

    /// Returns the node that is added later, if there is one.
    pub fn added_node(&self) -> Option<Member> {
        let is_added = self.nodes > 1 && !self.node_added_at.0.is_zero();
        is_added.then(|| Member { role: Role::Node, at: self.nodes - 1 })
    }

    /// Returns whether the selector `who` matches the given host. A selector is a host name, a
    /// group name, or a comma-separated list of both.
    pub fn selects(&self, who: &str, member: Member) -> bool {
        let means = |who: &str| {
            let group = |role: Role| who.strip_suffix('s') == Some(role.name());
            who == "all" || group(member.role) || who == member.name() || self.is_in(who, member)
        };
        who.split(',').any(|who| means(who.trim()))
    }

    /// Returns whether every part of the selector `who` matches at least one host.
    pub fn is_valid_selector(&self, who: &str) -> bool {
        let hosts = self.hosts();
        who.split(',').all(|who| hosts.iter().any(|member| self.selects(who, *member)))
    }
}

/// A simulated host, identified by role and index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    /// The host's role.
    pub role: Role,
    /// The zero-based index among the hosts with this role.
    pub at: usize,
}

impl Member {
    /// Returns the host name, such as `node-0` or `balancer`.
    pub fn name(self) -> String {
        match self.role {
            Role::Balancer | Role::Operator | Role::Ca if self.at == 0 => {
                self.role.name().to_owned()
            }
            Role::Node
            | Role::Agent
            | Role::Service
            | Role::Client
            | Role::Balancer
            | Role::Operator
            | Role::Ca => {
                format!("{}-{}", self.role.name(), self.at)
            }
        }
    }

    /// Returns the host's IP address.
    pub fn ip(self) -> IpAddr {
        let at = u16::try_from(self.at + 1).expect("cases have at most 60,000 hosts of a role");
        let [high, low] = at.to_be_bytes();
        Ipv4Addr::new(10, self.role.net(), high, low).into()
    }
}
