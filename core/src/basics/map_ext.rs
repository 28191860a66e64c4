//! An addition to `BTreeMap`.

use alloc::collections::BTreeMap;

pub(crate) trait MapExt<K, V> {
    /// Inserts a value, or removes the key if there is none. Returns the previous value.
    fn insert_or_remove(&mut self, key: K, value: Option<V>) -> Option<V>;
}

impl<K: Ord, V> MapExt<K, V> for BTreeMap<K, V> {
    fn insert_or_remove(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        }
    }
}
