//! The node's membership in its cluster: drives gossip and the requests to other nodes, and turns
//! their output into events for the control plane.

mod join;
mod peer_request;
mod reachability;
mod requests;
mod seeds;
mod view;

pub(super) use peer_request::Purpose;

use super::io::Io;
use crate::basics::id::{ConnId, ConnIds, ConnMap, InstanceId, QueryId, Side, WorkerId};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::cluster::gossip::{self, Machine as Gossip, State};
use crate::cluster::management::usage::Watermark;
use crate::cluster::records;
use crate::interface::host::{Action, Input};
use crate::interface::log_event::{Departure, HandshakeError, LogEvent};
use crate::node::api::admin::{RequestId, Response};
use crate::node::message::{Message, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::{DirectoryDecoder, DirectoryEntry};
use crate::node::model::roster::SILENCE;
use crate::protocols::http1::client;
use crate::routing::{Peer, PeerHealth, Peers};
use join::JoinLogCondition;
use peer_request::PeerRequest;
use reachability::Reachability;
use seeds::{Seeds, WARN_INTERVAL_MIN};

/// The other nodes, and this node's contact with them.
///
/// Methods without an [`Io`] keep their actions until the next [`flush`](Self::flush).
#[derive(Debug)]
pub(super) struct Membership {
    gossip: Gossip,
    decoder: DirectoryDecoder,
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
    /// The node that was last logged as too old, and the time of that log event.
    outdated_node: Option<(String, Instant)>,
    seeds: Seeds,
    abort_if_join_fails: bool,
    sync_timeout: Duration,
    /// The actions for the driver, until the next [`flush`](Self::flush).
    actions: VecDeque<Action<Message>>,
    limits: Arc<Limits>,
}

/// An event from gossip that the control plane must handle.
#[derive(Debug)]
pub(super) enum Event {
    /// These entries of other nodes' directories have changed together.
    DirectoriesChanged(Vec<(InstanceId, DirectoryEntry)>),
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
    /// The node is required to join a cluster, but found no other node in time.
    JoinFailed,
    /// The node's departure has been announced to the cluster.
    Left,
}

impl Membership {
    pub(super) fn new(now: Instant, config: &NodeConfig, seed: &Seed) -> Self {
        let mut gossip = config.gossip.clone();
        gossip.yield_to_running_instances();
        let limits = Arc::clone(&config.limits);
        let sync_timeout = gossip.timing.sync_timeout;
        let join_deadline = now + gossip.timing.catch_up;
        let mut gossip = Gossip::new(now, gossip, seed);
        // Without seeds, gossip is ready at once. A former single server adds its seeds afterward.
        if config.seeds.is_empty() || config.starts_single() {
            gossip.handle(now, gossip::Input::Seeds(Vec::new()));
        }
        let seeds = Seeds::new(now, config.seeds.clone());
        Self {
            gossip,
            decoder: DirectoryDecoder::default(),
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
            outdated_node: None,
            join_log: if config.wait_cause().is_some() {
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

    pub(super) fn send_to_gossip(&mut self, now: Instant, input: gossip::Input) {
        self.gossip.handle(now, input);
    }

    /// Changes an entry in this node's gossip directory.
    pub(super) fn advertise(&mut self, now: Instant, entry: DirectoryEntry) {
        if let DirectoryEntry::Route(key, tunnels) = &entry {
            let me = self.gossip.me().boot;
            let directory_of = |node| self.gossip.directory(node);
            let revealed =
                self.decoder.track_key(me, key, *tunnels > 0, &self.peers, &directory_of);
            if !revealed.is_empty() {
                self.pending_events.push(Event::DirectoriesChanged(revealed));
            }
        }
        for (name, weight) in entry.encode() {
            self.gossip.serve(now, &name, weight);
        }
    }

    /// Handles another node's gossip sync request, which has arrived on the connection `by`.
    pub(super) fn on_sync_request(&mut self, now: Instant, by: (WorkerId, ConnId), bytes: Bytes) {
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

    /// Handles a serving node's discovery of a node that was not live.
    pub(super) fn on_member_found(
        &mut self,
        now: Instant,
        addr: SocketAddr,
        records: &records::Machine,
    ) {
        // A node with a watermark has been running, or has crashed, without this node noticing.
        let watermark = Watermark::record_at(records, &addr.to_string());
        if watermark.is_some_and(|record| record.value.is_some()) {
            self.reunited_at = Some(now);
        }
    }

    /// Passes the queued actions to the driver.
    fn flush(&mut self, io: &mut Io) {
        while let Some(action) = self.actions.pop_front() {
            io.push(action);
        }
    }

    pub(super) const fn gossip_mut(&mut self) -> &mut Gossip {
        &mut self.gossip
    }

    pub(super) const fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Returns the other live nodes.
    pub(super) const fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns when this node last regained contact with other nodes. A process that was suspended
    /// has had no contact with any of them.
    fn last_reunion(&self, now: Instant) -> Option<Instant> {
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
    pub(super) fn pump(&mut self, io: &mut Io) -> Vec<Event> {
        let now = io.now();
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
                        self.reunited_at = Some(now);
                    }
                    self.on_member_changed(&member, was_live);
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
                    let directory_of = |node| self.gossip.directory(node);
                    let entries =
                        self.decoder.decode(instance, changes, &self.peers, &directory_of);
                    self.peers_have_records |= entries
                        .iter()
                        .any(|(_, entry)| matches!(entry, DirectoryEntry::Records(_, true)));
                    events.push(Event::DirectoriesChanged(entries));
                }
                gossip::Action::Ready { complete } => {
                    self.gossip.claim_seniority();
                    if self.peers_have_records {
                        self.awaiting_records = Some(complete);
                        events.push(Event::Records(records::Input::SummariesCurrent));
                    } else {
                        events.push(self.on_initial_sync_done(complete));
                    }
                }
                gossip::Action::Missed { addr, why } => {
                    if let gossip::UnexpectedPeer::Outdated(node) = &why {
                        self.on_outdated_node(now, node.as_str(), addr);
                    }
                    self.seeds.record_failure(now, addr, why.into());
                }
                gossip::Action::Unopened(peer) => {
                    let why = HandshakeError::Datagram;
                    self.log(LogEvent::Untrusted { peer, why, suppressed: 0 });
                }
                gossip::Action::Namesake(peer) => {
                    self.log(LogEvent::DuplicateNodeId { peer });
                    events.push(Event::DuplicateId);
                }
                gossip::Action::Left => events.push(Event::Left),
            }
        }
        self.flush(io);
        events
    }

    /// Reports a refused node, at most once per [`gossip::QUIET`].
    fn on_outdated_node(&mut self, now: Instant, node: &str, addr: SocketAddr) {
        if self.outdated_node.as_ref().is_none_or(|(_, at)| now.since(*at) >= gossip::QUIET) {
            self.outdated_node = Some((node.into(), now));
            self.log(LogEvent::OutdatedNodeRefused { node: node.into(), addr });
        }
    }

    fn on_member_changed(&mut self, member: &gossip::Member, known: bool) {
        let id = || String::from(member.id.as_str());
        self.seeds.record_member(member.addr);
        let health = match member.state {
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
        self.peers.insert(member.boot, Peer { id: id(), addr: member.addr, health });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let requests = self.peer_requests.iter().map(|(_, request)| request.deadline());
        let join = self.awaiting_records.map(|_| self.join_deadline);
        let timers = [self.seeds.deadline(), self.gossip.deadline(), self.reachability.deadline()];
        requests.chain(timers.into_iter().flatten()).chain(join).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::host::{Action, Fault};
    use crate::node::control_plane::test_kit::{address, empty_records, member_config};
    use crate::routing::{Advertisement, RouteKey};

    const NOW: Instant = Instant::ZERO;

    fn member(config: &NodeConfig) -> (Membership, Io) {
        (Membership::new(NOW, config, &Seed::from_u64(1)), Io::new(NOW, 1))
    }

    #[test]
    fn node_without_seeds_is_ready_at_once() {
        let (mut membership, mut io) = member(&NodeConfig { seeds: Vec::new(), ..member_config() });
        assert!(matches!(membership.pump(&mut io)[..], [Event::Ready]));
    }

    #[test]
    fn route_and_its_advertisement_are_committed_together() {
        let (mut membership, _) = member(&member_config());
        let now = NOW + Duration::from_millis(100);
        let key: RouteKey = "shop".parse().unwrap();
        let paused = Advertisement { available: Some(0), ..Advertisement::default() };
        membership.advertise(now, DirectoryEntry::Route(key.clone(), 1));
        membership.advertise(now, DirectoryEntry::Advertisement(key, paused));
        membership.tick(now);
        let gossip = membership.gossip();
        assert_eq!(gossip.directory(gossip.me().boot).unwrap().iter().count(), 2);
    }

    #[test]
    fn node_whose_seed_does_not_resolve_is_cut_off() {
        let (mut membership, mut io) = member(&member_config());
        membership.pump(&mut io);
        let Some(Action::Resolve { ask, .. }) = io.poll() else { panic!("expected a lookup") };
        assert!(!membership.is_cut_off(NOW, &empty_records(), false));
        membership.handle(NOW, Input::Resolved { ask, result: Err(Fault::NoSuchHost) });
        assert!(membership.is_cut_off(NOW, &empty_records(), false));
    }

    #[test]
    fn unanswered_request_ends_at_its_deadline() {
        let (mut membership, mut io) = member(&member_config());
        let due = NOW + Duration::from_secs(1);
        let purpose = Purpose::UsageHandover(address(2), Bytes::new());
        membership.send_request(&mut io, purpose, address(2), due);
        assert!(matches!(io.poll(), Some(Action::Dial { .. })));
        io.advance(due);
        assert!(matches!(membership.pump(&mut io)[..], [Event::UsageHandedOver(_, false)]));
    }
}
