//! The memory that the buffers of resumable connections share.

use super::{WINDOW_MAX_BYTES, WINDOW_MIN_BYTES};
use crate::basics::prelude::*;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Bounds the total by which buffers exceed [`WINDOW_MIN_BYTES`]. Clones share one total.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    total: usize,
    used: Arc<AtomicUsize>,
}

impl MemoryBudget {
    /// Creates a budget of `total` bytes.
    pub fn new(total: usize) -> Self {
        Self { total, used: Arc::default() }
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(super) fn new_reservation(&self) -> MemoryReservation {
        MemoryReservation { budget: self.clone(), bytes: 0 }
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(TOTAL_BYTES)
    }
}

/// One buffer's part of a [`MemoryBudget`], which is returned on drop.
#[derive(Debug)]
pub(super) struct MemoryReservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl MemoryReservation {
    /// Records the size of the buffer, including the data that it has promised to accept.
    pub(super) fn set_buffer_size(&mut self, size: usize) {
        let bytes = size.saturating_sub(WINDOW_MIN_BYTES);
        if bytes != self.bytes {
            self.budget.used.fetch_add(bytes, Relaxed);
            self.budget.used.fetch_sub(core::mem::replace(&mut self.bytes, bytes), Relaxed);
        }
    }

    /// Returns the size that the buffer may reach. It gets an eighth of what the other buffers
    /// leave (dynamic thresholds; Choudhury and Hahne, 1998).
    pub(super) fn buffer_size_limit(&self) -> usize {
        let spare = self.budget.total.saturating_sub(self.budget.used() - self.bytes);
        (WINDOW_MIN_BYTES + spare / 8).min(WINDOW_MAX_BYTES)
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.set_buffer_size(0);
    }
}

const TOTAL_BYTES: usize = 256 * 1024 * 1024;
