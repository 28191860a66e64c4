//! A worker's handling of shortcuts, which are extra tunnels from an agent to an entry node
//! (`spec/shortcuts.md`). The worker offers shortcuts to agents, relays them to other nodes, and
//! fails over when one is lost.

use super::Worker;
use crate::head::Fields;
use crate::host::Event;
use crate::http1::server::Request;
use crate::id::{Boot, ConnId};
use crate::routing::{EXACT_WEIGHT_MAX, EndpointId, Failure, PeerHealth, Peers, Place, Tried};
use crate::server::connection::{Admitted, Connection as _, Entry, Kind, Role};
use crate::server::message::{PendingCall, ToWorker};
use crate::server::tunnel::splice::{Passed, SpliceHalf};
use crate::time::Instant;
use crate::tunnel::ClientHandshake;
use crate::tunnel::shortcut::AGENT_ADDRESS;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use core::time::Duration;

/// Counts how many calls each inbound link has forwarded to each tunnel in the current period, to
/// decide which agents are offered a shortcut. The Misra-Gries algorithm (1982) finds the frequent
/// (link, tunnel) pairs in bounded memory.
#[derive(Debug, Default)]
pub(super) struct RelayCounts {
    calls: BTreeMap<(ConnId, Place), u32>,
    until: Option<Instant>,
}

impl RelayCounts {
    /// Counts one forwarded call for a (link, tunnel) pair. Returns whether the count has just
    /// reached the threshold `many`.
    fn count(&mut self, now: Instant, pair: (ConnId, Place), many: u32) -> bool {
        if self.until.is_none_or(|until| until <= now) {
            *self = Self { calls: BTreeMap::new(), until: Some(now + PERIOD) };
        }
        let calls = self.calls.entry(pair).or_default();
        *calls = calls.saturating_add(1);
        let reached = *calls == many;
        if self.calls.len() > PAIRS_MAX {
            self.calls.retain(|_, calls| {
                *calls -= 1;
                *calls > 0
            });
        }
        reached
    }
}

impl Worker {
    /// Counts a call that another node forwarded over `link` to `tunnel`. Once there are enough
    /// such calls, offers the agent a shortcut (a direct tunnel to that node).
    pub(super) fn count_relayed(&mut self, link: ConnId, endpoint: &EndpointId, tunnel: Place) {
        let (now, many) = (self.clock.now(), self.settings.shortcut_requests);
        if let Some(Kind::Inbound(inbound)) = self.conns.get(link).map(|entry| &entry.kind)
            && let Some(first) = inbound.takes_shortcuts()
            && self.relay_counts.count(now, (link, tunnel), many)
            && self.tunnels_of(endpoint) <= EXACT_WEIGHT_MAX
        {
            self.offer_shortcut(tunnel, first, true);
        }
    }

    /// Returns the number of tunnels that this node holds for `endpoint`.
    fn tunnels_of(&self, endpoint: &EndpointId) -> usize {
        self.routes.get(endpoint).iter().filter(|one| !one.place.is_remote()).count()
    }

    /// Offers the agent of `tunnel` a shortcut (a direct tunnel) to the entry node `first`, or
    /// withdraws the offer.
    pub(super) fn offer_shortcut(&mut self, tunnel: Place, first: Boot, wanted: bool) {
        let Place::Tunnel { worker, conn } = tunnel else { return };
        if worker != self.id {
            let message = ToWorker::OfferShortcut { tunnel, first, wanted };
            self.actions.push_back(message.send(worker));
        } else if let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|one| &mut one.kind) {
            agent.offer_shortcut(self.clock.now(), first, wanted);
            self.touch(conn);
        }
    }

    /// Starts relaying an agent's connection byte for byte to the entry node that it requested (a
    /// spliced shortcut). Closes the connection if that is not possible.
    pub(super) fn splice(&mut self, conn: ConnId, admitted: Admitted) {
        let (now, Admitted { endpoint, answer, token, shortcut }) = (self.clock.now(), admitted);
        let its = self.splices.values().filter(|(_, other)| *other == endpoint).count();
        let room = its < ENDPOINT_SPLICES_MAX && self.splices.len() < SPLICES_MAX;
        let may = room && self.tunnels_of(&endpoint) > 0;
        let alive = |first| self.links.standing(first, now) == Some(PeerHealth::Alive);
        if let Some(shortcut) = shortcut.filter(|shortcut| may && alive(shortcut.first))
            && let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|one| &mut one.kind)
            && let Some((peer, early, outbox)) = agent.switch_to_raw(now, answer)
            && let Some((other, to, seed)) = self.dial_peer(shortcut.first)
        {
            let mut more = Fields::new();
            shortcut.push(&mut more);
            more.push(AGENT_ADDRESS.as_bytes(), peer.to_string().as_bytes());
            if let Some((token, _)) = token {
                more.push(b"Authorization", &[b"Bearer ", token.as_bytes()].concat());
            }
            let limits = || Arc::clone(&self.settings.limits);
            let (host, target) = (to.to_string(), format!("/pico/v1/listener/{endpoint}"));
            let asks = ClientHandshake::new(now, &mut seed.roll(), &host, &target, &more, limits());
            let half = SpliceHalf::to_node(now, conn, asks, limits());
            self.conns.insert(other, Entry::new(Kind::Splice(Box::new(half))));
            let mut half = SpliceHalf::of_agent(now, other, outbox, limits());
            half.event(now, Event::Received(early));
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.kind = Kind::Splice(Box::new(half));
            }
            self.splices.insert(conn, (shortcut.first, endpoint));
            self.count(other);
            self.touch(other);
        } else {
            self.remove(conn);
        }
    }

    /// Delivers a message between the two paired connections of a splice. `to` is the receiving
    /// connection.
    pub(super) fn pass(&mut self, to: ConnId, passed: Passed) {
        if let Some(Kind::Splice(half)) = self.conns.get_mut(to).map(|entry| &mut entry.kind) {
            half.passed(self.clock.now(), passed);
            self.touch(to);
        }
    }

    /// Asks an agent to close the connection `conn`, if this node relays it to another node (a
    /// spliced shortcut). This node cannot insert frames into a relayed connection, so it sends the
    /// request on the endpoint's regular tunnels.
    pub(super) fn expire_splice(&mut self, conn: ConnId) {
        let Some((first, endpoint)) = self.splices.get(&conn).cloned() else { return };
        for upstream in Arc::clone(&self.routes).get(&endpoint) {
            self.offer_shortcut(upstream.place, first, false);
        }
    }

    /// Converts a connection from another node into an agent connection, because that node relays
    /// an agent's tunnel on it (a spliced shortcut).
    pub(super) fn accept_splice(&mut self, conn: ConnId, request: &Request) {
        if let Some(entry) = self.conns.get_mut(conn)
            && let Kind::Inbound(link) = &mut entry.kind
            && let Some(agent) = link.switch_to_agent(request)
        {
            entry.kind = Kind::Agent(Box::new(agent));
            self.count(conn);
            self.recount(Role::Peer);
            self.sync_drain_step(conn);
        }
    }

    /// Prepares the retry of a call that was lost on a shortcut (a direct tunnel from the agent).
    /// `holder` is the node that the shortcut bypassed, which may be down too.
    ///
    /// Sets `call.tried` to control whether the retry may go to that node. Returns `true` to retry
    /// now, or `false` to wait for a route update.
    pub(super) fn reroute_lost(&self, holder: Boot, call: &mut PendingCall, waited: bool) -> bool {
        let is_healthy = |place| match place {
            Place::Node(boot) => {
                self.links.standing(boot, self.clock.now()) == Some(PeerHealth::Alive)
            }
            Place::Tunnel { .. } => !self.loads.is_degraded(place),
        };
        let place = Place::Node(holder);
        let mut others = self.routes.get(&call.endpoint).iter().filter(|one| one.place != place);
        let better = others.clone().any(|one| is_healthy(one.place));
        if waited {
            let last = Tried { place, failure: Failure::Unreached };
            call.tried = (better || !is_healthy(place)).then_some(last);
        } else if others.next().is_some() {
            // Record the bypassed node as no longer serving the endpoint. That makes the call wait
            // for a route update even though other upstreams are known.
            call.tried = Some(Tried { place, failure: Failure::Stale });
        }
        waited || better
    }

    /// Closes the agent tunnels (spliced shortcuts) that are relayed by a node that is no longer in
    /// the cluster.
    pub(super) fn close_orphaned_shortcuts(&mut self, peers: &Peers) {
        self.disconnect_if(|agent| agent.spliced_by().is_some_and(|by| !peers.contains_key(&by)));
    }
}

/// The agent connections that a worker relays to other nodes, each with the destination node and
/// the endpoint.
pub(super) type Splices = BTreeMap<ConnId, (Boot, EndpointId)>;

const PERIOD: Duration = Duration::from_secs(10);
const PAIRS_MAX: usize = 1_024;
const SPLICES_MAX: usize = 256;
const ENDPOINT_SPLICES_MAX: usize = 32;
