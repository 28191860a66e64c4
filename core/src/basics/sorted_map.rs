//! An ordered map that is cheap to compile.

use alloc::vec::{self, Vec};
use core::borrow::Borrow;
use core::iter::{Chain, Flatten, Map};
use core::ops::{Bound, RangeBounds};
use core::{fmt, mem, slice};

/// A map with the order and the common methods of a `BTreeMap`, stored as a list of sorted
/// vectors.
///
/// Each combination of key and value types makes `BTreeMap` generate about 20 kB of code, and core
/// uses over 200 combinations. Use `BTreeMap` only for data that leaves the crate or is serialized,
/// or for a method that this type lacks.
///
/// A lookup is two binary searches. A change moves at most [`CHUNK_MAX`] entries. Adding or removing
/// a chunk also moves the list of chunks, which is negligible up to about a million entries.
#[derive(Clone)]
pub(crate) struct SortedMap<K, V> {
    /// The entries in key order. A chunk is empty only if it is the only one, and two adjacent
    /// chunks together have more than half of [`CHUNK_MAX`] entries.
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The index of a chunk, and an index within that chunk.
type Position = (usize, usize);

/// The place of one key in a [`SortedMap`], whether or not the key is present.
pub(crate) struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    found: Result<Position, Position>,
}

impl<K, V> SortedMap<K, V> {
    pub(crate) const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new();
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        for chunk in &mut self.chunks {
            chunk.retain_mut(|(key, value)| keep(key, value));
            shrink(chunk);
        }
        self.chunks.dedup_by(|upper, lower| merge(lower, upper));
        shrink(&mut self.chunks);
        self.len = self.chunks.iter().map(Vec::len).sum();
    }

    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        (!self.is_empty()).then(|| self.remove_at((0, 0)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        self.chunks.iter_mut().flatten().map(|(key, value)| (&*key, value))
    }

    pub(crate) fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.chunks.iter_mut().flatten().map(|(_, value)| value)
    }

    pub(crate) fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub(crate) fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn first_key_value(&self) -> Option<(&K, &V)> {
        self.at((0, 0))
    }

    pub(crate) fn last_key_value(&self) -> Option<(&K, &V)> {
        self.chunks.last()?.last().map(split)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        self.entries().map(split)
    }

    pub(crate) fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.entries().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.entries().map(|(_, value)| value)
    }

    pub(super) fn entries(&self) -> Entries<'_, K, V> {
        self.chunks.iter().flatten()
    }

    fn at(&self, (chunk, index): Position) -> Option<(&K, &V)> {
        self.chunks.get(chunk)?.get(index).map(split)
    }

    fn value_at(&mut self, (chunk, index): Position) -> &mut V {
        let entry = self.chunks.get_mut(chunk).and_then(|chunk| chunk.get_mut(index));
        &mut entry.expect("the position is that of an entry").1
    }

    /// Returns the position after the last entry.
    fn end(&self) -> Position {
        (self.chunks.len().saturating_sub(1), self.chunks.last().map_or(0, Vec::len))
    }

    /// Inserts an entry and returns its position, which differs from the given one after a split.
    fn insert_at(&mut self, (mut chunk, mut index): Position, entry: (K, V)) -> Position {
        match self.chunks.get_mut(chunk) {
            None => self.chunks = alloc::vec![Vec::new()],
            Some(full) if full.len() == CHUNK_MAX => {
                let upper = full.split_off(CHUNK_MAX / 2);
                self.chunks.insert(chunk + 1, upper);
                if index > CHUNK_MAX / 2 {
                    (chunk, index) = (chunk + 1, index - CHUNK_MAX / 2);
                }
            }
            Some(_) => {}
        }
        self.chunks.get_mut(chunk).expect("the chunk exists now").insert(index, entry);
        self.len += 1;
        (chunk, index)
    }

    fn remove_at(&mut self, (chunk, index): Position) -> (K, V) {
        let entries = self.chunks.get_mut(chunk).expect("the position is that of an entry");
        let entry = entries.remove(index);
        shrink(entries);
        self.len -= 1;
        for upper in [chunk, chunk + 1] {
            if let Some([.., lower, rest]) = self.chunks.get_mut(..=upper)
                && merge(lower, rest)
            {
                self.chunks.remove(upper);
                shrink(&mut self.chunks);
                break;
            }
        }
        entry
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Sets the value of `key`, and returns its previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(position) => return Some(mem::replace(self.value_at(position), value)),
            Err(position) => self.insert_at(position, (key, value)),
        };
        None
    }

    /// Inserts a value, or removes the key if there is none. Returns the previous value.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) -> Option<V> {
        let Some(value) = value else { return self.remove(&key) };
        self.insert(key, value)
    }

    pub(crate) fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.search(&key), map: self, key }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_entry(key).map(|(_, value)| value)
    }

    pub(crate) fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.search(key).ok()?))
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Some(self.value_at(self.search(key).ok()?))
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.at(self.search(key).ok()?)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Iterates over the entries with keys in `range`. A reversed range is empty.
    pub(crate) fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let position = |key, skip| self.search(key).map_or_else(|at| at, |at| (at.0, at.1 + skip));
        let start = match range.start_bound() {
            Bound::Included(key) => position(key, 0),
            Bound::Excluded(key) => position(key, 1),
            Bound::Unbounded => (0, 0),
        };
        let end = match range.end_bound() {
            Bound::Included(key) => position(key, 1),
            Bound::Excluded(key) => position(key, 0),
            Bound::Unbounded => self.end(),
        };
        let (first, middle, last) = match self.chunks.get(start.0..=end.0) {
            Some([only]) => (only.get(start.1..end.1), &[][..], None),
            Some([first, middle @ .., last]) => (first.get(start.1..), middle, last.get(..end.1)),
            Some([]) | None => (None, &[][..], None),
        };
        let [first, last] = [first, last].map(Option::unwrap_or_default);
        first.iter().chain(middle.iter().flatten()).chain(last).map(split)
    }

    /// Returns the position of `key`, or else the position at which it would be inserted.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((last, others)) = self.chunks.split_last() else { return Err((0, 0)) };
        let chunk = others.partition_point(|it| it.last().is_some_and(|it| it.0.borrow() < key));
        let found = others.get(chunk).unwrap_or(last).binary_search_by(|it| it.0.borrow().cmp(key));
        found.map(|index| (chunk, index)).map_err(|index| (chunk, index))
    }
}

impl<'a, K, V> Entry<'a, K, V> {
    pub(crate) fn or_insert_with(self, default: impl FnOnce() -> V) -> &'a mut V {
        let Self { map, key, found } = self;
        let position = found.unwrap_or_else(|position| map.insert_at(position, (key, default())));
        map.value_at(position)
    }

    pub(crate) fn or_insert(self, default: V) -> &'a mut V {
        self.or_insert_with(|| default)
    }

    pub(crate) fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

const fn split<K, V>((key, value): &(K, V)) -> (&K, &V) {
    (key, value)
}

/// Moves the entries of `upper` to `lower` if either chunk is empty or both are small, so that
/// scattered removals do not leave many tiny chunks. Returns whether `upper` can be removed.
fn merge<T>(lower: &mut Vec<T>, upper: &mut Vec<T>) -> bool {
    let fits = lower.is_empty() || upper.is_empty() || lower.len() + upper.len() <= CHUNK_MAX / 2;
    if fits {
        lower.reserve_exact(upper.len());
        lower.append(upper);
    }
    fits
}

/// Frees most of a vector's memory once three quarters are unused.
fn shrink<T>(items: &mut Vec<T>) {
    if items.capacity() > 8 && items.len() < items.capacity() / 4 {
        items.shrink_to(2 * items.len());
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.entries().eq(other.entries())
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = Flatten<vec::IntoIter<Vec<(K, V)>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Map<Entries<'a, K, V>, fn(&'a (K, V)) -> Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries().map(split)
    }
}

/// An iterator over the entries of a map.
pub(super) type Entries<'a, K, V> = Flatten<slice::Iter<'a, Vec<(K, V)>>>;

/// An iterator over a range: a part of one chunk, whole chunks, and a part of another chunk.
pub(crate) type Range<'a, K, V> = Map<
    Chain<Chain<slice::Iter<'a, (K, V)>, Entries<'a, K, V>>, slice::Iter<'a, (K, V)>>,
    fn(&'a (K, V)) -> (&'a K, &'a V),
>;

/// The maximum number of entries in a chunk. It balances the cost of moving entries within a chunk
/// against that of moving the list of chunks.
const CHUNK_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use alloc::collections::BTreeMap;
    use alloc::format;

    #[test]
    fn sorted_map_matches_a_btree_map_while_it_grows_and_shrinks() {
        for (seed, keys) in [3, 70, 200, 1_000].into_iter().enumerate() {
            let mut rng = Seed::from_u64(seed.try_into().unwrap()).into_rng();
            let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
            for step in 0..8 * keys.max(100) {
                let (key, other) = (rng.below(keys), rng.below(keys));
                let is_growing = step / (2 * keys) % 2 == 0;
                match (is_growing, rng.below(8)) {
                    (true, 0..4) => assert_eq!(map.insert(key, step), model.insert(key, step)),
                    (true, 4..7) | (false, 7) => {
                        *map.entry(key).or_default() += 1;
                        *model.entry(key).or_default() += 1;
                    }
                    (false, 0) => assert_eq!(map.pop_first(), model.pop_first()),
                    (false, 2) if step % 64 == 0 => {
                        map.retain(|it, _| !(key..key + 100).contains(it));
                        model.retain(|it, _| !(key..key + 100).contains(it));
                    }
                    _ => assert_eq!(map.remove_entry(&key), model.remove_entry(&key)),
                }
                assert_eq!((map.len(), map.get(&other)), (model.len(), model.get(&other)));
                assert_eq!(map.first_key_value(), model.first_key_value());
                assert_eq!(map.last_key_value(), model.last_key_value());

                let mut bound = |key| match rng.below(3) {
                    0 => Bound::Included(key),
                    1 => Bound::Excluded(key),
                    _ => Bound::Unbounded,
                };
                let range = (bound(key), bound(other));
                let expected = model.iter().filter(|(key, _)| range.contains(key));
                assert!(map.range(range).eq(expected.clone()), "{range:?}");
                assert!(map.range(range).rev().eq(expected.rev()), "{range:?}");
                assert!(map.chunks.windows(2).all(|it| it[0].len() + it[1].len() > CHUNK_MAX / 2));
                for chunk in &map.chunks {
                    assert!(!chunk.is_empty() || map.chunks.len() == 1);
                    assert!(chunk.len() <= CHUNK_MAX && chunk.capacity() <= 4 * chunk.len() + 8);
                }
            }
            assert_eq!(format!("{map:?}"), format!("{model:?}"));
            assert_eq!(map, model.clone().into_iter().rev().collect());
            assert!(map.into_iter().eq(model));
        }
    }
}
