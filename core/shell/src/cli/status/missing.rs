//! The warning about nodes whose data is missing from a cluster-wide result.

use crate::log;
use serde_json::Value;

/// Returns a line that names the nodes in the `missing` field of a response, if there are any.
pub(crate) fn warning(response: &Value) -> Option<String> {
    let describe = |entry: &Value| {
        let reason = match entry["reason"].as_str().unwrap_or_default() {
            "timeout" => "timed out",
            "unsupported" => "version too old",
            "partial" => "a worker did not reply",
            other => other,
        };
        format!("{} ({reason})", entry["node"].as_str().unwrap_or_default())
    };
    let nodes: Vec<String> = response["missing"].as_array()?.iter().map(describe).collect();
    let line = format!("incomplete result: data is missing from {}", nodes.join(", "));
    (!nodes.is_empty()).then(|| log::escape(&line).into_owned())
}
