//! The released way to accept plain HTTP on a TLS port: a flag on the TLS session.

use crate::transport::stream::{
    Channel, Origin, PlainHttp, Preface, Tls, Transport, TransportFactory,
};
use pico_core::host::Port;
use std::mem;
use std::sync::Arc;

impl Tls {
    /// Sets whether clients that use plain HTTP instead of TLS are also accepted.
    #[must_use]
    pub fn or_plain(mut self, or_plain: bool) -> Self {
        self.accepts_plain = or_plain;
        self
    }
}

impl TransportFactory {
    /// Creates the transport for a connection accepted on `port`. [`accept`](Self::accept) creates
    /// the connection's channel in one step.
    pub fn accepted(&mut self, port: Port) -> Transport {
        let mut transport = self.default_transport(port);
        if let Transport::Tls(tls) = &mut transport {
            tls.accepts_plain = self.accepts_plain(port);
        }
        transport
    }
}

impl Channel {
    /// Creates the channel for a connection that was accepted or is being dialed.
    pub fn new(origin: Origin, mut transport: Transport) -> Self {
        let or_plain = if let Transport::Tls(tls) = &mut transport {
            mem::take(&mut tls.accepts_plain)
        } else {
            false
        };
        let preface = or_plain.then(|| Arc::new(PlainHttp) as Arc<dyn Preface>);
        Self::with_prefaces(origin, transport, preface.into_iter().collect())
    }
}
