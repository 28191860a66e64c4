//! The configuration of a node.

mod proxies;

pub(in crate::node) use proxies::Proxies;
pub(crate) use proxies::ProxyNetworks;
mod validate;

pub use validate::ConfigError;

use crate::access::endpoints::networks::NetworkSet;
use crate::access::endpoints::{EffectiveRule, Rules};
use crate::access::quotas::Quotas;
use crate::basics::id::InstanceId;
use crate::basics::limits::Limits;
use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::cluster::management::token::InviteWriter;
use crate::cluster::{gossip, history};
use crate::interface::host::Port;
use crate::node::model::certificates::Row;
use crate::node::model::status::BuildInfo;
use crate::node::model::status::Renderer;
use crate::node::model::stored_state::{StoredState, WaitCause};
use crate::protocols::head::Fields;
use crate::protocols::{rpc, udp};
use crate::proxy::call::Sampling;
use crate::proxy::error_page::ErrorPage;
use crate::proxy::traffic::DEFAULT_SLOW_THRESHOLD;
use crate::routing::{EndpointId, HEADER, Peers, Protocol, PublicUrl, RouteKey};
use ipnet::IpNet;

/// The configuration of a node. Create all state machines of one node from the same value.
///
/// Start with [`NodeConfig::new`], and then assign the fields that you need. The configuration has
/// no listen addresses, because the driver owns the sockets.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct NodeConfig {
    /// The number of workers that the driver runs, at least 1. The default is 1.
    pub workers: u16,
    /// Size limits and timeouts.
    pub limits: Arc<Limits>,
    /// What earlier runs have stored. With `None`, the default, the node never asks its driver to
    /// store anything, and refuses to change tenants, rules and revocations.
    pub storage: Option<StoredState>,
    /// Whether empty storage means that the state is lost. The node then admits nobody until it
    /// has copied the state from a peer, or its operator intervenes. The default is `false`.
    pub requires_state: bool,
    /// Whether the driver stores only the revocations among the records.
    #[doc(hidden)]
    pub stores_only_revocations: bool,
    /// Whether the node accepts changes that it cannot store, because its cluster never restarts, as
    /// in a test. The default is `false`.
    pub is_disposable: bool,

    /// The gossip ports of nodes through which this node joins its cluster, as host names or IP
    /// addresses with ports. Port 0 marks the name of a DNS SRV record. With the default, an empty
    /// list, the node starts a new cluster.
    pub seeds: Vec<(String, u16)>,
    /// Whether the node finishes if it finds no seed in time. With `false`, the default, it keeps
    /// trying. Meanwhile it serves alone if no other node can have newer rules.
    pub abort_if_join_fails: bool,
    /// Confirms that only the cluster's nodes can use the TCP connections of the gossip port: either
    /// the driver authenticates and encrypts them, or the network is trusted. With `false`, the
    /// default, the node refuses cluster keys and any gossip address other than loopback.
    pub gossip_port_is_secured: bool,

    /// Whether clients on the node's own machine may reach undeclared endpoints.
    pub trial: Trial,
    /// Whether the rules were written for security level 3 of version 0.1.6, even if the storage
    /// does not record that (`spec/access.md#stored-data`). The default is `false`.
    pub has_level_three_rules: bool,
    /// The ports that require a token: any of [`Port::Proxy`], [`Port::Upstream`] and
    /// [`Port::Admin`]. By default, no port does. The admin API is read-only unless its port
    /// requires a token.
    pub token_ports: Vec<Port>,
    /// The initial access rules for the proxy port. They take precedence over the rules of the
    /// management API.
    pub rules: Arc<Rules>,
    /// Quotas and rate limits per address, token and endpoint. If [`Quotas::workers`] is 0, the
    /// node uses [`workers`](Self::workers).
    pub quotas: Quotas,
    /// The host names that the admin port accepts besides IP addresses and `localhost`, without
    /// trailing dots. The default is an empty list, which prevents DNS rebinding. `None` accepts
    /// every name.
    pub admin_hosts: Option<Vec<String>>,
    /// Whether other machines can read more than the probes and the metrics from an admin port that
    /// requires no token. The default is `true`.
    pub remote_status: bool,

    /// The public URL of endpoints, such as `https://*.example.com`. The node sends it to agents.
    pub public_url: Option<PublicUrl>,
    /// The port number in the HTTPS redirects of [`Port::Redirect`]. A node with that port must set
    /// this field.
    pub https_port: Option<u16>,
    /// Whether agents may also register on the proxy port. The default is `false`.
    pub agents_on_proxy_port: bool,
    /// The ports that accept only the agents on the node's own machine. The default is none, because
    /// a driver chooses its listen addresses explicitly.
    pub local_agent_ports: Vec<Port>,
    /// Whether the proxy port serves the tenants' part of the admin API. The default is `false`.
    pub tenant_api: bool,
    /// Whether clients may use HTTP/2. The default is `true`.
    pub http2: bool,
    /// Whether to ignore the `x-pico-endpoint` header of clients, and route by host name only. The
    /// default is `false`.
    pub ignore_endpoint_header: bool,

    /// The networks of proxies in front of this node whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The networks of proxies that forward TCP connections unchanged. Their HTTP headers come from
    /// clients, and so are not trusted.
    pub layer4_proxies: Vec<IpNet>,
    /// Whether `X-Forwarded-For` names only the client, and not the trusted proxies. The default is
    /// `true`.
    pub forwards_only_client: bool,
    /// Whether to forward the client certificate to services in the `Client-Cert` header. The
    /// default is `false`.
    pub forward_client_cert: bool,
    /// Whether to add a `Via` header to forwarded messages. With `false`, the default, requests get
    /// a `CDN-Loop` header instead, so that loops are still detected.
    pub via: bool,

    /// The address to which the proxy port is bound. TCP services receive it as the destination of
    /// a connection for which the driver reports no other.
    pub proxy_address: Option<SocketAddr>,
    /// The numbers that the management API can assign as public ports. The driver must then call
    /// [`Host::poll_port_change`](crate::host::Host::poll_port_change). Error messages call this
    /// setting `proxy.ports`.
    pub public_ports: Option<PortRange>,
    /// How long a connection to a TCP endpoint may carry no data before it is reset. By default,
    /// there is no limit.
    pub tcp_idle_timeout: Option<Duration>,
    /// How long a UDP flow may carry no datagram. The default is two minutes.
    pub udp_idle_timeout: Duration,

    /// How long the node keeps accepting requests after a graceful shutdown starts, so that load
    /// balancers have time to deregister it. Each new request restarts the delay, up to half of the
    /// grace period. The default is 5 seconds. A node without peers or seeds also keeps accepting
    /// requests while a long one is in flight.
    pub drain_delay: Duration,
    /// The maximum duration of a graceful shutdown. The default is one minute.
    pub grace_period: Duration,
    /// When to ask agents to move to other nodes of the cluster.
    pub rebalance: Rebalance,
    /// The threshold for offering an agent a shortcut, which is a direct tunnel to the node that
    /// forwards its calls. The offer is made once one node forwards this many calls to one tunnel
    /// within 10 seconds. The default is 1,000, and 0 disables shortcuts on this node.
    pub shortcut_requests: u32,

    /// Whether to emit a log event for every request. The default is `true`.
    pub log_requests: bool,
    /// The latency from which a request counts as slow. The default is one second.
    pub slow_request: Duration,
    /// Whether the node lists the recent clients of each endpoint. The default is `true`.
    #[doc(hidden)]
    pub lists_clients: bool,
    /// The maximum number of endpoints that get metrics of their own. The default is 0.
    pub endpoint_metrics: usize,

    // The remaining fields are not part of the stable API. Most describe features that need the
    // TLS and HTTP clients of Pico's own driver.
    /// The node's name, which appears in logs, in gossip and in the `Via` header.
    #[doc(hidden)]
    pub node_id: String,
    /// The ID of this run of the node.
    #[doc(hidden)]
    pub instance_id: InstanceId,
    /// The gossip settings.
    #[doc(hidden)]
    pub gossip: gossip::Settings,
    /// The version, runtime and start time of the running program.
    #[doc(hidden)]
    pub build_info: BuildInfo,
    /// The settings of the history, if the node keeps one.
    #[doc(hidden)]
    pub history: Option<history::Options>,
    /// Formats the pages and reports of the admin port.
    #[doc(hidden)]
    pub renderer: Renderer,
    /// The initial template of the error pages for browsers.
    #[doc(hidden)]
    pub error_page: ErrorPage,
    /// The trusted proxies from a file, at startup.
    #[doc(hidden)]
    pub listed_proxies: NetworkSet,
    /// The initial settings for browser login, if the node has a provider.
    #[doc(hidden)]
    pub login: Option<Arc<crate::node::model::login::Settings>>,
    /// Writes the invites of new credentials.
    #[doc(hidden)]
    pub invites: Option<Arc<dyn InviteWriter>>,
    /// Whether the driver runs an ACME client.
    #[doc(hidden)]
    pub acme: bool,
    /// The names in `acme.domains`, which tenants cannot claim.
    #[doc(hidden)]
    pub acme_domains: Vec<String>,
    /// The zone of the DNS responder, such as `_acme-challenge.example.com`.
    #[doc(hidden)]
    pub challenge_zone: Option<String>,
    /// The certificates from files, at startup.
    #[doc(hidden)]
    pub certificate_files: Arc<Vec<Row>>,
    /// Whether the proxy port requires client certificates, for the agents' access reports.
    #[doc(hidden)]
    pub proxy_requires_certificate: bool,
    /// Whether the gossip port accepts only queries for an IP address or `localhost`.
    #[doc(hidden)]
    pub check_gossip_host: bool,
    /// The address and the TCP endpoint of each fixed port, for the status API and the metrics.
    #[doc(hidden)]
    pub fixed_ports: Vec<(SocketAddr, EndpointId)>,
    /// The endpoints that have a fixed UDP port.
    #[doc(hidden)]
    pub udp_endpoints: Vec<EndpointId>,
    /// The limit on UDP replies to one address, in bytes per second.
    #[doc(hidden)]
    pub udp_reply_rate: usize,
    /// The memory for data in transit, which all clones of this configuration share.
    #[doc(hidden)]
    pub memory: MemoryBudget,
    /// Whether the user has chosen `drain_delay`. Otherwise, a single server uses a shorter delay.
    #[doc(hidden)]
    pub is_drain_delay_set: bool,
    /// How long after its start a single server holds the calls that have no upstream, if it has no
    /// stored history of its endpoints.
    #[doc(hidden)]
    pub startup_hold: Duration,
}

impl NodeConfig {
    pub(in crate::node) const fn sampling(&self) -> Sampling {
        Sampling { slow: self.slow_request, lists_clients: self.lists_clients }
    }

    /// Returns whether a call records the name of its user.
    pub(in crate::node) const fn records_users(&self) -> bool {
        self.log_requests || self.lists_clients
    }

    /// Creates the configuration of a node with one worker.
    ///
    /// The node takes its name and instance ID from the gossip settings. A single server is a
    /// cluster of one, without [`seeds`](Self::seeds).
    pub fn new(gossip: gossip::Settings) -> Self {
        Self {
            workers: 1,
            limits: Arc::default(),
            storage: None,
            requires_state: false,
            stores_only_revocations: false,
            is_disposable: false,
            seeds: Vec::new(),
            abort_if_join_fails: false,
            gossip_port_is_secured: false,
            trial: Trial::default(),
            has_level_three_rules: false,
            token_ports: Vec::new(),
            rules: Arc::default(),
            quotas: Quotas::default(),
            admin_hosts: Some(Vec::new()),
            remote_status: true,
            public_url: None,
            https_port: None,
            agents_on_proxy_port: false,
            local_agent_ports: Vec::new(),
            tenant_api: false,
            http2: true,
            ignore_endpoint_header: false,
            trusted_proxies: Vec::new(),
            layer4_proxies: Vec::new(),
            forwards_only_client: true,
            forward_client_cert: false,
            via: false,
            proxy_address: None,
            public_ports: None,
            tcp_idle_timeout: None,
            udp_idle_timeout: udp::IDLE_TIMEOUT,
            drain_delay: Duration::from_secs(5),
            grace_period: Duration::from_mins(1),
            rebalance: Rebalance::default(),
            shortcut_requests: 1_000,
            log_requests: true,
            slow_request: DEFAULT_SLOW_THRESHOLD,
            lists_clients: true,
            endpoint_metrics: 0,
            node_id: gossip.id.to_string(),
            instance_id: gossip.boot,
            build_info: BuildInfo { started_ms: gossip.generation, ..BuildInfo::default() },
            history: Some(history::Options::default()),
            renderer: Renderer::default(),
            error_page: ErrorPage::default(),
            listed_proxies: NetworkSet::default(),
            login: None,
            invites: None,
            acme: false,
            acme_domains: Vec::new(),
            challenge_zone: None,
            certificate_files: Arc::default(),
            proxy_requires_certificate: false,
            check_gossip_host: gossip.addr.ip().to_canonical().is_loopback(),
            fixed_ports: Vec::new(),
            udp_endpoints: Vec::new(),
            udp_reply_rate: udp::Flows::DEFAULT_REPLY_RATE,
            memory: MemoryBudget::default(),
            is_drain_delay_set: true,
            startup_hold: Duration::ZERO,
            gossip,
        }
    }

    /// Returns the default configuration of a single server.
    #[cfg(test)]
    pub(in crate::node) fn for_test() -> Self {
        let id = gossip::NodeId::parse(b"pico").unwrap();
        Self::new(gossip::Settings::new(id, InstanceId(1), ([127, 0, 0, 1], 7000).into(), 1))
    }

    /// Returns the copy that a state machine keeps. It omits the stored records, which are large
    /// and only needed at startup.
    pub(in crate::node) fn to_shared(&self) -> Arc<Self> {
        let mut config = self.clone();
        config.trial = if self.is_trial() { Trial::Always } else { Trial::Never };
        config.has_level_three_rules = self.is_level_three();
        config.storage = None;
        if config.quotas.workers == 0 {
            config.quotas.workers = config.workers;
        }
        Arc::new(config)
    }

    /// Returns whether the node admits the clients on its own machine to undeclared endpoints.
    pub fn is_trial(&self) -> bool {
        match self.trial {
            Trial::Always => true,
            Trial::Never => false,
            Trial::IfUnconfigured => {
                self.token_ports.is_empty()
                    && self.rules.file().next().is_none()
                    && self.storage.is_none()
                    && self.public_url.is_none()
                    && self.trusted_proxies.is_empty()
                    && self.layer4_proxies.is_empty()
                    && self.seeds.is_empty()
            }
        }
    }

    pub(in crate::node) fn is_level_three(&self) -> bool {
        self.has_level_three_rules || self.storage.as_ref().is_some_and(StoredState::is_level_three)
    }

    /// Returns the rules of an endpoints file as this node combines them.
    #[doc(hidden)]
    pub fn adapt_rules(&self, rules: &Rules) -> Rules {
        rules.for_node(self.token_ports.contains(&Port::Proxy), self.is_level_three())
    }

    /// Returns whether the node restores managed objects, which workers must wait for.
    pub(in crate::node) fn has_stored_objects(&self) -> bool {
        self.storage.as_ref().is_some_and(StoredState::has_objects)
    }

    /// Returns why the node may lack confirmed changes, and must therefore wait before it serves.
    pub(in crate::node) fn wait_cause(&self) -> Option<WaitCause> {
        let has_seeds = !self.seeds.is_empty();
        let Some(stored) = &self.storage else { return has_seeds.then_some(WaitCause::Empty) };
        let last = stored.last_members().filter(|last| last.node_count > 1);
        let had_peers = last.is_some_and(|last| has_seeds || last.expected_nodes(0) > 1);
        if stored.is_established() {
            had_peers.then_some(WaitCause::Crashed)
        } else if stored.has_left() {
            (has_seeds || had_peers).then_some(WaitCause::Left)
        } else if self.requires_state && stored.is_lost() {
            Some(WaitCause::Lost)
        } else {
            has_seeds.then_some(WaitCause::Empty)
        }
    }

    /// Returns whether the node is a single server, or was one until this start. No other node can
    /// then have newer records, so it waits for none.
    pub(in crate::node) fn starts_single(&self) -> bool {
        let was_single = || {
            self.storage
                .as_ref()
                .is_some_and(|stored| stored.was_single() && stored.is_established())
                && !self.abort_if_join_fails
        };
        self.seeds.is_empty() || was_single()
    }

    /// Returns whether the node has no `peers`, and no seeds through which it could find any.
    pub(in crate::node) fn is_single_server(&self, peers: &Peers) -> bool {
        self.seeds.is_empty() && peers.is_empty()
    }

    /// Returns whether workers must admit nobody until the control plane has sent them the rules.
    pub(in crate::node) fn starts_pending(&self) -> bool {
        self.has_stored_objects() || self.wait_cause().is_some()
    }

    /// Returns whether the node receives and enforces the managed objects of other nodes.
    pub(in crate::node) fn shares_objects(&self) -> bool {
        !self.gossip.keys.is_empty()
    }

    /// Returns the endpoint that `host` names under the public URL.
    pub(in crate::node) fn endpoint_at(&self, host: &str) -> Option<EndpointId> {
        self.public_url.as_ref()?.endpoint(host.as_bytes())?.ok()
    }

    /// Returns whether the `x-pico-endpoint` header selects the endpoint of a client request.
    pub(in crate::node) fn selects_by_header(&self, fields: &Fields) -> bool {
        !self.ignore_endpoint_header && fields.get(HEADER).is_some()
    }

    /// Returns the address of the public port with this number, if `proxy.ports` includes it.
    pub(in crate::node) fn public_address(&self, number: u16) -> Option<SocketAddr> {
        let range = self.public_ports.as_ref()?;
        if !range.numbers.contains(&number) {
            return None;
        }
        let ip = match range.ip {
            Some(ip) => ip,
            None => self.proxy_address?.ip(),
        };
        Some(SocketAddr::new(ip, number))
    }

    /// Returns the identity that the node sends in a tunnel's hello.
    pub(in crate::node) fn identity(&self) -> rpc::Identity {
        let agent = concat!("pico/", env!("CARGO_PKG_VERSION")).into();
        rpc::Identity { id: self.node_id.clone(), agent }
    }

    /// Returns whether CONNECT and `pico forward` need a token although neither the proxy port nor
    /// `rule` requires one. A rule without `access` must not open the endpoint, or a ban would.
    pub(crate) fn requires_tcp_token(&self, rule: Option<&EffectiveRule<'_>>) -> bool {
        !self.token_ports.contains(&Port::Proxy) && rule.is_none_or(|rule| !rule.states_access())
    }

    /// Returns whether only an agent's declaration can grant an HTTP request that has passed the
    /// checks of `rule`, unless its path is exempt.
    pub(crate) fn requires_grant(&self, rule: Option<&EffectiveRule<'_>>) -> bool {
        !self.checks_every_client() && !rule.is_some_and(|rule| rule.grants(None))
    }

    /// Returns whether the proxy port requires a token or a certificate, unless a rule lifts that.
    pub(crate) fn checks_every_client(&self) -> bool {
        self.proxy_requires_certificate || self.token_ports.contains(&Port::Proxy)
    }

    /// Returns whether the configuration gives a TCP or UDP endpoint a port.
    pub(in crate::node) fn has_fixed_port(&self, key: &RouteKey) -> bool {
        match key.protocol {
            Protocol::Http => false,
            Protocol::Tcp => self.fixed_ports.iter().any(|(_, id)| *id == key.id),
            Protocol::Udp => self.udp_endpoints.contains(&key.id),
        }
    }
}

/// When a node is a trial server (`spec/access.md#trial-servers`).
///
/// An endpoint is closed unless it is protected or declared public. A trial server also admits the
/// clients on its own machine to such an endpoint, unless they send a forwarded address.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Trial {
    /// If nothing could protect or publish a site: the node has no tokens, rules, storage, public
    /// URL, trusted proxies or seeds.
    #[default]
    IfUnconfigured,
    /// With any configuration, as in a local cluster for tests.
    Always,
    /// Not even without a configuration.
    Never,
}

/// Rebalancing settings: when and how fast a node with more than its share of the cluster's
/// upstreams asks agents to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rebalance {
    /// How far a node may exceed its share, in thousandths of the share. `None` disables
    /// rebalancing.
    pub threshold_permille: Option<u32>,
    /// The fraction of its upstreams that a node asks to move per second, in thousandths. Rounded
    /// up to at least one upstream.
    pub rate_permille: u32,
    /// A node with this many upstreams or fewer asks none to move.
    pub min_upstreams: u64,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self { threshold_permille: Some(200), rate_permille: 5, min_upstreams: 50 }
    }
}

/// The port numbers that a node can assign to TCP and UDP endpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PortRange {
    /// The IP address to listen on. `None` stands for that of the proxy port.
    #[doc(hidden)]
    pub ip: Option<IpAddr>,
    /// The port numbers.
    #[doc(hidden)]
    pub numbers: BTreeSet<u16>,
}

impl PortRange {
    /// Creates a set of ports on `ip`, or on the IP address of [`NodeConfig::proxy_address`]. The
    /// numbers can be a range, such as `20000..=29999`, or any other collection.
    pub fn new(ip: Option<IpAddr>, numbers: impl IntoIterator<Item = u16>) -> Self {
        Self { ip, numbers: numbers.into_iter().collect() }
    }

    /// Returns the numbers from which a node chooses unless a request names one, in ascending order.
    /// A number without a neighbor is some service's standard port, so it is left out, unless there
    /// are no others.
    #[doc(hidden)]
    pub fn pool(&self) -> Vec<u16> {
        let has_neighbor = |number: &u16| {
            let mut neighbors =
                [number.checked_sub(1), number.checked_add(1)].into_iter().flatten();
            neighbors.any(|neighbor| self.numbers.contains(&neighbor))
        };
        let pool: Vec<u16> = self.numbers.iter().copied().filter(has_neighbor).collect();
        if pool.is_empty() { self.numbers.iter().copied().collect() } else { pool }
    }
}
