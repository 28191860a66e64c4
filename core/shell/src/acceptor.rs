//! One listener of a driver, and how it accepts.

use crate::listen;
use crate::platform::{Listener as _, Platform, Stream as _};
use crate::ready::{Ready, Token};
use pico_core::host::Port;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// A listener and its use.
pub(crate) struct Acceptor<P: Platform> {
    /// What is spoken on its connections.
    pub(crate) port: Port,
    /// None while other workers accept.
    listener: Option<P::Listener>,
    /// Its descriptor meanwhile: there may be none to be had when it is to listen again.
    spare: Option<TcpListener>,
    /// The same socket, to be asked itself whether anybody waits when it is to be closed: a
    /// runtime answers from what it has heard so far.
    bound: TcpListener,
    waker: Waker,
    /// Whether it is to accept those who wait, and then nobody.
    pub(crate) closing: bool,
    /// Whether it rests until a handshake at its port is over.
    pub(crate) waiting: bool,
    /// How many it has accepted, in which turn.
    accepted: (u64, usize),
    /// Whether connections inherit their options from it, as the first one has shown.
    inherited: Option<bool>,
}

impl<P: Platform> Acceptor<P> {
    /// Listens as the one in this place.
    pub(crate) fn open(
        place: usize,
        port: Port,
        bound: TcpListener,
        ready: &Arc<Ready>,
    ) -> io::Result<Self> {
        let waker = ready.waker(Token::Accept(place));
        let listener = Some(P::listener(bound.try_clone()?)?);
        let (closing, waiting) = (false, false);
        Ok(Self {
            port,
            listener,
            spare: None,
            bound,
            waker,
            closing,
            waiting,
            accepted: (0, 0),
            inherited: None,
        })
    }

    /// Whether other workers have the same port, and may accept in its stead.
    pub(crate) fn is_shared(&self) -> bool {
        self.port != Port::Admin && !self.closing
    }

    /// If it is shared, nobody who connects wakes it any more, until it is polled again.
    pub(crate) fn rest(&mut self) {
        if self.is_shared() && self.listener.is_some() {
            self.listener = None;
            self.spare = self.bound.try_clone().ok();
        }
    }

    /// Counts one more in this turn, and says whether it may still be accepted.
    pub(crate) fn may_accept(&mut self, turn: u64) -> bool {
        if self.accepted.0 != turn {
            self.accepted = (turn, 0);
        }
        self.accepted.1 += 1;
        self.accepted.1 <= ACCEPTS
    }

    /// The next who waits. `Pending` when closing means that nobody does, and wakes nobody.
    pub(crate) fn poll_accept(&mut self) -> Poll<io::Result<(P::Stream, SocketAddr)>> {
        let (stream, peer) = ready!(self.poll_next())?;
        if !*self.inherited.get_or_insert_with(|| listen::sends_promptly(&stream.socket())) {
            listen::send_promptly(&stream.socket());
        }
        // A port for both families says 192.0.2.7 as ::ffff:192.0.2.7.
        Poll::Ready(Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port()))))
    }

    fn poll_next(&mut self) -> Poll<io::Result<(P::Stream, SocketAddr)>> {
        if !self.closing {
            let listener = match &mut self.listener {
                Some(listener) => listener,
                none => {
                    let spare = self.spare.take().map_or_else(|| self.bound.try_clone(), Ok)?;
                    none.insert(P::listener(spare)?)
                }
            };
            return listener.poll_accept(&mut Context::from_waker(&self.waker));
        }
        match self.bound.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            Err(error) => Poll::Ready(Err(error)),
            Ok((stream, peer)) => {
                let stream = stream.set_nonblocking(true).and_then(|()| P::stream(stream));
                Poll::Ready(stream.map(|stream| (stream, peer)))
            }
        }
    }
}

/// Connections that one turn accepts at one port, so that a rush of them keeps neither those who
/// are connected waiting, nor those at another port.
const ACCEPTS: usize = 16;
