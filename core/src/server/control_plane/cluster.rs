//! Cluster membership: drives the gossip state machine, turns its output into events for the
//! control plane, and sends requests to other nodes.

use super::peer_request::{PeerRequest, Progress, Purpose};
use super::reachability::{PROBE_TIMEOUT, Reachability};
use super::seeds::{Seeds, WARN_INTERVAL_MIN};
use crate::basics::id::{ConnId, ConnIds, ConnMap, InstanceId, QueryId, Side, WorkerId};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::cluster::gossip::{self, Machine as Gossip, State};
use crate::cluster::{departures, records};
use crate::interface::host::{Action, Fault, Input, Transport};
use crate::interface::log_event::{Departure, HandshakeError, JoinError, LogEvent};
use crate::protocols::http1::client;
use crate::routing::{Peer, PeerHealth, Peers};
use crate::server::admin::{RequestId, Response};
use crate::server::config::NodeConfig;
use crate::server::directory_entry::DirectoryEntry;
use crate::server::message::{Message, ToWorker};
use crate::server::roster::{Roster, SILENCE, Takeover};

/// The cluster state of a node.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) gossip: Gossip,
    pub(super) peers: Peers,
    peer_requests: ConnMap<PeerRequest>,
    pub(super) reachability: Reachability,
    /// When this node last regained contact with a node whose changes it may have missed.
    pub(super) reunited_at: Option<Instant>,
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
    /// Actions for the driver. The control plane drains this queue after each call.
    pub(super) actions: VecDeque<Action<Message>>,
    limits: Arc<Limits>,
}

/// What the node waits for before it logs the join, which scripts and embedding programs take
/// for readiness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum JoinLogCondition {
    Sync,
    SyncAndRules,
    Rules,
}

/// An event from gossip that the control plane must handle.
#[derive(Debug)]
pub(super) enum Event {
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

    /// Iterates over the healthy other nodes.
    pub(super) fn healthy_peers(&self) -> impl Iterator<Item = InstanceId> {
        let healthy_peers = |(_, peer): &(&InstanceId, &Peer)| peer.standing == PeerHealth::Alive;
        self.peers.iter().filter(healthy_peers).map(|(instance, _)| *instance)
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

    /// Forwards an operator's status query to the node with the name `node`.
    pub(super) fn forward_status_query(
        &mut self,
        now: Instant,
        id: RequestId,
        node: &str,
        target: String,
    ) -> Result<(), Reason> {
        let peer = self.peers.values().find(|peer| peer.id == node).ok_or(Reason::UnknownNode)?;
        if self.peer_requests.len() >= REQUESTS_MAX {
            return Err(Reason::Overloaded);
        }
        let due = now + self.limits.status_remote_timeout;
        self.start_peer_request(now, Purpose::Status(id, target), peer.addr, due);
        Ok(())
    }

    /// Sends a request for records to another node. Returns `false` if that node is no longer live.
    pub(super) fn pull_records(&mut self, now: Instant, request: records::Request) -> bool {
        let Some(peer) = self.peers.get(&request.to) else { return false };
        let purpose = Purpose::PullRecords(request.to, request.encode());
        self.start_peer_request(now, purpose, peer.addr, now + self.sync_timeout);
        true
    }

    /// Starts a request to another node. Its result always follows, at the latest at `due`.
    pub(super) fn start_peer_request(
        &mut self,
        now: Instant,
        purpose: Purpose,
        to: SocketAddr,
        due: Instant,
    ) {
        let conn = self.conn_ids.issue();
        self.peer_requests.insert(conn, PeerRequest::new(now, purpose, to, due));
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Cluster });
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

    fn on_socket_event(&mut self, now: Instant, conn: ConnId, input: client::Input) {
        if let Some(request) = self.peer_requests.get_mut(conn) {
            request.on_socket_event(now, input);
        }
    }

    /// Handles a connection that was lost or could not be established.
    fn on_connection_lost(&mut self, now: Instant, conn: ConnId, fault: Fault) {
        // Treat a reset as a peer that is not part of this cluster: a node with different keys or a
        // different cluster name resets the connection during the handshake.
        let is_foreign = fault == Fault::Reset;
        let missing = if is_foreign { JoinError::Other } else { JoinError::Silent(fault) };
        self.complete_request(now, conn, Err(Reason::NodeUnreachable), missing);
    }

    /// Completes a request to another node with its response or error. If a gossip sync request
    /// failed, `missing` is stored as the cause, for the warning about unreachable seed nodes.
    fn complete_request(
        &mut self,
        now: Instant,
        conn: ConnId,
        answer: Result<(u16, Bytes), Reason>,
        missing: JoinError,
    ) {
        let Some(request) = self.peer_requests.remove(conn) else { return };
        self.conn_ids.release(conn);
        self.update_reachability(now, &request, answer.is_err().then_some(&missing));
        let body = answer.clone().ok().filter(|(status, _)| *status == 200).map(|(_, body)| body);
        match request.purpose {
            Purpose::Gossip(ask, _) => {
                match body.as_deref().map(gossip::wire::open) {
                    None => self.seeds.record_failure(now, request.addr, missing),
                    Some(Ok((envelope, _))) => {
                        self.seeds.record_responder(request.addr, envelope.from);
                    }
                    Some(Err(_)) => {}
                }
                self.gossip.handle(now, gossip::Input::Answered { ask, answer: body });
            }
            Purpose::PullRecords(peer, _) => {
                self.pending_events.push(Event::Records(records::Input::Pulled(peer, body)));
            }
            Purpose::WriteLock(request, _) => {
                self.pending_events.push(Event::WriteLockResponse(request, body));
            }
            Purpose::PushRecords(push, peer, _) => {
                self.pending_events.push(Event::PushResponse(push, peer, body));
            }
            Purpose::SeedProbe(_) if answer.is_err() => {
                self.seeds.record_failure(now, request.addr, missing);
            }
            Purpose::Probe(..) | Purpose::SeedProbe(_) => {}
            Purpose::UsageHandover(to, _) => {
                self.pending_events.push(Event::UsageHandedOver(to, body.is_some()));
            }
            Purpose::QueryPart(query, node, _) => {
                self.pending_events.push(Event::QueryPart(query, node, answer));
            }
            Purpose::Status(id, _) => {
                let response = answer.map_or_else(Response::Error, Response::from);
                self.pending_events.push(Event::ForwardedResponse(id, response));
            }
        }
    }

    fn update_reachability(
        &mut self,
        now: Instant,
        request: &PeerRequest,
        failure: Option<&JoinError>,
    ) {
        let at_address = self.peers.iter().filter(|(_, peer)| peer.addr == request.addr);
        for node in at_address.map(|(node, _)| *node) {
            if failure.is_none() {
                if self.reachability.clear(node).is_some_and(|since| since + SILENCE <= now) {
                    self.reunited_at = Some(now);
                }
            } else if matches!(request.purpose, Purpose::Probe(probed, _) if probed == node) {
                let is_rejected = matches!(failure, Some(JoinError::Other));
                self.reachability.on_probe_failed(now, node, is_rejected);
            } else if !(request.is_connected() && matches!(request.purpose, Purpose::WriteLock(..)))
            {
                // A node holds a request for the write lock for as long as it needs the lock.
                self.reachability.on_failure(now, node);
            }
        }
    }

    /// Tests whether a node is reachable, because a worker's link to it has failed.
    pub(super) fn on_link_failure(&mut self, now: Instant, node: InstanceId) {
        if self.peers.contains_key(&node) {
            self.reachability.on_failure(now, node);
        }
    }

    fn start_probes(&mut self, now: Instant) {
        while let Some(node) = self.reachability.poll_probe(now) {
            let Some(peer) = self.peers.get(&node) else { continue };
            let purpose = Purpose::Probe(node, records::Push::default().encode());
            self.start_peer_request(now, purpose, peer.addr, now + PROBE_TIMEOUT);
        }
    }

    /// Probes the seeds that are not members. Once gossip has found a node, it tries the other seeds
    /// only rarely.
    fn probe_seeds(&mut self, now: Instant) {
        while !self.peers.is_empty()
            && let Some(addr) = self.seeds.poll_untried()
        {
            if addr != self.gossip.me().addr && self.peers.values().all(|peer| peer.addr != addr) {
                let purpose = Purpose::SeedProbe(records::Push::default().encode());
                self.start_peer_request(now, purpose, addr, now + PROBE_TIMEOUT);
            }
        }
    }

    /// Returns whether a node is live, and nothing suggests that a request to it would time out.
    pub(super) fn is_responsive(&self, node: InstanceId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.standing != PeerHealth::Suspect)
            && self.reachability.unreachable_since(node).is_none()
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
        let was_suspended = self.active_at + SILENCE <= now && !self.peers.is_empty();
        if was_suspended { Some(now) } else { self.reunited_at }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.gossip.tick(now);
        self.peer_requests.values_mut().for_each(|request| request.tick(now));
        self.probe_seeds(now);
    }

    /// Starts the DNS lookups of seeds that are due, and logs a warning if no other node has been
    /// found.
    fn poll_seeds(&mut self, now: Instant) {
        let me = self.gossip.me();
        let alone = self.peers.is_empty() && me.state == State::Alive;
        let log_events = self.seeds.poll_warnings(now, alone, me.addr);
        self.actions.extend(log_events.into_iter().map(Action::Note));
        while let Some((host, port)) =
            self.seeds.next_lookup(now, QueryId(self.last_request_id + 1))
        {
            self.last_request_id += 1;
            self.actions.push_back(Action::Resolve {
                ask: QueryId(self.last_request_id),
                host,
                port,
            });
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
                    self.on_member_changed(&member, was_live);
                    if member.state == State::Left
                        && matches!(before, Some(State::Alive | State::Suspect))
                    {
                        events.extend(self.detect_takeover(now, &member));
                    }
                    if member.state.is_live() && before == Some(State::Dead) {
                        self.reunited_at = Some(now);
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

    /// Ends an initial sync that waits for `records`, if they have arrived or the time is up.
    pub(super) fn finish_join(
        &mut self,
        now: Instant,
        records: &records::Machine,
    ) -> Option<Event> {
        let is_over = |_: &mut bool| records.is_synced() || self.join_deadline <= now;
        let complete = self.awaiting_records.take_if(is_over)?;
        Some(self.on_initial_sync_done(complete && records.is_synced()))
    }

    /// Returns whether this node is alone although its seeds may name another node.
    pub(super) fn is_missing_peers(&self) -> bool {
        self.peers.is_empty() && self.seeds.may_reach_other_node(self.gossip.me().addr)
    }

    /// Iterates over the seeds that name anything but this node and its live peers.
    pub(super) fn unanswered_seeds(&self) -> impl Iterator<Item = String> {
        let me = self.gossip.me();
        self.seeds.unanswered(move |addr, responder| {
            addr == me.addr
                || responder.is_some_and(|node| node == me.boot || self.peers.contains_key(&node))
                || self.peers.values().any(|peer| peer.addr == addr)
        })
    }

    /// Describes the failure of each seed if this node is isolated (`spec/gossip.md`).
    pub(super) fn join_failures(&self, now: Instant, records: &records::Machine) -> Vec<String> {
        if !self.peers.is_empty() || self.expects_peers_from.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let me = self.gossip.me().addr;
        let is_vacated = |address: &str| departures::is_vacated(records, address);
        let failed = self.seeds.failures(me).filter(|(seed, why)| {
            *why != JoinError::Oneself && !self.seeds.is_forgotten(seed, me, is_vacated)
        });
        failed.map(|(seed, why)| format!("{seed}: {why}")).collect()
    }

    /// Handles the end of the initial sync, which has either completed or timed out.
    fn on_initial_sync_done(&mut self, complete: bool) -> Event {
        if self.abort_if_join_fails && self.peers.is_empty() && !self.seeds.is_empty() {
            let why = self.seeds.failure_log_events(self.gossip.me().addr).into_iter();
            self.actions.extend(why.chain([LogEvent::Deserted]).map(Action::Note));
            return Event::JoinFailed;
        }
        if self.join_log == JoinLogCondition::Sync {
            self.log_join(complete);
        } else {
            self.join_log = JoinLogCondition::Rules;
        }
        Event::Ready
    }

    /// Logs the join if it has waited only for the cluster's rules, which the node now has.
    pub(super) fn on_established(&mut self) {
        if core::mem::replace(&mut self.join_log, JoinLogCondition::Sync) == JoinLogCondition::Rules
        {
            self.log_join(true);
        }
    }

    fn log_join(&mut self, complete: bool) {
        // Do not log the join if the node has started shutting down: it will never become ready.
        if self.gossip.me().state == State::Alive {
            // With no other node to sync from, the sync counts as complete.
            let alone =
                self.peers.is_empty() && !self.seeds.may_reach_other_node(self.gossip.me().addr);
            let complete = complete || alone;
            self.log(LogEvent::Joined { nodes: self.peers.len() + 1, complete });
        }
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

    /// Advances each request to another node, and completes those that have finished.
    fn pump_requests(&mut self, now: Instant) {
        for conn in self.peer_requests.ids().collect::<Vec<_>>() {
            while let Some(request) = self.peer_requests.get_mut(conn) {
                match request.pump(now) {
                    Progress::Pending => {
                        let mut interest = request.interest;
                        interest.update(
                            conn,
                            request.outbox(),
                            request.read_capacity(),
                            &mut self.actions,
                        );
                        request.interest = interest;
                        break;
                    }
                    Progress::SendFin => self.actions.push_back(Action::Finish(conn)),
                    Progress::Done(answer) => {
                        let missing = request.join_error();
                        self.actions.push_back(Action::Close(conn));
                        self.complete_request(now, conn, answer, missing);
                    }
                }
            }
        }
    }

    pub(super) fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.peer_requests.get(conn).and_then(PeerRequest::outbox)
    }

    pub(super) fn read_capacity(&self, conn: ConnId) -> usize {
        self.peer_requests.get(conn).map_or(0, PeerRequest::read_capacity)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let requests = self.peer_requests.iter().map(|(_, request)| request.deadline());
        let join = self.awaiting_records.map(|_| self.join_deadline);
        let timers = [self.seeds.deadline(), self.gossip.deadline(), self.reachability.deadline()];
        requests.chain(timers.into_iter().flatten()).chain(join).min()
    }
}

/// The number of concurrent requests to other nodes at which further status queries are refused.
const REQUESTS_MAX: usize = 64;
