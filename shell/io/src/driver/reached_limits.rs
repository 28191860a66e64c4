//! The limits that have refused or dropped something in a driver during one turn.

use pico_core::host::{Fault, Notice};
use pico_core::internal::ResourceLimit;
use pico_core::routing::EndpointId;
use std::collections::BTreeSet;

/// The limits that the host has yet to learn of. Each counts once per turn and endpoint, so that a
/// flood of dropped datagrams does not become a flood of notices.
#[derive(Default, Debug)]
pub(super) struct ReachedLimits(BTreeSet<(ResourceLimit, Option<EndpointId>)>);

impl ReachedLimits {
    pub(super) fn add(&mut self, limit: ResourceLimit, endpoint: Option<&EndpointId>) {
        self.0.insert((limit, endpoint.cloned()));
    }

    /// Adds the limit on file descriptors if it has caused `fault`.
    pub(super) fn add_fault(&mut self, fault: Fault) {
        if fault == Fault::Exhausted {
            self.add(ResourceLimit::Descriptors, None);
        }
    }

    /// Removes a limit, and returns its notice for the host.
    pub(super) fn pop(&mut self) -> Option<Notice> {
        let (limit, endpoint) = self.0.pop_first()?;
        Some(Notice::LimitReached(limit, endpoint))
    }
}
