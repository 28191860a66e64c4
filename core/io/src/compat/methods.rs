//! The former names of renamed methods.

use crate::sys::clock::Clock;
use crate::transport::stream::Channel;
use crate::transport::wire::{Channel, PendingHandshakes};
use pico_core::log_event::{HandshakeError, LogEvent};
use pico_core::{Instant, UnixTime};

impl Channel {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `handshake_error`")]
    pub fn distrust(&mut self) -> Option<HandshakeError> {
        self.handshake_error()
    }
}

impl Clock {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `unix_time`")]
    pub fn wall() -> UnixTime {
        Self::unix_time()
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
