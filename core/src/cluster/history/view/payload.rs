//! The request body of the webhook.

use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::history::Participants;
use crate::cluster::history::entry::Kind;
use crate::cluster::history::log::Log;
use crate::cluster::history::nodes::Nodes;
use crate::cluster::history::notification::Notification;
use crate::cluster::history::{Cause, Millis};
use crate::routing::EndpointId;
use serde::Serialize;

#[derive(Serialize)]
struct Body<'a> {
    id: &'a str,
    r#type: &'static str,
    timestamp: String,
    text: String,
    data: Data<'a>,
}

#[derive(Serialize)]
struct Data<'a> {
    endpoint: &'a str,
    offline_since_ms: Millis,
    online_since_ms: Option<Millis>,
    reason: Cause,
    message: &'static str,
    #[serde(flatten)]
    who: Participants,
}

/// Returns the JSON body of the event that `notice` stands for.
pub(in crate::cluster::history) fn webhook_body(
    id: &str,
    endpoint: &EndpointId,
    notice: &Notification,
    log: &Log,
    nodes: &Nodes,
) -> String {
    let at = notice.recovered_at.unwrap_or(notice.offline_since);
    let tunnels = log.entries.iter().filter(|entry| entry.kind == Kind::Tunnel);
    let nearest = tunnels.min_by_key(|entry| match (notice.recovered_at, nodes.end_of(entry)) {
        (Some(_), _) => entry.last_started_at.abs_diff(at),
        (None, end) => end.map_or(Millis::MAX, |(end, _)| end.abs_diff(at)),
    });
    let (year, month, day) = UnixTime::from_unix(at / 1_000).date();
    let hour = at / 3_600_000 % 24;
    let minute = at / 60_000 % 60;
    let second = at / 1_000 % 60;
    let body = Body {
        id,
        r#type: if notice.recovered_at.is_some() { "endpoint.online" } else { "endpoint.offline" },
        timestamp: format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"),
        text: describe_event(endpoint, notice),
        data: Data {
            endpoint: endpoint.as_str(),
            offline_since_ms: notice.offline_since,
            online_since_ms: notice.recovered_at,
            reason: notice.cause,
            message: notice.cause.message(),
            who: nearest.map(|entry| Participants::from_entry(entry, nodes)).unwrap_or_default(),
        },
    };
    serde_json::to_string(&body).expect("the body has only string keys")
}

/// Returns the body for a chat that rejects fields other than `text`.
pub(in crate::cluster::history) fn webhook_text_body(
    endpoint: &EndpointId,
    notice: &Notification,
) -> String {
    format!("{{\"text\":{}}}", serde_json::Value::String(describe_event(endpoint, notice)))
}

/// Describes an event in one sentence. Chats interpret markup and mentions, so the sentence has no
/// text from the agent except the endpoint ID, whose characters are inert between backticks.
fn describe_event(endpoint: &EndpointId, notice: &Notification) -> String {
    if notice.recovered_at.is_some() {
        format!("Endpoint `{endpoint}` is online again.")
    } else {
        format!("Endpoint `{endpoint}` is offline: {}.", notice.cause.message())
    }
}
