//! Runs the admission checks of a client request, and suspends the request while a check waits for
//! the worker.

use super::registration::Registration;
use super::{Exchange, login};
use crate::access::auth::Token;
use crate::access::auth::principal::TokenError;
use crate::access::endpoints::admitted::{AdmittedRequest, Proof};
use crate::access::endpoints::{EffectiveRule, basic_challenge};
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::connections::admin_request::IncomingRequest;
use crate::node::connections::admit::{
    Admission, ConnectMethod, Credentials, LoginRoute, Refusal, check_path_and_method,
};
use crate::node::connections::check::{Check, Decision, LoginStep};
use crate::node::connections::client::Client;
use crate::node::connections::connection::Action;
use crate::node::model::access::Access;
use crate::node::model::login::Error;
use crate::node::model::login::flow::Outcome;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::resume;
use crate::proxy::local_response::Reply;
use crate::routing::EndpointId;
use http::{Method, Version};

/// An HTTP request or a TCP connection for an endpoint, until it is admitted.
#[derive(Debug)]
pub(super) struct UnadmittedCall {
    /// The endpoint, or why the request is invalid.
    pub(super) endpoint: Result<EndpointId, Reason>,
    /// The head as the client has sent it.
    pub(super) head: RequestHead,
    pub(super) kind: CallKind,
    /// The address against whose rate limit the request has yet to be counted.
    pub(super) rate_limit_address: Option<IpAddr>,
    /// The request's part in a login, until a check has handled it.
    pub(super) login_route: Option<LoginRoute>,
    /// The response to send instead of proxying the request, once the request is admitted.
    pub(super) local_response: Option<Box<Reply>>,
}

/// What the call of a [`UnadmittedCall`] needs.
#[derive(Debug)]
pub(super) enum CallKind {
    Http {
        version: Version,
        end: bool,
        upgrade: bool,
    },
    /// Holds the request that asks the agent to connect.
    Tcp(Box<RequestHead>),
}

/// A request that the node handles itself, once it has passed the per-address rate limit.
#[derive(Debug)]
pub(super) enum LocalRequest {
    Respond(Reply),
    Refuse(Refusal),
    Api(Box<IncomingRequest>),
    Register(Box<Registration>),
}

/// Why a check does not pass a request on to the next check.
pub(super) enum Interruption {
    Wait(PendingCheck, Check),
    Refuse(Refusal),
    Respond(Box<Reply>),
    /// The request is a step of a login, or starts one.
    LoginStep(Box<LoginStep>),
    /// The request is for a path of the login, and gets this response.
    LoginOutcome(Box<Outcome>),
    /// The rule requires a session that the request does not have and cannot get.
    LoginError(Box<Error>),
}

/// The decision for which a [`UnadmittedCall`] waits.
#[derive(Clone, Copy, Debug)]
pub(super) enum PendingCheck {
    RateLimit,
    Session,
    Password,
    Token,
    /// A token is verified as an agent's and, if that fails, as a client's.
    AgentOrClientToken,
}

/// A request that waits for a [`Decision`].
#[derive(Debug)]
pub(super) enum SuspendedRequest {
    Call(PendingCheck, UnadmittedCall),
    /// The request waits for the per-address rate limit.
    Local(LocalRequest),
    /// A registration waits for the verification of its token.
    Registration(Box<Registration>),
    /// A request for the tenants' API waits for the verification of its token, or for its body.
    ApiRequest(Box<IncomingRequest>),
    /// A request for the tenants' API waits for its response.
    ApiResponse,
    /// A step of a login waits for its response.
    Login,
}

impl Exchange {
    /// Runs all admission checks, in order, for HTTP/1, HTTP/2 and every way to a TCP endpoint.
    ///
    /// After a wait for the rate limit or the session, the function runs again, and skips what it
    /// has taken from the candidate. Once the call has started, the worker applies the rate limits
    /// of its token, its endpoint and its tenant.
    fn run_checks(
        &mut self,
        client: &mut Client,
        candidate: &mut UnadmittedCall,
    ) -> Result<(), Interruption> {
        let UnadmittedCall {
            endpoint,
            head,
            kind,
            rate_limit_address: address,
            login_route,
            local_response,
        } = candidate;
        let admission = &client.admission;
        let is_tcp = matches!(kind, CallKind::Tcp(_));
        // The socket that an attempt replaces may still count. `RESERVE` bounds the excess.
        if !matches!(kind, CallKind::Tcp(request) if resume::is_resume_attempt(request)) {
            admission.check_connection_limits()?;
        }
        self.check_address_rate(address.take())?;
        let invalid = |why: &Reason| {
            handle_missing_endpoint(admission, *why, head, login_route, local_response)
        };
        let endpoint = endpoint.as_ref().map_err(invalid)?;
        self.check_session(login_route)?;
        admission.check_endpoint_available(endpoint, is_tcp)?;
        let rule = admission.rule(endpoint, is_tcp);
        let rule = if is_tcp { rule } else { rule.map(|rule| rule.for_path(head)) };
        let rule = rule.as_ref();
        let address = admission.proxies().client_address(client.peer.ip(), &head.fields);
        let forwarded =
            admission.forwarded_addresses(head, address, client.peer.ip(), client.local_addr);
        if let Some(rule) = rule {
            rule.check_client_address(address).map_err(Refusal::ByList)?;
            rule.check_forwarded_addresses(&forwarded).map_err(Refusal::ByList)?;
        }
        login::intercept_login_path(login_route)?;
        check_path_and_method(rule, head, is_tcp)?;
        self.request.has_trial_grant =
            admission.has_trial_grant(head, client.peer.ip(), client.local_addr);
        // The last check refuses the request unless it has the credentials that these require.
        let is_granted = self.request.has_trial_grant
            || admission.is_checked_by_way(rule, self.request.connect_method)
            || rule.is_some_and(|rule| rule.grants((!is_tcp).then_some(head)));
        // A rule decides who may use an agent's port, but only the agent keeps it open.
        self.request.is_checked = is_granted && !self.request.is_on_agent_port;
        let passes_for_all_clients = forwarded.is_empty()
            && rule.is_some_and(EffectiveRule::has_allowlist)
            && admission.is_from_untrusted_proxy(head, client.peer.ip());
        if let Some(call) = &mut self.request.call {
            let mut admitted = AdmittedRequest::new(head, is_tcp, address);
            admitted.needs_declaration = !self.request.is_checked;
            admitted.forwarded = forwarded;
            call.admitted = Some(admitted);
        }
        if passes_for_all_clients {
            let proxy = client.peer.ip().to_canonical();
            client.actions.push_back(Action::UntrustedProxy(Box::new((endpoint.clone(), proxy))));
        }
        self.check_credentials(client, rule, endpoint, head)
    }

    /// Starts the call of a candidate, suspends the candidate, or responds to it.
    pub(super) fn admit(&mut self, client: &mut Client, mut candidate: UnadmittedCall) {
        match self.run_checks(client, &mut candidate) {
            Ok(()) => self.start_call(client, candidate),
            Err(Interruption::Wait(awaited, check)) => {
                self.suspend(client, check, SuspendedRequest::Call(awaited, candidate));
            }
            Err(Interruption::Refuse(refusal)) => {
                self.deny(client, candidate.endpoint.ok(), refusal);
            }
            Err(Interruption::Respond(reply)) => self.send_local_response(client, *reply, None),
            Err(Interruption::LoginStep(step)) => self.request_login_step(client, step),
            Err(Interruption::LoginOutcome(outcome)) => self.send_login_outcome(client, *outcome),
            Err(Interruption::LoginError(error)) => {
                self.log_denial(client, None);
                self.send_login_error(client, &error, None);
                self.log_rule_refusal(client, candidate.endpoint.ok(), error.reason());
            }
        }
    }

    fn check_address_rate(&mut self, address: Option<IpAddr>) -> Result<(), Interruption> {
        let Some(address) = address else { return Ok(()) };
        Err(Interruption::Wait(
            PendingCheck::RateLimit,
            Check::RateLimit(self.next_serial(), address),
        ))
    }

    fn check_credentials(
        &mut self,
        client: &Client,
        rule: Option<&EffectiveRule<'_>>,
        endpoint: &EndpointId,
        head: &mut RequestHead,
    ) -> Result<(), Interruption> {
        let admission = &client.admission;
        let known = self.cached_token.as_ref().map(|cached| cached.token());
        let credentials = if self.request.connect_method.is_some() {
            let needs_token = self.needs_tcp_token(client, rule);
            admission.tcp_credentials(rule, endpoint, head, known, needs_token)?
        } else {
            admission.http_credentials(rule, endpoint, head, known)?
        };
        // A session counts without a rule, because the agent may require it.
        self.request.is_restricted =
            !matches!(credentials, Credentials::NotRequired | Credentials::Preflight)
                || self.session().is_some()
                || rule.is_some_and(EffectiveRule::has_private_allowlist);
        match credentials {
            Credentials::NotRequired => {}
            Credentials::Preflight => {
                self.request.is_exempt_preflight = true;
                self.record_proof(Proof::Preflight(None));
            }
            Credentials::Token(token) => {
                self.check_token(client, (Port::Proxy, token), endpoint)?;
            }
            Credentials::OptionalToken(token) => {
                self.check_token(client, (Port::Upstream, token), endpoint)?;
            }
            Credentials::AgentOrClientToken(token) => {
                let owner = Owner::Endpoint(endpoint.clone());
                let check = self.present_token((Port::Upstream, token), endpoint, owner);
                return Err(Interruption::Wait(PendingCheck::AgentOrClientToken, check));
            }
            Credentials::Password(password, check) => {
                self.record_proof(Proof::Password(password));
                if let Some(check) = check {
                    let check = Check::Password(self.next_serial(), check);
                    return Err(Interruption::Wait(PendingCheck::Password, check));
                }
            }
            Credentials::Login(Some(token)) if self.session().is_none() => {
                self.check_token(client, (Port::Proxy, token), endpoint)?;
            }
            Credentials::Login(_) => {
                self.check_account_allowed(client, rule.and_then(EffectiveRule::allow_list))?;
            }
        }
        Ok(())
    }

    /// Returns whether the call needs a token only because it is for a TCP endpoint.
    pub(super) fn needs_tcp_token(
        &self,
        client: &Client,
        rule: Option<&EffectiveRule<'_>>,
    ) -> bool {
        self.request.connect_method.is_some_and(|method| method != ConnectMethod::Direct)
            && !self.request.has_trial_grant
            && client.config.requires_tcp_token(rule)
    }

    fn record_proof(&mut self, proof: Proof) {
        if let Some(admitted) = self.request.call.as_mut().and_then(|call| call.admitted.as_mut()) {
            admitted.proof = Some(Box::new(proof));
        }
    }

    /// Counts a request with these headers against its address's rate limit, and then handles it.
    pub(super) fn charge_rate_limit(
        &mut self,
        client: &mut Client,
        fields: &Fields,
        request: LocalRequest,
    ) {
        let Some(address) = client.admission.rate_limit_key(fields, client.peer.ip()) else {
            return self.handle_local(client, request);
        };
        let check = Check::RateLimit(self.next_serial(), address);
        self.suspend(client, check, SuspendedRequest::Local(request));
    }

    fn handle_local(&mut self, client: &mut Client, request: LocalRequest) {
        match request {
            LocalRequest::Respond(reply) => self.send_local_response(client, reply, None),
            LocalRequest::Refuse(refusal) => self.deny(client, None, refusal),
            LocalRequest::Api(intake) => self.receive_api_request(client, intake),
            LocalRequest::Register(agent) => self.check_registration(client, agent),
        }
    }

    pub(super) fn suspend(&mut self, client: &mut Client, check: Check, request: SuspendedRequest) {
        self.request.suspended = Some(Box::new(request));
        client.actions.push_back(Action::Check(check));
    }

    fn on_call_token_checked(
        &mut self,
        client: &mut Client,
        call: UnadmittedCall,
        awaited: PendingCheck,
        (port, token): &(Port, Token),
        access: Result<Access, Reason>,
    ) {
        let accepts_either = matches!(awaited, PendingCheck::AgentOrClientToken);
        if accepts_either
            && access.as_ref().is_err_and(|reason| reason.is_denial())
            && let Ok(endpoint) = &call.endpoint
        {
            let owner = Owner::Endpoint(endpoint.clone());
            let check = self.present_token((Port::Proxy, token.clone()), endpoint, owner);
            return self.suspend(client, check, SuspendedRequest::Call(PendingCheck::Token, call));
        }
        // Any other token for the upstream port only identifies the owner of a private endpoint.
        let is_required = accepts_either || *port != Port::Upstream;
        match self.on_verified(client, access) {
            Err(reason) if is_required => {
                self.deny(client, call.endpoint.ok(), Refusal::Token(reason));
            }
            Ok(_) | Err(_) => self.start_verified_call(client, call),
        }
    }

    /// Continues or refuses the request that `decision` applies to, if there is one.
    pub(in crate::node::connections::client) fn resume(
        &mut self,
        client: &mut Client,
        decision: &Decision,
    ) {
        let applies = match decision {
            // The request may have been answered while it waited for a rate limit.
            Decision::Quota(serial, _) | Decision::NoRoom(serial) => {
                let is_seeking = self.request.call.as_ref().is_some_and(|call| call.is_routing());
                *serial == self.serial && (is_seeking || self.request.suspended.is_some())
            }
            Decision::Password(serial, _)
            | Decision::Session(serial, _)
            | Decision::Login(serial, _) => *serial == self.serial,
            Decision::Token((Port::Admin, _), _) | Decision::Reply(..) => {
                return self.resume_api_request(client, decision);
            }
            Decision::Token(at, _) => {
                self.request.token.as_ref().is_some_and(|one| one.matches(at))
            }
        };
        if !applies {
            return;
        }
        match (self.request.suspended.take().map(|request| *request), decision) {
            (Some(SuspendedRequest::Local(own)), Decision::Quota(_, Ok(()))) => {
                self.handle_local(client, own);
            }
            (
                Some(SuspendedRequest::Call(PendingCheck::RateLimit, call)),
                Decision::Quota(_, Ok(())),
            ) => {
                self.admit(client, call);
            }
            (
                Some(SuspendedRequest::Local(LocalRequest::Register(agent))),
                Decision::Quota(_, Err(limit)),
            ) => {
                self.refuse_registration(client, *agent, Refusal::Quota(*limit));
            }
            (_, Decision::Quota(_, Err(limit))) => self.deny(client, None, Refusal::Quota(*limit)),
            (Some(SuspendedRequest::Local(LocalRequest::Register(agent))), Decision::NoRoom(_)) => {
                self.refuse_registration(client, *agent, Refusal::Registration(Reason::Overloaded));
            }
            (_, Decision::NoRoom(_)) => self.refuse(client, Reason::Overloaded),
            (
                Some(SuspendedRequest::Call(PendingCheck::Session, call)),
                Decision::Session(_, expires),
            ) => {
                self.on_session_checked(client, *expires);
                self.admit(client, call);
            }
            (
                Some(SuspendedRequest::Call(PendingCheck::Password, call)),
                Decision::Password(_, result),
            ) => {
                let refused = match (result, &call.endpoint) {
                    (Ok(()), _) => return self.start_verified_call(client, call),
                    (Err(Reason::Unauthenticated), Ok(id)) => basic_challenge(id.as_str()),
                    (Err(reason), _) => (*reason, None),
                };
                self.deny(client, call.endpoint.ok(), Refusal::ByRule(refused));
            }
            (
                Some(SuspendedRequest::Call(
                    awaited @ (PendingCheck::Token | PendingCheck::AgentOrClientToken),
                    call,
                )),
                Decision::Token(key, access),
            ) => {
                let access = access.clone().map_err(TokenError::reason);
                self.on_call_token_checked(client, call, awaited, key, access);
            }
            (Some(SuspendedRequest::Registration(agent)), Decision::Token(_, access)) => {
                let access = match access {
                    // A suspension has a response of its own, after which the agent retries.
                    Ok(access) if access.is_suspended() => {
                        self.request.token = None;
                        access.clone().check_not_expired(client.clock.now())
                    }
                    _ => self.on_verified(client, access.clone().map_err(TokenError::reason)),
                };
                self.finish_registration(client, *agent, access.map(Some));
            }
            (Some(SuspendedRequest::Login), Decision::Login(_, outcome)) => {
                self.send_login_outcome(client, (**outcome).clone());
            }
            (request, decision) => {
                self.request.suspended = request.map(Box::new);
                if let Decision::Token(_, access) = decision {
                    self.on_reverified(client, access.clone().map_err(TokenError::reason));
                }
            }
        }
    }
}

impl From<Refusal> for Interruption {
    fn from(refusal: Refusal) -> Self {
        Self::Refuse(refusal)
    }
}

/// Decides on a request that selects no endpoint, for `reason`. The callback of a login and OPTIONS
/// can address the node itself, to which no rule applies.
#[cold]
fn handle_missing_endpoint(
    admission: &Admission,
    reason: Reason,
    head: &RequestHead,
    visit: &mut Option<LoginRoute>,
    own_response: &mut Option<Box<Reply>>,
) -> Interruption {
    let is_pending = admission.snapshot.registry.is_pending;
    let is_open = !is_pending && !admission.config.token_ports.contains(&Port::Proxy);
    let is_answered =
        is_open && reason == Reason::MissingEndpoint && head.method == Method::OPTIONS;
    let answer = own_response.take().filter(|_| is_answered).map(Interruption::Respond);
    let refusal =
        if is_pending && matches!(reason, Reason::MissingEndpoint | Reason::InvalidEndpoint) {
            // The host can be a custom domain that the node has not received yet.
            Refusal::NOT_READY
        } else if reason == Reason::MissingEndpoint && admission.config.public_url.is_some() {
            Refusal::WithMessage(reason, UNKNOWN_HOST_MESSAGE)
        } else {
            Refusal::Plain(reason)
        };
    login::intercept_login_path(visit).err().or(answer).unwrap_or(Interruption::Refuse(refusal))
}

const UNKNOWN_HOST_MESSAGE: &str = "the host name belongs to no endpoint: use the endpoint's public \
    URL, add the name as a custom domain, or set the x-pico-endpoint header";
