//! Deterministic random numbers: each state machine receives a seed and derives named seeds from
//! it.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

/// A 32-byte seed from which all of a state machine's randomness is derived.
///
/// A machine [forks](Self::fork) a separate seed for each purpose, so that consuming an extra
/// random number for one purpose does not change the sequence of another. In production the seed
/// comes from the operating system. It must stay secret, and be new at each start, because tenants'
/// credentials, nonces and WebSocket masking keys are derived from it.
#[derive(Clone, PartialEq, Eq)]
pub struct Seed([u8; 32]);

impl Seed {
    /// Creates a seed from 32 bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Creates a predictable seed for tests and simulations.
    pub fn from_u64(number: u64) -> Self {
        let mut bytes = [0; 32];
        for (to, from) in bytes.iter_mut().zip(number.to_le_bytes()) {
            *to = from;
        }
        Self(bytes)
    }

    /// Derives an independent seed for the purpose `name`.
    #[must_use]
    pub fn fork(&self, name: &str) -> Self {
        self.fork_at(name, 0)
    }

    /// Derives an independent seed for instance number `index` of the purpose `name`.
    #[must_use]
    pub fn fork_at(&self, name: &str, index: u64) -> Self {
        let mut rng = ChaCha8Rng::from_seed(self.0);
        // Fibonacci hashing: multiplying by 2^64 divided by the golden ratio spreads consecutive
        // indexes apart (Knuth, volume 3, section 6.4).
        rng.set_stream(fnv1a(name.as_bytes()) ^ index.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut bytes = [0; 32];
        rng.fill_bytes(&mut bytes);
        Self(bytes)
    }

    /// Converts the seed into a random number generator.
    pub fn into_rng(self) -> Rng {
        Rng(ChaCha8Rng::from_seed(self.0))
    }

    /// Returns this seed's RNG, advanced as if [`Rng::next_u32`] had been called `words` times.
    pub(crate) fn rng_at_word(&self, words: u64) -> Rng {
        let mut rng = self.clone().into_rng();
        rng.0.set_word_pos(words.into());
        rng
    }
}

/// Omits the seed's value, which is a secret.
impl core::fmt::Debug for Seed {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Seed(..)")
    }
}

/// A deterministic random number generator (RNG), based on `ChaCha8`.
#[derive(Clone, Debug)]
pub struct Rng(ChaCha8Rng);

impl Rng {
    /// Returns a random `u32`.
    pub fn next_u32(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// Returns a random `u64`.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0. The bias is less than `bound /
    /// 2^64`.
    pub fn below(&mut self, bound: u64) -> u64 {
        let wide = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the high half of a 128-bit product fits 64 bits")
    }
}

/// Computes the 64-bit FNV-1a hash, which is stable across platforms and releases. It is suitable
/// for names and sharding, but is not cryptographic.
pub fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The `SplitMix64` mixing function, which maps nearby numbers to unrelated ones (Steele, Lea and
/// Flood, 2014).
pub(crate) const fn splitmix64(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
