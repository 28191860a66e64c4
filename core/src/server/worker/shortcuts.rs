//! Shortcuts, as a worker offers them, splices them and makes up for their loss (`spec/shortcuts.md`).

use super::Worker;
use crate::head::Fields;
use crate::host::{Action, Address, Event};
use crate::http1::server::Request;
use crate::id::{Boot, ConnId};
use crate::routing::{EXACT_WEIGHT_MAX, EndpointId, Failure, PeerHealth, Peers, Place, Tried};
use crate::server::connection::{Admitted, Connection as _, Entry, Kind, Role};
use crate::server::letter::{Letter, PendingCall};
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

/// How many calls have come by a link for a tunnel in this period. The frequent pairs are found in bounded
/// memory (Misra and Gries, 1982).
#[derive(Debug, Default)]
pub(super) struct RelayCounts {
    calls: BTreeMap<(ConnId, Place), u32>,
    until: Option<Instant>,
}

impl RelayCounts {
    /// Counts one more. Says whether they have just become `many`.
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
    /// A call that came by this link goes to this tunnel.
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

    /// How many tunnels this node holds for an endpoint.
    fn tunnels_of(&self, endpoint: &EndpointId) -> usize {
        self.routes.get(endpoint).iter().filter(|one| !one.place.is_remote()).count()
    }

    /// Tells the agent of a tunnel whether it should have a shortcut to this node.
    pub(super) fn offer_shortcut(&mut self, tunnel: Place, first: Boot, wanted: bool) {
        let Place::Tunnel { worker, conn } = tunnel else { return };
        if worker != self.id {
            let letter = Letter::OfferShortcut { tunnel, first, wanted };
            self.actions.push_back(Action::Letter { to: Address::Worker(worker), letter });
        } else if let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|one| &mut one.kind) {
            agent.offer_shortcut(self.clock.now(), first, wanted);
            self.touch(conn);
        }
    }

    /// An agent that was let in wants a shortcut to run through this node.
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

    /// One half of a splice says something to this one.
    pub(super) fn pass(&mut self, to: ConnId, passed: Passed) {
        if let Some(Kind::Splice(half)) = self.conns.get_mut(to).map(|entry| &mut entry.kind) {
            half.passed(self.clock.now(), passed);
            self.touch(to);
        }
    }

    /// Has the agent leave this connection, if it is spliced: on that nothing can be said to it.
    pub(super) fn expire_splice(&mut self, conn: ConnId) {
        let Some((first, endpoint)) = self.splices.get(&conn).cloned() else { return };
        for upstream in Arc::clone(&self.routes).get(&endpoint) {
            self.offer_shortcut(upstream.place, first, false);
        }
    }

    /// What has come as another node is the splice of an agent.
    pub(super) fn accept_splice(&mut self, conn: ConnId, request: &Request) {
        if let Some(entry) = self.conns.get_mut(conn)
            && let Kind::Inbound(link) = &mut entry.kind
            && let Some(agent) = link.switch_to_agent(request)
        {
            entry.kind = Kind::Agent(Box::new(agent));
            self.count(conn);
            self.recount(Role::Peer);
            self.tell_step(conn);
        }
    }

    /// A call was lost on a shortcut, and so may its holder be. Notes in the call what to make of that node,
    /// and says whether it goes on now. If not, it waits for news.
    pub(super) fn reroute_lost(&self, holder: Boot, call: &mut PendingCall, waited: bool) -> bool {
        let is_well = |place| match place {
            Place::Node(boot) => {
                self.links.standing(boot, self.clock.now()) == Some(PeerHealth::Alive)
            }
            Place::Tunnel { .. } => !self.loads.is_doubtful(place),
        };
        let place = Place::Node(holder);
        let mut others = self.routes.get(&call.endpoint).iter().filter(|one| one.place != place);
        let better = others.clone().any(|one| is_well(one.place));
        if waited {
            let last = Tried { place, failure: Failure::Unreached };
            call.tried = (better || !is_well(place)).then_some(last);
        } else if others.next().is_some() {
            // By that it waits although others are known.
            call.tried = Some(Tried { place, failure: Failure::Stale });
        }
        waited || better
    }

    /// Closes the shortcuts that run through nodes which are no longer known.
    pub(super) fn close_orphaned_shortcuts(&mut self, peers: &Peers) {
        self.disconnect_if(|agent| agent.spliced_by().is_some_and(|by| !peers.contains_key(&by)));
    }
}

/// The agents' connections that a worker has spliced: to which node, and for which endpoint.
pub(super) type Splices = BTreeMap<ConnId, (Boot, EndpointId)>;

const PERIOD: Duration = Duration::from_secs(10);
const PAIRS_MAX: usize = 1_024;
const SPLICES_MAX: usize = 256;
const ENDPOINT_SPLICES_MAX: usize = 32;
