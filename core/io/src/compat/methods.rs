//! The former names of renamed methods.

use crate::transport::stream::Channel;
use crate::transport::wire::{Channel, PendingHandshakes};
use pico_core::Instant;
use pico_core::log_event::{HandshakeError, LogEvent};

impl Channel {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `handshake_error`")]
    pub fn distrust(&mut self) -> Option<HandshakeError> {
        self.handshake_error()
    }
}

impl PendingHandshakes {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `report_failure`")]
    pub fn distrust(
        &mut self,
        now: Instant,
        channel: &mut Channel,
        why: Option<HandshakeError>,
    ) -> Option<LogEvent> {
        self.report_failure(now, channel, why)
    }
}
