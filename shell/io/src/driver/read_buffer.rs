//! A driver's pool of read buffers.

use crate::sys::platform::READ_MAX;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::mem;

/// A pool of memory blocks from which each socket read takes a slice.
///
/// A block is reused as soon as all of its slices are dropped, because it is then still in the CPU
/// cache and allocations of this size are slow.
#[derive(Default)]
pub(crate) struct ReadBuffer {
    block: BytesMut,
    /// Previously used blocks, oldest first.
    used_blocks: VecDeque<BytesMut>,
}

impl ReadBuffer {
    /// Returns the buffer for the next read. The caller must split off the bytes that it reads.
    pub(crate) fn spare_capacity(&mut self) -> &mut BytesMut {
        if !self.block.try_reclaim(READ_MAX) && self.block.capacity() < SPARE_CAPACITY_MIN {
            let free = self.used_blocks.iter_mut().rposition(|block| block.try_reclaim(READ_MAX));
            let free = free.and_then(|at| self.used_blocks.remove(at));
            let next = free.unwrap_or_else(|| BytesMut::with_capacity(READ_MAX));
            if self.used_blocks.len() == BLOCKS_KEPT_MAX {
                self.used_blocks.pop_front();
            }
            self.used_blocks.push_back(mem::replace(&mut self.block, next));
        }
        &mut self.block
    }

    /// Frees the extra blocks that were allocated during a burst of traffic.
    pub(crate) fn shrink(&mut self) {
        self.used_blocks.clear();
    }
}

/// Minimum spare capacity for a read. With less, the pool switches to another block.
const SPARE_CAPACITY_MIN: usize = 16 * 1024;
/// Maximum number of used blocks kept for reuse.
const BLOCKS_KEPT_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(buffer: &mut ReadBuffer, byte: u8, count: usize) -> BytesMut {
        let space = buffer.spare_capacity();
        assert!((SPARE_CAPACITY_MIN..=READ_MAX).contains(&space.capacity()));
        space.resize(count, byte);
        space.split()
    }

    #[test]
    fn buffer_block_is_reused_only_after_all_its_slices_are_dropped() {
        let mut buffer = ReadBuffer::default();
        let start = read(&mut buffer, 0, 10).as_ptr();
        let first = read(&mut buffer, 1, READ_MAX);
        assert_eq!(first.as_ptr(), start);
        let second = read(&mut buffer, 2, READ_MAX);
        assert!(first.iter().all(|byte| *byte == 1));
        drop(first);
        assert_eq!(read(&mut buffer, 3, 10).as_ptr(), start);
        assert!(second.iter().all(|byte| *byte == 2));
    }

    #[test]
    fn number_of_retained_buffer_blocks_is_bounded() {
        let mut buffer = ReadBuffer::default();
        let _held: Vec<_> = (0..100).map(|byte| read(&mut buffer, byte, READ_MAX)).collect();
        assert_eq!(buffer.used_blocks.len(), BLOCKS_KEPT_MAX);
    }
}
