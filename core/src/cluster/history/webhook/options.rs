//! The settings that select and format the webhook's events.

use crate::access::auth::EndpointPattern;
use crate::basics::prelude::*;
use crate::cluster::history::entry::Kind;
use crate::cluster::history::log::Log;
use crate::cluster::history::{Cause, Millis};
use crate::routing::EndpointId;

/// The settings of the webhook.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct WebhookOptions {
    /// How long a change must last before it is reported.
    pub delay: Duration,
    /// The endpoints to report. An empty list selects all endpoints.
    pub endpoints: Vec<EndpointPattern>,
    /// The exceptions from `endpoints`.
    pub ignored_endpoints: Vec<EndpointPattern>,
    /// The reasons of outages that are not reported.
    pub ignored_reasons: Vec<Cause>,
    /// Whether the body has only the `text` field.
    pub is_text_only: bool,
}

impl WebhookOptions {
    /// Returns the reason to report for an outage. A later refusal replaces an ignored reason, so
    /// that ignoring shutdowns does not hide an agent that cannot reconnect after a restart.
    pub(super) fn reason_to_report(&self, log: &Log, since: Millis, cause: Cause) -> Cause {
        let refusals = log
            .entries
            .iter()
            .filter(|entry| entry.kind == Kind::Refused && entry.last_started_at >= since);
        let latest =
            refusals.max_by_key(|entry| entry.last_started_at).and_then(|entry| entry.cause);
        latest.filter(|_| self.ignored_reasons.contains(&cause)).unwrap_or(cause)
    }

    /// Returns whether an outage passes the filters.
    pub(super) fn should_report(&self, endpoint: &EndpointId, cause: Cause) -> bool {
        let is_in =
            |patterns: &[EndpointPattern]| patterns.iter().any(|pattern| pattern.fits(endpoint));
        (self.endpoints.is_empty() || is_in(&self.endpoints))
            && !is_in(&self.ignored_endpoints)
            && !self.ignored_reasons.contains(&cause)
    }
}
