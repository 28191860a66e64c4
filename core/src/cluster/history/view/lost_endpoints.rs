//! The endpoints that went offline unintentionally. This view decodes no history.

use super::{View, Window};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, Millis};
use crate::routing::EndpointId;

/// An offline endpoint whose last agent did not shut down cleanly, or has since been refused.
pub(crate) struct LostEndpoint<'a> {
    pub(crate) endpoint: &'a EndpointId,
    pub(crate) offline_since: Millis,
    pub(crate) cause: Cause,
    /// Why the agent cannot reconnect, if that differs from `cause`.
    pub(crate) refusal: Option<Cause>,
    /// Identifies the token's subject or, without one, the agent's address.
    pub(crate) owner: u64,
    /// How far the history reaches back before the loss.
    pub(crate) history_duration: Millis,
}

impl View<'_> {
    /// Returns the offline endpoints that were lost or refused `within` this time, sorted by name.
    pub(crate) fn lost_endpoints(&self, now: Instant, within: Duration) -> Vec<LostEndpoint<'_>> {
        let (from, _) = self.query_period(now, Window { since: Some(within), ..Window::default() });
        let offline = self.summaries().filter(|(.., is_online)| !is_online);
        let losses = offline.filter_map(|(endpoint, summary, _)| {
            let (offline_since, cause) = summary.last_close_or_refusal(&self.nodes)?;
            if summary.is_test(offline_since) {
                return None;
            }
            let refused =
                summary.refusal_times().map(|(_, latest)| latest).filter(|at| *at >= offline_since);
            let refusal =
                refused.and(summary.last_refusal_cause()).filter(|refusal| *refusal != cause);
            let is_lost = cause != Cause::Shutdown || refusal.is_some();
            let loss = LostEndpoint {
                endpoint,
                offline_since,
                cause,
                refusal,
                owner: summary.owner,
                history_duration: offline_since.saturating_sub(summary.oldest_start),
            };
            (is_lost && refused.unwrap_or(offline_since) >= from).then_some(loss)
        });
        losses.collect()
    }

    /// Returns whether an endpoint is online or has a history.
    pub(crate) fn knows(&self, endpoint: &EndpointId) -> bool {
        self.store.online().contains(endpoint) || self.store.summary(endpoint).is_some()
    }

    /// Iterates over the names of the nodes' runs that ended without a shutdown `within` this time,
    /// each with the age of its last sign of life.
    pub(crate) fn crashed_nodes(
        &self,
        now: Instant,
        within: Duration,
    ) -> impl Iterator<Item = (&str, Duration)> {
        let (from, until) =
            self.query_period(now, Window { since: Some(within), ..Window::default() });
        self.nodes.stopped().filter_map(move |(instance, cause)| {
            let at = instance.last_seen.max(instance.started);
            let age = Duration::from_millis(until.saturating_sub(at));
            // A node with a wrong date can record a time far in the future, which would not age.
            let is_recent = at >= from && Duration::from_millis(at.saturating_sub(until)) <= within;
            (cause == Cause::NodeDied && is_recent).then_some((instance.name.as_str(), age))
        })
    }

    /// Returns whether the history lists a tunnel of an endpoint as open.
    pub(crate) fn has_open_tunnel(&self, endpoint: &EndpointId) -> bool {
        let found = self.store.summary(endpoint);
        found.is_some_and(|(_, summary)| summary.last_close_or_refusal(&self.nodes).is_none())
    }

    /// Returns whether the last agent of an offline endpoint has shut down cleanly, or may be doing
    /// so: its tunnel stays open after its route is removed. The end of a test always counts as clean.
    pub(crate) fn has_stopped_cleanly(&self, endpoint: &EndpointId) -> bool {
        let found =
            self.store.summary(endpoint).filter(|_| !self.store.online().contains(endpoint));
        found.is_some_and(|(_, summary)| {
            let end = summary.last_close_or_refusal(&self.nodes);
            end.is_none_or(|(at, cause)| cause == Cause::Shutdown || summary.is_test(at))
        })
    }
}
