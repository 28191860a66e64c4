//! The addresses and protocols in an agent's configuration.

use crate::basics::prelude::*;
use crate::interface::host::{Fault, Transport};
use core::net::Ipv6Addr;
use thiserror::Error;

/// The maximum number of tunnels per listener, each to a different node.
pub const TUNNELS_MAX: usize = crate::protocols::tunnel::PER_LISTENER_MAX;

/// Returns the display name of a service: `host:port` on a plain transport, and otherwise an
/// `https://` URL.
pub fn service_name(service: &Service, transport: Transport) -> String {
    if unix_socket_path(&service.host).is_some() {
        return service.host.clone();
    }
    let authority = authority(&service.host, service.port, transport);
    if transport == Transport::Plain { authority } else { format!("https://{authority}") }
}

/// Precedes the path of a Unix socket in [`Service::host`], which no host name can resemble.
pub const UNIX_SCHEME: &str = "unix:";

/// Returns the path of the Unix socket in a service's host or display name, if it has one.
pub fn unix_socket_path(service: &str) -> Option<&str> {
    let path = service.strip_prefix("tcp://").unwrap_or(service).strip_prefix(UNIX_SCHEME)?;
    path.contains('/').then_some(path)
}

/// Describes a failure to connect to the service with this display name, if it is a Unix socket.
/// `Fault` cannot gain variants, so drivers report the nearest equivalent for a network.
pub fn describe_unix_socket_fault(service: &str, fault: Fault) -> Option<&'static str> {
    let path = unix_socket_path(service)?;
    // The systemd units have `PrivateTmp`.
    let missing = if path.starts_with("/tmp/") || path.starts_with("/var/tmp/") {
        "the socket does not exist; start the service, or check the path; if the agent is a system \
         service with a private /tmp, move the socket to /run"
    } else {
        "the socket does not exist; start the service, or check the path"
    };
    let known = [
        (Fault::NoSuchHost, missing),
        (Fault::Unreachable, "permission denied; let the agent's user write to the socket"),
        (Fault::Refused, "connection refused; no program is listening on the socket"),
    ];
    known.into_iter().find(|(own, _)| *own == fault).map(|(_, text)| text)
}

/// The address that an agent connects to: a node, or a load balancer in front of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The upstream port.
    pub port: u16,
    /// The path prefix before `/pico/v1/listener/…`, for a server that a reverse proxy exposes
    /// under a subpath. Must be empty or start with `/`.
    pub prefix: String,
}

/// An HTTP proxy that the agent dials instead of the server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proxy {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The proxy's port.
    pub port: u16,
    /// The transport for tunnels through the proxy. It connects through the proxy, and then uses
    /// [`Options::transport`](super::Options::transport) with the server.
    pub wire: Transport,
}

/// The address of a local service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The service's port.
    pub port: u16,
}

/// The HTTP version that an agent uses with a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Use HTTP/2, over the given transport, for gRPC requests, which require it. Use HTTP/1 for
    /// all other requests.
    Auto(Transport),
    /// HTTP/1 for all requests.
    Http1,
    /// Use HTTP/2, over the given transport, for all requests except upgrades and those with
    /// connection-bound authentication.
    Http2(Transport),
}

/// How the agent sets the `Host` header of requests to a service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum HostHeader {
    /// Keep the value that the client sent.
    #[default]
    Keep,
    /// Replace the value with the service's host and port.
    Rewrite,
    /// Replace the value with this string.
    Value(String),
}

/// Why an agent's settings are invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SettingsError {
    /// A host is empty, too long, or contains characters that are not allowed in a host name.
    #[error("expected a host name or an IP address, not {0:?}")]
    Host(String),
    /// The port of this host is 0.
    #[error("expected a port from 1 to 65535 for {0}")]
    Port(String),
    /// The number of tunnels is out of range.
    #[error("expected 1 to {max} tunnels for each listener, not {0}", max = TUNNELS_MAX)]
    Tunnels(usize),
    /// The server's path prefix is not an absolute path, or has a query or fragment.
    #[error("expected a path that begins with '/', not {0:?}")]
    Prefix(String),
    /// The token is not valid in an HTTP header. The error omits the token, which is a secret.
    #[error("the token must contain only visible ASCII characters, without spaces")]
    Token,
    /// The `Host` value configured for this endpoint is not valid in an HTTP header.
    #[error("the Host header for endpoint {0} is empty or contains invalid characters")]
    HostHeader(String),
}

/// Formats `host:port` for a `Host` header. Puts an IPv6 address in brackets and omits the
/// transport's default port.
pub(crate) fn authority(host: &str, port: u16, transport: Transport) -> String {
    if unix_socket_path(host).is_some() {
        return "localhost".into();
    }
    let literal = host.parse::<Ipv6Addr>().is_ok();
    let usual = if transport == Transport::Plain { 80 } else { 443 };
    match (literal, port == usual) {
        (false, true) => host.to_string(),
        (true, true) => format!("[{host}]"),
        (false, false) => format!("{host}:{port}"),
        (true, false) => format!("[{host}]:{port}"),
    }
}

pub(super) fn check_address(host: &str, port: u16) -> Result<(), SettingsError> {
    let fine = |b: &u8| b.is_ascii_alphanumeric() || b"-._".contains(b);
    let literal = host.parse::<Ipv6Addr>().is_ok();
    if host.is_empty() || host.len() > 253 || !(literal || host.as_bytes().iter().all(fine)) {
        return Err(SettingsError::Host(host.to_string()));
    }
    if port == 0 {
        return Err(SettingsError::Port(host.to_string()));
    }
    Ok(())
}
