//! The size limit of a resumable connection's buffers.

use super::{WINDOW_MAX_BYTES, WINDOW_MIN_BYTES};
use crate::basics::memory::{Account, Growth, MemoryBudget};

/// Charges the bytes by which one buffer exceeds [`WINDOW_MIN_BYTES`] to the memory budget.
#[derive(Debug)]
pub(super) struct MemoryReservation(Growth);

impl MemoryReservation {
    pub(super) fn new(budget: &MemoryBudget, account: Account) -> Self {
        Self(Growth::new(budget, account))
    }

    /// Records the size of the buffer, including the data that it has promised to accept.
    pub(super) fn set_buffer_size(&mut self, size: usize) {
        self.0.set(size.saturating_sub(WINDOW_MIN_BYTES));
    }

    /// Returns the size that the buffer may reach.
    pub(super) fn buffer_size_limit(&self) -> usize {
        (WINDOW_MIN_BYTES + self.0.allowance()).min(WINDOW_MAX_BYTES)
    }
}
