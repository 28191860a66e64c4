//! The parts of request targets and headers that status queries use.

use super::{Format, Paging, Query};
use crate::head::{RequestHead, elements};
use crate::id::WorkerId;
use crate::routing::EndpointId;
use alloc::format;
use alloc::string::String;

/// Parses the `after` cursor of the tunnel list: endpoint, worker and connection number.
pub(in crate::server) fn tunnel_key(after: &str) -> Option<(EndpointId, WorkerId, u64)> {
    let (endpoint, rest) = after.split_once(':')?;
    let (worker, number) = rest.split_once(':')?;
    let endpoint = EndpointId::parse(endpoint.as_bytes()).ok()?;
    Some((endpoint, WorkerId(worker.parse().ok()?), number.parse().ok()?))
}

/// Returns the request target with which a node forwards `query` to another node.
pub(in crate::server) fn target(query: &Query) -> String {
    let listed = |name: &str, Paging { after, limit }: &Paging| {
        let after = after.as_ref().map(|after| format!("&after={after}")).unwrap_or_default();
        format!("{PREFIX}/status/{name}?limit={limit}{after}")
    };
    match query {
        // These queries are never forwarded: each node is scraped directly, and revocations spread
        // by gossip.
        Query::Metrics | Query::Revoke(_) => format!("{PREFIX}/metrics"),
        Query::Nodes(paging) => listed("nodes", paging),
        Query::Endpoints(paging) => listed("endpoints", paging),
        Query::Tunnels(paging) => listed("tunnels", paging),
        Query::Revocations(paging) => listed("revocations", paging),
        Query::Endpoint(endpoint) => format!("{PREFIX}/status/endpoints/{endpoint}"),
        Query::Gossip => format!("{PREFIX}/status/gossip"),
    }
}

/// Negotiates the metrics format from the `Accept` header (RFC 9110, section 12.5.1). The format is
/// Prometheus text unless the client explicitly accepts `OpenMetrics`.
pub(crate) fn format(head: &RequestHead) -> Format {
    let (mut open, mut text) = (0, 0);
    for element in head.fields.all("accept").flat_map(elements) {
        let element = core::str::from_utf8(element).unwrap_or_default();
        let mut parts = element.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let mut weight = 1_000;
        let mut ours = true;
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim() {
                "q" | "Q" => weight = thousandths(value.trim()),
                "version" => ours = value.trim().trim_matches('"') == "1.0.0",
                _ => {}
            }
        }
        match kind.as_str() {
            "application/openmetrics-text" if ours => open = weight.max(open),
            "text/plain" | "text/*" => text = weight.max(text),
            _ => {}
        }
    }
    if open > 0 && open >= text { Format::OpenMetrics } else { Format::Prometheus }
}

/// Returns the quality, in thousandths, with which the `Accept` header names a media type.
pub(in crate::server) fn quality(head: &RequestHead, media_type: &str) -> u32 {
    let weights = head.fields.all("accept").flat_map(elements).filter_map(|element| {
        let mut parts = core::str::from_utf8(element).ok()?.split(';').map(str::trim);
        parts.next().filter(|kind| kind.eq_ignore_ascii_case(media_type))?;
        let weight = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        Some(weight.map_or(1_000, thousandths))
    });
    weights.max().unwrap_or(0)
}

/// Parses a quality value (RFC 9110, section 12.4.2) into thousandths. An invalid value counts as
/// 0.
fn thousandths(text: &str) -> u32 {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = part.bytes().all(|b| b.is_ascii_digit()) && part.len() <= 3;
    let part = (0..3).fold(0, |sum, at| {
        let digit = part.as_bytes().get(at).map_or(0, |b| u32::from(b.wrapping_sub(b'0')));
        sum * 10 + if digits { digit } else { 0 }
    });
    match whole {
        "0" if digits => part,
        "1" => 1_000,
        _ => 0,
    }
}

/// The path prefix of the status API on the gossip port, where nodes query each other.
pub(in crate::server) const PREFIX: &str = "/pico/v1";
