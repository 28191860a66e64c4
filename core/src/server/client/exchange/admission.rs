//! Runs the admission checks of a client request, and suspends the request while a check waits for
//! the worker.

use super::registration::Registration;
use super::{Exchange, login};
use crate::access::auth::principal::TokenError;
use crate::access::endpoints::{Rule, basic_challenge};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::resume;
use crate::proxy::local_response::Reply;
use crate::routing::EndpointId;
use crate::server::admin::Intake;
use crate::server::admit::{Admission, Credentials, Refusal, Visit, check_request};
use crate::server::check::{Check, Decision, LoginStep};
use crate::server::client::Client;
use crate::server::connection::Action;
use crate::server::login::Error;
use crate::server::login::flow::Outcome;
use http::{Method, Version};

/// An HTTP request or a TCP connection for an endpoint, until it is admitted.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The endpoint, or why the request is invalid.
    pub(super) endpoint: Result<EndpointId, Reason>,
    /// The head as the client has sent it.
    pub(super) head: RequestHead,
    pub(super) form: Form,
    /// The address against whose rate limit the request has yet to be counted.
    pub(super) address: Option<IpAddr>,
    /// The request's part in a login, until a check has handled it.
    pub(super) visit: Option<Visit>,
    /// The response to send instead of proxying the request, once the request is admitted.
    pub(super) own_response: Option<Box<Reply>>,
}

/// What the call of a [`Candidate`] needs.
#[derive(Debug)]
pub(super) enum Form {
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
pub(super) enum OwnRequest {
    Answer(Reply),
    Refuse(Refusal),
    Api(Box<Intake>),
    Register(Box<Registration>),
}

/// Why a check does not pass a request on to the next check.
pub(super) enum Halt {
    Wait(Awaited, Check),
    Refuse(Refusal),
    Answer(Box<Reply>),
    /// The request is a step of a login, or starts one.
    LoginStep(Box<LoginStep>),
    /// The request is for a path of the login, and gets this response.
    LoginOutcome(Box<Outcome>),
    /// The rule requires a session that the request does not have and cannot get.
    LoginError(Box<Error>),
}

/// The decision for which a [`Candidate`] waits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Awaited {
    RateLimit,
    Session,
    Password,
    Token,
}

/// A request that waits for a [`Decision`].
#[derive(Debug)]
pub(super) enum Suspended {
    Call(Awaited, Candidate),
    /// The request waits for the per-address rate limit.
    Own(OwnRequest),
    /// A registration waits for the verification of its token.
    Registration(Box<Registration>),
    /// A request for the tenants' API waits for the verification of its token, or for its body.
    Intake(Box<Intake>),
    /// A request for the tenants' API waits for its response.
    Reply,
    /// A step of a login waits for its response.
    Login,
}

impl Exchange {
    /// Runs all admission checks, in order, for HTTP/1, HTTP/2 and every way to a TCP endpoint.
    ///
    /// After a wait for the rate limit or the session, the function runs again, and skips what it
    /// has taken from the candidate. Once the call has started, the worker applies the rate limits
    /// of its token, its endpoint and its tenant.
    fn run_checks(&mut self, client: &Client, candidate: &mut Candidate) -> Result<(), Halt> {
        let Candidate { endpoint, head, form, address, visit, own_response } = candidate;
        let (admission, is_tcp) = (&client.admission, matches!(form, Form::Tcp(_)));
        // The socket that an attempt replaces may still count. `RESERVE` bounds the excess.
        if !matches!(form, Form::Tcp(request) if resume::is_attempt(request)) {
            admission.check_capacity()?;
        }
        self.check_address_rate(address.take())?;
        let invalid = |why: &Reason| without_endpoint(admission, *why, head, visit, own_response);
        let endpoint = endpoint.as_ref().map_err(invalid)?;
        self.check_session(visit)?;
        admission.check_endpoint(endpoint, is_tcp)?;
        let rule = admission.snapshot.rules.of(endpoint);
        admission.check_network(rule, endpoint, head, client.peer.ip())?;
        login::check_own_path(visit)?;
        check_request(rule, head, is_tcp)?;
        self.check_credentials(client, rule, endpoint, head, is_tcp)
    }

    /// Starts the call of a candidate, suspends the candidate, or responds to it.
    pub(super) fn admit(&mut self, client: &mut Client, mut candidate: Candidate) {
        match self.run_checks(client, &mut candidate) {
            Ok(()) => self.start_call(client, candidate),
            Err(Halt::Wait(awaited, check)) => {
                self.suspend(client, check, Suspended::Call(awaited, candidate));
            }
            Err(Halt::Refuse(refusal)) => self.deny(client, candidate.endpoint.ok(), refusal),
            Err(Halt::Answer(reply)) => self.answer(client, *reply, None),
            Err(Halt::LoginStep(step)) => self.request_step(client, step),
            Err(Halt::LoginOutcome(outcome)) => self.send_outcome(client, *outcome),
            Err(Halt::LoginError(error)) => {
                self.log_denial(client, None);
                self.send_login_error(client, &error, None);
                self.blame_rule(client, candidate.endpoint.ok(), error.reason());
            }
        }
    }

    fn check_address_rate(&mut self, address: Option<IpAddr>) -> Result<(), Halt> {
        let Some(address) = address else { return Ok(()) };
        Err(Halt::Wait(Awaited::RateLimit, Check::RateLimit(self.next_serial(), address)))
    }

    fn check_credentials(
        &mut self,
        client: &Client,
        rule: Option<&Rule>,
        endpoint: &EndpointId,
        head: &mut RequestHead,
        is_tcp: bool,
    ) -> Result<(), Halt> {
        let (admission, known) = (&client.admission, self.known.as_ref().map(|it| it.token()));
        let credentials = if is_tcp {
            admission.tcp_credentials(rule, endpoint, head, known)?
        } else {
            admission.http_credentials(rule, endpoint, head, known)?
        };
        match credentials {
            Credentials::NotRequired => {}
            Credentials::Preflight => self.request.is_exempt_preflight = true,
            Credentials::Token(token) => {
                self.check_token(client, (Port::Proxy, token), endpoint)?;
            }
            Credentials::Optional(token) => {
                self.check_token(client, (Port::Upstream, token), endpoint)?;
            }
            Credentials::Password(check) => {
                return Err(Halt::Wait(
                    Awaited::Password,
                    Check::Password(self.next_serial(), check),
                ));
            }
            Credentials::Login(Some(token)) if self.session().is_none() => {
                self.check_token(client, (Port::Proxy, token), endpoint)?;
            }
            Credentials::Login(_) => self.check_account(client, rule.and_then(Rule::allow_list))?,
        }
        Ok(())
    }

    /// Counts a request with these headers against its address's rate limit, and then handles it.
    pub(super) fn charge(&mut self, client: &mut Client, fields: &Fields, request: OwnRequest) {
        let Some(address) = client.admission.rate_limit_key(fields, client.peer.ip()) else {
            return self.handle_own(client, request);
        };
        let check = Check::RateLimit(self.next_serial(), address);
        self.suspend(client, check, Suspended::Own(request));
    }

    fn handle_own(&mut self, client: &mut Client, request: OwnRequest) {
        match request {
            OwnRequest::Answer(reply) => self.answer(client, reply, None),
            OwnRequest::Refuse(refusal) => self.deny(client, None, refusal),
            OwnRequest::Api(intake) => self.start_intake(client, intake),
            OwnRequest::Register(agent) => self.check_registration(client, agent),
        }
    }

    pub(super) fn suspend(&mut self, client: &mut Client, check: Check, request: Suspended) {
        self.request.suspended = Some(Box::new(request));
        client.actions.push_back(Action::Check(check));
    }

    /// Continues or refuses the request that `decision` applies to, if there is one.
    pub(in crate::server::client) fn resume(&mut self, client: &mut Client, decision: &Decision) {
        let applies = match decision {
            // The request may have been answered while it waited for a rate limit.
            Decision::Quota(serial, _) => {
                let is_seeking = self.request.call.as_ref().is_some_and(|call| call.is_routing());
                *serial == self.serial && (is_seeking || self.request.suspended.is_some())
            }
            Decision::Password(serial, _)
            | Decision::Session(serial, _)
            | Decision::Login(serial, _) => *serial == self.serial,
            Decision::ReviewSessions => return self.review_session(client),
            Decision::Token((Port::Admin, _), _) | Decision::Reply(..) => {
                return self.resume_api(client, decision);
            }
            Decision::Token(at, _) => self.request.token.as_ref().is_some_and(|one| one.is(at)),
        };
        if !applies {
            return;
        }
        match (self.request.suspended.take().map(|request| *request), decision) {
            (Some(Suspended::Own(own)), Decision::Quota(_, Ok(()))) => self.handle_own(client, own),
            (Some(Suspended::Call(Awaited::RateLimit, call)), Decision::Quota(_, Ok(()))) => {
                self.admit(client, call);
            }
            (Some(Suspended::Own(OwnRequest::Register(agent))), Decision::Quota(_, Err(limit))) => {
                self.refuse_registration(client, *agent, Refusal::Quota(*limit));
            }
            (_, Decision::Quota(_, Err(limit))) => self.deny(client, None, Refusal::Quota(*limit)),
            (Some(Suspended::Call(Awaited::Session, call)), Decision::Session(_, expires)) => {
                self.session_checked(client, *expires);
                self.admit(client, call);
            }
            (Some(Suspended::Call(Awaited::Password, call)), Decision::Password(_, result)) => {
                let refused = match (result, &call.endpoint) {
                    (Ok(()), _) => return self.start_call(client, call),
                    (Err(Reason::Unauthenticated), Ok(id)) => basic_challenge(id.as_str()),
                    (Err(reason), _) => (*reason, None),
                };
                self.deny(client, call.endpoint.ok(), Refusal::ByRule(refused));
            }
            (Some(Suspended::Call(Awaited::Token, call)), Decision::Token((port, _), access)) => {
                match self.verified(client, access.clone().map_err(TokenError::reason)) {
                    // A call has a token for the upstream port only if the token is optional.
                    Err(reason) if *port != Port::Upstream => self.refuse(client, reason),
                    Ok(_) | Err(_) => self.start_call(client, call),
                }
            }
            (Some(Suspended::Registration(agent)), Decision::Token(_, access)) => {
                let access = match access {
                    // A suspension has a response of its own, after which the agent retries.
                    Ok(it) if it.is_suspended() => {
                        self.request.token = None;
                        it.clone().unexpired(client.clock.now())
                    }
                    _ => self.verified(client, access.clone().map_err(TokenError::reason)),
                };
                self.finish_registration(client, *agent, access.map(Some));
            }
            (Some(Suspended::Login), Decision::Login(_, outcome)) => {
                self.send_outcome(client, (**outcome).clone());
            }
            (request, decision) => {
                self.request.suspended = request.map(Box::new);
                if let Decision::Token(_, access) = decision {
                    self.reverified(client, access.clone().map_err(TokenError::reason));
                }
            }
        }
    }
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refuse(refusal)
    }
}

/// Decides on a request that selects no endpoint, for `reason`. The callback of a login and OPTIONS
/// can address the node itself, to which no rule applies.
#[cold]
fn without_endpoint(
    admission: &Admission,
    reason: Reason,
    head: &RequestHead,
    visit: &mut Option<Visit>,
    own_response: &mut Option<Box<Reply>>,
) -> Halt {
    let is_open = !admission.snapshot.registry.is_pending
        && !admission.config.token_ports.contains(&Port::Proxy);
    let is_answered =
        is_open && reason == Reason::MissingEndpoint && head.method == Method::OPTIONS;
    let answer = own_response.take().filter(|_| is_answered).map(Halt::Answer);
    login::check_own_path(visit).err().or(answer).unwrap_or(Halt::Refuse(Refusal::Plain(reason)))
}
