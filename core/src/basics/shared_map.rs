//! A copy-on-write map for tables that the control plane changes and all workers read.

use crate::basics::prelude::*;
use crate::basics::seed::{fnv1a, splitmix64};

/// A map with string keys whose clones share their data. A change copies one small shard and the
/// path to that shard, so its cost hardly depends on the size of the map.
pub struct SharedMap<V> {
    root: Level<Level<Shard<V>>>,
    len: usize,
}

/// A level of the tree, which is allocated on first use.
type Level<T> = Option<Arc<Vec<T>>>;
/// The entries with the same hash prefix, sorted by key.
type Shard<V> = Level<(Arc<str>, Arc<V>)>;

impl<V> SharedMap<V> {
    /// Sets the value of `key`, or removes the key. An equal value changes nothing.
    pub(crate) fn set(&mut self, key: &str, value: Option<V>)
    where
        V: PartialEq,
    {
        if self.get(key) == value.as_ref() {
            return;
        }
        let [group, shard] = position(key);
        let shard = child_mut(child_mut(&mut self.root, group), shard);
        let shard = Arc::make_mut(shard.get_or_insert_default());
        self.len -= shard.len();
        let range = search(shard, key).map_or_else(|at| at..at, |at| at..at + 1);
        shard.splice(range, value.map(|value| (key.into(), Arc::new(value))));
        shard.shrink_to_fit();
        self.len += shard.len();
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&V> {
        let groups = self.root.as_ref()?;
        let [group, shard] = position(key);
        find(items(groups.get(group)?.as_ref()?.get(shard)), key)
    }

    /// Returns the number of keys.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the map has no keys.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates over the entries, in an order that depends only on the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        let shards = items(Some(&self.root)).iter().flat_map(|group| items(Some(group)));
        shards.flat_map(|shard| items(Some(shard))).map(|(key, value)| (&**key, &**value))
    }

    /// Returns whether `other` is a clone of this map, and neither has changed since.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.root.as_ref().map(Arc::as_ptr) == other.root.as_ref().map(Arc::as_ptr)
    }

    /// Returns the keys that were added, changed or removed since the clone `before` was made. The
    /// cost depends on the number of changes.
    pub fn changes_since<'a>(&'a self, before: &'a Self) -> Vec<&'a str> {
        let mut keys = Vec::new();
        let groups = changed_children(items(Some(&self.root)), items(Some(&before.root)));
        for (new, old) in groups.flat_map(|(new, old)| changed_children(new, old)) {
            let is_kept = |key, value| {
                find(old, key).is_some_and(|old_value| core::ptr::eq(old_value, value))
            };
            let set = new.iter().filter(|(key, value)| !is_kept(key, Arc::as_ptr(value)));
            let removed = old.iter().filter(|(key, _)| find(new, key).is_none());
            keys.extend(set.chain(removed).map(|(key, _)| &**key));
        }
        keys
    }
}

impl<V> Default for SharedMap<V> {
    fn default() -> Self {
        Self { root: None, len: 0 }
    }
}

impl<V> Clone for SharedMap<V> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), len: self.len }
    }
}

impl<V: PartialEq> PartialEq for SharedMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.changes_since(other).into_iter().all(|key| self.get(key) == other.get(key))
    }
}

impl<V: Eq> Eq for SharedMap<V> {}

/// Omits the entries, which are many and can contain hashes of secrets.
impl<V> core::fmt::Debug for SharedMap<V> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("SharedMap").field("len", &self.len).finish_non_exhaustive()
    }
}

fn position(key: &str) -> [usize; 2] {
    let [group, shard, ..] = splitmix64(fnv1a(key.as_bytes())).to_le_bytes();
    [usize::from(group) % FAN_OUT, usize::from(shard) % FAN_OUT]
}

fn items<T>(level: Option<&Level<T>>) -> &[T] {
    level.and_then(Option::as_deref).map_or(&[], Vec::as_slice)
}

fn child_mut<T>(level: &mut Level<Level<T>>, at: usize) -> &mut Level<T> {
    let children = level.get_or_insert_with(|| Arc::new(alloc::vec![None; FAN_OUT]));
    Arc::make_mut(children).get_mut(at).expect("positions are below the fan-out")
}

fn changed_children<'a, T>(
    new: &'a [Level<T>],
    old: &'a [Level<T>],
) -> impl Iterator<Item = (&'a [T], &'a [T])> {
    let pairs = (0..new.len().max(old.len())).map(|at| (items(new.get(at)), items(old.get(at))));
    pairs.filter(|(new, old)| !core::ptr::eq(*new, *old))
}

fn search<V>(shard: &[(Arc<str>, Arc<V>)], key: &str) -> Result<usize, usize> {
    shard.binary_search_by(|(own, _)| (**own).cmp(key))
}

fn find<'a, V>(shard: &'a [(Arc<str>, Arc<V>)], key: &str) -> Option<&'a V> {
    shard.get(search(shard, key).ok()?).map(|(_, value)| &**value)
}

/// The number of groups, and of shards per group.
const FAN_OUT: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clone_keeps_its_contents_and_reveals_exactly_the_changes() {
        let mut map = SharedMap::default();
        (0..10_000).for_each(|number| map.set(&number.to_string(), Some(number)));
        let before = map.clone();
        for (key, value) in
            [("1", None), ("2", Some(0)), ("3", Some(3)), ("a", Some(1)), ("b", None)]
        {
            map.set(key, value);
        }
        let mut changes = map.changes_since(&before);
        changes.sort_unstable();
        assert_eq!(changes, ["1", "2", "a"]);
        assert_eq!((before.get("2"), map.get("2"), map.get("1")), (Some(&2), Some(&0), None));
        assert_eq!((map.len(), map.iter().count()), (10_000, 10_000));
    }
}
