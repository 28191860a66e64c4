//! The released way to accept plain HTTP on a TLS port: a flag on the TLS session.

use crate::transport::wire::{Channel, Origin, PlainHttp, Preface, Tls, Wire, Wires};
use pico_core::host::Port;
use std::mem;
use std::sync::Arc;

impl Tls {
    /// Sets whether clients that use plain HTTP instead of TLS are also accepted.
    #[must_use]
    pub fn or_plain(mut self, or_plain: bool) -> Self {
        self.or_plain = or_plain;
        self
    }
}

impl Wires {
    /// Creates the transport for a connection accepted on `port`. [`accept`](Self::accept) creates
    /// the connection's channel in one step.
    pub fn accepted(&mut self, port: Port) -> Wire {
        let mut wire = self.transport(port);
        if let Wire::Tls(tls) = &mut wire {
            tls.or_plain = self.accepts_plain(port);
        }
        wire
    }
}

impl Channel {
    /// Creates the channel for a connection that was accepted or is being dialed.
    pub fn new(origin: Origin, mut wire: Wire) -> Self {
        let or_plain =
            if let Wire::Tls(tls) = &mut wire { mem::take(&mut tls.or_plain) } else { false };
        let preface = or_plain.then(|| Arc::new(PlainHttp) as Arc<dyn Preface>);
        Self::with_prefaces(origin, wire, preface.into_iter().collect())
    }
}
