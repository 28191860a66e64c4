//! Generation of a client's masking keys (RFC 6455, section 5.3).

use super::codec::MaskingKey;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};

/// A deterministic sequence of masking keys derived from a seed.
#[derive(Debug)]
pub(super) struct MaskingKeys {
    seed: Seed,
    generated: u64,
    /// The RNG, which is dropped while the connection is idle because it is six times as large as
    /// the other fields.
    rng: Option<Box<Rng>>,
}

impl MaskingKeys {
    pub(super) const fn new(seed: Seed) -> Self {
        Self { seed, generated: 0, rng: None }
    }

    pub(super) fn next(&mut self) -> MaskingKey {
        let rng = self.rng.get_or_insert_with(|| Box::new(self.seed.rng_at_word(self.generated)));
        self.generated += 1;
        rng.next_u32().to_le_bytes()
    }

    /// Drops the RNG to save memory. The key sequence later resumes at the same position.
    pub(super) fn shrink(&mut self) {
        self.rng = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masking_key_sequence_continues_after_shrinking() {
        let mut masks = MaskingKeys::new(Seed::from_u64(1));
        let mut rng = Seed::from_u64(1).into_rng();
        for at in 0..1_000 {
            assert_eq!(masks.next(), rng.next_u32().to_le_bytes());
            if at % 101 < 3 {
                masks.shrink();
            }
        }
    }
}
