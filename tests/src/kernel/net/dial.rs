//! Simulated TCP connection setup: the handshake, SYN retransmission and refusal.

use super::link::Link;
use super::listener::BACKLOG;
use super::path::PathId;
use super::stream::FAULT_DELAY;
use super::{ConnFaults, EventQueue, Key, Net, Rng, Socket};
use crate::case::Way;
use crate::kernel::world::Event;
use crate::kernel::{MachineId, ProcessId};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::Fault;
use pico_core::id::ConnId;

/// A TCP connection attempt in progress.
#[derive(Debug)]
pub(super) struct Dial {
    /// The index in the history of connections.
    index: usize,
    from: (MachineId, ConnId),
    process: ProcessId,
    peer: SocketAddr,
    to: SocketAddr,
    /// The target process, and the network paths to and from it. `None` if no host has the target
    /// address.
    ways: Option<(ProcessId, PathId, PathId)>,
    conn_faults: ConnFaults,
    rng: Rng,
    hit: bool,
    tries: u32,
    /// When the SYN is retransmitted if the current one gets no response.
    again: Instant,
    /// For tracing: the number of the driver turn that started the connection attempt.
    cause: u64,
}

/// A handle to a connection attempt, which can be used to cancel it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::kernel) struct Dialling(Key);

/// The result of a connection attempt.
#[derive(Debug)]
pub(in crate::kernel) enum DialOutcome {
    Connected { machine: MachineId, conn: ConnId, socket: Socket, cause: u64 },
    Unreachable { machine: MachineId, conn: ConnId, fault: Fault, cause: u64 },
}

impl Net {
    /// Starts a connection attempt.
    pub(in crate::kernel) fn dial(
        &mut self,
        now: Instant,
        (process, from): (ProcessId, (MachineId, ConnId)),
        to: SocketAddr,
        cause: u64,
        events: EventQueue<'_>,
    ) -> Dialling {
        self.counts.dials += 1;
        let peer = self.next_source_address(process);
        let host = &mut self.hosts[process.0];
        let nth = host.dials;
        host.dials += 1;
        let mut conn_faults = host.faults_by_dial.remove(&nth).unwrap_or_default();
        if now >= self.heal {
            conn_faults = ConnFaults::default();
        }
        let rng = self.rng.fork(host.key).fork(nth);
        let target = self.ips.get(&to.ip()).copied();
        let ways = target.map(|to| (to, self.path(process, to), self.path(to, process)));
        self.triggered_faults
            .extend([conn_faults.refused, conn_faults.blackholed].into_iter().flatten());
        let refused = conn_faults.refused.is_some();
        let hit = refused || conn_faults.blackholed.is_some();
        if hit {
            self.counts.hits += 1;
            self.hit.insert(from);
        }
        let index =
            self.history.dial(now, from, self.member(process), target.map(|it| self.member(it)));
        if hit || target.is_none() {
            self.record_incident(index, now, refused.then_some(Duration::ZERO));
        }
        let (tries, again) = (0, now);
        let key = self.dials.insert(Dial {
            index,
            from,
            process,
            peer,
            to,
            ways,
            conn_faults,
            rng,
            hit,
            tries,
            again,
            cause,
        });
        if refused {
            events.add(now + REFUSAL, Event::Refuse(Dialling(key)));
        } else {
            self.try_dial(now, Dialling(key), events);
        }
        Dialling(key)
    }

    /// Returns a host's address with its next ephemeral port.
    pub(in crate::kernel) fn next_source_address(&mut self, process: ProcessId) -> SocketAddr {
        let host = &mut self.hosts[process.0];
        host.port = if host.port < PORTS.0 { PORTS.0 } else { host.port };
        let address = SocketAddr::new(host.ip, host.port);
        host.port = if host.port == PORTS.1 { PORTS.0 } else { host.port + 1 };
        address
    }

    /// Cancels a connection attempt.
    pub(in crate::kernel) fn cancel(&mut self, now: Instant, dialling: Dialling) {
        if let Some(dial) = self.dials.remove(dialling.0) {
            self.history.end_attempt(dial.index, now);
        }
    }

    /// Sends or retransmits the SYN. Fails the attempt after the last retransmission times out.
    pub(in crate::kernel) fn try_dial(
        &mut self,
        now: Instant,
        Dialling(key): Dialling,
        events: EventQueue<'_>,
    ) -> Option<DialOutcome> {
        let dial = self.dials.get_mut(key)?;
        if dial.tries == SYNS {
            return self.unreachable(now, key, Fault::TimedOut);
        }
        dial.again = now + SYN_AGAIN * 2_u32.pow(dial.tries);
        dial.tries += 1;
        let Some((_, there, _)) = dial.ways.filter(|_| dial.conn_faults.blackholed.is_none())
        else {
            events.add(dial.again, Event::Dial(Dialling(key)));
            return None;
        };
        match self.packet(now, key, there) {
            Some(at) => events.add(at, Event::Syn(Dialling(key))),
            None => self.dial_again(key, true, events),
        }
        None
    }

    /// Handles a SYN arriving at the target host.
    pub(in crate::kernel) fn receive_syn(
        &mut self,
        now: Instant,
        Dialling(key): Dialling,
        events: EventQueue<'_>,
    ) {
        let Some(dial) = self.dials.get(key) else { return };
        let Some((target, _, back)) = dial.ways else { return };
        if !self.hosts[target.0].on {
            self.history.damage_by_crash(dial.index, now..dial.again);
            return self.dial_again(key, true, events);
        }
        let to = dial.to;
        if self.is_throttled(now, to) {
            return self.dial_again(key, false, events);
        }
        let listener = self.listeners.get(&to);
        if listener.is_some_and(|listener| listener.waiting >= BACKLOG) {
            return self.dial_again(key, false, events);
        }
        let open = listener.is_some();
        let Some(at) = self.packet(now, key, back) else {
            return self.dial_again(key, true, events);
        };
        if !open {
            return events.add(at, Event::Refuse(Dialling(key)));
        }
        let link = self.make_link(now, key);
        self.start_keepalive(now, link, events);
        events.add(at, Event::SynAck(Dialling(key), link));
    }

    /// Handles the SYN-ACK arriving at the connecting host.
    pub(in crate::kernel) fn receive_syn_ack(
        &mut self,
        now: Instant,
        Dialling(key): Dialling,
        link: Socket,
        events: EventQueue<'_>,
    ) -> Option<DialOutcome> {
        let Some(dial) = self.dials.remove(key) else {
            // The attempt was canceled while the SYN-ACK was in transit.
            self.leave_queue(link.link);
            self.links.remove(link.link);
            return None;
        };
        let found = self.links.get_mut(link.link)?;
        let (machine, conn) = dial.from;
        found.end_mut(Way::Up).owner = Some(dial.from);
        if dial.hit {
            self.hit(link.link);
        }
        self.complete(now, link, dial.cause, events);
        Some(DialOutcome::Connected { machine, conn, socket: link, cause: dial.cause })
    }

    /// Fails a connection attempt with "connection refused".
    pub(in crate::kernel) fn refuse(
        &mut self,
        now: Instant,
        Dialling(key): Dialling,
    ) -> Option<DialOutcome> {
        self.unreachable(now, key, Fault::Refused)
    }

    fn unreachable(&mut self, now: Instant, key: Key, fault: Fault) -> Option<DialOutcome> {
        let Dial { index, from: (machine, conn), cause, .. } = self.dials.remove(key)?;
        self.history.end_attempt(index, now);
        Some(DialOutcome::Unreachable { machine, conn, fault, cause })
    }

    /// Returns the arrival time of a handshake packet sent now, or `None` if it is lost.
    fn packet(&mut self, now: Instant, key: Key, way: PathId) -> Option<Instant> {
        let dial = self.dials.get_mut(key)?;
        let mut rng = dial.rng.split();
        let lost = self.paths.losses(way, now, 1, &mut false, &mut rng) > 0;
        let Dial { index, again, tries, .. } = *dial;
        if lost && self.paths.has_active_fault(way, now) {
            self.history.damage(index, now..again);
        } else if lost && tries > 1 {
            self.record_incident(index, now, Some(again.since(now)));
        }
        let arrival = (!lost).then(|| self.paths.arrival(way, now, &mut rng))?;
        if arrival.since(now) >= FAULT_DELAY && self.paths.has_active_fault(way, now) {
            self.history.damage(index, now..arrival);
        }
        Some(arrival)
    }

    fn dial_again(&mut self, key: Key, hit: bool, events: EventQueue<'_>) {
        let Some(dial) = self.dials.get_mut(key) else { return };
        events.add(dial.again, Event::Dial(Dialling(key)));
        if hit && !std::mem::replace(&mut dial.hit, true) {
            self.counts.hits += 1;
            self.hit.insert(dial.from);
        }
    }

    /// Creates the connection on receipt of a SYN, and reserves a slot in the listener's backlog.
    fn make_link(&mut self, now: Instant, key: Key) -> Socket {
        let dial = self.dials.get_mut(key).expect("a SYN belongs to a pending connection attempt");
        let (target, there, back) = dial.ways.expect("a SYN that arrived has a path");
        let conn_faults = std::mem::take(&mut dial.conn_faults);
        let ends = [dial.process, target];
        let mut link =
            Link::new(now, dial.index, ends, [there, back], conn_faults, dial.rng, self.windows);
        (link.peer, link.to, link.cause, link.queued) = (dial.peer, dial.to, dial.cause, true);
        if let Some(listener) = self.listeners.get_mut(&link.to) {
            listener.waiting += 1;
        }
        Socket { link: self.links.insert(link), way: Way::Up }
    }

    /// Cancels all connection attempts of a process.
    pub(super) fn cancel_all(&mut self, now: Instant, process: ProcessId) {
        let its = self.dials.iter().filter(|(_, dial)| dial.process == process);
        for key in its.map(|(key, _)| key).collect::<Vec<_>>() {
            self.cancel(now, Dialling(key));
        }
    }
}

/// Initial SYN retransmission timeout, which doubles after each attempt.
const SYN_AGAIN: Duration = Duration::from_secs(1);
/// Maximum number of SYNs sent per connection attempt.
const SYNS: u32 = 7;
/// Delay before an injected `refuse` fault fails the connection attempt.
const REFUSAL: Duration = Duration::from_millis(1);
/// The inclusive range of ephemeral source ports.
const PORTS: (u16, u16) = (32_768, 65_535);
