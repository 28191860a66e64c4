//! The former names of renamed methods.

use crate::access::auth::Revoked;
use crate::basics::id::ConnId;
use crate::basics::outbox::Outbox;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::interface::host::{Action, Interest};
use crate::protocols::tunnel::ClientHandshake;
use alloc::collections::VecDeque;

impl ClientHandshake {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl Interest {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `update`")]
    pub fn tell<L>(
        &mut self,
        conn: ConnId,
        outbox: Option<&Outbox>,
        capacity: usize,
        actions: &mut VecDeque<Action<L>>,
    ) {
        self.update(conn, outbox, capacity, actions);
    }
}

impl Revoked {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `name`")]
    pub const fn word(self) -> &'static str {
        self.name()
    }
}

impl Rng {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `next_u32`")]
    pub fn word(&mut self) -> u32 {
        self.next_u32()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `next_u64`")]
    pub fn long(&mut self) -> u64 {
        self.next_u64()
    }
}

impl Seed {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `into_rng`")]
    pub fn roll(self) -> Rng {
        self.into_rng()
    }
}

impl crate::protocols::http1::client::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http1::server::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http2::client::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http2::server::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl<K: Copy + Ord> TimerQueue<K> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `schedule`")]
    pub fn want(&mut self, key: K, at: Option<Instant>) {
        self.schedule(key, at);
    }
}

impl<T: Copy> crate::protocols::tunnel::Machine<T> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}
