//! Accepts connections on one listening socket of a driver.

use super::ready::{ReadyQueue, Token};
use crate::sys::platform::{Listener as _, Platform, Stream as _};
use crate::sys::{listen, socket_store};
use pico_core::host::Port;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// A listening socket and its accept state.
pub(crate) struct Acceptor<P: Platform> {
    /// The port that this socket serves, which determines the protocol of its connections.
    pub(crate) port: Port,
    /// The listener registered with the runtime. `None` while other workers accept instead.
    listener: Option<P::Listener>,
    /// A duplicate of the listening socket's file descriptor, held while `listener` is `None`.
    /// Listening again needs a descriptor, and the process may have none left by then.
    duplicate_socket: Option<TcpListener>,
    /// A handle to the listening socket that bypasses the runtime, used to accept connections while
    /// the port is closing. The runtime's cached readiness could miss connections that are still in
    /// the backlog.
    std_listener: TcpListener,
    waker: Waker,
    /// Whether the acceptor is closing: it accepts the connections in the backlog and then stops.
    pub(crate) closing: bool,
    /// Whether accepting is paused until a TLS handshake on this port ends.
    pub(crate) paused: bool,
    /// The last event loop turn in which `accept` was called on this socket, and the number of
    /// calls in that turn.
    accepts_in_turn: (u64, usize),
    /// Whether accepted sockets inherit the listener's options. Detected on the first connection.
    inherits_options: Option<bool>,
}

impl<P: Platform> Acceptor<P> {
    /// Registers `std_listener` with the runtime as the driver's event source `token`.
    pub(crate) fn open(
        token: Token,
        port: Port,
        std_listener: TcpListener,
        ready: &Arc<ReadyQueue>,
    ) -> io::Result<Self> {
        let waker = ready.waker(token);
        let listener = Some(P::listener(std_listener.try_clone()?)?);
        let closing = false;
        let paused = false;
        Ok(Self {
            port,
            listener,
            duplicate_socket: None,
            std_listener,
            waker,
            closing,
            paused,
            accepts_in_turn: (0, 0),
            inherits_options: None,
        })
    }

    /// Returns whether other workers listen on the same port and can accept instead of this one.
    pub(crate) fn is_shared(&self) -> bool {
        self.port != Port::Admin && !self.closing
    }

    /// Deregisters a shared listener, so that new connections do not wake this worker. The next
    /// poll registers the listener again.
    pub(crate) fn deregister(&mut self) {
        if self.is_shared() && self.listener.is_some() {
            self.listener = None;
            self.duplicate_socket = self.std_listener.try_clone().ok();
        }
    }

    /// Keeps the socket open for the next process, if a service manager allows that.
    pub(crate) fn keep_for_successor(&self) {
        socket_store::keep(&(&self.std_listener).into());
    }

    /// Counts an accept attempt and returns whether it is within the limit for one event loop turn.
    pub(crate) fn consume_accept_budget(&mut self, turn: u64) -> bool {
        if self.accepts_in_turn.0 != turn {
            self.accepts_in_turn = (turn, 0);
        }
        self.accepts_in_turn.1 += 1;
        self.accepts_in_turn.1 <= ACCEPTS_PER_TURN
    }

    /// Accepts the next connection. While closing, `Pending` means that the backlog is empty, and
    /// no waker is registered.
    pub(crate) fn poll_accept(&mut self) -> Poll<io::Result<(P::Stream, SocketAddr)>> {
        let (stream, peer) = ready!(self.poll_next())?;
        if !*self
            .inherits_options
            .get_or_insert_with(|| listen::has_connection_options(&stream.socket()))
        {
            listen::set_low_latency(&stream.socket());
            // A socket that rejects the option is broken, which the first read reports.
            _ = listen::enable_keepalive(&stream.socket());
        }
        // A dual-stack socket reports the IPv4 peer 192.0.2.7 as ::ffff:192.0.2.7.
        Poll::Ready(Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port()))))
    }

    fn poll_next(&mut self) -> Poll<io::Result<(P::Stream, SocketAddr)>> {
        if !self.closing {
            let listener = match &mut self.listener {
                Some(listener) => listener,
                none => {
                    let spare = self
                        .duplicate_socket
                        .take()
                        .map_or_else(|| self.std_listener.try_clone(), Ok)?;
                    none.insert(P::listener(spare)?)
                }
            };
            return listener.poll_accept(&mut Context::from_waker(&self.waker));
        }
        match self.std_listener.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            Err(error) => Poll::Ready(Err(error)),
            Ok((stream, peer)) => {
                let stream = stream.set_nonblocking(true).and_then(|()| P::stream(stream));
                Poll::Ready(stream.map(|stream| (stream, peer)))
            }
        }
    }
}

/// Maximum number of connections accepted per port and event loop turn, so that a burst of new
/// connections does not starve established connections or other ports.
const ACCEPTS_PER_TURN: usize = 16;
