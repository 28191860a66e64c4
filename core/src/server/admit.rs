//! Who is let in: whether a connection, a request, a registration, or another node's link, call or
//! question is taken, or for which reason it is refused.
//!
//! Whoever asks has said all that decides by the head of a request. The connection holds the
//! answer back until it knows the decision, so one that has to be waited for changes nothing here
//! but when it comes.

mod endpoint;

use super::connection::Admitted;
use super::settings::Settings;
use super::status;
use super::tunnel::{CONSULT_PATH, LINK_PATH};
use crate::auth::Token;
use crate::endpoints::EndpointRules;
use crate::head::{Fields, RequestHead, ResponseHead};
use crate::host::Port;
use crate::http1::framing;
use crate::http1::server::Request;
use crate::id::Boot;
use crate::limits::Limits;
use crate::reason::Reason;
use crate::routing::{EndpointId, HEADER};
use crate::tunnel::node;
use crate::tunnel::shortcut::ShortcutField;
use crate::ws;
use alloc::sync::Arc;
use bytes::Bytes;
pub(super) use endpoint::{Asked, Credentials, Refusal};
use http::Method;

/// What decides for one connection.
#[derive(Debug)]
pub(super) struct Admission {
    /// Why this connection is one too many, if it is.
    full: Option<Reason>,
    /// Whether the node drains.
    draining: bool,
    /// Whether other nodes ask more than they should.
    pub(super) crowded: bool,
    /// What is said of endpoints now.
    endpoints: Arc<EndpointRules>,
    settings: Arc<Settings>,
}

/// What another node asks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Question {
    /// Its gossip consults ours.
    Gossip,
    /// An operator of it wants to know something of this node: the path, and the query.
    Status(Bytes),
}

impl Admission {
    /// For a connection that was just accepted; one too many, if the node is `full`.
    pub(super) fn new(full: bool, settings: Arc<Settings>) -> Self {
        let endpoints = Arc::clone(&settings.endpoints);
        let full = full.then_some(Reason::Overloaded);
        Self { full, draining: false, crowded: false, endpoints, settings }
    }

    /// There are too many connections of its address.
    pub(super) fn exceed(&mut self) {
        self.full.get_or_insert(Reason::QuotaExceeded);
    }

    /// The node drains from now on. Returns whether that is news.
    pub(super) const fn drain(&mut self) -> bool {
        !core::mem::replace(&mut self.draining, true)
    }

    /// Whether the node drains.
    pub(super) const fn is_draining(&self) -> bool {
        self.draining
    }

    /// A client's request for this endpoint, if it names one.
    pub(super) fn request(
        &self,
        endpoint: Result<EndpointId, Reason>,
    ) -> Result<EndpointId, Reason> {
        self.full.map_or_else(|| endpoint.and_then(public), Err)
    }

    /// Why a client's request goes nowhere for which there is no upstream.
    pub(super) const fn nobody(&self) -> Reason {
        if self.draining { Reason::Draining } else { Reason::NoUpstream }
    }

    /// Whether what came by the port for clients is an agent's request to serve an endpoint. Who
    /// names an endpoint asks that one, whatever for.
    pub(super) fn is_registration(&self, head: &RequestHead) -> bool {
        self.settings.agents_at_proxy
            && head.target().starts_with(LISTENER_PATH)
            && head.fields.get(HEADER).is_none()
    }

    /// An agent's request to serve an endpoint, whatever token it has.
    pub(super) fn registration(&self, request: &Request) -> Result<Admitted, Reason> {
        let path = request.head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
        let endpoint = path.strip_prefix(LISTENER_PATH).ok_or(Reason::NotFound)?;
        let endpoint = public(EndpointId::parse(endpoint)?)?;
        let mut answer = self.tunnel(request)?;
        if !self.is_alone() {
            node::push_boot(&mut answer.fields, self.settings.boot);
        }
        let shortcut = self.shortcut(&request.head);
        if let Some(shortcut) = shortcut {
            shortcut.push(&mut answer.fields);
        }
        Ok(Admitted { endpoint, answer, token: None, shortcut })
    }

    /// The shortcut that is asked for, if it may end at this node or run through it.
    fn shortcut(&self, head: &RequestHead) -> Option<ShortcutField> {
        let (asked, me) = (ShortcutField::read(&head.fields)?, self.settings.boot);
        let is_meant = asked.first == me || asked.holder == me && asked.splice;
        (is_meant && self.settings.has_shortcuts()).then_some(asked)
    }

    /// Whether what came by the port for nodes is a shortcut that one of them has spliced.
    pub(super) fn is_splice(&self, head: &RequestHead) -> bool {
        self.shortcut(head).is_some_and(|asked| asked.first == self.settings.boot)
    }

    /// Whether the connection is one too many.
    pub(super) const fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// The token by which something is asked for at this port, if it asks for tokens. Most connections
    /// show one again and again: one that is `known` is not copied.
    pub(super) fn token(
        &self,
        port: Port,
        fields: &Fields,
        known: Option<&Token>,
    ) -> Result<Option<Token>, Reason> {
        if !self.settings.tokens.contains(&port) {
            return Ok(None);
        }
        let own = if port == Port::Proxy { Token::find(fields, TOKEN_FIELD) } else { None };
        let text = own.or_else(|| Token::find(fields, "authorization"));
        let text = text.unwrap_or(Err(Reason::Unauthenticated))?;
        let known = known.filter(|known| known.as_bytes() == text);
        Ok(Some(known.cloned().unwrap_or_else(|| Token::new(text))))
    }

    /// Another node's request to call by this connection. Returns the answer that opens the link.
    pub(super) fn link(&self, request: &Request) -> Result<ResponseHead, Reason> {
        if self.is_alone() || request.head.target() != LINK_PATH.as_bytes() {
            return Err(Reason::NotFound);
        }
        node::read_boot(&request.head.fields).ok_or(Reason::BadRequest)?;
        self.tunnel(request)
    }

    /// What another node asks, if it asks anything. A node that drains is a member until it is
    /// gone, and answers like one.
    pub(super) fn question(&self, head: &RequestHead) -> Option<Result<Question, Reason>> {
        let question = if head.method == Method::POST && head.target() == CONSULT_PATH.as_bytes() {
            Question::Gossip
        } else {
            let target = head.target().strip_prefix(status::PREFIX.as_bytes())?;
            let asks = head.method == Method::GET && target.starts_with(b"/status/");
            Question::Status(asks.then(|| Bytes::copy_from_slice(target))?)
        };
        let crowded = self.full.is_some() || self.crowded;
        let allowed = if crowded { Err(Reason::Overloaded) } else { Ok(question) };
        Some(allowed).filter(|_| !self.is_alone())
    }

    /// A call that another node forwards beside so many others. It names the endpoint once, since
    /// it added the field itself.
    pub(super) fn call(&self, head: &RequestHead, others: usize) -> Result<EndpointId, Reason> {
        let mut values = head.fields.all(HEADER);
        let endpoint = match (values.next(), values.next()) {
            (Some(value), None) => EndpointId::parse(value)?,
            (Some(_), Some(_)) => return Err(Reason::InvalidEndpoint),
            (None, _) => return Err(Reason::MissingEndpoint),
        };
        // Those that are over for the other node and not here are few, or are no more.
        let crowded = others >= self.settings.limits.streams.saturating_mul(2);
        if crowded { Err(Reason::StreamLimit) } else { Ok(endpoint) }
    }

    /// The answer that opens a tunnel, to whoever asks for one as it should be.
    fn tunnel(&self, request: &Request) -> Result<ResponseHead, Reason> {
        let fields = &request.head.fields;
        // A page in somebody's browser may reach what only friends should, and says where it is from.
        if fields.get("origin").is_some() {
            return Err(Reason::Forbidden);
        }
        let answer = ws::handshake::respond(&request.head)?;
        if framing::offered_body(fields) > 0 {
            Err(Reason::BadRequest)
        } else if !request.upgrade {
            Err(Reason::UpgradeRequired)
        } else if self.draining {
            Err(Reason::Draining)
        } else {
            self.full.map_or(Ok(answer), Err)
        }
    }

    /// Whether the node is in no cluster.
    fn is_alone(&self) -> bool {
        self.settings.boot == Boot(0)
    }
}

/// Refuses names that are kept.
fn public(endpoint: EndpointId) -> Result<EndpointId, Reason> {
    if endpoint.is_public() { Ok(endpoint) } else { Err(Reason::InvalidEndpoint) }
}

/// Whether a connection by this port is taken beside so many others. Returns whether it is one too
/// many, and so to be told that. Operators always get in, to see why nobody else does; and some
/// agents and other nodes do where `callers` have taken all, whom nobody might serve else.
pub(super) fn connection(
    others: usize,
    callers: usize,
    port: Port,
    limits: &Limits,
) -> Result<bool, Reason> {
    let (told, served) = match port {
        Port::Upstream => (RESERVE, RESERVE),
        Port::Gossip => (RESERVE * 3 / 4, RESERVE * 5 / 8),
        Port::Proxy | Port::Redirect | Port::Admin => (RESERVE / 2, 0),
    };
    if others >= limits.connections.saturating_add(told) && port != Port::Admin {
        return Err(Reason::Overloaded);
    }
    Ok(others >= limits.connections.saturating_add(callers.min(served)))
}

/// Connections above the limit that are told so instead of being dropped without a word. Half of them
/// are kept for agents and other nodes, and a quarter for agents alone.
pub(super) const RESERVE: usize = 64;

/// Where clients show a token that is for Pico, and `Authorization` for the service.
const TOKEN_FIELD: &str = "x-pico-authorization";

/// Where agents connect to; the endpoint ID follows.
const LISTENER_PATH: &[u8] = b"/pico/v1/listener/";
