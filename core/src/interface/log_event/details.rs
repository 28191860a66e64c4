//! The types in the fields of log events.

use crate::basics::fault::{Fault, ProxyError, TlsError};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::protection::Restriction;
use crate::protocols::replica::ReplicaRole;
use crate::routing::{EndpointId, Target};
use strum::IntoStaticStr;

/// What has happened to a resumable TCP connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionChange {
    /// The path to the client is lost or silent. The service's socket stays open.
    Suspended,
    /// The client is reachable again.
    Resumed,
    /// The client has not returned in time, so the service's socket is reset.
    Expired,
}

/// How a listener's settings differ from what its service expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mismatch {
    /// The service rejects the public name in `Host` or `Origin`.
    Host,
    /// The service rejects the public name, and also checks `X-Forwarded-Host`.
    Origin,
    /// The service redirects clients to its own address.
    LocalRedirect,
    /// The service reports that it expects TLS.
    ExpectsTls,
    /// The service has never responded, and closes connections as some TLS servers do.
    ClosesSilently,
    /// The service does not use TLS.
    NoTls,
    /// The service's certificate is self-signed, expired or from an unknown CA.
    UntrustedCertificate,
    /// The service's certificate is for another name.
    CertificateName,
    /// The service ends the TLS handshake, as if it had no certificate for the requested name.
    ServerName,
    /// The service seems to reject `X-Forwarded-For` from a proxy that it does not know.
    UntrustedProxy,
}

/// Which of a listener's services an event concerns.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ServiceRole {
    /// The service of a listener without routes.
    #[default]
    Only,
    /// The listener's own service, whose settings the routes inherit.
    Main,
    /// The service of a route.
    Route,
}

impl Mismatch {
    /// Returns the code used in logs and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Host => "host_rejected",
            Self::Origin => "origin_rejected",
            Self::LocalRedirect => "local_redirect",
            Self::ExpectsTls => "tls_expected",
            Self::ClosesSilently => "closed_silently",
            Self::NoTls => "tls_unsupported",
            Self::UntrustedCertificate => "certificate_untrusted",
            Self::CertificateName => "certificate_name",
            Self::ServerName => "server_name",
            Self::UntrustedProxy => "proxy_rejected",
        }
    }
}

/// Who can reach a listener.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct ListenerAccess {
    /// The restrictions of the agent and the server together. Without any, anyone can connect.
    pub restrictions: Vec<Restriction>,
    /// Whether the server has reported its restrictions and other agents.
    pub complete: bool,
    /// Whether another agent serves the same endpoint, and neither of the two is a standby.
    pub shared: bool,
    /// Whether the listener gets no calls, because another agent requires credentials.
    pub outranked: bool,
    /// Whether the agent or the server protects every path, whatever the other one exempts.
    pub protects_all_paths: bool,
    /// The paths that the agent exempts from its protection, unless the server protects all paths.
    pub public_paths: Vec<String>,
    /// The paths to which the agent's own credentials and allowlist are limited, if any.
    pub protected_paths: Vec<String>,
    /// The users whom a private TCP listener admits beside its own. The server admits them only if
    /// `restrictions` has [`Restriction::Login`].
    pub colleagues: Vec<String>,
    /// Whether the listener is outranked, and gets the calls once the other agent disconnects.
    pub takes_over: bool,
    /// How the listener shares the endpoint's calls with other agents.
    pub role: ReplicaRole,
}

/// Why a draining node stopped waiting for its agents to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum StrandedCause {
    /// All other nodes have stopped or are draining too.
    NoOtherNode,
    /// The agents keep reconnecting to the draining node.
    SameNode,
    /// The grace period is almost over.
    GracePeriod,
}

impl StrandedCause {
    /// Returns the name used in logs.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Why a health check failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HealthFailure {
    /// The connection could not be established, or broke.
    #[error("{0}")]
    Connection(Fault),
    /// The check did not finish in time.
    #[error("no response within the timeout")]
    Timeout,
    /// The service closed the connection or sent something other than an HTTP response.
    #[error("no valid HTTP response: {}", response_detail(*.0))]
    Response(Reason),
    /// The service responded with this status, which is not from 200 to 399.
    #[error("HTTP status {0}")]
    Status(u16),
}

/// Returns the text of `reason` for the log. The usual text of `BadResponse` only points to the log.
fn response_detail(reason: Reason) -> String {
    if reason == Reason::BadResponse {
        "check that the service speaks HTTP on this port".into()
    } else {
        alloc::format!("{reason}")
    }
}

/// An additional tunnel from an agent to an entry node, which bypasses the node that owns the
/// agent's regular tunnel (`spec/shortcuts.md`).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Shortcut {
    /// The endpoint that the shortcut serves.
    pub endpoint: EndpointId,
    /// The name of the other node involved: a node reports the owning node, and an agent reports
    /// the entry node. If the name is unknown, this is the node's instance ID in hexadecimal.
    pub node: String,
}

/// Why a node is no longer a member of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The failure detector declared the node dead.
    Dead,
    /// The node announced that it was leaving.
    Left,
    /// The node restarted and has rejoined as a new instance.
    Restarted,
}

/// Why no other node was found at a seed address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JoinError {
    /// The DNS lookup failed.
    #[error("DNS lookup failed: {0}")]
    Name(Fault),
    /// The address did not respond.
    #[error("no response from this address: {0}{hint}", hint = timeout_hint(*.0))]
    Silent(Fault),
    /// The seed address belongs to a node of another cluster. The field holds that cluster's name.
    #[error("this address belongs to another cluster, with cluster.name {0:?}")]
    Stranger(String),
    /// The address responded, but not as a node of this cluster.
    #[error(
        "the peer is not a node of this cluster; check that this is its cluster port \
         (8004 by default), and that cluster.keys and cluster.name match"
    )]
    Other,
    /// The seed address belongs to a node that is too old to be a member.
    #[error("the node at this address is older than 0.1.6; upgrade it to 0.1.6 first")]
    Outdated,
    /// The seed address is this node's own address.
    #[error("this is the node's own address")]
    Oneself,
}

/// Returns troubleshooting advice for a timeout. A node with cluster keys silently ignores nodes
/// without them, so a key mismatch looks like a wrong address.
fn timeout_hint(fault: Fault) -> &'static str {
    let silent = fault == Fault::TimedOut;
    if silent { "; check the address, and that both nodes have the same cluster.keys" } else { "" }
}

/// A handshake or decryption error, which usually shows that a peer does not have the cluster keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// A datagram failed to decrypt.
    #[error("cannot decrypt the peer's datagram; check that cluster.keys and cluster.name match")]
    Datagram,
    /// The peer sent plaintext instead of an encrypted message.
    #[error(
        "the peer sent unencrypted data; check the port, and that the peer has cluster.keys set"
    )]
    Clear,
    /// The peer's first handshake message failed to decrypt.
    #[error("cannot decrypt the peer's handshake; check that cluster.keys and cluster.name match")]
    Key,
    /// The handshake timed out.
    #[error("the handshake timed out")]
    Late,
    /// The peer closed the connection during the handshake.
    #[error(
        "the peer aborted the handshake, for example because a node was paused or overloaded; \
         if this repeats, check the port, and that cluster.keys and cluster.name match"
    )]
    Cut,
    /// Data received after the handshake failed to decrypt.
    #[error("the peer's data was modified in transit")]
    Forged,
    /// TLS failed. This error is unrelated to the cluster keys.
    #[error("{0}")]
    Tls(TlsError),
    /// The proxy did not establish a connection to the destination.
    #[error("{0}")]
    Proxy(ProxyError),
}

/// The cause of a tunnel or link failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DisconnectReason {
    /// An I/O error occurred on the socket.
    Fault(Fault),
    /// The protocol closed the connection for this reason.
    Reason(Reason),
    /// The peer rejected the WebSocket handshake with this HTTP status code.
    Status(u16),
    /// The DNS lookup of the server timed out.
    LookupTimeout,
    /// TCP connected, but the handshake of TLS or with a proxy timed out.
    TlsTimeout,
    /// The WebSocket handshake timed out.
    HandshakeTimeout,
}

/// The access log record of a finished request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The request ID.
    pub id: String,
    /// The endpoint ID, or empty if the request named no endpoint.
    pub endpoint: String,
    /// The client's IP address, as far as the entry node can determine it.
    pub client: Option<IpAddr>,
    /// The user who has logged in, or on a node also the subject of the client's token.
    pub subject: Option<String>,
    /// The HTTP method.
    pub method: String,
    /// The request path, without the query string.
    pub path: String,
    /// Whether the client used HTTP/2. On an agent, whether the request to the service used HTTP/2.
    pub http2: bool,
    /// The status code sent to the client, or 0 if no response was sent.
    pub status: u16,
    /// Why the request failed, or `None` if it succeeded.
    pub reason: Option<Reason>,
    /// The access rule or quota that rejected the request, if any.
    pub refused_by: Option<Box<Refuser>>,
    /// The number of body bytes received from the client.
    pub bytes_in: u64,
    /// The number of body bytes sent to the client.
    pub bytes_out: u64,
    /// The time from the end of the request headers to the response headers. `None` if there was no
    /// response, and always on an agent.
    pub first: Option<Duration>,
    /// The time from the end of the request headers to the end of the response.
    pub took: Duration,
    /// Where the last attempt sent the request: to a tunnel on this node, or to another node.
    /// Always `None` on an agent.
    pub upstream: Option<Target>,
    /// The name of the node to which the request was forwarded, if it was forwarded and that node
    /// is still known.
    pub node: Option<String>,
}

/// What has refused a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refuser {
    /// The rule, quota or setting.
    pub name: String,
    /// The key within that rule.
    pub key: Option<&'static str>,
}

impl Refuser {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.into(), key: None }
    }

    pub(crate) fn with_key(name: &str, key: &'static str) -> Self {
        Self { name: name.into(), key: Some(key) }
    }
}
