//! One TCP connection, in-process connection or UDP flow of a driver, from connecting to closing.

use super::disconnects::Disconnect;
use super::in_process;
use super::read_buffer::ReadBuffer;
use super::ready::{ReadyQueue, Token};
use super::sockets::scheduler::ScheduleState;
use super::udp::{ServiceSocket, Udp};
use crate::sys::platform::{Platform, Stream};
use crate::sys::receive_limit::ReceiveLimit;
use crate::sys::retransmit_limit::RetransmitLimit;
use crate::sys::send_tuning::SendTuning;
use crate::sys::{half_open, last_write, listen, notsent_lowat, unix_socket};
use crate::transport::stream::{self, Channel, Event, Origin, Stop};
use bytes::{Buf as _, BytesMut};
use pico_core::host::{Fault, SocketOptions};
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox};
use std::future::Future;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A TCP connection and the driver's state for it.
pub(crate) struct Connection<P: Platform> {
    socket: Socket<P>,
    pub(crate) channel: Channel,
    read_waker: Waker,
    write_waker: Waker,
    pub(crate) schedule_state: ScheduleState,
    send_tuning: SendTuning,
    receive_limit: ReceiveLimit,
    retransmit_limit: RetransmitLimit,
    close_mode: CloseMode,
    /// How the peer has gone, if that was found out without reading.
    disconnect: Option<Disconnect>,
}

/// How a socket is closed if its connection has not ended cleanly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseMode {
    /// With a TCP reset, unless a FIN has been sent.
    Framed,
    /// With a TCP reset, even after a FIN or if the process dies.
    Raw,
    /// Gracefully, because the raw socket's FIN was queued behind unsent data. The kernel does not
    /// reveal when it has sent that data, which a reset would discard.
    Backlogged,
}

pub(crate) enum Socket<P: Platform> {
    Dialing(Pin<Box<dyn Future<Output = io::Result<P::Stream>>>>),
    Open(P::Stream),
    Pipe(Box<dyn in_process::Connection>),
    /// A flow of one of the driver's public UDP ports.
    UdpFlow(ConnId),
    UdpService(Box<ServiceSocket<P>>),
}

/// Adapts a runtime's stream to [`wire::Socket`].
struct StreamIo<'a, S> {
    stream: &'a mut S,
    read_waker: &'a Waker,
    write_waker: &'a Waker,
    buffer: &'a mut ReadBuffer,
    close_mode: &'a mut CloseMode,
    tuning: &'a mut SendTuning,
}

/// Adapts an in-process connection to [`wire::Socket`].
struct PipeIo<'a> {
    end: &'a mut (dyn in_process::Connection + 'static),
    waker: &'a Waker,
    capacity: usize,
    begins_request: bool,
}

impl<P: Platform> Socket<P> {
    /// Starts connecting to `to`, or to the Unix socket in `options`.
    pub(super) fn dial(to: SocketAddr, options: SocketOptions<'_>) -> Self {
        if let Some(path) = options.unix_path {
            Self::Dialing(Box::pin(unix_socket::connect::<P>(path.into())))
        } else if options.udp {
            match ServiceSocket::connect(to) {
                Ok(socket) => Self::UdpService(Box::new(socket)),
                Err(error) => Self::Dialing(Box::pin(async { Err(error) })),
            }
        } else if options.half_open {
            Self::Dialing(Box::pin(half_open::connect::<P>(to)))
        } else {
            Self::Dialing(Box::pin(P::connect(to)))
        }
    }
}

impl<P: Platform> Connection<P> {
    /// Creates a connection that was accepted or is being dialed.
    pub(crate) fn new(
        conn: ConnId,
        socket: Socket<P>,
        channel: Channel,
        ready: &Arc<ReadyQueue>,
    ) -> Self {
        Self {
            socket,
            channel,
            read_waker: ready.waker(Token::Read(conn)),
            write_waker: ready.waker(Token::Write(conn)),
            schedule_state: ScheduleState::default(),
            send_tuning: SendTuning::default(),
            receive_limit: ReceiveLimit::default(),
            retransmit_limit: RetransmitLimit::default(),
            close_mode: CloseMode::Framed,
            disconnect: None,
        }
    }

    /// Polls a pending connect, or reads into `buffer` if the state machine has read capacity.
    pub(crate) fn read(
        &mut self,
        now: Instant,
        turn: u64,
        capacity: usize,
        buffer: &mut ReadBuffer,
        udp: &mut Udp<P>,
    ) -> Result<Event, Stop> {
        if let Socket::Dialing(dial) = &mut self.socket {
            let stream = match dial.as_mut().poll(&mut Context::from_waker(&self.read_waker)) {
                Poll::Pending => return Err(Stop::Pending),
                Poll::Ready(dialled) => {
                    dialled.map_err(|error| Stop::Broken(classify_dial_error(&error)))?
                }
            };
            listen::set_low_latency(&stream.socket());
            let _ = listen::enable_keepalive(&stream.socket());
            self.socket = Socket::Open(stream);
            return Ok(self.channel.connected());
        }
        if let Socket::Pipe(end) = &mut self.socket {
            if !self.channel.is_known() {
                retry_interrupted(|| end.poll_connect(&mut Context::from_waker(&self.read_waker)))?;
                return Ok(self.channel.connected());
            }
            let io = PipeIo {
                end: &mut **end,
                waker: &self.read_waker,
                capacity,
                begins_request: false,
            };
            return self.channel.read(&mut self.schedule_state.usage.meter(turn, io), capacity);
        }
        if let Socket::UdpFlow(conn) = self.socket {
            return self
                .channel
                .read(&mut self.schedule_state.usage.meter(turn, udp.flow_socket(conn)), capacity);
        }
        if let Socket::UdpService(service) = &mut self.socket {
            if !self.channel.is_known() {
                return Ok(self.channel.connected());
            }
            if self.schedule_state.usage.bytes_read_in(turn) == 0 {
                service.receive(udp, &self.read_waker);
            }
            let io = service.io(udp, &self.read_waker);
            return self.channel.read(&mut self.schedule_state.usage.meter(turn, io), capacity);
        }
        let read_before = self.schedule_state.usage.bytes_read_in(turn);
        let (channel, mut io) = self.io(turn, buffer).ok_or(Stop::Pending)?;
        let found = channel.read(&mut io, capacity);
        drop(io);
        let count = self.schedule_state.usage.bytes_read_in(turn) - read_before;
        if let Socket::Open(stream) = &self.socket
            && count > 0
        {
            self.receive_limit.record_read(now, count, || stream.socket());
        }
        if let (Ok(Event::Open), Socket::Open(stream)) = (&found, &self.socket) {
            self.channel.record_local_address(|| {
                let local = stream.socket().local_addr().ok()?.as_socket()?;
                Some((local.ip().to_canonical(), local.port()).into())
            });
        }
        found
    }

    /// Writes as much of `outbox` as the socket accepts in one call. Sends the FIN after the last
    /// byte if a shutdown was requested.
    pub(crate) fn write(
        &mut self,
        turn: u64,
        outbox: Option<&Outbox>,
        (buffer, udp): (&mut ReadBuffer, &mut Udp<P>),
        begins_request: impl FnOnce() -> bool,
    ) -> Result<usize, Stop> {
        if let Socket::Pipe(end) = &mut self.socket
            && self.channel.is_known()
        {
            let io = PipeIo {
                end: &mut **end,
                waker: &self.write_waker,
                capacity: 0,
                begins_request: begins_request(),
            };
            return self.channel.write(&mut self.schedule_state.usage.meter(turn, io), outbox);
        }
        if let Socket::UdpFlow(conn) = self.socket {
            return self.channel.write(&mut udp.flow_socket(conn), outbox);
        }
        if let Socket::UdpService(service) = &mut self.socket {
            return self.channel.write(&mut service.io(udp, &self.read_waker), outbox);
        }
        let (channel, mut io) = self.io(turn, buffer).ok_or(Stop::Pending)?;
        channel.write(&mut io, outbox)
    }

    /// Records a write of `count` bytes and adapts the socket's options to its link. Returns `true`
    /// if the caller must start calling [`check_retransmissions`](Self::check_retransmissions).
    pub(crate) fn record_write(
        &mut self,
        now: Instant,
        count: usize,
        round_trip: impl Fn() -> Option<Duration>,
        is_contended: impl FnOnce() -> bool,
    ) -> bool {
        let Socket::Open(stream) = &self.socket else { return false };
        let (Origin::Dialled(peer) | Origin::Accepted(_, peer)) = self.channel.origin();
        let socket = || stream.socket();
        self.send_tuning.record_write(now, count, peer.ip(), socket, &round_trip, is_contended);
        let is_remote_tunnel = || !peer.ip().to_canonical().is_loopback() && round_trip().is_some();
        self.retransmit_limit.record_write(is_remote_tunnel)
    }

    /// Limits the retransmission interval during an outage. Returns whether to check again.
    pub(super) fn check_retransmissions(&mut self, now: Instant) -> bool {
        let Socket::Open(stream) = &self.socket else { return false };
        self.retransmit_limit.check(now, &stream.socket())
    }

    /// Lifts that limit, with which the kernel would discard the data of a closed socket.
    pub(super) fn lift_retransmit_limit(&mut self, now: Instant) {
        if let Socket::Open(stream) = &self.socket {
            self.retransmit_limit.lift(now, &stream.socket());
        }
    }

    /// Sets `TCP_CORK` when only the FIN follows the buffered data, so that both can share a
    /// packet.
    pub(crate) fn cork(&self) {
        #[cfg(any(target_os = "android", target_os = "linux"))]
        if let Socket::Open(stream) = &self.socket
            && self.channel.is_open()
            && self.close_mode == CloseMode::Framed
        {
            let _ = stream.socket().set_tcp_cork(true);
        }
        // `TCP_CORK` exists only on Linux and Android.
        let _ = self;
    }

    /// Sends an immediate ACK (`TCP_QUICKACK`) if so few bytes were read in this event loop turn
    /// that the kernel would delay the ACK.
    pub(crate) fn quick_ack(&self, turn: u64) {
        #[cfg(any(target_os = "android", target_os = "linux"))]
        if let Socket::Open(stream) = &self.socket
            && (1..16 * 1024).contains(&self.schedule_state.usage.bytes_read_in(turn))
        {
            let _ = stream.socket().set_tcp_quickack(true);
        }
        // `TCP_QUICKACK` exists only on Linux and Android.
        let _ = (self, turn);
    }

    /// Sets how long data may stay unacknowledged, or restores the usual timeout.
    pub(super) fn set_user_timeout(&self, timeout: Option<Duration>) {
        if let Socket::Open(stream) = &self.socket {
            self.retransmit_limit.set_user_timeout(&stream.socket(), timeout);
        }
    }

    /// Makes the kernel reset the connection if the process dies. It would otherwise send a FIN,
    /// which the peer of a raw stream cannot tell from a clean end.
    pub(crate) fn reset_on_exit(&mut self) {
        if let Socket::Open(stream) = &self.socket
            && self.close_mode == CloseMode::Framed
        {
            self.close_mode = CloseMode::Raw;
            let _ = stream.socket().set_linger(Some(Duration::ZERO));
        }
    }

    /// Makes closing the socket send a TCP reset, unless the write side was already shut down
    /// cleanly. After [`reset_on_exit`](Self::reset_on_exit), the read side must have ended too.
    /// Call this before dropping a connection that the state machine closes.
    pub(crate) fn reset_on_close(&self) {
        let is_clean = self.channel.is_finished()
            && (self.close_mode != CloseMode::Raw || self.channel.has_peer_closed());
        if let Socket::Open(stream) = &self.socket
            && is_clean == (self.close_mode != CloseMode::Framed)
        {
            let _ = stream.socket().set_linger((!is_clean).then_some(Duration::ZERO));
        }
    }

    /// Returns the socket of a raw connection that has sent no FIN.
    pub(super) fn into_unfinished_raw(self) -> Option<P::Stream> {
        let Socket::Open(stream) = self.socket else { return None };
        (self.close_mode == CloseMode::Raw && !self.channel.is_finished()).then_some(stream)
    }

    /// Checks whether the peer has gone, without reading.
    pub(super) fn check_disconnect(&mut self) -> Option<Disconnect> {
        self.disconnect = self.disconnect.or_else(|| match &self.socket {
            _ if self.channel.pending_error().is_some() => Some(Disconnect::Reset),
            Socket::Dialing(_) | Socket::UdpFlow(_) | Socket::UdpService(_) => None,
            Socket::Pipe(end) => end.check_disconnect(),
            // A socket that is still connected can have a transient error from ICMP.
            Socket::Open(stream) if cfg!(unix) && stream.socket().peer_addr().is_ok() => None,
            Socket::Open(stream) => {
                let error = stream.socket().take_error().ok()??;
                // Only Linux distinguishes a reset after the peer's FIN, by reporting `EPIPE`.
                if error.kind() != ErrorKind::BrokenPipe {
                    self.channel.set_pending_error(classify_error(&error));
                }
                let is_cut =
                    cfg!(target_os = "linux") && error.kind() == ErrorKind::ConnectionReset;
                Some(if is_cut { Disconnect::Reset } else { Disconnect::Failed })
            }
        });
        self.disconnect
    }

    /// Returns the channel and its socket, or `None` while the connection is still being dialed.
    fn io<'a>(
        &'a mut self,
        turn: u64,
        buffer: &'a mut ReadBuffer,
    ) -> Option<(&'a mut Channel, impl stream::Socket)> {
        let Self {
            socket,
            channel,
            read_waker,
            write_waker,
            schedule_state,
            close_mode,
            send_tuning: tuning,
            ..
        } = self;
        let Socket::Open(stream) = socket else { return None };
        let io = StreamIo { stream, read_waker, write_waker, buffer, close_mode, tuning };
        Some((channel, schedule_state.usage.meter(turn, io)))
    }
}

impl<S: Stream> stream::Socket for StreamIo<'_, S> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        let space = self.buffer.spare_capacity();
        let context = &mut Context::from_waker(self.read_waker);
        let count = retry_interrupted(|| self.stream.poll_read(context, space))?;
        Ok(space.split_to(count))
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let context = &mut Context::from_waker(self.write_waker);
        let written = write_outbox(outbox, |slices| {
            let stream = &*self.stream;
            let marked = self.tuning.write(|| stream.socket(), slices);
            marked.map_or_else(|| self.stream.poll_write(context, slices), Poll::Ready)
        });
        if written == Err(Stop::Pending) {
            self.tuning.record_blocked();
        }
        written
    }

    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let written = self.write(outbox);
        if written != Err(Stop::Pending) {
            return written;
        }
        // Bypass the runtime, which would wait for a readiness event.
        retry_interrupted(|| match last_write::send(&self.stream.socket(), outbox.chunk()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            sent => Poll::Ready(sent),
        })
    }

    fn finish(&mut self) {
        if *self.close_mode == CloseMode::Raw && notsent_lowat::has_unsent(&self.stream.socket()) {
            *self.close_mode = CloseMode::Backlogged;
        }
        let _ = self.stream.socket().shutdown(Shutdown::Write);
    }
}

impl stream::Socket for PipeIo<'_> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        retry_interrupted(|| {
            self.end.poll_read(&mut Context::from_waker(self.waker), self.capacity)
        })
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let context = &mut Context::from_waker(self.waker);
        write_outbox(outbox, |slices| self.end.poll_write(context, slices, self.begins_request))
    }

    fn finish(&mut self) {
        self.end.finish();
    }
}

/// Passes the start of `outbox` to one vectored write.
fn write_outbox(
    outbox: &Outbox,
    mut poll_write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
) -> Result<usize, Stop> {
    let mut write = |slices: &[IoSlice<'_>]| retry_interrupted(|| poll_write(slices));
    let count = if outbox.chunk().len() == outbox.len() {
        write(&[IoSlice::new(outbox.chunk())])?
    } else {
        write(&outbox.pieces().take(IO_SLICES_MAX).map(IoSlice::new).collect::<Vec<_>>())?
    };
    if count == 0 { Err(Stop::Broken(Fault::Other)) } else { Ok(count) }
}

/// Polls a socket operation, retrying if a signal interrupts it (`EINTR`).
fn retry_interrupted<T>(mut operation: impl FnMut() -> Poll<io::Result<T>>) -> Result<T, Stop> {
    loop {
        return match operation() {
            Poll::Pending => Err(Stop::Pending),
            Poll::Ready(Ok(output)) => Ok(output),
            Poll::Ready(Err(error)) if error.kind() == ErrorKind::Interrupted => continue,
            Poll::Ready(Err(error)) => Err(Stop::Broken(classify_error(&error))),
        };
    }
}

/// Returns whether an `accept` error affects only one pending connection, so that the next `accept`
/// can succeed. Linux reports a pending connection's network errors this way; see accept(2).
pub(crate) fn is_transient_accept_error(error: &io::Error) -> bool {
    // The Linux values of ENONET, EPROTO, ENOPROTOOPT, EOPNOTSUPP and EHOSTDOWN.
    let known = [64, 71, 92, 95, 112];
    matches!(classify_error(error), Fault::Reset | Fault::TimedOut | Fault::Unreachable)
        || matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::PermissionDenied)
        || error.raw_os_error().is_some_and(|number| known.contains(&number))
}

/// Classifies the error of a dial. Only a Unix socket can be missing.
fn classify_dial_error(error: &io::Error) -> Fault {
    if error.kind() == ErrorKind::NotFound { Fault::NoSuchHost } else { classify_error(error) }
}

/// Classifies an I/O error for the state machines.
pub fn classify_error(error: &io::Error) -> Fault {
    if is_resource_exhausted(error) {
        return Fault::Exhausted;
    }
    #[expect(clippy::wildcard_enum_match_arm, reason = "`ErrorKind` is non-exhaustive")]
    match error.kind() {
        ErrorKind::ConnectionRefused => Fault::Refused,
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
            Fault::Reset
        }
        ErrorKind::TimedOut => Fault::TimedOut,
        ErrorKind::HostUnreachable
        | ErrorKind::NetworkUnreachable
        | ErrorKind::NetworkDown
        | ErrorKind::AddrNotAvailable => Fault::Unreachable,
        _ => Fault::Other,
    }
}

/// Returns whether the error means that the process or the OS is out of file descriptors or memory.
fn is_resource_exhausted(error: &io::Error) -> bool {
    let known: &[i32] = if cfg!(windows) {
        // ERROR_TOO_MANY_OPEN_FILES, ERROR_NO_SYSTEM_RESOURCES, WSAEMFILE and WSAENOBUFS.
        &[4, 1450, 10024, 10055]
    } else {
        // The Linux and BSD values of ENOMEM, ENFILE, EMFILE and ENOBUFS.
        &[12, 23, 24, 55, 105]
    };
    error.kind() == ErrorKind::OutOfMemory
        || error.raw_os_error().is_some_and(|number| known.contains(&number))
}

/// Maximum number of outbox segments passed to one vectored write.
const IO_SLICES_MAX: usize = 64;

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use rustix::io::Errno as E;

    #[test]
    fn accept_is_retried_after_per_connection_errors() {
        let network = [E::NETDOWN, E::PROTO, E::NOPROTOOPT, E::HOSTDOWN, E::NONET, E::HOSTUNREACH];
        let others = [E::OPNOTSUPP, E::NETUNREACH, E::CONNABORTED, E::INTR, E::PERM];
        for error in network.into_iter().chain(others) {
            assert!(is_transient_accept_error(&error.into()), "{error}");
        }
        for error in [E::MFILE, E::NFILE, E::NOMEM, E::BADF] {
            assert!(!is_transient_accept_error(&error.into()), "{error}");
        }
    }
}
