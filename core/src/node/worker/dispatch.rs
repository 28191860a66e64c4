//! Passes the actions of connections, the messages of other threads and the steps of the shutdown
//! to the worker's parts.

use super::Worker;
use super::authorizer::{Authorizer, VerificationShare};
use super::lifecycle::{Lifecycle, Step, Survey};
use super::limiter::{RateCheck, Totals};
use super::reporter::Count;
use crate::access::auth::Token;
use crate::access::auth::principal::{Principal, TokenError};
use crate::access::quotas::{Owner, QuotaDecision};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::{self, Port};
use crate::node::connections::check::Check;
use crate::node::connections::connection::{Action, Role};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::{ClientUsage, DriverRequest, ToControlPlane, ToWorker};
use crate::protocols::rpc::StreamEvent;
use crate::proxy::local_response;
use crate::routing::{EndpointId, RouteKey};

impl Worker {
    pub(super) fn perform_action(&mut self, conn: ConnId, action: Action) {
        match action {
            Action::RouteCall(pending, token) => self.begin_call(pending, token),
            Action::Check(check) => self.start_check(conn, check),
            Action::LogLogin(notice) => {
                self.io.actions.push_back(DriverRequest::LogLogin(notice).send());
            }
            Action::ToCallee(target, call, stream_event) => {
                self.send_to_callee(target, call, stream_event);
            }
            Action::ToCaller(call, stream_event) => self.send_to_caller(call, stream_event),
            Action::DetachBody(call, rest) => self.forward_unsent_body(call, rest),
            Action::ReleaseTarget(target, tag) => self.router.loads_mut().release(target, tag),
            Action::BeginSession(target, tag) => self.router.loads_mut().begin_session(target, tag),
            Action::AvoidTarget(target) => self.router.loads_mut().avoid(self.io.now(), target),
            Action::MarkBusy(target) => {
                if self.router.loads_mut().mark_busy(self.io.now(), target) {
                    self.io.send_to_control_plane(ToControlPlane::TargetBusy(target));
                }
            }
            Action::RequestStarted => {
                self.reporter.count_request_start(self.io.now(), self.conns.role(conn));
            }
            Action::RequestEnded(outcome, sample) => {
                self.reporter.count_request_end(
                    &mut self.io,
                    self.router.peers(),
                    &outcome,
                    sample,
                );
            }
            Action::RelayedCallEnded { is_complete, stalls } => {
                self.reporter.count(Count::RelayedCallEnded { is_complete, stalls });
            }
            Action::AdminRequest(request) => self.start_admin_request((conn, None), *request),
            Action::SyncRequest(bytes) => {
                self.io.send_to_control_plane(ToControlPlane::SyncRequest {
                    worker: self.io.id,
                    conn,
                    bytes,
                });
            }
            Action::RegisterAgent(admitted) => self.register_agent(conn, *admitted),
            Action::ConnectTcp(request) => self.connect_tcp(conn, *request),
            Action::AddUpstream(endpoint, holder) => self.add_upstream(conn, endpoint, holder),
            Action::RemoveUpstream(endpoint, reason) => {
                self.remove_upstream(conn, endpoint, reason);
            }
            Action::ReportTunnelState(key, state) => {
                let target = self.io.tunnel(conn);
                self.io.send_to_control_plane(ToControlPlane::TunnelState(key, target, state));
            }
            Action::ReportHistory(report) => {
                let holder_of = |token: &_| self.authorizer.cached_principal(Port::Upstream, token);
                self.reporter.report_to_history(&mut self.io, conn, *report, holder_of);
            }
            Action::AgentReturned(key) => {
                self.io.send_to_control_plane(ToControlPlane::AgentReturned(key));
            }
            Action::TunnelUnresponsive => {
                let target = self.io.tunnel(conn);
                self.io.send_to_control_plane(ToControlPlane::SuspectTunnel(target));
            }
            Action::TunnelResponsive => {
                let target = self.io.tunnel(conn);
                self.io.send_to_control_plane(ToControlPlane::ClearSuspicion(target));
            }
            Action::TunnelRetired => self.retire_tunnel(conn),
            Action::LinkUp(instance) => self.on_link_up(instance),
            Action::LinkSilenceChanged(instance) => self.on_link_silence_changed(instance),
            Action::LinkDraining(instance) => self.router.nodes_mut().mark_draining(instance),
            Action::LinkDown(instance, why) => self.on_link_down(instance, conn, why),
            Action::LimitReached(limit, endpoint) => self.report_limit(limit, endpoint.as_ref()),
            Action::UntrustedProxy(found) => self.report_untrusted_proxy(*found),
            Action::Log(log_event) => self.log(*log_event),
            Action::SendFin => self.io.actions.push_back(host::Action::Finish(conn)),
            Action::Closed => self.remove_connection(conn),
        }
    }

    /// Starts a check for a connection, and delivers the decision if it is already known.
    fn start_check(&mut self, conn: ConnId, check: Check) {
        let is_routed = |id: &EndpointId| self.router.is_online(&RouteKey::http(id.clone()));
        match check {
            Check::RateLimit(serial, address) => {
                self.check_rates(RateCheck::for_address(&self.io, conn, serial, address));
            }
            Check::EndpointOnline(serial, endpoint) => {
                let status = if is_routed(&endpoint) { 200 } else { 404 };
                self.deliver_reply((conn, Some(serial)), local_response::plain_text(status, ""));
            }
            Check::TunnelRoom => self.check_room_for_tunnel(conn),
            Check::TunnelQuota(key, claims, plain_name_user) => {
                if let Some(entry) = self.conns.get_mut(conn) {
                    let state = &mut entry.quota_state;
                    self.limiter.reserve_tunnel(
                        &mut self.io,
                        conn,
                        state,
                        key,
                        claims,
                        plain_name_user,
                    );
                }
            }
            Check::Token(port, token, owner) => {
                // Endpoints without an upstream have one share of the verifications together,
                // because a client can make up any number of names.
                let owner =
                    owner.filter(|owner| !matches!(owner, Owner::Endpoint(id) if !is_routed(id)));
                let share = VerificationShare::new(port, owner, &self.io.snapshot.registry);
                self.with_authorizer(|authorizer, cx| {
                    authorizer.verify_token(cx, conn, (port, token), Some(share));
                });
            }
            Check::RunApiRequest(serial, request) => {
                self.start_admin_request((conn, Some(serial)), *request);
            }
            Check::RenderPage(serial, page) => {
                self.deliver_reply((conn, Some(serial)), self.io.config.renderer.render_page(page));
            }
            Check::Session(serial, presented) => {
                self.with_authorizer(|authorizer, cx| {
                    authorizer.check_session(cx, (conn, serial), &presented);
                });
            }
            Check::Login(serial, step) => {
                self.with_authorizer(|authorizer, cx| {
                    authorizer.perform_login_step(cx, (conn, serial), *step);
                });
            }
            Check::Password(serial, check) => {
                self.with_authorizer(|authorizer, cx| {
                    authorizer.check_password(cx, (conn, serial), check);
                });
            }
        }
    }

    pub(super) fn receive(&mut self, message: ToWorker) {
        match message {
            ToWorker::CallerEvent { to, call, event } => {
                self.count_forwarded_data(&event);
                self.on_caller_event(to, call, event, true);
            }
            ToWorker::RelayedRequest { to, call, event } => {
                self.on_caller_event(to, call, event, false);
            }
            ToWorker::CalleeEvent { call, event } => {
                self.count_forwarded_data(&event);
                self.on_callee_event(call, event);
            }
            ToWorker::ConnectionInfo(conn, info) => self.next_connection_info = Some((conn, info)),
            ToWorker::LimitReached(limit, endpoint) => self.report_limit(limit, endpoint.as_ref()),
            ToWorker::Routes(routes) => self.apply_routes(routes),
            ToWorker::OfferShortcut { tunnel, entry_node } => {
                self.offer_shortcut(tunnel, entry_node);
            }
            ToWorker::ReportAccess(conn, report) => {
                self.apply_change(|Self { conns, io, .. }| {
                    let rules = &io.snapshot.rules;
                    conns.with_agent(io, conn, |agent, _| agent.send_access_report(*report, rules));
                });
            }
            ToWorker::Peers(peers) => self.apply_change(|worker| worker.update_peers(peers)),
            ToWorker::NodeDistances(distances) => self.router.nodes_mut().set_distances(distances),
            ToWorker::SyncResponse { to, bytes } => {
                self.reply(to, local_response::ok(b"application/octet-stream", &bytes));
            }
            ToWorker::AdminResponse(ask, response) => self.finish_admin_request(ask, response),
            ToWorker::Query(query, request) => self.answer_query(query, &request),
            ToWorker::Ready(ready) => self.set_ready(ready),
            ToWorker::SuspectTunnel(target) => self.suspect_tunnel(target),
            ToWorker::ProbeTunnel(conn) => {
                self.conns.with_agent(&self.io, conn, AgentConnection::probe_urgently);
            }
            ToWorker::ClearSuspicion(target) => self.router.loads_mut().trust(target),
            ToWorker::TargetBusy(target) => {
                self.router.loads_mut().mark_busy(self.io.now(), target);
            }
            ToWorker::ShedAgents(count) => self.shed_agents(count),
            ToWorker::DeferMoves => self.defer_moves(),
            ToWorker::AskAllToMove => self.ask_all_to_move(),
            ToWorker::AskToMove(conn) => self.ask_to_move(conn),
            ToWorker::Overloaded(since) => self.shed_clients(since),
            ToWorker::MoveAgents(since) => self.move_agents(since),
            ToWorker::AwaitAgents(waits) => {
                self.lifecycle.set_awaiting_agents(self.io.now(), waits);
            }
            ToWorker::Drain => self.advance_lifecycle(Lifecycle::start_drain_delay),
            ToWorker::DrainSingle => self.advance_lifecycle(Lifecycle::start_single_drain),
            ToWorker::ReportActivity => self.report_activity(),
            ToWorker::ClosePorts => self.advance_lifecycle(Lifecycle::close_single_ports),
            ToWorker::CloseAll => self.advance_lifecycle(Lifecycle::close_all),
            ToWorker::Stop => self.advance_lifecycle(Lifecycle::leave),
            ToWorker::RetryRouting(pending) => self.retry_routing(pending),
            ToWorker::LinkLost(instance) => self.avoid_node(instance),
            ToWorker::CertificateExpiry(port, at) => {
                self.reporter.count(Count::CertificateExpiry(port, at));
            }
            ToWorker::UnusableFiles(count) => self.reporter.count(Count::UnusableFiles(count)),
            ToWorker::Verified { port, token, result } => self.on_verified(port, token, result),
            ToWorker::TokenExpiredOrRevoked(token, cause, grant) => {
                self.reporter.explain_token(token, cause, grant);
            }
            ToWorker::HandshakeFailed(failure) => {
                self.reporter.report_handshake_failure(&mut self.io, &failure);
            }
            ToWorker::VerifyAgain => {
                self.apply_change(|worker| worker.with_authorizer(Authorizer::reverify_all_tokens));
            }
            ToWorker::SurveyCredentials => self.with_authorizer(Authorizer::survey_credentials),
            ToWorker::Disconnect(endpoint) => self.apply_change(|Self { conns, io, .. }| {
                conns.disconnect_agents(io, |agent| agent.is_registered_for(&endpoint));
            }),
            ToWorker::UpdateRevocations(update) => self.apply_change(|worker| {
                worker.with_authorizer(|authorizer, cx| authorizer.update_revocations(cx, &update));
            }),
            ToWorker::PasswordChecked(result) => {
                self.with_authorizer(|authorizer, cx| authorizer.on_password_checked(cx, result));
            }
            ToWorker::CodeRedeemed(id, result) => {
                self.with_authorizer(|authorizer, cx| authorizer.on_code_redeemed(cx, id, *result));
            }
            ToWorker::Snapshot(new) => self.apply_change(|worker| worker.apply_snapshot(new)),
            ToWorker::PortChanged(change, result) => {
                self.public_ports.on_result(self.io.now(), &change, result.err());
                self.report_ports();
            }
            ToWorker::Quota(QuotaDecision::Reservation(conn, result)) => {
                self.handle_reservation(conn, &result);
            }
            ToWorker::Quota(QuotaDecision::RatesExceeded(rates)) => {
                self.limiter.on_rates_exceeded(self.io.now(), &rates);
            }
            ToWorker::ClientUsage(from, usage) => self.sum_client_usage(from, usage),
            ToWorker::RateReceipts(receipts) => self.handle_rate_receipts(&receipts),
            ToWorker::Bandwidth(usage) => self.shaper.on_report(self.io.now(), &usage),
        }
    }

    /// Reports the usage of clients to the worker that sums it.
    #[inline(never)]
    pub(super) fn report_client_usage(&mut self, usage: ClientUsage) {
        self.send_to_worker(Totals::WORKER, ToWorker::ClientUsage(self.io.id, usage));
    }

    fn sum_client_usage(&mut self, from: WorkerId, usage: ClientUsage) {
        for (worker, message) in self.client_totals.add(&self.io, from, usage) {
            self.send_to_worker(worker, message);
        }
    }

    /// Sends a message to a worker. A message to this worker is handled at once.
    fn send_to_worker(&mut self, worker: WorkerId, message: ToWorker) {
        if worker == self.io.id {
            self.receive(message);
        } else {
            self.io.actions.push_back(message.send(worker));
        }
    }

    /// Performs the actions for metrics and logs that a dropped connection has left.
    pub(super) fn report_last_action(&mut self, conn: ConnId, role: Role, action: Action) {
        match action {
            Action::RequestStarted => self.reporter.count_request_start(self.io.now(), Some(role)),
            Action::RequestEnded(..)
            | Action::RelayedCallEnded { .. }
            | Action::LimitReached(..)
            | Action::UntrustedProxy(_)
            | Action::Log(_) => self.perform_action(conn, action),
            // Ignore the remaining actions. In particular, the callees of the aborted calls
            // need no reset, because their connections are closing too.
            Action::RouteCall(..)
            | Action::Check(_)
            | Action::LogLogin(_)
            | Action::ToCallee(..)
            | Action::ToCaller(..)
            | Action::DetachBody(..)
            | Action::ReleaseTarget(..)
            | Action::BeginSession(..)
            | Action::AvoidTarget(_)
            | Action::MarkBusy(_)
            | Action::AdminRequest(_)
            | Action::SyncRequest(_)
            | Action::RegisterAgent(_)
            | Action::ConnectTcp(_)
            | Action::AddUpstream(..)
            | Action::RemoveUpstream(..)
            | Action::ReportTunnelState(..)
            | Action::ReportHistory(_)
            | Action::AgentReturned(_)
            | Action::TunnelUnresponsive
            | Action::TunnelResponsive
            | Action::TunnelRetired
            | Action::LinkSilenceChanged(_)
            | Action::LinkUp(_)
            | Action::LinkDraining(_)
            | Action::LinkDown(..)
            | Action::SendFin
            | Action::Closed => {}
        }
    }

    pub(super) fn perform_steps(&mut self, steps: Vec<Step>) {
        for step in steps {
            self.perform_step(step);
        }
    }

    /// Performs a step of the shutdown.
    pub(super) fn perform_step(&mut self, step: Step) {
        match step {
            Step::ReportDraining => {
                let calls = self.router.loads().total();
                self.io.send_to_control_plane(ToControlPlane::Draining(calls));
            }
            Step::CloseListeners(ports) => {
                self.public_ports.stop(self.lifecycle.keeps_udp_ports());
                self.report_ports();
                let redirect = self.io.config.https_port.map(|_| Port::Redirect);
                let ports = ports.iter().copied().chain(redirect);
                self.io.actions.extend(ports.map(host::Action::Unlisten));
            }
            Step::CloseGossipListener => {
                self.io.actions.push_back(host::Action::Unlisten(Port::Gossip));
            }
            Step::Notify(step) => {
                self.conns.for_each(&self.io, |entry, now| self.lifecycle.notify(entry, now, step));
            }
            Step::ReportIdle => {
                self.io.send_to_control_plane(ToControlPlane::WorkerIdle(self.io.id));
            }
            Step::ReportTraffic => {
                if self.io.has_tenants() {
                    // A call that has just ended is counted only when its connection is polled.
                    self.serve_clients();
                    self.reporter.report_traffic(&mut self.io, &mut self.conns);
                }
            }
            Step::ReportInterrupted => {
                let calls = self.router.loads().total();
                self.io.send_to_control_plane(ToControlPlane::Closed(calls));
            }
            Step::DropAllButQueries => {
                self.drop_connections(|role| !matches!(role, Role::Peer | Role::PeerQuery));
            }
            Step::DropAll => self.drop_connections(|_| true),
            Step::Done => self.io.actions.push_back(host::Action::Done),
        }
    }

    /// Applies a transition of the lifecycle, and performs its steps.
    fn advance_lifecycle(&mut self, transition: fn(&mut Lifecycle, Instant) -> Vec<Step>) {
        let steps = transition(&mut self.lifecycle, self.io.now());
        self.perform_steps(steps);
    }

    /// Reports what keeps the ports of a draining single server open.
    fn report_activity(&mut self) {
        let now = self.io.now();
        let survey = Survey::new(now, &mut self.conns, !self.unsent_bodies.is_empty());
        let activity = self.lifecycle.activity(now, &survey);
        self.io.send_to_control_plane(ToControlPlane::Activity(activity));
    }

    fn drop_connections(&mut self, is_match: impl Fn(Role) -> bool) {
        for conn in self.conns.select(|entry| is_match(entry.connection().role())) {
            self.remove_connection(conn);
        }
    }

    fn on_verified(
        &mut self,
        port: Port,
        token: Token,
        result: Result<Arc<Principal>, TokenError>,
    ) {
        if port == Port::Upstream {
            self.reporter.on_token_verified(&token);
        }
        self.with_authorizer(|authorizer, cx| authorizer.on_verified(cx, &(port, token), result));
    }

    /// Counts the data in a stream event that another worker has sent.
    fn count_forwarded_data(&mut self, event: &StreamEvent) {
        if let StreamEvent::Data { bytes, .. } = event {
            self.limiter.on_received(self.io.now(), bytes.len());
        }
    }
}
