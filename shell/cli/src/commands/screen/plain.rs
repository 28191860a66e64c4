//! Plain text output, with one line per event.

use super::{
    AmbiguousListeners, DisplayedListener, describe_fault, describe_outage, describe_rejection,
    millis, service_url, unformatted_log_events,
};
use pico_core::Reason;
use pico_core::internal::agent::describe_unix_socket_fault;
use pico_core::log_event::{LogEvent, Request};
use pico_io::log::units::append_size;
use pico_io::run::agent_reload::Change;
use std::fmt::Write as _;

/// Formats the line that announces a listener.
pub(super) fn listener_line(listed: &DisplayedListener) -> String {
    format!("Endpoint   {}  ->  {}", listed.endpoint, service_url(&listed.service))
}

/// Formats the line for a listener that a reload has added, changed or removed.
pub(super) fn change_line(change: Change, listed: &DisplayedListener) -> String {
    let label = match change {
        Change::Added => "Added",
        Change::Changed => "Changed",
        Change::Removed => "Removed",
    };
    format!("{label:<11}{}  ->  {}", listed.endpoint, service_url(&listed.service))
}

/// Formats an event, or returns `None` if the agent does not display it.
pub(super) fn format_log_event(event: &LogEvent, shared: &AmbiguousListeners) -> Option<String> {
    Some(match event {
        LogEvent::Request(request) => {
            self::append_request(String::new(), request, shared.has_multiple)
        }
        LogEvent::Online { endpoint, service, node, rtt } => {
            let name = shared.display_name(endpoint, service);
            format!("Status     {name} online   node {node}   rtt {} ms", millis(*rtt))
        }
        LogEvent::Moving { endpoint, service, node } => {
            let name = shared.display_name(endpoint, service);
            format!("Status     {name} moving   replacing the tunnel to node {node}")
        }
        LogEvent::Offline { endpoint, service, server, why, retry } => {
            let name = shared.display_name(endpoint, service);
            let why = describe_outage(*why, endpoint);
            let retry = millis(*retry);
            format!("Status     {name} offline  {server}: {why}; next attempt in {retry} ms")
        }
        LogEvent::TunnelUp { endpoint, service, node, rtt } => {
            let name = shared.display_name(endpoint, service);
            let rtt = millis(*rtt);
            format!("Tunnel     {name} up       node {node}   rtt {rtt} ms")
        }
        LogEvent::TunnelDown { endpoint, service, node, server, why, retry } => {
            let name = shared.display_name(endpoint, service);
            let why = describe_outage(*why, endpoint);
            let retry = millis(*retry);
            let node = if node.is_empty() { String::new() } else { format!("node {node}   ") };
            format!("Tunnel     {name} down     {node}{server}: {why}; next attempt in {retry} ms")
        }
        LogEvent::PublicUrls { endpoint, service, urls } if urls.is_empty() => {
            format!(
                "URL        {} no longer has a public URL",
                shared.display_name(endpoint, service)
            )
        }
        LogEvent::PublicUrls { service, urls, .. } => format_public_urls(urls, service),
        LogEvent::Rejected { endpoint, service, status, code } => {
            let name = shared.display_name(endpoint, service);
            format!("Status     {name} refused  {}", describe_rejection(*status, code, endpoint))
        }
        LogEvent::ServiceUnreachable { endpoint, service, fault } => {
            let why = describe_unix_socket_fault(service, *fault)
                .map_or_else(|| describe_fault(*fault, "service"), String::from);
            format!("Service    {endpoint} -> {service}: {why}")
        }
        LogEvent::BadResponse { endpoint, service, defect } => {
            format!("Service    {endpoint} -> {service}: bad response: {defect}")
        }
        LogEvent::Draining { calls } => format!("Stopping   {calls} requests in flight"),
        LogEvent::Drained { cut } => format!("Stopped    {cut} requests aborted"),
        unformatted_log_events!() => return None,
    })
}

/// Formats a service's public URLs.
pub(super) fn format_public_urls(urls: &[String], service: &str) -> String {
    format!("URL        {}  ->  {}", urls.join(", "), service_url(service))
}

/// Appends a request to `line`, including its endpoint if the agent has `many` listeners.
pub(super) fn append_request(line: String, request: &Request, many: bool) -> String {
    append_client(append_failed_id(append_outcome(line, request, many), request), request)
}

/// Appends the address of an HTTP client. The line of a connection starts with its address.
pub(super) fn append_client(mut line: String, request: &Request) -> String {
    if let Some(client) = request.client.filter(|_| !super::is_tcp_or_udp(request)) {
        let _ = write!(line, "  client {client}");
    }
    line
}

/// Like [`append_request`], but never with the request ID.
///
/// This runs for every request, so it avoids `format!`, which takes five times as long.
pub(super) fn append_outcome(mut line: String, request: &Request, many: bool) -> String {
    let Request { endpoint, method, path, status, reason, bytes_out, took, http2, .. } = request;
    let mut digits = itoa::Buffer::new();
    if many {
        line.extend([endpoint, "  "]);
    }
    if super::is_tcp_or_udp(request) {
        return line + &connection_line(request);
    }
    line += method;
    line += &"       "[method.len().min(6)..];
    line += path;
    line += "  ";
    // Status 0 means that the request got no response.
    line += if *status == 0 { "-" } else { digits.format(*status) };
    line += "  ";
    line += digits.format(millis(*took));
    line += " ms  ";
    line = match reason {
        Some(reason) => append_refusing_key(line + &super::describe_failure(*reason), request),
        None => append_size(line, *bytes_out),
    };
    if *http2 {
        line += "  HTTP/2";
    }
    if let Some(user) = &request.subject {
        line.extend(["  user ", user]);
    }
    line
}

/// Appends the ID of a failed request, which the client's error response and the nodes' logs have
/// too.
pub(super) fn append_failed_id(mut line: String, request: &Request) -> String {
    if has_failed(request) {
        line.extend(["  id ", &*pico_io::log::escape(&request.id)]);
    }
    line
}

/// Returns whether a request with an ID has failed. A prompt for credentials is the normal start of
/// a login, and many TCP sessions end with a reset.
fn has_failed(request: &Request) -> bool {
    let is_failure = |reason| reason != Reason::Unauthenticated && request.status != 101;
    (request.status >= 500 || request.reason.is_some_and(is_failure)) && !request.id.is_empty()
}

/// Formats a finished TCP connection: its client, its duration, and the bytes in each direction.
pub(super) fn connection_line(request: &Request) -> String {
    let Request { path, reason, bytes_in, bytes_out, took, .. } = request;
    let kind = if super::is_udp(request) { "UDP" } else { "TCP" };
    let line = append_size(format!("{kind}    {path}  {} ms  in ", millis(*took)), *bytes_in);
    let mut line = append_size(line + "  out ", *bytes_out);
    if let Some(user) = &request.subject {
        line.extend(["  user ", user]);
    }
    match reason {
        None => line,
        Some(Reason::ServiceReset) if super::is_udp(request) => {
            line + "  the service's port is unreachable"
        }
        Some(Reason::Canceled) => line + "  reset by the client or the node",
        Some(Reason::NotFound) => line + "  reset on shutdown or because it was not resumed",
        Some(reason) => append_refusing_key(format!("{line}  {reason}"), request),
    }
}

fn append_refusing_key(mut line: String, request: &Request) -> String {
    if let Some(key) = super::refusing_key(request) {
        line.extend([" (", key.as_str(), ")"]);
    }
    line
}
