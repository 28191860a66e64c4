//! A slab allocator with generational keys.

/// A slot index and its generation, so that a stale key never matches a reused slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Key {
    slot: u32,
    generation: u32,
}

/// A vector of values that reuses the slots of removed entries.
#[derive(Debug)]
pub(super) struct Slab<T> {
    slots: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T> Slab<T> {
    pub(super) const fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }

    pub(super) fn insert(&mut self, value: T) -> Key {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((0, None));
            u32::try_from(self.slots.len() - 1).expect("the slot count fits in a u32")
        });
        let place = &mut self.slots[index(slot)];
        place.0 = place.0.wrapping_add(1);
        place.1 = Some(value);
        Key { slot, generation: place.0 }
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<T> {
        let (generation, place) = self.slots.get_mut(index(key.slot))?;
        let value = if *generation == key.generation { place.take() } else { None };
        if value.is_some() {
            self.free.push(key.slot);
        }
        value
    }

    pub(super) fn get(&self, key: Key) -> Option<&T> {
        let (generation, place) = self.slots.get(index(key.slot))?;
        place.as_ref().filter(|_| *generation == key.generation)
    }

    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let (generation, place) = self.slots.get_mut(index(key.slot))?;
        place.as_mut().filter(|_| *generation == key.generation)
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Iterates over all entries in slot order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        (0u32..).zip(&self.slots).filter_map(|(slot, (generation, place))| {
            place.as_ref().map(|value| (Key { slot, generation: *generation }, value))
        })
    }
}

fn index(slot: u32) -> usize {
    usize::try_from(slot).expect("a pointer is at least 32 bits wide")
}
