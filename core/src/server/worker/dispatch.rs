//! Passes the actions of connections, and the messages of other threads, to their handlers.

use super::Worker;
use super::authorizer::Authorizer;
use super::authorizer::Share;
use super::connections::Kind;
use crate::access::quotas::Owner;
use crate::basics::id::ConnId;
use crate::interface::host::{self, Port};
use crate::proxy::local_response;
use crate::routing::{RouteKey, Target};
use crate::server::check::Check;
use crate::server::connection::Action;
use crate::server::message::{ToDriver, ToNode, ToWorker};

impl Worker {
    pub(super) fn carry_out(&mut self, conn: ConnId, action: Action) {
        match action {
            Action::Begin(sought, token) => self.begin_call(sought, token),
            Action::Check(check) => self.check(conn, check),
            Action::LogLogin(notice) => self.actions.push_back(ToDriver::LogLogin(notice).send()),
            Action::Ask(target, call, stream_event) => {
                self.send_to_callee(target, call, stream_event)
            }
            Action::Answer(call, stream_event) => self.send_to_caller(call, stream_event),
            Action::Detach(call, rest) => self.forward_remainder(call, rest),
            Action::Leave(target) => self.loads.end(target),
            Action::Avoid(target) => self.loads.avoid(self.clock.now(), target),
            Action::Busy(target) => {
                if self.loads.mark_busy(self.clock.now(), target) {
                    self.send_to_node(ToNode::Busy(target));
                }
            }
            Action::Begun => self.count_request(self.role(conn)),
            Action::Ended(outcome, sample) => self.count_end(&outcome, sample),
            Action::Relayed { answered, stalls } => {
                self.counters.end_relayed(answered, stalls);
            }
            Action::Admin(request) => self.start_admin_request((conn, None), *request),
            Action::Consult(bytes) => {
                self.send_to_node(ToNode::SyncRequest { worker: self.id, conn, bytes });
            }
            Action::Register(admitted) => self.register(conn, *admitted),
            Action::ConnectTcp(request) => self.connect_tcp(conn, *request),
            Action::Shortcut(action) => self.handle_shortcut(conn, action),
            Action::Serves(endpoint, holder) => self.serves(conn, endpoint, holder),
            Action::Leaves(endpoint, reason) => self.leaves(conn, endpoint, reason),
            Action::AgentState(endpoint, state) => {
                let target = Target::Tunnel { worker: self.id, conn };
                self.send_to_node(ToNode::AgentState { endpoint, target, state });
            }
            Action::History(report) => self.report_to_history(conn, *report),
            Action::Returned(key) => self.send_to_node(ToNode::AgentReturned(key)),
            Action::Silent => {
                self.send_to_node(ToNode::Suspect(Target::Tunnel { worker: self.id, conn }));
            }
            Action::Alive => {
                let target = Target::Tunnel { worker: self.id, conn };
                self.send_to_node(ToNode::Trust(target));
            }
            Action::Retired => self.retire(conn),
            Action::LinkUp(instance) => self.link_up(instance),
            Action::LinkLeaving(instance) => self.links.mark_leaving(instance),
            Action::LinkDown(instance, why) => self.link_down(instance, conn, why),
            Action::Malformed(event) => self.log_malformed(*event),
            Action::Log(log_event) => self.log(*log_event),
            Action::Finish => self.actions.push_back(host::Action::Finish(conn)),
            Action::Closed => self.remove(conn),
        }
    }

    /// Starts a check for a connection, and delivers the decision if it is already known.
    fn check(&mut self, conn: ConnId, check: Check) {
        let is_routed =
            |id: &_| !self.routes.upstreams(&RouteKey::http(Clone::clone(id))).is_empty();
        match check {
            Check::RateLimit(serial, address) => self.charge_address(conn, serial, address),
            Check::Online(serial, endpoint) => {
                let status = if is_routed(&endpoint) { 200 } else { 404 };
                self.deliver_reply((conn, Some(serial)), local_response::plain_text(status, ""));
            }
            Check::TunnelQuota(key, claims) => self.claim(conn, key, claims),
            Check::Token(port, token, owner) => {
                // Endpoints without an upstream have one share of the verifications together,
                // because a client can make up any number of names.
                let owner = owner.filter(|it| !matches!(it, Owner::Endpoint(id) if !is_routed(id)));
                let share = Share::new(port, owner, &self.snapshot.registry);
                self.authorize(|it, cx| it.verify(cx, conn, (port, token), Some(share)));
            }
            Check::Api(serial, request) => self.start_admin_request((conn, Some(serial)), *request),
            Check::Page(serial, page) => {
                self.deliver_reply((conn, Some(serial)), self.renderer.page(page));
            }
            Check::Session(serial, presented) => {
                self.authorize(|it, cx| it.check_session(cx, (conn, serial), &presented));
            }
            Check::Login(serial, step) => {
                self.authorize(|it, cx| it.login_step(cx, (conn, serial), *step));
            }
            Check::Password(serial, check) => {
                self.authorize(|it, cx| it.check_password(cx, (conn, serial), check));
            }
        }
    }

    pub(super) fn receive(&mut self, message: ToWorker) {
        match message {
            ToWorker::CallerEvent { to, call, event } => self.caller_event(to, call, event, true),
            ToWorker::RelayedRequest { to, call, event } => {
                self.caller_event(to, call, event, false)
            }
            ToWorker::CalleeEvent { call, event } => self.callee_event(call, event),
            ToWorker::Accepting(conn, info) => self.accepting = Some((conn, info)),
            ToWorker::Routes(routes) => self.routes = routes,
            ToWorker::OfferShortcut { tunnel, first, wanted } => {
                self.offer_shortcut(tunnel, first, wanted);
            }
            ToWorker::ReportAccess(conn, report) => {
                self.with_agent(conn, |agent, _| agent.send_access(&report));
            }
            ToWorker::Peers(peers) => self.update_peers(peers),
            ToWorker::SyncResponse { to, bytes } => {
                self.reply(to, local_response::ok(b"application/octet-stream", &bytes));
            }
            ToWorker::AdminResponse(ask, response) => self.finish_admin_request(ask, response),
            ToWorker::Gather(query, request) => self.gather(query, &request),
            ToWorker::Ready(ready) => {
                self.ready = ready;
                self.each(|entry, _| {
                    if let Kind::Admin(admin) = &mut entry.kind {
                        admin.ready(ready);
                    }
                });
            }
            ToWorker::Suspect(target) => self.suspect(target),
            ToWorker::Trust(target) => self.loads.trust(target),
            ToWorker::Busy(target) => _ = self.loads.mark_busy(self.clock.now(), target),
            ToWorker::Shed(count) => self.shed(count),
            ToWorker::DeferMoves => self.defer_moves(),
            ToWorker::AskAllToMove => self.ask_all_to_move(),
            ToWorker::AskToMove(conn) => self.ask_to_move(conn),
            ToWorker::Overloaded(since) => self.overloaded(since),
            ToWorker::MoveAgents(since) => self.move_agents(since),
            ToWorker::AwaitAgents(waits) => self.await_agents(waits),
            ToWorker::Drain => self.linger(),
            ToWorker::CloseAll => self.close_all(),
            ToWorker::Stop => self.leave(),
            ToWorker::RetryRouting(sought) => self.begin(sought, true),
            ToWorker::LinkLost(instance) => self.avoid_node(instance),
            ToWorker::CertificateExpiry(port, at) => {
                self.counters.ports.of(port).certificate_ends = at;
            }
            ToWorker::UnusableFiles(count) => self.counters.unusable_files = count,
            ToWorker::Verified { port, token, found } => {
                if port == Port::Upstream {
                    self.history.verified(&token);
                }
                self.authorize(|it, cx| it.verified(cx, &(port, token), found));
            }
            ToWorker::Lapsed(token, cause, grant) => self.history.announce(token, cause, grant),
            ToWorker::HandshakeFailed(failure) => self.report_handshake(&failure),
            ToWorker::VerifyAgain => self.authorize(Authorizer::verify_again),
            ToWorker::SurveyCredentials => self.authorize(Authorizer::survey_credentials),
            ToWorker::Disconnect(endpoint) => self.disconnect_if(|agent| agent.is_for(&endpoint)),
            ToWorker::Revoked(revocation) => self.authorize(|it, cx| it.enforce(cx, &revocation)),
            ToWorker::UpdateRevocations(update) => {
                self.authorize(|it, cx| it.update_revocations(cx, &update));
            }
            ToWorker::PasswordChecked(result) => {
                self.authorize(|it, cx| it.password_checked(cx, result));
            }
            ToWorker::CodeRedeemed(id, result) => {
                self.authorize(|it, cx| it.code_redeemed(cx, id, *result));
            }
            ToWorker::Snapshot(snapshot) => {
                self.report_deleted_tenants(&snapshot.registry);
                self.apply_snapshot(snapshot);
            }
            ToWorker::PortChanged(change, result) => {
                self.public_ports.on_result(self.clock.now(), &change, result.err());
                self.report_ports();
            }
            ToWorker::Quota(decision) => self.handle_quota_decision(decision),
            ToWorker::RateReceipts(receipts) => self.handle_receipts(&receipts),
            ToWorker::Bandwidth(report) => self.shaper.on_report(self.clock.now(), &report),
        }
    }
}
