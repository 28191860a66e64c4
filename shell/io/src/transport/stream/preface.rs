//! The preface stage, which reads the first bytes of an accepted connection before its transport
//! starts.
//!
//! A port has a list of [`Preface`]s, which run in order. Each can consume a header or only peek,
//! and the bytes that it leaves reach the next stage unchanged. The state machine learns of the
//! connection only afterwards. Until then, the connection counts as a pending handshake, with the
//! timeout and the limit of TLS handshakes. Health checks and port scans routinely end in this
//! stage, so a connection that closes without sending anything is not logged.

mod fixed_port;
mod local_clients;
mod passthrough;
mod proxy_header;

pub(crate) use fixed_port::FixedEndpoint;
pub(crate) use local_clients::{LocalAddress, RemoteClientHeader};
pub use passthrough::Passthrough;
pub(crate) use proxy_header::ProxyHeader;
pub use proxy_header::ProxyProtocol;

use super::input_buffer::InputBuffer;
use super::{Socket, Stop, Transport};
use bytes::{Buf as _, BytesMut};
use pico_core::Outbox;
use pico_core::host::{ConnectionInfo, Fault};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// A parser for the first bytes of a connection. All connections of a port share it.
pub trait Preface: Debug + Send + Sync + RefUnwindSafe {
    /// Returns whether the preface applies to a connection that is accepted now.
    fn is_enabled(&self) -> bool {
        true
    }

    /// Returns the maximum number of bytes to inspect. A connection that needs more is rejected.
    fn limit(&self) -> usize;

    /// Inspects the bytes received so far, up to the limit.
    ///
    /// The first call has no bytes unless an earlier preface left some, so a preface can decide by
    /// the peer's address alone. `facts` should be changed only together with a reply or a final
    /// verdict.
    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict;

    /// Returns what to log if a connection times out in this preface, or closes after sending only
    /// part of what the preface needs.
    fn incomplete_rejection(&self) -> Option<Rejection> {
        None
    }
}

/// What is known about a connection so far.
#[derive(Debug)]
#[non_exhaustive]
pub struct ConnectionMetadata {
    /// The client's address. If a preface replaces it, the socket's peer is reported as the proxy.
    pub peer: SocketAddr,
    /// Additional facts for the state machine.
    pub info: ConnectionInfo,
    /// Whether the state machine needs the socket's own address, even without other facts.
    pub needs_local_address: bool,
}

/// The decision of a [`Preface`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// Inspect again once this many bytes have arrived in total, and at least one more than now.
    NeedBytes(usize),
    /// Consume this many bytes, and continue with the next preface or the port's transport.
    Continue(usize),
    /// Consume this many bytes, skip the remaining prefaces, and use this transport.
    SelectTransport(usize, Transport),
    /// Consume the inspected bytes, send this reply, and inspect what follows. The peer must wait for
    /// the reply.
    Reply(&'static [u8]),
    /// Close the connection, and log why.
    Reject(Rejection),
    /// Like `Reject`, after one attempt to send this error message.
    RejectWithReply(Rejection, Vec<u8>),
}

/// The reason why a [`Preface`] closed a connection, as it appears in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rejection {
    /// The name of the port.
    pub port: &'static str,
    /// What is wrong with the connection.
    pub reason: &'static str,
    /// What the operator can do about it.
    pub hint: &'static str,
}

/// Selects plain TCP for a client that sends HTTP to a TLS port (`accept-plain`).
#[derive(Debug)]
pub(crate) struct PlainHttp;

impl PlainHttp {
    /// Returns whether a connection's first bytes are HTTP. Some clients send an empty line first.
    pub(super) fn matches(bytes: &[u8]) -> bool {
        bytes.first().is_some_and(|byte| byte.is_ascii_alphabetic() || b"\r\n".contains(byte))
    }
}

impl Preface for PlainHttp {
    fn limit(&self) -> usize {
        1
    }

    fn inspect(&self, bytes: &[u8], _: &mut ConnectionMetadata) -> Verdict {
        match bytes {
            [] => Verdict::NeedBytes(1),
            _ if Self::matches(bytes) => Verdict::SelectTransport(0, Transport::Plain),
            _ => Verdict::Continue(0),
        }
    }
}

/// The progress of one connection through its port's prefaces.
#[derive(Debug)]
pub(super) struct Stage {
    remaining_prefaces: VecDeque<Arc<dyn Preface>>,
    input: InputBuffer,
    /// The reply that the socket has not accepted yet.
    outbox: Outbox,
    /// The number of bytes that the current preface waits for.
    bytes_needed: usize,
    rejection: Option<Rejection>,
    pub(super) metadata: ConnectionMetadata,
}

impl Stage {
    pub(super) fn new(remaining: VecDeque<Arc<dyn Preface>>, peer: SocketAddr) -> Self {
        let metadata = ConnectionMetadata {
            peer,
            info: ConnectionInfo::default(),
            needs_local_address: false,
        };
        Self {
            remaining_prefaces: remaining,
            input: InputBuffer::default(),
            outbox: Outbox::new(),
            bytes_needed: 0,
            rejection: None,
            metadata,
        }
    }

    /// Returns what to log about a connection that has ended in this stage.
    pub(super) fn rejection(&self, timed_out: bool) -> Option<Rejection> {
        let waiting =
            self.remaining_prefaces.front().filter(|_| timed_out || !self.input.bytes.is_empty());
        self.rejection.or_else(|| waiting?.incomplete_rejection())
    }

    /// Writes the pending reply.
    pub(super) fn flush(&mut self, socket: &mut impl Socket) -> Result<(), Stop> {
        while !self.outbox.is_empty() {
            let written = socket.write(&self.outbox)?;
            self.outbox.advance(written);
        }
        Ok(())
    }

    /// Reads until all prefaces have decided, and replaces `transport` if one of them selects a
    /// transport. Returns the unconsumed bytes.
    pub(super) fn run(
        &mut self,
        socket: &mut impl Socket,
        transport: &mut Transport,
    ) -> Result<BytesMut, Stop> {
        const REJECTED: Stop = Stop::Broken(Fault::Reset);
        while let Some(preface) = self.remaining_prefaces.front() {
            let limit = preface.limit();
            if self.bytes_needed > limit {
                return Err(REJECTED);
            }
            while self.input.bytes.len() < self.bytes_needed {
                if !self.input.refill(|_| 0) {
                    let bytes = socket.read()?;
                    if bytes.is_empty() || !self.outbox.is_empty() {
                        return Err(REJECTED);
                    }
                    self.input.push(bytes);
                }
            }
            // Hide the bytes beyond the limit, so that the verdict does not depend on read sizes.
            let bytes = self.input.bytes.get(..limit).unwrap_or(&self.input.bytes);
            let consumed = match preface.inspect(bytes, &mut self.metadata) {
                Verdict::NeedBytes(total) => {
                    self.bytes_needed = total.max(bytes.len() + 1);
                    continue;
                }
                Verdict::Continue(consumed) => consumed,
                Verdict::SelectTransport(consumed, selected) => {
                    *transport = selected;
                    self.remaining_prefaces.clear();
                    consumed
                }
                Verdict::Reply(reply) => {
                    self.input.bytes.advance(bytes.len());
                    self.bytes_needed = 1;
                    self.outbox.put(reply);
                    // If the socket is not ready, the next write of the channel sends the reply.
                    let _ = self.flush(socket);
                    continue;
                }
                Verdict::RejectWithReply(rejection, message) => {
                    self.rejection = Some(rejection);
                    self.outbox.put(&message);
                    let _ = self.flush(socket);
                    return Err(REJECTED);
                }
                Verdict::Reject(rejection) => {
                    self.rejection = Some(rejection);
                    return Err(REJECTED);
                }
            };
            if consumed > bytes.len() {
                debug_assert!(false, "a preface consumed bytes that it has not seen");
                return Err(REJECTED);
            }
            self.input.bytes.advance(consumed);
            self.remaining_prefaces.pop_front();
            self.bytes_needed = 0;
        }
        // Even an empty slice would keep the driver's read buffer allocated.
        Ok(Some(self.input.take()).filter(|rest| !rest.is_empty()).unwrap_or_default())
    }
}
