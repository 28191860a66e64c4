//! A simulated node that runs only the gossip protocol.

use bytes::{Buf as _, Bytes, BytesMut};
use core::net::SocketAddr;
use pico_core::gossip::{Action, Input, Machine as Gossip, SYNC_BYTES_MAX, State, Timing};
use pico_core::host::{self, Host};
use pico_core::id::{ConnId, ConnIds, ConnMap, InstanceId, QueryId, Side};
use pico_core::log_event::LogEvent;
use pico_core::routing::EndpointId;
use pico_core::{Instant, Machine, Outbox};
use std::collections::{BTreeMap, VecDeque};

/// A command for a gossip-only node.
#[derive(Clone, Debug)]
pub enum Order {
    /// Set the seed addresses used to join the cluster.
    Seeds(Vec<SocketAddr>),
    /// Set the number of upstreams for an endpoint.
    Serve(EndpointId, u32),
    /// Announce that this node is draining.
    Drain,
    /// Leave the cluster.
    Leave,
}

/// An event from a peer's gossip state machine, other than a change to a node's endpoints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Told {
    /// A cluster member changed to this membership state.
    Member(InstanceId, State),
    /// The peer is ready. The flag is `true` if its initial sync was complete.
    Ready(bool),
    /// The peer exited because another node has the same node ID.
    Namesake,
    /// The peer has left the cluster.
    Left,
}

/// A gossip state machine with its sockets.
///
/// It uses datagrams and one connection per sync request. On that connection, each side sends one
/// message with a four-byte length prefix.
pub struct Peer {
    /// The gossip state machine under test.
    pub gossip: Gossip,
    /// The gossip events so far, with timestamps from the peer's own clock.
    pub told: Vec<(Instant, Told)>,
    /// Bytes of sync requests and responses sent and received, including estimated overhead.
    pub consulted_bytes: u64,
    /// The endpoints of each cluster member, accumulated from the changes that gossip reported.
    pub routes: BTreeMap<InstanceId, BTreeMap<EndpointId, u8>>,
    conns: ConnMap<SyncConn>,
    ids: ConnIds,
    asks: u64,
    asked: BTreeMap<QueryId, ConnId>,
    /// Deadlines of outgoing sync requests, earliest first.
    due: VecDeque<(Instant, ConnId)>,
    actions: VecDeque<host::Action<Order>>,
    now: Instant,
}

struct SyncConn {
    outbox: Outbox,
    interest: host::Interest,
    inbox: BytesMut,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// This peer sent a sync request and waits for the response.
    Requester(QueryId),
    /// This peer accepted the connection and waits for a sync request.
    Responder,
    /// The sync request or response has arrived, and the connection only waits to be closed.
    Done,
}

impl Peer {
    /// Creates a peer around a gossip state machine.
    pub fn new(gossip: Gossip) -> Self {
        Self {
            gossip,
            told: Vec::new(),
            consulted_bytes: 0,
            routes: BTreeMap::new(),
            conns: ConnMap::new(),
            ids: ConnIds::new(Side::Dialed),
            asks: 0,
            asked: BTreeMap::new(),
            due: VecDeque::new(),
            actions: VecDeque::new(),
            now: Instant::ZERO,
        }
    }

    /// Returns the bytes sent and received, including all headers, for a cluster without keys.
    pub fn bytes(&self) -> u64 {
        let counts = self.gossip.counts();
        let datagrams = counts.sent + counts.received;
        counts.sent_bytes + counts.received_bytes + datagrams * HEADERS + self.consulted_bytes
    }

    fn drain(&mut self) {
        while let Some(action) = self.gossip.poll() {
            self.act(action);
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Datagram { to, bytes } => {
                self.actions.push_back(host::Action::Datagram { to, bytes });
            }
            Action::Consult { ask, addr, bytes, .. } => self.ask(ask, addr, &bytes),
            Action::Answer { ask, bytes } => {
                if let Some(conn) = self.asked.remove(&ask) {
                    self.put(conn, &bytes);
                }
            }
            Action::Member { member, .. } => {
                self.log_event(Told::Member(member.boot, member.state));
            }
            Action::Serves { boot: instance, changes } => {
                let routes = self.routes.entry(instance).or_default();
                for change in changes {
                    match change.weight {
                        0 => routes.remove(&change.endpoint),
                        weight => routes.insert(change.endpoint, weight),
                    };
                }
            }
            Action::Unopened(_) | Action::Missed { .. } => {}
            Action::Ready { complete } => {
                self.log_event(Told::Ready(complete));
                let live = self.gossip.members().filter(|member| member.state.is_live());
                let event = LogEvent::Joined { nodes: live.count() + 1, complete };
                self.actions.push_back(host::Action::Note(event));
            }
            Action::Namesake(peer) => {
                self.log_event(Told::Namesake);
                self.actions.push_back(host::Action::Note(LogEvent::DuplicateNodeId { peer }));
                self.actions.push_back(host::Action::Done);
            }
            Action::Left => {
                self.log_event(Told::Left);
                self.actions.push_back(host::Action::Done);
            }
        }
    }

    fn log_event(&mut self, told: Told) {
        self.told.push((self.now, told));
    }

    fn ask(&mut self, ask: QueryId, to: SocketAddr, bytes: &[u8]) {
        let conn = self.ids.issue();
        self.insert(conn, Role::Requester(ask));
        self.due.push_back((self.now + Timing::default().sync_timeout, conn));
        self.actions.push_back(host::Action::Dial { conn, to, wire: host::Transport::Cluster });
        self.put(conn, bytes);
    }

    fn insert(&mut self, conn: ConnId, role: Role) {
        let (outbox, interest) = (Outbox::new(), host::Interest::default());
        self.conns.insert(conn, SyncConn { outbox, interest, inbox: BytesMut::new(), role });
    }

    fn put(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(sync) = self.conns.get_mut(conn) else { return };
        let len = u32::try_from(bytes.len()).expect("a sync message's length fits in a u32");
        self.consulted_bytes += wire_bytes(u64::from(len));
        sync.outbox.put(&len.to_be_bytes());
        sync.outbox.put(bytes);
        sync.interest.update(conn, Some(&sync.outbox), CAPACITY, &mut self.actions);
    }

    fn received(&mut self, now: Instant, conn: ConnId, bytes: &BytesMut) {
        let Some(sync) = self.conns.get_mut(conn) else { return };
        sync.inbox.extend_from_slice(bytes);
        let Some((head, rest)) = sync.inbox.split_first_chunk::<4>() else { return };
        let len = u32::from_be_bytes(*head) as usize;
        assert!(len <= SYNC_BYTES_MAX, "a sync message of {len} bytes exceeds the limit");
        let Some(body) = rest.get(..len).map(Bytes::copy_from_slice) else { return };
        self.consulted_bytes += wire_bytes(body.len() as u64);
        let role = std::mem::replace(&mut sync.role, Role::Done);
        match role {
            Role::Requester(ask) => {
                self.close(conn);
                self.gossip.handle(now, Input::Answered { ask, answer: Some(body) });
            }
            Role::Responder => self.answer(now, conn, body),
            Role::Done => {}
        }
    }

    fn answer(&mut self, now: Instant, conn: ConnId, bytes: Bytes) {
        self.asks += 1;
        let ask = QueryId(self.asks);
        self.asked.insert(ask, conn);
        self.gossip.handle(now, Input::Asked { ask, bytes });
    }

    fn close(&mut self, conn: ConnId) {
        if self.conns.remove(conn).is_some() {
            self.actions.push_back(host::Action::Close(conn));
        }
    }

    /// Closes the connections of sync requests that have timed out, as a real node does, so that an
    /// outdated request cannot be delivered later.
    fn give_up(&mut self, now: Instant) {
        while let Some((due, conn)) = self.due.front().copied() {
            let open = self.conns.get(conn).is_some();
            if open && due > now {
                return;
            }
            self.due.pop_front();
            if open {
                self.lost(now, conn);
                self.actions.push_back(host::Action::Close(conn));
            }
        }
    }

    /// Removes a closed connection, and fails its pending sync request, if any.
    fn lost(&mut self, now: Instant, conn: ConnId) {
        if let Some(SyncConn { role: Role::Requester(ask), .. }) = self.conns.remove(conn) {
            self.gossip.handle(now, Input::Answered { ask, answer: None });
        }
    }
}

impl Machine for Peer {
    type Input = host::Input<Order>;
    type Action = host::Action<Order>;

    fn handle(&mut self, now: Instant, input: host::Input<Order>) {
        self.now = now;
        match input {
            host::Input::Accepted { conn, .. } => self.insert(conn, Role::Responder),
            host::Input::Connected { conn, .. } => {
                if let Some(sync) = self.conns.get_mut(conn) {
                    sync.interest = host::Interest::default();
                    sync.interest.update(conn, Some(&sync.outbox), CAPACITY, &mut self.actions);
                }
            }
            host::Input::Received { conn, bytes } => self.received(now, conn, &bytes),
            host::Input::Sent { conn, count } => {
                if let Some(sync) = self.conns.get_mut(conn) {
                    sync.outbox.advance(count);
                    sync.interest.update(conn, Some(&sync.outbox), CAPACITY, &mut self.actions);
                }
            }
            host::Input::Unreachable { conn, .. } | host::Input::Lost { conn, .. } => {
                self.lost(now, conn);
            }
            host::Input::Eof { conn } | host::Input::Truncated { conn } => {
                self.lost(now, conn);
                self.actions.push_back(host::Action::Close(conn));
            }
            host::Input::Datagram { from, bytes } => {
                self.gossip.handle(now, Input::Datagram { from, bytes });
            }
            host::Input::Letter(order) => {
                let input = match order {
                    Order::Seeds(seeds) => Input::Seeds(seeds),
                    Order::Serve(endpoint, upstreams) => Input::Serve { endpoint, upstreams },
                    Order::Drain => Input::Drain,
                    Order::Leave => Input::Leave,
                };
                self.gossip.handle(now, input);
            }
            host::Input::Negotiated { .. }
            | host::Input::Expiring { .. }
            | host::Input::Unlistened(_)
            | host::Input::Resolved { .. }
            | host::Input::Wall(_) => {}
        }
        self.drain();
    }

    fn tick(&mut self, now: Instant) {
        self.now = now;
        self.give_up(now);
        self.gossip.tick(now);
        self.drain();
    }

    fn poll(&mut self) -> Option<host::Action<Order>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        let open = |(_, conn): &&(Instant, ConnId)| self.conns.get(*conn).is_some();
        let due = self.due.iter().find(open).map(|(due, _)| *due);
        self.gossip.deadline().into_iter().chain(due).min()
    }
}

impl Host for Peer {
    type Letter = Order;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|sync| &sync.outbox)
    }

    fn read_capacity(&self, _: ConnId) -> usize {
        CAPACITY
    }
}

/// Estimates the on-wire size of a sync request or response: an HTTP message in TCP segments, an
/// ACK for every second segment, and half of the packets that open and close the connection.
const fn wire_bytes(bytes: u64) -> u64 {
    let segments = (bytes + HEAD).div_ceil(SEGMENT);
    bytes + HEAD + TCP * (segments + segments.div_ceil(2) + HANDSHAKE_PACKETS)
}

/// Approximate size of an HTTP head on the gossip port: a POST, or its shorter response.
const HEAD: u64 = 160;
/// Payload bytes per TCP segment.
const SEGMENT: u64 = 1_448;
/// Size of the TCP and IP headers of a segment.
const TCP: u64 = 52;
/// Half the number of packets needed to open and close a TCP connection.
const HANDSHAKE_PACKETS: u64 = 4;
/// Maximum number of bytes that a peer reads at once.
const CAPACITY: usize = 64 * 1024;
/// Size of the IP and UDP headers of a datagram.
pub(super) const HEADERS: u64 = 28;
