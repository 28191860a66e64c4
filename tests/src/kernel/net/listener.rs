//! Simulated listening sockets and their accept backlogs.

use super::{Key, MachineId, Net, Socket};
use crate::draw::Draw as _;
use crate::kernel::ProcessId;
use crate::kernel::world::Event;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::Port;
use pico_core::id::ConnId;

/// A listening socket, which several state machines of one process can share.
#[derive(Debug)]
pub(in crate::kernel) struct Listener {
    pub(super) process: ProcessId,
    port: Port,
    /// The position among the fixed ports, if the listener is one.
    index: Option<usize>,
    machines: Vec<MachineId>,
    /// Number of connections in the backlog that have not been accepted yet.
    pub(super) waiting: usize,
    /// The earliest time for the next connection, if the rate of connections is limited.
    next_accept: Instant,
    /// Whether a supervisor holds the socket, so that it stays open without a state machine.
    pub(super) is_kept: bool,
    /// The established connections that wait for the next process.
    parked: Vec<Key>,
}

/// An established connection that waits to be accepted.
#[derive(Clone, Copy, Debug)]
pub(in crate::kernel) struct Incoming {
    pub(in crate::kernel) socket: Socket,
    pub(in crate::kernel) local: SocketAddr,
    pub(in crate::kernel) peer: SocketAddr,
    pub(in crate::kernel) port: Port,
    pub(in crate::kernel) index: Option<usize>,
    /// For tracing: the number of the driver turn that opened the connection.
    pub(in crate::kernel) cause: u64,
}

impl Net {
    /// Opens a listener at `addr`, shared by the state machines listed in `machines`. Returns the
    /// connections that have waited for it, if the previous process has left the socket open.
    pub(in crate::kernel) fn listen(
        &mut self,
        process: ProcessId,
        addr: SocketAddr,
        (port, index): (Port, Option<usize>),
        machines: Vec<MachineId>,
    ) -> Vec<(MachineId, Incoming)> {
        let kept = self.listeners.remove(&addr).filter(|listener| listener.is_kept);
        let (waiting, parked) = kept.map(|kept| (kept.waiting, kept.parked)).unwrap_or_default();
        let listener = Listener {
            process,
            port,
            index,
            machines,
            waiting,
            next_accept: Instant::ZERO,
            is_kept: false,
            parked: Vec::new(),
        };
        self.listeners.insert(addr, listener);
        parked.into_iter().filter_map(|link| self.enqueue(link)).collect()
    }

    /// Sets whether the current listeners of a process stay open until its next start.
    pub(in crate::kernel) fn keep_listeners(&mut self, process: ProcessId, is_kept: bool) {
        for listener in self.listeners.values_mut().filter(|it| it.process == process) {
            listener.is_kept = is_kept;
        }
    }

    /// Leaves an established connection in the backlog if its listener waits for the next process.
    /// Returns whether it does.
    pub(super) fn park(&mut self, link: Key) -> bool {
        let listener = self.links.get(link).and_then(|link| self.listeners.get_mut(&link.to));
        let Some(listener) = listener.filter(|it| it.machines.is_empty()) else { return false };
        listener.parked.push(link);
        true
    }

    /// Closes the listener at `addr`, if there is one.
    pub(in crate::kernel) fn close_listener(&mut self, addr: SocketAddr) {
        self.listeners.remove(&addr);
    }

    /// Stops a state machine from accepting on `port`, or on all ports if `port` is `None`.
    pub(in crate::kernel) fn unlisten(&mut self, machine: MachineId, port: Option<Port>) {
        self.listeners.retain(|_, listener| {
            if port.is_none_or(|port| listener.port == port) {
                listener.machines.retain(|other| *other != machine);
            }
            listener.is_kept || !listener.machines.is_empty()
        });
    }

    /// Returns whether a SYN exceeds the rate of connections that an upstream port accepts, and
    /// counts the SYN otherwise.
    pub(super) fn is_throttled(&mut self, now: Instant, to: SocketAddr) -> bool {
        let (interval, from) = self.accept_every;
        let is_limited =
            |it: &&mut Listener| it.port == Port::Upstream && (from..self.heal).contains(&now);
        let Some(listener) = self.listeners.get_mut(&to).filter(is_limited) else { return false };
        // Allow a burst of one second, because agents retransmit their SYNs at similar times.
        let is_throttled = now + Duration::from_secs(1) < listener.next_accept;
        if !is_throttled {
            listener.next_accept = listener.next_accept.max(now) + interval;
        }
        is_throttled
    }

    /// Assigns an established connection to a random state machine among those sharing the
    /// listener.
    pub(super) fn enqueue(&mut self, link: Key) -> Option<(MachineId, Incoming)> {
        let found = self.links.get_mut(link)?;
        let listener = self.listeners.get(&found.to)?;
        let machine = *found.up.rng.pick(&listener.machines);
        let socket = Socket { link, way: crate::case::Way::Down };
        Some((
            machine,
            Incoming {
                socket,
                local: found.to,
                peer: found.peer,
                port: listener.port,
                index: listener.index,
                cause: found.cause,
            },
        ))
    }

    /// Accepts a connection. `owner` is the accepting state machine and its ID for the connection.
    pub(in crate::kernel) fn accept(&mut self, socket: Socket, owner: (MachineId, ConnId)) {
        self.leave_queue(socket.link);
        let Some(link) = self.links.get_mut(socket.link) else { return };
        link.end_mut(socket.way).owner = Some(owner);
        self.history.accept(link.index, owner);
        if link.is_hit() {
            self.hit.insert(owner);
        }
    }

    /// Frees the connection's slot in the listener's backlog, if it has one.
    pub(super) fn leave_queue(&mut self, link: Key) {
        if let Some(link) = self.links.get_mut(link)
            && std::mem::take(&mut link.queued)
            && let Some(listener) = self.listeners.get_mut(&link.to)
        {
            listener.waiting = listener.waiting.saturating_sub(1);
        }
    }

    /// Resets a pending connection because no state machine is left to accept it.
    pub(in crate::kernel) fn reject(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: &mut crate::kernel::events::Events<Event>,
    ) {
        self.abort(now, socket, cause, events);
        self.release_socket(now, socket);
    }
}

/// Size of a listener's backlog (the Linux default before 5.4). When the backlog is full, SYNs are
/// dropped and the peer retransmits them.
pub(super) const BACKLOG: usize = 128;
