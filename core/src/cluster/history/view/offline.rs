//! The endpoints that have a history and no tunnel.

use super::endpoint::refusal_items;
use super::lifetime::Lifetime;
use super::unattributed::FailureIndex;
use super::{Page, Participants, View, Window, api};
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, Millis};
use crate::routing::{EndpointId, Search};

/// Selects offline endpoints.
#[derive(Clone, Default, Debug)]
pub struct OfflineFilter {
    /// A part of the endpoint's ID or of one of its host names.
    pub search: Option<Search>,
    /// The reason of the disconnection or of the latest refusal.
    pub reason: Option<Cause>,
}

type Row = api::OfflineEndpoint<Cause>;

impl View<'_> {
    /// Returns the offline endpoints, starting with the one that went offline last.
    pub(crate) fn offline(
        &self,
        now: Instant,
        filter: &OfflineFilter,
        window: Window,
    ) -> Page<Option<Row>> {
        let (from, now) = self.query_period(now, window);
        let suspects = self.failure_index();
        let is_wanted = |row: &Row| {
            let refusal = row.last_refusal.as_ref();
            let has_reason =
                |reason| row.reason == reason || refusal.is_some_and(|r| r.reason == Some(reason));
            filter.reason.is_none_or(has_reason)
                && refusal.map_or(row.since_ms, |refusal| refusal.last_ms) >= from
        };
        let found = self.summaries().filter_map(|(id, summary, is_online)| {
            if is_online || !filter.search.as_ref().is_none_or(|search| search.matches_endpoint(id))
            {
                return None;
            }
            // Decode the history only if the summary is not enough to decide.
            let since =
                summary.offline_since(&self.nodes, now).filter(|at| !summary.is_test(*at))?;
            let may_be_recent = || {
                since >= from
                    || summary.refusal_times().is_some_and(|(_, latest)| latest >= from)
                    || suspects.may_relate_to(id, summary)
            };
            let is_found = (since >= from && filter.reason.is_none())
                || (may_be_recent()
                    && self.offline_row(now, id, &suspects).as_ref().is_some_and(is_wanted));
            is_found.then_some((since, id))
        });
        // Only the rows of one page are kept in memory.
        let page = Page::select(now, found.collect(), window, |(since, _)| *since);
        page.map(|(_, id)| self.offline_row(now, id, &suspects))
    }

    fn offline_row(&self, now: Millis, id: &EndpointId, suspects: &FailureIndex) -> Option<Row> {
        let log = self.store.get(id)?;
        let lifetime = Lifetime::from_log(&log, &self.nodes);
        let refusals = refusal_items(&log, &self.nodes);
        let (since_ms, reason, who) = if let Some(last) = lifetime.last_tunnel() {
            // The routes change before the record does.
            let (since, cause) = last.end.unwrap_or((now, Cause::Unknown));
            (since, cause, Participants::from_entry(last.entry, &self.nodes))
        } else {
            let first = refusals.iter().min_by_key(|item| item.at_ms)?;
            (first.at_ms, first.reason.unwrap_or(Cause::Unknown), first.who.clone())
        };
        let later = refusals.into_iter().chain(suspects.related_to(id, &lifetime));
        let later = later.filter(|item| item.last_ms >= since_ms);
        Some(Row {
            endpoint: id.as_str().into(),
            since_ms,
            reason,
            message: reason.dated_message().into(),
            hint: reason.hint().map(Into::into),
            who,
            was_online: lifetime.last_tunnel().is_some(),
            last_refusal: later.max_by_key(|item| (item.source == "node", item.last_ms)),
        })
    }
}
