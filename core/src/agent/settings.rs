//! The configuration of an agent.

use crate::endpoints::EndpointRule;
use crate::head::{valid_target, valid_value};
use crate::host::Wire;
use crate::routing::EndpointId;
use crate::rpc::Identity;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::net::Ipv6Addr;
use core::time::Duration;
use thiserror::Error;

/// The configuration of one agent, which [`Agent::new`](super::Agent::new) validates.
///
/// A process can split its listeners across several agents, one per worker, with otherwise
/// identical settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The server to connect to.
    pub server: Server,
    /// The transport to the server.
    pub wire: Wire,
    /// The HTTP proxy through which to connect, if any.
    pub proxy: Option<Proxy>,
    /// The bearer token to present, if the server requires one.
    pub token: Option<String>,
    /// Whether the token can be replaced at runtime with [`Letter::Token`](super::Letter::Token).
    /// If so, the agent keeps retrying when a token is rejected.
    pub fresh_tokens: bool,
    /// The human-readable identity that the agent sends to the server.
    pub identity: Identity,
    /// The endpoints to serve. If the list is empty, the agent finishes immediately.
    pub listeners: Vec<Listener>,
    /// The transport to each listener's service, in the order of `listeners`. Missing entries
    /// default to [`Wire::Plain`].
    pub service_wires: Vec<Wire>,
    /// The HTTP version for each listener's service, in the order of `listeners`. Missing entries
    /// default to [`Protocol::Auto`] on a plain transport, and otherwise to [`Protocol::Http1`].
    pub service_protocols: Vec<Protocol>,
    /// The access rule for each listener's service, in the order of `listeners`. A rule can only
    /// restrict what the node allows. A missing entry adds no restriction.
    pub service_rules: Vec<Option<EndpointRule>>,
    /// The number of tunnels per listener, from 1 to [`TUNNELS_MAX`](super::TUNNELS_MAX). Each goes
    /// to a different node, if the cluster has enough nodes.
    pub tunnels: usize,
    /// How long a graceful shutdown waits for calls in flight before aborting them.
    pub grace: Duration,
    /// Whether to emit a [`Note::Request`](crate::note::Note::Request) for each finished call.
    pub log_requests: bool,
    /// Whether logged paths include the query string, which can contain secrets.
    pub log_queries: bool,
}

impl Settings {
    /// Creates settings with the defaults: no token, two tunnels per listener, a grace period of
    /// one minute, and no request logging.
    pub fn new(server: Server, identity: Identity, listeners: Vec<Listener>) -> Self {
        let grace = Duration::from_mins(1);
        Self {
            server,
            wire: Wire::Plain,
            proxy: None,
            token: None,
            fresh_tokens: false,
            identity,
            listeners,
            service_wires: Vec::new(),
            service_protocols: Vec::new(),
            service_rules: Vec::new(),
            tunnels: 2,
            grace,
            log_requests: false,
            log_queries: false,
        }
    }

    /// Rejects settings that cannot work or that would produce malformed HTTP requests.
    pub fn check(&self) -> Result<(), SettingsError> {
        check_place(&self.server.host, self.server.port)?;
        if let Some(proxy) = &self.proxy {
            check_place(&proxy.host, proxy.port)?;
        }
        let prefix = self.server.prefix.as_bytes();
        let rooted = prefix.first() == Some(&b'/') && valid_target(prefix);
        if !prefix.is_empty() && (!rooted || prefix.iter().any(|b| b"?#".contains(b))) {
            return Err(SettingsError::Prefix(self.server.prefix.clone()));
        }
        if self.token.as_ref().is_some_and(|t| t.is_empty() || !valid_target(t.as_bytes())) {
            return Err(SettingsError::Token);
        }
        if !(1..=super::TUNNELS_MAX).contains(&self.tunnels) {
            return Err(SettingsError::Tunnels(self.tunnels));
        }
        for listener in &self.listeners {
            check_place(&listener.service.host, listener.service.port)?;
            if let HostHeader::Value(value) = &listener.host_header
                && (value.is_empty() || !valid_value(value.as_bytes()))
            {
                return Err(SettingsError::HostHeader(listener.endpoint.to_string()));
            }
        }
        Ok(())
    }
}

/// Returns the display name of a service: `host:port` on a plain transport, and otherwise an
/// `https://` URL.
pub fn service_name(service: &Service, wire: Wire) -> String {
    let authority = authority(&service.host, service.port, wire);
    if wire == Wire::Plain { authority } else { format!("https://{authority}") }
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
    /// the transport [`Settings::wire`] with the server.
    pub wire: Wire,
}

/// An endpoint and the local service that handles its requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    /// The endpoint ID that clients use to reach the service.
    pub endpoint: EndpointId,
    /// The service to which requests are forwarded.
    pub service: Service,
    /// The `Host` header that the service receives.
    pub host_header: HostHeader,
}

/// The address of a local service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The service's port.
    pub port: u16,
}

impl Service {
    /// Returns `host:port` as it appears in a `Host` header and in logs.
    pub fn authority(&self) -> String {
        authority(&self.host, self.port, Wire::Plain)
    }
}

/// The HTTP version that an agent uses with a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// Use HTTP/2, over the given transport, for gRPC requests, which require it. Use HTTP/1 for
    /// all other requests.
    Auto(Wire),
    /// HTTP/1 for all requests.
    Http1,
    /// Use HTTP/2, over the given transport, for all requests except upgrades and those with
    /// connection-bound authentication.
    Http2(Wire),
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
    #[error("expected 1 to {max} tunnels for each listener, not {0}", max = super::TUNNELS_MAX)]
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
pub(super) fn authority(host: &str, port: u16, wire: Wire) -> String {
    let literal = host.parse::<Ipv6Addr>().is_ok();
    let usual = if wire == Wire::Plain { 80 } else { 443 };
    match (literal, port == usual) {
        (false, true) => host.to_string(),
        (true, true) => format!("[{host}]"),
        (false, false) => format!("{host}:{port}"),
        (true, false) => format!("[{host}]:{port}"),
    }
}

fn check_place(host: &str, port: u16) -> Result<(), SettingsError> {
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
