//! The exchange of a health check that completes its connection to a TCP service.

use crate::agent::options::ProxyProtocol;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::interface::host::Event;
use crate::protocols::proxy_protocol::{encode_v1, encode_v2_local};
use bytes::Buf as _;

/// Sends the PROXY header, if any, and reads until the service closes the connection. Closing with
/// an unread greeting would cause a TCP reset, which services log as an error.
#[derive(Debug)]
pub(super) struct BannerReader {
    pub(super) outbox: Outbox,
    /// The number of bytes that may still be read.
    pub(super) read_capacity: usize,
}

impl BannerReader {
    pub(super) fn new(header: Option<ProxyProtocol>, service: SocketAddr) -> Self {
        let mut outbox = Outbox::new();
        match header {
            // Not every service accepts `PROXY UNKNOWN`.
            Some(ProxyProtocol::V1) => outbox.put(&encode_v1(service, service)),
            Some(ProxyProtocol::V2) => outbox.put(&encode_v2_local()),
            None => {}
        }
        Self { outbox, read_capacity: GREETING_MAX_BYTES }
    }

    pub(super) fn on_socket_event(&mut self, event: Event) {
        match event {
            Event::Sent(count) => self.outbox.advance(count.min(self.outbox.len())),
            Event::Received(bytes) => {
                self.read_capacity = self.read_capacity.saturating_sub(bytes.len());
            }
            Event::Eof | Event::Truncated | Event::Lost(_) => self.read_capacity = 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.read_capacity == 0 && self.outbox.is_empty()
    }
}

/// The first [`PREFIX_BYTES`] that a service has sent.
#[derive(Debug)]
pub(super) struct BannerPrefix(Vec<u8>);

impl BannerPrefix {
    pub(super) const EMPTY: Self = Self(Vec::new());

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.0.extend(bytes.iter().take(PREFIX_BYTES - self.0.len()));
    }

    /// Returns whether the service is known to block hosts that connect without logging in.
    pub(super) fn blocks_probing_hosts(&self) -> bool {
        // A short MySQL packet with sequence number 0: a version 10 handshake, or an error.
        let is_mysql = matches!(self.0.as_slice(), [_, 0, 0, 0, 10 | 0xff]);
        is_mysql || self.0.starts_with(b"SSH-")
    }
}

/// The number of bytes that identify a protocol.
const PREFIX_BYTES: usize = 5;
/// The number of bytes after which a check closes a connection on which the service keeps sending.
const GREETING_MAX_BYTES: usize = 16 * 1024;
