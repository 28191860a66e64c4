//! What a machine that has sockets says to its driver, and hears from it.
//!
//! A *host* owns connections: a worker of a node, an agent, a simulated client or service. All
//! hosts speak these words, so one driver serves them all, over real sockets or simulated ones.

mod app;

pub use app::{App, Held, Io, Protocol, Raw};

use crate::id::{AskId, ConnId};
use crate::machine::Machine;
use crate::note::{Note, ProxyError, TlsError};
use crate::outbox::Outbox;
use crate::prefetch::CACHED;
use crate::wall::Wall;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;

/// A machine with connections.
///
/// `Letter` is what it hears from and says to other machines of its process.
pub trait Host: Machine<Input = Input<Self::Letter>, Action = Action<Self::Letter>> {
    /// What passes between the machines of one process.
    type Letter;

    /// What waits to be written on `conn`: offer its pieces to the socket, then report
    /// [`Input::Sent`]. Nothing, once [`Action::Done`] is all that is left to poll: whoever ignores
    /// what was sent would send it again. What may have gone before it is reported, as under TLS, is
    /// [committed](Outbox::commit) at once.
    fn outbox(&self, conn: ConnId) -> Option<&Outbox>;

    /// How many bytes it is willing to take from `conn` now. At 0, leave the socket unread until
    /// [`Action::Read`] says otherwise; above 0, any read of up to the driver's buffer is taken.
    fn room(&self, conn: ConnId) -> usize;

    /// Whether the rest of a message is due on `conn`, which its sender may hold back until what has come
    /// is acknowledged (Nagle's algorithm): have the system do that at once, if it can.
    fn awaits_rest(&self, _conn: ConnId) -> bool {
        false
    }

    /// The shortest round trip on a connection, if it is a tunnel and has measured one: a driver lets
    /// the system hold more for a long way.
    fn min_rtt(&self, _conn: ConnId) -> Option<Duration> {
        None
    }

    /// The connection will be served soon: a hint for [`prefetch::ahead`](crate::prefetch::ahead). Has the
    /// cache fetch its entry at a `depth` of 0, and else what lies so many pointers behind that.
    fn prefetch(&self, _conn: ConnId, _depth: usize) {}
}

/// What happened to a host.
#[derive(Debug)]
pub enum Input<L> {
    /// Somebody connected to one of our ports. The driver counts these connections.
    Accepted {
        /// The new connection, of [`Side::Accepted`](crate::id::Side::Accepted).
        conn: ConnId,
        /// Which listener it came in by.
        port: Port,
        /// Who connected.
        peer: SocketAddr,
    },
    /// Who has connected, or was dialled, and we have agreed by TLS on how we speak, or a proxy has
    /// opened the way. Of a connection that was accepted this is said right after `Accepted`, before
    /// any bytes.
    Negotiated {
        /// The connection.
        conn: ConnId,
        /// The certificate that the client has shown, in DER, if we have asked for one.
        certificate: Option<Bytes>,
    },
    /// An [`Action::Dial`] succeeded: the other system has answered. What is said now waits until
    /// its [`Wire`] is open.
    Connected {
        /// The connection.
        conn: ConnId,
        /// Whom it reached.
        peer: SocketAddr,
    },
    /// An [`Action::Dial`] failed; the connection never was.
    Unreachable {
        /// The connection.
        conn: ConnId,
        /// Why.
        fault: Fault,
    },
    /// Bytes arrived, in a buffer that is ours alone.
    Received {
        /// On which connection.
        conn: ConnId,
        /// At least one byte.
        bytes: BytesMut,
    },
    /// The peer sent its FIN: no more bytes will come.
    Eof {
        /// On which connection.
        conn: ConnId,
    },
    /// The peer sent its FIN, but did not say before, under the keys of the connection, that this is
    /// the end: no more bytes will come, and nobody knows whether some are missing. What is
    /// complete in itself stands; what only the end completes is broken.
    Truncated {
        /// On which connection.
        conn: ConnId,
    },
    /// In good time, the peer is to go on by another connection: the keys of this one protect only so
    /// many records, and much of that is used up; or its worker has too much to do.
    Expiring {
        /// Which connection.
        conn: ConnId,
    },
    /// The socket took bytes from the front of the outbox.
    Sent {
        /// On which connection.
        conn: ConnId,
        /// How many.
        count: usize,
    },
    /// The connection broke; the driver has dropped it.
    Lost {
        /// Which connection.
        conn: ConnId,
        /// Why.
        fault: Fault,
    },
    /// After an [`Action::Unlisten`]: everybody who was waiting there has been accepted, and
    /// nobody can connect any more.
    Unlistened(Port),
    /// Names were looked up, as asked by [`Action::Resolve`].
    Resolved {
        /// The question.
        ask: AskId,
        /// The addresses, or why there are none. Never `Ok` and empty.
        result: Result<Vec<SocketAddr>, Fault>,
    },
    /// A datagram arrived, whole, in a buffer that is ours alone. Any may be lost, doubled or
    /// late.
    Datagram {
        /// Who sent it, or says so.
        from: SocketAddr,
        /// At most [`DATAGRAM_MAX`] bytes: longer ones are lost.
        bytes: BytesMut,
    },
    /// What time of day it is: said first of all, and in the first turn of each second that has
    /// turns. Without it nothing is dated.
    Wall(Wall),
    /// Another machine of this process wrote.
    Letter(L),
}

/// What happened on the socket of one connection.
#[derive(Debug)]
pub enum Event {
    /// Bytes from the peer.
    Received(BytesMut),
    /// The peer's FIN.
    Eof,
    /// The peer's FIN, which anybody on the way may have made up ([`Input::Truncated`]).
    Truncated,
    /// The socket took so many bytes of the outbox.
    Sent(usize),
    /// The socket broke, or never was.
    Lost(Fault),
}

/// What a host asks of its driver.
#[derive(Debug)]
pub enum Action<L> {
    /// Open a connection; answered by `Connected` or `Unreachable`. The machine keeps a timer
    /// and may [`Close`](Self::Close) it meanwhile, after which no answer comes.
    Dial {
        /// The new connection, of [`Side::Dialed`](crate::id::Side::Dialed).
        conn: ConnId,
        /// Where to.
        to: SocketAddr,
        /// How what is said on it is protected.
        wire: Wire,
    },
    /// Look up a host name; answered by `Resolved`.
    Resolve {
        /// The question.
        ask: AskId,
        /// The host name or address; or the name of a service, which begins with `_` and whose SRV
        /// records say hosts and ports (RFC 2782).
        host: String,
        /// The port to put into the addresses; 0 for a service.
        port: u16,
    },
    /// The outbox of this connection is no longer empty. The driver writes until it is, and is
    /// told once.
    Write(ConnId),
    /// There is room again after there was none.
    Read(ConnId),
    /// Send our FIN once the outbox is empty, and go on reading.
    Finish(ConnId),
    /// Drop the connection now, whatever waits; nothing more is heard of it. The peer sees a
    /// reset, unless our FIN was sent before.
    Close(ConnId),
    /// Stop listening on this port once those who are already waiting there were accepted.
    Unlisten(Port),
    /// Send a datagram from the machine's own UDP socket. Nothing answers, and nothing waits: one
    /// that the system does not take now, or for which there is no socket, is lost.
    Datagram {
        /// To whom.
        to: SocketAddr,
        /// At most [`DATAGRAM_MAX`] bytes: longer ones are lost.
        bytes: Bytes,
    },
    /// Deliver to another machine of this process. Letters to one machine keep their order.
    Letter {
        /// To which.
        to: Address,
        /// What.
        letter: L,
    },
    /// Tell people.
    Note(Note),
    /// The machine has nothing left to do; the driver may end.
    Done,
}

/// Which I/O of one connection the driver is interested in, as it was told last: whether to write
/// and whether to read.
///
/// A host keeps one beside each connection and calls [`tell`](Self::tell) whenever the
/// connection's machine may have changed, so that each change is told once.
#[derive(Clone, Copy, Default, Debug)]
pub struct Interest {
    /// While the driver writes: how often the outbox had been empty when it was told to.
    writing: Option<u32>,
    paused: bool,
}

impl Interest {
    /// Tells the driver what has changed about the outbox and the room of `conn`.
    pub fn tell<L>(
        &mut self,
        conn: ConnId,
        outbox: Option<&Outbox>,
        room: usize,
        actions: &mut VecDeque<Action<L>>,
    ) {
        let writing = outbox.filter(|outbox| !outbox.is_empty()).map(Outbox::emptied);
        if writing.is_some() && writing != self.writing {
            actions.push_back(Action::Write(conn));
        }
        self.writing = writing;
        if self.paused && room > 0 {
            actions.push_back(Action::Read(conn));
        }
        self.paused = room == 0;
    }
}

/// The earlier name of [`Interest`].
#[deprecated(note = "it is called `Interest`")]
pub type Told = Interest;

/// Asks the driver to drop a connection, of which something may be `cut` off that was never
/// written.
///
/// A FIN that was asked for in the same turn would follow what was written at once, because a
/// driver takes a connection that is forgotten for one whose every byte was. So it is taken back:
/// what is cut must not look whole.
pub(crate) fn close<L>(conn: ConnId, cut: bool, actions: &mut VecDeque<Action<L>>) {
    if cut {
        actions.retain(|action| !matches!(action, Action::Finish(finished) if *finished == conn));
    }
    actions.push_back(Action::Close(conn));
}

/// Takes a FIN back likewise if it is the next action, and its connection `was_cut` by an input that came
/// since: that it is closed is asked for only later.
pub(crate) fn retract_finish<L>(
    actions: &mut VecDeque<Action<L>>,
    was_cut: impl Fn(ConnId) -> bool,
) {
    while actions
        .pop_front_if(|next| matches!(next, Action::Finish(conn) if was_cut(*conn)))
        .is_some()
    {}
}

/// Whether a host goes on with the connections that are `fed` before it is polled: they are as many as
/// the cache holds, and not so many `actions` wait that it would take long to [`close`] one.
pub(crate) const fn goes_on_early(fed: usize, actions: usize) -> bool {
    fed >= CACHED && actions < 32 * CACHED
}

/// Which listener a connection came in by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Port {
    /// Clients' requests.
    Proxy,
    /// Agents' tunnels.
    Upstream,
    /// Operators.
    Admin,
    /// Other nodes' links.
    Gossip,
    /// Clients' requests without TLS, which are sent to [`Proxy`](Self::Proxy).
    Redirect,
}

/// How what is said on a connection that is dialled is protected. For one that is accepted, its
/// [`Port`] says it: those of [`Port::Gossip`] are of [`Wire::Cluster`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Wire {
    /// Not at all.
    Plain,
    /// By the keys of the cluster, if it has any: the other end is one of its nodes.
    Cluster,
    /// As the driver was configured under this number: by TLS, or behind a proxy. What is said waits
    /// for [`Input::Negotiated`].
    Profile(u32),
}

/// Another machine of the same process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Address {
    /// The node, of which there is one.
    Node,
    /// A worker.
    Worker(crate::id::WorkerId),
    /// Whoever says what tokens allow, if any are asked for.
    Verifier,
}

/// Why a socket or a lookup failed, as far as a decision can rest on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum Fault {
    /// Nobody listens there.
    #[error("connection refused")]
    Refused,
    /// The peer reset the connection.
    #[error("connection reset")]
    Reset,
    /// No answer in time.
    #[error("timed out")]
    TimedOut,
    /// No route, no such network.
    #[error("host unreachable")]
    Unreachable,
    /// The name has no address.
    #[error("no such host")]
    NoSuchHost,
    /// TLS with it failed.
    #[error("TLS failed: {0}")]
    Tls(TlsError),
    /// It is a proxy, which has opened no way.
    #[error("{0}")]
    Proxy(ProxyError),
    /// The process or system is out of descriptors or memory.
    #[error("out of descriptors or memory")]
    Exhausted,
    /// Anything else.
    #[error("i/o error")]
    Other,
}

/// Bytes of one datagram: what crosses any path in one piece, headers and a tunnel or two aside.
pub const DATAGRAM_MAX: usize = 1_200;
