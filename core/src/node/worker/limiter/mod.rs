//! The part of a worker that enforces limits: quotas, rate limits, bandwidth, the number of
//! connections and the memory budget.
//!
//! A new limit goes here. The limiter decides what must wait, be refused or give way, and the worker
//! passes that decision to the connection. Limits that span all workers are counted by the control
//! plane, so the limiter also times out what [`waits`] for the control plane.

mod eviction;
mod rates;
#[cfg(test)]
mod tests;
mod waits;

pub(super) use super::udp_flows::FlowAdmission;
pub(super) use rates::{RateCheck, RateVerdict, Request};
pub(super) use waits::{DECISION_TIMEOUT, Wait};

use super::connections::{Connections, QuotaState};
use super::earlier;
use super::io::Io;
use super::shaper::{self, Shaper};
use super::udp_flows::UdpFlows;
use crate::access::quotas::{Claim, LimitExceeded, QuotaRequest, RateKey, RateReceipt};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::memory::{BufferOwner, Ledger};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Event, Port};
use crate::node::connections::admit::{self, OVERFLOW_CONNECTIONS};
use crate::node::message::{BandwidthUsage, CallId, ToControlPlane, ToWorker};
use crate::protocols::rpc::StreamEvent;
use crate::routing::{EndpointId, RouteKey};
use eviction::{EvictionCandidates, EvictionOrder};
use rates::RateLimits;
use waits::Waits;

/// The state of all limits in one worker.
#[derive(Debug)]
pub(super) struct Limiter {
    rates: RateLimits,
    waits: Waits,
    shaper: Shaper,
    eviction_candidates: EvictionCandidates,
    udp_flows: UdpFlows,
    /// The data that the connections hold, for the memory budget.
    ledger: Ledger<ConnId>,
}

/// What makes room for a new connection at the connection limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Eviction {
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
            rates: RateLimits::default(),
            waits: Waits::default(),
            shaper: Shaper::new(io.config.workers),
            eviction_candidates: EvictionCandidates::default(),
            udp_flows: UdpFlows::default(),
            ledger: Ledger::new(io.now(), &io.config.memory),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        earlier(earlier(self.shaper.deadline(), self.waits.deadline()), self.ledger.deadline())
    }
}

/// Quotas, and other answers of the control plane.
impl Limiter {
    /// Asks the control plane to check a new connection against the quota of its address, if one
    /// applies. The connection is not read until the answer arrives.
    pub(super) fn reserve_connection(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        state: &mut QuotaState,
        port: Port,
        peer: IpAddr,
    ) {
        if let Some(claim) =
            io.config.proxies(&io.snapshot.listed_proxies).connection_claim(port, peer)
        {
            *state = QuotaState::Pending;
            self.request_reservation(io, conn, vec![claim], None, None);
        }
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
        *state = QuotaState::Counted;
        self.request_reservation(io, conn, claims, Some(route), plain_name_user);
    }

    /// Handles the control plane's answer to a reservation.
    pub(super) fn on_reservation(
        &mut self,
        conn: ConnId,
        state: &mut QuotaState,
        result: &Result<(), LimitExceeded>,
    ) -> Reservation {
        self.waits.finish(Wait::Quota(conn));
        if core::mem::replace(state, QuotaState::Counted) != QuotaState::Pending {
            return Reservation::Tunnel;
        }
        if let Err(LimitExceeded::Node { excess, .. }) = result
            && usize::try_from(*excess).is_ok_and(|excess| excess > OVERFLOW_CONNECTIONS)
        {
            return Reservation::Flood;
        }
        Reservation::Connection
    }

    /// Releases the quota that a connection had reserved, if any.
    pub(super) fn release_quota(&mut self, io: &mut Io, conn: ConnId, state: &mut QuotaState) {
        if core::mem::take(state) != QuotaState::Uncounted {
            self.waits.finish(Wait::Quota(conn));
            let request = QuotaRequest::Release { worker: io.id, conn };
            io.send_to_control_plane(ToControlPlane::Quota(request));
        }
    }

    fn request_reservation(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        claims: Vec<Claim>,
        route: Option<RouteKey>,
        plain_name_user: Option<Arc<str>>,
    ) {
        self.waits.begin(io.now(), Wait::Quota(conn));
        let request = QuotaRequest::Reserve { worker: io.id, conn, route, claims, plain_name_user };
        io.send_to_control_plane(ToControlPlane::Quota(request));
    }

    /// Starts the timeout of a wait for the control plane.
    pub(super) fn begin_wait(&mut self, now: Instant, wait: Wait) {
        self.waits.begin(now, wait);
    }

    /// Records that the control plane has answered.
    pub(super) fn finish_wait(&mut self, wait: Wait) {
        self.waits.finish(wait);
    }

    /// Removes and returns a wait that has timed out.
    pub(super) fn expire_wait(&mut self, now: Instant) -> Option<Wait> {
        self.waits.expire(now)
    }
}

/// Rate limits.
impl Limiter {
    #[inline]
    pub(super) fn check_rates(&mut self, now: Instant, check: RateCheck) -> RateVerdict {
        self.rates.check(now, check, &mut self.waits)
    }

    /// Applies a receipt of the control plane. Call [`Self::next_resumed`] for its key afterward.
    pub(super) fn on_rate_receipt(&mut self, now: Instant, receipt: &RateReceipt) {
        self.rates.on_receipt(now, receipt);
    }

    /// Returns the next deferred request that can be checked against the limit `key` again.
    pub(super) fn next_resumed(&mut self, now: Instant, key: &RateKey) -> Option<RateCheck> {
        self.rates.next_resumed(now, key, &mut self.waits)
    }

    pub(super) fn on_rates_exceeded(&mut self, now: Instant, rates: &[(RateKey, Duration)]) {
        for (key, filled) in rates {
            self.rates.on_exceeded(now, key, *filled);
        }
    }

    /// Sends pending rate limit usage to the control plane.
    #[inline]
    pub(super) fn report_rate_usage(&mut self, io: &mut Io) {
        if let Some(usage) = self.rates.take_usage() {
            io.send_to_control_plane(ToControlPlane::RateUsage(io.id, usage));
        }
    }
}

/// The bandwidth of tenants.
impl Limiter {
    /// Returns a callee's event, unless its tenant's bandwidth limit delays the event.
    #[inline(never)]
    pub(super) fn shape_callee_event(
        &mut self,
        io: &Io,
        conns: &Connections,
        id: CallId,
        event: StreamEvent,
    ) -> Option<StreamEvent> {
        let is_credit = matches!(event, StreamEvent::Credit(_));
        let tenant = || {
            let call = conns.call(id)?;
            let is_open = call.is_in_flight() && !(is_credit && call.bodies().0.is_finished());
            let key = call.stats.endpoint.as_ref().filter(|_| is_open)?;
            Some(io.snapshot.registry.charged_tenant(&key.id))
        };
        self.shaper.on_callee_event(shaper_context(io), (id, event), tenant)
    }

    #[inline(never)]
    pub(super) fn shape_caller_event(&mut self, io: &Io, call: CallId, event: &StreamEvent) {
        self.shaper.on_caller_event(shaper_context(io), call, event);
    }

    /// Releases the delayed events that are due.
    pub(super) fn tick_shaper(&mut self, io: &Io) {
        self.shaper.tick(shaper_context(io));
    }

    /// Returns the next delayed event to deliver. Deliver all before the next event from a callee.
    pub(super) fn poll_released(&mut self) -> Option<(CallId, StreamEvent)> {
        self.shaper.poll()
    }

    /// Sends the bandwidth that this worker has used to the other workers, if that is due.
    pub(super) fn report_bandwidth(&mut self, io: &mut Io) {
        let Some(usage) = self.shaper.take_report().map(Arc::new) else { return };
        for other in (0..io.config.workers).map(WorkerId).filter(|other| *other != io.id) {
            io.actions.push_back(ToWorker::Bandwidth(Arc::clone(&usage)).send(other));
        }
    }

    /// Counts the bandwidth that another worker has used.
    pub(super) fn on_bandwidth_used(&mut self, now: Instant, usage: &BandwidthUsage) {
        self.shaper.on_report(now, usage);
    }

    /// Returns whether there is a released event or a report of bandwidth to take.
    #[inline]
    pub(super) fn has_shaper_output(&self) -> bool {
        self.shaper.has_output()
    }
}

/// The number of connections and UDP flows.
impl Limiter {
    /// Returns what to evict next to make room for a new connection on `port`, if anything.
    ///
    /// Closing an idle connection loses nothing, and resetting a stalled one loses its requests.
    /// UDP flows rank in between.
    pub(super) fn next_eviction(
        &mut self,
        io: &Io,
        conns: &Connections,
        port: Port,
    ) -> Option<Eviction> {
        let now = io.now();
        let beyond = if port == Port::Admin { OVERFLOW_CONNECTIONS / 2 } else { 0 };
        let most = io.config.limits.connections.saturating_add(beyond);
        if conns.len() < most {
            return None;
        }
        let inactive = self.eviction_candidates.next(now, conns, most);
        if matches!(inactive, None | Some((_, EvictionOrder::Stalled(_))))
            && let Some(flow) = self.udp_flows.eviction_candidate(now)
        {
            return Some(Eviction::Flow(flow));
        }
        inactive.map(|(conn, _)| Eviction::Connection(conn))
    }

    /// Checks a new connection on `port` against the connection limit. Returns `Ok(true)` if the
    /// connection gets an error response, and `Err` if it must be dropped without one.
    pub(super) fn check_connection(
        io: &Io,
        conns: &Connections,
        port: Port,
    ) -> Result<bool, Reason> {
        admit::check_connection_limit(conns.len(), conns.caller_count(), port, &io.config.limits)
    }

    /// Returns whether the worker must refuse further sync requests and queries of other nodes.
    pub(super) fn has_too_many_peer_queries(io: &Io, conns: &Connections) -> bool {
        conns.peer_query_count() >= io.config.limits.sync_requests
    }

    pub(super) fn admit_flow(
        &mut self,
        io: &Io,
        conn: ConnId,
        peer: IpAddr,
        endpoint: &EndpointId,
    ) -> FlowAdmission {
        self.udp_flows.admit(io, conn, peer, endpoint)
    }

    /// Records the datagrams in a socket event, if the connection is a flow.
    pub(super) fn observe_flow(&mut self, now: Instant, conn: ConnId, event: &Event) {
        if !self.udp_flows.is_empty() {
            self.udp_flows.observe(now, conn, event);
        }
    }

    /// Stops tracking a connection, if it is a flow. Returns whether the flow was assured.
    pub(super) fn remove_flow(&mut self, conn: ConnId) -> bool {
        self.udp_flows.remove(conn)
    }

    pub(super) fn flow_count(&self) -> usize {
        self.udp_flows.len()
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
    ) -> Vec<(ConnId, BufferOwner)> {
        let now = io.now();
        let Some(measurement) = self.ledger.begin_measurement(now) else { return Vec::new() };
        let mut buffers = Vec::new();
        for &conn in &measurement.holders {
            buffers.clear();
            conns.list_buffers(conn, &mut buffers);
            for buffer in &mut buffers {
                if let BufferOwner::Call(serial) = buffer.owner {
                    buffer.bytes +=
                        self.shaper.delayed_bytes(CallId { worker: io.id, conn, serial });
                }
            }
            self.ledger.record(now, conn, &buffers);
        }
        self.ledger.end_measurement(now, &measurement)
    }
}

fn shaper_context(io: &Io) -> shaper::Context<'_> {
    shaper::Context { now: io.now(), registry: &io.snapshot.registry }
}
