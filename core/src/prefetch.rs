//! CPU cache prefetch hints. They affect only performance, never behavior.
//!
//! With hundreds of connections, a connection's state has been evicted from the cache by the time
//! it is processed again, and would be reloaded one cache miss at a time. Code that has the list of
//! upcoming connections prefetches their state in parallel while it processes the current one.

use crate::host::Host;
use crate::id::ConnId;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::ptr;

/// Prefetches the state that `host` holds for the `upcoming` connections, given in processing
/// order.
///
/// A pointer can only be followed once it is in the cache itself, so prefetching is pipelined. Call
/// this before processing each connection: every call goes one pointer deeper for each of the next
/// few connections.
#[inline]
pub fn ahead(host: &impl Host, mut upcoming: impl Iterator<Item = ConnId>) {
    for depth in [3, 2, 1, 0] {
        let Some(conn) = upcoming.next() else { return };
        host.prefetch(conn, depth);
    }
}

/// A value that can prefetch its frequently used heap allocations into the CPU cache.
pub(crate) trait Prefetch {
    /// Prefetches this value's heap data. A `depth` of 0 selects the data that the value points to
    /// directly, and each increment follows one more pointer.
    fn prefetch(&self, depth: usize);
}

impl<T: Prefetch> Prefetch for Box<T> {
    #[inline]
    fn prefetch(&self, depth: usize) {
        match depth.checked_sub(1) {
            None => value(&**self),
            Some(depth) => (**self).prefetch(depth),
        }
    }
}

impl<T: Prefetch> Prefetch for Option<T> {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if let Some(some) = self {
            some.prefetch(depth);
        }
    }
}

/// Prefetches the queue's front slot, which is either in use or the next to be written.
impl<T> Prefetch for VecDeque<T> {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if depth == 0 && self.capacity() > 0 {
            lines(self.as_slices().0.as_ptr().cast(), size_of::<T>());
        }
    }
}

/// Prefetches `value` into the CPU cache.
#[inline]
pub(crate) fn value<T>(value: &T) {
    lines(ptr::from_ref(value).cast(), size_of::<T>());
}

/// Prefetches `len` bytes from `start`, which does not need to be aligned to a cache line.
#[inline]
fn lines(start: *const u8, len: usize) {
    for line in 0..=len.div_ceil(LINE_BYTES) {
        let offset = len.saturating_sub(1).min(line * LINE_BYTES);
        branches::prefetch_read_data::<_, 0>(start.wrapping_add(offset));
    }
}

/// The number of connections whose state fits in the CPU cache together with their kernel state.
/// Connections are processed in batches of this size.
pub const CACHED: usize = 32;

/// The size of a cache line on most CPUs, in bytes.
const LINE_BYTES: usize = 64;
