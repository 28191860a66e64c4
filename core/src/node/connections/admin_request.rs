//! Authorizes a request to the admin API and collects its body, on any port and HTTP version.

use crate::access::auth::Token;
use crate::access::auth::invite::{TENANT_API_PREFIX, contains_invite};
use crate::access::auth::principal::TokenError;
use crate::access::endpoints::path_of;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::to_usize;
use crate::cluster::management::token::is_credential;
use crate::interface::host::Port;
use crate::node::api::admin::routes::{Route, is_for_tenants, route};
use crate::node::api::admin::{Caller, Request};
use crate::node::api::management::rules;
use crate::node::connections::admit::Admission;
use crate::node::connections::check::Decision;
use crate::node::model::status::AdminPage;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::{framing, server as http1};
use crate::proxy::local_response::{self, Reply};
use http::{Method, StatusCode};
use serde_json::json;

/// A request that has not been authorized or has not arrived completely.
#[derive(Debug)]
pub(in crate::node) struct IncomingRequest {
    port: Port,
    request: http1::Request,
    body: BytesMut,
    body_max: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    New,
    Verifying(Token),
    /// The caller is authorized to send the body.
    Reading(Token),
}

/// What the connection must do next. The intake continues only after the first two variants.
pub(in crate::node) enum NextStep {
    /// Verify this token for the admin port.
    VerifyToken(Token),
    /// Send this interim response, and allow this many bytes of the body.
    ReadBody(Option<ResponseHead>, usize),
    Reply(Reply),
    /// Respond with the node's readiness.
    ReportReadiness {
        requires_peers: bool,
    },
    Page(AdminPage<'static>),
    /// Pass the request to the control plane.
    Run(Box<Request>),
}

impl IncomingRequest {
    /// Takes a request whose target is a path of the admin API. Only the admin port admits operators.
    pub(in crate::node) fn new(port: Port, request: http1::Request) -> Self {
        let body_max = if port == Port::Admin { BODY_MAX_BYTES } else { TENANT_BODY_MAX_BYTES };
        Self { port, request, body: BytesMut::new(), body_max, state: State::New }
    }

    /// Returns whether the request is for a file of the dashboard.
    pub(in crate::node) fn is_for_dashboard(&self) -> bool {
        let Ok(Route::Page(page)) = route(&self.request.head, None) else { return false };
        !matches!(page, AdminPage::OpenApi)
    }

    /// Returns the first step. `is_local` is whether the client connects from `localhost`.
    pub(in crate::node) fn start(
        &mut self,
        admission: &Admission,
        is_local: bool,
        unix_time: Option<UnixTime>,
    ) -> NextStep {
        let head = &self.request.head;
        let is_admin = self.port == Port::Admin;
        let route = route(head, unix_time);
        // Probes are exempt, because some load balancers send a name of their own as `Host`.
        let is_probe = matches!(route, Ok(Route::Health | Route::Ready { .. }));
        if is_admin && !is_probe && !admission.allows_admin_host(head) {
            return refuse(Reason::Forbidden, UNKNOWN_HOST_MESSAGE);
        } else if is_probe && !is_admin {
            return fail(Reason::NotFound);
        } else if is_probe || matches!(route, Ok(Route::Page(_)) | Err(_)) {
            return self.dispatch(route, Caller::Anonymous);
        }
        // A credential is verified even if the port requires no token.
        let token = match find_credential(&head.fields, self.port) {
            Some(_) if admission.config.token_ports.is_empty() => {
                return refuse(Reason::Unauthenticated, NO_VERIFIER_MESSAGE);
            }
            Some(token) => Ok(Some(token)),
            None if is_admin => admission.extract_token(Port::Admin, &head.fields, None),
            None => return refuse(Reason::Unauthenticated, ONLY_CREDENTIALS_MESSAGE),
        };
        match token {
            Ok(Some(token)) => self.verify(token),
            // A node without admin tokens can wait too, and its operator must be able to end that.
            Ok(None) if is_local && route.as_ref().is_ok_and(Route::stops_waiting) => {
                self.dispatch(route, Caller::Anonymous)
            }
            Ok(None) if self.is_mutating() => {
                refuse(Reason::Unauthenticated, NO_ADMIN_AUTH_MESSAGE)
            }
            Ok(None) => self.dispatch(route, Caller::Anonymous),
            Err(reason) => fail(reason),
        }
    }

    /// Handles a decision, if it is the result of [`NextStep::VerifyToken`].
    pub(in crate::node) fn on_decision(
        &mut self,
        now: Instant,
        decision: &Decision,
        unix_time: Option<UnixTime>,
    ) -> Option<NextStep> {
        let Decision::Token((Port::Admin, token), access) = decision else { return None };
        if !matches!(&self.state, State::Verifying(own) if own == token) {
            return None;
        }
        let access = match access {
            Ok(access) => access.clone().check_not_expired(now),
            Err(error @ TokenError::TenantSuspended) => {
                return Some(refuse(error.reason(), SUSPENDED_MESSAGE));
            }
            Err(TokenError::Other(reason)) => Err(*reason),
        };
        Some(match access {
            Ok(access) => {
                self.authorize(token, Caller::Authenticated(access.principal().clone()), unix_time)
            }
            Err(Reason::Unauthenticated) if is_credential(token.as_bytes()) => {
                refuse(Reason::Unauthenticated, INVALID_CREDENTIAL_MESSAGE)
            }
            Err(Reason::Unauthenticated) if self.port != Port::Admin => {
                refuse(Reason::Unauthenticated, ONLY_CREDENTIALS_MESSAGE)
            }
            Err(Reason::Unauthenticated)
                if contains_invite(&String::from_utf8_lossy(token.as_bytes())) =>
            {
                refuse(Reason::Unauthenticated, INVALID_INVITE_MESSAGE)
            }
            Err(reason) => fail(reason),
        })
    }

    /// Handles a part of the body. The end of an empty body can precede [`NextStep::ReadBody`].
    pub(in crate::node) fn on_data(&mut self, bytes: &[u8], end: bool) -> Option<NextStep> {
        if self.is_complete() {
            return None;
        } else if self.body.len() + bytes.len() > self.body_max {
            return Some(self.refuse_body());
        }
        self.body.extend_from_slice(bytes);
        self.request.end = end;
        let State::Reading(token) = &self.state else { return None };
        // The token may have expired or been revoked while the body arrived.
        let token = token.clone();
        self.is_complete().then(|| self.verify(token))
    }

    fn verify(&mut self, token: Token) -> NextStep {
        self.state = State::Verifying(token.clone());
        NextStep::VerifyToken(token)
    }

    fn authorize(
        &mut self,
        token: &Token,
        caller: Caller,
        unix_time: Option<UnixTime>,
    ) -> NextStep {
        let head = &self.request.head;
        let is_tenant = caller.tenant().is_some();
        if is_tenant {
            self.body_max = TENANT_BODY_MAX_BYTES;
        }
        if !is_tenant && self.port != Port::Admin {
            refuse(Reason::Unauthenticated, ONLY_CREDENTIALS_MESSAGE)
        } else if is_tenant && !is_for_tenants(head) {
            let scope = if self.is_mutating() { "full" } else { "read" };
            let why = format!("this requires an operator's admin token with the scope {scope}");
            refuse(Reason::Forbidden, &why)
        } else if caller.is_read_only() && self.is_mutating() {
            let scope = if is_tenant { "manage" } else { "full" };
            let why = format!("this token is read-only, and changes require the scope {scope}");
            refuse(Reason::Forbidden, &why)
        } else if self.is_complete() {
            let route = route(head, unix_time);
            self.dispatch(route, caller)
        } else if self.content_length() > self.body_max {
            self.refuse_body()
        } else {
            self.state = State::Reading(token.clone());
            let interim = || ResponseHead::new(StatusCode::CONTINUE, b"Continue", Fields::new());
            let is_expected = head.fields.has_token("expect", "100-continue");
            NextStep::ReadBody(is_expected.then(interim), self.body_max + 1)
        }
    }

    fn dispatch(&mut self, route: Result<Route, Reply>, caller: Caller) -> NextStep {
        match route {
            Ok(Route::Health) => NextStep::Reply(local_response::plain_text(200, "ok\n")),
            Ok(Route::Ready { requires_peers }) => NextStep::ReportReadiness { requires_peers },
            Ok(Route::Page(page)) => NextStep::Page(page),
            Ok(Route::WhoAmI) => {
                let json = format!("{:#}\n", json!(caller.identity()));
                NextStep::Reply(local_response::json(200, json.as_bytes()))
            }
            Ok(Route::Refuse(reply)) | Err(reply) => NextStep::Reply(reply),
            Ok(Route::Run(mut operation)) => {
                if let Err(why) = caller.restrict_operation(&mut operation) {
                    return refuse(Reason::Forbidden, why);
                }
                let body = core::mem::take(&mut self.body).freeze();
                NextStep::Run(Box::new(Request { body, ..Request::new(caller, operation) }))
            }
        }
    }

    fn refuse_body(&self) -> NextStep {
        let why = if path_of(&self.request.head).is_some_and(|path| path.starts_with(b"/rules/")) {
            rules::TOO_LARGE_MESSAGE.into()
        } else {
            format!("the request body is larger than {} bytes", self.body_max)
        };
        let json = local_response::error_body(&why, "body_too_large", "");
        NextStep::Reply(local_response::json(413, json.as_bytes()))
    }

    fn is_complete(&self) -> bool {
        // The end of a body that precedes a protocol upgrade is not signaled.
        let precedes_upgrade = self.request.upgrade && self.body.len() >= self.content_length();
        self.request.end || precedes_upgrade || !self.is_mutating()
    }

    fn is_mutating(&self) -> bool {
        ![Method::GET, Method::HEAD].contains(&self.request.head.method)
    }

    fn content_length(&self) -> usize {
        framing::content_length(&self.request.head.fields).ok().flatten().map_or(0, to_usize)
    }
}

/// Returns the bearer token if it has the form of a credential, or of an invite that can hold one.
/// The admin port treats an invite like any other token, because it can hold an admin token.
fn find_credential(fields: &Fields, port: Port) -> Option<Token> {
    let token = Token::find(fields, "authorization")?.ok()?;
    if is_credential(token) {
        return Some(Token::new(token));
    }
    let is_invite = port != Port::Admin && contains_invite(&String::from_utf8_lossy(token));
    is_invite.then(|| Token::new(&[TENANT_API_PREFIX, token].concat()))
}

fn fail(reason: Reason) -> NextStep {
    NextStep::Reply(local_response::error_response(reason, ""))
}

fn refuse(reason: Reason, why: &str) -> NextStep {
    NextStep::Reply(local_response::error_with_message(reason, &why, ""))
}

/// The maximum size of an operator's request body.
const BODY_MAX_BYTES: usize = 1 << 20;
/// The maximum size of a tenant's request body.
const TENANT_BODY_MAX_BYTES: usize = 64 << 10;

const SUSPENDED_MESSAGE: &str = "the credential's tenant is suspended; ask the server's operator";
const INVALID_CREDENTIAL_MESSAGE: &str =
    "a valid credential with the scope read or manage is required";
const INVALID_INVITE_MESSAGE: &str =
    "a valid admin invite, or one with the scope read or manage, is required";

/// The error message for other tokens on the proxy port.
const ONLY_CREDENTIALS_MESSAGE: &str = "a valid credential with the scope read or manage is \
    required; admin tokens work only on the admin port";

/// The error message for a credential on a node that runs no verifier.
const NO_VERIFIER_MESSAGE: &str =
    "this node accepts no credentials, because none of its ports requires tokens";

/// The error message for a request that would change something, on
/// an admin port without authentication.
const NO_ADMIN_AUTH_MESSAGE: &str = "cannot make changes because the admin port has no \
    authentication: set admin.auth.keys-file or admin.auth.rules-file";

/// The error message for a request to a host name that the admin port does not accept.
const UNKNOWN_HOST_MESSAGE: &str = "the admin port does not accept this host name: use an IP \
    address or localhost, or add the name to admin.allowed-hosts";
