//! Converts the events that hosts report beside their log events ([`Event`]) to `tracing` events.

use super::Part;
use super::event::{CLUSTER, PROCESS, REQUEST, UPSTREAM, format_target};
use pico_core::event::{
    AgentState, ConnectionChange, Event, HealthFailure, Shortcut, StrandedCause,
};
use pico_core::internal::server::RouteKey;
use pico_core::routing::EndpointId;
use std::net::SocketAddr;
use tracing::{info, warn};

/// Logs an event under a component. This is a macro because a `tracing` target is a constant.
macro_rules! log_event {
    ($part:expr, $event:expr) => {
        match $event {
            Event::ShortcutOpened { shortcut: Shortcut { endpoint, node, kind, .. }, .. } => {
                let node = node.as_str();
                let kind = kind.name();
                info!(
                    target: $part.name(), endpoint = %endpoint_name(endpoint), node, kind,
                    "shortcut opened"
                );
            }
            Event::ShortcutClosed { shortcut, reason, .. } => {
                let Shortcut { endpoint, node, kind, .. } = shortcut;
                let node = node.as_str();
                let kind = kind.name();
                let code = reason.codes().code;
                info!(
                    target: $part.name(), endpoint = %endpoint_name(endpoint), node, kind, code,
                    %reason, "shortcut closed"
                );
            }
            _ => {}
        }
    };
}

fn log_access(event: &Event) {
    if let Event::AudiencesChanged { changes, total, is_major, .. } = event {
        let changes = changes.join("; ");
        if *is_major {
            warn!(target: PROCESS, changes, total, "the endpoints file has changed access");
        } else {
            info!(target: PROCESS, changes, total, "the endpoints file has changed access");
        }
    } else if let Event::UntrustedProxy { endpoint, proxy, .. } = event {
        let hint = "all of its clients pass; add it to proxy.trusted-proxies";
        warn!(target: PROCESS, %endpoint, %proxy, hint, "an allowlist admits an untrusted proxy");
    }
}

/// Writes a node's event to the log.
pub fn node_event(event: &Event) {
    if matches!(event, Event::LimitReached { .. }) {
        log_limit(event);
    } else if matches!(event, Event::ForwardedRequestFailed { .. }) {
        log_forwarded_failure(event);
    } else if matches!(event, Event::StorageStalled | Event::ProcessPaused { .. }) {
        log_stall(event);
    } else if let Event::NodeIdTakenOver { node, previous, successor, .. } = event {
        log_takeover(node, *previous, *successor);
    } else if let Event::RevocationRemoved { what, name, .. } = event {
        info!(target: PROCESS, what, name, "revocation removed");
    } else if let Event::Changed { role, actor, token_id, action, object, fields, .. } = event {
        let changed = (!fields.is_empty()).then(|| fields.join(","));
        info!(target: PROCESS, action, object, changed, role, actor, token_id, "audit");
    } else if matches!(event, Event::SuspendedAgentRefused { .. }) {
        log_suspended_agent(event);
    } else if let Event::MalformedRequest { peer, cause, header, suppressed, .. } = event {
        let header = header.as_deref();
        let suppressed = Some(*suppressed).filter(|count| *count > 0);
        let hint = "the client's HTTP/2 stream was reset; correct the request in the client";
        warn!(target: PROCESS, %peer, why = cause, header, suppressed, hint, "malformed request");
    } else if matches!(event, Event::UsageFull) {
        let hint = "delete unused tenants; new usage is lost if this node stops before then";
        warn!(target: PROCESS, hint, "usage storage is full");
    } else if matches!(event, Event::AudiencesChanged { .. } | Event::UntrustedProxy { .. }) {
        log_access(event);
    } else if let Event::PortUnavailable { port, reason, .. } = event {
        let hint = "stop the program that uses the port, and give all nodes the same proxy.ports";
        warn!(target: PROCESS, port, reason, hint, "cannot listen on a public port");
    } else if let Event::RevocationsNearlyFull { count, limit, .. } = event {
        let hint = "revocations fail at the limit; use pico revoke remove for those whose tokens \
            have expired";
        warn!(target: PROCESS, count, limit, hint, "the revocation list is nearly full");
    } else if let Event::ClockSkew { node, seconds, reference, .. } = event {
        let reference = reference.as_deref().unwrap_or("most nodes");
        let hint = "tokens and certificates depend on the time; synchronize the clocks with NTP";
        warn!(target: CLUSTER, node, seconds_ahead = seconds, reference, hint, "clock skew");
    } else if let Event::RulesMissing { why, .. } = event {
        let hint = "start all nodes in cluster.join, and open their gossip ports, or remove the \
            entries of nodes that no longer exist; only the first node of a new cluster may start \
            without cluster.join";
        warn!(target: CLUSTER, why, hint, "waiting for the cluster's rules");
    } else if let Event::ClockSkewEnded { node, .. } = event {
        info!(target: CLUSTER, node, "clock skew ended");
    } else if let Event::AgentStateChanged { endpoint, upstream, state, .. } = event {
        let is_unhealthy = *state == AgentState::Unhealthy;
        let state = state.name();
        if is_unhealthy {
            warn!(
                target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, state,
                "upstream state changed"
            );
        } else {
            info!(
                target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, state,
                "upstream state changed"
            );
        }
    } else if let Event::TokenEnded { endpoint, peer, subject, revoked, .. } = event {
        let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
        if *revoked {
            info!(
                target: UPSTREAM, endpoint = %endpoint_name(endpoint), %peer, subject,
                "tunnel closed: token revoked"
            );
        } else {
            let hint = "give the agent a new token";
            warn!(
                target: UPSTREAM, endpoint = %endpoint_name(endpoint), %peer, subject, hint,
                "tunnel closed: token expired"
            );
        }
    } else if let Event::HistoryFull { endpoint, suppressed, .. } = event {
        let suppressed = Some(*suppressed).filter(|count| *count > 0);
        let hint = "the subject with the most history loses its oldest offline endpoints";
        warn!(target: PROCESS, %endpoint, suppressed, hint, "the history is full");
    } else if let Event::WebhookAbandoned { endpoint, id, .. } = event {
        let hint = "the event is not retried any more; check webhook.url and its server";
        warn!(target: PROCESS, %endpoint, id, hint, "webhook abandoned");
    } else if let Event::AwaitingAgents { endpoints, examples, .. } = event {
        info!(
            target: PROCESS, endpoints, examples = format_endpoints(examples),
            "waiting for agents to move"
        );
    } else if let Event::AgentsMoved { endpoints, .. } = event {
        info!(target: PROCESS, endpoints, "agents moved");
    } else if let Event::AgentsStranded { endpoints, examples, cause, .. } = event {
        log_unmigrated_endpoints(*endpoints, &format_endpoints(examples), *cause);
    } else if let Event::UpstreamEjected { endpoint, upstream, cause, .. } = event {
        warn!(
            target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, cause = cause.name(),
            "upstream ejected"
        );
    } else if let Event::UpstreamRestored { endpoint, upstream, .. } = event {
        info!(target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, "upstream restored");
    } else if let Event::SilenceChanged { endpoint, upstream, is_silent, .. } = event {
        log_silence(endpoint.as_ref(), upstream, *is_silent);
    } else {
        log_event!(Part::Upstream, event);
    }
}

/// Logs the end of a failed request at the node that has the agent's tunnel.
fn log_forwarded_failure(event: &Event) {
    let Event::ForwardedRequestFailed { id, endpoint, peer, status, reason, tunnel, .. } = event
    else {
        return;
    };
    info!(
        target: REQUEST,
        request_id = %id,
        %endpoint,
        %peer,
        status,
        code = reason.map(|reason| reason.codes().code),
        upstream = tunnel.map(|target| format_target(target, None)),
        "forwarded request failed"
    );
}

/// Logs a silence as information, because congestion also causes one and fails no call.
fn log_silence(endpoint: Option<&EndpointId>, upstream: &str, is_silent: bool) {
    let endpoint = endpoint.map(|endpoint| tracing::field::display(endpoint_name(endpoint)));
    if is_silent {
        info!(target: UPSTREAM, endpoint, upstream, "upstream silent");
    } else {
        info!(target: UPSTREAM, endpoint, upstream, "upstream responsive");
    }
}

/// Writes an agent's event to the log.
///
/// Warnings belong to the component `process`, because `tunnel` and `service` are silent by default
/// while the agent prints its status, which does not include these events.
pub fn agent_event(event: &Event) {
    if matches!(event, Event::LimitReached { .. }) {
        log_limit(event);
    } else if let Event::LookupFailed { host, fault, .. } = event {
        let hint = "the agent keeps using the last known addresses, and retries the lookup";
        warn!(target: PROCESS, host, %fault, hint, "DNS lookup failed");
    } else if let Event::TunnelStalled { endpoint, node, .. } = event {
        info!(
            target: Part::Tunnel.name(), endpoint = %endpoint_name(endpoint), node,
            "tunnel stalled"
        );
    } else if let Event::ConnectionChanged { endpoint, client, change, .. } = event {
        if *change == ConnectionChange::Suspended {
            info!(target: Part::Tunnel.name(), %endpoint, %client, "connection suspended");
        } else if *change == ConnectionChange::Resumed {
            info!(target: Part::Tunnel.name(), %endpoint, %client, "connection resumed");
        } else {
            let hint = "the client has exited, or was unreachable for service.resume-for";
            info!(target: Part::Tunnel.name(), %endpoint, %client, hint, "connection expired");
        }
    } else if let Event::AccessChanged { endpoint, service, access, .. } = event {
        if access.standby {
            let hint = "a protected agent, or another machine, serves the endpoint";
            warn!(target: Part::Tunnel.name(), %endpoint, service, hint, "listener on standby");
        } else if access.shared
            && access.restrictions.iter().any(|restriction| restriction.is_credential())
        {
            let hint = "another agent serves the endpoint; make sure that it is also protected";
            warn!(target: Part::Tunnel.name(), %endpoint, service, hint, "endpoint shared");
        }
    } else if let Event::LinkExpired { endpoint, service, .. } = event {
        let hint = "restart the agent for a new link, or raise service.access.link-lifetime";
        warn!(target: Part::Tunnel.name(), %endpoint, service, hint, "private link expired");
    } else if let Event::ServiceHealthy { endpoint, service, first: true, .. } = event {
        info!(target: PROCESS, %endpoint, service, "service healthy");
    } else if let Event::ServiceHealthy { endpoint, service, .. } = event {
        // Log a recovery at the level of the failure, so that a log that has one has both.
        warn!(target: PROCESS, %endpoint, service, "service healthy again");
    } else if let Event::ServiceMismatch { endpoint, service, mismatch, role, .. } = event {
        // The agent's status output includes this event.
        let code = mismatch.name();
        let hint = super::mismatch::advice(*mismatch, service, *role);
        warn!(target: Part::Service.name(), %endpoint, service, code, hint, "service mismatch");
    } else if let Event::HealthCheckStopped { endpoint, service, .. } = event {
        let hint = "MySQL and OpenSSH block hosts that connect without logging in; expose \
            them with a TCP listener and, except on Linux, set its health-check to off";
        warn!(target: PROCESS, %endpoint, service, hint, "health check stopped");
    } else if let Event::ServiceUnhealthy { endpoint, service, failure, .. } = event {
        let reason = if let HealthFailure::Connection(fault) = failure {
            super::outage::describe_service_error(service, *fault)
        } else {
            failure.to_string()
        };
        warn!(target: PROCESS, %endpoint, service, %reason, "service unhealthy");
    } else {
        log_event!(Part::Tunnel, event);
    }
}

fn log_takeover(node: &str, previous: SocketAddr, addr: SocketAddr) {
    let hint = "unless the node has restarted at the new address, two nodes have the same ID and \
        the previous one exits; in that case, give each node a unique cluster.node-id";
    warn!(target: CLUSTER, node, %previous, %addr, hint, "node ID has moved to another address");
}

fn log_suspended_agent(event: &Event) {
    let Event::SuspendedAgentRefused { endpoint, peer, suppressed, .. } = event else { return };
    let suppressed = Some(*suppressed).filter(|count| *count > 0);
    let code = "tenant_suspended";
    let reason = "the endpoint's tenant is suspended";
    warn!(
        target: UPSTREAM,
        port = "upstream", %endpoint, %peer, code, reason, suppressed, "refused"
    );
}

/// Logs that the process or its disk has stood still.
fn log_stall(event: &Event) {
    if let Event::ProcessPaused { duration, .. } = event {
        let hint = "the usual causes are a suspended VM or container, swapping, a lack of CPU time \
            and a stopped process; timeouts and lost connections now result from the pause";
        warn!(target: PROCESS, seconds = duration.as_secs(), hint, "the process was paused");
    } else {
        let hint = "changes time out until the write ends; check the disk of state-dir";
        warn!(target: PROCESS, hint, "saving the state hangs");
    }
}

/// Logs that a limit of a node or an agent has refused or dropped something.
fn log_limit(event: &Event) {
    let Event::LimitReached { limit, endpoint, suppressed, .. } = event else { return };
    let suppressed = Some(*suppressed).filter(|count| *count > 0);
    let endpoint = endpoint.as_ref().map(EndpointId::as_str);
    warn!(
        target: PROCESS,
        limit = limit.key(), endpoint, why = limit.effect(), suppressed, hint = limit.remedy(),
        "limit reached"
    );
}

/// Logs the endpoints that a draining node has stopped waiting for.
fn log_unmigrated_endpoints(endpoints: usize, examples: &str, why: StrandedCause) {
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
fn endpoint_name(key: &EndpointId) -> EndpointId {
    RouteKey::decode(key.clone()).id
}

fn format_endpoints(endpoints: &[EndpointId]) -> String {
    endpoints.iter().map(endpoint_name).collect::<Vec<_>>().join(",")
}
