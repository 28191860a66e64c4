//! Converts the state machines' events ([`LogEvent`]) to `tracing` events.

use super::Part;
use super::outage::{describe_outage, describe_rejection, millis, mtu_hint};
use pico_core::Reason;
use pico_core::host::Port;
use pico_core::log_event::{Departure, DisconnectReason, LogEvent, Request};
use pico_core::routing::Target;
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

/// Logs an event. Fields are formatted only if the event's level is enabled.
pub fn event(event: &LogEvent) {
    match event {
        LogEvent::Request(request) => request_event(request),
        LogEvent::Registered { endpoint, peer } => {
            info!(target: UPSTREAM, %endpoint, %peer, "upstream registered");
        }
        LogEvent::RegisteredBy { endpoint, peer, subject } => {
            // A string field is quoted, so the subject cannot imitate other fields.
            let subject = subject.as_str();
            info!(target: UPSTREAM, %endpoint, %peer, subject, "upstream registered");
        }
        LogEvent::Unregistered { endpoint, reason } => {
            let code = reason.codes().code;
            let hint = mtu_hint(*reason);
            let reason = describe_tunnel_close(*reason);
            info!(target: UPSTREAM, %endpoint, code, %reason, hint, "upstream gone");
        }
        LogEvent::Refused { port, peer, reason, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            peer_refused(*port, *peer, *reason, suppressed);
        }
        LogEvent::AgentRefused { .. } => agent_refused(event),
        LogEvent::Denied { .. } => request_denied(event),
        LogEvent::Online { endpoint, service, node, rtt } => {
            let rtt_ms = millis(*rtt);
            info!(target: TUNNEL, %endpoint, %service, %node, rtt_ms, "online");
        }
        LogEvent::Moving { endpoint, service, node } => {
            let hint = "the agent is replacing this tunnel, which serves requests until then";
            info!(target: TUNNEL, %endpoint, %service, %node, hint, "asked to connect elsewhere");
        }
        LogEvent::Offline { endpoint, service, server, why, retry } => {
            let why = describe_outage(*why, endpoint);
            let retry_ms = millis(*retry);
            warn!(target: TUNNEL, %endpoint, %service, %server, why, retry_ms, "offline");
        }
        LogEvent::TunnelUp { endpoint, service, node, rtt } => {
            let rtt_ms = millis(*rtt);
            info!(target: TUNNEL, %endpoint, %service, %node, rtt_ms, "one more tunnel");
        }
        LogEvent::TunnelDown { .. } => tunnel_down(event),
        LogEvent::PublicUrls { endpoint, service, urls } => {
            info!(target: TUNNEL, %endpoint, %service, urls = urls.join(" "), "public");
        }
        LogEvent::Rejected { endpoint, service, status, code } => {
            endpoint_rejected(endpoint, service, *status, code);
        }
        LogEvent::ServiceUnreachable { endpoint, service, fault } => {
            let fault = super::outage::describe_service_error(service, *fault);
            warn!(target: SERVICE, %endpoint, %service, %fault, "service unreachable");
        }
        LogEvent::BadResponse { endpoint, service, defect } => {
            warn!(target: SERVICE, %endpoint, %service, why = %defect, "bad response");
        }
        LogEvent::Exceeded { quota, owner, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let hint = "a quota or rate limit was exceeded; if this load is expected, raise the \
                setting named in the quota field";
            warn!(target: PROCESS, quota, %owner, suppressed, hint, "a quota is used up");
        }
        LogEvent::Revoked { what, name } => info!(target: PROCESS, what, name, "revoked"),
        LogEvent::NodeFound { node, addr } => info!(target: CLUSTER, %node, %addr, "node found"),
        LogEvent::NodeGone { node, why } => node_departed(node, *why),
        LogEvent::Alone { seed, why } => {
            let hint = "cannot join the cluster through this seed address; check cluster.join and \
                that the gossip port is reachable over TCP and UDP";
            warn!(target: CLUSTER, %seed, %why, hint, "alone: no other node was found");
        }
        LogEvent::Deserted => {
            let hint = "exiting because the node could not join within cluster.join-timeout and \
                cluster.abort-if-join-fails is set; check cluster.join";
            error!(target: CLUSTER, hint, "no node of cluster.join was found in time");
        }
        LogEvent::LinkUp { node, again: false } => info!(target: CLUSTER, %node, "link up"),
        LogEvent::LinkUp { node, again: true } => info!(target: CLUSTER, %node, "link is back"),
        LogEvent::LinkDown { node, why: Some(why) } => link_lost(node, *why),
        LogEvent::LinkDown { node, why: None } => info!(target: CLUSTER, %node, "link closed"),
        LogEvent::Joined { nodes, complete } => cluster_joined(*nodes, *complete),
        LogEvent::Rebalancing { held, share } => {
            let hint = "rebalancing tunnels across the cluster";
            info!(
                target: CLUSTER, held, share, hint,
                "holds more than its share: agents are asked to move"
            );
        }
        LogEvent::Untrusted { peer, why, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            warn!(target: CLUSTER, %peer, %why, suppressed, "not trusted");
        }
        LogEvent::TlsFailed { port, peer, why, suppressed } => {
            tls_failed(*port, *peer, why, Some(*suppressed).filter(|count| *count > 0));
        }
        LogEvent::Namesake { peer } => {
            let hint =
                "exiting because of a duplicate node ID; give each node a unique cluster.node-id";
            error!(target: CLUSTER, %peer, hint, "another node has the same cluster.node-id");
        }
        LogEvent::Draining { calls } => info!(target: PROCESS, calls, "draining"),
        LogEvent::Drained { cut } => info!(target: PROCESS, cut, "drained"),
    }
}

fn node_departed(node: &str, departure: Departure) {
    match departure {
        Departure::Dead => warn!(target: CLUSTER, %node, "node is dead"),
        Departure::Left => info!(target: CLUSTER, %node, "node has left"),
        Departure::Restarted => info!(target: CLUSTER, %node, "node has restarted"),
    }
}

/// Logs that the node is ready, with a warning if it has not fully joined the cluster.
fn cluster_joined(nodes: usize, complete: bool) {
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
fn endpoint_rejected(endpoint: &str, service: &str, status: u16, code: &str) {
    let why = describe_rejection(status, code, endpoint);
    let hint = "the server rejected the endpoint permanently, so the agent does not reconnect";
    error!(target: TUNNEL, %endpoint, %service, status, %code, why, hint, "refused for good");
}

/// Logs that a listener lost a tunnel or could not open an additional one.
fn tunnel_down(event: &LogEvent) {
    let LogEvent::TunnelDown { endpoint, service, node, server, why, retry } = event else {
        return;
    };
    let why = describe_outage(*why, endpoint);
    let retry_ms = millis(*retry);
    if node.is_empty() {
        let hint =
            "cannot open an additional tunnel; the existing tunnel still serves the endpoint";
        info!(target: TUNNEL, %endpoint, %service, %server, why, retry_ms, hint, "no other tunnel");
    } else {
        let hint = "lost a tunnel; another tunnel still serves the endpoint";
        warn!(
            target: TUNNEL, %endpoint, %service, %node, %server, why, retry_ms, hint,
            "one tunnel less"
        );
    }
}

/// Logs that an agent was not allowed to register an endpoint.
fn agent_refused(event: &LogEvent) {
    let LogEvent::AgentRefused { endpoint, subject, peer, reason, suppressed } = event else {
        return;
    };
    let suppressed = Some(*suppressed).filter(|count| *count > 0);
    let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
    let code = reason.codes().code;
    let reason = describe_refusal(Port::Upstream, *reason);
    warn!(
        target: UPSTREAM,
        port = "upstream", %endpoint, subject, %peer, code, reason, suppressed, "refused"
    );
}

/// Logs that an endpoint rule denied a request.
fn request_denied(event: &LogEvent) {
    let LogEvent::Denied { endpoint, rule, client, reason, suppressed } = event else { return };
    let suppressed = Some(*suppressed).filter(|count| *count > 0);
    let code = reason.codes().code;
    info!(
        target: PROCESS,
        %endpoint, %rule, %client, code, suppressed, "refused by a rule for endpoints"
    );
}

/// Logs a refused peer under the log target that corresponds to the port.
fn peer_refused(port: Port, peer: SocketAddr, reason: Reason, suppressed: Option<u64>) {
    let code = reason.codes().code;
    let reason = describe_refusal(port, reason);
    for_port!(warn, port, %peer, code, reason, suppressed, "refused");
}

/// Describes why a tunnel closed. The text of a denial would suggest a missing token.
fn describe_tunnel_close(reason: Reason) -> String {
    if reason.is_denial() {
        return "the tunnel's token is no longer accepted".into();
    }
    reason.to_string()
}

/// Describes why a port refused a peer. Only the proxy port supports passwords, so on other ports
/// the text mentions only tokens.
fn describe_refusal(port: Port, reason: Reason) -> String {
    if reason == Reason::Unauthenticated && port != Port::Proxy {
        return "a valid token is required".into();
    }
    reason.to_string()
}

/// Logs a TLS failure. The level is `info` because scanners cause such failures on any public port.
pub(super) fn tls_failed(port: Port, peer: SocketAddr, why: &dyn Display, suppressed: Option<u64>) {
    for_port!(info, port, %peer, %why, suppressed, "TLS failed");
}

fn request_event(request: &Request) {
    let (refused_by, refused_key) =
        pico_core::log_event::split_refusal(request.refused_by.as_deref());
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
fn link_lost(node: &str, why: DisconnectReason) {
    let hint = if let DisconnectReason::Reason(reason) = why { mtu_hint(reason) } else { None };
    warn!(target: CLUSTER, %node, why = describe_link_failure(why), hint, "link lost");
}

/// Describes why a link between two nodes failed.
fn describe_link_failure(why: DisconnectReason) -> String {
    match why {
        DisconnectReason::Status(status) => format!("the peer returned {status}"),
        DisconnectReason::Reason(reason) => reason.to_string(),
        DisconnectReason::Fault(_) => describe_outage(why, ""),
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

pub(super) const REQUEST: &str = Part::Request.name();
pub(super) const UPSTREAM: &str = Part::Upstream.name();
pub(super) const CLUSTER: &str = Part::Cluster.name();
const TUNNEL: &str = Part::Tunnel.name();
const SERVICE: &str = Part::Service.name();
pub(super) const PROCESS: &str = Part::Process.name();
