//! An agent's socket for one flow.

use super::{DATAGRAMS_PER_TURN, Udp, batch_buffer};
use crate::driver::connection::classify_error;
use crate::sys::platform::{Datagrams as _, Platform};
use crate::sys::udp;
use crate::transport::stream::{self, Stop};
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::Fault;
use pico_core::internal::udp::{Decoder, DropReason, Queue};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};

/// A socket that is connected to a UDP service.
pub(crate) struct ServiceSocket<P: Platform> {
    socket: P::Datagrams,
    queue: Queue,
    decoder: Decoder,
    is_answered: bool,
    /// The ICMP error that has ended the flow.
    failure: Option<Fault>,
}

impl<P: Platform> ServiceSocket<P> {
    pub(crate) fn connect(to: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            socket: super::support::register::<P>(udp::connect(to)?)?,
            queue: Queue::default(),
            decoder: Decoder::default(),
            is_answered: false,
            failure: None,
        })
    }

    /// Moves the service's datagrams into the queue, even if the tunnel has no room. In the
    /// kernel's buffer, they could wait for any time.
    pub(crate) fn receive(&mut self, udp: &mut Udp<P>, waker: &Waker) {
        let (space, cx) = (batch_buffer(&mut udp.buffer, 1), &mut Context::from_waker(waker));
        for _ in 0..DATAGRAMS_PER_TURN {
            match self.socket.poll_read_with(cx, &mut |socket| (&*socket).read(space)) {
                Poll::Pending => return,
                Poll::Ready(Ok(length)) => {
                    self.is_answered = true;
                    let datagram = space.get(..length).unwrap_or_default();
                    self.queue.push(udp.now, datagram, &mut udp.drops);
                }
                Poll::Ready(Err(error)) => self.failure = self.failure.or(service_error(&error)),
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
        let ServiceSocket { socket, decoder, is_answered, failure, .. } = self.service;
        let socket = socket.socket().ok_or(Stop::Broken(Fault::Other))?;
        for piece in outbox.pieces() {
            decoder.push(piece, |datagram| {
                if let Err(error) = socket.send(datagram) {
                    self.udp.drops.add(DropReason::Socket, 1);
                    *failure = failure.or(service_error(&error));
                }
            });
        }
        // A local service refuses at once, but not every runtime wakes a reader for that.
        if !*is_answered && let Ok(Some(error)) = socket.take_error() {
            *failure = failure.or(service_error(&error));
        }
        if failure.is_some() {
            self.waker.wake_by_ref();
        }
        Ok(outbox.len())
    }

    fn finish(&mut self) {
        self.service.failure.get_or_insert(Fault::Reset);
        self.waker.wake_by_ref();
    }
}

/// Returns the fault if an error concerns the service, and not only one datagram. Windows reports
/// a closed port as a reset.
fn service_error(error: &io::Error) -> Option<Fault> {
    let fault = classify_error(error);
    let is_closed = matches!(fault, Fault::Refused | Fault::Reset);
    is_closed.then_some(Fault::Refused).or(Some(fault).filter(|it| *it == Fault::Unreachable))
}
