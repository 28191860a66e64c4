//! The lifecycle of a tunnel on either side: opening handshake, open, and closed.

use super::{ClientHandshake, Input, Machine};
use crate::basics::id::StreamId;
use crate::basics::machine::Machine as _;
use crate::basics::memory::Buffer;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::rpc;
use crate::protocols::socket::Event;

/// The lifecycle stage of a tunnel. `H` is the handshake type, and `T` is the tag type for calls.
#[derive(Debug)]
pub(crate) enum Stage<H, T> {
    /// The opening handshake is in progress or was rejected.
    Opening(H),
    /// The handshake succeeded, and the tunnel's state machine is running.
    Open(Box<Machine<T>>),
    Closed,
}

/// The progress of an outgoing connection before its tunnel opens.
#[derive(Debug)]
pub(crate) enum DialProgress {
    /// The connection attempt has been in progress since the given time.
    Connecting(Instant),
    /// The connection is established, and the WebSocket handshake is in progress.
    Upgrading(Box<ClientHandshake>),
}

/// The client or server side of an opening handshake.
pub(crate) trait Handshake {
    /// Handles a socket event. A socket failure ends the handshake, and the connection's owner must
    /// handle that failure itself.
    fn on_socket_event(&mut self, now: Instant, event: Event);

    /// Fires expired timers.
    fn tick(&mut self, now: Instant);

    /// Returns the time at which `tick` must next be called.
    fn deadline(&self) -> Option<Instant>;

    /// Returns the bytes waiting to be written to the socket.
    fn outbox(&self) -> Option<&Outbox>;

    /// Returns the read capacity: the number of bytes that the handshake can accept now.
    fn read_capacity(&self) -> usize;
}

impl<H: Handshake, T: Copy> Stage<H, T> {
    /// Passes a socket event to the handshake or the open tunnel.
    pub(crate) fn on_socket_event(&mut self, now: Instant, event: Event) {
        match self {
            Self::Opening(handshake) => handshake.on_socket_event(now, event),
            Self::Open(tunnel) => tunnel.handle(now, event.into()),
            Self::Closed => {}
        }
    }

    /// Removes and returns the handshake in progress, leaving this stage `Closed`, so that another
    /// owner can take over the connection.
    pub(crate) fn take_handshake(&mut self) -> Option<H> {
        match core::mem::replace(self, Self::Closed) {
            Self::Opening(handshake) => return Some(handshake),
            other @ (Self::Open(_) | Self::Closed) => *self = other,
        }
        None
    }

    /// Passes an input to the RPC state machine if the tunnel is open.
    pub(crate) fn handle_rpc_input(&mut self, now: Instant, input: rpc::Input<T>) {
        if let Self::Open(tunnel) = self {
            tunnel.clock.advance(now);
            tunnel.feed(input);
        }
    }

    /// Closes the tunnel if it is open, and sends the reason to the peer.
    pub(crate) fn close(&mut self, now: Instant, reason: Reason) {
        if let Self::Open(tunnel) = self {
            tunnel.handle(now, Input::Close(reason));
        }
    }

    /// Adds the buffers of an open tunnel to `buffers`.
    pub(crate) fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        if let Self::Open(tunnel) = self {
            tunnel.list_buffers(buffers);
        }
    }

    /// Resets a stream of an open tunnel because memory is short.
    pub(crate) fn shed_stream(&mut self, now: Instant, stream: StreamId) {
        if let Self::Open(tunnel) = self {
            tunnel.clock.advance(now);
            tunnel.rpc.shed_stream(stream);
        }
    }

    /// Fires expired timers.
    pub(crate) fn tick(&mut self, now: Instant) {
        match self {
            Self::Opening(handshake) => handshake.tick(now),
            Self::Open(tunnel) => tunnel.tick(now),
            Self::Closed => {}
        }
    }

    /// Returns the time at which `tick` must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Opening(handshake) => handshake.deadline(),
            Self::Open(tunnel) => tunnel.deadline(),
            Self::Closed => None,
        }
    }

    /// Returns the bytes waiting to be written to the socket.
    pub(crate) fn outbox(&self) -> Option<&Outbox> {
        match self {
            Self::Opening(handshake) => handshake.outbox(),
            Self::Open(tunnel) => Some(tunnel.outbox()),
            Self::Closed => None,
        }
    }

    /// Returns the read capacity: the number of bytes that the handshake or tunnel can accept now.
    pub(crate) fn read_capacity(&self) -> usize {
        match self {
            Self::Opening(handshake) => handshake.read_capacity(),
            Self::Open(tunnel) => tunnel.read_capacity(),
            Self::Closed => 0,
        }
    }

    /// Returns the minimum RTT of an open tunnel, once it has been measured.
    pub(crate) fn min_rtt(&self) -> Option<Duration> {
        if let Self::Open(tunnel) = self { tunnel.rpc.min_rtt() } else { None }
    }

    /// Returns `true` if several transfers wait to be sent on an open tunnel.
    pub(crate) fn is_contended(&self) -> bool {
        matches!(self, Self::Open(tunnel) if tunnel.is_contended())
    }

    /// Returns `true` if the handshake has succeeded and the stage is not yet `Closed`.
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// Returns `true` if the tunnel is closed.
    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }
}

impl Handshake for DialProgress {
    fn on_socket_event(&mut self, now: Instant, event: Event) {
        if let Self::Upgrading(handshake) = self {
            handshake.handle(now, event.into());
        }
    }

    fn tick(&mut self, now: Instant) {
        if let Self::Upgrading(handshake) = self {
            handshake.tick(now);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        if let Self::Upgrading(handshake) = self { handshake.deadline() } else { None }
    }

    fn outbox(&self) -> Option<&Outbox> {
        if let Self::Upgrading(handshake) = self { Some(handshake.outbox()) } else { None }
    }

    fn read_capacity(&self) -> usize {
        if let Self::Upgrading(handshake) = self { handshake.read_capacity() } else { 0 }
    }
}
