//! Hints to the processor's cache, which change nothing that a machine does.
//!
//! Among hundreds of connections, what belongs to one has left the cache by the time that its turn comes
//! again. It would come back line by line, as the code gets to each. Whoever knows which are next has it
//! fetched meanwhile, and all at once.

use crate::host::Host;
use crate::id::ConnId;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::ptr;

/// Has the cache fetch what `host` holds for the connections that are `upcoming`, in this order.
///
/// A pointer can be followed only when it is there itself. So call this again for each that is served:
/// every time it goes one pointer further for each of the next few.
#[inline]
pub fn ahead(host: &impl Host, mut upcoming: impl Iterator<Item = ConnId>) {
    for depth in [3, 2, 1, 0] {
        let Some(conn) = upcoming.next() else { return };
        host.prefetch(conn, depth);
    }
}

/// What has parts elsewhere in memory that every request needs.
pub(crate) trait Prefetch {
    /// Has the cache fetch those behind its own pointers at a `depth` of 0, behind theirs at 1, and so on.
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

/// The first place, whether it is in use or is about to be.
impl<T> Prefetch for VecDeque<T> {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if depth == 0 && self.capacity() > 0 {
            lines(self.as_slices().0.as_ptr().cast(), size_of::<T>());
        }
    }
}

/// Has the cache fetch a value.
#[inline]
pub(crate) fn value<T>(value: &T) {
    lines(ptr::from_ref(value).cast(), size_of::<T>());
}

/// The same of so many bytes, which need not begin with a line.
#[inline]
fn lines(start: *const u8, len: usize) {
    for line in 0..=len.div_ceil(LINE_BYTES) {
        let offset = len.saturating_sub(1).min(line * LINE_BYTES);
        branches::prefetch_read_data::<_, 0>(start.wrapping_add(offset));
    }
}

/// So many connections are in the cache at once, beside what the system has for them. Who has begun with
/// as many goes on with them before it turns to others.
pub const CACHED: usize = 32;

/// Bytes of a line of the cache, on most processors.
const LINE_BYTES: usize = 64;
