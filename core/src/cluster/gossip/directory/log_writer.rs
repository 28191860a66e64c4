//! The writer's side of the directory: the log of this node's own endpoints.

use super::replica::Replica;
use super::ring::RingLimits;
use super::{Op, weight_of};
use crate::basics::map_ext::MapExt as _;
use crate::routing::EndpointId;
use alloc::collections::BTreeMap;
use core::ops::Range;

/// The log writer: this node's own log and its uncommitted changes.
///
/// [`set`](Self::set) records an endpoint's number of upstreams, and [`commit`](Self::commit)
/// appends an op for each weight that differs from the log. Changes that cancel out between two
/// commits produce no ops. The caller chooses how often to commit.
#[derive(Clone, Debug)]
pub struct LogWriter {
    log: Replica,
    /// The endpoint weights that changed since the last commit. Each differs from the endpoint's
    /// weight in the log.
    pending: BTreeMap<EndpointId, u8>,
}

impl LogWriter {
    /// Creates a writer with an empty log.
    pub fn new(limits: RingLimits) -> Self {
        Self { log: Replica::new(limits), pending: BTreeMap::new() }
    }

    /// Records the current number of upstreams that serve an endpoint.
    ///
    /// The writer keeps one pending entry for each endpoint whose weight differs from the log.
    pub fn set(&mut self, endpoint: &EndpointId, upstreams: u32) {
        let weight = weight_of(upstreams);
        self.pending.insert_or_remove(
            endpoint.clone(),
            (weight != self.log.get(endpoint)).then_some(weight),
        );
    }

    /// Appends the pending changes to the log, sorted by endpoint, and returns their sequence
    /// numbers. The new entries can be read from the [`log`](Self::log) until its retention limits
    /// evict them.
    pub fn commit(&mut self) -> Range<u64> {
        let first = self.log.head() + 1;
        let pending = core::mem::take(&mut self.pending);
        let ops = pending.into_iter().map(|(endpoint, weight)| Op { endpoint, weight });
        let applied = self.log.apply_with(first, ops, |_| {});
        applied.expect("the new ops start directly after the head");
        first..self.log.head() + 1
    }

    /// Returns the number of endpoints with an uncommitted weight.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns the committed log.
    pub fn log(&self) -> &Replica {
        &self.log
    }
}
