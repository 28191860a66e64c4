//! An agent's opening handshake: admission, token verification, quotas and registration.

use super::{AgentConnection, PendingCheck, Registration, ReportedState, Stage};
use crate::access::auth::Token;
use crate::access::quotas::{Limit, Owner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::history::Cause;
use crate::interface::host::Port;
use crate::interface::log_event::LogEvent;
use crate::node::connections::admit::AdmittedRegistration;
use crate::node::connections::check::Check;
use crate::node::connections::connection::Action;
use crate::node::connections::tunnel::agent_distance::DistanceMeter;
use crate::node::connections::tunnel::handshake;
use crate::node::connections::tunnel::silence::SilenceDetector;
use crate::node::model::access::Lease;
use crate::protocols::http1::server as http1;
use crate::protocols::protection::REMOTE_AGENT_MESSAGE;
use crate::protocols::{rpc, tcp};
use crate::proxy::local_response;
use crate::routing::Protocol;

impl AgentConnection {
    /// Processes the events of the handshake.
    pub(super) fn poll_handshake(&mut self, now: Instant) {
        while let Stage::Opening(handshake) = &mut self.stage {
            match handshake.poll(now) {
                Some(handshake::Event::Request(request)) => self.on_request(now, &request),
                Some(handshake::Event::Malformed(reason)) => self.refuse(now, reason),
                // This event never occurs on an agent connection: only other nodes send gossip sync
                // requests and status queries.
                Some(handshake::Event::PeerQuery(..)) => {}
                Some(handshake::Event::SendFin) => self.actions.push_back(Action::SendFin),
                Some(handshake::Event::Closed) => self.close(Reason::Closed),
                None => return,
            }
        }
    }

    fn on_request(&mut self, now: Instant, request: &http1::Request) {
        if self.admission.refuses_remote_agent(Port::Upstream, &request.head) {
            let reason = Reason::Forbidden;
            let reply = local_response::error_with_message(reason, &REMOTE_AGENT_MESSAGE, "");
            let event =
                LogEvent::Refused { port: Port::Upstream, peer: self.peer, reason, suppressed: 0 };
            return self.refuse_with(now, reply, event);
        }
        self.actions
            .extend(self.admission.returning_agent_key(&request.head).map(Action::AgentReturned));
        let token = self.admission.extract_token(Port::Upstream, &request.head.fields, None);
        match (self.admission.validate_registration(request, Port::Upstream, self.peer.ip()), token)
        {
            (Ok(admitted), Ok(None)) => self.claim_quota(now, admitted),
            (Ok(admitted), Ok(Some(token))) => {
                let waiting = PendingCheck::Token(admitted, token.clone());
                self.pending_check = Some(Box::new(waiting));
                self.request_verification(token, Owner::from_address(self.peer.ip()));
            }
            (Ok(admitted), Err(reason)) => self.refuse_agent(now, reason, &admitted, None, ""),
            (Err(reason), _) => self.refuse(now, reason),
        }
    }

    /// Requests the verification of a token, from the share of `owner`.
    pub(super) fn request_verification(&mut self, token: Token, owner: Owner) {
        self.actions.push_back(Action::Check(Check::Token(Port::Upstream, token, Some(owner))));
    }

    /// Registers an agent, after asking the control plane if any tunnel quota applies.
    pub(super) fn claim_quota(&mut self, now: Instant, admitted: AdmittedRegistration) {
        let registry = &self.admission.snapshot.registry;
        if registry.is_pending {
            let reply =
                local_response::error_with_message(Reason::Overloaded, &PENDING_MESSAGE, "");
            return self.refuse_temporarily(
                now,
                &admitted,
                (Reason::Overloaded, Cause::Overloaded),
                reply,
            );
        }
        let is_suspended = admitted.token.as_ref().is_some_and(|(_, access)| access.is_suspended());
        if is_suspended || registry.is_endpoint_suspended(&admitted.key.id) {
            let why = (Reason::Forbidden, Cause::TenantSuspended);
            return self.refuse_temporarily(now, &admitted, why, suspended_response());
        }
        if core::mem::take(&mut self.needs_room_check) {
            self.pending_check = Some(Box::new(PendingCheck::Quotas(admitted)));
            return self.actions.push_back(Action::Check(Check::TunnelRoom));
        }
        let subject = admitted.token.as_ref().and_then(|(_, access)| access.subject());
        let config = &self.admission.config;
        // The upstream port has already counted its connections when it accepted them.
        let connection = self.admission.proxies().connection_claim(Port::Upstream, self.peer.ip());
        let mut claims = Vec::from_iter(connection.filter(|_| admitted.arrival.on_proxy_port));
        claims.extend(config.quotas.claims_for_tunnel(&admitted.key.id, subject));
        let id = &admitted.key.id;
        let plain_name_user =
            admitted.token.as_ref().and_then(|(_, access)| access.plain_name_user(id));
        let limits = registry.tunnel_limits(plain_name_user.unwrap_or_else(|| id.tenant_name()));
        let plain_name_user = plain_name_user.map(Arc::<str>::from);
        let is_counted = limits.is_some() || plain_name_user.is_some();
        if admitted.shortcut.is_some() && limits.is_some_and(|limits| limits.tunnels.is_some()) {
            // The shortcut could take the tunnel that one of the tenant's agents needs.
            let reply = local_response::error_response(Reason::QuotaExceeded, "");
            let why = (Reason::QuotaExceeded, Cause::QuotaExceeded);
            return self.refuse_temporarily(now, &admitted, why, reply);
        } else if claims.is_empty() && (!is_counted || admitted.shortcut.is_some()) {
            return self.register(now, admitted);
        }
        let endpoint = admitted.key.clone();
        self.pending_check = Some(Box::new(PendingCheck::Quotas(admitted)));
        self.actions.push_back(Action::Check(Check::TunnelQuota(
            endpoint,
            claims,
            plain_name_user,
        )));
    }

    /// Registers or refuses the agent that waits for a decision on its tunnel quotas.
    pub(super) fn handle_quota_decision(&mut self, now: Instant, result: Result<(), Limit>) {
        let Some(waiting) = self.pending_check.take() else { return };
        let PendingCheck::Quotas(admitted) = *waiting else { return };
        let Err(limit) = result else { return self.register(now, admitted) };
        let reason = Reason::QuotaExceeded;
        let reply = local_response::error_with_message(reason, &limit, "");
        match limit {
            Limit::Node(_) => {
                let token = admitted.token.as_ref().map(|(token, _)| token);
                self.actions.extend(admitted.refusal_report(token, reason));
                let event = LogEvent::Refused {
                    port: Port::Upstream,
                    peer: self.peer,
                    reason,
                    suppressed: 0,
                };
                self.refuse_with(now, reply, event);
            }
            Limit::Tenant(_) => {
                self.refuse_temporarily(now, &admitted, (reason, Cause::QuotaExceeded), reply);
            }
        }
    }

    pub(super) fn register(&mut self, now: Instant, admitted: AdmittedRegistration) {
        let AdmittedRegistration { key, response, token, shortcut, arrival, origin } = admitted;
        let Some(mut handshake) = self.stage.take_handshake() else { return };
        if key.protocol != Protocol::Http {
            handshake.limits = Arc::new(tcp::tunnel_limits(&self.admission.config.limits));
        }
        let config = &self.admission.config;
        let mut tunnel = handshake.into_tunnel(now, response, &config.identity());
        let account = self.admission.snapshot.registry.memory_account(&key.id);
        tunnel.set_accounting(rpc::Accounting::Tunnel(config.memory.clone(), account));
        self.stage = Stage::Open(Box::new(tunnel));
        self.registration = Some(Box::new(Registration {
            key,
            bypassed_node: shortcut.map(|shortcut| shortcut.owning_node),
            is_serving: false,
            asked_to_move: false,
            paused: false,
            reported_state: ReportedState::default(),
            serving_since: now,
            agent_identity: None,
            rtt: None,
            silence: SilenceDetector::default(),
            distance: DistanceMeter::default(),
            suspicion_deadline: None,
            response_deadline: None,
            lease: token.map(|(token, access)| Box::new((token, Lease::new(now, access)))),
            replacement_token: None,
            arrival: Some(Box::new(arrival)),
            origin,
            close_cause: None,
            unpublished_report: None,
        }));
    }

    fn refuse(&mut self, now: Instant, reason: Reason) {
        let event =
            LogEvent::Refused { port: Port::Upstream, peer: self.peer, reason, suppressed: 0 };
        self.refuse_with(now, local_response::registration_error(reason), event);
    }

    /// Refuses an agent's handshake, and logs the endpoint and the token's subject, which may be
    /// empty.
    pub(super) fn refuse_agent(
        &mut self,
        now: Instant,
        reason: Reason,
        admitted: &AdmittedRegistration,
        token: Option<&Token>,
        subject: &str,
    ) {
        self.actions.extend(admitted.refusal_report(token, reason));
        let endpoint = admitted.key.id.to_string();
        let subject = subject.into();
        let peer = self.peer;
        let event = LogEvent::AgentRefused { endpoint, subject, peer, reason, suppressed: 0 };
        self.refuse_with(now, local_response::registration_error(reason), event);
    }

    /// Refuses an authorized agent with a response that makes the agent retry.
    fn refuse_temporarily(
        &mut self,
        now: Instant,
        admitted: &AdmittedRegistration,
        (reason, cause): (Reason, Cause),
        reply: local_response::Reply,
    ) {
        let (token, subject) =
            admitted.token.as_ref().map(|(token, access)| (token, access.name())).unzip();
        self.actions.extend(admitted.refusal_report_with_cause(token, reason, Some(cause)));
        let endpoint = admitted.key.id.to_string();
        let subject = subject.unwrap_or("").into();
        let event =
            LogEvent::AgentRefused { endpoint, subject, peer: self.peer, reason, suppressed: 0 };
        self.refuse_with(now, reply, event);
    }

    fn refuse_with(&mut self, now: Instant, reply: local_response::Reply, event: LogEvent) {
        if let Stage::Opening(handshake) = &mut self.stage {
            handshake.reply(now, reply);
        }
        self.actions.push_back(Action::log(event));
    }
}

/// Returns the response to an agent of a suspended tenant. With status 403, the agent would exit.
fn suspended_response() -> local_response::Reply {
    let json = local_response::error_body(&SUSPENDED_MESSAGE, "tenant_suspended", "");
    let mut reply = local_response::json(423, json.as_bytes());
    reply.0.fields.push(b"retry-after", b"1");
    reply
}

const SUSPENDED_MESSAGE: &str = "the endpoint's tenant is suspended: contact the server's operator";
const PENDING_MESSAGE: &str = "this node has not received the cluster's objects yet: retry later";
