//! The JSON objects of the inspector's API.

use super::body::DecodedBody;
use super::curl;
use super::filter::Filter;
use super::mask::Mask;
use super::reply::serialized_len;
use super::store::{Entry, Store};
use pico_core::Instant;
use pico_core::head::Fields;
use pico_core::internal::agent::unix_socket_path;
use pico_io::sys::shell::Shell;
use serde_json::{Value, json};

/// Lists the newest requests that match `filter`.
pub(super) fn list_requests(store: &Store, filter: &Filter, started_ms: u64) -> Value {
    let mut matching = store.newest_first().filter(|entry| filter.matches(entry));
    let mut requests = Vec::new();
    let mut len = 0;
    while requests.len() < filter.limit
        && len < LIST_BYTES_MAX
        && let Some(entry) = matching.next()
    {
        let request = summary(entry, &mut Mask::new(filter.reveal_secrets));
        len += serialized_len(&request);
        requests.push(request);
    }
    json!({
        "requests": requests,
        "more": matching.next().is_some(),
        "search_complete": filter.search.as_ref().map(|search| !search.is_exhausted()),
        "total": store.newest_first().len(),
        "bytes": store.memory_usage(),
        "missed": store.uncaptured_count(),
        "discarded": store.discarded_count(),
        "version": store.version(),
        "started_ms": started_ms,
    })
}

/// Describes a request with its headers and bodies.
pub(super) fn detail(entry: &Entry, reveal: bool) -> Value {
    let mut mask = Mask::new(reveal);
    let mut value = detail_without_response(entry, &mut mask);
    value["curl_warnings"] = curl::warnings(entry, mask.len() > 0).into();
    value["response"] = Value::from(entry.response().map(|head| {
        let body = &entry.progress.response;
        json!({
            "reason": to_string_lossy(head.phrase()),
            "headers": header_pairs(Some(&head.fields), &mut mask),
            "body": DecodedBody::of_response(entry, &head.fields).to_json(&mut mask),
            "trailers": header_pairs(body.trailers.as_ref(), &mut mask),
        })
    }));
    value["not_replayable"] = entry.not_replayable_reason().into();
    value["curl"] = curl::command(entry, &mut mask, Shell::Posix).into();
    if cfg!(windows) {
        value["curl_powershell"] = curl::command(entry, &mut mask, Shell::PowerShell).into();
    }
    value["masked"] = mask.len().into();
    value
}

/// Describes a request without its response. The placeholders in the result depend only on the
/// request, so an edit that contains them can be resolved later.
pub(super) fn detail_without_response(entry: &Entry, mask: &mut Mask) -> Value {
    let mut value = summary(entry, mask);
    value["request"] = json!({
        "headers": header_pairs(Some(&entry.start.head.fields), mask),
        "body": DecodedBody::of_request(entry).to_json(mask),
        "trailers": header_pairs(entry.progress.request.trailers.as_ref(), mask),
    });
    value
}

fn summary(entry: &Entry, mask: &mut Mask) -> Value {
    let Entry { start, progress, .. } = entry;
    let micros = |at: Instant| micros_since(start.time, at);
    let error = progress.end.as_ref().and_then(|end| {
        let reason = end.reason?;
        let needs_login = reason == pico_core::Reason::Unauthenticated;
        let message =
            if needs_login { "password or login required".into() } else { reason.to_string() };
        Some(json!({ "code": reason.codes().code, "message": message, "detail": end.detail }))
    });
    let last_fields =
        [progress.response.trailers.as_ref(), entry.response().map(|head| &head.fields)];
    let grpc_status =
        last_fields.into_iter().flatten().find_map(|fields| fields.get("grpc-status"));
    json!({
        "id": entry.id,
        "version": entry.version,
        "time_ms": entry.arrived_unix_ms,
        "endpoint": start.endpoint.as_str(),
        "service": start.origin.as_ref().filter(|_| unix_socket_path(&start.service).is_none()).unwrap_or(&start.service),
        "client": start.client.map(|ip| ip.to_string()),
        "user": start.user,
        "request_id": start.head.fields.get("x-request-id").map(to_string_lossy),
        "replay_of": start.replay.map(|ids| ids.original),
        "http": if start.http2 { 2 } else { 1 },
        "method": start.head.method.as_str(),
        "target": to_string_lossy(&mask.mask_url(start.head.target())),
        "status": entry.response().map(|head| head.status.as_u16()),
        "grpc_status": grpc_status.and_then(|status| to_string_lossy(status).parse::<u8>().ok()),
        "error": error,
        "bytes_in": progress.request.forwarded_bytes,
        "bytes_out": progress.response.forwarded_bytes,
        "request_us": progress.request.ended_at.map(micros),
        "response_us": progress.response_head.as_ref().map(|(at, _)| micros(*at)),
        "took_us": progress.end.as_ref().map(|end| micros(end.time)),
    })
}

/// Lists headers or trailers as pairs of name and value.
fn header_pairs(fields: Option<&Fields>, mask: &mut Mask) -> Value {
    let all = fields.into_iter().flat_map(Fields::iter);
    all.map(|(name, value)| {
        json!([to_string_lossy(name), to_string_lossy(&mask.mask_header(name, value))])
    })
    .collect()
}

pub(super) fn micros_since(start: Instant, time: Instant) -> u64 {
    u64::try_from(time.since(start).as_micros()).unwrap_or(u64::MAX)
}

/// Converts bytes to a string, replacing invalid UTF-8.
pub(super) fn to_string_lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The size in bytes at which a list ends, even if it has fewer requests than its limit.
const LIST_BYTES_MAX: usize = 4 * 1024 * 1024;
