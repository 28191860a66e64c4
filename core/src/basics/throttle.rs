//! Rate limiting for log events, so that a peer that can trigger an event cannot flood the log.
//! This module does not limit requests.

use crate::basics::time::Instant;
use core::time::Duration;

/// Limits how often one kind of event is logged, and counts the suppressed occurrences.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    suppress_until: Option<Instant>,
    suppressed: u64,
}

impl Throttle {
    /// Records an occurrence of the event and returns `None` if it should be suppressed.
    ///
    /// Otherwise returns the number of occurrences suppressed since the last report, and suppresses
    /// further ones for the duration `silence`.
    pub fn admit(&mut self, now: Instant, silence: Duration) -> Option<u64> {
        if self.suppress_until.is_some_and(|until| now < until) {
            self.suppressed = self.suppressed.saturating_add(1);
            return None;
        }
        self.suppress_until = Some(now + silence);
        Some(core::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_counts_suppressed_messages() {
        let mut throttle = Throttle::default();
        let mut tell = |second| {
            throttle.admit(Instant::ZERO + Duration::from_secs(second), Duration::from_secs(10))
        };
        assert_eq!([0, 1, 9, 10, 20].map(&mut tell), [Some(0), None, None, Some(2), Some(0)]);
    }
}
