//! The interface between a state machine that owns connections and its I/O driver.
//!
//! A *host* is a state machine that owns connections: a node's worker or control plane, or an
//! agent. (The term is unrelated to host names.) All hosts use the same [`Input`] and
//! [`Action`] types, so one driver can run any of them, on real or simulated sockets.
//!
//! # Writing a driver
//!
//! [`node`](crate::node#example) has a driver for plain TCP. For each host, a driver repeats these
//! steps:
//!
//! 1. Call [`tick`](Machine::tick), and pass in [`Input::Wall`] if the second has changed.
//! 2. Pass in the messages that other hosts have sent, and the datagrams that have arrived.
//! 3. Accept connections, and report each as [`Input::Accepted`]. Each host needs its own
//!    [`ConnIds`](crate::id::ConnIds), and its own table of sockets.
//! 4. Read each socket whose [read capacity](Host::read_capacity) is not zero. Report data as
//!    [`Input::Received`], the end of the stream once as [`Input::Eof`], and an error as
//!    [`Input::Lost`].
//! 5. Call [`poll`](Machine::poll) and perform each [`Action`], until there is none. Then
//!    [release](crate::id::ConnIds::release) the IDs of accepted connections that have closed, and
//!    call [`Host::poll_port_change`].
//! 6. Write each [outbox](Host::outbox), and report the count as [`Input::Sent`] before you call
//!    the host in any other way.
//! 7. If any step has made progress, start again. Otherwise wait for a socket, a message or the
//!    [`deadline`](Machine::deadline). Every input counts as progress, including `Sent`, because the
//!    deadline does not cover actions that wait to be polled.
//!
//! A socket stays open after [`Input::Eof`] and [`Action::Finish`], until the host closes it. Ignore
//! actions for a connection that you have already reported as lost or unreachable.
//! [`Action::Read`] and [`Action::Write`] only save work: a driver that visits all sockets in each
//! iteration can ignore them.
//!
//! With TLS, report each completed handshake as [`Input::Negotiated`], send `close_notify` before a
//! FIN, and report a peer's FIN without `close_notify` as [`Input::Truncated`].
//!
//! In inputs and actions, `Letter` is a message between hosts, `Note` is a log event, and `Wall` is
//! the wall-clock time.

mod app;
mod notice;
pub(crate) mod port_change;
pub(crate) mod race;
pub(crate) mod recipient;
mod socket_options;

pub use crate::basics::fault::Fault;
pub use crate::basics::port::Port;
pub use crate::protocols::socket::{Event, Protocol};
pub use app::{App, Held, Io, Raw};
pub use notice::{ConnectionInfo, HandshakeFailure, Notice};
pub use port_change::PortChange;
pub use socket_options::SocketOptions;

use crate::basics::id::{ConnId, QueryId};
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::interface::log_event::LogEvent;

/// A state machine that owns connections and performs I/O through a driver.
///
/// Every driver needs the two required methods. The methods that return `bool`, and those about
/// round-trip times and retired tunnels, are hints for tuning sockets, which a driver can ignore.
#[doc(alias = "ConnectionOwner")]
pub trait Host: Machine<Input = Input<Self::Letter>, Action = Action<Self::Letter>> {
    /// The type of the messages that this host exchanges with other state machines in its process.
    type Letter;

    /// Returns the bytes waiting to be written to `conn`.
    ///
    /// Write the outbox's pieces to the socket, then report the number of bytes written with
    /// [`Input::Sent`]. If bytes can leave before they are reported, as with TLS,
    /// [commit](Outbox::commit) them immediately.
    ///
    /// Returns `None` once [`Action::Done`] is the only action left to poll. The host ignores
    /// `Sent` from then on, so the driver would otherwise write the same bytes again.
    fn outbox(&self, conn: ConnId) -> Option<&Outbox>;

    /// Returns the read capacity of `conn`: how many bytes the host can accept now.
    ///
    /// At 0, stop reading the socket until [`Action::Read`]. Above 0, the host accepts a read of
    /// any size up to the driver's buffer.
    fn read_capacity(&self, conn: ConnId) -> usize;

    /// Returns `true` while a node is starting, and would fail the requests of new connections.
    ///
    /// The driver should leave the [ports of clients and agents](Port::is_held_at_start) unread
    /// meanwhile, so that connections and datagrams wait in the kernel's queues. A TLS handshake
    /// then also waits for its certificate.
    fn holds_connections(&self) -> bool {
        false
    }

    /// Returns the kind of socket to open for `conn`. Call this method for each [`Action::Dial`].
    fn socket_options(&self, _conn: ConnId) -> SocketOptions<'_> {
        SocketOptions::default()
    }

    /// Returns `true` if `conn` is waiting for the rest of a message.
    ///
    /// The sender may delay the rest until the first part is acknowledged (Nagle's algorithm), so
    /// the driver should request an immediate TCP ACK if the operating system supports that.
    fn awaits_rest(&self, _conn: ConnId) -> bool {
        false
    }

    /// Returns the minimum round-trip time of `conn`, if it is a tunnel that has measured one. The
    /// driver lets the kernel buffer more data on high-latency links.
    fn min_rtt(&self, _conn: ConnId) -> Option<Duration> {
        None
    }

    /// Returns `true` if `conn` is a tunnel on which several transfers wait to be sent. The driver
    /// then prefers a congestion control that tolerates packet loss.
    fn is_contended(&self, _conn: ConnId) -> bool {
        false
    }

    /// Returns `true` if memory is short and `conn` may stall, so that the driver should keep little
    /// encrypted output for it.
    #[doc(hidden)]
    fn should_save_memory(&self, _conn: ConnId) -> bool {
        false
    }

    /// Returns the memory in which the driver may queue the datagrams of UDP flows, in bytes.
    #[doc(hidden)]
    fn datagram_memory_max(&self) -> usize {
        usize::MAX
    }

    /// Returns `true` if `conn` carries raw bytes, whose receiver takes any FIN for a clean end.
    ///
    /// The driver should make such a socket send a TCP reset unless both directions have ended,
    /// even if the process dies.
    fn is_raw(&self, _conn: ConnId) -> bool {
        false
    }

    /// Returns `true` if `conn` carries a connection of a TCP endpoint, raw or in a WebSocket. Such
    /// a connection has no timeout, so the driver should report its failure even while not reading.
    fn is_forwarded(&self, conn: ConnId) -> bool {
        self.is_raw(conn)
    }

    /// Returns the tunnels that have outlived a heartbeat timeout. Each that is still interrupted
    /// comes with the earliest time at which its undelivered data can have been written. The driver
    /// should limit TCP's retransmission backoff on those.
    fn retired_tunnels(&self) -> Vec<(ConnId, Option<crate::Instant>)> {
        Vec::new()
    }

    /// Returns `true` if the outbox of `conn` begins with the first byte of an HTTP/1 request. A
    /// driver with in-process services uses this to tell whether a service has read a request.
    fn begins_request(&self, _conn: ConnId) -> bool {
        false
    }

    /// Returns whether only the next process can serve the clients of the ports that this host
    /// closes. The driver then passes the listening sockets on, if it can.
    #[doc(hidden)]
    fn has_successor(&self) -> bool {
        false
    }

    /// Returns whether the UDP ports stay open although the host closes its proxy port. The host then
    /// closes that port again, just before it stops.
    #[doc(hidden)]
    fn keeps_udp_ports(&self) -> bool {
        false
    }

    /// Removes and returns the next public port to open or close. If the node has public ports, call
    /// this method after each turn of the event loop until it returns `None`.
    fn poll_port_change(&mut self) -> Option<PortChange> {
        None
    }

    /// Converts a notice to a message, which the driver then delivers as [`Input::Letter`]. Returns
    /// `None` if the host does not need the notice.
    ///
    /// Pass the message to this host directly, and not through a queue: it must stay in order with
    /// the inputs of the connection that it describes.
    fn notice(&self, _notice: Notice) -> Option<Self::Letter> {
        None
    }
}

/// An event that the driver reports to a [`Host`].
#[derive(Debug)]
pub enum Input<L> {
    /// A listener accepted a connection. The driver allocates the IDs of accepted connections.
    Accepted {
        /// The new connection, with an ID from [`Side::Accepted`](crate::id::Side::Accepted).
        conn: ConnId,
        /// The listener that accepted the connection.
        port: Port,
        /// The peer's address.
        peer: SocketAddr,
    },
    /// The TLS handshake completed, or a proxy established the connection to the destination.
    ///
    /// For an accepted connection, this input directly follows `Accepted`, before any data.
    Negotiated {
        /// The connection that completed its handshake.
        conn: ConnId,
        /// The DER-encoded client certificate, if the listener requested one.
        certificate: Option<Bytes>,
    },
    /// An [`Action::Dial`] succeeded: the TCP connection is established. The driver sends no output
    /// until any handshake that the [`Transport`] needs, such as TLS, has completed.
    Connected {
        /// The connection that was established.
        conn: ConnId,
        /// The peer's address.
        peer: SocketAddr,
    },
    /// An [`Action::Dial`] failed: the connection was never established.
    Unreachable {
        /// The connection that failed.
        conn: ConnId,
        /// The cause of the failure.
        fault: Fault,
    },
    /// Data arrived on a connection. The host has exclusive ownership of the buffer.
    Received {
        /// The connection that received the data.
        conn: ConnId,
        /// The received data. Never empty.
        bytes: BytesMut,
    },
    /// The peer sent a FIN: no more data will arrive.
    Eof {
        /// The connection that reached end of stream.
        conn: ConnId,
    },
    /// The peer sent a FIN on an encrypted connection without an authenticated close, such as TLS
    /// `close_notify`, so the data may be truncated.
    ///
    /// No more data will arrive. Self-delimiting messages remain valid, but a message that is
    /// delimited by the end of the connection must be treated as incomplete.
    Truncated {
        /// The connection that reached end of stream.
        conn: ConnId,
    },
    /// The connection should be replaced soon, for example because its encryption keys are
    /// approaching their record limit.
    Expiring {
        /// The connection to replace.
        conn: ConnId,
    },
    /// The socket accepted bytes from the front of the outbox.
    Sent {
        /// The connection that was written to.
        conn: ConnId,
        /// The number of bytes written.
        count: usize,
    },
    /// A connection failed, and the driver has already closed its socket.
    Lost {
        /// The connection that failed.
        conn: ConnId,
        /// The cause of the failure.
        fault: Fault,
    },
    /// An [`Action::Unlisten`] completed: all queued connections have been accepted and the
    /// listener is closed.
    Unlistened(Port),
    /// The DNS lookup requested by an [`Action::Resolve`] completed.
    Resolved {
        /// The ID of the lookup.
        ask: QueryId,
        /// The resolved addresses, or the cause of the failure. An `Ok` list is never empty.
        result: Result<Vec<SocketAddr>, Fault>,
    },
    /// A complete UDP datagram arrived. The host has exclusive ownership of the buffer. Datagrams
    /// can be lost, duplicated or delayed.
    Datagram {
        /// The source address, which may be spoofed.
        from: SocketAddr,
        /// The payload, at most [`DATAGRAM_MAX`] bytes. Longer datagrams are dropped.
        bytes: BytesMut,
    },
    /// The current wall-clock time. The driver sends it before any other input, and then in the
    /// first event loop iteration of each second. Without it, a node cannot check tokens that
    /// expire, records wrong timestamps, and sends no `Date` header.
    Wall(UnixTime),
    /// A message from another state machine in this process.
    Letter(L),
}

/// An operation that a [`Host`] requests from its driver.
#[derive(Debug)]
pub enum Action<L> {
    /// Open a connection. The driver responds with [`Input::Connected`] or [`Input::Unreachable`].
    ///
    /// The host enforces the connect timeout. If it [closes](Self::Close) the connection first, the
    /// driver sends no response.
    Dial {
        /// The new connection, with an ID from [`Side::Dialed`](crate::id::Side::Dialed).
        conn: ConnId,
        /// The address to connect to.
        to: SocketAddr,
        /// The transport to use on the connection, such as plain TCP or TLS.
        wire: Transport,
    },
    /// Perform a DNS lookup. The driver responds with [`Input::Resolved`].
    Resolve {
        /// The ID of the lookup, which the response repeats.
        ask: QueryId,
        /// A host name or an IP address. A name that starts with `_` is a service name, and is
        /// resolved to hosts and ports through its SRV records (RFC 2782).
        host: String,
        /// The port to combine with each resolved IP address. It is 0 for an SRV lookup, whose
        /// records supply the ports.
        port: u16,
    },
    /// The connection's outbox is no longer empty. The driver keeps writing until the outbox is
    /// empty, without further `Write` actions.
    Write(ConnId),
    /// Resume reading: the connection's read capacity is no longer zero.
    Read(ConnId),
    /// Half-close the connection: send a FIN once the outbox is empty, and keep reading.
    Finish(ConnId),
    /// Close the connection immediately, discarding unsent data. The driver reports no more inputs
    /// for it. The peer sees a reset unless a FIN was already sent.
    Close(ConnId),
    /// Accept the connections that are already queued on this port, then close its listener. For
    /// [`Port::Proxy`], close the public ports too.
    ///
    /// Always respond with [`Input::Unlistened`], even if the host has no such listener or has
    /// already closed it. A graceful shutdown waits for the response.
    Unlisten(Port),
    /// Send a datagram from the host's UDP socket. There is no response and no queue: the datagram
    /// is dropped if the socket would block or the host has no UDP socket.
    Datagram {
        /// The destination address.
        to: SocketAddr,
        /// The payload, at most [`DATAGRAM_MAX`] bytes. Longer datagrams are dropped.
        bytes: Bytes,
    },
    /// Deliver a message to another state machine in this process. Messages to the same recipient
    /// are delivered in order.
    Letter {
        /// The recipient.
        to: Address,
        /// The message to deliver.
        letter: L,
    },
    /// Report an event to the log or the terminal.
    Note(LogEvent),
    /// The host has finished, and the driver can exit.
    Done,
}

/// Tracks whether the driver has been asked to write to, or resume reading from, one connection.
///
/// A host keeps one `Interest` per connection and calls [`update`](Self::update) whenever the
/// connection's state may have changed, so that each change is reported exactly once.
#[derive(Clone, Copy, Default, Debug)]
pub struct Interest {
    /// How many times the outbox had become empty when the driver was last asked to write, or
    /// `None` if the driver is not writing. A different count means that the driver has stopped and
    /// needs a new request.
    write_generation: Option<u32>,
    is_read_paused: bool,
}

impl Interest {
    /// Queues [`Action::Write`] if the outbox of `conn` has become non-empty, and [`Action::Read`]
    /// if its read `capacity` has become nonzero.
    pub fn update<L>(
        &mut self,
        conn: ConnId,
        outbox: Option<&Outbox>,
        capacity: usize,
        actions: &mut VecDeque<Action<L>>,
    ) {
        let writing = outbox.filter(|outbox| !outbox.is_empty()).map(Outbox::emptied);
        if writing.is_some() && writing != self.write_generation {
            actions.push_back(Action::Write(conn));
        }
        self.write_generation = writing;
        if self.is_read_paused && capacity > 0 {
            actions.push_back(Action::Read(conn));
        }
        self.is_read_paused = capacity == 0;
    }
}

/// Queues [`Action::Close`] for a connection. `cut` indicates that unsent data is being discarded.
///
/// In that case, any FIN that is still queued for the connection is canceled. The driver assumes
/// that a connection without an outbox has been fully written, so it would send the FIN immediately
/// and the truncated data would look complete to the peer.
pub(crate) fn close<L>(conn: ConnId, cut: bool, actions: &mut VecDeque<Action<L>>) {
    if cut {
        actions.retain(|action| !matches!(action, Action::Finish(finished) if *finished == conn));
    }
    actions.push_back(Action::Close(conn));
}

/// Drops FIN requests from the front of the action queue if their connection has since been
/// aborted, as reported by `was_truncated`. [`close`] also cancels them, but the driver may poll
/// the queue before that is called.
pub(crate) fn cancel_pending_fin<L>(
    actions: &mut VecDeque<Action<L>>,
    was_truncated: impl Fn(ConnId) -> bool,
) {
    while actions
        .pop_front_if(|next| matches!(next, Action::Finish(conn) if was_truncated(*conn)))
        .is_some()
    {}
}

/// Returns `true` if a host should process its pending connections now instead of waiting to be
/// polled. `fed` is the number of connections that have received input, and `actions` is the number
/// of queued actions.
///
/// Processing starts once the connections' state fills the CPU cache, unless so many actions are
/// queued that the linear scan in [`close`] would be slow.
pub(crate) const fn should_process_early(fed: usize, actions: usize) -> bool {
    fed >= BATCH && actions < 32 * BATCH
}

/// The transport of an outbound connection: plain TCP, the cluster's encryption, or TLS.
///
/// The transport of an accepted connection is determined by its [`Port`]. For example,
/// [`Port::Gossip`] uses [`Transport::Cluster`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Transport {
    /// Plain TCP, without encryption.
    Plain,
    /// A connection to another node, which the driver must authenticate and encrypt unless the
    /// network is trusted. Over plain TCP, even a node with other keys can join the cluster.
    Cluster,
    /// A transport that uses TLS, a proxy, or both, identified by its index in the driver's
    /// configuration. The driver sends no output until [`Input::Negotiated`].
    Profile(u32),
}

/// The recipient of a message between state machines in one process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Address {
    /// The control plane of the sender's node.
    Node,
    /// The worker with this ID.
    Worker(crate::basics::id::WorkerId),
    /// The token verifier, which exists only if a port requires tokens.
    Verifier,
}

/// The number of connections that hosts and drivers process in one batch. The state of this many
/// connections fits in the CPU cache together with their kernel state.
#[doc(hidden)]
pub const BATCH: usize = 32;

/// The maximum size of a datagram, in bytes. This size avoids IP fragmentation on any path, with
/// room for packet headers and one or two layers of encapsulation.
pub const DATAGRAM_MAX: usize = 1_200;
