//! The outer TLS layer of a connection to an HTTPS proxy (`spec/proxies.md`). It implements
//! [`Socket`], so that any other transport can run on top of it.

use super::channel::{Finish, Socket, Stop};
use super::{Event, Session as _, Tls};
use crate::transport::tls::Rejection;
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::Fault;
use pico_core::log_event::{HandshakeError, ProxyError};

/// The TLS session with an HTTPS proxy, which lasts for the whole connection.
#[derive(Debug)]
pub(super) struct ProxyTls {
    tls: Tls,
    /// The number of plaintext bytes that are encrypted but not yet fully written to the socket.
    sealed: usize,
    finish: Finish,
    /// Whether an [`Event::Expiring`] from this session still has to be passed to the state
    /// machine.
    pub(super) expires: bool,
}

/// A socket adapter that transparently encrypts and decrypts with the proxy's TLS session.
pub(super) struct UnderTls<'a, S> {
    proxy: &'a mut ProxyTls,
    socket: &'a mut S,
}

impl ProxyTls {
    pub(super) const fn new(tls: Tls) -> Self {
        Self { tls, sealed: 0, finish: Finish::No, expires: false }
    }

    /// Wraps `socket` in this TLS session, after trying to flush pending output.
    pub(super) fn over<'a, S: Socket>(&'a mut self, socket: &'a mut S) -> UnderTls<'a, S> {
        let mut under = UnderTls { proxy: self, socket };
        // A write error is reported by a later read.
        let _ = under.flush();
        under
    }

    pub(super) fn rejection(&self) -> Option<&Rejection> {
        self.tls.rejection.as_deref()
    }

    /// Returns whether all encrypted records have been written to the socket.
    pub(super) fn is_flushed(&self) -> bool {
        self.tls.outbox().is_empty()
    }
}

impl<S: Socket> UnderTls<'_, S> {
    fn flush(&mut self) -> Result<(), Stop> {
        while !self.proxy.tls.outbox().is_empty() {
            let written = self.socket.write(self.proxy.tls.outbox())?;
            self.proxy.tls.sent(written);
        }
        if self.proxy.finish == Finish::Requested {
            self.socket.finish();
            self.proxy.finish = Finish::Done;
        }
        Ok(())
    }
}

impl<S: Socket> Socket for UnderTls<'_, S> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        loop {
            match self.proxy.tls.poll() {
                Ok(Some(Event::Bytes(bytes) | Event::Plain(bytes))) => return Ok(bytes),
                Ok(Some(Event::End | Event::Truncated)) => return Ok(BytesMut::new()),
                // The handshake is done. Yield, so that the CONNECT request is sent before its
                // response is read.
                Ok(Some(Event::Open)) => return Err(Stop::Later),
                Ok(Some(Event::Negotiated(_))) => {}
                Ok(Some(Event::Expiring)) => self.proxy.expires = true,
                Ok(None) => {
                    let _ = self.flush();
                    let bytes = self.socket.read()?;
                    // Treat a FIN without `close_notify` as end of stream: the inner protocol
                    // detects truncation itself.
                    if bytes.is_empty() {
                        return Ok(bytes);
                    }
                    self.proxy.tls.received(bytes);
                }
                Err(why) => {
                    // Send the TLS alert to the proxy.
                    let _ = self.flush();
                    let HandshakeError::Tls(why) = why else {
                        return Err(Stop::Broken(Fault::Reset));
                    };
                    return Err(Stop::Broken(Fault::Proxy(ProxyError::Tls(why))));
                }
            }
        }
    }

    /// Reports plaintext as written only after the socket has accepted all records that contain it.
    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.flush()?;
        if self.proxy.sealed == 0 {
            self.proxy.sealed = self.proxy.tls.seal(outbox);
            outbox.commit(self.proxy.sealed);
            self.flush()?;
        }
        match std::mem::take(&mut self.proxy.sealed) {
            0 => Err(Stop::Pending),
            taken => Ok(taken),
        }
    }

    fn finish(&mut self) {
        if self.proxy.finish == Finish::No {
            self.proxy.tls.finish();
            self.proxy.finish = Finish::Requested;
            let _ = self.flush();
        }
    }
}
