//! The heads that open a TCP call or a UDP flow on a tunnel or link.

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::http1::rules;
use crate::protocols::proxy_protocol::Addresses;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use http::{Method, StatusCode};

/// What the entry node knows about the two ends of a client's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddresses {
    /// The socket's peer, which may be an HTTP proxy.
    pub(crate) peer: SocketAddr,
    /// The client's IP address, or `None` if a proxy did not supply a valid one.
    pub(crate) client: Option<IpAddr>,
    /// The address to which the peer connected.
    pub(crate) local: Option<SocketAddr>,
}

/// What a call carries instead of HTTP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TransportProtocol {
    Tcp,
    Udp,
}

impl TransportProtocol {
    /// Returns the transport of a request on a tunnel or link, or `None` for HTTP.
    pub(crate) fn from_request(head: &RequestHead) -> Option<Self> {
        let is_udp = || head.fields.get("upgrade") == Some(Self::Udp.upgrade_token());
        is_tcp_or_udp_request(head).then(|| if is_udp() { Self::Udp } else { Self::Tcp })
    }

    const fn upgrade_token(self) -> &'static [u8] {
        match self {
            Self::Tcp => b"pico-tcp",
            Self::Udp => b"pico-udp",
        }
    }
}

/// Builds the request that asks an agent to connect to its service.
pub(crate) fn build_request(
    transport: TransportProtocol,
    endpoint: &str,
    origin: ClientAddresses,
    request_id: &str,
) -> RequestHead {
    let ClientAddresses { peer, client, local } = origin;
    let ip = client.unwrap_or(UNKNOWN_ADDRESS.ip());
    let source = SocketAddr::new(ip, if ip == peer.ip().to_canonical() { peer.port() } else { 0 });
    let unknown = if ip.is_ipv4() { UNKNOWN_ADDRESS } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let local = local.map_or(unknown, |local| (local.ip().to_canonical(), local.port()).into());
    let client = client.map_or_else(|| "unknown".into(), |client| client.to_string());
    let mut fields = Fields::with_capacity(5, 256);
    fields.push(b"upgrade", transport.upgrade_token());
    fields.push(rules::CLIENT_IP_HEADER.as_bytes(), client.as_bytes());
    fields.push(rules::ADDRESSES_HEADER.as_bytes(), format!("{source} {local}").as_bytes());
    fields.push(b"x-request-id", request_id.as_bytes());
    RequestHead::new(Method::CONNECT, endpoint.as_bytes(), fields)
}

/// Returns whether a request on a tunnel or link opens a TCP call or a UDP flow. A node never
/// forwards a client's own CONNECT request, so a client cannot imitate such a call.
pub(crate) fn is_tcp_or_udp_request(head: &RequestHead) -> bool {
    head.method == Method::CONNECT
}

/// Returns the addresses in a [`build_request`]. Missing or invalid addresses count as unknown.
pub(crate) fn parse_addresses(head: &RequestHead) -> Addresses {
    let parse = || {
        let text = str::from_utf8(head.fields.get(rules::ADDRESSES_HEADER)?).ok()?;
        let (source, destination) = text.split_once(' ')?;
        Some(Addresses { source: source.parse().ok()?, destination: destination.parse().ok()? })
    };
    parse().unwrap_or(Addresses { source: UNKNOWN_ADDRESS, destination: UNKNOWN_ADDRESS })
}

/// Builds the response with which an agent reports that it has connected to its service.
pub(crate) fn build_response(transport: TransportProtocol) -> ResponseHead {
    let mut fields = Fields::with_capacity(1, 16);
    fields.push(b"upgrade", transport.upgrade_token());
    ResponseHead::new(StatusCode::SWITCHING_PROTOCOLS, b"", fields)
}

/// Builds the response with which the owning node refuses a client of a private endpoint.
pub(crate) fn build_private_refusal() -> ResponseHead {
    ResponseHead::new(StatusCode::UNAUTHORIZED, b"", Fields::new())
}

/// Returns whether `head` is a [`build_private_refusal`].
pub(crate) fn is_private_refusal(head: &ResponseHead) -> bool {
    head.status == StatusCode::UNAUTHORIZED
}

/// Returns whether `head` is a valid [`build_response`].
pub(crate) fn is_valid_response(transport: TransportProtocol, head: &ResponseHead) -> bool {
    head.status == StatusCode::SWITCHING_PROTOCOLS
        && head.fields.get("upgrade") == Some(transport.upgrade_token())
}

const UNKNOWN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
