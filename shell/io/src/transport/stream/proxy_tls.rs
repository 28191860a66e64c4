//! The outer TLS layer of a connection to an HTTPS proxy (`spec/agent.md`). It implements
//! [`Socket`], so that any other transport can run on top of it.

use super::channel::{Socket, Stop, WriteShutdown};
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
    encrypted_bytes: usize,
    write_shutdown: WriteShutdown,
    /// Whether only closing records remain to be written.
    is_closing: bool,
    /// Whether an [`Event::Expiring`] from this session still has to be passed to the state
    /// machine.
    pub(super) has_pending_expiry: bool,
}

/// A socket adapter that transparently encrypts and decrypts with the proxy's TLS session.
pub(super) struct TlsSocket<'a, S> {
    proxy: &'a mut ProxyTls,
    socket: &'a mut S,
}

impl ProxyTls {
    pub(super) const fn new(tls: Tls) -> Self {
        Self {
            tls,
            encrypted_bytes: 0,
            write_shutdown: WriteShutdown::NotRequested,
            is_closing: false,
            has_pending_expiry: false,
        }
    }

    /// Wraps `socket` in this TLS session, after trying to flush pending output.
    pub(super) fn wrap<'a, S: Socket>(&'a mut self, socket: &'a mut S) -> TlsSocket<'a, S> {
        let mut under = TlsSocket { proxy: self, socket };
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

impl<S: Socket> TlsSocket<'_, S> {
    fn flush(&mut self) -> Result<(), Stop> {
        while !self.proxy.tls.outbox().is_empty() {
            let written = if self.proxy.is_closing {
                self.socket.write_last(self.proxy.tls.outbox())?
            } else {
                self.socket.write(self.proxy.tls.outbox())?
            };
            self.proxy.tls.sent(written);
        }
        if self.proxy.write_shutdown == WriteShutdown::Requested {
            self.socket.finish();
            self.proxy.write_shutdown = WriteShutdown::Done;
        }
        Ok(())
    }
}

impl<S: Socket> Socket for TlsSocket<'_, S> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        loop {
            match self.proxy.tls.poll() {
                Ok(Some(Event::Bytes(bytes))) => return Ok(bytes),
                Ok(Some(Event::End | Event::Truncated)) => return Ok(BytesMut::new()),
                // The handshake is done. Yield, so that the CONNECT request is sent before its
                // response is read.
                Ok(Some(Event::Open)) => return Err(Stop::Later),
                Ok(Some(Event::Negotiated(_))) => {}
                Ok(Some(Event::Expiring)) => self.proxy.has_pending_expiry = true,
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
        if self.proxy.encrypted_bytes == 0 {
            self.proxy.encrypted_bytes = self.proxy.tls.seal(outbox);
            outbox.commit(self.proxy.encrypted_bytes);
            self.flush()?;
        }
        match std::mem::take(&mut self.proxy.encrypted_bytes) {
            0 => Err(Stop::Pending),
            taken => Ok(taken),
        }
    }

    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.proxy.is_closing = true;
        self.write(outbox)
    }

    fn finish(&mut self) {
        if self.proxy.write_shutdown == WriteShutdown::NotRequested {
            self.proxy.is_closing = true;
            self.proxy.tls.finish();
            self.proxy.write_shutdown = WriteShutdown::Requested;
            let _ = self.flush();
        }
    }
}
