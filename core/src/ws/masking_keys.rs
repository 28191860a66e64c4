//! What a client masks its frames by (RFC 6455, section 5.3).

use super::codec::Key;
use crate::seed::{Dice, Seed};
use alloc::boxed::Box;

/// The keys that a seed stands for, one after the other.
#[derive(Debug)]
pub(super) struct MaskingKeys {
    seed: Seed,
    drawn: u64,
    /// None while the connection is idle: it is six times as large as the rest.
    dice: Option<Box<Dice>>,
}

impl MaskingKeys {
    pub(super) const fn new(seed: Seed) -> Self {
        Self { seed, drawn: 0, dice: None }
    }

    pub(super) fn next(&mut self) -> Key {
        let dice = self.dice.get_or_insert_with(|| Box::new(self.seed.roll_behind(self.drawn)));
        self.drawn += 1;
        dice.word().to_le_bytes()
    }

    /// Gives back memory, which changes no key.
    pub(super) fn shrink(&mut self) {
        self.dice = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_go_on_where_they_were_after_a_rest() {
        let (mut masks, mut dice) = (MaskingKeys::new(Seed::from_u64(1)), Seed::from_u64(1).roll());
        for at in 0..1_000 {
            assert_eq!(masks.next(), dice.word().to_le_bytes());
            if at % 101 < 3 {
                masks.shrink();
            }
        }
    }
}
