//! The configuration of an agent and its listeners.

use super::capture::CaptureOptions;
use super::capture::exchange::ServiceTls;
use super::header_rules::HeaderRules;
use super::health::options::HealthCheck;
use super::in_process::InProcess;
use super::message::BearerToken;
use super::settings::{
    HostHeader, Protocol, Proxy, Server, Service, SettingsError, TUNNELS_MAX, check_address,
    service_name, unix_socket_path,
};
use crate::access::endpoints::Rule;
use crate::access::endpoints::prefix::PathPrefix;
use crate::basics::id::WorkerId;
use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::head::{valid_target, valid_value};
use crate::protocols::protection::Declaration;
use crate::protocols::replica::ReplicaRole;
use crate::protocols::rpc::Identity;
use crate::protocols::tcp::call::TransportProtocol;
use crate::routing::EndpointId;

/// The configuration of one agent.
///
/// A process can split its listeners across several agents, one per worker, with otherwise
/// identical options.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Options {
    /// The server to connect to.
    pub server: Server,
    /// The `Host` header of handshakes, if it differs from the server's host and port.
    pub authority: Option<String>,
    /// The transport to the server.
    pub transport: Transport,
    /// The HTTP proxy through which to connect, if any.
    pub proxy: Option<Proxy>,
    /// The bearer token to present, if the server requires one.
    pub token: Option<BearerToken>,
    /// Whether the token can be replaced at runtime. If so, the agent keeps retrying when a token
    /// is rejected.
    pub can_refresh_token: bool,
    /// The human-readable identity that the agent sends to the server.
    pub identity: Identity,
    /// A random number that identifies this run of the process in the nodes' history. Without it,
    /// the agent does not report its outages either.
    pub instance: Option<u64>,
    /// Identifies this machine across restarts, so that its listeners keep their sticky clients.
    /// The default is a hash of the ID in `identity`.
    pub host_id: Option<u64>,
    /// The initial listeners. The [`ListenerId`](super::message::ListenerId) of each is its index.
    pub listeners: Vec<ListenerOptions>,
    /// Whether the agent keeps running without listeners, until it is drained. Otherwise it
    /// finishes once every listener has been removed or permanently rejected, and immediately if
    /// it starts with none.
    pub keep_running: bool,
    /// The number of tunnels per listener, from 1 to [`TUNNELS_MAX`]. Each goes to a different
    /// node, if the cluster has enough nodes.
    pub tunnels: usize,
    /// How long a graceful shutdown, or the removal of a listener, waits for calls in flight before
    /// aborting them.
    pub grace_period: Duration,
    /// How long an HTTP/2 service may ignore a liveness probe before its gRPC streams fail.
    pub unresponsive_timeout: Duration,
    /// How long a TCP connection may be suspended. Zero disables resumption.
    pub resume_timeout: Duration,
    /// Whether to emit a [`LogEvent::Request`](crate::log_event::LogEvent::Request) for each
    /// finished call.
    pub log_requests: bool,
    /// Whether to ask the nodes who can reach each listener, and report that in events.
    pub report_access: bool,
    /// Whether a listener without a replica accepts calls while earlier calls delay the agent's exit.
    /// This needs `report_access`.
    #[doc(hidden)]
    pub serves_while_stopping: bool,
    /// Whether an endpoint's agents without a password get no requests while one with a password
    /// serves it. It is enough that one of the two agents sets this.
    #[doc(hidden)]
    pub prefer_protected_agents: bool,
    /// Identifies this machine, if the endpoint names are generated, so that another machine can
    /// have the same names by accident.
    #[doc(hidden)]
    pub machine: Option<u64>,
    /// Identifies this run of an agent with one protected listener, which then yields to a newer
    /// run with other credentials on the same machine. This needs `report_access`.
    #[doc(hidden)]
    pub run: Option<AgentRun>,
    /// Whether to report services that seem to fail because of a listener's settings.
    pub diagnose_services: bool,
    /// Whether logged paths include the query string, which can contain secrets.
    pub log_queries: bool,
    /// The ID under which the agent reports its status to the process's admin port, if there is
    /// one.
    #[doc(hidden)]
    pub worker: Option<WorkerId>,
    /// How to capture calls for the process's inspector, if there is one.
    #[doc(hidden)]
    pub capture: Option<CaptureOptions>,
    /// The number of open sockets from which idle UDP sessions make room for new sockets.
    #[doc(hidden)]
    pub socket_limit: usize,
    /// The memory for data in transit, which all clones of these options share.
    #[doc(hidden)]
    pub memory: MemoryBudget,
}

impl Options {
    /// Creates options with the defaults: no token, two tunnels per listener, a grace period of one
    /// minute, and no request logging.
    pub fn new(server: Server, identity: Identity, listeners: Vec<ListenerOptions>) -> Self {
        Self {
            server,
            transport: Transport::Plain,
            proxy: None,
            token: None,
            can_refresh_token: false,
            identity,
            authority: None,
            instance: None,
            host_id: None,
            listeners,
            keep_running: false,
            tunnels: 2,
            grace_period: Duration::from_mins(1),
            unresponsive_timeout: crate::protocols::http2::UNRESPONSIVE_TIMEOUT,
            resume_timeout: crate::protocols::resume::DEFAULT_SUSPENSION_TIMEOUT,
            log_requests: false,
            log_queries: false,
            diagnose_services: false,
            report_access: false,
            serves_while_stopping: false,
            prefer_protected_agents: false,
            machine: None,
            run: None,
            worker: None,
            capture: None,
            socket_limit: usize::MAX,
            memory: MemoryBudget::default(),
        }
    }

    /// Rejects options that cannot work or that would produce malformed HTTP requests.
    pub fn validate(&self) -> Result<(), SettingsError> {
        check_address(&self.server.host, self.server.port)?;
        if let Some(proxy) = &self.proxy {
            check_address(&proxy.host, proxy.port)?;
        }
        let prefix = self.server.prefix.as_bytes();
        let rooted = prefix.first() == Some(&b'/') && valid_target(prefix);
        if !prefix.is_empty() && (!rooted || prefix.iter().any(|b| b"?#".contains(b))) {
            return Err(SettingsError::Prefix(self.server.prefix.clone()));
        }
        if self.token.as_ref().is_some_and(|token| !token.is_well_formed()) {
            return Err(SettingsError::Token);
        }
        if !(1..=TUNNELS_MAX).contains(&self.tunnels) {
            return Err(SettingsError::Tunnels(self.tunnels));
        }
        self.listeners.iter().try_for_each(ListenerOptions::validate)
    }
}

/// The configuration of a listener: an endpoint and the local service that handles its requests.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ListenerOptions {
    /// The endpoint ID that clients use to reach the service.
    pub endpoint: EndpointId,
    /// The service to which requests are forwarded.
    pub service: Service,
    /// A service in the agent's own process. If set, `service` only supplies a missing `Host`
    /// header, and `health_check` has no effect.
    #[doc(hidden)]
    pub in_process: Option<InProcess>,
    /// The `Host` header that the service receives.
    pub host_header: HostHeader,
    /// The transport for HTTP/1 connections to the service.
    pub transport: Transport,
    /// The TLS settings of that transport, for the inspector's curl commands.
    #[doc(hidden)]
    pub tls: Option<Arc<ServiceTls>>,
    /// The HTTP version to use with the service. The default is [`Protocol::Auto`] on a plain
    /// transport, and otherwise [`Protocol::Http1`].
    pub protocol: Option<Protocol>,
    /// An access rule, which can only restrict what the node allows.
    pub rule: Option<Rule>,
    /// Declares that anyone may use the endpoint, which a server otherwise keeps closed. This
    /// lifts no rule and no token, and has no effect if `rule` requires credentials.
    pub public: bool,
    /// Declares that a TCP or UDP listener serves the public ports that agents have requested for
    /// its endpoint. This requests no port. Any other port needs no declaration.
    pub public_port: bool,
    /// How the listener shares the endpoint's calls with other agents.
    pub role: ReplicaRole,
    /// The options of a TCP endpoint, or `None` for an HTTP endpoint. The options above that concern
    /// only HTTP then have no effect, except that a rule with any of them rejects every connection.
    pub tcp: Option<TcpOptions>,
    /// The users of the server whom a [private](TcpOptions::private) TCP listener admits beside the
    /// agent's own user.
    pub colleagues: BTreeSet<String>,
    /// How to check the health of the service, if at all.
    pub health_check: Option<HealthCheck>,
    /// The origin that the service receives in `X-Forwarded-Host` and `X-Forwarded-Proto`.
    #[doc(hidden)]
    pub forwarded_host: ForwardedHost,
    /// How long after its arrival a call keeps trying to connect to the service.
    pub retry_for: Duration,
    /// The headers to set or remove. Routes have their own rules.
    #[doc(hidden)]
    pub headers: HeaderRules,
    /// The paths that other services handle. Each prefix occurs once. A TCP listener has no routes.
    pub routes: Vec<RouteOptions>,
}

/// A path route, which sends the requests below a prefix to another service than the listener's.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RouteOptions {
    /// The paths that the route matches, unless another route has a longer prefix.
    pub prefix: PathPrefix,
    /// Whether the service receives the path without the prefix.
    pub strip_prefix: bool,
    /// The service.
    pub backend: BackendOptions,
}

/// A service and how requests are passed to it. [`ListenerOptions`] describes the fields.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackendOptions {
    /// The service's address.
    pub service: Service,
    /// A service in the agent's own process.
    #[doc(hidden)]
    pub in_process: Option<InProcess>,
    /// The `Host` header that the service receives.
    pub host_header: HostHeader,
    /// The transport for HTTP/1 connections.
    pub transport: Transport,
    /// The TLS settings of that transport.
    #[doc(hidden)]
    pub tls: Option<Arc<ServiceTls>>,
    /// The HTTP version.
    pub protocol: Option<Protocol>,
    /// The origin in `X-Forwarded-Host` and `X-Forwarded-Proto`.
    #[doc(hidden)]
    pub forwarded_host: ForwardedHost,
    /// How long a call keeps trying to connect.
    pub retry_for: Duration,
    /// The headers to set or remove.
    #[doc(hidden)]
    pub headers: HeaderRules,
}

/// The origin that the `X-Forwarded-*` headers of a request name.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum ForwardedHost {
    /// The origin that the client requested.
    #[default]
    Public,
    /// The service's own origin. This turns [`HostHeader::Keep`] into [`HostHeader::Rewrite`].
    Local,
}

impl ListenerOptions {
    /// Creates options with the defaults: plain TCP, the client's `Host` header and no access rule.
    pub fn new(endpoint: EndpointId, service: Service) -> Self {
        Self {
            endpoint,
            service,
            in_process: None,
            host_header: HostHeader::Keep,
            transport: Transport::Plain,
            tls: None,
            protocol: None,
            rule: None,
            public: false,
            public_port: false,
            role: ReplicaRole::default(),
            health_check: None,
            tcp: None,
            colleagues: BTreeSet::new(),
            forwarded_host: ForwardedHost::Public,
            retry_for: Duration::ZERO,
            headers: HeaderRules::default(),
            routes: Vec::new(),
        }
    }

    /// Returns the name of the service in events.
    pub fn service_name(&self) -> String {
        if let Some(service) = &self.in_process {
            return service.name.clone();
        }
        let Service { host, port } = &self.service;
        match self.tcp.map(|tcp| if tcp.udp { "udp" } else { "tcp" }) {
            Some(scheme) if unix_socket_path(host).is_some() => format!("{scheme}://{host}"),
            Some(scheme) if host.contains(':') => format!("{scheme}://[{host}]:{port}"),
            Some(scheme) => format!("{scheme}://{host}:{port}"),
            None => service_name(&self.service, self.transport),
        }
    }

    /// Rejects options that cannot work or that would produce malformed HTTP requests.
    pub fn validate(&self) -> Result<(), SettingsError> {
        self.backend().validate(&self.endpoint)?;
        self.routes.iter().try_for_each(|route| route.backend.validate(&self.endpoint))
    }

    /// Returns whom the listener means to serve, unless it requires credentials.
    pub(super) fn declaration(&self) -> Option<Declaration> {
        if self.requires_credentials() {
            return None;
        }
        let has_allowlist = self.rule.as_ref().is_some_and(Rule::has_allowlist);
        let has_port = self.tcp.is_some() && self.public_port;
        if has_allowlist && has_port {
            Some(Declaration::PortWithNetworks)
        } else if has_allowlist {
            Some(Declaration::Networks)
        } else if has_port || self.public && self.tcp.is_none() {
            Some(Declaration::Public)
        } else {
            None
        }
    }

    /// Returns whether the listener serves the calls that no node has checked.
    pub(super) fn is_declared(&self) -> bool {
        let is_http = self.tcp.is_none();
        self.requires_credentials()
            || self.declaration().is_some_and(|declaration| declaration.admits_unchecked(is_http))
    }

    fn requires_credentials(&self) -> bool {
        self.tcp.is_some_and(|tcp| tcp.private)
            || self.rule.as_ref().is_some_and(|rule| rule.authentication.is_required(false))
    }

    /// Returns the options of the service that handles the paths without a route.
    pub(super) fn backend(&self) -> BackendOptions {
        BackendOptions {
            service: self.service.clone(),
            in_process: self.in_process.clone(),
            host_header: self.host_header.clone(),
            transport: self.transport,
            tls: self.tls.clone(),
            protocol: self.protocol,
            forwarded_host: self.forwarded_host,
            retry_for: self.retry_for,
            headers: if self.tcp.is_some() { HeaderRules::default() } else { self.headers.clone() },
        }
    }
}

impl RouteOptions {
    /// Creates a route that keeps its prefix, with the same defaults as [`ListenerOptions::new`].
    pub const fn new(prefix: PathPrefix, service: Service) -> Self {
        let backend = BackendOptions {
            service,
            in_process: None,
            host_header: HostHeader::Keep,
            transport: Transport::Plain,
            tls: None,
            protocol: None,
            forwarded_host: ForwardedHost::Public,
            retry_for: Duration::ZERO,
            headers: HeaderRules { request: Vec::new(), response: Vec::new() },
        };
        Self { prefix, strip_prefix: false, backend }
    }
}

impl BackendOptions {
    /// Returns the name of an HTTP service in events.
    #[doc(hidden)]
    pub fn name(&self) -> String {
        match &self.in_process {
            Some(service) => service.name.clone(),
            None => service_name(&self.service, self.transport),
        }
    }

    /// Rejects options that cannot work for a service of `endpoint`.
    #[doc(hidden)]
    pub fn validate(&self, endpoint: &EndpointId) -> Result<(), SettingsError> {
        if unix_socket_path(&self.service.host).is_none() {
            check_address(&self.service.host, self.service.port)?;
        }
        if let HostHeader::Value(value) = &self.host_header
            && (value.is_empty() || !valid_value(value.as_bytes()))
        {
            return Err(SettingsError::HostHeader(endpoint.to_string()));
        }
        Ok(())
    }
}

/// The options of a listener that forwards raw TCP connections (`spec/tcp.md`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct TcpOptions {
    /// The header that passes the client's address to the service, if any.
    #[doc(hidden)]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Whether only clients with a token of the agent's own user may connect.
    pub private: bool,
    /// Whether the driver supports [half-open](crate::host::SocketOptions::half_open) checks.
    pub half_open: bool,
    /// Whether the listener forwards UDP flows instead (`spec/udp.md`). The other options must then
    /// have their defaults, and the driver must support [UDP](crate::host::SocketOptions::udp).
    pub udp: bool,
}

impl TcpOptions {
    pub(super) const fn transport(self) -> TransportProtocol {
        if self.udp { TransportProtocol::Udp } else { TransportProtocol::Tcp }
    }
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// A binary header.
    V2,
}
