//! Leads a returning UDP client to the replica that has its session (`spec/udp.md`, "Sessions").
//!
//! Routes name nodes and tunnels but not agents, and a restart changes both. The router therefore
//! asks each tunnel in turn. That costs round trips, so it does so only for a client that may have
//! a session.

use super::usability::Signals;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_usize;
use crate::node::message::PendingCall;
use crate::protocols::udp::{IDLE_TIMEOUT, SessionSearch};
use crate::routing::{FailedAttempt, Target, Upstream};

/// The next step in the search for a client's session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Search {
    /// The client has no session to look for.
    Unnecessary,
    /// Ask this target. `None` means that the tunnel for which another node has asked is unusable.
    Ask(Option<Target>),
    /// No agent has the session.
    Exhausted,
}

/// The clients whose sessions may outlive their flows.
#[derive(Debug)]
pub(super) struct ReturningClients {
    /// Until this time, any client may have a session from the node's previous run.
    unknown_until: Instant,
    flows: BTreeMap<ConnId, Flow>,
    /// The clients whose flows have ended, and when their sessions expire.
    absent: BTreeMap<Addresses, Instant>,
    /// The entries of `absent` in the order of their expiry, including those that were replaced.
    expiries: VecDeque<(Instant, Addresses)>,
}

/// The address of a client, and the address that it has called.
pub(super) type Addresses = (SocketAddr, Option<SocketAddr>);

#[derive(Debug)]
struct Flow {
    addresses: Addresses,
    /// Whether the search for the client's session has yet to start.
    must_search: bool,
}

impl ReturningClients {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            unknown_until: now + RETURN_AFTER_RESTART,
            flows: BTreeMap::new(),
            absent: BTreeMap::new(),
            expiries: VecDeque::new(),
        }
    }

    pub(super) fn on_flow_opened(&mut self, now: Instant, conn: ConnId, addresses: Addresses) {
        self.expire(now);
        let must_search = now < self.unknown_until || self.absent.contains_key(&addresses);
        self.flows.insert(conn, Flow { addresses, must_search });
    }

    /// Remembers the client of a flow, unless the flow was a single query or has a forged source.
    pub(super) fn on_flow_closed(&mut self, now: Instant, conn: ConnId, was_assured: bool) {
        if let Some(Flow { addresses, .. }) = self.flows.remove(&conn)
            && (was_assured || self.absent.contains_key(&addresses))
        {
            self.remember(now, addresses);
        }
    }

    /// Remembers the client of a flow that is about to end although its session is known to exist.
    pub(super) fn expect_return(&mut self, now: Instant, conn: ConnId) {
        if let Some(flow) = self.flows.get(&conn) {
            self.remember(now, flow.addresses);
        }
    }

    /// Returns the next tunnel that may have the session of a flow's client, and names that tunnel
    /// in the call's headers. `asked` holds the attempts so far.
    #[cold]
    pub(super) fn search(
        &mut self,
        pending: &mut PendingCall,
        asked: &[FailedAttempt],
        upstreams: &[Upstream],
        signals: &Signals<'_>,
    ) -> Search {
        let search = SessionSearch::from_request(&pending.head);
        if signals.is_forwarded {
            let Some(SessionSearch { tunnel_index }) = search else { return Search::Unnecessary };
            let mut tunnels = upstreams.iter().filter(|upstream| !upstream.place.is_remote());
            let tunnel = tunnels.nth(tunnel_index).filter(|_| pending.tried.is_none());
            let tunnel = tunnel.filter(|tunnel| signals.usability(**tunnel).reaches_service());
            return Search::Ask(tunnel.map(|upstream| upstream.place));
        }
        let has_choice =
            upstreams.len() > 1 || upstreams.iter().any(|upstream| upstream.weight > 1);
        if search.is_none() && !(has_choice && self.start_search(pending.call.conn)) {
            return Search::Unnecessary;
        }
        SessionSearch::remove_header(&mut pending.head.fields);
        let Some((target, search)) = next_tunnel(asked, upstreams, signals) else {
            return Search::Exhausted;
        };
        search.write_header(&mut pending.head.fields);
        Search::Ask(Some(target))
    }

    /// Returns `true` once for a flow whose client may have a session.
    fn start_search(&mut self, conn: ConnId) -> bool {
        self.flows.get_mut(&conn).is_some_and(|flow| core::mem::take(&mut flow.must_search))
    }

    fn remember(&mut self, now: Instant, addresses: Addresses) {
        self.absent.insert(addresses, now + IDLE_TIMEOUT);
        self.expiries.push_back((now + IDLE_TIMEOUT, addresses));
        self.expire(now);
    }

    fn expire(&mut self, now: Instant) {
        while let Some(&(at, addresses)) = self.expiries.front()
            && (at <= now || self.expiries.len() > ABSENT_MAX)
        {
            self.expiries.pop_front();
            if self.absent.get(&addresses) == Some(&at) {
                self.absent.remove(&addresses);
            }
        }
    }
}

/// Returns the next usable tunnel that a search has not `asked` yet.
pub(super) fn next_tunnel(
    asked: &[FailedAttempt],
    upstreams: &[Upstream],
    signals: &Signals<'_>,
) -> Option<(Target, SessionSearch)> {
    let is_healthy = |upstream: &&Upstream| signals.usability(**upstream).reaches_service();
    // Until an agent has moved, its only tunnel can be on a node that is shutting down.
    let is_leaving = |upstream: &&Upstream| signals.serves_while_leaving(**upstream);
    let mut candidates =
        upstreams.iter().filter(is_healthy).chain(upstreams.iter().filter(is_leaving));
    let next = candidates.find_map(|upstream| {
        let tunnel_index = asked.iter().filter(|tried| tried.place == upstream.place).count();
        let has_more = tunnel_index < to_usize(upstream.weight.into());
        has_more.then_some((upstream.place, SessionSearch { tunnel_index }))
    });
    next.filter(|_| asked.len() < ATTEMPTS_MAX)
}

/// How long after its start a worker expects the clients of the node's previous run: the time to
/// join the cluster, and a keep-alive interval.
const RETURN_AFTER_RESTART: Duration = Duration::from_secs(45);
/// The number of ended flows that a worker remembers, which exceeds the size of its table.
const ABSENT_MAX: usize = 16_384;
/// The number of tunnels that one search asks at most.
const ATTEMPTS_MAX: usize = 16;
