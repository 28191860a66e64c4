//! Recognizes and validates the requests that open a connection to a TCP endpoint.

use super::Admission;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, elements};
use crate::protocols::http1::framing;
use crate::protocols::http1::server::Request;
use crate::protocols::resume::handshake::{self, PATH_SUFFIX};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::{tcp, ws};
use crate::routing::{EndpointId, Protocol, RouteKey, endpoint_by_authority};
use http::Method;
use strum::IntoStaticStr;

/// A client's request for a connection to a TCP endpoint.
#[derive(Debug)]
pub(in crate::node) struct TcpRequest {
    pub(in crate::node) method: ConnectMethod,
    pub(in crate::node) transport: TransportProtocol,
    /// The endpoint, or the reason why the request is invalid.
    pub(in crate::node) endpoint: Result<EndpointId, Reason>,
    /// The head that carries the client's credentials. A direct connection has no headers.
    pub(in crate::node) head: RequestHead,
    /// The response that accepts a WebSocket.
    pub(in crate::node) accept_response: Option<Box<ResponseHead>>,
    /// The forwarder's request for a resumable connection.
    pub(in crate::node) resumption: Option<handshake::Request>,
    /// Whether the client has connected to a port that only agents have requested.
    pub(in crate::node) needs_declaration: bool,
}

/// How a client reaches a TCP endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(in crate::node) enum ConnectMethod {
    /// Without HTTP: on a fixed port, or by TLS passthrough.
    Direct,
    Connect,
    WebSocket,
}

impl TcpRequest {
    /// Creates the request of a connection whose endpoint the driver has determined.
    pub(in crate::node) fn direct(
        transport: TransportProtocol,
        endpoint: EndpointId,
        needs_declaration: bool,
    ) -> Self {
        let head = RequestHead::new(Method::CONNECT, endpoint.as_str().as_bytes(), Fields::new());
        Self {
            method: ConnectMethod::Direct,
            transport,
            endpoint: validate_endpoint(endpoint),
            head,
            accept_response: None,
            resumption: None,
            needs_declaration,
        }
    }
}

impl ConnectMethod {
    /// Returns the name that the access log shows.
    pub(in crate::node) fn name(self) -> &'static str {
        self.into()
    }
}

impl Admission {
    /// Returns whether a request on the proxy port asks for a connection to a TCP endpoint.
    pub(in crate::node) fn is_tcp_request(&self, head: &RequestHead) -> bool {
        let offered = || head.fields.all("sec-websocket-protocol").flat_map(elements);
        let is_marker = |value: &[u8]| value == tcp::ENDPOINT_HEADER_PLACEHOLDER.as_bytes();
        head.method == Method::CONNECT
            || head.target().starts_with(tcp::PATH_PREFIX.as_bytes())
                && head.method == Method::GET
                && offered().any(|protocol| protocol == tcp::SUBPROTOCOL.as_bytes())
                && (!self.config.selects_by_header(&head.fields)
                    || head.fields.all("x-pico-endpoint").all(is_marker))
    }

    /// Validates a request for which [`is_tcp_request`](Self::is_tcp_request) is true.
    pub(in crate::node) fn validate_tcp_request(&self, request: Request) -> TcpRequest {
        if request.head.method == Method::CONNECT {
            let hosts = &self.snapshot.rules.hosts;
            let public = self.config.public_url.as_ref();
            let endpoint = endpoint_by_authority(hosts, public, request.head.target());
            let method = ConnectMethod::Connect;
            let endpoint = endpoint.and_then(validate_endpoint);
            return TcpRequest {
                method,
                transport: TransportProtocol::Tcp,
                endpoint,
                head: request.head,
                accept_response: None,
                resumption: None,
                needs_declaration: false,
            };
        }
        let path = request.head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
        let resumption = handshake::Request::from_headers(&request.head.fields);
        let suffix = if resumption.is_some_and(handshake::Request::is_resumption) {
            PATH_SUFFIX
        } else {
            ""
        };
        let path = path.strip_suffix(suffix.as_bytes()).unwrap_or_default();
        let endpoint = EndpointId::parse(path.get(tcp::PATH_PREFIX.len()..).unwrap_or_default());
        let (endpoint, accept_response) = match accept_websocket(&request) {
            Ok(accept_response) => {
                (endpoint.and_then(validate_endpoint), Some(Box::new(accept_response)))
            }
            Err(reason) => (Err(reason), None),
        };
        TcpRequest {
            method: ConnectMethod::WebSocket,
            transport: TransportProtocol::Tcp,
            endpoint,
            head: request.head,
            accept_response,
            resumption,
            needs_declaration: false,
        }
    }
}

fn accept_websocket(request: &Request) -> Result<ResponseHead, Reason> {
    // Browsers always send `Origin`. A web page must not reach a service from a visitor's network.
    if request.head.fields.get("origin").is_some() {
        return Err(Reason::Forbidden);
    }
    if framing::upgrade_body_length(&request.head.fields) > 0 || !request.upgrade && !request.end {
        return Err(Reason::BadRequest);
    }
    let accept = ws::handshake::respond_with_subprotocol(&request.head, tcp::SUBPROTOCOL)?;
    if request.upgrade { Ok(accept) } else { Err(Reason::UpgradeRequired) }
}

/// Rejects an ID that no TCP endpoint can have.
fn validate_endpoint(endpoint: EndpointId) -> Result<EndpointId, Reason> {
    RouteKey::new(Protocol::Tcp, endpoint).map(|key| key.id)
}
