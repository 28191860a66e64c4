//! The flows of a worker's UDP ports.

use super::framing::QUEUE_DELAY_MAX;
use super::sources::SourceLimits;
use super::{Decoder, DropCounts, DropReason, EvictionQueue, Queue};
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// Assigns datagrams to flows, and bounds the number of flows, their memory and their replies.
#[derive(Debug)]
pub struct Flows {
    /// The datagrams that have been dropped. The driver can reset the counts.
    pub drops: DropCounts,
    open: ConnMap<Box<Flow>>,
    /// The open flows, and those that rest (`None`).
    by_key: BTreeMap<FlowKey, Option<ConnId>>,
    /// The tenant of each port.
    tenants: BTreeMap<usize, Arc<str>>,
    eviction: EvictionQueue<ConnId, Arc<str>>,
    /// The flows that have made room, and whose connections the driver has yet to close.
    evicted: VecDeque<ConnId>,
    /// The closed flows, which count for their address until the given time.
    recently_closed: VecDeque<(Instant, FlowKey)>,
    source_limits: SourceLimits,
    capacity: usize,
    /// The memory of all queues, and when expired datagrams were last removed from all of them.
    queue_memory: (usize, Instant),
    /// The memory of all queues from which only small queues grow.
    queue_memory_max: usize,
}

/// What identifies a flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FlowKey {
    /// The driver's number for the socket.
    pub socket_index: usize,
    /// The address that the client has called, if the system reports it.
    pub local_ip: Option<IpAddr>,
    /// The client's address.
    pub peer: SocketAddr,
}

/// What the driver must do about a datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReceiveOutcome {
    /// Nothing: it was dropped, or its flow is already readable.
    Handled,
    /// Read from this flow.
    Readable(ConnId),
    /// Report this new connection, and read from it.
    Opened(ConnId),
}

#[derive(Debug)]
struct Flow {
    key: FlowKey,
    opened_at: Instant,
    queue: Queue,
    decoder: Decoder,
    /// The bytes of replies that the client's own datagrams justify.
    reply_allowance: usize,
}

impl Flows {
    /// The default limit on replies to one address, in bytes per second: 100 Mbit/s.
    pub const DEFAULT_REPLY_RATE: usize = 12_500_000;

    /// Creates a table for a worker with a limit of `connections`, most of which it leaves to TCP.
    pub fn new(connections: usize, reply_rate: usize) -> Self {
        let per_tenant = (connections / 4).clamp(1, FLOWS_MAX);
        Self {
            drops: DropCounts::default(),
            open: ConnMap::new(),
            by_key: BTreeMap::new(),
            tenants: BTreeMap::new(),
            eviction: EvictionQueue::default(),
            evicted: VecDeque::new(),
            recently_closed: VecDeque::new(),
            source_limits: SourceLimits::new(reply_rate),
            capacity: per_tenant + per_tenant.div_ceil(FLOWS_PER_FREE_SLOT),
            queue_memory: (0, Instant::ZERO),
            queue_memory_max: QUEUED_BYTES_MAX,
        }
    }

    /// Lowers the memory of the queues to the worker's part of the process's memory budget.
    pub fn limit_queue_memory(&mut self, bytes: usize) {
        self.queue_memory_max = bytes.min(QUEUED_BYTES_MAX);
    }

    /// Sets the tenant to whom the flows of a new port count.
    pub fn open_port(&mut self, port: usize, tenant: Arc<str>) {
        self.tenants.insert(port, tenant);
    }

    /// Forgets a port. Returns its flows, which the driver must close.
    pub fn close_port(&mut self, port: usize) -> Vec<ConnId> {
        self.tenants.remove(&port);
        let own = self.open.iter().filter(|(_, flow)| flow.key.socket_index == port);
        own.map(|(conn, _)| conn).collect()
    }

    /// Handles a datagram from a client. `issue` returns an unused ID for a new flow. Call
    /// [`poll_evicted`](Self::poll_evicted) afterward.
    pub fn receive(
        &mut self,
        now: Instant,
        key: FlowKey,
        datagram: &[u8],
        issue: impl FnOnce() -> ConnId,
    ) -> ReceiveOutcome {
        self.forget_closed(now);
        let opened = match self.by_key.get(&key).copied() {
            Some(Some(conn)) if self.enqueue(now, conn, datagram) => {
                Ok(ReceiveOutcome::Readable(conn))
            }
            Some(Some(_)) => Ok(ReceiveOutcome::Handled),
            Some(None) => Err(DropReason::Refused),
            None => self.open(now, key, issue).map(|conn| {
                self.enqueue(now, conn, datagram);
                ReceiveOutcome::Opened(conn)
            }),
        };
        opened.inspect_err(|loss| self.drops.add(*loss, 1)).unwrap_or(ReceiveOutcome::Handled)
    }

    /// Returns the next flow that has made room. It is already closed here, and the driver must
    /// close its connection.
    pub fn poll_evicted(&mut self) -> Option<ConnId> {
        self.evicted.pop_front()
    }

    /// Returns the next encoded datagrams of a flow.
    pub fn read(&mut self, now: Instant, conn: ConnId) -> Option<BytesMut> {
        let queue = &mut self.open.get_mut(conn)?.queue;
        let before = queue.memory_usage();
        let bytes = queue.pop(now, &mut self.drops);
        self.queue_memory.0 -= before - queue.memory_usage();
        bytes
    }

    /// Handles encoded replies, and passes those within the limits to `send`, which returns whether
    /// the system has accepted the datagram.
    pub fn write_replies(
        &mut self,
        now: Instant,
        conn: ConnId,
        bytes: &[u8],
        mut send: impl FnMut(&FlowKey, &[u8]) -> bool,
    ) {
        let Some(flow) = self.open.get_mut(conn) else { return };
        let Flow { key, decoder, reply_allowance, .. } = &mut **flow;
        let weight = if self.eviction.is_assured(conn) { 1 } else { UNASSURED_REPLY_COST_FACTOR };
        decoder.push(bytes, |datagram| {
            let size = datagram.len() + IP_UDP_HEADER_BYTES;
            let excess = size.saturating_sub(*reply_allowance) * weight;
            if excess > 0 && !self.source_limits.try_charge_reply(now, key.peer.ip(), excess) {
                return self.drops.add(DropReason::ReplyLimit, 1);
            }
            *reply_allowance = reply_allowance.saturating_sub(size);
            self.drops.add(DropReason::Socket, u64::from(!send(key, datagram)));
        });
        self.eviction.record_reply(now, conn);
    }

    /// Removes a flow. If it was short-lived, its client's datagrams are dropped for a moment, so
    /// that a refused client does not cause a call for each datagram.
    pub fn close(&mut self, now: Instant, conn: ConnId) {
        let Some(mut flow) = self.open.remove(conn) else { return };
        self.queue_memory.0 -= flow.queue.memory_usage();
        flow.queue.clear(&mut self.drops);
        let Flow { key, opened_at, .. } = *flow;
        self.eviction.remove(conn);
        if now.since(opened_at) < FAILURE_COOLDOWN {
            self.by_key.insert(key, None);
            self.recently_closed.push_back((now + FAILURE_COOLDOWN, key));
            self.forget_closed(now);
        } else {
            self.by_key.remove(&key);
            self.source_limits.remove_flow(key.peer.ip());
        }
    }

    /// Returns the driver's number for the socket of a flow.
    pub fn port_of(&self, conn: ConnId) -> Option<usize> {
        Some(self.open.get(conn)?.key.socket_index)
    }

    fn open(
        &mut self,
        now: Instant,
        key: FlowKey,
        issue: impl FnOnce() -> ConnId,
    ) -> Result<ConnId, DropReason> {
        if !self.source_limits.try_add_flow(now, key.peer.ip()) {
            return Err(DropReason::FlowLimit);
        }
        let tenant = self.tenants.get(&key.socket_index).cloned().unwrap_or_default();
        if !self.make_room(now, &tenant) {
            self.source_limits.remove_flow(key.peer.ip());
            return Err(DropReason::FlowLimit);
        }
        let conn = issue();
        let flow = Flow {
            key,
            opened_at: now,
            queue: Queue::default(),
            decoder: Decoder::default(),
            reply_allowance: 0,
        };
        self.open.insert(conn, Box::new(flow));
        self.by_key.insert(key, Some(conn));
        self.eviction.insert(now, conn, tenant);
        Ok(conn)
    }

    /// Evicts flows until a tenant may start one. Returns `false` if the flows must all stay.
    ///
    /// Active flows are never evicted, so a tenant's limit must leave room for the other tenants. It
    /// is a multiple of the free slots (dynamic thresholds, Choudhury and Hahne, 1998).
    fn make_room(&mut self, now: Instant, tenant: &Arc<str>) -> bool {
        let held = self.eviction.count_in(tenant);
        while held >= (self.capacity - self.open.len()) * FLOWS_PER_FREE_SLOT {
            let Some(conn) = self.eviction.candidate(now) else { return false };
            self.close(now, conn);
            self.evicted.push_back(conn);
            // A tenant can always replace a flow of its own.
            if self.eviction.count_in(tenant) < held {
                break;
            }
        }
        true
    }

    /// Queues a datagram, and returns whether the flow had nothing to read before.
    fn enqueue(&mut self, now: Instant, conn: ConnId, datagram: &[u8]) -> bool {
        if self.queue_memory.0 >= self.queue_memory_max
            && now.since(self.queue_memory.1) > QUEUE_DELAY_MAX
        {
            self.open.values_mut().for_each(|flow| flow.queue.expire(now, &mut self.drops));
            self.queue_memory =
                (self.open.iter().map(|(_, flow)| flow.queue.memory_usage()).sum(), now);
        }
        let Some(flow) = self.open.get_mut(conn) else { return false };
        self.eviction.record_request(now, conn);
        let earned = (datagram.len() + IP_UDP_HEADER_BYTES) * AMPLIFICATION_FACTOR;
        flow.reply_allowance = (flow.reply_allowance + earned).min(REPLY_ALLOWANCE_MAX);
        let before = flow.queue.memory_usage();
        // A flow that keeps up is not affected by the backlog of others.
        if self.queue_memory.0 >= self.queue_memory_max
            && before + datagram.len() > SMALL_QUEUE_BYTES
        {
            self.drops.add(DropReason::Congestion, 1);
            return false;
        }
        flow.queue.push(now, datagram, &mut self.drops);
        self.queue_memory.0 = self.queue_memory.0 + flow.queue.memory_usage() - before;
        before == 0
    }

    fn forget_closed(&mut self, now: Instant) {
        let mut excess = self.recently_closed.len().saturating_sub(self.capacity);
        while let Some((_, key)) =
            self.recently_closed.pop_front_if(|(at, _)| *at <= now || excess > 0)
        {
            excess = excess.saturating_sub(1);
            self.by_key.remove(&key);
            self.source_limits.remove_flow(key.peer.ip());
        }
    }
}

/// The maximum number of flows of one tenant. Each uses one of an agent's ephemeral ports.
const FLOWS_MAX: usize = 8_192;
/// The number of flows that a tenant may have for each free slot of the table.
const FLOWS_PER_FREE_SLOT: usize = 8;
/// The memory that all queues may use, however large the memory budget is.
const QUEUED_BYTES_MAX: usize = 32 << 20;
const SMALL_QUEUE_BYTES: usize = 4 * 1024;
/// The lifetime below which a flow counts as failed, and the time for which it then rests.
const FAILURE_COOLDOWN: Duration = Duration::from_millis(500);
/// The factor by which replies may exceed requests without a rate limit (RFC 9000, section 8.1).
const AMPLIFICATION_FACTOR: usize = 3;
/// The largest allowance, which covers a burst of replies but not a stream.
const REPLY_ALLOWANCE_MAX: usize = 1 << 20;
/// The factor by which the rate limit is lower until a client has answered a reply.
const UNASSURED_REPLY_COST_FACTOR: usize = 100;
/// The size of the IPv4 and UDP headers, which makes empty datagrams count.
const IP_UDP_HEADER_BYTES: usize = 28;
