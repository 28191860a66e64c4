//! The former names of renamed methods.

use crate::access::auth::Revoked;
use crate::basics::id::ConnId;
use crate::basics::outbox::Outbox;
use crate::basics::reason::{Codes, Reason};
use crate::basics::seed::{Rng, Seed};
use crate::basics::throttle::Throttle;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::interface::host::{Action, Interest};
use crate::protocols::tunnel::{ClientHandshake, HandshakeEvent, Refusal};
use alloc::collections::VecDeque;
use core::time::Duration;

impl ClientHandshake {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `abort`")]
    pub fn give_up(&mut self, reason: Reason) -> HandshakeEvent {
        self.abort(reason)
    }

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

impl Reason {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `codes`")]
    pub const fn told(self) -> Codes {
        self.codes()
    }
}

impl Refusal {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_permanent`")]
    pub const fn lasts(status: u16) -> bool {
        Self::is_permanent(status)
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

impl Throttle {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `admit`")]
    pub fn tell(&mut self, now: Instant, silence: Duration) -> Option<u64> {
        self.admit(now, silence)
    }
}

impl crate::protocols::http1::client::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `was_truncated`")]
    pub fn was_cut(&self) -> bool {
        self.was_truncated()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http1::server::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `was_truncated`")]
    pub fn was_cut(&self) -> bool {
        self.was_truncated()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http2::client::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `was_truncated`")]
    pub fn was_cut(&self) -> bool {
        self.was_truncated()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_draining`")]
    pub fn is_leaving(&self) -> bool {
        self.is_draining()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_received_preface`")]
    pub fn is_greeted(&self) -> bool {
        self.has_received_preface()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_unresponsive`")]
    pub fn is_silent(&self) -> bool {
        self.is_unresponsive()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `read_capacity`")]
    pub fn room(&self) -> usize {
        self.read_capacity()
    }
}

impl crate::protocols::http2::server::Machine {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `was_truncated`")]
    pub fn was_cut(&self) -> bool {
        self.was_truncated()
    }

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
