//! Admission control: decides whether to accept a connection, a client request, an agent
//! registration, or another node's link, call or query, and gives the reason for a refusal.
//!
//! Every decision depends only on the request head. The connection holds back its response until
//! the decision is made, so an asynchronous decision changes only the timing of the response.

mod credentials;
mod endpoint;
mod forwarded;
mod hosts;
mod login;
mod registration;
mod tcp;

use crate::access::auth::Token;
use crate::access::rebinding;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::node::model::status;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::http1::framing;
use crate::protocols::http1::server::Request;
use crate::protocols::tunnel::node;
use crate::protocols::tunnel::node::{LINK_PATH, SYNC_PATH};
use crate::protocols::{colleagues, resume, ws};
use crate::routing::{EndpointId, HEADER, Protocol, RouteKey, Routes};
use alloc::sync::Weak;
pub(in crate::node) use credentials::Credentials;
pub(in crate::node) use endpoint::{Refusal, check_path_and_method, is_own_machine};
pub(in crate::node) use forwarded::EntryChecks;
use http::Method;
pub(in crate::node) use login::{LoginRoute, Visitor};
pub(in crate::node) use registration::{AdmittedRegistration, AgentOrigin, Arrival};
pub(in crate::node) use tcp::{ConnectMethod, TcpRequest};

/// The per-connection state that determines whether requests are accepted: limits, drain status and
/// endpoint rules.
#[derive(Debug)]
pub(in crate::node) struct Admission {
    /// The refusal reason, if this connection exceeds the connection limit or a quota.
    pub(in crate::node) over_limit_reason: Option<Reason>,
    /// Whether the node is draining.
    draining: bool,
    /// Whether the worker has reached its limit of concurrent queries from other nodes.
    pub(in crate::node) is_query_limit_reached: bool,
    /// Whether the connection comes from the node's own machine.
    pub(in crate::node) is_peer_local: bool,
    pub(in crate::node) snapshot: Arc<Snapshot>,
    /// The worker's routing table. An idle connection must not keep an old version alive.
    pub(in crate::node) routes: Weak<Routes>,
    pub(in crate::node) config: Arc<NodeConfig>,
}

/// A one-off query from another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::node) enum PeerQuery {
    /// A gossip sync request.
    Gossip,
    /// A status query forwarded on behalf of an operator. Holds the path and query string.
    Status(Bytes),
}

impl Admission {
    /// Creates the state for a newly accepted connection. `full` means that the connection exceeds
    /// the connection limit.
    pub(in crate::node) fn new(
        full: bool,
        config: &Arc<NodeConfig>,
        snapshot: &Arc<Snapshot>,
    ) -> Self {
        Self {
            over_limit_reason: full.then_some(Reason::Overloaded),
            draining: false,
            is_query_limit_reached: false,
            is_peer_local: false,
            snapshot: Arc::clone(snapshot),
            routes: Weak::new(),
            config: Arc::clone(config),
        }
    }

    /// Marks the connection as exceeding the per-address connection quota.
    pub(in crate::node) fn mark_over_quota(&mut self) {
        self.over_limit_reason.get_or_insert(Reason::QuotaExceeded);
    }

    /// Marks the node as draining. Returns `true` on the first call only.
    pub(in crate::node) const fn mark_draining(&mut self) -> bool {
        !core::mem::replace(&mut self.draining, true)
    }

    /// Returns whether the node is draining.
    pub(in crate::node) const fn is_draining(&self) -> bool {
        self.draining
    }

    /// Returns whether a new call for `endpoint` must be refused because memory is short.
    pub(in crate::node) fn lacks_memory_for(&self, endpoint: &crate::routing::EndpointId) -> bool {
        self.config.memory.refuses(|| self.snapshot.registry.memory_account(endpoint))
    }

    /// Returns the refusal reason for a client request whose endpoint has no upstream.
    pub(in crate::node) const fn no_upstream_reason(&self) -> Reason {
        if self.draining { Reason::Draining } else { Reason::NoUpstream }
    }

    /// Returns whether the admin port accepts the host to which a request is addressed.
    pub(in crate::node) fn allows_admin_host(&self, head: &RequestHead) -> bool {
        self.config.admin_hosts.as_ref().is_none_or(|names| rebinding::is_host_allowed(head, names))
    }

    /// Returns whether the connection exceeds the connection limit or a quota.
    pub(in crate::node) const fn is_over_limit(&self) -> bool {
        self.over_limit_reason.is_some()
    }

    /// Extracts the bearer token from a request, or returns `None` if `port` requires no token.
    ///
    /// `known` is the connection's previous token. Most connections present the same token on every
    /// request, so an identical token is shared instead of copied.
    pub(in crate::node) fn extract_token(
        &self,
        port: Port,
        fields: &Fields,
        known: Option<&Token>,
    ) -> Result<Option<Token>, Reason> {
        let is_required = self.config.token_ports.contains(&port);
        is_required.then(|| find_token(port, fields, known)).transpose()
    }

    /// Validates another node's request to open a link. Returns the response that accepts the link.
    pub(in crate::node) fn accept_link_upgrade(
        &self,
        request: &Request,
    ) -> Result<ResponseHead, Reason> {
        if request.head.target() != LINK_PATH.as_bytes() {
            return Err(Reason::NotFound);
        }
        node::read_instance_id(&request.head.fields).ok_or(Reason::BadRequest)?;
        self.accept_tunnel_upgrade(request)
    }

    /// Admits a query from another node, or returns `None` if the request is not a query. A
    /// draining node is still a cluster member, so it keeps answering queries.
    pub(in crate::node) fn admit_peer_query(
        &self,
        head: &RequestHead,
    ) -> Option<Result<PeerQuery, Reason>> {
        let query = if head.method == Method::POST && head.target() == SYNC_PATH.as_bytes() {
            PeerQuery::Gossip
        } else {
            let target = head.target().strip_prefix(status::PREFIX.as_bytes())?;
            let asks = head.method == Method::GET && target.starts_with(b"/status/");
            PeerQuery::Status(asks.then(|| Bytes::copy_from_slice(target))?)
        };
        let limit_reached = self.over_limit_reason.is_some() || self.is_query_limit_reached;
        // Nodes address each other by IP address and never send `Origin`, unlike a web page.
        let is_browser = head.fields.get("origin").is_some()
            || self.config.check_gossip_host && !rebinding::is_host_allowed(head, &[]);
        let allowed = if is_browser {
            Err(Reason::Forbidden)
        } else if limit_reached {
            Err(Reason::Overloaded)
        } else {
            Ok(query)
        };
        Some(allowed)
    }

    /// Validates a WebSocket upgrade request, and returns the response that opens the tunnel.
    fn accept_tunnel_upgrade(&self, request: &Request) -> Result<ResponseHead, Reason> {
        let fields = &request.head.fields;
        // Reject browsers, which always send `Origin`: a web page could otherwise reach a port that
        // is meant only for a trusted network.
        if fields.get("origin").is_some() {
            return Err(Reason::Forbidden);
        }
        let answer = ws::handshake::respond(&request.head)?;
        if framing::upgrade_body_length(fields) > 0 {
            Err(Reason::BadRequest)
        } else if !request.upgrade {
            Err(Reason::UpgradeRequired)
        } else if self.draining {
            Err(Reason::Draining)
        } else {
            self.over_limit_reason.map_or(Ok(answer), Err)
        }
    }
}

fn find_token(port: Port, fields: &Fields, known: Option<&Token>) -> Result<Token, Reason> {
    let own = if port == Port::Proxy { Token::find(fields, TOKEN_HEADER) } else { None };
    let text = own.or_else(|| Token::find(fields, "authorization"));
    let text = text.unwrap_or(Err(Reason::Unauthenticated))?;
    let known = known.filter(|known| known.as_bytes() == text);
    Ok(known.cloned().unwrap_or_else(|| Token::new(text)))
}

/// Returns the endpoint of a call forwarded by another node. The endpoint header must appear
/// exactly once, because the forwarding node adds it itself.
pub(in crate::node) fn relayed_call_endpoint(head: &RequestHead) -> Result<RouteKey, Reason> {
    let mut values = head.fields.all(HEADER);
    let endpoint = match (values.next(), values.next()) {
        (Some(value), None) => RouteKey::decode(EndpointId::parse(value)?),
        (Some(_), Some(_)) => return Err(Reason::InvalidEndpoint),
        // These calls omit the header, so that a node that cannot check them rejects them.
        (None, _) if resume::is_resume_attempt(head) || colleagues::is_guest_call(&head.fields) => {
            RouteKey::new(Protocol::Tcp, EndpointId::parse(head.target())?)?
        }
        (None, _) => return Err(Reason::MissingEndpoint),
    };
    // An HTTP request must not reach a TCP endpoint by naming its routing key.
    let is_match = endpoint.protocol == Protocol::from_request(head);
    if is_match { Ok(endpoint) } else { Err(Reason::NotImplemented) }
}

/// Rejects reserved endpoint names.
pub(in crate::node) fn reject_reserved(endpoint: EndpointId) -> Result<EndpointId, Reason> {
    if endpoint.is_public() { Ok(endpoint) } else { Err(Reason::InvalidEndpoint) }
}

/// Checks a new connection on `port` against the connection limit. `others` is the number of
/// connections that the worker already has, and `callers` is how many of those can start calls.
///
/// Returns `Ok(true)` if the connection exceeds the limit and gets an error response, and `Err` if
/// it must be dropped without a response. Admin connections are never dropped, so that operators
/// can diagnose the overload. If callers have taken all connections, a few agents are
/// still served, because otherwise the callers might have no upstream. A few nodes always are,
/// because a new node cannot relieve a full one until it has joined.
pub(in crate::node) fn check_connection_limit(
    others: usize,
    callers: usize,
    port: Port,
    limits: &Limits,
) -> Result<bool, Reason> {
    let (answered, served) = match port {
        Port::Upstream => (OVERFLOW_CONNECTIONS, callers.min(OVERFLOW_CONNECTIONS)),
        Port::Gossip => (OVERFLOW_CONNECTIONS * 3 / 4, OVERFLOW_CONNECTIONS * 5 / 8),
        Port::Proxy | Port::Redirect | Port::Admin => (OVERFLOW_CONNECTIONS / 2, 0),
    };
    if others >= limits.connections.saturating_add(answered) && port != Port::Admin {
        return Err(Reason::Overloaded);
    }
    Ok(others >= limits.connections.saturating_add(served))
}

/// The number of connections above the limit that get an error response instead of being dropped.
/// Half are reserved for agents and other nodes, and a quarter for agents alone.
pub(in crate::node) const OVERFLOW_CONNECTIONS: usize = 64;

/// The header that carries a client's Pico token when `Authorization` is meant for the service.
const TOKEN_HEADER: &str = "x-pico-authorization";
