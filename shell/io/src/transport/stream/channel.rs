//! Moves one connection's bytes between its state machine and its socket. All transports and all
//! drivers, including the simulator, share this read loop and write loop.

use super::preface::{FixedEndpoint, Preface, Rejection, Stage};
use super::proxy_tls::ProxyTls;
use super::{Event, Session as _, Transport};
use crate::transport::tls;
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::{ConnectionInfo, Fault, HandshakeFailure, Input, Notice, Port};
use pico_core::id::ConnId;
use pico_core::internal::client_hello::ParseResult;
use pico_core::log_event::{HandshakeError, ProxyError};
use pico_core::routing::EndpointId;
use rustls::pki_types::CertificateDer;
use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;

/// A non-blocking socket, as used by a [`Channel`].
pub trait Socket {
    /// Returns the received bytes. An empty buffer means end of stream (FIN).
    fn read(&mut self) -> Result<BytesMut, Stop>;

    /// Writes from `outbox` in one call and returns the number of bytes written, which is at least
    /// one.
    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop>;

    /// Writes the transport's closing record, such as `close_notify`. The connection may be closed
    /// next, so a full socket should accept these few bytes if it can.
    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.write(outbox)
    }

    /// Shuts down the write side by sending a FIN. Errors are ignored: they are caused by a reset
    /// from the peer, which the next read reports.
    fn finish(&mut self);
}

/// The reason why a socket operation made no progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The operation would block. The socket wakes its driver when it is ready.
    Pending,
    /// The socket has used up its budget for this turn. Retry in the next turn.
    Later,
    /// The connection failed with this I/O error.
    Broken(Fault),
}

/// The direction of a connection (outbound or inbound) and the peer's address.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// An outbound connection that the state machine dialed.
    Dialled(SocketAddr),
    /// An inbound connection accepted on this port. The driver allocated the connection ID and must
    /// release it.
    Accepted(Port, SocketAddr),
}

/// The transport state of one connection (handshake, encryption and shutdown), independent of the
/// socket type.
#[derive(Debug)]
pub struct Channel {
    transport: Transport,
    /// The outer TLS session, if the connection goes through an HTTPS proxy.
    proxy_tls: Option<Box<ProxyTls>>,
    /// The preface stage, until it has finished.
    preface: Option<Box<Stage>>,
    /// The facts that the prefaces found, until the state machine is notified.
    info: Option<Box<ConnectionInfo>>,
    origin: Origin,
    /// Whether the state machine has been notified of this connection.
    is_announced: bool,
    /// Whether the transport session has received any bytes.
    has_read: bool,
    /// Plaintext that was read ahead, either by a preface or together with a proxy's CONNECT
    /// response.
    read_ahead: BytesMut,
    read_state: ReadState,
    write_shutdown: WriteShutdown,
    /// The number of plaintext bytes that are encrypted but not yet fully written to the socket.
    /// They are reported as sent only afterwards, so that the state machine does not close the
    /// connection with output still buffered here.
    encrypted_bytes: usize,
    /// The error of a failed write. It is held back until the data that the peer sent earlier has
    /// been read.
    write_error: Option<Fault>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReadState {
    Active,
    /// Reading is paused until the state machine reports that it has read capacity again.
    Paused,
    /// The peer has closed its side of the stream.
    Ended,
    /// The TLS handshake failed, and further input is discarded while the error is sent to the
    /// peer. Closing with unread input would reset the connection, and the peer might never see the
    /// error.
    Discard,
}

/// The shutdown state of the write side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteShutdown {
    NotRequested,
    /// The FIN is sent once all output has been written.
    Requested,
    /// The transport's closing record is queued, but the socket has not accepted it yet.
    Queued,
    Done,
}

impl Channel {
    /// Creates the channel for a connection without prefaces.
    pub fn new(origin: Origin, transport: Transport) -> Self {
        Self::with_prefaces(origin, transport, VecDeque::new())
    }

    /// Creates the channel of a UDP flow, to which no preface or encryption applies.
    pub fn for_udp_flow(port: Port, peer: SocketAddr) -> Self {
        Self::new(Origin::Accepted(port, peer), Transport::Plain)
    }

    /// Creates the channel of a connection to the public port of `endpoint`.
    pub fn for_public_port(endpoint: EndpointId, peer: SocketAddr) -> Self {
        let preface: Arc<dyn Preface> = Arc::new(FixedEndpoint(endpoint));
        Self::with_prefaces(Origin::Accepted(Port::Proxy, peer), Transport::Plain, [preface].into())
    }

    /// Creates a channel that runs `prefaces` before it starts the transport `transport`.
    pub(crate) fn with_prefaces(
        origin: Origin,
        transport: Transport,
        prefaces: VecDeque<Arc<dyn Preface>>,
    ) -> Self {
        let (Origin::Dialled(peer) | Origin::Accepted(_, peer)) = origin;
        let preface = (!prefaces.is_empty()).then(|| Box::new(Stage::new(prefaces, peer)));
        let is_announced =
            matches!(origin, Origin::Accepted(..)) && preface.is_none() && transport.is_open();
        let read_state = ReadState::Active;
        let write_shutdown = WriteShutdown::NotRequested;
        let read_ahead = BytesMut::new();
        let proxy =
            if let Transport::Connect(connect) = &transport { connect.proxy_tls() } else { None };
        let proxy = proxy.map(Box::new);
        Self {
            transport,
            proxy_tls: proxy,
            preface,
            info: None,
            origin,
            is_announced,
            has_read: false,
            read_ahead,
            read_state,
            write_shutdown,
            encrypted_bytes: 0,
            write_error: None,
        }
    }

    /// Records that the TCP connect has completed. The state machine is notified before any
    /// handshake, so that it can estimate the round-trip time from the connect time.
    pub fn connected(&mut self) -> Event {
        self.is_announced = true;
        Event::Open
    }

    /// Returns the next event of the connection. `capacity` is the state machine's read capacity:
    /// at 0, reading pauses unless a handshake is in progress.
    pub fn read(&mut self, socket: &mut impl Socket, capacity: usize) -> Result<Event, Stop> {
        if let Some(stage) = &mut self.preface {
            let rest = stage.run(socket, &mut self.transport)?;
            self.end_preface(rest);
            if self.is_announced {
                return Ok(Event::Open);
            }
        }
        if self.proxy_tls.as_mut().is_some_and(|proxy| mem::take(&mut proxy.has_pending_expiry)) {
            return Ok(Event::Expiring);
        }
        let Some(mut proxy) = self.proxy_tls.take() else {
            return self.read_from(socket, capacity);
        };
        let found = self.read_from(&mut proxy.wrap(socket), capacity);
        self.proxy_tls = Some(proxy);
        found
    }

    /// Records the facts that the prefaces found, and passes the remaining bytes to the transport.
    fn end_preface(&mut self, rest: BytesMut) {
        if let (Some(stage), Origin::Accepted(_, peer)) = (self.preface.take(), &mut self.origin) {
            let mut info = stage.metadata.info;
            let direct = mem::replace(peer, stage.metadata.peer);
            info.proxy = (direct != *peer).then_some(direct);
            if stage.metadata.needs_local_address || info != ConnectionInfo::default() {
                self.info = Some(Box::new(info));
            }
        }
        match self.transport.session() {
            Some(_) if rest.is_empty() => {}
            Some(session) => {
                self.has_read = true;
                session.received(rest);
            }
            None => {
                self.read_ahead = rest;
                self.is_announced = true;
            }
        }
    }

    /// Adds the socket's own address to the facts about the connection, if there are any and no
    /// proxy has supplied the address to which the client connected.
    pub(crate) fn record_local_address(&mut self, local: impl FnOnce() -> Option<SocketAddr>) {
        if let Some(info) = &mut self.info {
            info.local = info.local.or_else(local);
        }
    }

    /// Takes the notice that must precede [`Input::Accepted`], if the connection has just opened
    /// and there are additional facts about it.
    pub fn take_notice(&mut self, conn: ConnId) -> Option<Notice> {
        self.info.take_if(|_| self.is_announced).map(|info| Notice::Accepting { conn, info })
    }

    fn read_from(&mut self, socket: &mut impl Socket, capacity: usize) -> Result<Event, Stop> {
        loop {
            // Handshakes proceed regardless of the state machine's read capacity.
            let full = capacity == 0 && self.transport.is_open();
            if full && self.read_state == ReadState::Active {
                self.read_state = ReadState::Paused;
            }
            if full || self.read_state == ReadState::Ended {
                return Err(self.write_error.map_or(Stop::Pending, Stop::Broken));
            }
            if self.read_state == ReadState::Discard {
                return Err(discard_input(socket));
            }
            let Some(session) = self.transport.session() else {
                if !self.read_ahead.is_empty() {
                    return Ok(Event::Bytes(mem::take(&mut self.read_ahead)));
                }
                let bytes = socket.read()?;
                if !bytes.is_empty() {
                    return Ok(Event::Bytes(bytes));
                }
                if let Some(fault) = self.write_error {
                    return Err(Stop::Broken(fault));
                }
                self.read_state = ReadState::Ended;
                return Ok(Event::End);
            };
            match session.poll() {
                Ok(Some(event)) => {
                    let known = mem::replace(&mut self.is_announced, true);
                    if event == Event::End {
                        self.read_state = ReadState::Ended;
                    }
                    if !known || event != Event::Open {
                        return Ok(event);
                    }
                    // Deliver the result of the TLS negotiation even without read capacity. The
                    // `Negotiated` event carries no application data, and the state machine waits
                    // for it before it accepts any data.
                    if self.is_tls()
                        && let Some(session) = self.transport.session()
                        && let Ok(Some(event)) = session.poll()
                    {
                        return Ok(event);
                    }
                }
                Ok(None) if self.finish_proxy_handshake() => {
                    if self.transport.is_open() {
                        return Ok(Event::Negotiated(None));
                    }
                }
                Ok(None) => {
                    // Send our pending handshake messages. A write error is reported by a later
                    // read.
                    let _ = self.flush(socket);
                    let bytes = socket.read()?;
                    match self.transport.session() {
                        Some(session) if !bytes.is_empty() => {
                            self.has_read = true;
                            session.received(bytes);
                        }
                        Some(_) | None => return self.on_truncated(),
                    }
                }
                Err(_) if self.is_tls() && !self.is_announced => {
                    self.read_state = ReadState::Discard;
                    self.write_shutdown = WriteShutdown::Requested;
                    let _ = self.flush(socket).and_then(|()| self.end(socket));
                }
                Err(why) => {
                    // Send any queued alert, so that the peer can see why the connection failed.
                    let _ = self.flush(socket);
                    return Err(Stop::Broken(handshake_fault(why)));
                }
            }
        }
    }

    /// Writes as much of `outbox` as the socket accepts, and returns the number of bytes consumed.
    /// Sends the FIN after the last byte if [`finish`](Self::finish) was called.
    pub fn write(
        &mut self,
        socket: &mut impl Socket,
        outbox: Option<&Outbox>,
    ) -> Result<usize, Stop> {
        if let Some(stage) = &mut self.preface {
            stage.flush(socket)?;
        }
        let Some(mut proxy) = self.proxy_tls.take() else { return self.write_to(socket, outbox) };
        let written = self.write_to(&mut proxy.wrap(socket), outbox);
        self.proxy_tls = Some(proxy);
        written
    }

    fn write_to(
        &mut self,
        socket: &mut impl Socket,
        outbox: Option<&Outbox>,
    ) -> Result<usize, Stop> {
        self.flush(socket)?;
        if self.encrypted_bytes > 0 {
            return self.take_encrypted_bytes(socket, outbox.map_or(0, Outbox::len));
        }
        let Some(outbox) = outbox.filter(|outbox| !outbox.is_empty()) else {
            self.end(socket)?;
            return Err(Stop::Pending);
        };
        if self.write_error.is_some() {
            return Err(Stop::Pending);
        }
        let is_tls = self.is_tls();
        let Some(session) = self.transport.session() else {
            return socket.write(outbox).inspect_err(|stop| self.write_error = stop.fault());
        };
        self.encrypted_bytes = session.seal(outbox);
        let records = session.outbox().len();
        let broken = is_tls && session.cut().is_some();
        let flushed = self.flush(socket);
        // Mark the plaintext that was just encrypted as committed, meaning that it may reach the
        // peer. The exception is a broken socket that accepted none of the encrypted records. With
        // an HTTPS proxy, a record counts as accepted once the outer TLS session has committed it.
        let left = self.transport.session().map(|session| session.outbox());
        if self.write_error.is_none()
            || left.map(|left| left.len() - left.committed()) != Some(records)
        {
            outbox.commit(self.encrypted_bytes);
        }
        flushed?;
        match self.take_encrypted_bytes(socket, outbox.len())? {
            // The TLS session has failed and can send nothing more. Report that now, or the writer
            // would wait forever.
            0 if broken => Err(Stop::Broken(Fault::Reset)),
            0 => Err(Stop::Pending),
            taken => Ok(taken),
        }
    }

    /// Returns the number of plaintext bytes whose records have been written, out of `unsent`. The
    /// last bytes before a requested FIN also wait for the closing record, because the state
    /// machine may close the connection as soon as they are reported.
    fn take_encrypted_bytes(
        &mut self,
        socket: &mut impl Socket,
        unsent: usize,
    ) -> Result<usize, Stop> {
        if self.encrypted_bytes == unsent {
            self.end(socket)?;
        }
        Ok(mem::take(&mut self.encrypted_bytes))
    }

    /// Sets whether TLS keeps less encrypted output, at the cost of more system calls.
    pub(crate) fn set_saves_memory(&mut self, saves_memory: bool) {
        if let Transport::Tls(tls) = &mut self.transport {
            tls.saves_memory = saves_memory;
        }
    }

    /// Requests a shutdown of the write side: [`write`](Self::write) sends the FIN after the last
    /// byte.
    pub fn finish(&mut self) {
        if self.write_shutdown == WriteShutdown::NotRequested {
            self.write_shutdown = WriteShutdown::Requested;
        }
    }

    /// Sends the transport's closing record and the FIN, if a shutdown was requested. All of the
    /// state machine's output must have been written first.
    pub fn end(&mut self, socket: &mut impl Socket) -> Result<(), Stop> {
        if !matches!(self.write_shutdown, WriteShutdown::Requested | WriteShutdown::Queued) {
            return Ok(());
        }
        if let Some(session) = self.transport.session()
            && self.read_state != ReadState::Discard
        {
            if !session.is_open() {
                return Err(Stop::Pending);
            }
            session.finish();
            self.write_shutdown = WriteShutdown::Queued;
            self.flush(socket)?;
        }
        socket.finish();
        self.write_shutdown = WriteShutdown::Done;
        Ok(())
    }

    /// Resumes reading after a pause for lack of read capacity. Returns whether reading was paused.
    pub fn resume(&mut self) -> bool {
        let paused = self.is_paused();
        if paused {
            self.read_state = ReadState::Active;
        }
        paused
    }

    /// Returns the handshake or authentication error that broke the connection, if there was one.
    pub fn handshake_error(&mut self) -> Option<HandshakeError> {
        match self.origin {
            Origin::Dialled(_) if !self.is_announced => None,
            Origin::Dialled(_) | Origin::Accepted(..) => self.transport.session()?.cut(),
        }
    }

    /// Returns the notice about an accepted connection whose TLS handshake has failed.
    pub(crate) fn handshake_failure_notice(&mut self) -> Option<Notice> {
        let (Origin::Accepted(port, peer), Transport::Tls(tls), false) =
            (self.origin, &mut self.transport, self.is_announced)
        else {
            return None;
        };
        let Some(HandshakeError::Tls(error)) = tls.cut() else { return None };
        let name = if let ParseResult::ServerName(name) = &tls.server_name {
            Some(name.clone())
        } else {
            None
        };
        Some(Notice::HandshakeFailed(Box::new(HandshakeFailure::new(port, peer, name, error))))
    }

    /// Explains why TLS with the peer or with an HTTPS proxy failed.
    pub(crate) fn tls_rejection(&self) -> Option<&tls::Rejection> {
        let own =
            if let Transport::Tls(tls) = &self.transport { tls.rejection.as_deref() } else { None };
        own.or_else(|| self.proxy_tls.as_ref()?.rejection())
    }

    /// Returns whether the transport session has received any bytes.
    pub const fn has_read(&self) -> bool {
        self.has_read
    }

    /// Returns the certificates that a TLS client has presented, starting with its own.
    pub(crate) fn client_chain(&self) -> &[CertificateDer<'static>] {
        if let Transport::Tls(tls) = &self.transport { tls.client_chain() } else { &[] }
    }

    /// Returns whether the transport is TLS.
    pub const fn is_tls(&self) -> bool {
        matches!(self.transport, Transport::Tls(_))
    }

    /// Converts a transport event to the corresponding input for the state machine.
    pub fn input<L>(&self, conn: ConnId, event: Event) -> Input<L> {
        match (event, self.origin) {
            (Event::Open, Origin::Dialled(peer)) => Input::Connected { conn, peer },
            (Event::Open, Origin::Accepted(port, peer)) => Input::Accepted { conn, port, peer },
            (Event::Negotiated(certificate), _) => Input::Negotiated { conn, certificate },
            (Event::Truncated, _) => Input::Truncated { conn },
            (Event::Expiring, _) => Input::Expiring { conn },
            (Event::Bytes(bytes), _) => Input::Received { conn, bytes },
            (Event::End, _) => Input::Eof { conn },
        }
    }

    /// Returns the input that reports a broken connection to the state machine, or `None` for an
    /// inbound connection that the state machine was never notified of.
    pub fn lost<L>(&self, conn: ConnId, fault: Fault) -> Option<Input<L>> {
        match self.origin {
            _ if self.is_announced => Some(Input::Lost { conn, fault }),
            Origin::Dialled(_) => Some(Input::Unreachable { conn, fault }),
            Origin::Accepted(..) => None,
        }
    }

    /// Returns whether the connection was dialed or accepted.
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// Returns the peer's address.
    pub const fn peer(&self) -> SocketAddr {
        let (Origin::Dialled(peer) | Origin::Accepted(_, peer)) = self.origin;
        peer
    }

    /// Returns whether the state machine has been notified of this connection.
    pub const fn is_known(&self) -> bool {
        self.is_announced
    }

    /// Returns whether the transport is plain TCP, without encryption.
    pub const fn is_plain(&self) -> bool {
        matches!(self.transport, Transport::Plain)
    }

    /// Returns whether the transport is ready to send application data.
    pub fn is_open(&self) -> bool {
        self.preface.is_none() && self.transport.is_open()
    }

    pub(super) const fn is_in_preface(&self) -> bool {
        self.preface.is_some()
    }

    /// Returns what to log about a connection that has ended in its preface stage.
    pub(super) fn preface_rejection(&self, timed_out: bool) -> Option<Rejection> {
        self.preface.as_ref()?.rejection(timed_out)
    }

    /// Returns whether all of the transport's own buffered output has been written to the socket.
    pub fn is_flushed(&mut self) -> bool {
        self.transport.session().is_none_or(|session| session.outbox().is_empty())
            && self.proxy_tls.as_ref().is_none_or(|proxy| proxy.is_flushed())
    }

    /// Returns whether reading is active: it is not paused, and the stream has not ended.
    pub fn is_reading(&self) -> bool {
        self.read_state == ReadState::Active
    }

    /// Returns whether the peer has closed its side of the stream.
    pub(crate) fn has_peer_closed(&self) -> bool {
        self.read_state == ReadState::Ended
    }

    /// Returns the error that reading reports after the data that has already arrived.
    pub(crate) const fn pending_error(&self) -> Option<Fault> {
        self.write_error
    }

    /// Records an error that was taken from the socket, which would now report a clean end instead.
    pub(crate) const fn set_pending_error(&mut self, fault: Fault) {
        self.write_error = Some(fault);
    }

    /// Returns whether reading is paused because the state machine has no read capacity.
    pub fn is_paused(&self) -> bool {
        self.read_state == ReadState::Paused
    }

    /// Returns whether the FIN has been sent, or is waiting only for the transport's closing record
    /// to be written.
    pub fn is_finished(&self) -> bool {
        matches!(self.write_shutdown, WriteShutdown::Queued | WriteShutdown::Done)
    }

    /// Replaces the HTTP CONNECT handshake with the transport to the server (TLS or plain TCP) once
    /// the proxy has accepted the request. Returns whether the transport changed.
    fn finish_proxy_handshake(&mut self) -> bool {
        let Transport::Connect(connect) = &mut self.transport else { return false };
        let Some(opened) = connect.opened() else { return false };
        (self.transport, self.read_ahead) = opened;
        true
    }

    /// Handles a FIN that was not preceded by the transport's authenticated closing record.
    fn on_truncated(&mut self) -> Result<Event, Stop> {
        if let Some(fault) = self.write_error {
            return Err(Stop::Broken(fault));
        }
        // Many HTTP implementations close TLS connections without `close_notify`.
        if let Transport::Tls(tls) = &self.transport
            && self.is_open()
        {
            // A response that is delimited by the FIN is certainly incomplete if a record is.
            if matches!(self.origin, Origin::Dialled(_)) && tls.has_partial_record() {
                return Err(Stop::Broken(Fault::Reset));
            }
            self.read_state = ReadState::Ended;
            return Ok(Event::Truncated);
        }
        let awaits_proxy = matches!(self.transport, Transport::Connect(_));
        Err(Stop::Broken(if awaits_proxy { Fault::Proxy(ProxyError::Ended) } else { Fault::Reset }))
    }

    /// Writes the transport's buffered output: encrypted records and handshake messages.
    fn flush(&mut self, socket: &mut impl Socket) -> Result<(), Stop> {
        while let Some(session) = self.transport.session()
            && !session.outbox().is_empty()
        {
            if self.write_error.is_some() {
                return Err(Stop::Pending);
            }
            let written = if self.write_shutdown == WriteShutdown::Queued {
                socket.write_last(session.outbox())
            } else {
                socket.write(session.outbox())
            };
            session.sent(written.inspect_err(|stop| self.write_error = stop.fault())?);
        }
        Ok(())
    }
}

/// Converts a handshake or authentication error to the I/O error reported to the state machine.
const fn handshake_fault(why: HandshakeError) -> Fault {
    match why {
        HandshakeError::Tls(why) => Fault::Tls(why),
        HandshakeError::Proxy(why) => Fault::Proxy(why),
        HandshakeError::Datagram
        | HandshakeError::Clear
        | HandshakeError::Key
        | HandshakeError::Late
        | HandshakeError::Cut
        | HandshakeError::Forged => Fault::Reset,
    }
}

/// Discards input from a rejected peer until it closes the connection.
fn discard_input(socket: &mut impl Socket) -> Stop {
    loop {
        match socket.read() {
            Ok(bytes) if !bytes.is_empty() => {}
            Ok(_) => return Stop::Broken(Fault::Reset),
            Err(stop) => return stop,
        }
    }
}

impl Stop {
    /// Returns the I/O error if the socket is broken.
    const fn fault(self) -> Option<Fault> {
        match self {
            Self::Pending | Self::Later => None,
            Self::Broken(fault) => Some(fault),
        }
    }
}
