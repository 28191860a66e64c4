//! Suspends a request until its rate limit, its password and its token have been checked, in this
//! order.

use super::tokens::Operation;
use super::{Exchange, tcp};
use crate::access::auth::Token;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::protocols::head::RequestHead;
use crate::proxy::answer::Reply;
use crate::proxy::call::Record;
use crate::routing::EndpointId;
use crate::server::admin::Intake;
use crate::server::admit::{Credentials, Refusal};
use crate::server::check::{Check, Decision, LoginStep, TENANT_RATE};
use crate::server::client::Client;
use crate::server::connection::{Action, Admitted};
use crate::server::login::flow::Outcome;
use alloc::boxed::Box;
use core::net::IpAddr;

/// A request that waits for a [`Decision`].
#[derive(Debug)]
pub(super) enum Suspended {
    /// The request waits for the per-address rate limit.
    RateLimit(PendingRequest),
    /// The request waits for a password hash, and gets this refusal if the password is wrong.
    Password(Operation, Refusal),
    /// The request waits for the verification of the token that it has presented.
    Token(Operation),
    /// A request for the tenants' API waits for the verification of its token, or for its body.
    Intake(Box<Intake>),
    /// A request for the tenants' API waits for its response.
    Reply,
    /// The request waits for the check of its session.
    Session(PendingRequest),
    /// A step of a login waits for its response.
    Login,
}

/// What to do with a request once it passes the per-address rate limit.
#[derive(Debug)]
pub(super) enum PendingRequest {
    /// Send this response without proxying the request.
    Answer(Reply),
    /// Refuse the request for this reason.
    Refuse(Reason),
    /// Authorize and run this request for the tenants' API.
    Api(Box<Intake>),
    /// Check these credentials, and proxy the request to the endpoint.
    Call(EndpointId, Result<Credentials, Refusal>, RequestHead, bool),
    /// Check the request's session first.
    Session(Box<Self>),
    /// Perform this step of a login.
    Login(Box<LoginStep>),
    /// Send this response to a request for a path of the login.
    LoginAnswer(Box<Outcome>),
    /// Verify this token, and register the agent.
    Register(Result<Option<Token>, Reason>, Box<(Admitted, Record)>, bool),
}

impl Exchange {
    /// Starts the checks of a request. If no rate limit applies, the first one is skipped.
    pub(super) fn charge(
        &mut self,
        client: &mut Client,
        rate_limit_key: Option<IpAddr>,
        next: PendingRequest,
    ) {
        let Some(address) = rate_limit_key else { return self.proceed(client, next) };
        self.serial += 1;
        self.suspend(client, Check::RateLimit(self.serial, address), Suspended::RateLimit(next));
    }

    pub(super) fn suspend(&mut self, client: &mut Client, check: Check, request: Suspended) {
        self.suspended = Some(Box::new(request));
        client.actions.push_back(Action::Check(check));
    }

    /// Continues or refuses the request that `decision` applies to, if there is one.
    pub(in crate::server::client) fn resume(&mut self, client: &mut Client, decision: &Decision) {
        let applies = match decision {
            Decision::Quota(serial, _)
            | Decision::Password(serial, _)
            | Decision::Session(serial, _)
            | Decision::Login(serial, _)
            | Decision::TenantRateExceeded(serial) => *serial == self.serial,
            Decision::ReviewSessions => return self.review_session(client),
            Decision::Token((Port::Admin, _), _) | Decision::Reply(..) => {
                return self.resume_api(client, decision);
            }
            Decision::Token(at, _) => self.presented.as_ref().is_some_and(|one| one.is(at)),
        };
        if !applies {
            return;
        }
        match (self.suspended.take().map(|request| *request), decision) {
            (Some(Suspended::RateLimit(next)), Decision::Quota(_, Ok(()))) => {
                self.proceed(client, next);
            }
            (request, Decision::Quota(_, Err(quota))) => {
                if let Some(Suspended::RateLimit(PendingRequest::Register(_, agent, end))) = request
                {
                    self.open(client, end, false, agent.1);
                }
                self.mark_over_quota(client, *quota);
            }
            (_, Decision::TenantRateExceeded(_)) => {
                self.refused_by(TENANT_RATE.into());
                let why = format_args!(
                    "rate limit exceeded for this tenant: retry later ({TENANT_RATE})"
                );
                self.refuse_with(client, Reason::QuotaExceeded, &why);
            }
            (Some(Suspended::Password(call, _)), Decision::Password(_, Ok(()))) => {
                self.admit(client, Port::Proxy, Ok(None), call);
            }
            (Some(Suspended::Password(call, mut refusal)), Decision::Password(_, Err(reason))) => {
                refusal.set_reason(*reason);
                self.deny(client, call.endpoint(), refusal);
            }
            (Some(Suspended::Token(operation)), Decision::Token(_, access)) => {
                self.verified(client, operation, access.clone());
            }
            (Some(Suspended::Session(next)), Decision::Session(_, expires)) => {
                self.session_checked(client, next, *expires);
            }
            (Some(Suspended::Login), Decision::Login(_, outcome)) => {
                self.send_outcome(client, (**outcome).clone());
            }
            (request, decision) => {
                self.suspended = request.map(Box::new);
                if let Decision::Token(_, access) = decision {
                    self.reverified(client, access.clone());
                }
            }
        }
    }

    /// Drops the suspended request, because it was answered or canceled.
    pub(super) fn clear_pending(&mut self) {
        self.suspended = None;
        self.own_response = None;
    }

    /// Continues a request that passed the per-address rate limit.
    pub(super) fn proceed(&mut self, client: &mut Client, next: PendingRequest) {
        match next {
            PendingRequest::Answer(answer) => self.answer(client, answer, None),
            PendingRequest::Session(next) => self.check_session(client, *next),
            PendingRequest::Login(step) => self.request_step(client, step),
            PendingRequest::LoginAnswer(outcome) => self.send_outcome(client, *outcome),
            PendingRequest::Api(intake) => self.start_intake(client, intake),
            PendingRequest::Refuse(reason @ Reason::NotImplemented) if self.http2 => {
                self.refuse_with(client, reason, &tcp::NEEDS_HTTP1);
            }
            PendingRequest::Refuse(reason) => self.refuse(client, reason),
            PendingRequest::Call(endpoint, credentials, head, end) => {
                let token = match credentials {
                    Ok(Credentials::NotRequired) => None,
                    Ok(Credentials::Token(token)) => Some(token),
                    Ok(Credentials::Optional(token)) => {
                        self.presented = None;
                        let call = Operation::Call(endpoint, head, end);
                        return self.admit(client, Port::Upstream, Ok(Some(token)), call);
                    }
                    Ok(Credentials::Password(check, refusal)) => {
                        // The token of an earlier request does not apply to this one.
                        self.presented = None;
                        self.serial += 1;
                        let call =
                            Suspended::Password(Operation::Call(endpoint, head, end), refusal);
                        return self.suspend(client, Check::Password(self.serial, check), call);
                    }
                    Ok(Credentials::Login(required)) => {
                        return self.require_login(client, *required, (endpoint, head, end));
                    }
                    Err(refusal) => return self.deny(client, &endpoint, refusal),
                };
                self.admit(client, Port::Proxy, Ok(token), Operation::Call(endpoint, head, end));
            }
            PendingRequest::Register(token, agent, end) => {
                self.admit(client, Port::Upstream, token, Operation::Registration(agent, end));
            }
        }
    }
}
