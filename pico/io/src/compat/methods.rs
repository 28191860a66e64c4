//! The former names of renamed methods.

use crate::driver::mail::Mailboxes;
use crate::sys::clock::Clock;
use crate::transport::stream::{Channel, DialProfile, PendingHandshakes, TransportFactory};
use crate::transport::tls::TlsPort;
use pico_core::id::ConnId;
use pico_core::log_event::{HandshakeError, LogEvent};
use pico_core::{Instant, UnixTime};
use std::sync::Arc;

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

    #[doc(hidden)]
    #[deprecated(note = "renamed to `pop_expired`")]
    pub fn late(&mut self, now: Instant) -> Option<ConnId> {
        self.pop_expired(now)
    }
}

impl TransportFactory {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_tls`")]
    #[must_use]
    pub fn secured(self, tls: Vec<Arc<TlsPort>>, connection_limit: usize) -> Self {
        self.with_tls(tls, connection_limit)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_dial_profiles`")]
    #[must_use]
    pub fn dialling(self, profiles: Arc<[DialProfile]>) -> Self {
        self.with_dial_profiles(profiles)
    }
}

impl<L> Mailboxes<L> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `abort`")]
    pub fn cut(&self) {
        self.abort();
    }
}
