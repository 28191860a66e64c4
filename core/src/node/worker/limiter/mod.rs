//! The part of a worker that enforces limits: quotas, rate limits, the number of connections and
//! the memory budget.
//!
//! A new limit goes here. The limiter decides what must wait, be refused or give way, and the worker
//! passes that decision to the connection. Limits that span all workers are counted by the first
//! worker for clients ([`totals`]), and by the control plane for agents. The limiter therefore also
//! times out what [`waits`] for another thread.

mod eviction;
mod rates;
mod sessions;
mod spares;
#[cfg(test)]
mod tests;
mod totals;
mod waits;

pub(super) use rates::{RateCheck, RateVerdict, Request};
pub(super) use totals::Totals;
pub(super) use waits::{DECISION_TIMEOUT, Wait};

use super::connections::{Connections, QuotaState};
use super::earlier;
use super::io::Io;
use super::router::Router;
use super::shaper::Shaper;
use super::udp_flows::UdpFlows;
use crate::access::quotas::{
    Claim, LimitExceeded, Quota, QuotaRequest, RateKey, RateReceipt, Rates, Verdict,
};
use crate::basics::id::ConnId;
use crate::basics::memory::{BufferOwner, Ledger};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::basics::varint::to_u64;
use crate::interface::host::Port;
use crate::node::connections::admit::{self, OVERFLOW_CONNECTIONS};
use crate::node::connections::tunnel::agent::TunnelProfile;
use crate::node::message::{CallId, ClientUsage, ToControlPlane};
use crate::routing::{EndpointId, RouteKey};
use eviction::{EvictionCandidates, EvictionOrder};
use rates::DeferredRequests;
use sessions::IdleSessions;
use spares::Spares;

/// The state of these limits in one worker.
#[derive(Debug)]
pub(super) struct Limiter {
    rates: Rates,
    deferred: DeferredRequests,
    /// The waits in progress, each with its deadline.
    waits: TimerQueue<Wait>,
    spares: Spares,
    eviction_candidates: EvictionCandidates,
    sessions: IdleSessions,
    /// The clients that were accepted beyond the connection limit, until their first call.
    provisional: BTreeSet<ConnId>,
    /// The agents that connected near the connection limit, until their tunnels serve.
    handshakes: BTreeSet<ConnId>,
    /// The data that the connections hold, for the memory budget.
    ledger: Ledger<ConnId>,
}

/// The parts of a worker that determine what can give way at the connection limit.
pub(super) struct Occupancy<'a> {
    pub(super) io: &'a Io,
    pub(super) conns: &'a Connections,
    pub(super) router: &'a Router,
}

/// What makes room for a new connection at the connection limit.
#[derive(Debug)]
pub(super) enum Eviction {
    Spare(ConnId),
    /// Ask the agents of these tunnels to move, which makes room only for later connections.
    Move(Vec<ConnId>),
    Flow(ConnId),
    Connection(ConnId),
}

/// What has waited for the answer to a reservation of quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reservation {
    /// A tunnel, which receives the answer as a decision.
    Tunnel,
    /// A new connection, which starts now, if only to be refused.
    Connection,
    /// A new connection from an address that is so far over its quota that a response would cost too
    /// much.
    Flood,
}

impl Limiter {
    pub(super) fn new(io: &Io) -> Self {
        Self {
            rates: Rates::default(),
            deferred: DeferredRequests::default(),
            waits: TimerQueue::new(),
            spares: Spares::default(),
            eviction_candidates: EvictionCandidates::default(),
            sessions: IdleSessions::default(),
            provisional: BTreeSet::new(),
            handshakes: BTreeSet::new(),
            ledger: Ledger::new(io.now(), &io.config.memory),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earlier(self.waits.deadline(), self.ledger.deadline())
    }
}

/// Quotas, and other answers of other threads.
impl Limiter {
    /// Starts to check a new connection against the quota of its address, if one applies. The
    /// connection is not read until the answer arrives. Returns the report for [`Totals`], if any.
    pub(super) fn reserve_connection(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        state: &mut QuotaState,
        port: Port,
        peer: IpAddr,
    ) -> Option<ClientUsage> {
        let claim = io.config.proxies(&io.snapshot.proxies).connection_claim(port, peer)?;
        state.is_pending = true;
        if claim.quota == Quota::ClientConnections {
            state.counts_as_client = true;
            self.begin_wait(io.now(), Wait::Quota(conn));
            return Some(ClientUsage::Connected(conn, claim));
        }
        state.counts_as_agent = true;
        self.request_reservation(io, conn, vec![claim], None, None);
        None
    }

    /// Asks the control plane to reserve quota for a new tunnel for `route`.
    pub(super) fn reserve_tunnel(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        state: &mut QuotaState,
        route: RouteKey,
        claims: Vec<Claim>,
        plain_name_user: Option<Arc<str>>,
    ) {
        state.counts_as_agent = true;
        self.request_reservation(io, conn, claims, Some(route), plain_name_user);
    }

    /// Handles the answer to a reservation.
    pub(super) fn on_reservation(
        &mut self,
        conn: ConnId,
        state: &mut QuotaState,
        result: &Result<(), LimitExceeded>,
    ) -> Reservation {
        self.finish_wait(Wait::Quota(conn));
        if !core::mem::take(&mut state.is_pending) {
            return Reservation::Tunnel;
        }
        if let Err(LimitExceeded::Node { excess, .. }) = result
            && usize::try_from(*excess).is_ok_and(|excess| excess > OVERFLOW_CONNECTIONS)
        {
            return Reservation::Flood;
        }
        Reservation::Connection
    }

    /// Releases the quota that a connection had reserved. Returns the report for [`Totals`], if any.
    pub(super) fn release_quota(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        state: QuotaState,
    ) -> Option<ClientUsage> {
        if state == QuotaState::default() {
            return None;
        }
        self.finish_wait(Wait::Quota(conn));
        if state.counts_as_agent {
            let request = QuotaRequest::Release { worker: io.id, conn };
            io.send_to_control_plane(ToControlPlane::Quota(request));
        }
        state.counts_as_client.then_some(ClientUsage::Disconnected(conn))
    }

    fn request_reservation(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        claims: Vec<Claim>,
        route: Option<RouteKey>,
        plain_name_user: Option<Arc<str>>,
    ) {
        self.begin_wait(io.now(), Wait::Quota(conn));
        let request = QuotaRequest::Reserve { worker: io.id, conn, route, claims, plain_name_user };
        io.send_to_control_plane(ToControlPlane::Quota(request));
    }

    /// Starts the timeout of a wait for another thread.
    pub(super) fn begin_wait(&mut self, now: Instant, wait: Wait) {
        self.waits.schedule(wait, Some(now + wait.timeout()));
    }

    /// Ends a wait. Returns `false` if it has already timed out, so that the answer is too late.
    pub(super) fn finish_wait(&mut self, wait: Wait) -> bool {
        let before = self.waits.len();
        self.waits.forget(wait);
        self.waits.len() < before
    }

    /// Removes and returns a wait that has timed out.
    pub(super) fn expire_wait(&mut self, now: Instant) -> Option<Wait> {
        self.waits.pop(now)
    }
}

/// Rate limits.
impl Limiter {
    /// Allows, refuses or defers a request.
    #[inline]
    pub(super) fn check_rates(&mut self, now: Instant, mut check: RateCheck) -> RateVerdict {
        for slot in &mut check.limits {
            let Some(limit) = slot else { continue };
            match self.rates.try_acquire(now, limit) {
                Verdict::Allowed => *slot = None,
                Verdict::Deferred if self.deferred.has_capacity(limit) => {
                    self.begin_wait(now, check.request.wait());
                    self.deferred.push(limit.key.clone(), check);
                    return RateVerdict::Deferred;
                }
                Verdict::Deferred | Verdict::Refused => {
                    return RateVerdict::Refused(check.request, limit.key.clone());
                }
            }
        }
        RateVerdict::Allowed(check.request)
    }

    /// Applies a receipt. Call [`Self::next_resumed`] for its key afterward.
    pub(super) fn on_rate_receipt(&mut self, now: Instant, receipt: &RateReceipt) {
        self.rates.apply_receipt(now, receipt);
    }

    /// Returns the next deferred request that can be checked against the limit `key` again. Skips
    /// the requests that have timed out.
    pub(super) fn next_resumed(&mut self, now: Instant, key: &RateKey) -> Option<RateCheck> {
        while let Some(limit) = self.deferred.first_pending_limit(key)
            && !self.rates.would_defer(now, limit)
            && let Some(check) = self.deferred.pop(key)
        {
            if self.finish_wait(check.request.wait()) {
                return Some(check);
            }
        }
        None
    }

    /// Applies the report that all workers together have exceeded these limits.
    pub(super) fn on_rates_exceeded(&mut self, now: Instant, rates: &[(RateKey, Duration)]) {
        for (key, filled) in rates {
            self.rates.apply_update(now, key, *filled);
        }
    }

    /// Returns the usage of rate limits that must be reported to [`Totals`], if there is any.
    #[inline]
    pub(super) fn take_rate_usage(&mut self) -> Option<Vec<(RateKey, Duration)>> {
        self.rates.take_updates()
    }
}

/// The number of connections.
impl Limiter {
    /// Returns what to evict next to make room for a new connection on `port`, if anything.
    ///
    /// Closing a spare tunnel or an idle connection loses nothing, and resetting a stalled one loses
    /// its requests. UDP flows rank in between. Agents' handshakes and idle sessions follow.
    pub(super) fn next_eviction(
        &mut self,
        worker: &Occupancy<'_>,
        flows: &mut UdpFlows,
        port: Port,
    ) -> Option<Eviction> {
        let now = worker.io.now();
        let limit = worker.io.config.limits.connections;
        let beyond = if port == Port::Admin { OVERFLOW_CONNECTIONS / 2 } else { 0 };
        let most = limit.saturating_add(beyond);
        if worker.conns.len() < most {
            return None;
        }
        if let Some(conn) = self.spares.next_to_close(worker) {
            return Some(Eviction::Spare(conn));
        }
        let movable = self.spares.take_movable(worker);
        if !movable.is_empty() {
            return Some(Eviction::Move(movable));
        }
        let mut inactive = self.eviction_candidates.next(now, worker.conns, most);
        if matches!(inactive, None | Some((_, EvictionOrder::Stalled(_))))
            && let Some(flow) = flows.eviction_candidate(now)
        {
            return Some(Eviction::Flow(flow));
        }
        // When a node stops, its agents dial the others all at once, mostly for spare tunnels.
        let are_callers_few = worker.conns.caller_count() < limit / 16;
        let handshakes_kept = if are_callers_few { 0 } else { HANDSHAKES_KEPT };
        let has_excess_handshakes = self.handshakes.len() > handshakes_kept;
        // A new client, which may be about to send its request, is the last to give way.
        inactive.take_if(|(_, order)| {
            matches!(order, EvictionOrder::RecentlyIdle(_))
                && (has_excess_handshakes
                    || are_callers_few && port == Port::Upstream
                    || self.sessions.has_candidate(worker))
        });
        let established = worker.conns.len().saturating_sub(self.handshakes.len());
        let conn = match inactive {
            Some((conn, _)) => conn,
            None if has_excess_handshakes && port != Port::Upstream => {
                self.handshakes.pop_last()?
            }
            None if established < limit.saturating_add(PROVISIONAL_MAX) => return None,
            None => self.sessions.next(worker, None)?,
        };
        Some(Eviction::Connection(conn))
    }

    /// Checks a new connection on `port` against the connection limit. Returns `Ok(true)` if the
    /// connection gets an error response, and `Err` if it must be dropped without one.
    ///
    /// If an idle session could make room, a client is admitted provisionally, because only its
    /// first call shows its tenant. UDP flows are not, because their source can be forged.
    pub(super) fn check_connection(
        &mut self,
        worker: &Occupancy<'_>,
        conn: ConnId,
        port: Port,
        is_udp: bool,
    ) -> Result<bool, Reason> {
        let Occupancy { io, conns, .. } = worker;
        let limits = &io.config.limits;
        let full = admit::check_connection_limit(conns.len(), conns.caller_count(), port, limits)?;
        if full && port == Port::Proxy && !is_udp && self.sessions.has_candidate(worker) {
            self.provisional.insert(conn);
            return Ok(false);
        }
        Ok(full)
    }

    /// Ends the provisional admission of a connection. Returns whether it had one.
    #[inline]
    pub(super) fn take_provisional(&mut self, conn: ConnId) -> bool {
        !self.provisional.is_empty() && self.provisional.remove(&conn)
    }

    /// Returns the idle session that gives way to a client of `endpoint`, if any.
    pub(super) fn session_to_evict(
        &mut self,
        worker: &Occupancy<'_>,
        endpoint: &EndpointId,
    ) -> Option<ConnId> {
        self.sessions.next(worker, Some(endpoint))
    }

    /// Records the start of an agent's handshake, which brings the worker to `count` connections.
    /// Returns whether the worker is crowded, and may have to refuse a spare tunnel.
    pub(super) fn begin_handshake(&mut self, io: &Io, conn: ConnId, count: usize) -> bool {
        self.provisional.remove(&conn);
        let is_crowded = spares::uses_reserve(count, io.config.limits.connections);
        if is_crowded {
            self.handshakes.insert(conn);
        }
        is_crowded
    }

    /// Records that a connection has become a serving tunnel, or has closed.
    pub(super) fn end_admission(&mut self, conn: ConnId) {
        self.provisional.remove(&conn);
        self.handshakes.remove(&conn);
    }

    /// Returns whether a crowded worker has room for a new tunnel.
    pub(super) fn admits_tunnel(&mut self, worker: &Occupancy<'_>, tunnel: &TunnelProfile) -> bool {
        self.spares.admits(worker, tunnel)
    }

    /// Returns whether the worker must refuse further sync requests and queries of other nodes.
    pub(super) fn has_too_many_peer_queries(io: &Io, conns: &Connections) -> bool {
        conns.peer_query_count() >= io.config.limits.sync_requests
    }
}

/// The memory budget.
impl Limiter {
    /// Counts data from a socket or from another worker.
    #[inline]
    pub(super) fn on_received(&mut self, now: Instant, count: usize) {
        self.ledger.on_received(now, count);
    }

    /// Includes a connection in the next measurement.
    pub(super) fn on_buffers_changed(&mut self, now: Instant, conn: ConnId) {
        self.ledger.on_changed(now, conn);
    }

    /// Measures the connections' buffers, if that is due. Returns the buffers that must be freed.
    pub(super) fn measure_memory(
        &mut self,
        io: &Io,
        conns: &mut Connections,
        shaper: &Shaper,
    ) -> Vec<(ConnId, BufferOwner)> {
        let now = io.now();
        let Some(measurement) = self.ledger.begin_measurement(now) else { return Vec::new() };
        let mut buffers = Vec::new();
        for &conn in &measurement.holders {
            buffers.clear();
            conns.list_buffers(conn, &mut buffers);
            for buffer in &mut buffers {
                if let BufferOwner::Call(serial) = buffer.owner {
                    buffer.bytes += shaper.delayed_bytes(CallId { worker: io.id, conn, serial });
                }
            }
            self.ledger.record(now, conn, &buffers);
        }
        self.ledger.end_measurement(now, &measurement)
    }
}

/// Returns how long the result of a scan of `count` connections is used. At 1 ms for each 100, the
/// scans take a few percent of a full worker's time.
fn scan_interval(count: usize) -> Duration {
    Duration::from_millis(to_u64(count / 100))
}

/// How far the connections may exceed the limit before an idle session gives way to any newcomer.
/// Provisional clients and agents must not use up the overflow, beyond which clients are dropped.
const PROVISIONAL_MAX: usize = OVERFLOW_CONNECTIONS / 4;
/// The number of agents' handshakes that never give way to a flood of clients.
const HANDSHAKES_KEPT: usize = OVERFLOW_CONNECTIONS / 8;
