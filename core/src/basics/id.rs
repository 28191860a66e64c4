//! Identifiers for connections, streams, lookups, workers and node instances. An ID is never
//! reused.

/// Identifies a connection within one host (a worker or an agent).
///
/// The ID consists of a serial number, which is never reused, and a slot index, under which both
/// the driver and the state machine store the connection's state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnId {
    serial: u64,
    slot: u32,
    side: Side,
}

impl ConnId {
    /// Returns the connection's serial number. Accepted and dialed connections are numbered
    /// separately, from 1.
    pub const fn number(self) -> u64 {
        self.serial
    }
}

/// Whether a connection is inbound or outbound, which determines who allocates its ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Side {
    /// An inbound connection. The driver allocates its ID.
    Accepted,
    /// An outbound connection. The state machine allocates its ID.
    Dialed,
}

/// Allocates [`ConnId`]s for one [`Side`] of one host.
#[derive(Clone, Debug)]
pub struct ConnIds {
    side: Side,
    serial: u64,
    slot_count: u32,
    free_slots: alloc::vec::Vec<u32>,
}

impl ConnIds {
    /// Creates an allocator that has issued no IDs.
    pub const fn new(side: Side) -> Self {
        Self { side, serial: 0, slot_count: 0, free_slots: alloc::vec::Vec::new() }
    }

    /// Allocates a new, unique connection ID.
    pub fn issue(&mut self) -> ConnId {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slot_count =
                self.slot_count.checked_add(1).expect("fewer than 2^32 connections are open");
            self.slot_count - 1
        });
        self.serial += 1;
        ConnId { serial: self.serial, slot, side: self.side }
    }

    /// Frees the slot of a closed connection for reuse.
    ///
    /// Call this once per connection, and only after both the driver and the state machine have
    /// dropped it. After a machine is notified of a lost connection, it has dropped the connection
    /// by the time `poll` returns `None`.
    pub fn release(&mut self, id: ConnId) {
        debug_assert_eq!(id.side, self.side, "the ID belongs to the other side's allocator");
        self.free_slots.push(id.slot);
    }
}

/// A map keyed by [`ConnId`]. A lookup costs one index operation and one comparison.
///
/// Iteration is deterministic: accepted connections first, then dialed ones, each in slot order.
#[derive(Clone, Debug)]
pub struct ConnMap<T> {
    /// Two slot tables: the first for accepted connections, and the second for dialed connections.
    slots_by_side: [alloc::vec::Vec<Option<(ConnId, T)>>; 2],
    len: usize,
}

impl<T> ConnMap<T> {
    /// Creates an empty map.
    pub const fn new() -> Self {
        Self { slots_by_side: [alloc::vec::Vec::new(), alloc::vec::Vec::new()], len: 0 }
    }

    /// Returns the number of connections in the map.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if the map contains no connections.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Inserts the value for `id`. Panics if the ID's slot is in use.
    pub fn insert(&mut self, id: ConnId, value: T) {
        let list = self.slots_mut(id.side);
        let slot = index(id.slot);
        if list.len() <= slot {
            list.resize_with(slot + 1, || None);
        }
        let entry = list.get_mut(slot).expect("the list was resized to include this slot");
        assert!(entry.is_none(), "the slot of {id:?} is already in use");
        *entry = Some((id, value));
        self.len += 1;
    }

    /// Removes and returns the value for `id`.
    pub fn remove(&mut self, id: ConnId) -> Option<T> {
        let entry = self.slots_mut(id.side).get_mut(index(id.slot))?;
        let taken = entry.take_if(|(held, _)| *held == id)?;
        self.len -= 1;
        Some(taken.1)
    }

    /// Returns the value for `id`, or `None` if it has been removed.
    pub fn get(&self, id: ConnId) -> Option<&T> {
        match self.slot(id) {
            Some(Some((held, value))) if held.serial == id.serial => Some(value),
            Some(_) | None => None,
        }
    }

    /// Returns a mutable reference to the value for `id`.
    pub fn get_mut(&mut self, id: ConnId) -> Option<&mut T> {
        match self.slots_mut(id.side).get_mut(index(id.slot)) {
            Some(Some((held, value))) if held.serial == id.serial => Some(value),
            Some(_) | None => None,
        }
    }

    /// Iterates over the IDs of all connections.
    pub fn ids(&self) -> impl Iterator<Item = ConnId> {
        self.iter().map(|(id, _)| id)
    }

    /// Iterates over all connections and their values.
    pub fn iter(&self) -> impl Iterator<Item = (ConnId, &T)> {
        self.slots_by_side.iter().flatten().flatten().map(|(id, value)| (*id, value))
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots_by_side.iter_mut().flatten().flatten().map(|(_, value)| value)
    }

    fn slot(&self, id: ConnId) -> Option<&Option<(ConnId, T)>> {
        self.slots_by_side.get(usize::from(id.side == Side::Dialed))?.get(index(id.slot))
    }

    fn slots_mut(&mut self, side: Side) -> &mut alloc::vec::Vec<Option<(ConnId, T)>> {
        self.slots_by_side
            .get_mut(usize::from(side == Side::Dialed))
            .expect("the array has one list per side")
    }
}

impl<T> Default for ConnMap<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// The wire ID of a stream, which carries one call on a tunnel.
///
/// The side that dialed the tunnel opens odd-numbered streams, and the side that accepted it opens
/// even-numbered streams. 0 is not a valid stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct StreamId(pub u64);

/// Correlates an asynchronous request to the driver, such as a DNS lookup, with its response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct QueryId(pub u64);

/// A node's instance ID: a random number generated each time the process starts.
///
/// A restarted node has a new instance ID even if its name and address are unchanged, so state
/// about the previous instance is never applied to the new one. The ID takes eight bytes on the
/// wire. It is never 0, which means "no particular node".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct InstanceId(pub u64);

/// The zero-based index of a worker within its process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WorkerId(pub u16);

fn index(slot: u32) -> usize {
    usize::try_from(slot).expect("usize has at least 32 bits")
}
