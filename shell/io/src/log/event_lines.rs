//! The longer log lines of events, and the formats of their fields.

use super::event::{CLUSTER, PROCESS, REQUEST, TUNNEL, UPSTREAM};
use super::outage::{describe_outage, describe_rejection, millis, mtu_hint};
use pico_core::Reason;
use pico_core::host::Port;
use pico_core::log_event::{Departure, DisconnectReason, Request, Shortcut, StrandedCause};
use pico_core::routing::{EndpointId, RouteKey, Target};
use std::fmt::Display;
use std::net::SocketAddr;
use tracing::{error, field, info, warn};

/// Logs an event with the name and the target of a port. `tracing` requires constant targets, so
/// each port needs its own macro call.
macro_rules! for_port {
    ($level:ident, $port:expr, $($rest:tt)+) => {
        match $port {
            Port::Proxy => $level!(target: PROCESS, port = "proxy", $($rest)+),
            Port::Upstream => $level!(target: UPSTREAM, port = "upstream", $($rest)+),
            Port::Admin => $level!(target: PROCESS, port = "admin", $($rest)+),
            Port::Gossip => $level!(target: CLUSTER, port = "gossip", $($rest)+),
            Port::Redirect => $level!(target: PROCESS, port = "redirect", $($rest)+),
        }
    };
}

pub(super) fn node_departed(node: &str, departure: Departure) {
    match departure {
        Departure::Dead => warn!(target: CLUSTER, %node, "node is dead"),
        Departure::Left => info!(target: CLUSTER, %node, "node has left"),
        Departure::Restarted => info!(target: CLUSTER, %node, "node has restarted"),
    }
}

/// Logs that the node is ready, with a warning if it has not fully joined the cluster.
pub(super) fn cluster_joined(nodes: usize, complete: bool) {
    if complete {
        info!(target: CLUSTER, nodes, "ready");
    } else if nodes == 1 {
        let hint = "the node could not join within cluster.join-timeout, so it serves only its own \
            tunnels and keeps trying; check cluster.join";
        warn!(target: CLUSTER, nodes, hint, "ready, alone: no other node was found in time");
    } else {
        let hint = "the routing table is still incomplete, so requests for endpoints on other \
            nodes may fail until it is synchronized";
        warn!(
            target: CLUSTER, nodes, hint,
            "ready, but not all was learned that the other nodes serve"
        );
    }
}

/// Logs that the server permanently rejected an agent's endpoint.
pub(super) fn endpoint_rejected(endpoint: &str, service: &str, status: u16, code: &str) {
    let why = describe_rejection(status, code, endpoint);
    let hint = "the server rejected the endpoint permanently, so the agent does not reconnect";
    error!(target: TUNNEL, %endpoint, %service, status, %code, why, hint, "refused for good");
}

/// Logs a refused peer under the log target that corresponds to the port.
pub(super) fn peer_refused(port: Port, peer: SocketAddr, reason: Reason, suppressed: Option<u64>) {
    let code = reason.codes().code;
    // A refusal that concerns a token is an `AgentRefused` event instead.
    let reason = if port == Port::Upstream && reason == Reason::Forbidden {
        "the peer is a browser, or is an agent on another machine, which requires \
         upstream.auth.keys-file, upstream.tls.client-ca or an explicit upstream.bind-addr"
            .into()
    } else {
        describe_refusal(port, reason)
    };
    for_port!(warn, port, %peer, code, reason, suppressed, "refused");
}

/// Describes why a tunnel closed. The text of a denial would suggest a missing token.
pub(super) fn describe_tunnel_close(reason: Reason) -> String {
    if reason.is_denial() {
        return "the tunnel's token is no longer accepted".into();
    }
    reason.to_string()
}

/// Describes why a port refused a peer. Only the proxy port supports passwords, so on other ports
/// the text mentions only tokens.
pub(super) fn describe_refusal(port: Port, reason: Reason) -> String {
    if reason == Reason::Unauthenticated && port != Port::Proxy {
        return "a valid token is required".into();
    }
    reason.to_string()
}

/// Logs a TLS failure. The level is `info` because scanners cause such failures on any public port.
pub(super) fn tls_failed(port: Port, peer: SocketAddr, why: &dyn Display, suppressed: Option<u64>) {
    for_port!(info, port, %peer, %why, suppressed, "TLS failed");
}

pub(super) fn request_event(request: &Request) {
    let refused_by = request.refused_by.as_ref().map(|refuser| refuser.name.as_str());
    let refused_key = request.refused_by.as_ref().and_then(|refuser| refuser.key);
    info!(
        target: REQUEST,
        request_id = %request.id,
        endpoint = %request.endpoint,
        client = request.client.map(field::display),
        subject = request.subject.as_deref(),
        method = %request.method,
        path = %request.path,
        http = if request.http2 { 2 } else { 1 },
        status = request.status,
        code = request.reason.map(|reason| reason.codes().code),
        refused_by,
        refused_key,
        bytes_in = request.bytes_in,
        bytes_out = request.bytes_out,
        first_ms = request.first.map(millis),
        took_ms = millis(request.took),
        upstream = request.upstream.map(|at| format_target(at, request.node.as_deref())),
        "request"
    );
}

/// Logs that the link to another node failed.
pub(super) fn link_lost(node: &str, why: DisconnectReason) {
    let hint = if let DisconnectReason::Reason(reason) = why { mtu_hint(reason) } else { None };
    warn!(target: CLUSTER, %node, why = describe_link_failure(why), hint, "link lost");
}

/// Describes why a link between two nodes failed.
fn describe_link_failure(why: DisconnectReason) -> String {
    match why {
        DisconnectReason::Status(status) => format!("the peer returned {status}"),
        DisconnectReason::Reason(reason) => reason.to_string(),
        DisconnectReason::Fault(_)
        | DisconnectReason::LookupTimeout
        | DisconnectReason::TlsTimeout
        | DisconnectReason::HandshakeTimeout => describe_outage(why, ""),
    }
}

/// Formats a request's target as the status API does: a tunnel by its ID, and a node by its name
/// or, if the node is gone, by its instance ID.
pub(super) fn format_target(target: Target, node: Option<&str>) -> String {
    match (target, node) {
        (Target::Tunnel { worker, conn }, _) => format!("tunnel {}-{}", worker.0, conn.number()),
        (Target::Node(_), Some(name)) => format!("node {name}"),
        (Target::Node(instance), None) => format!("node {:016x}", instance.0),
    }
}

/// Logs a silence as information, because congestion also causes one and fails no call.
pub(super) fn log_silence(endpoint: Option<&EndpointId>, upstream: &str, is_silent: bool) {
    let endpoint = endpoint.map(|endpoint| tracing::field::display(endpoint_name(endpoint)));
    if is_silent {
        info!(target: UPSTREAM, endpoint, upstream, "upstream silent");
    } else {
        info!(target: UPSTREAM, endpoint, upstream, "upstream responsive");
    }
}

/// Logs the endpoints that a draining node has stopped waiting for.
pub(super) fn log_unmigrated_endpoints(endpoints: usize, examples: &str, why: StrandedCause) {
    let cause = why.name();
    if why == StrandedCause::NoOtherNode {
        info!(target: PROCESS, endpoints, examples, cause, "agents did not move");
        return;
    }
    let hint = if why == StrandedCause::GracePeriod {
        "check that the agents reach the other nodes, or raise grace-period so that all agents \
            have time to reconnect"
    } else {
        "check that the agents' connect.url reaches the other nodes, and that load balancers \
            use /ready"
    };
    warn!(target: PROCESS, endpoints, examples, cause, hint, "agents did not move");
}

/// Returns the name that users know for an encoded routing key.
pub(super) fn endpoint_name(key: &EndpointId) -> EndpointId {
    RouteKey::decode(key.clone()).id
}

pub(super) fn format_endpoints(endpoints: &[EndpointId]) -> String {
    endpoints.iter().map(endpoint_name).collect::<Vec<_>>().join(",")
}

/// Logs that a shortcut has opened, or has closed for a `reason`.
pub(super) fn shortcut_changed(shortcut: &Shortcut, reason: Option<Reason>, is_agent: bool) {
    let endpoint = endpoint_name(&shortcut.endpoint);
    let node = shortcut.node.as_str();
    // `spec/shortcuts.md` has this field, although there is only one kind.
    let kind = "direct";
    let change = if reason.is_some() { "closed" } else { "opened" };
    let code = reason.map(|reason| reason.codes().code);
    let reason = reason.map(field::display);
    if is_agent {
        info!(target: TUNNEL, %endpoint, node, kind, code, reason, "shortcut {change}");
    } else {
        info!(target: UPSTREAM, %endpoint, node, kind, code, reason, "shortcut {change}");
    }
}
