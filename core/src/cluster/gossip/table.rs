//! A map keyed by instance ID, tuned for thousands of entries. Each packet needs several lookups of
//! its sender or recipient.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// A map from instance ID to `V`, sorted by instance ID.
///
/// Instance IDs are uniformly random, so interpolation search predicts a key's position in a sorted
/// vector to within a few slots. A lookup touches two or three cache lines, whereas a B-tree
/// touches that many per level. Keys that are not random still take logarithmic time. Values are
/// stored in a slab and keep their slots when other entries are inserted or removed.
#[derive(Debug)]
pub(super) struct Table<V> {
    /// The sorted keys, each with the index of its slot in `values`.
    index: Vec<(InstanceId, usize)>,
    values: Vec<Option<V>>,
    /// The indexes of the vacant slots in `values`.
    free: Vec<usize>,
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self { index: Vec::new(), values: Vec::new(), free: Vec::new() }
    }
}

impl<V> Table<V> {
    /// Inserts a value for `instance` and returns the previous value, if any.
    pub(super) fn insert(&mut self, instance: InstanceId, value: V) -> Option<V> {
        match self.find(instance) {
            Ok(at) => self.value_mut(at)?.replace(value),
            Err(at) => {
                let slot = self.free.pop().unwrap_or(self.values.len());
                match self.values.get_mut(slot) {
                    Some(free) => *free = Some(value),
                    None => self.values.push(Some(value)),
                }
                self.index.insert(at, (instance, slot));
                None
            }
        }
    }

    pub(super) fn remove(&mut self, instance: InstanceId) -> Option<V> {
        let at = self.find(instance).ok()?;
        let value = self.value_mut(at)?.take();
        self.free.push(self.index.remove(at).1);
        value
    }

    pub(super) fn get_mut(&mut self, instance: InstanceId) -> Option<&mut V> {
        let at = self.find(instance).ok()?;
        self.value_mut(at)?.as_mut()
    }

    pub(super) fn get(&self, instance: InstanceId) -> Option<&V> {
        let (_, slot) = self.index.get(self.find(instance).ok()?)?;
        self.values.get(*slot)?.as_ref()
    }

    pub(super) fn contains(&self, instance: InstanceId) -> bool {
        self.find(instance).is_ok()
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns an iterator over the values, sorted by instance ID.
    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.index.iter().filter_map(|(_, slot)| self.values.get(*slot)?.as_ref())
    }

    fn value_mut(&mut self, at: usize) -> Option<&mut Option<V>> {
        let (_, slot) = self.index.get(at)?;
        self.values.get_mut(*slot)
    }

    /// Returns the index of the key `instance`, or the index at which to insert it. Uses
    /// exponential search from an interpolated starting point.
    fn find(&self, instance: InstanceId) -> Result<usize, usize> {
        let all = self.index.as_slice();
        let is_above = |at: usize| all.get(at).is_none_or(|(other, _)| *other > instance);
        let guess = self.estimate_index(instance);
        let mut from = guess;
        let mut step = 1;
        while from > 0 && is_above(from) {
            from = from.saturating_sub(step);
            step *= 2;
        }
        let mut to = guess + 1;
        let mut step = 1;
        while !is_above(to) {
            to += step;
            step *= 2;
        }
        let part = all.get(from..to.min(all.len())).unwrap_or_default();
        let at = part.binary_search_by_key(&instance, |(other, _)| *other);
        at.map(|at| from + at).map_err(|at| from + at)
    }

    /// Estimates the index of the key `instance` by interpolation, assuming uniformly distributed
    /// keys.
    fn estimate_index(&self, instance: InstanceId) -> usize {
        let len = self.index.len();
        let first = interpolate(len, instance.0);
        let guess = match self.index.get(first) {
            Some((other, _)) if *other <= instance => {
                first + interpolate(len, instance.0 - other.0)
            }
            Some((other, _)) => first.saturating_sub(interpolate(len, other.0 - instance.0)),
            None => first,
        };
        guess.min(len)
    }
}

/// Returns how many of `len` uniformly distributed `u64` values are expected to be below `number`.
fn interpolate(len: usize, number: u64) -> usize {
    let wide = u128::from(number) * u128::from(u64::try_from(len).unwrap_or(u64::MAX));
    usize::try_from(wide >> 64).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use alloc::collections::BTreeMap;

    /// Applies the same random operations to a `Table` and a `BTreeMap` and compares the results.
    fn compare(instances: impl Fn(u64) -> u64) {
        let mut rng = Seed::from_u64(1).into_rng();
        let mut table = Table::default();
        let mut tree = BTreeMap::new();
        for step in 0..20_000_u64 {
            let instance = InstanceId(instances(rng.below(600)));
            match rng.below(5) {
                0 | 1 => assert_eq!(table.insert(instance, step), tree.insert(instance, step)),
                2 => assert_eq!(table.remove(instance), tree.remove(&instance)),
                3 => assert_eq!(table.get_mut(instance), tree.get_mut(&instance)),
                _ => assert_eq!(table.get(instance), tree.get(&instance)),
            }
            assert_eq!(table.contains(instance), tree.contains_key(&instance));
            assert_eq!(table.len(), tree.len());
        }
        assert!(table.values().eq(tree.values()));
        assert_eq!(
            table.values.len(),
            table.len() + table.free.len(),
            "every slot is either in use or free"
        );
        assert!(table.len() > 100);
    }

    #[test]
    fn table_matches_a_btree_map_with_random_instance_ids() {
        compare(|number| (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    }

    #[test]
    fn table_matches_a_btree_map_with_adversarial_instance_ids() {
        compare(|number| number);
        compare(|number| u64::MAX - number);
        compare(|number| if number % 2 == 0 { number } else { u64::MAX - number });
        compare(|number| 1_u64.rotate_right(u32::try_from(number % 64).unwrap()) ^ number);
    }
}
