//! Notices that the process did not run for a while, as after `SIGSTOP`, in a suspended VM, or
//! without CPU time.
//!
//! A state machine has no other sign of a pause than a timer that fires late. A timeout that has
//! expired during a pause says nothing about the peer, whose response may be waiting in the socket.

use super::time::Instant;
use core::time::Duration;

/// Distinguishes a pause of the process from the ordinary delay of a timer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PauseDetector {
    threshold: Duration,
}

impl PauseDetector {
    /// The detector for the timeout of a peer's response, such as that to a ping.
    pub(crate) const FOR_RESPONSES: Self = Self::new(Duration::from_millis(250));

    /// Creates a detector for which a timer that is at least `threshold` late indicates a pause.
    pub(crate) const fn new(threshold: Duration) -> Self {
        Self { threshold }
    }

    /// Returns how late a timer that was `due` is, if that indicates a pause.
    pub(crate) fn pause(self, now: Instant, due: Instant) -> Option<Duration> {
        Some(now.since(due)).filter(|late| *late >= self.threshold)
    }

    pub(crate) fn was_paused(self, now: Instant, due: Instant) -> bool {
        self.pause(now, due).is_some()
    }

    /// Returns the new deadline for a timeout that has expired during a pause. The driver has read
    /// the sockets by then.
    pub(crate) fn extended_deadline(self, now: Instant) -> Instant {
        now + self.threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timer_that_is_late_by_the_threshold_indicates_a_pause() {
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        let detector = PauseDetector::new(Duration::from_millis(200));
        assert_eq!(detector.pause(at(0), at(1_000)), None);
        assert_eq!(detector.pause(at(1_199), at(1_000)), None);
        assert_eq!(detector.pause(at(4_000), at(1_000)), Some(Duration::from_secs(3)));
    }
}
