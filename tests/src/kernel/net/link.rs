//! The state of a simulated TCP connection, as held by the operating systems at both ends.

use super::path::{PathId, Paths};
use super::stream::Socket;
use super::{ConnFaults, EventQueue, Rng};
use crate::case::{Traffic, Way};
use crate::draw::Draw as _;
use crate::kernel::faults::ByteFault;
use crate::kernel::world::Event;
use crate::kernel::{MachineId, ProcessId};
use bytes::{Buf as _, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::Fault;
use pico_core::id::ConnId;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct Link {
    /// The index in the history of connections.
    pub(super) index: usize,
    pub(super) up: Flow,
    pub(super) down: Flow,
    pub(super) dialler: End,
    pub(super) acceptor: End,
    /// Address of the connecting side.
    pub(super) peer: SocketAddr,
    /// Address of the accepting side.
    pub(super) to: SocketAddr,
    /// For tracing: the number of the driver turn that opened the connection.
    pub(super) cause: u64,
    /// Whether the connection occupies a slot in a listener's backlog.
    pub(super) queued: bool,
    pub(super) hit: bool,
    /// The RNG that decides which keepalive probes are lost.
    pub(super) keepalive_rng: Rng,
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) process: ProcessId,
    /// The state machine that owns this socket. `None` before it is accepted and after it is
    /// closed.
    pub(super) owner: Option<(MachineId, ConnId)>,
    pub(super) open: bool,
    /// Whether the socket was closed abortively instead of with a FIN.
    pub(super) aborted: bool,
    /// The error that broke the socket, with the number of the driver turn that caused it (for
    /// tracing).
    pub(super) broken: Option<(Fault, u64)>,
}

/// One direction of a TCP connection.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Debug)]
pub(super) struct Flow {
    pub(super) path: PathId,
    pub(super) rng: Rng,
    /// The TCP window: maximum bytes in flight or unread at the receiver.
    pub(super) window: u64,
    /// Total bytes written by the sender.
    pub(super) sent: u64,
    /// Total bytes read by the receiver.
    pub(super) read: u64,
    /// The stream offset up to which flow control allows the sender to write.
    pub(super) send_limit: u64,
    /// TCP window updates in transit to the sender, each with its arrival time and new send limit.
    pub(super) window_updates: VecDeque<(Instant, u64)>,
    pub(super) flights: VecDeque<Flight>,
    /// When the receiver last got a packet from the sender, either data or an acknowledgment.
    pub(super) last_received: Instant,
    /// Arrival time of the last segment in flight.
    pub(super) last: Instant,
    /// The contents of the receive buffer.
    pub(super) arrived: VecDeque<BytesMut>,
    pub(super) held: usize,
    pub(super) cause: u64,
    /// `Some` once the sender's FIN has arrived, with the number of the driver turn that sent it.
    /// The receiver sees the FIN only after reading all buffered data.
    pub(super) ended: Option<u64>,
    /// Whether the sender has sent its FIN.
    pub(super) finished: bool,
    /// Whether the sender is blocked on a full window and must be woken when it opens.
    pub(super) blocked: bool,
    pub(super) wake_pending: bool,
    pub(super) burst: bool,
    /// Time of the next scheduled retransmission. Further segments that are lost before then are
    /// retransmitted at the same time.
    pub(super) retransmit_at: Instant,
    /// An injected stall prevents the sender from sending any segment before this time.
    pub(super) stalled: Instant,
    /// Whether this direction drops all further segments.
    pub(super) silent: bool,
    /// Whether the sender has data that will never be acknowledged, so its connection will fail.
    pub(super) will_time_out: bool,
    pub(super) hits: VecDeque<(u64, ByteFault)>,
}

/// A TCP segment in transit.
#[derive(Debug)]
pub(super) struct Flight {
    /// When the segment leaves the sender, counting only the transmission that is not lost.
    pub(super) leave: Instant,
    pub(super) land: Instant,
    pub(super) what: Segment,
    pub(super) cause: u64,
}

#[derive(Debug)]
pub(super) enum Segment {
    /// The final ACK of the three-way handshake.
    Open,
    Bytes(BytesMut),
    Fin,
    /// A TCP reset. If `purge` is set, the receiver also discards unread data in its receive
    /// buffer.
    Reset {
        purge: bool,
    },
}

impl Link {
    pub(super) fn new(
        now: Instant,
        index: usize,
        [dialler, acceptor]: [ProcessId; 2],
        [there, back]: [PathId; 2],
        conn_faults: ConnFaults,
        mut rng: Rng,
        (least, most): (usize, usize),
    ) -> Self {
        let keepalive_rng = rng.fork(KEEPALIVE_FORK);
        let end = |process| End { process, owner: None, open: true, aborted: false, broken: None };
        let mut flow = |path, hits| {
            let window = 1 + rng.piece(most).max(least) as u64;
            Flow {
                path,
                rng: rng.split(),
                window,
                sent: 0,
                read: 0,
                send_limit: window,
                window_updates: VecDeque::new(),
                flights: VecDeque::new(),
                last_received: now,
                last: now,
                arrived: VecDeque::new(),
                held: 0,
                cause: 0,
                ended: None,
                finished: false,
                blocked: false,
                wake_pending: false,
                burst: false,
                retransmit_at: now,
                stalled: now,
                silent: false,
                will_time_out: false,
                hits,
            }
        };
        let nobody = SocketAddr::from(([0, 0, 0, 0], 0));
        Self {
            index,
            up: flow(there, conn_faults.up),
            down: flow(back, conn_faults.down),
            dialler: end(dialler),
            acceptor: end(acceptor),
            peer: nobody,
            to: nobody,
            cause: 0,
            queued: false,
            hit: false,
            keepalive_rng,
        }
    }

    /// Returns the end of the connection that sends in direction `way`.
    pub(super) const fn end(&self, way: Way) -> &End {
        match way {
            Way::Up => &self.dialler,
            Way::Down => &self.acceptor,
        }
    }

    pub(super) const fn end_mut(&mut self, way: Way) -> &mut End {
        match way {
            Way::Up => &mut self.dialler,
            Way::Down => &mut self.acceptor,
        }
    }

    pub(super) const fn flow(&self, way: Way) -> &Flow {
        match way {
            Way::Up => &self.up,
            Way::Down => &self.down,
        }
    }

    pub(super) const fn flow_mut(&mut self, way: Way) -> &mut Flow {
        match way {
            Way::Up => &mut self.up,
            Way::Down => &mut self.down,
        }
    }

    /// Returns the state of both directions of the connection, with direction `way` first.
    pub(super) const fn both_ways(&mut self, way: Way) -> (&mut Flow, &mut Flow) {
        match way {
            Way::Up => (&mut self.up, &mut self.down),
            Way::Down => (&mut self.down, &mut self.up),
        }
    }

    /// Marks the connection as affected by a fault. Returns whether this is the first time.
    pub(super) const fn hit(&mut self) -> bool {
        !std::mem::replace(&mut self.hit, true)
    }

    pub(super) const fn is_hit(&self) -> bool {
        self.hit
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = (MachineId, ConnId)> {
        [self.dialler.owner, self.acceptor.owner].into_iter().flatten()
    }
}

impl Flow {
    /// Simulates loss and retransmission of a segment. Returns the send and arrival times of the
    /// successful transmission, or `None` if the sender times out first.
    pub(super) fn transmit(
        &mut self,
        paths: &Paths,
        depart: Instant,
        len: usize,
    ) -> Option<(Instant, Instant)> {
        let mut rng = self.rng.split();
        let (mut at, mut wait) = (depart, RETRY);
        let mut left = len.div_ceil(SEGMENT).max(1);
        loop {
            left = paths.losses(self.path, at, left, &mut self.burst, &mut rng);
            if left == 0 {
                break;
            }
            // Retransmit together with an already scheduled retransmission, if there is one.
            // Otherwise wait for the retransmission timeout.
            at = if self.retransmit_at > at { self.retransmit_at } else { at + wait };
            wait = (wait * 2).min(RETRY_MAX);
            // Any burst of packet loss is assumed to have ended by the time of the retransmission.
            self.burst = false;
            if at.since(depart) > RETRY_TOTAL {
                return None;
            }
        }
        if at > depart {
            self.retransmit_at = self.retransmit_at.max(at);
        }
        self.last = paths.arrival(self.path, at, &mut rng).max(self.last);
        Some((at, self.last))
    }

    /// Cancels the segments that still wait for a (re)transmission. Also cancels all later
    /// segments, because TCP could not deliver them in order. Resets are kept, because they need no
    /// ordering.
    pub(super) fn cancel_unsent(&mut self, now: Instant) {
        let mut whole = true;
        self.flights.retain(|flight| {
            whole &= flight.leave <= now;
            whole || matches!(flight.what, Segment::Reset { .. })
        });
        self.last = self.flights.back().map_or(now, |flight| flight.land);
    }

    /// Drops all segments in flight when the peer cannot acknowledge them, for example after a
    /// power loss, and starts retransmitting.
    pub(super) fn drop_and_retransmit(
        &mut self,
        since: Instant,
        socket: Socket,
        events: EventQueue<'_>,
    ) {
        self.silent = true;
        self.flights.clear();
        if !std::mem::replace(&mut self.will_time_out, true) {
            events.add(since + RETRY, Event::Retry(socket, since, RETRY));
        }
    }

    /// Schedules the sender's timeout for data that will never be acknowledged.
    pub(super) fn schedule_timeout(
        &mut self,
        since: Instant,
        socket: Socket,
        events: EventQueue<'_>,
    ) {
        if !std::mem::replace(&mut self.will_time_out, true) {
            events.add(since + RETRY_TOTAL, Event::GiveUp(socket));
        }
    }

    /// Applies the window updates that have reached the sender by `now`.
    pub(super) fn apply_window_updates(&mut self, now: Instant) {
        while let Some((_, send_limit)) = self.window_updates.pop_front_if(|(at, _)| *at <= now) {
            self.send_limit = self.send_limit.max(send_limit);
        }
    }

    /// Schedules a TCP window update. It reaches the sender at time `at`, and allows writing up to
    /// the stream offset `send_limit`.
    pub(super) fn send_window_update(&mut self, now: Instant, at: Instant, send_limit: u64) {
        self.apply_window_updates(now);
        // Acknowledgments are cumulative, so this one supersedes any that would arrive later.
        while self.window_updates.pop_back_if(|(later, _)| *later >= at).is_some() {}
        self.window_updates.push_back((at, send_limit));
    }

    /// Schedules a wakeup of the sender for the next window update, if one is in transit.
    pub(super) fn wake_writer(&mut self, writer: Socket, events: EventQueue<'_>) {
        if let Some((at, _)) = self.window_updates.front().filter(|_| !self.wake_pending) {
            self.wake_pending = true;
            events.add(*at, Event::Wake(writer));
        }
    }

    /// Removes up to `most` bytes from the receive buffer.
    pub(super) fn take(&mut self, most: usize) -> Option<BytesMut> {
        let mut taken = self.arrived.pop_front()?;
        if taken.len() > most {
            self.arrived.push_front(taken.split_off(most));
        }
        while taken.len() < most
            && let Some(next) = self.arrived.front_mut()
        {
            let part = next.len().min(most - taken.len());
            taken.extend_from_slice(&next[..part]);
            next.advance(part);
            self.arrived.pop_front_if(|next| next.is_empty());
        }
        self.held -= taken.len();
        self.read += taken.len() as u64;
        Some(taken)
    }
}

/// Returns when the sender gets the acknowledgment for data received at `at`, or `None` on timeout.
/// A lost acknowledgment causes a retransmission, which can also be lost.
pub(super) fn ack_time(
    paths: &Paths,
    [there, back]: [PathId; 2],
    at: Instant,
    rng: &mut Rng,
) -> Option<Instant> {
    let cut = |way, at| paths.is_cut(way, at, Traffic::Streams);
    let (mut again, mut wait) = (at, RETRY);
    while paths.losses(back, again, 1, &mut false, rng) > 0 || (again > at && cut(there, again)) {
        again = again + wait;
        wait = (wait * 2).min(RETRY_MAX);
        if again.since(at) > RETRY_TOTAL {
            return None;
        }
    }
    Some(paths.arrival(back, again, rng))
}

pub(super) fn narrow(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The value from which the RNG for keepalive probes is derived, so that it is independent of the
/// connection's other RNGs.
const KEEPALIVE_FORK: u64 = 1;
/// Payload bytes per packet (the maximum segment size).
const SEGMENT: usize = 1400;
/// Initial retransmission timeout, which doubles after each attempt.
pub(super) const RETRY: Duration = Duration::from_millis(200);
/// Maximum retransmission timeout.
pub(super) const RETRY_MAX: Duration = Duration::from_mins(2);
/// Total time that a sender retransmits before the connection fails.
pub(super) const RETRY_TOTAL: Duration = Duration::from_mins(15);
