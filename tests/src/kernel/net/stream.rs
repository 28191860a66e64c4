//! Simulated TCP byte streams: in-order delivery, latency, arbitrary segmentation, flow control,
//! half-close, resets at any byte, and retransmission.
//!
//! All network faults are scheduled in advance, so a segment's losses, retransmissions and arrival
//! time are computed when it is sent. Only the state of the receiver is evaluated on arrival.

use super::link::{Flight, RETRY_MAX, RETRY_TOTAL, Segment, ack_time, narrow};
use super::{EventQueue, Incoming, Key, NEVER, Net};
use crate::case::Way;
use crate::draw::Draw as _;
use crate::kernel::MachineId;
use crate::kernel::faults::{ByteFault, StreamFault};
use crate::kernel::world::Event;
use bytes::BytesMut;
use core::time::Duration;
use pico_core::host::Fault;
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox};

/// One end of a TCP connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::kernel) struct Socket {
    pub(in crate::kernel) link: Key,
    /// The direction in which this end sends.
    pub(in crate::kernel) way: Way,
}

/// The result of reading from a socket. For tracing, results carry the number of the driver turn
/// that caused them.
#[derive(Debug)]
pub(in crate::kernel) enum Read {
    Bytes(BytesMut, u64),
    /// No data is available yet.
    Later,
    Eof(u64),
    Lost(Fault, u64),
}

/// What the receiving driver must be notified of after a TCP segment arrives.
#[derive(Debug)]
pub(in crate::kernel) enum Landed {
    Nothing,
    /// This connection has become readable.
    Wake(MachineId, ConnId),
    /// A new connection is ready to be accepted.
    Accept(MachineId, Incoming),
}

impl Net {
    /// Sends the final ACK of the three-way handshake.
    pub(super) fn complete(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        self.send(now, socket, Segment::Open, cause, events);
    }

    /// Writes data from `outbox` and returns the number of bytes that the socket accepted.
    pub(in crate::kernel) fn write(
        &mut self,
        now: Instant,
        socket: Socket,
        outbox: &Outbox,
        cause: u64,
        events: EventQueue<'_>,
    ) -> Result<usize, Fault> {
        self.inject_faults(now, socket, cause, events);
        let link = self.links.get_mut(socket.link).ok_or(Fault::Reset)?;
        if let Some((fault, _)) = link.end(socket.way).broken {
            return Err(fault);
        }
        let flow = link.flow_mut(socket.way);
        flow.apply_window_updates(now);
        let capacity = narrow(flow.send_limit - flow.sent);
        let to_fault = flow.hits.front().map_or(u64::MAX, |(byte, _)| byte - flow.sent);
        let most = outbox.len().min(capacity).min(narrow(to_fault));
        flow.blocked = capacity < outbox.len();
        // Silly window avoidance (RFC 1122, section 4.2.3.4). Without it, the segments of a long
        // transfer that its window limits would split until each has one byte.
        let awaits_window =
            flow.blocked && capacity < SEGMENT_BYTES && !flow.window_updates.is_empty();
        if most == 0 || awaits_window {
            flow.wake_writer(socket, events);
            return Ok(0);
        }
        let mut rng = flow.rng.split();
        let part = rng.piece(most).max(most / 2);
        let count = if rng.chance(1, 4) { part } else { most };
        let mut bytes = BytesMut::with_capacity(count);
        for piece in outbox.pieces() {
            bytes.extend_from_slice(piece.get(..count - bytes.len()).unwrap_or(piece));
        }
        flow.sent += count as u64;
        self.counts.stream_bytes += count as u64;
        self.send(now, socket, Segment::Bytes(bytes), cause, events);
        Ok(count)
    }

    /// Makes a socket accept `count` more bytes even if it is full, as a larger send buffer does.
    pub(in crate::kernel) fn make_room(&mut self, now: Instant, socket: Socket, count: usize) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let flow = link.flow_mut(socket.way);
        flow.apply_window_updates(now);
        flow.send_limit = flow.send_limit.max(flow.sent + count as u64);
    }

    /// Injects the faults that are planned for the byte offset that the stream has now reached.
    fn inject_faults(&mut self, now: Instant, socket: Socket, cause: u64, events: EventQueue<'_>) {
        loop {
            let Some(link) = self.links.get_mut(socket.link) else { return };
            let index = link.index;
            let flow = link.flow_mut(socket.way);
            let Some((_, ByteFault { fault_index, what })) =
                flow.hits.pop_front_if(|(byte, _)| *byte <= flow.sent)
            else {
                return;
            };
            if now >= self.heal {
                continue;
            }
            self.triggered_faults.insert(fault_index);
            match what {
                StreamFault::Reset => {
                    self.record_incident(index, now, Some(Duration::ZERO));
                    self.sever(now, socket.link);
                    for way in [Way::Up, Way::Down] {
                        self.reset(now, Socket { way, ..socket }, cause, events);
                        self.blackhole(Socket { way, ..socket });
                    }
                    return;
                }
                StreamFault::Stall(Some(span)) => {
                    flow.stalled = flow.stalled.max((now + span).min(self.heal));
                    self.record_incident(index, now, Some(span));
                }
                StreamFault::Stall(None) => {
                    flow.silent = true;
                    self.record_incident(index, now, None);
                }
            }
            self.hit(socket.link);
        }
    }

    /// Drops everything that this socket sends from now on.
    fn blackhole(&mut self, socket: Socket) {
        if let Some(link) = self.links.get_mut(socket.link) {
            link.flow_mut(socket.way).silent = true;
        }
    }

    /// Sends a segment, ordered after all earlier segments.
    fn send(
        &mut self,
        now: Instant,
        socket: Socket,
        what: Segment,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        self.counts.segments += 1;
        let index = link.index;
        let receiver = link.end(socket.way.other()).owner;
        let (flow, back) = link.both_ways(socket.way);
        self.unacknowledging.extend(receiver.filter(|_| flow.silent || back.silent));
        if flow.silent {
            return flow.schedule_timeout(now, socket, events);
        }
        let len = match &what {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::Open | Segment::Fin | Segment::Reset { .. } => 0,
        };
        let depart = self.paths.depart(flow.path, now, len).max(flow.stalled);
        let Some((leave, land)) = flow.transmit(&self.paths, depart, len) else {
            flow.silent = true;
            flow.schedule_timeout(depart, socket, events);
            return self.sever(now, socket.link);
        };
        // Without an acknowledgment, the sender times out even if the segment arrived.
        let mut rng = flow.rng.split();
        if back.silent {
            flow.schedule_timeout(depart, socket, events);
        } else if self.paths.has_faults(back.path) {
            let ack_time = ack_time(&self.paths, [flow.path, back.path], land, &mut rng);
            if ack_time.is_none_or(|at| at.since(depart) > RETRY_TOTAL) {
                flow.schedule_timeout(depart, socket, events);
            }
            let acknowledged = ack_time.unwrap_or(NEVER);
            if acknowledged.since(land) >= FAULT_DELAY {
                self.history.damage(index, now..acknowledged);
            }
        }
        flow.flights.push_back(Flight { leave, land, what, cause });
        events.add(land, Event::Arrive(socket));
        let late = leave > depart;
        let has_fault = self.paths.has_active_fault(flow.path, depart);
        if !has_fault && leave.since(depart) >= LONG_DELAY {
            self.record_incident(index, depart, Some(leave.since(depart)));
        } else if has_fault && land.since(now) >= FAULT_DELAY {
            self.history.damage(index, now..land);
        }
        if late || has_fault {
            self.counts.late += u64::from(late);
            self.hit(socket.link);
        }
    }

    /// Reads up to `most` bytes from a socket.
    pub(in crate::kernel) fn read(
        &mut self,
        now: Instant,
        socket: Socket,
        most: usize,
        events: EventQueue<'_>,
    ) -> Read {
        let Some(link) = self.links.get_mut(socket.link) else {
            return Read::Lost(Fault::Reset, 0);
        };
        let (back, flow) = link.both_ways(socket.way);
        if let Some(bytes) = flow.take(most) {
            let mut rng = flow.rng.split();
            let send_limit = flow.read + flow.window;
            let writer = Socket { way: socket.way.other(), ..socket };
            match ack_time(&self.paths, [flow.path, back.path], now, &mut rng) {
                Some(at) => {
                    flow.send_window_update(now, at, send_limit);
                    back.mark_received(at);
                }
                None => flow.schedule_timeout(now, writer, events),
            }
            if flow.blocked {
                flow.wake_writer(writer, events);
            }
            return Read::Bytes(bytes, flow.cause);
        }
        let ended = flow.ended;
        if let Some((fault, cause)) = link.end(socket.way).broken {
            return Read::Lost(fault, cause);
        }
        ended.map_or(Read::Later, Read::Eof)
    }

    /// Sends a FIN, unless one was already sent or the socket is broken.
    pub(in crate::kernel) fn finish(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let broken = link.end(socket.way).broken.is_some();
        if !std::mem::replace(&mut link.flow_mut(socket.way).finished, true) && !broken {
            self.send(now, socket, Segment::Fin, cause, events);
        }
    }

    /// Closes a socket as a driver does for `Action::Close`. The peer receives a reset unless a FIN
    /// was already sent and no received data is unread.
    pub(in crate::kernel) fn close(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let unread = link.flow(socket.way.other()).held > 0;
        if !link.flow(socket.way).finished || unread {
            self.abort(now, socket, cause, events);
        }
        self.release_socket(now, socket);
    }

    /// Closes a socket as the operating system does when its driver exits: with a FIN, or with a
    /// reset if received data is unread.
    pub(in crate::kernel) fn close_on_exit(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        self.finish(now, socket, cause, events);
        self.close(now, socket, cause, events);
    }

    /// Aborts a connection by sending a reset, which the network may lose.
    pub(super) fn abort(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let end = link.end_mut(socket.way);
        let broken = end.broken.is_some();
        end.aborted = true;
        let flow = link.flow_mut(socket.way);
        flow.cancel_unsent(now);
        let mut rng = flow.rng.split();
        let lost = self.paths.losses(flow.path, now, 1, &mut flow.burst, &mut rng) > 0;
        if lost || flow.silent {
            self.sever(now, socket.link);
        } else if !broken {
            self.reset(now, socket, cause, events);
        }
    }

    /// Sends a reset that is guaranteed to arrive.
    pub(super) fn reset(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let flow = link.flow_mut(socket.way);
        flow.cancel_unsent(now);
        let mut rng = flow.rng.split();
        let land = self.paths.arrival(flow.path, now, &mut rng).max(flow.last);
        flow.last = land;
        let what = Segment::Reset { purge: rng.chance(1, 2) };
        flow.flights.push_back(Flight { leave: now, land, what, cause });
        events.add(land, Event::Arrive(socket));
    }

    /// Releases this end of a connection without notifying the peer.
    pub(super) fn release_socket(&mut self, now: Instant, socket: Socket) {
        if socket.way == Way::Down {
            self.leave_queue(socket.link);
        }
        let Some(link) = self.links.get_mut(socket.link) else { return };
        self.history.close(link.index, socket.way == Way::Up, now);
        let end = link.end_mut(socket.way);
        (end.open, end.owner) = (false, None);
        let flow = link.flow_mut(socket.way.other());
        flow.arrived.clear();
        flow.held = 0;
        if !link.dialler.open && !link.acceptor.open {
            self.links.remove(socket.link);
        }
    }

    /// Delivers the segments sent by `socket` whose arrival time has passed.
    pub(in crate::kernel) fn arrive(
        &mut self,
        now: Instant,
        socket: Socket,
        events: EventQueue<'_>,
    ) -> Landed {
        let Some(link) = self.links.get_mut(socket.link) else { return Landed::Nothing };
        let far = socket.way.other();
        let (end, owner) = (link.end(far), link.end(far).owner);
        let (open, aborted) = (end.open && end.broken.is_none(), end.aborted);
        let on = self.hosts[end.process.0].on;
        let (flow, back) = link.both_ways(socket.way);
        let mut landed = Landed::Nothing;
        while let Some(flight) = flow.flights.pop_front_if(|flight| flight.land <= now) {
            let Flight { leave, what, cause, .. } = flight;
            if !on {
                flow.drop_and_retransmit(leave, socket, events);
                self.hit(socket.link);
                return Landed::Nothing;
            }
            let expected = match &what {
                Segment::Open | Segment::Bytes(_) => open,
                Segment::Fin => open || !aborted,
                Segment::Reset { .. } => true,
            };
            if !expected {
                self.refuse_segment(now, socket, cause, events);
                return landed;
            }
            if open && let Some((machine, conn)) = owner {
                landed = Landed::Wake(machine, conn);
            }
            flow.cause = cause;
            flow.last_received = now;
            back.mark_received(now);
            match what {
                Segment::Open => return self.admit(now, socket, cause, events),
                Segment::Bytes(bytes) => {
                    flow.held += bytes.len();
                    flow.arrived.push_back(bytes);
                }
                Segment::Fin => flow.ended = Some(cause),
                Segment::Reset { purge } => {
                    if purge {
                        flow.arrived.clear();
                        flow.held = 0;
                    }
                    if flow.read + (flow.held as u64) < flow.sent {
                        self.truncated.extend(owner);
                    }
                    flow.flights.clear();
                    link.flow_mut(far).cancel_unsent(now);
                    link.end_mut(far).broken.get_or_insert((Fault::Reset, cause));
                    return landed;
                }
            }
        }
        landed
    }

    /// Queues an established connection for accept, or resets it if the listener is gone.
    fn admit(
        &mut self,
        now: Instant,
        socket: Socket,
        cause: u64,
        events: EventQueue<'_>,
    ) -> Landed {
        if self.park(socket.link) {
            return Landed::Nothing;
        }
        if let Some((machine, incoming)) = self.enqueue(socket.link) {
            return Landed::Accept(machine, incoming);
        }
        self.reject(now, Socket { way: socket.way.other(), ..socket }, cause, events);
        Landed::Nothing
    }

    /// Responds with a reset to a segment for a closed socket.
    fn refuse_segment(&mut self, now: Instant, socket: Socket, cause: u64, events: EventQueue<'_>) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let (flow, back) = link.both_ways(socket.way);
        let mut rng = back.rng.split();
        if self.paths.losses(back.path, now, 1, &mut back.burst, &mut rng) > 0 {
            flow.drop_and_retransmit(now, socket, events);
            return self.sever(now, socket.link);
        }
        flow.silent = true;
        flow.flights.clear();
        self.reset(now, Socket { way: socket.way.other(), ..socket }, cause, events);
    }

    /// Simulates a TCP retransmission to a peer that has lost its end of the connection. If the
    /// peer's host is reachable again, it responds with RST; otherwise the retransmission backs
    /// off.
    pub(in crate::kernel) fn retry(
        &mut self,
        now: Instant,
        (socket, since, wait): (Socket, Instant, Duration),
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let near = link.end(socket.way);
        if !near.open || near.broken.is_some() {
            return;
        }
        if now.since(since) >= RETRY_TOTAL {
            return self.give_up(now, socket, events);
        }
        let far = link.end(socket.way.other());
        let (on, (flow, back)) = (self.hosts[far.process.0].on, link.both_ways(socket.way));
        let mut rng = flow.rng.split();
        let mut lost = |path| self.paths.losses(path, now, 1, &mut false, &mut rng) > 0;
        if on && !lost(flow.path) && !lost(back.path) {
            let cause = flow.cause;
            return self.reset(now, Socket { way: socket.way.other(), ..socket }, cause, events);
        }
        let wait = (wait * 2).min(RETRY_MAX);
        events.add(now + wait, Event::Retry(socket, since, wait));
    }

    /// Fails a connection with a timeout after retransmissions or keepalive probes went unanswered.
    pub(in crate::kernel) fn give_up(
        &mut self,
        now: Instant,
        socket: Socket,
        events: EventQueue<'_>,
    ) {
        let Some(link) = self.links.get_mut(socket.link) else { return };
        let end = link.end_mut(socket.way);
        if end.open {
            end.broken.get_or_insert((Fault::TimedOut, 0));
            events.add(now, Event::Wake(socket));
        }
        self.sever(now, socket.link);
    }

    /// Returns the state machine and connection ID to wake for a socket, or `None` if the socket is
    /// closed. Also marks the socket's scheduled wakeup as delivered.
    pub(in crate::kernel) fn owner(&mut self, socket: Socket) -> Option<(MachineId, ConnId)> {
        let link = self.links.get_mut(socket.link)?;
        link.flow_mut(socket.way).wake_pending = false;
        link.end(socket.way).owner
    }
}

/// The delay of a packet that has been lost three times in a row.
const LONG_DELAY: Duration = Duration::from_millis(1_400);
/// The delay from which a partition or a degraded link counts as damage.
pub(super) const FAULT_DELAY: Duration = Duration::from_millis(500);

/// The smallest part of a window that a blocked writer fills while more of it is about to open.
const SEGMENT_BYTES: usize = 1_460;
