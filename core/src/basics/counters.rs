//! Counters by error reason and by status code, for the metrics of nodes and agents.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;

/// One counter for each [`Reason`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ByReason([u64; Reason::ALL.len()]);

impl ByReason {
    /// Adds `more` to the counter for `reason`.
    pub(crate) fn add(&mut self, reason: Reason, more: u64) {
        if let Some(cell) = self.0.get_mut(usize::from(reason.codes().rpc)) {
            *cell += more;
        }
    }

    /// Returns the count for `reason`.
    pub fn get(&self, reason: Reason) -> u64 {
        self.0.get(usize::from(reason.codes().rpc)).copied().unwrap_or(0)
    }

    /// Returns the sum over all reasons.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Iterates over the reasons with a nonzero count, and their counts.
    pub fn iter(&self) -> impl Iterator<Item = (Reason, u64)> {
        Reason::ALL.into_iter().zip(self.0).filter(|(_, count)| *count > 0)
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(cell, more)| *cell += more);
    }
}

impl Default for ByReason {
    fn default() -> Self {
        Self([0; Reason::ALL.len()])
    }
}

/// One counter for each HTTP status code from 100 to 599, and one for all other codes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Statuses(Box<[u64; STATUS_COUNT + 1]>);

impl Statuses {
    pub(crate) fn add(&mut self, status: u16) {
        let at = usize::from(status).checked_sub(FIRST_STATUS).filter(|at| *at < STATUS_COUNT);
        if let Some(cell) = self.0.get_mut(at.unwrap_or(STATUS_COUNT)) {
            *cell += 1;
        }
    }

    /// Returns the sum over all status codes.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Iterates over the status codes with a nonzero count, and their counts. `None` stands for all
    /// codes outside 100 to 599.
    pub fn iter(&self) -> impl Iterator<Item = (Option<u16>, u64)> {
        let status =
            |at: usize| u16::try_from(at + FIRST_STATUS).ok().filter(|_| at < STATUS_COUNT);
        let met = self.0.iter().copied().enumerate().filter(|(_, count)| *count > 0);
        met.map(move |(at, count)| (status(at), count))
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(cell, more)| *cell += more);
    }
}

impl Default for Statuses {
    fn default() -> Self {
        Self(Box::new([0; STATUS_COUNT + 1]))
    }
}

/// The lowest status code that has its own counter.
const FIRST_STATUS: usize = 100;
/// The number of status codes that have their own counter.
const STATUS_COUNT: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_status_codes_are_counted_as_other() {
        let mut statuses = Statuses::default();
        for status in [0, 99, 100, 200, 200, 599, 600, u16::MAX] {
            statuses.add(status);
        }
        let met: alloc::vec::Vec<_> = statuses.iter().collect();
        assert_eq!(met, [(Some(100), 1), (Some(200), 2), (Some(599), 1), (None, 4)]);
        assert_eq!(statuses.total(), 8);
    }
}
