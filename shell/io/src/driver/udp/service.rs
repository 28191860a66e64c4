//! An agent's socket for one flow.

use super::{DATAGRAMS_PER_TURN, Udp, batch_buffer};
use crate::driver::connection::classify_error;
use crate::sys::platform::{Datagrams as _, Platform};
use crate::sys::udp;
use crate::transport::stream::{self, Stop};
use bytes::BytesMut;
use pico_core::host::Fault;
use pico_core::internal::udp::{Decoder, DropReason, Queue};
use pico_core::{Instant, Outbox};
use socket2::SockRef;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A socket that is connected to a UDP service.
pub(crate) struct ServiceSocket<P: Platform> {
    socket: P::Datagrams,
    queue: Queue,
    decoder: Decoder,
    health: Health,
    /// The ICMP error that has ended the flow.
    failure: Option<Fault>,
}

/// Whether the service replies, which decides how closely the socket is watched for ICMP errors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    /// A reply has followed the last datagram.
    Answered,
    /// No reply has followed the datagram that was sent at this time. A session must survive a short
    /// outage of the network, so "host unreachable" is ignored.
    Waiting(Instant),
    /// The service has never replied, or not for a long time. Any ICMP error ends the flow.
    InDoubt { last_sent_at: Instant, next_check_at: Option<Instant> },
}

impl<P: Platform> ServiceSocket<P> {
    pub(crate) fn connect(to: SocketAddr) -> io::Result<Self> {
        let socket = udp::connect(to)?;
        udp::report_unreachable(&(&socket).into(), true);
        Ok(Self {
            socket: super::support::register::<P>(socket)?,
            queue: Queue::default(),
            decoder: Decoder::default(),
            health: Health::InDoubt { last_sent_at: Instant::ZERO, next_check_at: None },
            failure: None,
        })
    }

    /// Moves the service's datagrams into the queue, even if the tunnel has no room. In the
    /// kernel's buffer, they could wait for any time.
    pub(crate) fn receive(&mut self, udp: &mut Udp<P>, waker: &Waker) {
        if let Health::InDoubt { next_check_at, .. } = &mut self.health
            && next_check_at.take_if(|at| *at <= udp.now).is_some()
        {
            self.check_for_error(udp, waker);
        }
        let space = batch_buffer(&mut udp.buffer, 1);
        let cx = &mut Context::from_waker(waker);
        for _ in 0..DATAGRAMS_PER_TURN {
            match self.socket.poll_read_with(cx, &mut |socket| (&*socket).read(space)) {
                Poll::Pending => return,
                Poll::Ready(Ok(length)) => {
                    self.set_health(Health::Answered);
                    let datagram = space.get(..length).unwrap_or_default();
                    self.queue.push(udp.now, datagram, &mut udp.drops);
                }
                Poll::Ready(Err(error)) => self.record_error(&error),
            }
        }
        waker.wake_by_ref();
    }

    /// Returns the socket as a byte stream. `waker` is that of its reader.
    pub(crate) fn io<'a>(
        &'a mut self,
        udp: &'a mut Udp<P>,
        waker: &'a Waker,
    ) -> impl stream::Socket {
        Io { service: self, udp, waker }
    }

    fn record_send(&mut self, now: Instant) {
        self.set_health(match self.health {
            Health::Answered => Health::Waiting(now),
            Health::Waiting(since) if now.since(since) < OUTAGE_TOLERANCE => self.health,
            Health::Waiting(_) => Health::InDoubt { last_sent_at: now, next_check_at: None },
            Health::InDoubt { next_check_at, .. } => {
                Health::InDoubt { last_sent_at: now, next_check_at }
            }
        });
    }

    fn record_error(&mut self, error: &io::Error) {
        if let Some(socket) = self.socket.socket() {
            self.failure = self.failure.or(handle_error(&socket, self.health, error));
        }
    }

    fn set_health(&mut self, health: Health) {
        let was_in_doubt = matches!(self.health, Health::InDoubt { .. });
        let is_in_doubt = matches!(health, Health::InDoubt { .. });
        if is_in_doubt != was_in_doubt
            && let Some(socket) = self.socket.socket()
        {
            udp::report_unreachable(&socket, is_in_doubt);
        }
        self.health = health;
    }

    /// Looks for an ICMP error now, and again while one can still arrive. Not every runtime wakes a
    /// reader for an error, and a client with a single query causes no further send.
    fn check_for_error(&mut self, udp: &mut Udp<P>, reader: &Waker) {
        let Health::InDoubt { last_sent_at, next_check_at } = &mut self.health else { return };
        if next_check_at.is_none() && udp.now.since(*last_sent_at) < ICMP_DELAY_MAX {
            let at = *next_check_at.insert(udp.now + ERROR_CHECK_INTERVAL);
            udp.error_checks.push_back((at, reader.clone()));
        }
        if let Some(Ok(Some(error))) = self.socket.socket().map(|socket| socket.take_error()) {
            self.record_error(&error);
        }
    }
}

struct Io<'a, P: Platform> {
    service: &'a mut ServiceSocket<P>,
    udp: &'a mut Udp<P>,
    waker: &'a Waker,
}

impl<P: Platform> stream::Socket for Io<'_, P> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        let bytes = self.service.queue.pop(self.udp.now, &mut self.udp.drops);
        bytes.ok_or(self.service.failure.map_or(Stop::Pending, Stop::Broken))
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        let ServiceSocket { socket, decoder, health, failure, .. } = self.service;
        let socket = socket.socket().ok_or(Stop::Broken(Fault::Other))?;
        for piece in outbox.pieces() {
            decoder.push(piece, |datagram| {
                if let Err(error) = socket.send(datagram) {
                    self.udp.drops.add(DropReason::Socket, 1);
                    *failure = failure.or(handle_error(&socket, *health, &error));
                }
            });
        }
        self.service.record_send(self.udp.now);
        self.service.check_for_error(self.udp, self.waker);
        if self.service.failure.is_some() {
            self.waker.wake_by_ref();
        }
        Ok(outbox.len())
    }

    fn finish(&mut self) {
        self.service.failure.get_or_insert(Fault::Reset);
        self.waker.wake_by_ref();
    }
}

/// Handles an error that `socket` has returned. Returns the fault if the error ends the flow.
fn handle_error(socket: &SockRef<'_>, health: Health, error: &io::Error) -> Option<Fault> {
    let is_in_doubt = matches!(health, Health::InDoubt { .. });
    if is_in_doubt {
        udp::clear_error_queue(socket);
    }
    let fault = classify_error(error);
    // Windows reports a closed port as a reset.
    if matches!(fault, Fault::Refused | Fault::Reset) {
        return Some(Fault::Refused);
    }
    // Linux reports a missing route and a firewall's rejection whatever the socket's options are.
    let is_unreachable = fault == Fault::Unreachable || udp::is_rejection(error);
    (is_unreachable && is_in_doubt).then_some(Fault::Unreachable)
}

/// How long a service that has replied before may be silent until "host unreachable" ends its flow.
const OUTAGE_TOLERANCE: Duration = Duration::from_secs(10);
/// How late an ICMP error can arrive. Address resolution (ARP) gives up after 3 s.
const ICMP_DELAY_MAX: Duration = Duration::from_secs(4);
const ERROR_CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use rustix::io::Errno;
    use rustix::net::{RecvFlags, recv};
    use std::net::UdpSocket;

    const IN_DOUBT: Health = Health::InDoubt { last_sent_at: Instant::ZERO, next_check_at: None };

    #[test]
    fn unreachable_service_ends_only_a_flow_that_is_in_doubt() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let fault = |health, error: Errno| handle_error(&(&socket).into(), health, &error.into());
        for error in [Errno::HOSTUNREACH, Errno::NETUNREACH, Errno::ACCESS, Errno::NOPROTOOPT] {
            assert_eq!(fault(IN_DOUBT, error), Some(Fault::Unreachable), "{error}");
            assert_eq!(fault(Health::Answered, error), None, "{error}");
            assert_eq!(fault(Health::Waiting(Instant::ZERO), error), None, "{error}");
        }
        assert_eq!(fault(Health::Answered, Errno::CONNREFUSED), Some(Fault::Refused));
        assert_eq!(fault(IN_DOUBT, Errno::MSGSIZE), None);
    }

    #[test]
    fn handled_error_leaves_the_error_queue_empty() {
        // A socket that is connected to itself refuses all other senders.
        let service = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = service.local_addr().unwrap();
        service.connect(address).unwrap();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(address).unwrap();
        udp::report_unreachable(&(&socket).into(), true);
        socket.send(b"query").unwrap();
        let error = socket.recv(&mut [0]).unwrap_err();
        assert_eq!(handle_error(&(&socket).into(), IN_DOUBT, &error), Some(Fault::Refused));
        assert_eq!(recv(&socket, &mut [0_u8; 8], RecvFlags::ERRQUEUE).err(), Some(Errno::AGAIN));
    }
}
