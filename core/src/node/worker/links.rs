//! A worker's outbound links: the first call for another node dials one, and a call that finds all
//! links to its node full dials another. No endpoint can therefore use up the streams to a node.

use super::Worker;
use super::connections::{Entry, Kind};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Transport};
use crate::interface::log_event::{DisconnectReason, LogEvent};
use crate::node::connections::connection::Connection as _;
use crate::node::connections::tunnel::outbound::OutboundLink;
use crate::node::message::{CallId, ToControlPlane};
use crate::node::model::counters::LinkState;
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::routing::{Loads, NodeDistances, Peer, PeerHealth, Peers, Target};

/// A worker's view of the other nodes, and its links to them.
#[derive(Default, Debug)]
pub(super) struct Links {
    peers: Arc<Peers>,
    pub(super) distances: Arc<NodeDistances>,
    /// The links to each node that are up or still opening, oldest first. No list is empty.
    open: BTreeMap<InstanceId, Vec<ConnId>>,
    /// The backoff state of nodes to which a link failed. Contains only current peers.
    backoffs: BTreeMap<InstanceId, LinkBackoff>,
    /// Nodes whose outage has been logged, by this worker or by the worker that noticed it first.
    logged_outages: BTreeSet<InstanceId>,
    /// Nodes that have announced on this worker's link that they are draining.
    draining_nodes: BTreeSet<InstanceId>,
    /// Nodes to which one of this worker's links is silent.
    silent_nodes: BTreeSet<InstanceId>,
}

/// The backoff state of a node whose link has failed.
#[derive(Clone, Copy, Debug)]
struct LinkBackoff {
    until: Instant,
    delay: Duration,
    /// When the current link to the node came up, if there is one.
    up_since: Option<Instant>,
}

impl Links {
    /// Returns the number of nodes that agents can connect to, including this one, capped at
    /// `NODE_COUNT_MAX`.
    pub(super) fn node_count(&self) -> usize {
        let stays = |peer: &&Peer| peer.standing != PeerHealth::Leaving;
        1 + self.peers.values().filter(stays).take(NODE_COUNT_MAX - 1).count()
    }

    /// Returns the health of the node with the ID `instance`, taking this worker's link failures
    /// into account. Returns `None` if the node is not a known peer.
    pub(super) fn peer_health(&self, instance: InstanceId, now: Instant) -> Option<PeerHealth> {
        let peer = self.peers.get(&instance)?;
        let avoided = self.backoffs.get(&instance).is_some_and(|avoided| now < avoided.until);
        Some(match peer.standing {
            PeerHealth::Alive if self.draining_nodes.contains(&instance) => PeerHealth::Leaving,
            PeerHealth::Alive if avoided => PeerHealth::Suspect,
            PeerHealth::Alive | PeerHealth::Suspect | PeerHealth::Leaving => peer.standing,
        })
    }

    /// Returns `true` if nothing suggests that the connection to a target is broken.
    pub(super) fn is_healthy(&self, now: Instant, target: Target, loads: &Loads) -> bool {
        match target {
            Target::Node(instance) => self.peer_health(instance, now) == Some(PeerHealth::Alive),
            Target::Tunnel { .. } => !loads.is_degraded(target),
        }
    }

    /// Returns the nodes to which one of this worker's links is silent.
    pub(super) const fn silent_nodes(&self) -> &BTreeSet<InstanceId> {
        &self.silent_nodes
    }

    /// Avoids the node with the ID `instance` after a link failure, with exponential backoff. The
    /// backoff resets if the link had been up for a long time.
    ///
    /// Returns whether a new backoff period starts. A failure during a backoff period does not
    /// start a new one, because the node was then only tried as a last resort.
    fn start_backoff(&mut self, instance: InstanceId, now: Instant, limits: &Limits) -> bool {
        if !self.peers.contains_key(&instance) {
            return false;
        }
        let delay = match self.backoffs.get(&instance) {
            Some(avoided) if now < avoided.until => return false,
            Some(avoided) if avoided.up_since.is_some_and(|up| up + limits.avoid_max <= now) => {
                limits.avoid_min
            }
            Some(avoided) => avoided.delay.saturating_mul(2).min(limits.avoid_max),
            None => limits.avoid_min,
        };
        self.backoffs.insert(instance, LinkBackoff { until: now + delay, delay, up_since: None });
        true
    }

    /// Returns whether a link has just failed for the first time. Packet loss can explain that, and
    /// the next links carry the last attempts of its calls.
    fn has_new_failure(&self, now: Instant, limits: &Limits) -> bool {
        self.backoffs
            .values()
            .any(|backoff| now < backoff.until && backoff.delay == limits.avoid_min)
    }

    /// Ends the backoff for the node with the ID `instance`, because a link to it is up.
    fn mark_up(&mut self, instance: InstanceId, now: Instant) {
        if let Some(avoided) = self.backoffs.get_mut(&instance) {
            (avoided.until, avoided.up_since) = (now, Some(now));
        }
    }

    /// Removes a link that can carry no more calls, if it is still listed.
    pub(super) fn mark_down(&mut self, instance: InstanceId, conn: ConnId) {
        if let Some(conns) = self.open.get_mut(&instance) {
            conns.retain(|other| *other != conn);
            if conns.is_empty() {
                self.open.remove(&instance);
            }
        }
    }

    /// Records that a node has announced on the link that it accepts no new calls.
    pub(super) fn mark_draining(&mut self, instance: InstanceId) {
        if self.peers.contains_key(&instance) {
            self.draining_nodes.insert(instance);
        }
    }

    /// Returns the name of another node, if it is a known peer.
    pub(super) fn node_name(&self, instance: InstanceId) -> Option<String> {
        self.peers.get(&instance).map(|peer| peer.id.clone())
    }

    /// Returns the links to the node with the ID `instance`, oldest first.
    fn links_to(&self, instance: InstanceId) -> &[ConnId] {
        self.open.get(&instance).map_or(&[], Vec::as_slice)
    }
}

impl Worker {
    /// Applies a new peer list from the control plane, and closes links to nodes that are no longer
    /// in it.
    pub(super) fn update_peers(&mut self, peers: Arc<Peers>) {
        self.links.backoffs.retain(|instance, _| peers.contains_key(instance));
        self.links.logged_outages.retain(|instance| peers.contains_key(instance));
        self.links.draining_nodes.retain(|instance| peers.contains_key(instance));
        self.links.silent_nodes.retain(|instance| peers.contains_key(instance));
        let open = self.links.open.iter();
        let gone = open.filter(|(instance, _)| !peers.contains_key(*instance));
        let gone: Vec<ConnId> = gone.flat_map(|(_, conns)| conns).copied().collect();
        let before = self.links.node_count();
        if self.links.peers.keys().any(|instance| !peers.contains_key(instance)) {
            // A spliced shortcut cannot outlive the node that relays it.
            self.disconnect_if(|it| it.spliced_by().is_some_and(|by| !peers.contains_key(&by)));
        }
        self.links.peers = peers;
        if self.links.node_count() != before {
            let tunnels: Vec<ConnId> = self.serving_tunnels.values().copied().collect();
            for conn in tunnels {
                self.send_node_count(conn);
            }
        }
        for conn in gone {
            let now = self.clock.now();
            self.with_link(conn, |link| link.close(now, Reason::Closed));
        }
    }

    /// Sends an agent the number of nodes that it can connect to.
    pub(super) fn send_node_count(&mut self, conn: ConnId) {
        let nodes = self.links.node_count();
        self.with_agent(conn, |agent, now| agent.send_control_frame(now, rpc::Input::Nodes(nodes)));
    }

    /// Avoids a node whose link has failed or gone silent on some worker. If this worker has links
    /// to the node that are up, it tests those instead.
    pub(super) fn avoid_node(&mut self, instance: InstanceId) {
        let linked = self.links.links_to(instance).iter().any(|conn| self.is_link_up(*conn));
        let now = self.clock.now();
        if !linked {
            self.links.start_backoff(instance, now, &self.config.limits);
        }
        for conn in self.links.links_to(instance).to_vec() {
            self.with_link(conn, |link| link.probe_urgently(now));
        }
    }

    /// Reports that the first link to a node has gone silent, or that the last one has recovered.
    pub(super) fn on_link_silence_changed(&mut self, node: InstanceId) {
        if let Some(is_silent) = self.update_silence(node) {
            self.send_to_control_plane(ToControlPlane::LinkSilence { node, is_silent });
        }
    }

    /// Records whether a link to `node` is silent, and returns that fact if it is new.
    fn update_silence(&mut self, node: InstanceId) -> Option<bool> {
        let mut links = self.links.links_to(node).iter().filter_map(|conn| self.link(*conn));
        let is_silent = links.any(OutboundLink::is_silent);
        let nodes = &mut self.links.silent_nodes;
        let has_changed = if is_silent { nodes.insert(node) } else { nodes.remove(&node) };
        has_changed.then_some(is_silent)
    }

    /// Sends a caller's stream event to another node, dialing a link if a new call needs one.
    pub(super) fn send_over_link(
        &mut self,
        instance: InstanceId,
        call: CallId,
        event: StreamEvent,
    ) {
        let begins = matches!(event, StreamEvent::Request { .. });
        let link = if begins {
            self.link_with_capacity(instance)
        } else {
            self.link_for_call(instance, call)
        };
        match link {
            Some(conn) => {
                let now = self.clock.now();
                self.with_link(conn, |link| link.on_caller_event(now, call, event));
            }
            None if begins => {
                let reset = Reset { reason: Reason::UpstreamLost, started: false };
                self.send_to_caller(call, StreamEvent::Reset(reset));
            }
            // Drop the event: the link that carried this call has closed, and a reset is already on
            // its way to the caller.
            None => {}
        }
    }

    /// Returns the oldest link to a node that is not full, or dials a new link. Preferring old
    /// links lets the extra ones become idle and close. A silent link is the last choice.
    fn link_with_capacity(&mut self, instance: InstanceId) -> Option<ConnId> {
        let has_capacity = |conn: &ConnId| self.link(*conn).is_some_and(|link| !link.is_full());
        let is_responsive = |conn: &ConnId| self.link(*conn).is_some_and(|link| !link.is_silent());
        let mut links = self.links.links_to(instance).iter().copied().filter(has_capacity);
        let found = if self.links.silent_nodes.contains(&instance) {
            links.clone().find(is_responsive).or_else(|| links.next())
        } else {
            links.next()
        };
        found.or_else(|| self.dial_link(instance))
    }

    /// Returns the link for the later events of a call. The newest link is not searched, because a
    /// link ignores the events of unknown calls, and there is usually only one link.
    fn link_for_call(&mut self, instance: InstanceId, call: CallId) -> Option<ConnId> {
        let (newest, older) = self.links.links_to(instance).split_last()?;
        let carries = |conn: &&ConnId| {
            let kind = self.conns.get_mut(**conn).map(|entry| &mut entry.kind);
            if let Some(Kind::Outbound(link)) = kind { link.has_call(call) } else { false }
        };
        Some(*older.iter().find(carries).unwrap_or(newest))
    }

    fn dial_link(&mut self, instance: InstanceId) -> Option<ConnId> {
        let (now, (conn, to, seed)) = (self.clock.now(), self.dial_peer(instance)?);
        let config = Arc::clone(&self.config);
        let mut link =
            OutboundLink::new(now, instance, to, seed, config, Arc::clone(&self.snapshot));
        link.enforces_objects = self.shares_objects;
        if self.links.has_new_failure(now, &self.config.limits) {
            link.mark_retry();
        }
        if let Some(full) =
            self.links.links_to(instance).first().and_then(|first| self.link(*first))
        {
            link.mark_overflow(full);
        }
        self.conns.insert(conn, Entry::new(Kind::Outbound(Box::new(link))));
        self.links.open.entry(instance).or_default().push(conn);
        Some(conn)
    }

    /// Dials another node if it is a known peer. Returns the connection ID, the address and an RNG
    /// seed for the connection.
    pub(super) fn dial_peer(&mut self, instance: InstanceId) -> Option<(ConnId, SocketAddr, Seed)> {
        let to = self.links.peers.get(&instance)?.addr;
        let conn = self.outbound_ids.issue();
        self.counters.ports.link.accepted += 1;
        self.counters.ports.link.open += 1;
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Cluster });
        Some((conn, to, self.seed.fork_at("link", conn.number())))
    }

    pub(super) fn on_link_up(&mut self, instance: InstanceId) {
        self.links.mark_up(instance, self.clock.now());
        self.counters.links.opened += 1;
        let again = self.links.logged_outages.remove(&instance);
        if let Some(node) = self.links.node_name(instance) {
            self.actions.push_back(Action::Note(LogEvent::LinkUp { node, again }));
        }
    }

    pub(super) fn on_link_down(
        &mut self,
        instance: InstanceId,
        conn: ConnId,
        why: Option<DisconnectReason>,
    ) {
        self.links.mark_down(instance, conn);
        self.update_silence(instance);
        let broken = why.is_some();
        self.counters.links.lost += u64::from(broken);
        let now = self.clock.now();
        let is_new = broken && self.links.start_backoff(instance, now, &self.config.limits);
        if is_new {
            self.send_to_control_plane(ToControlPlane::LinkLost(instance));
        }
        let Some(node) = self.links.node_name(instance) else { return };
        // Log an outage once, not for every retry or on every worker.
        let logged = broken && (!self.links.logged_outages.insert(instance) || !is_new);
        if !logged {
            self.actions.push_back(Action::Note(LogEvent::LinkDown { node, why }));
        }
    }

    /// Returns the state of each link, and of each avoided node that has no link.
    pub(super) fn link_states(&self) -> Vec<(InstanceId, LinkState)> {
        let now = self.clock.now();
        let open = self.links.open.iter().flat_map(|(instance, conns)| {
            let state =
                |conn| if self.is_link_up(conn) { LinkState::Up } else { LinkState::Dialing };
            conns.iter().map(move |conn| (*instance, state(*conn)))
        });
        let avoided = self.links.backoffs.iter().filter(|(_, avoided)| now < avoided.until);
        let avoided = avoided.filter(|(instance, _)| !self.links.open.contains_key(*instance));
        open.chain(avoided.map(|(instance, _)| (*instance, LinkState::Avoided))).collect()
    }

    /// Returns the round-trip time to another node. Gossip measures none where UDP is blocked, so a
    /// link's measurement is the fallback. Without either, the node counts as near.
    pub(super) fn node_distance(&self, instance: InstanceId) -> Duration {
        let by_link = || self.link(*self.links.links_to(instance).first()?)?.min_rtt();
        self.links.distances.get(&instance).copied().or_else(by_link).unwrap_or_default()
    }

    /// Returns whether the link `conn` can carry calls now.
    fn is_link_up(&self, conn: ConnId) -> bool {
        self.link(conn).is_some_and(OutboundLink::is_up)
    }

    fn link(&self, conn: ConnId) -> Option<&OutboundLink> {
        let Kind::Outbound(link) = &self.conns.get(conn)?.kind else { return None };
        Some(link)
    }

    /// Applies a function to an outbound link, and schedules the link for polling.
    fn with_link(&mut self, conn: ConnId, act: impl FnOnce(&mut OutboundLink)) {
        if let Some(Kind::Outbound(link)) = self.conns.get_mut(conn).map(|entry| &mut entry.kind) {
            act(link);
            self.conns.mark_dirty(conn);
        }
    }
}

/// The largest node count sent to agents. An agent cannot use more nodes than it has tunnels per
/// endpoint.
const NODE_COUNT_MAX: usize = crate::protocols::tunnel::PER_LISTENER_MAX;
