//! The warning about nodes whose data is missing from a cluster-wide result.

use pico_core::internal::api::{MissingNode, MissingReason};
use pico_io::log;

/// Returns a line that names the `missing` nodes of a response, if there are any.
pub(super) fn warning(missing: &[MissingNode]) -> Option<String> {
    let describe = |MissingNode { node, reason }: &MissingNode| {
        let reason = match reason {
            MissingReason::Dead => "dead",
            MissingReason::Unreachable => "unreachable",
            MissingReason::Timeout => "timed out",
            MissingReason::Unsupported => "version too old",
            MissingReason::Overloaded => "overloaded",
            MissingReason::Failed => "failed",
            MissingReason::Partial => "a worker did not reply",
            MissingReason::Other(reason) => reason,
        };
        format!("{node} ({reason})")
    };
    let nodes: Vec<String> = missing.iter().map(describe).collect();
    let line = format!("incomplete result: data is missing from {}", nodes.join(", "));
    (!nodes.is_empty()).then(|| log::escape(&line).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::internal::api::{Envelope, history};

    #[test]
    fn a_response_of_another_version_is_readable() {
        let json = r#"{
            "missing": [{"node": "a", "reason": "timeout"}, {"node": "b", "reason": "asleep"}],
            "timeline": [{"state": "dormant", "reason": "eclipse"}],
            "items": [{"reason": "eclipse", "color": "red"}],
            "tenant": "acme"
        }"#;
        let found: Envelope<history::Endpoint> = serde_json::from_str(json).unwrap();
        assert!(warning(&found.missing).unwrap().ends_with("a (timed out), b (asleep)"));
        assert_eq!(found.fields.page.items[0].reason.as_deref(), Some("eclipse"));
        assert_eq!(found.fields.timeline[0].state, history::State::Unknown);
    }
}
