//! The lines and events that list the path routes of listeners.

use super::{json, service_url};
use pico_core::agent::{ListenerOptions, RouteOptions};
use serde_json::json;

/// Formats one line for each route. The lines name the endpoint if the agent has `many` listeners.
pub(super) fn lines(listener: &ListenerOptions, many: bool) -> impl Iterator<Item = String> {
    let endpoint = if many { format!("{}  ", listener.endpoint) } else { String::new() };
    listener.routes.iter().map(move |RouteOptions { prefix, strip_prefix, backend, .. }| {
        let note = if *strip_prefix { "  (without the prefix)" } else { "" };
        format!("Route      {endpoint}{prefix}  ->  {}{note}", service_url(&backend.name()))
    })
}

/// Formats the routes for the status block, which has space for only a few.
pub(super) fn panel_lines(listeners: &[ListenerOptions]) -> Vec<String> {
    let mut all = listeners.iter().flat_map(|listener| lines(listener, listeners.len() > 1));
    let mut shown: Vec<_> = all.by_ref().take(PANEL_ROWS_MAX).collect();
    let hidden = all.count();
    shown.extend((hidden > 0).then(|| format!("           and {hidden} more")));
    shown
}

/// Formats one `route` event for each route.
pub(super) fn json_events(listener: &ListenerOptions) -> impl Iterator<Item = String> {
    listener.routes.iter().map(|RouteOptions { prefix, strip_prefix, backend, .. }| {
        json::with_timestamp(json!({
            "event": "route",
            "endpoint": listener.endpoint.as_str(),
            "path": prefix.as_str(),
            "service": service_url(&backend.name()),
            "strip_prefix": *strip_prefix || backend.in_process.is_some(),
        }))
    })
}

const PANEL_ROWS_MAX: usize = 6;
