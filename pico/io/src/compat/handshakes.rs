//! The released way to record a failed Noise handshake.

use crate::transport::stream::PendingHandshakes;

impl PendingHandshakes {
    /// Records a failed Noise handshake. Returns `None` if it should not be logged, or else the
    /// number of failures suppressed since the last report.
    #[deprecated(note = "use `report_failure`, which also builds the event")]
    pub fn tell(&mut self, now: pico_core::Instant) -> Option<u64> {
        self.record_noise_failure(now)
    }
}
