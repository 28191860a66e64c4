//! Counts how much of a shared resource each tenant holds.

use super::prelude::*;

/// The amount of each name that holds anything.
#[derive(Default, Debug)]
pub(crate) struct Occupancy {
    by_name: BTreeMap<Arc<str>, usize>,
    by_amount: BTreeSet<(usize, Arc<str>)>,
}

impl Occupancy {
    pub(crate) const fn new() -> Self {
        Self { by_name: BTreeMap::new(), by_amount: BTreeSet::new() }
    }

    pub(crate) fn amount_of(&self, name: &str) -> usize {
        self.by_name.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn holder_count(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the name that holds the most, if that is more than `threshold`.
    pub(crate) fn largest_above(&self, threshold: usize) -> Option<&str> {
        self.by_amount.last().filter(|(amount, _)| *amount > threshold).map(|(_, name)| &**name)
    }

    pub(crate) fn add(&mut self, name: &str, amount: usize) {
        self.set(name, self.amount_of(name) + amount);
    }

    pub(crate) fn subtract(&mut self, name: &str, amount: usize) {
        self.set(name, self.amount_of(name) - amount);
    }

    pub(crate) fn set(&mut self, name: &str, amount: usize) {
        let (name, old) = self.by_name.remove_entry(name).unwrap_or_else(|| (name.into(), 0));
        self.by_amount.remove(&(old, Arc::clone(&name)));
        if amount > 0 {
            self.by_amount.insert((amount, Arc::clone(&name)));
            self.by_name.insert(name, amount);
        }
    }
}
