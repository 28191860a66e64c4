//! Counts the tunnels that have recently broken, for the list of problems.

use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The number of broken tunnels in each of the latest minutes that had any.
#[derive(Default, Debug)]
pub(super) struct TunnelLosses(VecDeque<(Instant, u64)>);

impl TunnelLosses {
    pub(super) fn record(&mut self, now: Instant) {
        self.0.retain(|(start, _)| now.since(*start) < WINDOW);
        match self.0.back_mut().filter(|(start, _)| now.since(*start) < STEP) {
            Some((_, count)) => *count += 1,
            None => self.0.push_back((now, 1)),
        }
    }

    /// Returns the losses in the past ten minutes, or 0 if they have stopped.
    pub(super) fn ongoing(&self, now: Instant) -> u64 {
        if self.0.back().is_none_or(|(start, _)| now.since(*start) >= QUIET_PERIOD) {
            return 0;
        }
        self.0.iter().filter(|(start, _)| now.since(*start) < WINDOW).map(|(_, count)| count).sum()
    }
}

const WINDOW: Duration = Duration::from_mins(10);
const STEP: Duration = Duration::from_mins(1);
/// The time without a loss after which the losses count as having stopped.
const QUIET_PERIOD: Duration = Duration::from_mins(5);
