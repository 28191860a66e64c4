//! Converts the state machines' events ([`LogEvent`]) to `tracing` events.

use super::Part;
use super::event_lines::{
    cluster_joined, describe_refusal, describe_tunnel_close, endpoint_name, endpoint_rejected,
    format_endpoints, format_target, link_lost, log_silence, log_unmigrated_endpoints,
    node_departed, peer_refused, request_event, shortcut_changed, tls_failed,
};
use super::outage::{describe_outage, millis, mtu_hint};
use pico_core::host::Port;
use pico_core::log_event::{AgentState, ConnectionChange, HealthFailure, LogEvent};
use pico_core::routing::EndpointId;
use tracing::{error, info, warn};

/// Logs an event. Fields are formatted only if the event's level is enabled.
///
/// An agent's warnings belong to the component `process` unless its status output includes them,
/// because `tunnel` and `service` are silent by default beside that output.
#[expect(clippy::too_many_lines, reason = "one arm for each event")]
pub fn event(event: &LogEvent) {
    match event {
        LogEvent::Request(request) => request_event(request),
        LogEvent::Registered { endpoint, peer, subject } => {
            // A string field is quoted, so the subject cannot imitate other fields.
            let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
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
        LogEvent::AgentRefused { endpoint, subject, peer, reason, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
            let code = reason.codes().code;
            let reason = describe_refusal(Port::Upstream, *reason);
            warn!(
                target: UPSTREAM,
                port = "upstream", %endpoint, subject, %peer, code, reason, suppressed, "refused"
            );
        }
        LogEvent::Denied { endpoint, rule, client, reason, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let code = reason.codes().code;
            info!(
                target: PROCESS,
                %endpoint, %rule, %client, code, suppressed, "refused by a rule for endpoints"
            );
        }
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
        LogEvent::TunnelDown { endpoint, service, node, server, why, retry } => {
            let why = describe_outage(*why, endpoint);
            let retry_ms = millis(*retry);
            if node.is_empty() {
                let hint = "cannot open an additional tunnel; the existing tunnel still serves \
                    the endpoint";
                info!(
                    target: TUNNEL, %endpoint, %service, %server, why, retry_ms, hint,
                    "no other tunnel"
                );
            } else {
                let hint = "lost a tunnel; another tunnel still serves the endpoint";
                warn!(
                    target: TUNNEL, %endpoint, %service, %node, %server, why, retry_ms, hint,
                    "one tunnel less"
                );
            }
        }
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
        LogEvent::SeedFailed { seed, why } => {
            let hint = "cannot join the cluster through this seed address; check cluster.join and \
                that the gossip port is reachable over TCP and UDP";
            warn!(target: CLUSTER, %seed, %why, hint, "alone: no other node was found");
        }
        LogEvent::JoinFailed => {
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
        LogEvent::DuplicateNodeId { peer } => {
            let hint =
                "exiting because of a duplicate node ID; give each node a unique cluster.node-id";
            error!(target: CLUSTER, %peer, hint, "another node has the same cluster.node-id");
        }
        LogEvent::Draining { calls } => info!(target: PROCESS, calls, "draining"),
        LogEvent::Drained { cut } => info!(target: PROCESS, cut, "drained"),
        LogEvent::RevocationRemoved { what, name } => {
            info!(target: PROCESS, what, name, "revocation removed");
        }
        LogEvent::Changed { role, actor, token_id, action, object, fields } => {
            let changed = (!fields.is_empty()).then(|| fields.join(","));
            info!(target: PROCESS, action, object, changed, role, actor, token_id, "audit");
        }
        LogEvent::MalformedRequest { peer, cause, header, suppressed } => {
            let header = header.as_deref();
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let hint = "the client's HTTP/2 stream was reset; correct the request in the client";
            warn!(target: PROCESS, %peer, why = cause, header, suppressed, hint, "malformed request");
        }
        LogEvent::PortUnavailable { port, reason } => {
            let hint =
                "stop the program that uses the port, and give all nodes the same proxy.ports";
            warn!(target: PROCESS, port, reason, hint, "cannot listen on a public port");
        }
        LogEvent::RevocationsNearlyFull { count, limit } => {
            let hint = "revocations fail at the limit; use pico revoke remove for those whose tokens \
            have expired";
            warn!(target: PROCESS, count, limit, hint, "the revocation list is nearly full");
        }
        LogEvent::ClockSkew { node, seconds, reference } => {
            let reference = reference.as_deref().unwrap_or("most nodes");
            let hint =
                "tokens and certificates depend on the time; synchronize the clocks with NTP";
            warn!(target: CLUSTER, node, seconds_ahead = seconds, reference, hint, "clock skew");
        }
        LogEvent::RulesMissing { why } => {
            warn!(target: CLUSTER, why, "waiting for the cluster's rules");
        }
        LogEvent::ClockSkewEnded { node } => {
            info!(target: CLUSTER, node, "clock skew ended");
        }
        LogEvent::AgentStateChanged { endpoint, upstream, state } => {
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
        }
        LogEvent::TokenEnded { endpoint, peer, subject, revoked } => {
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
        }
        LogEvent::HistoryFull { endpoint, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let hint = "the subject with the most history loses its oldest offline endpoints";
            warn!(target: PROCESS, %endpoint, suppressed, hint, "the history is full");
        }
        LogEvent::WebhookAbandoned { endpoint, id } => {
            let hint = "the event is not retried any more; check webhook.url and its server";
            warn!(target: PROCESS, %endpoint, id, hint, "webhook abandoned");
        }
        LogEvent::AwaitingAgents { endpoints, examples } => {
            info!(
                target: PROCESS, endpoints, examples = format_endpoints(examples),
                "waiting for agents to move"
            );
        }
        LogEvent::AgentsMoved { endpoints } => {
            info!(target: PROCESS, endpoints, "agents moved");
        }
        LogEvent::AgentsStranded { endpoints, examples, cause } => {
            log_unmigrated_endpoints(*endpoints, &format_endpoints(examples), *cause);
        }
        LogEvent::UpstreamEjected { endpoint, upstream, cause } => {
            warn!(
                target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, cause = cause.name(),
                "upstream ejected"
            );
        }
        LogEvent::UpstreamRestored { endpoint, upstream } => {
            info!(target: UPSTREAM, endpoint = %endpoint_name(endpoint), upstream, "upstream restored");
        }
        LogEvent::SilenceChanged { endpoint, upstream, is_silent } => {
            log_silence(endpoint.as_ref(), upstream, *is_silent);
        }
        LogEvent::LookupFailed { host, fault } => {
            let hint = "the agent keeps using the last known addresses, and retries the lookup";
            warn!(target: PROCESS, host, %fault, hint, "DNS lookup failed");
        }
        LogEvent::TunnelStalled { endpoint, node } => {
            info!(
                target: TUNNEL, endpoint = %endpoint_name(endpoint), node,
                "tunnel stalled"
            );
        }
        LogEvent::ConnectionChanged { endpoint, client, change } => {
            if *change == ConnectionChange::Suspended {
                info!(target: TUNNEL, %endpoint, %client, "connection suspended");
            } else if *change == ConnectionChange::Resumed {
                info!(target: TUNNEL, %endpoint, %client, "connection resumed");
            } else {
                let hint = "the client has exited, or was unreachable for service.resume-for";
                info!(target: TUNNEL, %endpoint, %client, hint, "connection expired");
            }
        }
        LogEvent::AccessChanged { endpoint, service, access } => {
            if access.outranked {
                let hint = "a protected agent, or another machine, serves the endpoint";
                warn!(target: TUNNEL, %endpoint, service, hint, "listener outranked");
            } else if access.shared
                && access.restrictions.iter().any(|restriction| restriction.is_credential())
            {
                let hint = "another agent serves the endpoint; make sure that it is also protected";
                warn!(target: TUNNEL, %endpoint, service, hint, "endpoint shared");
            }
        }
        LogEvent::LinkExpired { endpoint, service } => {
            let hint = "restart the agent for a new link, or raise service.access.link-lifetime";
            warn!(target: TUNNEL, %endpoint, service, hint, "private link expired");
        }
        LogEvent::VisitorRefused { endpoint, service } => {
            let hint = "the endpoint is not published; make it public, or add a protection";
            warn!(target: TUNNEL, %endpoint, service, hint, "the server refused a visitor");
        }
        LogEvent::ServiceHealthy { endpoint, service, first: true } => {
            info!(target: PROCESS, %endpoint, service, "service healthy");
        }
        LogEvent::ServiceHealthy { endpoint, service, .. } => {
            // Log a recovery at the level of the failure, so that a log that has one has both.
            warn!(target: PROCESS, %endpoint, service, "service healthy again");
        }
        LogEvent::ServiceMismatch { endpoint, service, mismatch, role, is_public } => {
            // The agent's status output includes this event.
            let code = mismatch.name();
            let hint = super::mismatch::advice(*mismatch, service, *role, *is_public);
            warn!(target: SERVICE, %endpoint, service, code, hint, "service mismatch");
        }
        LogEvent::HealthCheckStopped { endpoint, service } => {
            let hint = "MySQL and OpenSSH block hosts that connect without logging in; expose \
            them with a TCP listener and, except on Linux, set its health-check to off";
            warn!(target: PROCESS, %endpoint, service, hint, "health check stopped");
        }
        LogEvent::ServiceUnhealthy { endpoint, service, failure } => {
            let reason = if let HealthFailure::Connection(fault) = failure {
                super::outage::describe_service_error(service, *fault)
            } else {
                failure.to_string()
            };
            warn!(target: PROCESS, %endpoint, service, %reason, "service unhealthy");
        }

        LogEvent::ShortcutOpened { shortcut, is_agent } => {
            shortcut_changed(shortcut, None, *is_agent);
        }
        LogEvent::ShortcutClosed { shortcut, reason, is_agent } => {
            shortcut_changed(shortcut, Some(*reason), *is_agent);
        }
        LogEvent::LimitReached { limit, endpoint, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let endpoint = endpoint.as_ref().map(EndpointId::as_str);
            warn!(
                target: PROCESS,
                limit = limit.key(), endpoint, why = limit.effect(), suppressed,
                hint = limit.remedy(), "limit reached"
            );
        }
        LogEvent::ForwardedRequestFailed { id, endpoint, peer, status, reason, tunnel } => {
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
        LogEvent::ProcessPaused { duration } => {
            let hint = "the usual causes are a suspended VM or container, swapping, a lack of CPU \
                time and a stopped process; timeouts and lost connections now result from the pause";
            warn!(target: PROCESS, seconds = duration.as_secs(), hint, "the process was paused");
        }
        LogEvent::StorageStalled => {
            let hint = "changes time out until the write ends; check the disk of state-dir";
            warn!(target: PROCESS, hint, "saving the state hangs");
        }
        LogEvent::SuspendedAgentRefused { endpoint, peer, suppressed } => {
            let suppressed = Some(*suppressed).filter(|count| *count > 0);
            let code = "tenant_suspended";
            let reason = "the endpoint's tenant is suspended";
            warn!(
                target: UPSTREAM,
                port = "upstream", %endpoint, %peer, code, reason, suppressed, "refused"
            );
        }
        LogEvent::UsageFull => {
            let hint = "delete unused tenants; new usage is lost if this node stops before then";
            warn!(target: PROCESS, hint, "usage storage is full");
        }
        LogEvent::AudiencesChanged { changes, total, is_major } => {
            let changes = changes.join("; ");
            if *is_major {
                warn!(target: PROCESS, changes, total, "the endpoints file has changed access");
            } else {
                info!(target: PROCESS, changes, total, "the endpoints file has changed access");
            }
        }
        LogEvent::UntrustedProxy { endpoint, proxy } => {
            let hint = "all of its clients pass; add it to proxy.trusted-proxies";
            warn!(
                target: PROCESS, %endpoint, %proxy, hint, "an allowlist admits an untrusted proxy"
            );
        }
        LogEvent::EndpointClosed { endpoint, is_undeclared } => {
            let hint = if *is_undeclared {
                "it is neither public nor protected; start the agent with --public or a \
                 protection, or set a rule with access: public or a protection"
            } else {
                &format!("pico explain {endpoint} shows the cause")
            };
            warn!(target: PROCESS, %endpoint, hint, "endpoint closed");
        }
        LogEvent::OutdatedNodeRefused { node, addr } => {
            let hint = "upgrade that node; a rolling upgrade must first reach 0.1.6 on all nodes";
            error!(target: CLUSTER, %node, %addr, hint, "refused a node older than 0.1.6");
        }
        // Only the agent's status output shows these events.
        LogEvent::LinkChanged { .. } | LogEvent::ServiceReachable { .. } => {}
    }
}

pub(super) const REQUEST: &str = Part::Request.name();
pub(super) const UPSTREAM: &str = Part::Upstream.name();
pub(super) const CLUSTER: &str = Part::Cluster.name();
pub(super) const TUNNEL: &str = Part::Tunnel.name();
const SERVICE: &str = Part::Service.name();
pub(super) const PROCESS: &str = Part::Process.name();
