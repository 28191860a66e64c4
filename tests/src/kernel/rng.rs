//! A fast RNG for hot paths, with 64 bits of state and a few multiplications per number.

use crate::draw::Draw;

/// A deterministic stream of random numbers (`SplitMix64`).
///
/// Each purpose forks its own stream, so that consuming numbers from one does not affect another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) const fn new(key: u64) -> Self {
        Self(key)
    }

    /// Derives an independent random stream, identified by `name`. The result depends on the
    /// current state, so call this only before drawing any number from the parent stream.
    pub(super) const fn fork(self, name: u64) -> Self {
        Self(mix(self.0 ^ mix(name.wrapping_add(STEP))))
    }

    pub(super) const fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0)
    }

    /// Derives a child stream by consuming exactly one number, so that the amount of randomness
    /// used for one packet does not affect the next packet.
    pub(super) const fn split(&mut self) -> Self {
        Self(self.next_u64())
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        let wide = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the high half of a 128-bit product fits 64 bits")
    }
}

impl Draw for Rng {
    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).expect("the value fits in a usize")
    }

    fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    fn chance(&mut self, some: u64, many: u64) -> bool {
        self.below(many) < some
    }
}

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

const fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
