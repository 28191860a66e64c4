//! Inherent versions of the [`Session`] methods of [`Noise`], for callers that predate the trait.

use crate::transport::stream::{Event, Noise, Session};
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::log_event::HandshakeError;

impl Noise {
    /// Passes received bytes to the session. See [`Session::received`].
    pub fn hear(&mut self, bytes: BytesMut) {
        Session::received(self, bytes);
    }

    /// Returns the next event. See [`Session::poll`].
    pub fn poll(&mut self) -> Result<Option<Event>, HandshakeError> {
        Session::poll(self)
    }

    /// Encrypts data from `outbox`. See [`Session::seal`].
    pub fn seal(&mut self, outbox: &Outbox) -> usize {
        Session::seal(self, outbox)
    }

    /// Queues the end-of-stream record. See [`Session::finish`].
    pub fn finish(&mut self) {
        Session::finish(self);
    }

    /// Returns the bytes waiting for the socket. See [`Session::outbox`].
    pub const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Reports bytes written to the socket. See [`Session::sent`].
    pub fn sent(&mut self, count: usize) {
        Session::sent(self, count);
    }

    /// Returns whether the session is established. See [`Session::is_open`].
    pub fn is_open(&self) -> bool {
        Session::is_open(self)
    }

    /// Reports that the socket closed unexpectedly. See [`Session::cut`].
    pub fn cut(&mut self) -> Option<HandshakeError> {
        Session::cut(self)
    }
}
