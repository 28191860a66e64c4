//! The cumulative counters behind the metrics by endpoint.

use super::{Counts, STEP_SECONDS};
use crate::basics::prelude::*;
use crate::routing::RouteKey;

/// The counters of the endpoints that have a label of their own, and the sum for all others.
///
/// An endpoint keeps its label until it has been idle for an hour. Labels that followed a ranking
/// would create new time series at every change of rank.
#[derive(Debug, Default)]
pub(super) struct LabeledCounters {
    /// The maximum number of labels. 0 disables the metrics.
    pub(super) limit: usize,
    /// The last active step and the counters of each labeled endpoint.
    endpoints: BTreeMap<RouteKey, (u64, Box<Counts>)>,
    unlabeled: Box<Counts>,
}

impl LabeledCounters {
    pub(super) fn add(&mut self, endpoint: &RouteKey, step: u64, counts: &Counts) {
        if self.endpoints.len() < self.limit || self.endpoints.contains_key(endpoint) {
            let (active, sum) = self.endpoints.entry(endpoint.clone()).or_default();
            *active = step;
            sum.add(counts);
        } else if self.limit > 0 {
            self.unlabeled.add(counts);
        }
    }

    /// Releases the labels of the endpoints that are idle at the step `now`.
    pub(super) fn expire(&mut self, now: u64) {
        self.endpoints.retain(|_, (active, _)| *active + IDLE_STEPS > now);
    }

    /// Returns the counters by endpoint. `None` stands for the endpoints without a label.
    pub(super) fn snapshot(&self) -> Vec<(Option<RouteKey>, Counts)> {
        let own = self.endpoints.iter().map(|(id, (_, counts))| (Some(id.clone()), &**counts));
        let others = (self.limit > 0).then_some((None, &*self.unlabeled));
        own.chain(others).map(|(id, counts)| (id, counts.clone())).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }
}

const IDLE_STEPS: u64 = 3_600 / STEP_SECONDS;
