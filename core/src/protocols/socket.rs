//! The interface between a protocol and the socket of its connection.

use crate::basics::fault::Fault;
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use bytes::BytesMut;

/// A state machine that implements a protocol on one connection, such as an HTTP/1 client.
pub trait Protocol: Machine<Input: From<Event>> {
    /// Returns the bytes waiting to be written to the connection.
    fn outbox(&self) -> &Outbox;

    /// Returns how many bytes the machine can accept from the connection now.
    fn read_capacity(&self) -> usize {
        READ_MAX
    }

    /// Returns `true` if `action` requests a FIN after the queued output.
    fn finishes(_action: &Self::Action) -> bool {
        false
    }

    /// Returns `true` if `action` is the machine's final action, after which its socket is closed.
    fn closes(_action: &Self::Action) -> bool {
        false
    }

    /// Returns `true` if closing the connection now would discard unsent data, or if closing it
    /// already did.
    fn is_cut(&self) -> bool {
        !self.outbox().is_empty()
    }
}

/// An I/O event on the socket of one connection.
#[derive(Debug)]
pub enum Event {
    /// Data arrived from the peer.
    Received(BytesMut),
    /// The peer sent a FIN.
    Eof,
    /// An unauthenticated FIN arrived, which an on-path attacker could have forged. See
    /// [`Input::Truncated`](crate::host::Input::Truncated).
    Truncated,
    /// The socket accepted this many bytes from the outbox.
    Sent(usize),
    /// The connection failed or could not be established.
    Lost(Fault),
}

/// The default read capacity of a [`Protocol`], in bytes.
const READ_MAX: usize = 64 * 1024;
