//! The history of all TCP connections: their ends, their lifetimes, and what faults did to them.

use crate::case::Member;
use crate::kernel::MachineId;
use core::ops::{Index, Range};
use pico_core::Instant;
use pico_core::id::ConnId;
use std::collections::BTreeMap;

/// A socket, identified by its state machine and that state machine's ID for the connection.
pub type SocketId = (MachineId, ConnId);

/// All connections and connection attempts so far, in the order of their first SYN.
#[derive(Debug, Default)]
pub struct History {
    all: Vec<Connection>,
    by_socket: BTreeMap<SocketId, usize>,
    /// The indexes of the connections that have been damaged.
    damaged: Vec<usize>,
}

/// A connection or connection attempt.
#[derive(Debug)]
pub struct Connection {
    /// The host that dialed.
    pub from: Member,
    /// The host that was dialed, or `None` if no host has the address.
    pub to: Option<Member>,
    /// The socket that dialed.
    pub dialer: SocketId,
    /// The socket at the other end, once the connection has been accepted.
    pub acceptor: Option<SocketId>,
    /// When the first SYN was sent.
    pub dialed: Instant,
    /// When the dialer and the acceptor closed their sockets. An attempt that fails closes both.
    pub closed: [Option<Instant>; 2],
    /// The periods in which a fault kept the connection from delivering data.
    pub damage: Vec<Damage>,
}

/// A period in which a connection was broken, or delivered data much later than usual.
#[derive(Clone, Debug)]
pub struct Damage {
    /// The period. It ends at [`NEVER`] if the connection cannot recover.
    pub period: Range<Instant>,
    /// Whether the cause is the death of a process or host, and not the network.
    pub is_crash: bool,
}

/// The end of a period that does not end.
pub const NEVER: Instant = Instant::from_nanos(u64::MAX);

impl Connection {
    /// Returns when the first socket was closed.
    pub fn first_closed(&self) -> Instant {
        self.closed.into_iter().flatten().min().unwrap_or(NEVER)
    }

    /// Returns when one of the two hosts closed its socket.
    pub fn closed_by(&self, host: Member) -> Instant {
        self.closed[usize::from(host != self.from)].unwrap_or(NEVER)
    }

    /// Returns the first damage that overlaps a period.
    pub fn damage_in(&self, period: &Range<Instant>) -> Option<&Damage> {
        self.damage.iter().find(|it| it.period.start <= period.end && period.start <= it.period.end)
    }
}

impl History {
    /// Returns the index of a socket's connection.
    pub fn index_of(&self, socket: SocketId) -> Option<usize> {
        self.by_socket.get(&socket).copied()
    }

    /// Returns the socket at the other end, if the connection was ever accepted.
    pub fn other_end(&self, socket: SocketId) -> Option<SocketId> {
        let connection = &self.all[self.index_of(socket)?];
        let acceptor = connection.acceptor?;
        Some(if acceptor == socket { connection.dialer } else { acceptor })
    }

    /// Iterates over the sockets of a state machine.
    pub fn sockets_of(&self, machine: MachineId) -> impl Iterator<Item = SocketId> {
        self.by_socket.keys().copied().filter(move |socket| socket.0 == machine)
    }

    /// Iterates over the connections that a host has dialed in a period.
    pub fn dialed_by(
        &self,
        host: Member,
        period: &Range<Instant>,
    ) -> impl Iterator<Item = &Connection> {
        let first = self.all.partition_point(|connection| connection.dialed < period.start);
        let all = self.all[first..].iter().take_while(|connection| connection.dialed <= period.end);
        all.filter(move |connection| connection.from == host)
    }

    /// Iterates over the connections that a fault has damaged at any time.
    pub fn damaged(&self) -> impl Iterator<Item = &Connection> {
        self.damaged.iter().map(|index| &self.all[*index])
    }

    /// Records a connection attempt, and returns its index.
    pub(super) fn dial(
        &mut self,
        now: Instant,
        dialer: SocketId,
        from: Member,
        to: Option<Member>,
    ) -> usize {
        self.by_socket.insert(dialer, self.all.len());
        self.all.push(Connection {
            from,
            to,
            dialer,
            acceptor: None,
            dialed: now,
            closed: [None; 2],
            damage: Vec::new(),
        });
        self.all.len() - 1
    }

    pub(super) fn accept(&mut self, index: usize, acceptor: SocketId) {
        self.by_socket.insert(acceptor, index);
        self.all[index].acceptor = Some(acceptor);
    }

    pub(super) fn close(&mut self, index: usize, is_dialer: bool, now: Instant) {
        self.all[index].closed[usize::from(!is_dialer)].get_or_insert(now);
    }

    pub(super) fn end_attempt(&mut self, index: usize, now: Instant) {
        self.all[index].closed = [Some(now); 2];
    }

    /// Records that the network has broken or delayed a connection.
    pub(super) fn damage(&mut self, index: usize, period: Range<Instant>) {
        self.add(index, Damage { period, is_crash: false });
    }

    /// Records that the process or host at one end is dead.
    pub(super) fn damage_by_crash(&mut self, index: usize, period: Range<Instant>) {
        self.add(index, Damage { period, is_crash: true });
    }

    fn add(&mut self, index: usize, damage: Damage) {
        let all = &mut self.all[index].damage;
        if all.is_empty() {
            self.damaged.push(index);
        }
        match all.last_mut() {
            Some(last) if last.period.contains(&damage.period.start) => {
                last.period.end = last.period.end.max(damage.period.end);
            }
            _ => all.push(damage),
        }
    }
}

impl Index<usize> for History {
    type Output = Connection;

    fn index(&self, index: usize) -> &Connection {
        &self.all[index]
    }
}
