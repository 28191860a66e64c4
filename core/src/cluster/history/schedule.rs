//! A queue of endpoints, ordered by the time at which each is due.

use crate::basics::time::Instant;
use crate::routing::EndpointId;
use alloc::collections::{BTreeMap, BTreeSet};

/// At most one deadline for each endpoint.
#[derive(Default, Debug)]
pub(super) struct Schedule {
    by_endpoint: BTreeMap<EndpointId, Instant>,
    by_time: BTreeSet<(Instant, EndpointId)>,
}

impl Schedule {
    /// Makes `endpoint` due at `at`, unless it is already due earlier.
    pub(super) fn add(&mut self, endpoint: &EndpointId, at: Instant) {
        if self.by_endpoint.get(endpoint).is_none_or(|due| at < *due) {
            self.remove(endpoint);
            self.by_endpoint.insert(endpoint.clone(), at);
            self.by_time.insert((at, endpoint.clone()));
        }
    }

    pub(super) fn remove(&mut self, endpoint: &EndpointId) {
        if let Some((endpoint, at)) = self.by_endpoint.remove_entry(endpoint) {
            self.by_time.remove(&(at, endpoint));
        }
    }

    /// Removes and returns the first endpoint that is due at `now`.
    pub(super) fn pop(&mut self, now: Instant) -> Option<EndpointId> {
        let (_, endpoint) = self.by_time.first().filter(|(at, _)| *at <= now)?.clone();
        self.remove(&endpoint);
        Some(endpoint)
    }

    pub(super) fn contains(&self, endpoint: &EndpointId) -> bool {
        self.by_endpoint.contains_key(endpoint)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }
}
