//! The UDP socket of a driver.

use super::connection::classify_error;
use super::ready::{ReadyQueue, Token};
use super::sockets::RETRY_DELAY;
use crate::sys::platform::{Datagrams as _, Platform};
use crate::transport::stream::Stop;
use bytes::BytesMut;
use pico_core::Instant;
use pico_core::host::{DATAGRAM_MAX, Fault};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A UDP socket with its waker and its receive budget for the current turn.
pub(crate) struct Datagrams<P: Platform> {
    socket: P::Datagrams,
    /// A clone of the socket, used to send directly because sends never wait for readiness.
    std_socket: UdpSocket,
    /// Whether this is an IPv6 socket, on which IPv4 destinations must be IPv4-mapped addresses.
    is_ipv6: bool,
    waker: Waker,
    buffer: Box<[u8]>,
    turn: u64,
    /// The number of datagrams received in the event loop turn numbered `turn`.
    received_in_turn: usize,
    /// Set after a receive error. Receiving resumes at this time.
    retry_at: Option<Instant>,
}

impl<P: Platform> Datagrams<P> {
    /// Registers a bound, non-blocking socket.
    pub(crate) fn open(std_socket: UdpSocket, ready: &Arc<ReadyQueue>) -> io::Result<Self> {
        let socket = P::datagrams(std_socket.try_clone()?)?;
        let waker = ready.waker(Token::Datagram);
        // Make the buffer one byte larger than the largest valid datagram, so that an oversized one
        // can be detected.
        let buffer = vec![0; DATAGRAM_MAX + 1].into();
        let is_ipv6 = std_socket.local_addr()?.is_ipv6();
        Ok(Self {
            socket,
            std_socket,
            is_ipv6,
            waker,
            buffer,
            turn: 0,
            received_in_turn: 0,
            retry_at: None,
        })
    }

    /// Starts an event loop turn. Returns whether receiving resumes after an error.
    pub(crate) fn begin_turn(&mut self, now: Instant) -> bool {
        self.retry_at.take_if(|at| *at <= now).is_some()
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns the next datagram and its sender. Oversized datagrams are dropped.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        turn: u64,
    ) -> Result<(SocketAddr, BytesMut), Stop> {
        if self.retry_at.is_some() {
            return Err(Stop::Pending);
        }
        if self.turn != turn {
            self.turn = turn;
            self.received_in_turn = 0;
        }
        let context = &mut Context::from_waker(&self.waker);
        while self.received_in_turn < DATAGRAMS_PER_TURN {
            let Poll::Ready(received) = self.socket.poll_receive(context, &mut self.buffer) else {
                return Err(Stop::Pending);
            };
            self.received_in_turn += 1;
            match received {
                Ok((count, from)) => {
                    if let Some(bytes) = self.buffer.get(..count).filter(|_| count <= DATAGRAM_MAX)
                    {
                        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                        return Ok((from, BytesMut::from(bytes)));
                    }
                }
                // Some platforms report ICMP errors for earlier sends on a later receive.
                Err(error) if IGNORED_ERRORS.contains(&classify_error(&error)) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.retry_at = Some(now + RETRY_DELAY);
                    return Err(Stop::Broken(classify_error(&error)));
                }
            }
        }
        Err(Stop::Later)
    }

    /// Sends a datagram. It is dropped if it is too large or the OS does not accept it immediately.
    pub(crate) fn send(&self, to: SocketAddr, bytes: &[u8]) {
        if bytes.len() <= DATAGRAM_MAX {
            let to = match to {
                SocketAddr::V4(v4) if self.is_ipv6 => {
                    SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port())
                }
                SocketAddr::V4(_) | SocketAddr::V6(_) => to,
            };
            let _ = self.std_socket.send_to(bytes, to);
        }
    }
}

/// Maximum number of datagrams received per event loop turn, so that a flood cannot starve other
/// sockets.
const DATAGRAMS_PER_TURN: usize = 64;
const IGNORED_ERRORS: [Fault; 3] = [Fault::Refused, Fault::Reset, Fault::Unreachable];
