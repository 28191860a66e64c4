//! Passes the actions of connections, and the messages of other threads, to their handlers.

use super::Worker;
use super::authorizer::Authorizer;
use super::authorizer::VerificationShare;
use crate::access::quotas::Owner;
use crate::basics::id::ConnId;
use crate::interface::host::{self, Port};
use crate::node::connections::check::Check;
use crate::node::connections::connection::Action;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::{DriverRequest, ToControlPlane, ToWorker};
use crate::proxy::local_response;
use crate::routing::{RouteKey, Target};

impl Worker {
    pub(super) fn perform_action(&mut self, conn: ConnId, action: Action) {
        match action {
            Action::RouteCall(sought, token) => self.begin_call(sought, token),
            Action::Check(check) => self.start_check(conn, check),
            Action::LogLogin(notice) => {
                self.actions.push_back(DriverRequest::LogLogin(notice).send());
            }
            Action::ToCallee(target, call, stream_event) => {
                self.send_to_callee(target, call, stream_event);
            }
            Action::ToCaller(call, stream_event) => self.send_to_caller(call, stream_event),
            Action::DetachBody(call, rest) => self.forward_unsent_body(call, rest),
            Action::ReleaseTarget(target, tag) => self.loads.release(target, tag),
            Action::BeginSession(target, tag) => self.loads.begin_session(target, tag),
            Action::AvoidTarget(target) => self.loads.avoid(self.clock.now(), target),
            Action::MarkBusy(target) => {
                if self.loads.mark_busy(self.clock.now(), target) {
                    self.send_to_control_plane(ToControlPlane::TargetBusy(target));
                }
            }
            Action::RequestStarted => self.count_request_start(self.connection_role(conn)),
            Action::RequestEnded(outcome, sample) => self.count_request_end(&outcome, sample),
            Action::RelayedCallEnded { is_complete, stalls } => {
                self.counters.count_relayed_end(is_complete, stalls);
            }
            Action::AdminRequest(request) => self.start_admin_request((conn, None), *request),
            Action::SyncRequest(bytes) => {
                self.send_to_control_plane(ToControlPlane::SyncRequest {
                    worker: self.id,
                    conn,
                    bytes,
                });
            }
            Action::RegisterAgent(admitted) => self.register_agent(conn, *admitted),
            Action::ConnectTcp(request) => self.connect_tcp(conn, *request),
            Action::Shortcut(action) => self.handle_shortcut(conn, action),
            Action::AddUpstream(endpoint, holder) => self.add_upstream(conn, endpoint, holder),
            Action::RemoveUpstream(endpoint, reason) => {
                self.remove_upstream(conn, endpoint, reason);
            }
            Action::AgentRestricted(restrictions) => self.report_restrictions(conn, restrictions),
            Action::AgentStateChanged(endpoint, state) => {
                let target = Target::Tunnel { worker: self.id, conn };
                self.send_to_control_plane(ToControlPlane::AgentState { endpoint, target, state });
            }
            Action::AgentDistanceChanged(endpoint, distance) => {
                let target = Target::Tunnel { worker: self.id, conn };
                let message = ToControlPlane::AgentDistance { endpoint, target, distance };
                self.send_to_control_plane(message);
            }
            Action::ReportHistory(report) => self.report_to_history(conn, *report),
            Action::AgentReturned(key) => {
                self.send_to_control_plane(ToControlPlane::AgentReturned(key));
            }
            Action::TunnelUnresponsive => {
                self.send_to_control_plane(ToControlPlane::SuspectTunnel(Target::Tunnel {
                    worker: self.id,
                    conn,
                }));
            }
            Action::TunnelResponsive => {
                let target = Target::Tunnel { worker: self.id, conn };
                self.send_to_control_plane(ToControlPlane::ClearSuspicion(target));
            }
            Action::TunnelSilence { endpoint, is_silent } => {
                let target = Target::Tunnel { worker: self.id, conn };
                let message = ToControlPlane::TunnelSilence { endpoint, target, is_silent };
                self.send_to_control_plane(message);
            }
            Action::TunnelRetired => self.retire_tunnel(conn),
            Action::LinkUp(instance) => self.on_link_up(instance),
            Action::LinkSilenceChanged(instance) => self.on_link_silence_changed(instance),
            Action::LinkDraining(instance) => self.links.mark_draining(instance),
            Action::LinkDown(instance, why) => self.on_link_down(instance, conn, why),
            Action::LimitReached(limit, endpoint) => self.report_limit(limit, endpoint.as_ref()),
            Action::LogMalformed(event) => self.log_malformed(*event),
            Action::Report(event) => self.events.push(*event),
            Action::Log(log_event) => self.log(*log_event),
            Action::SendFin => self.actions.push_back(host::Action::Finish(conn)),
            Action::Closed => self.remove_connection(conn),
        }
    }

    /// Starts a check for a connection, and delivers the decision if it is already known.
    fn start_check(&mut self, conn: ConnId, check: Check) {
        let is_routed =
            |id: &_| !self.routes.upstreams(&RouteKey::http(Clone::clone(id))).is_empty();
        match check {
            Check::RateLimit(serial, address) => self.rate_limit_address(conn, serial, address),
            Check::EndpointOnline(serial, endpoint) => {
                let status = if is_routed(&endpoint) { 200 } else { 404 };
                self.deliver_reply((conn, Some(serial)), local_response::plain_text(status, ""));
            }
            Check::TunnelQuota(key, claims, plain_name_user) => {
                self.claim_tunnel_quota(conn, key, claims, plain_name_user);
            }
            Check::Token(port, token, owner) => {
                // Endpoints without an upstream have one share of the verifications together,
                // because a client can make up any number of names.
                let owner = owner.filter(|it| !matches!(it, Owner::Endpoint(id) if !is_routed(id)));
                let share = VerificationShare::new(port, owner, &self.snapshot.registry);
                self.with_authorizer(|it, cx| {
                    it.verify_token(cx, conn, (port, token), Some(share));
                });
            }
            Check::RunApiRequest(serial, request) => {
                self.start_admin_request((conn, Some(serial)), *request);
            }
            Check::RenderPage(serial, page) => {
                self.deliver_reply((conn, Some(serial)), self.renderer.render_page(page));
            }
            Check::Session(serial, presented) => {
                self.with_authorizer(|it, cx| it.check_session(cx, (conn, serial), &presented));
            }
            Check::Login(serial, step) => {
                self.with_authorizer(|it, cx| it.perform_login_step(cx, (conn, serial), *step));
            }
            Check::Password(serial, check) => {
                self.with_authorizer(|it, cx| it.check_password(cx, (conn, serial), check));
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
            ToWorker::Routes(routes) => self.routes = routes,
            ToWorker::OfferShortcut { tunnel, entry_node, should_open } => {
                self.offer_shortcut(tunnel, entry_node, should_open);
            }
            ToWorker::ReportAccess(conn, report) => {
                self.with_agent(conn, |agent, _| agent.send_access_report(&report));
            }
            ToWorker::Peers(peers) => self.update_peers(peers),
            ToWorker::NodeDistances(distances) => self.links.distances = distances,
            ToWorker::SyncResponse { to, bytes } => {
                self.reply(to, local_response::ok(b"application/octet-stream", &bytes));
            }
            ToWorker::AdminResponse(ask, response) => self.finish_admin_request(ask, response),
            ToWorker::Query(query, request) => self.answer_query(query, &request),
            ToWorker::Ready(ready) => self.set_ready(ready),
            ToWorker::SuspectTunnel(target) => self.suspect_tunnel(target),
            ToWorker::ProbeTunnel(conn) => self.with_agent(conn, AgentConnection::probe_urgently),
            ToWorker::ClearSuspicion(target) => self.loads.trust(target),
            ToWorker::TargetBusy(target) => _ = self.loads.mark_busy(self.clock.now(), target),
            ToWorker::ShedAgents(count) => self.shed_agents(count),
            ToWorker::DeferMoves => self.defer_moves(),
            ToWorker::AskAllToMove => self.ask_all_to_move(),
            ToWorker::AskToMove(conn) => self.ask_to_move(conn),
            ToWorker::Overloaded(since) => self.shed_clients(since),
            ToWorker::MoveAgents(since) => self.move_agents(since),
            ToWorker::AwaitAgents(waits) => self.set_awaiting_agents(waits),
            ToWorker::Drain => self.start_drain_delay(),
            ToWorker::DrainSingle => self.start_single_drain(),
            ToWorker::ReportActivity => self.report_activity(),
            ToWorker::ClosePorts => self.close_single_ports(),
            ToWorker::CloseAll => self.close_all(),
            ToWorker::Stop => self.start_final_shutdown(),
            ToWorker::RetryRouting(sought) => self.retry_routing(sought),
            ToWorker::LinkLost(instance) => self.avoid_node(instance),
            ToWorker::CertificateExpiry(port, at) => {
                self.counters.ports.for_port(port).certificate_ends = at;
            }
            ToWorker::UnusableFiles(count) => self.counters.unusable_files = count,
            ToWorker::Verified { port, token, result: found } => {
                if port == Port::Upstream {
                    self.refusal_history.on_verified(&token);
                }
                self.with_authorizer(|it, cx| it.on_verified(cx, &(port, token), found));
            }
            ToWorker::TokenExpiredOrRevoked(token, cause, grant) => {
                self.refusal_history.set_explanation(token, cause, grant);
            }
            ToWorker::HandshakeFailed(failure) => self.report_handshake_failure(&failure),
            ToWorker::VerifyAgain => self.with_authorizer(Authorizer::reverify_all_tokens),
            ToWorker::SurveyCredentials => self.with_authorizer(Authorizer::survey_credentials),
            ToWorker::Disconnect(endpoint) => {
                self.disconnect_if(|agent| agent.is_registered_for(&endpoint));
            }
            ToWorker::Revoked(revocation) => {
                self.with_authorizer(|it, cx| it.enforce(cx, &revocation));
            }
            ToWorker::UpdateRevocations(update) => {
                self.with_authorizer(|it, cx| it.update_revocations(cx, &update));
            }
            ToWorker::PasswordChecked(result) => {
                self.with_authorizer(|it, cx| it.on_password_checked(cx, result));
            }
            ToWorker::CodeRedeemed(id, result) => {
                self.with_authorizer(|it, cx| it.on_code_redeemed(cx, id, *result));
            }
            ToWorker::Snapshot(snapshot) => {
                self.report_traffic_on_tenant_deletion(&snapshot.registry);
                self.forget_limits_of_deleted_tenants(&snapshot.registry);
                self.apply_snapshot(snapshot);
            }
            ToWorker::PortChanged(change, result) => {
                self.public_ports.on_result(self.clock.now(), &change, result.err());
                self.report_ports();
            }
            ToWorker::Quota(decision) => self.handle_quota_decision(decision),
            ToWorker::RateReceipts(receipts) => self.handle_rate_receipts(&receipts),
            ToWorker::Bandwidth(report) => self.shaper.on_report(self.clock.now(), &report),
        }
    }
}
