//! JSON output, with one object per event.

use super::{
    DisplayedListener, describe_outage, describe_rejection, millis, service_url,
    unformatted_log_events,
};
use pico_core::log_event::{ListenerAccess, Restriction};
use pico_core::log_event::{LogEvent, Request};
use pico_io::log::outage::micros;
use pico_io::run::agent_reload::Change;
use pico_io::sys::clock::Clock;
use serde_json::{Value, json};

/// Formats the event for a listener that was added, changed or removed.
pub(super) fn listener_change_event(
    change: Change,
    DisplayedListener { endpoint, service }: &DisplayedListener,
) -> String {
    let event = match change {
        Change::Added => "endpoint",
        Change::Changed => "endpoint_changed",
        Change::Removed => "endpoint_removed",
    };
    with_timestamp(json!({ "event": event, "endpoint": endpoint, "service": service_url(service) }))
}

/// Formats the `profile` event, which names the profile that supplies the server.
pub(super) fn profile_event(name: &str, url: &str) -> String {
    with_timestamp(json!({ "event": "profile", "profile": name, "url": url }))
}

/// Formats the `proxy` event, which names the HTTP proxy that the agent connects through.
pub(super) fn proxy_event(proxy: &str, from: &str) -> String {
    with_timestamp(json!({ "event": "proxy", "proxy": proxy, "from": from }))
}

/// Formats the `inspector` event, which announces the URL of the request inspector.
pub(super) fn inspector_event(url: &str) -> String {
    with_timestamp(json!({ "event": "inspector", "url": url }))
}

/// Formats the `access` event, which describes who can reach a listener.
pub(super) fn access_event(endpoint: &str, service: &str, access: &ListenerAccess) -> String {
    let ListenerAccess {
        restrictions,
        complete,
        shared,
        outranked,
        takes_over,
        public_paths,
        protected_paths,
        colleagues,
        ..
    } = access;
    let is_public = !outranked
        && restrictions
            .iter()
            .all(|kind| matches!(kind, Restriction::Requests | Restriction::Denylist));
    let fields = json!({
        "clients": if is_public { "anyone" } else { "restricted" },
        "restrictions": restrictions.iter().map(|restriction| restriction.name()).collect::<Vec<_>>(),
        "public_paths": public_paths,
        "protected_paths": protected_paths,
        "colleagues": colleagues,
        "complete": complete,
        "shared": shared,
        "standby": outranked,
        "takes_over": takes_over,
        "role": if access.role.standby { "standby" } else { "primary" },
        "sticky": access.role.sticky,
    });
    with_timestamp(listener_event("access", endpoint, service, fields))
}

/// Formats the `hint` event, which names a setting that does not suit a service.
pub(super) fn hint_event(endpoint: &str, service: &str, code: &str, hint: &str) -> String {
    with_timestamp(listener_event("hint", endpoint, service, json!({ "code": code, "hint": hint })))
}

/// Formats the `link` event, which announces a private link that `expires` at this Unix time.
pub(super) fn link_event(endpoint: &str, service: &str, url: &str, expires: u64) -> String {
    let fields = json!({ "url": url, "expires_ms": expires.saturating_mul(1000) });
    with_timestamp(listener_event("link", endpoint, service, fields))
}

/// Formats the `link_expired` event.
pub(super) fn link_expired_event(endpoint: &str, service: &str) -> String {
    with_timestamp(listener_event("link_expired", endpoint, service, json!({})))
}

/// Formats the `paused` or `resumed` event.
pub(super) fn pause_event(paused: bool) -> String {
    with_timestamp(json!({ "event": if paused { "paused" } else { "resumed" } }))
}

/// Formats an event, or returns `None` if the agent does not display it.
pub(super) fn format_log_event(event: &LogEvent) -> Option<String> {
    Some(with_timestamp(match event {
        LogEvent::Request(request) => self::request_event(request),
        LogEvent::Online { endpoint, service, node, rtt } => {
            let fields = json!({ "node": node, "rtt_us": micros(*rtt) });
            listener_event("online", endpoint, service, fields)
        }
        LogEvent::Moving { endpoint, service, node } => {
            listener_event("moving", endpoint, service, json!({ "node": node }))
        }
        LogEvent::Offline { endpoint, service, server, why, retry } => {
            let why = describe_outage(*why, endpoint);
            let retry = millis(*retry);
            let fields = json!({ "server": server, "why": why, "retry_ms": retry });
            listener_event("offline", endpoint, service, fields)
        }
        LogEvent::TunnelUp { endpoint, service, node, rtt } => {
            let fields = json!({ "node": node, "rtt_us": micros(*rtt) });
            listener_event("tunnel_up", endpoint, service, fields)
        }
        LogEvent::TunnelDown { endpoint, service, node, server, why, retry } => {
            let why = describe_outage(*why, endpoint);
            let retry = millis(*retry);
            let fields = json!({ "node": node, "server": server, "why": why, "retry_ms": retry });
            listener_event("tunnel_down", endpoint, service, fields)
        }
        LogEvent::PublicUrls { endpoint, service, urls } => {
            listener_event("public", endpoint, service, json!({ "urls": urls }))
        }
        LogEvent::Rejected { endpoint, service, status, code } => {
            let why = describe_rejection(*status, code, endpoint);
            let fields = json!({ "status": status, "code": code, "why": why });
            listener_event("refused", endpoint, service, fields)
        }
        LogEvent::ServiceUnreachable { endpoint, service, fault } => {
            let fields =
                json!({ "why": pico_io::log::outage::describe_service_error(service, *fault) });
            listener_event("service_unreachable", endpoint, service, fields)
        }
        LogEvent::BadResponse { endpoint, service, defect } => {
            listener_event("bad_response", endpoint, service, json!({ "why": defect.to_string() }))
        }
        LogEvent::Draining { calls } => json!({ "event": "stopping", "requests": calls }),
        LogEvent::Drained { cut } => json!({ "event": "stopped", "cut": cut }),
        unformatted_log_events!() => return None,
    }))
}

/// Completes an event with its name and the listener that it concerns.
fn listener_event(event: &str, endpoint: &str, service: &str, mut fields: Value) -> Value {
    fields["event"] = event.into();
    fields["endpoint"] = endpoint.into();
    fields["service"] = service_url(service).into();
    fields
}

/// Builds the `request` event, or the `connection` event for a TCP connection.
pub(super) fn request_event(request: &Request) -> Value {
    let Request { id, endpoint, method, path, status, reason, refused_by, http2, .. } = request;
    let refused_key = refused_by.as_ref().and_then(|refuser| refuser.key);
    let refused_by = refused_by.as_ref().map(|refuser| &refuser.name);
    let Request { bytes_in, bytes_out, took, .. } = request;
    let mut event = json!({
        "event": if super::is_tcp_or_udp(request) { "connection" } else { "request" },
        "request_id": id,
        "endpoint": endpoint,
        "code": reason.map(|reason| reason.codes().code),
        "refused_by": refused_by,
        "refused_key": refused_key,
        "bytes_in": bytes_in,
        "bytes_out": bytes_out,
        "took_us": micros(*took),
    });
    if super::is_tcp_or_udp(request) {
        event["client"] = json!(path);
        if super::is_udp(request) {
            event["event"] = json!("flow");
        }
        return event;
    }
    event["method"] = json!(method);
    event["path"] = json!(path);
    event["http"] = json!(if *http2 { 2 } else { 1 });
    event["status"] = json!(status);
    event["client"] = json!(request.client);
    if let Some(user) = &request.subject {
        event["user"] = user.as_str().into();
    }
    event
}

/// Adds the current time to an event and serializes it.
pub(super) fn with_timestamp(mut event: Value) -> String {
    event["time_ms"] = Clock::milliseconds_since_1970().into();
    event.to_string()
}
