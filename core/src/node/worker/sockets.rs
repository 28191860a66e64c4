//! Accepts, polls and removes a worker's connections, within its limits.

use super::Worker;
use super::connections::{Kind, QuotaState};
use super::limiter::{Eviction, Limiter, Occupancy, Reservation, Wait};
use super::reporter::Count;
use super::udp_flows::FlowAdmission;
use crate::access::quotas::{Limit, LimitExceeded};
use crate::basics::id::ConnId;
use crate::basics::memory::BufferOwner;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::{self, Action, ConnectionInfo, Event, Fault, Port};
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::admin::AdminConnection;
use crate::node::connections::admit::{Admission, is_own_machine};
use crate::node::connections::check::Decision;
use crate::node::connections::client::{Client, http1::Http1Connection, tcp::TcpConnection};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::connections::tunnel::inbound::InboundLink;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::http1::server::Request;
use crate::routing::EndpointId;

impl Worker {
    pub(super) fn accept(&mut self, conn: ConnId, port: Port, peer: SocketAddr) {
        let accepting = self.next_connection_info.take().filter(|(id, _)| *id == conn);
        let info = accepting.map(|(_, info)| *info).unwrap_or_default();
        self.make_room(port);
        let worker = Occupancy { io: &self.io, conns: &self.conns, router: &self.router };
        let verdict = self.limiter.check_connection(&worker, conn, port, info.is_udp);
        if verdict != Ok(false) && port != Port::Admin {
            self.report_limit(ResourceLimit::Connections, None);
        }
        let full = match verdict {
            Ok(full) => full,
            Err(reason) => {
                self.reporter.count(Count::Dropped(port));
                self.log(LogEvent::Refused { port, peer, reason, suppressed: 0 });
                return self.io.actions.push_back(Action::Close(conn));
            }
        };
        self.reporter.count(Count::Accepted(port));
        let mut admission = Admission::new(full, &self.io.config, &self.io.snapshot);
        admission.is_peer_local = is_own_machine(peer.ip(), info.local);
        let kind = self.new_connection(conn, port, peer, &info, admission);
        self.conns.insert(conn, kind);
        self.conns.update_role_counts(conn);
        self.sync_drain_step(conn);
        let mut usage = None;
        if let Some(endpoint) = info.endpoint.filter(|_| info.is_udp) {
            self.router.on_flow_opened(self.io.now(), conn, (peer, info.local));
            self.admit_udp_flow(conn, peer.ip(), &endpoint);
        } else if let Some(entry) = self.conns.get_mut(conn) {
            let quota = &mut entry.quota_state;
            usage = self.limiter.reserve_connection(&mut self.io, conn, quota, port, peer.ip());
        }
        self.start_connection(conn);
        if let Some(usage) = usage {
            self.report_client_usage(usage);
        }
    }

    pub(super) fn set_ready(&mut self, is_ready: bool) {
        self.lifecycle.set_ready(is_ready);
        self.conns.for_each(&self.io, |entry, _| {
            if let Kind::Admin(admin) = &mut entry.kind {
                admin.set_ready(is_ready);
            }
        });
    }

    /// Continues or refuses a new connection or tunnel.
    pub(super) fn handle_reservation(&mut self, conn: ConnId, result: &Result<(), LimitExceeded>) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let reservation = self.limiter.on_reservation(conn, &mut entry.quota_state, result);
        let role = entry.connection().role();
        let allowed = result.as_ref().copied().map_err(LimitExceeded::limit);
        if reservation == Reservation::Tunnel {
            self.conns.deliver_decision(&self.io, conn, &Decision::Quota(0, allowed));
        } else if allowed.is_err()
            && let Some(admission) = entry.connection_mut().admission()
        {
            admission.mark_over_quota();
        }
        if let Err(exceeded) = result {
            let owner = || exceeded.format_owner();
            self.reporter.report_quota(&mut self.io, exceeded.limit(), exceeded.endpoint(), owner);
        }
        match reservation {
            Reservation::Tunnel => {}
            Reservation::Connection => self.start_connection(conn),
            Reservation::Flood => {
                self.reporter.count(Count::DroppedOverQuota(role));
                self.remove_connection(conn);
            }
        }
    }

    /// Releases the quota that a connection has reserved.
    pub(super) fn release_quota(&mut self, conn: ConnId, state: QuotaState) {
        if let Some(usage) = self.limiter.release_quota(&mut self.io, conn, state) {
            self.report_client_usage(usage);
        }
    }

    /// Refuses whatever has waited too long. A quota or rate limit is a guard, so a missing answer
    /// never admits anything.
    pub(super) fn expire_waits(&mut self, now: Instant) {
        while let Some(wait) = self.limiter.expire_wait(now) {
            self.report_limit(ResourceLimit::ControlPlaneWait, None);
            match wait {
                Wait::Quota(conn) => self.remove_connection(conn),
                Wait::RateLimit(conn, serial) => {
                    self.conns.deliver_decision(&self.io, conn, &Decision::NoRoom(serial));
                }
                Wait::Upstream(call) => _ = self.notify_routed(call, None),
            }
        }
    }

    /// Converts an HTTP/1 connection whose client has requested a TCP endpoint.
    pub(super) fn connect_tcp(&mut self, conn: ConnId, request: Request) {
        self.conns.convert_http1(conn, |client| Kind::Tcp(Box::new(client.into_tcp(request))));
        self.start_connection(conn);
    }

    pub(super) fn on_socket_event(&mut self, conn: ConnId, event: Event) {
        if let Some(Kind::Http1(client)) = self.conns.kind_mut(conn)
            && client.detect_http2_preface(&event)
        {
            let seed = self.io.seed.fork_at("http2", conn.number());
            self.conns.convert_http1(conn, |client| Kind::Http2(Box::new(client.into_http2(seed))));
        }
        let limit_reached = Limiter::has_too_many_peer_queries(&self.io, &self.conns);
        let Some(entry) = self.conns.get_mut(conn) else { return };
        self.reporter.count_io(entry.connection().role(), &event);
        if let Kind::Inbound(link) = &mut entry.kind {
            link.set_query_limit_reached(limit_reached);
        }
        let now = self.io.now();
        entry.last_io = now;
        if matches!(entry.kind, Kind::Tcp(_)) && !self.udp_flows.is_empty() {
            self.udp_flows.observe(now, conn, &event);
        }
        entry.refreshed_connection(&self.io).on_socket_event(now, event);
        self.conns.update_role_counts(conn);
        self.conns.mark_dirty(conn);
    }

    /// Polls a connection and performs all its actions.
    pub(super) fn poll_connection(&mut self, conn: ConnId) {
        while let Some(entry) = self.conns.get_mut(conn)
            && let Some(action) = entry.connection_mut().poll()
        {
            self.perform_action(conn, action);
        }
        if self.conns.sync_interest(&mut self.io, conn) {
            self.limiter.on_buffers_changed(self.io.now(), conn);
        }
    }

    /// Notifies a new connection of the current shutdown step, if any.
    pub(super) fn sync_drain_step(&mut self, conn: ConnId) {
        if let Some(step) = self.lifecycle.current_step()
            && let Some(entry) = self.conns.get_mut(conn)
        {
            entry.last_io = self.io.now();
            self.lifecycle.notify(entry, self.io.now(), step);
        }
    }

    /// Resets the calls whose buffers the memory budget cannot hold.
    pub(super) fn enforce_memory_budget(&mut self) {
        for (conn, owner) in self.limiter.measure_memory(&self.io, &mut self.conns, &self.shaper) {
            let endpoint = self.endpoint_of_buffer(conn, owner);
            self.report_limit(ResourceLimit::Memory, endpoint.as_ref());
            self.conns.with_connection(&self.io, conn, |connection, now| {
                connection.shed_buffer(now, owner);
            });
        }
    }

    /// Drops a connection. Its aborted calls are counted and logged like any others.
    pub(super) fn remove_connection(&mut self, conn: ConnId) {
        let Some(mut entry) = self.conns.remove(conn) else { return };
        let role = entry.connection().role();
        host::close(conn, entry.connection().was_truncated(), &mut self.io.actions);
        self.tunnels.remove_connection(conn);
        if !self.udp_flows.is_empty() {
            self.forget_udp_flow(conn);
        }
        self.authorizer.remove_connection(conn);
        self.limiter.end_admission(conn);
        self.release_quota(conn, entry.quota_state);
        if let Kind::Outbound(link) = &entry.kind {
            self.links.remove(link.instance_id(), conn);
            self.links.release(conn);
        }
        self.reporter.count(Count::Closed(role));
        for action in entry.connection_mut().abort_calls(self.io.now()) {
            self.report_last_action(conn, role, action);
        }
    }

    /// Creates the state machine for a connection on `port`.
    fn new_connection(
        &mut self,
        conn: ConnId,
        port: Port,
        peer: SocketAddr,
        info: &ConnectionInfo,
        admission: Admission,
    ) -> Kind {
        let now = self.io.now();
        let me = (self.io.id, conn);
        match port {
            Port::Proxy | Port::Redirect => {
                let mut client = Client::new(now, me, peer, self.rng.next_u64(), admission);
                if port == Port::Redirect {
                    client.redirect_port = Some(self.io.config.https_port.unwrap_or(443));
                }
                client.local_addr = info.local.or(self.io.config.proxy_address);
                match info.endpoint.clone() {
                    Some(endpoint) => {
                        Kind::Tcp(Box::new(TcpConnection::direct(client, endpoint, info)))
                    }
                    None => Kind::Http1(Box::new(Http1Connection::new(client))),
                }
            }
            Port::Upstream => {
                let mut agent = AgentConnection::new(now, peer, admission);
                agent.needs_room_check =
                    self.limiter.begin_handshake(&self.io, conn, self.conns.len() + 1);
                Kind::Agent(Box::new(agent))
            }
            Port::Admin => {
                let admin = AdminConnection::new(
                    now,
                    peer.ip(),
                    self.lifecycle.is_ready(),
                    admission,
                    self.io.config.renderer,
                );
                Kind::Admin(Box::new(admin))
            }
            Port::Gossip => Kind::Inbound(Box::new(InboundLink::new(now, me, peer, admission))),
        }
    }

    /// Starts a new connection, unless it is waiting for its quota check.
    fn start_connection(&mut self, conn: ConnId) {
        if let Some(entry) = self.conns.get_mut(conn)
            && !entry.quota_state.is_pending
        {
            entry.refreshed_connection(&self.io).start(self.io.now());
        }
        self.conns.mark_dirty(conn);
    }

    /// Evicts connections to make room for a new one on `port`, as far as that is possible.
    fn make_room(&mut self, port: Port) {
        loop {
            let worker = Occupancy { io: &self.io, conns: &self.conns, router: &self.router };
            match self.limiter.next_eviction(&worker, &mut self.udp_flows, port) {
                Some(eviction) => self.evict(eviction),
                None => return,
            }
        }
    }

    /// Evicts an idle session for the first call of a provisionally admitted client, or else refuses
    /// that call. Returns whether the call may proceed.
    #[cold]
    pub(super) fn make_room_for_call(&mut self, pending: &PendingCall) -> bool {
        // A client can make up any number of names, none of which holds a connection.
        if self.conns.len() <= self.io.config.limits.connections
            || !self.router.is_online(&pending.endpoint)
        {
            return true;
        }
        let worker = Occupancy { io: &self.io, conns: &self.conns, router: &self.router };
        if let Some(session) = self.limiter.session_to_evict(&worker, &pending.endpoint.id) {
            self.evict(Eviction::Connection(session));
            return true;
        }
        self.report_limit(ResourceLimit::Connections, None);
        let CallId { conn, serial, .. } = pending.call;
        self.request_reconnect(conn);
        self.conns.deliver_decision(&self.io, conn, &Decision::NoRoom(serial));
        false
    }

    /// Decides whether a crowded worker has room for the tunnel that `conn` registers.
    pub(super) fn check_room_for_tunnel(&mut self, conn: ConnId) {
        let Some(tunnel) = self.conns.agent(conn).and_then(AgentConnection::profile) else {
            return;
        };
        let worker = Occupancy { io: &self.io, conns: &self.conns, router: &self.router };
        let has_room = self.limiter.admits_tunnel(&worker, &tunnel);
        if !has_room {
            self.report_limit(ResourceLimit::SpareTunnels, None);
        }
        self.conns.with_agent(&self.io, conn, |agent, now| agent.on_room_checked(now, has_room));
    }

    fn evict(&mut self, eviction: Eviction) {
        let limit = match eviction {
            Eviction::Spare(_) | Eviction::Move(_) => ResourceLimit::SpareTunnels,
            Eviction::Flow(_) | Eviction::Connection(_) => ResourceLimit::Evictions,
        };
        match eviction {
            Eviction::Spare(conn) | Eviction::Connection(conn) => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    entry.connection_mut().evict(self.io.now());
                }
                self.poll_connection(conn);
            }
            Eviction::Move(tunnels) => {
                for conn in tunnels {
                    self.ask_to_move(conn);
                }
            }
            Eviction::Flow(conn) => self.end_udp_flow(conn),
        }
        self.report_limit(limit, None);
    }

    fn admit_udp_flow(&mut self, conn: ConnId, peer: IpAddr, endpoint: &EndpointId) {
        match self.udp_flows.admit(&self.io, conn, peer, endpoint) {
            FlowAdmission::Admitted => {}
            FlowAdmission::Replaces(idle) => self.end_udp_flow(idle),
            FlowAdmission::OverQuota(claim) => {
                let entry = self.conns.get_mut(conn);
                if let Some(admission) = entry.and_then(|entry| entry.connection_mut().admission())
                {
                    admission.mark_over_quota();
                }
                let limit = Limit::Node(claim.quota);
                self.reporter
                    .report_quota(&mut self.io, limit, Some(endpoint), || claim.owner.text());
            }
        }
    }

    /// Ends a flow at once, as the driver does when its own table is full.
    pub(super) fn end_udp_flow(&mut self, conn: ConnId) {
        self.forget_udp_flow(conn);
        self.on_socket_event(conn, Event::Lost(Fault::Reset));
        self.poll_connection(conn);
    }

    /// Stops tracking a connection, if it is a flow.
    fn forget_udp_flow(&mut self, conn: ConnId) {
        let was_assured = self.udp_flows.remove(conn);
        self.router.on_flow_closed(self.io.now(), conn, was_assured);
    }

    fn endpoint_of_buffer(&self, conn: ConnId, owner: BufferOwner) -> Option<EndpointId> {
        let BufferOwner::Call(serial) = owner else { return None };
        let call = self.conns.call(CallId { worker: self.io.id, conn, serial })?;
        Some(call.stats.endpoint.as_ref()?.id.clone())
    }
}
