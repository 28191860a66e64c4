//! How far a tunnel is, whichever side has dialled: its opening handshake, or the tunnel itself.

use super::{ClientHandshake, Input, Machine};
use crate::host::Event;
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::rpc;
use crate::time::Instant;
use alloc::boxed::Box;
use core::time::Duration;

/// How far a tunnel is.
#[derive(Debug)]
pub(crate) enum Stage<H, T> {
    /// The handshake is under way, or was refused.
    Opening(H),
    /// The tunnel is open.
    Open(Box<Machine<T>>),
    Closed,
}

/// The way to an acceptor.
#[derive(Debug)]
pub(crate) enum Dial {
    /// It is being dialled, since when.
    Connecting(Instant),
    /// It is asked for the tunnel.
    Asking(Box<ClientHandshake>),
}

/// One side of an opening handshake.
pub(crate) trait Handshake {
    /// Something happened on its socket. That it broke is the end, for the parent to see to.
    fn event(&mut self, now: Instant, event: Event);

    /// Fires what is due.
    fn tick(&mut self, now: Instant);

    /// When it wants to be ticked.
    fn deadline(&self) -> Option<Instant>;

    /// What waits to be written.
    fn outbox(&self) -> Option<&Outbox>;

    /// How many bytes would be taken now.
    fn room(&self) -> usize;
}

impl<H: Handshake, T: Copy> Stage<H, T> {
    /// Something happened on the socket.
    pub(crate) fn event(&mut self, now: Instant, event: Event) {
        match self {
            Self::Opening(handshake) => handshake.event(now, event),
            Self::Open(tunnel) => tunnel.handle(now, event.into()),
            Self::Closed => {}
        }
    }

    /// Takes the handshake out, if it is under way: something else goes on with the connection.
    pub(crate) fn take_handshake(&mut self) -> Option<H> {
        match core::mem::replace(self, Self::Closed) {
            Self::Opening(handshake) => return Some(handshake),
            other @ (Self::Open(_) | Self::Closed) => *self = other,
        }
        None
    }

    /// Tells the calls of an open tunnel something.
    pub(crate) fn rpc(&mut self, now: Instant, input: rpc::Input<T>) {
        if let Self::Open(tunnel) = self {
            tunnel.clock.advance(now);
            tunnel.feed(input);
        }
    }

    /// Closes an open tunnel, and tells the peer why.
    pub(crate) fn close(&mut self, now: Instant, reason: Reason) {
        if let Self::Open(tunnel) = self {
            tunnel.handle(now, Input::Close(reason));
        }
    }

    /// Fires what is due.
    pub(crate) fn tick(&mut self, now: Instant) {
        match self {
            Self::Opening(handshake) => handshake.tick(now),
            Self::Open(tunnel) => tunnel.tick(now),
            Self::Closed => {}
        }
    }

    /// When it wants to be ticked.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Opening(handshake) => handshake.deadline(),
            Self::Open(tunnel) => tunnel.deadline(),
            Self::Closed => None,
        }
    }

    /// What waits to be written.
    pub(crate) fn outbox(&self) -> Option<&Outbox> {
        match self {
            Self::Opening(handshake) => handshake.outbox(),
            Self::Open(tunnel) => Some(tunnel.outbox()),
            Self::Closed => None,
        }
    }

    /// How many bytes would be taken now.
    pub(crate) fn room(&self) -> usize {
        match self {
            Self::Opening(handshake) => handshake.room(),
            Self::Open(tunnel) => tunnel.room(),
            Self::Closed => 0,
        }
    }

    /// The shortest round trip of an open tunnel, once it has measured one.
    pub(crate) fn min_rtt(&self) -> Option<Duration> {
        if let Self::Open(tunnel) = self { tunnel.rpc.min_rtt() } else { None }
    }

    /// How many calls the peer of an open tunnel has begun.
    pub(crate) fn calls_accepted(&self) -> u64 {
        if let Self::Open(tunnel) = self { tunnel.rpc.calls_accepted() } else { 0 }
    }

    /// Of which call an open tunnel has a word to be polled after so many other actions.
    pub(crate) fn upcoming(&self, others: usize) -> Option<T> {
        if let Self::Open(tunnel) = self { tunnel.rpc.upcoming(others) } else { None }
    }

    /// Whether calls can be made by it, as far as the tunnel goes.
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// Whether it is over.
    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }
}

impl Handshake for Dial {
    fn event(&mut self, now: Instant, event: Event) {
        if let Self::Asking(handshake) = self {
            handshake.handle(now, event.into());
        }
    }

    fn tick(&mut self, now: Instant) {
        if let Self::Asking(handshake) = self {
            handshake.tick(now);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        if let Self::Asking(handshake) = self { handshake.deadline() } else { None }
    }

    fn outbox(&self) -> Option<&Outbox> {
        if let Self::Asking(handshake) = self { Some(handshake.outbox()) } else { None }
    }

    fn room(&self) -> usize {
        if let Self::Asking(handshake) = self { handshake.room() } else { 0 }
    }
}
