//! Exponential backoff without jitter.

use core::time::Duration;

/// A delay that starts at `min` and doubles with each further failure, up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff with these bounds.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max }
    }

    /// Returns the delay after a failure that followed `earlier` consecutive failures.
    pub fn delay(self, earlier: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum_and_never_overflows() {
        let backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(15));
        let delays = [0, 1, 2, 3, 32, u32::MAX].map(|earlier| backoff.delay(earlier).as_secs());
        assert_eq!(delays, [2, 4, 8, 15, 15, 15]);
    }
}
