//! Cluster membership: drives the gossip state machine, and turns its output into events for the
//! control plane.

mod join;
mod requests;

use super::peer_request::{PeerRequest, Purpose};
use super::reachability::Reachability;
use super::seeds::{Seeds, WARN_INTERVAL_MIN};
use crate::basics::id::{ConnId, ConnIds, ConnMap, InstanceId, QueryId, Side, WorkerId};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::cluster::gossip::{self, Machine as Gossip, State};
use crate::cluster::records;
use crate::interface::host::{Action, Input};
use crate::interface::log_event::{Departure, HandshakeError, LogEvent};
use crate::node::api::admin::{RequestId, Response};
use crate::node::message::{Message, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::roster::{Roster, SILENCE, Takeover};
use crate::protocols::http1::client;
use crate::routing::{Peer, PeerHealth, Peers};
use join::JoinLogCondition;

/// The cluster state of a node.
#[derive(Debug)]
pub(super) struct Cluster {
    gossip: Gossip,
    peers: Peers,
    peer_requests: ConnMap<PeerRequest>,
    reachability: Reachability,
    /// When this node last regained contact with a node whose changes it may have missed.
    reunited_at: Option<Instant>,
    /// When this node last ran. Gossip's timers wake it several times per second.
    active_at: Instant,
    conn_ids: ConnIds,
    /// The worker and connection on which each pending gossip sync request arrived.
    sync_requests: BTreeMap<QueryId, (WorkerId, ConnId)>,
    last_request_id: u64,
    /// The results of requests to other nodes, waiting to be returned from `pump`.
    pending_events: Vec<Event>,
    /// Whether any other node has advertised records.
    peers_have_records: bool,
    /// Set while only the records are missing from the initial sync. Holds whether the gossip part
    /// of the sync was complete.
    awaiting_records: Option<bool>,
    /// When the initial sync times out.
    join_deadline: Instant,
    /// From when a lack of peers is a failure. It is `None` after a peer has left gracefully.
    expects_peers_from: Option<Instant>,
    join_log: JoinLogCondition,
    seeds: Seeds,
    abort_if_join_fails: bool,
    sync_timeout: Duration,
    /// Actions for the driver. They wait here until [`Self::poll_action`] is called.
    actions: VecDeque<Action<Message>>,
    limits: Arc<Limits>,
}

/// An event from gossip that the control plane must handle.
#[derive(Debug)]
pub(in crate::node::control_plane) enum Event {
    /// Another node's directory has changed.
    DirectoryChanged(InstanceId, DirectoryEntry),
    /// An input for the node's records.
    Records(records::Input),
    /// The response body for a request for the write lock, unless the request failed.
    WriteLockResponse(records::WriteLockRequest, Option<Bytes>),
    /// This node's response body for the push with this number, unless the request failed.
    PushResponse(u64, InstanceId, Option<Bytes>),
    /// Whether the node at this address has received a part of the usage.
    UsageHandedOver(SocketAddr, bool),
    /// The result of asking the named node for its part of a cluster-wide query.
    QueryPart(u64, String, Result<(u16, Bytes), Reason>),
    /// The response to a request that was forwarded to another node.
    ForwardedResponse(RequestId, Response),
    /// The state of another node has changed.
    MemberChanged(gossip::Member),
    /// A node that was not live has been found at this address.
    MemberFound(SocketAddr),
    /// The initial sync is over, so the node may become ready.
    Ready,
    /// Another process uses this node's ID.
    DuplicateId,
    /// An instance at another address has replaced a member that was considered live.
    IdTakenOver { node: String, previous: SocketAddr, successor: SocketAddr },
    /// The node is required to join a cluster, but found no other node in time.
    JoinFailed,
    /// The node's departure has been announced to the cluster.
    Left,
}

impl Cluster {
    pub(super) fn new(
        now: Instant,
        gossip: gossip::Settings,
        config: &NodeConfig,
        seed: &Seed,
    ) -> Self {
        let limits = Arc::clone(&config.limits);
        let sync_timeout = gossip.pace.consult;
        let join_deadline = now + gossip.pace.catch_up;
        let mut gossip = Gossip::new(now, gossip, seed);
        // Without seeds, gossip is ready at once. A former single server adds its seeds afterward.
        if config.seeds.is_empty() || config.starts_single() {
            gossip.handle(now, gossip::Input::Seeds(Vec::new()));
        }
        let seeds = Seeds::new(now, config.seeds.clone());
        Self {
            gossip,
            peers: Peers::new(),
            peer_requests: ConnMap::new(),
            reachability: Reachability::default(),
            reunited_at: None,
            active_at: now,
            conn_ids: ConnIds::new(Side::Dialed),
            sync_requests: BTreeMap::new(),
            last_request_id: 0,
            pending_events: Vec::new(),
            peers_have_records: false,
            awaiting_records: None,
            join_deadline,
            expects_peers_from: Some(join_deadline.min(now + WARN_INTERVAL_MIN)),
            join_log: if config.must_obtain_rules() {
                JoinLogCondition::SyncAndRules
            } else {
                JoinLogCondition::Sync
            },
            seeds,
            abort_if_join_fails: config.abort_if_join_fails,
            sync_timeout,
            actions: VecDeque::new(),
            limits,
        }
    }

    /// Handles a gossip sync request from another node. `by` identifies the worker and connection
    /// that received the request.
    pub(super) fn handle_sync_request(
        &mut self,
        now: Instant,
        by: (WorkerId, ConnId),
        bytes: Bytes,
    ) {
        self.last_request_id += 1;
        let ask = QueryId(self.last_request_id);
        self.sync_requests.insert(ask, by);
        self.gossip.handle(now, gossip::Input::Asked { ask, bytes });
    }

    fn log(&mut self, event: LogEvent) {
        self.actions.push_back(Action::Note(event));
    }

    /// Handles a datagram, the result of a DNS lookup, or a connection event.
    pub(super) fn handle(&mut self, now: Instant, input: Input<Message>) {
        match input {
            Input::Datagram { from, bytes } => {
                self.gossip.handle(now, gossip::Input::Datagram { from, bytes });
            }
            Input::Resolved { ask, result } => {
                if let Some(seeds) = self.seeds.on_resolved(now, ask, result) {
                    self.gossip.handle(now, gossip::Input::Seeds(seeds));
                }
            }
            Input::Connected { conn, .. } => {
                if let Some(request) = self.peer_requests.get_mut(conn) {
                    request.on_connected(now, &self.limits);
                }
            }
            Input::Received { conn, bytes } => {
                self.on_socket_event(now, conn, client::Input::Received(bytes));
            }
            Input::Eof { conn } => self.on_socket_event(now, conn, client::Input::Eof),
            Input::Sent { conn, count } => {
                self.on_socket_event(now, conn, client::Input::Sent(count));
            }
            Input::Truncated { conn } => self.on_socket_event(now, conn, client::Input::Lost),
            Input::Lost { conn, fault } | Input::Unreachable { conn, fault } => {
                self.on_connection_lost(now, conn, fault);
            }
            Input::Letter(_)
            | Input::Accepted { .. }
            | Input::Negotiated { .. }
            | Input::Expiring { .. }
            | Input::Unlistened(_)
            | Input::Wall(_) => {}
        }
    }

    /// Records that this node may have missed changes until now.
    pub(super) const fn on_reunion(&mut self, now: Instant) {
        self.reunited_at = Some(now);
    }

    pub(super) fn poll_action(&mut self) -> Option<Action<Message>> {
        self.actions.pop_front()
    }

    pub(super) const fn gossip_mut(&mut self) -> &mut Gossip {
        &mut self.gossip
    }

    pub(super) const fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    pub(super) const fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn rejects_handshakes(&self, node: InstanceId) -> bool {
        self.reachability.rejects_handshakes(node)
    }

    /// Returns whether a node is live, and nothing suggests that a request to it would time out.
    pub(super) fn is_responsive(&self, node: InstanceId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.standing != PeerHealth::Suspect)
            && self.reachability.unreachable_since(node).is_none()
    }

    /// Returns whether a node is missing, and no other node responds (`spec/admin.md`).
    pub(super) fn is_cut_off(&self, now: Instant, records: &records::Machine) -> bool {
        !self.peers.keys().any(|node| self.is_responsive(*node))
            && !self.roster(now, records).is_complete()
    }

    /// Returns which of the known nodes are missing.
    pub(super) fn roster(&self, now: Instant, records: &records::Machine) -> Roster {
        let unreachable_since = |node| self.reachability.unreachable_since(node);
        let mut roster = Roster::new(&self.gossip, records, unreachable_since);
        let is_member = |addr| {
            self.gossip.members().chain([self.gossip.me()]).any(|member| member.addr == addr)
        };
        for seed in self.seeds.silent(is_member) {
            roster.add_silent_seed(seed, records);
        }
        let is_live = |addr| self.peers.values().any(|peer| peer.addr == addr);
        for addr in self.seeds.lost(now).filter(|addr| !is_live(*addr)) {
            roster.add_lost_seed(addr.to_string(), records);
        }
        for (addr, takeover) in self.seeds.takeovers(now) {
            if !is_live(addr) && addr != self.gossip.me().addr {
                roster.add_lost_seed(addr.to_string(), records);
                roster.takeovers.insert(addr.to_string(), takeover.clone());
            }
        }
        roster.is_isolated = !self.join_failures(now, records).is_empty();
        roster
    }

    /// Returns when this node last regained contact with other nodes. A process that was suspended
    /// has had no contact with any of them.
    pub(super) fn last_reunion(&self, now: Instant) -> Option<Instant> {
        let was_paused = PauseDetector::new(SILENCE).was_paused(now, self.active_at);
        if was_paused && !self.peers.is_empty() { Some(now) } else { self.reunited_at }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        let is_gossip_due = self.gossip.deadline().is_some_and(|due| due <= now);
        self.gossip.tick(now);
        self.peer_requests.values_mut().for_each(|request| request.tick(now));
        // An early tick must have no effect, so the probes share gossip's timers.
        if is_gossip_due {
            self.probe_seeds(now);
        }
    }

    /// Performs the actions of the gossip state machine, and returns the events for the control
    /// plane.
    pub(super) fn pump(&mut self, now: Instant) -> Vec<Event> {
        self.reunited_at = self.last_reunion(now);
        self.active_at = now;
        self.poll_seeds(now);
        self.pump_requests(now);
        self.start_probes(now);
        let mut events = core::mem::take(&mut self.pending_events);
        while let Some(action) = self.gossip.poll() {
            match action {
                gossip::Action::Datagram { to, bytes } => {
                    self.actions.push_back(Action::Datagram { to, bytes });
                }
                gossip::Action::Consult { ask, addr, bytes, .. } => {
                    let due = now + self.sync_timeout;
                    self.start_peer_request(now, Purpose::Gossip(ask, bytes), addr, due);
                }
                gossip::Action::Answer { ask, bytes } => {
                    if let Some((worker, conn)) = self.sync_requests.remove(&ask) {
                        let message = ToWorker::SyncResponse { to: conn, bytes };
                        self.actions.push_back(message.send(worker));
                    }
                }
                gossip::Action::Member { member, before } => {
                    let was_live = before.is_some_and(State::is_live);
                    // An isolated node need not have a watermark of the nodes that it has missed.
                    let was_isolated = self.is_missing_peers()
                        && self.expects_peers_from.is_some_and(|from| from <= now);
                    if was_isolated && member.state.is_live() {
                        self.on_reunion(now);
                    }
                    self.on_member_changed(&member, was_live);
                    if member.state == State::Left
                        && matches!(before, Some(State::Alive | State::Suspect))
                    {
                        events.extend(self.detect_takeover(now, &member));
                    }
                    if member.state.is_live() && before == Some(State::Dead) {
                        self.reunited_at = Some(now);
                        self.reachability.on_return(now, member.boot);
                    }
                    if member.state.is_live() && !was_live {
                        events.push(Event::MemberFound(member.addr));
                    }
                    self.expects_peers_from = (member.state != State::Left).then_some(now);
                    if !member.state.is_live() {
                        events.push(Event::Records(records::Input::PeerGone(member.boot)));
                    }
                    events.push(Event::MemberChanged(member));
                }
                gossip::Action::Serves { boot: instance, changes } => {
                    for entry in changes.into_iter().filter_map(DirectoryEntry::decode) {
                        self.peers_have_records |=
                            matches!(entry, DirectoryEntry::Records(_, true));
                        events.push(Event::DirectoryChanged(instance, entry));
                    }
                }
                gossip::Action::Ready { complete } if self.peers_have_records => {
                    self.awaiting_records = Some(complete);
                    events.push(Event::Records(records::Input::SummariesCurrent));
                }
                gossip::Action::Ready { complete } => {
                    events.push(self.on_initial_sync_done(complete));
                }
                gossip::Action::Missed { addr, why } => {
                    self.seeds.record_failure(now, addr, why.into());
                }
                gossip::Action::Unopened(peer) => {
                    let why = HandshakeError::Datagram;
                    self.log(LogEvent::Untrusted { peer, why, suppressed: 0 });
                }
                gossip::Action::Namesake(peer) => {
                    self.log(LogEvent::Namesake { peer });
                    events.push(Event::DuplicateId);
                }
                gossip::Action::Left => events.push(Event::Left),
            }
        }
        if let Some(displaced) = self.gossip.take_displaced() {
            events.extend(self.detect_takeover(now, &displaced));
        }
        events
    }

    /// Checks whether a live instance at another address now has the ID of `member`, which was
    /// considered live. A member that has shut down or was declared dead is replaced silently.
    fn detect_takeover(&mut self, now: Instant, member: &gossip::Member) -> Option<Event> {
        let me = self.gossip.me();
        let holder = if member.id == me.id { me } else { self.gossip.last_of(&member.id)? };
        if holder.addr == member.addr || !holder.state.is_live() {
            return None;
        }
        let node = String::from(member.id.as_str());
        let successor = holder.addr;
        let takeover = Takeover { node: node.clone(), successor: successor.to_string() };
        self.seeds.record_takeover(now, member.addr, member.boot, takeover);
        Some(Event::IdTakenOver { node, previous: member.addr, successor })
    }

    fn on_member_changed(&mut self, member: &gossip::Member, known: bool) {
        let id = || String::from(member.id.as_str());
        self.seeds.record_member(member.addr);
        let standing = match member.state {
            State::Alive => PeerHealth::Alive,
            State::Leaving => PeerHealth::Leaving,
            State::Suspect => PeerHealth::Suspect,
            State::Dead | State::Left => {
                self.peers.remove(&member.boot);
                self.reachability.clear(member.boot);
                let last = self.gossip.last_of(&member.id).map(|last| last.boot);
                let why = if member.state == State::Dead {
                    Departure::Dead
                } else if last.is_some_and(|last| last != member.boot) {
                    Departure::Restarted
                } else {
                    Departure::Left
                };
                return self.log(LogEvent::NodeGone { node: id(), why });
            }
        };
        if !known {
            self.log(LogEvent::NodeFound { node: id(), addr: member.addr });
        }
        self.peers.insert(member.boot, Peer { id: id(), addr: member.addr, standing });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let requests = self.peer_requests.iter().map(|(_, request)| request.deadline());
        let join = self.awaiting_records.map(|_| self.join_deadline);
        let timers = [self.seeds.deadline(), self.gossip.deadline(), self.reachability.deadline()];
        requests.chain(timers.into_iter().flatten()).chain(join).min()
    }
}
