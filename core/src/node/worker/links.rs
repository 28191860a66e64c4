//! A worker's outbound links: the first call for another node dials one, and a call that finds all
//! links to its node full dials another. No endpoint can therefore use up the streams to a node.

use super::connections::{Connections, Kind};
use super::io::Io;
use crate::basics::id::{ConnId, ConnIds, InstanceId, Side};
use crate::basics::prelude::*;
use crate::interface::host::{Action, Transport};
use crate::interface::log_event::{DisconnectReason, LogEvent};
use crate::node::connections::connection::Connection as _;
use crate::node::connections::tunnel::outbound::OutboundLink;
use crate::node::message::CallId;
use crate::node::model::counters::LinkState;
use crate::routing::Peers;

/// The connections that a worker has dialed to other nodes.
#[derive(Debug)]
pub(super) struct Links {
    /// The IDs of the dialed connections.
    ids: ConnIds,
    /// The links to each node that are up or still opening, oldest first. No list is empty.
    open: BTreeMap<InstanceId, Vec<ConnId>>,
    /// Nodes whose outage has been logged, by this worker or by the worker that noticed it first.
    logged_outages: BTreeSet<InstanceId>,
}

impl Links {
    pub(super) fn new() -> Self {
        Self {
            ids: ConnIds::new(Side::Dialed),
            open: BTreeMap::new(),
            logged_outages: BTreeSet::new(),
        }
    }

    /// Asks the driver for a connection to another node.
    pub(super) fn dial(&mut self, io: &mut Io, to: SocketAddr) -> ConnId {
        let conn = self.ids.issue();
        io.actions.push_back(Action::Dial { conn, to, wire: Transport::Cluster });
        conn
    }

    /// Frees the ID of a dialed connection that has closed.
    pub(super) fn release(&mut self, conn: ConnId) {
        self.ids.release(conn);
    }

    /// Lists a new link to a node.
    pub(super) fn add(&mut self, node: InstanceId, conn: ConnId) {
        self.open.entry(node).or_default().push(conn);
    }

    /// Removes a link that can carry no more calls, if it is still listed.
    pub(super) fn remove(&mut self, node: InstanceId, conn: ConnId) {
        if let Some(conns) = self.open.get_mut(&node) {
            conns.retain(|other| *other != conn);
            if conns.is_empty() {
                self.open.remove(&node);
            }
        }
    }

    /// Forgets the outages of the nodes that are not in `peers`, and returns the links to them.
    pub(super) fn on_new_peers(&mut self, peers: &Peers) -> Vec<ConnId> {
        self.logged_outages.retain(|node| peers.contains_key(node));
        let gone = self.open.iter().filter(|(node, _)| !peers.contains_key(*node));
        gone.flat_map(|(_, conns)| conns).copied().collect()
    }

    /// Returns the log event for a link that has come up.
    pub(super) fn log_up(&mut self, node: InstanceId, peers: &Peers) -> Option<LogEvent> {
        let again = self.logged_outages.remove(&node);
        Some(LogEvent::LinkUp { node: peers.get(&node)?.id.clone(), again })
    }

    /// Returns the log event for a link that is down. An outage is logged once, and only by the
    /// worker for which it `starts_backoff`.
    pub(super) fn log_down(
        &mut self,
        node: InstanceId,
        peers: &Peers,
        why: Option<DisconnectReason>,
        starts_backoff: bool,
    ) -> Option<LogEvent> {
        let name = peers.get(&node)?.id.clone();
        let is_logged = why.is_some() && (!self.logged_outages.insert(node) || !starts_backoff);
        (!is_logged).then_some(LogEvent::LinkDown { node: name, why })
    }

    /// Returns the links to a node, oldest first.
    pub(super) fn to(&self, node: InstanceId) -> &[ConnId] {
        self.open.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Returns the oldest link to a node that is not full. Preferring old links lets the extra ones
    /// become idle and close. A silent link is the last choice.
    pub(super) fn with_capacity(
        &self,
        conns: &Connections,
        node: InstanceId,
        is_any_silent: bool,
    ) -> Option<ConnId> {
        let has_capacity = |conn: &ConnId| conns.link(*conn).is_some_and(|link| !link.is_full());
        let is_responsive = |conn: &ConnId| conns.link(*conn).is_some_and(|link| !link.is_silent());
        let mut links = self.to(node).iter().copied().filter(has_capacity);
        if is_any_silent {
            links.clone().find(is_responsive).or_else(|| links.next())
        } else {
            links.next()
        }
    }

    /// Returns the link for the later events of a call. The newest link is not searched, because a
    /// link ignores the events of unknown calls, and there is usually only one link.
    pub(super) fn for_call(
        &self,
        conns: &mut Connections,
        node: InstanceId,
        call: CallId,
    ) -> Option<ConnId> {
        let (newest, older) = self.to(node).split_last()?;
        let carries = |conn: &&ConnId| {
            let Some(Kind::Outbound(link)) = conns.kind_mut(**conn) else { return false };
            link.has_call(call)
        };
        Some(*older.iter().find(carries).unwrap_or(newest))
    }

    /// Returns the oldest link to a node.
    pub(super) fn oldest<'a>(
        &self,
        conns: &'a Connections,
        node: InstanceId,
    ) -> Option<&'a OutboundLink> {
        conns.link(*self.to(node).first()?)
    }

    /// Returns the round-trip time that the oldest link to a node has measured.
    pub(super) fn min_rtt(&self, conns: &Connections, node: InstanceId) -> Option<Duration> {
        self.oldest(conns, node)?.min_rtt()
    }

    /// Returns whether any link to a node matches a predicate.
    pub(super) fn any(
        &self,
        conns: &Connections,
        node: InstanceId,
        is_match: impl Fn(&OutboundLink) -> bool,
    ) -> bool {
        self.to(node).iter().filter_map(|conn| conns.link(*conn)).any(is_match)
    }

    /// Returns the state of each link, and of each `avoided` node that has no link.
    pub(super) fn states(
        &self,
        conns: &Connections,
        avoided: impl Iterator<Item = InstanceId>,
    ) -> Vec<(InstanceId, LinkState)> {
        let state = |conn| {
            let is_up = conns.link(conn).is_some_and(OutboundLink::is_up);
            if is_up { LinkState::Up } else { LinkState::Dialing }
        };
        let open = self
            .open
            .iter()
            .flat_map(|(node, links)| links.iter().map(|conn| (*node, state(*conn))));
        let avoided = avoided.filter(|node| !self.open.contains_key(node));
        open.chain(avoided.map(|node| (node, LinkState::Avoided))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::host::Fault;
    use crate::node::worker::test_kit::{conns, peers};

    #[test]
    fn outage_is_logged_once_and_so_is_its_end() {
        let mut links = Links::new();
        let peers = peers([1]);
        let node = InstanceId(1);
        let why = Some(DisconnectReason::Fault(Fault::Reset));
        assert!(links.log_down(node, &peers, why, true).is_some());
        assert!(links.log_down(node, &peers, why, true).is_none());
        assert!(matches!(links.log_up(node, &peers), Some(LogEvent::LinkUp { again: true, .. })));
        assert!(matches!(links.log_up(node, &peers), Some(LogEvent::LinkUp { again: false, .. })));
    }

    #[test]
    fn only_the_links_to_removed_nodes_must_close() {
        let mut links = Links::new();
        let [kept, first, second] = conns();
        links.add(InstanceId(1), kept);
        links.add(InstanceId(2), first);
        links.add(InstanceId(2), second);
        links.remove(InstanceId(2), first);
        assert_eq!(links.on_new_peers(&peers([1])), [second]);
    }
}
