//! A map from stream IDs to per-stream state, for one tunnel.

use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::varint::to_usize;

/// A map stored as a vector sorted by stream ID.
///
/// Each side increments its stream IDs by two, so an entry's distance from the end of the vector
/// can usually be computed from its ID. If that guess misses, the lookup falls back to binary
/// search.
#[derive(Debug)]
pub(crate) struct StreamMap<T> {
    /// The streams, sorted by ID. A removed stream leaves a tombstone (`None`), and the vector is
    /// compacted once more than three quarters of it are tombstones.
    entries: Vec<(StreamId, Option<T>)>,
    len: usize,
}

impl<T> StreamMap<T> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Inserts a stream. `id` must never have been inserted before.
    pub(crate) fn insert(&mut self, id: StreamId, value: T) {
        if self.entries.last().is_none_or(|(last, _)| *last < id) {
            self.entries.push((id, Some(value)));
        } else {
            let at = self.entries.partition_point(|(other, _)| *other < id);
            self.entries.insert(at, (id, Some(value)));
        }
        self.len += 1;
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<&T> {
        self.entries.get(self.index_of(id)?)?.1.as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: StreamId) -> Option<&mut T> {
        let at = self.index_of(id)?;
        self.entries.get_mut(at)?.1.as_mut()
    }

    pub(crate) fn remove(&mut self, id: StreamId) -> Option<T> {
        let at = self.index_of(id)?;
        let value = self.entries.get_mut(at)?.1.take()?;
        self.len -= 1;
        if self.entries.len() > self.len * 4 {
            self.entries.retain(|(_, value)| value.is_some());
        }
        Some(value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().filter_map(|(_, value)| value.as_mut())
    }

    /// Iterates over all streams in ascending ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (StreamId, &T)> {
        self.iter_after(StreamId::default())
    }

    /// Iterates over the streams with an ID greater than `id`, in ascending order.
    pub(crate) fn iter_after(&self, id: StreamId) -> impl Iterator<Item = (StreamId, &T)> {
        let lower = self.entries.partition_point(|(other, _)| *other <= id);
        self.entries.iter().skip(lower).filter_map(|(id, value)| Some((*id, value.as_ref()?)))
    }

    /// Returns an upper bound on the stream IDs in the map.
    pub(crate) fn id_upper_bound(&self) -> StreamId {
        self.entries.last().map(|(id, _)| *id).unwrap_or_default()
    }

    /// Removes and returns all streams, freeing the map's memory.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = (StreamId, T)> + use<T> {
        let Self { entries, .. } = core::mem::take(self);
        entries.into_iter().filter_map(|(id, value)| Some((id, value?)))
    }

    fn index_of(&self, id: StreamId) -> Option<usize> {
        let behind = self.entries.last()?.0.0.checked_sub(id.0)? / 2;
        let at = (self.entries.len() - 1).saturating_sub(to_usize(behind));
        if self.entries.get(at)?.0 == id {
            return Some(at);
        }
        self.entries.binary_search_by_key(&id, |(id, _)| *id).ok()
    }
}

impl<T> Default for StreamMap<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), len: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use alloc::collections::BTreeMap;

    #[test]
    fn stream_map_matches_a_btree_map_with_at_most_four_slots_per_stream() {
        for seed in 0..40 {
            let mut rng = Seed::from_u64(seed).into_rng();
            let mut map = StreamMap::default();
            let mut model = BTreeMap::new();
            let mut next = [1_u64, 2];
            for step in 0..1_000 {
                let next = &mut next[usize::from(rng.below(20) < seed % 4)];
                let id = StreamId(next.saturating_sub(rng.below(2 + seed)));
                if rng.below(4) == 0 {
                    *next += 2 + 2 * u64::from(rng.below(30) == 0);
                    map.insert(StreamId(*next), step);
                    model.insert(StreamId(*next), step);
                } else {
                    assert_eq!(map.get(id), model.get(&id));
                    let higher = model.range(StreamId(id.0 + 1)..).map(|(id, value)| (*id, value));
                    assert!(map.iter_after(id).eq(higher));
                    assert_eq!(map.remove(id), model.remove(&id));
                }
                assert!(map.len() == model.len() && map.entries.len() <= 4 * map.len());
            }
            assert!(map.take_all().eq(model) && map.is_empty());
        }
    }
}
