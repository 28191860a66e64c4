//! Repeats a rebalancing request if the agent reconnects to the same node.
//!
//! A load balancer can lead an agent back by chance. Agents up to version 0.1.2 also return once
//! for each address that they skipped earlier, which after a rolling restart applies to all of them.

use super::balance::MOVE_TIMEOUT;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::RouteKey;

/// The endpoints whose agents were recently asked to move, each with the time at which the request
/// expires and the number of retries left.
#[derive(Default, Debug)]
pub(super) struct MoveRetries(BTreeMap<RouteKey, (Instant, u8)>);

impl MoveRetries {
    /// Records that an agent of each of these endpoints was asked to move.
    pub(super) fn extend(&mut self, now: Instant, endpoints: Vec<RouteKey>) {
        self.0.retain(|_, (until, _)| now < *until);
        self.0.extend(endpoints.into_iter().map(|one| (one, (now + MOVE_TIMEOUT, RETRIES_MAX))));
    }

    /// Returns `true` if a new tunnel of `endpoint` must be asked to move.
    pub(super) fn should_retry(&mut self, now: Instant, endpoint: &RouteKey) -> bool {
        let request = self.0.get_mut(endpoint).filter(|(until, left)| now < *until && *left > 0);
        request.map(|(_, left)| *left -= 1).is_some()
    }
}

/// The number of retries per request. Each leaves a draining tunnel, of which agents keep four.
const RETRIES_MAX: u8 = 2;
