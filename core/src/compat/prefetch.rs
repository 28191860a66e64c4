//! CPU cache prefetch hints, which have no effect.

use crate::basics::id::{ConnId, ConnMap};
use crate::interface::host::{BATCH, Host};

/// Does nothing.
#[deprecated(note = "prefetch hints have no effect")]
pub fn ahead(_host: &impl Host, _upcoming: impl Iterator<Item = ConnId>) {}

/// The number of connections that are processed in one batch.
pub const CACHED: usize = BATCH;

impl<T> ConnMap<T> {
    /// Does nothing.
    #[doc(hidden)]
    #[deprecated(note = "prefetch hints have no effect")]
    pub fn prefetch_slot(&self, _id: ConnId) {}
}
