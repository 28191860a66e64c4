//! Leads a returning UDP client to the replica that has its session (`spec/udp.md`, "Sessions").
//!
//! Routes name nodes and tunnels but not agents, and a restart changes both. The worker therefore
//! asks each tunnel in turn. That costs round trips, so it does so only for a client that may have
//! a session.

use super::Worker;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_usize;
use crate::node::message::PendingCall;
use crate::protocols::rpc::StreamEvent;
use crate::protocols::udp::{IDLE_TIMEOUT, SessionSearch};
use crate::proxy::call::{Call, RoutingResult};
use crate::routing::{FailedAttempt, HEADER, LoadTag, Target, Upstream};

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
type Addresses = (SocketAddr, Option<SocketAddr>);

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
            self.absent.insert(addresses, now + IDLE_TIMEOUT);
            self.expiries.push_back((now + IDLE_TIMEOUT, addresses));
            self.expire(now);
        }
    }

    /// Returns `true` once for a flow whose client may have a session.
    fn start_search(&mut self, conn: ConnId) -> bool {
        self.flows.get_mut(&conn).is_some_and(|flow| core::mem::take(&mut flow.must_search))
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

impl Worker {
    /// Sends the call of a flow to the next tunnel that may have its client's session. Returns
    /// `false` if the call needs ordinary load balancing instead. `asked` holds the attempts so far.
    #[cold]
    pub(super) fn search_udp_session(
        &mut self,
        pending: &mut PendingCall,
        asked: &mut Vec<FailedAttempt>,
        forwarded: bool,
    ) -> bool {
        let search = SessionSearch::from_request(&pending.head);
        let upstreams = self.routes.upstreams(&pending.endpoint);
        if forwarded {
            let Some(SessionSearch { tunnel_index }) = search else { return false };
            let tunnel = upstreams.iter().filter(|it| !it.place.is_remote()).nth(tunnel_index);
            let usable = tunnel.filter(|it| pending.tried.is_none() && self.can_ask(pending, **it));
            self.ask_for_session(pending, usable.map(|it| it.place));
            return true;
        }
        let has_choice = upstreams.len() > 1 || upstreams.iter().any(|it| it.weight > 1);
        if search.is_none()
            && !(has_choice && self.returning_clients.start_search(pending.call.conn))
        {
            return false;
        }
        SessionSearch::remove_header(&mut pending.head.fields);
        let next = upstreams.iter().filter(|it| self.can_ask(pending, **it)).find_map(|upstream| {
            let tunnel_index = asked.iter().filter(|it| it.place == upstream.place).count();
            let has_more = tunnel_index < to_usize(upstream.weight.into());
            has_more.then_some((upstream.place, SessionSearch { tunnel_index }))
        });
        if let Some((target, search)) = next.filter(|_| asked.len() < ATTEMPTS_MAX) {
            search.write_header(&mut pending.head.fields);
            self.ask_for_session(pending, Some(target));
            return true;
        }
        // No agent has a session, which is no reason to avoid any of them.
        asked.clear();
        pending.tried = None;
        self.with_connection(pending.call.conn, |it, _| it.visit_calls(&mut Call::forget_refusals));
        false
    }

    /// Returns whether a response from an upstream is to be expected.
    fn can_ask(&self, pending: &PendingCall, upstream: Upstream) -> bool {
        self.links.is_healthy(self.clock.now(), upstream.place, &self.loads)
            && self.routes.availability(&pending.endpoint).available_tunnels(upstream) > 0
            && !self.is_silent(&pending.endpoint, upstream.place)
    }

    /// Sends a call to `target`, or refuses the call if there is none.
    fn ask_for_session(&mut self, pending: &PendingCall, target: Option<Target>) {
        let PendingCall { call, end, ref endpoint, .. } = *pending;
        let mut head = pending.head.clone();
        if target.is_some_and(Target::is_remote) {
            head.fields.push(HEADER.as_bytes(), endpoint.encode().as_str().as_bytes());
        }
        let found = target.map(|target| RoutingResult {
            target,
            bypassed_node: None,
            load_tag: LoadTag::new(endpoint, target, None),
            endpoint: endpoint.clone(),
            head: head.clone(),
        });
        if self.notify_routed(call, found)
            && let Some(target) = target
        {
            self.loads.begin(target);
            self.counters.count_call_to(target);
            self.send_to_callee(target, call, StreamEvent::Request { head, end });
        }
    }
}

/// How long after its start a worker expects the clients of the node's previous run: the time to
/// join the cluster, and a keep-alive interval.
const RETURN_AFTER_RESTART: Duration = Duration::from_secs(45);
/// The number of ended flows that a worker remembers, which exceeds the size of its table.
const ABSENT_MAX: usize = 16_384;
/// The number of tunnels that one search asks at most.
const ATTEMPTS_MAX: usize = 16;
