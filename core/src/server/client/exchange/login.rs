//! Browser login for one request (`spec/login.md`).

use super::tokens::Operation;
use super::{Exchange, PendingRequest, Suspended};
use crate::access::auth::Revocation;
use crate::access::login::{cookie, wire};
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Port;
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::proxy::error_page::escape_html;
use crate::routing::EndpointId;
use crate::server::admit::{LoginRequired, Visit, Visitor};
use crate::server::check::{Check, LoginStep};
use crate::server::client::Client;
use crate::server::connection::Action;
use crate::server::login::Error;
use crate::server::login::flow::{LOGIN_PATH, Outcome};
use crate::server::login::session::{AgentGroups, Session};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use http::StatusCode;

/// The login of the request in flight.
#[derive(Debug)]
pub(super) struct Login {
    visitor: Visitor,
    /// When the session expires, once the worker has accepted it.
    pub(super) expires: Option<Instant>,
    /// Whether the endpoint's rule has admitted the request because of the session.
    depends_on_rule: bool,
}

impl Login {
    /// Returns the session, if the worker has accepted it.
    fn session(&self) -> Option<&Arc<Session>> {
        self.expires.and(self.visitor.session.as_ref()).map(|(_, session)| session)
    }
}

impl Exchange {
    /// Returns what to do instead of `next` with a request that takes part in a login.
    #[cold]
    pub(super) fn begin_visit(&mut self, visit: Visit, next: PendingRequest) -> PendingRequest {
        // The rule's methods, paths and credentials do not apply to the node's own paths.
        let is_blocked = matches!(&next, PendingRequest::Call(_, Err(refusal), ..)
            if matches!(refusal.reason, Reason::Forbidden | Reason::Misdirected | Reason::Overloaded));
        match visit {
            Visit::Service(visitor) => {
                let has_session = visitor.session.is_some();
                let login = Login { visitor: *visitor, expires: None, depends_on_rule: false };
                self.login = Some(Box::new(login));
                if has_session { PendingRequest::Session(Box::new(next)) } else { next }
            }
            Visit::Step(_) | Visit::Answer(_) if is_blocked => next,
            Visit::Step(step) => PendingRequest::Login(step),
            Visit::Answer(outcome) => PendingRequest::LoginAnswer(outcome),
        }
    }

    /// Asks the worker whether the request's session has expired or was revoked.
    pub(super) fn check_session(&mut self, client: &mut Client, next: PendingRequest) {
        let visitor = self.login.as_ref().map(|login| &login.visitor);
        let Some(Visitor { site: Some(site), session: Some((_, session)), .. }) = visitor else {
            return self.proceed(client, next);
        };
        let session = Box::new((site.clone(), Arc::clone(session)));
        self.serial += 1;
        self.suspend(client, Check::Session(self.serial, session), Suspended::Session(next));
    }

    /// Continues a request whose session lasts until `expires`, or is invalid.
    pub(super) fn session_checked(
        &mut self,
        client: &mut Client,
        mut next: PendingRequest,
        expires: Option<Instant>,
    ) {
        if let Some(login) = &mut self.login {
            login.expires = expires;
            if let (Some(session), PendingRequest::Call(_, _, head, _)) =
                (login.session(), &mut next)
            {
                wire::write_identity(&mut head.fields, &session.user);
                if let Some(call) = self.call.as_mut().filter(|_| client.settings.log_requests) {
                    call.record.subject = Some(session.user.name().into());
                }
            }
        }
        self.proceed(client, next);
    }

    /// Applies a rule with `access: login` to a request.
    pub(super) fn require_login(
        &mut self,
        client: &mut Client,
        required: LoginRequired,
        (endpoint, mut head, end): (EndpointId, RequestHead, bool),
    ) {
        let LoginRequired { token, mut refusal } = required;
        let rules = Arc::clone(&client.admission.snapshot.rules);
        let session = self.login.as_ref().and_then(|login| login.session()).cloned();
        let error = match (session, rules.allow_list(&endpoint)) {
            (Some(session), Some(list)) if list.allows(&session.user) => {
                wire::set_forwarded(&mut head.fields, Some(&session.user));
                self.login.iter_mut().for_each(|login| login.depends_on_rule = true);
                let call = Operation::Call(endpoint, head, end);
                return self.admit(client, Port::Proxy, Ok(None), call);
            }
            (Some(session), Some(list)) if !session.may_lack_groups_of_rule(list) => {
                Error::denied(&session.user, list.groups().next().is_some())
            }
            (None, _) if token.is_some() => {
                let call = Operation::Call(endpoint, head, end);
                return self.admit(client, Port::Proxy, Ok(token), call);
            }
            _ => match self.start_login(client, AgentGroups::default()) {
                Ok(()) => return,
                Err(error) => error,
            },
        };
        // The token of an earlier request does not apply to this one.
        self.presented = None;
        if let Some(rule) = refusal.rule_name() {
            self.refused_by(rule);
        }
        refusal.set_reason(error.reason());
        self.send_login_error(client, &error, "");
        client.actions.extend(refusal.note(&endpoint).map(Action::note));
    }

    /// Asks the worker for the redirect to the provider, unless the request cannot follow it.
    fn start_login(&mut self, client: &mut Client, groups: AgentGroups) -> Result<(), Error> {
        client.admission.snapshot.login.as_ref().ok_or(Error::NotConfigured)?;
        let visitor = &mut self.login.as_mut().ok_or(Error::Required)?.visitor;
        let Some(mut start) = visitor.start.take() else {
            return Err(match visitor {
                Visitor { site: None, .. } => Error::WrongHost,
                Visitor { is_foreign: true, .. } => Error::ForeignOrigin,
                Visitor { .. } => Error::Required,
            });
        };
        start.groups = groups;
        self.request_step(client, Box::new(LoginStep::Start(start)));
        Ok(())
    }

    /// Suspends the request until the worker has performed `step`.
    pub(super) fn request_step(&mut self, client: &mut Client, mut step: Box<LoginStep>) {
        self.presented = None;
        if let LoginStep::Callback(_, address) = &mut *step {
            *address = self.call.as_ref().and_then(|call| call.record.client);
            // Only this step takes time. The others can follow a call whose cancellation is still
            // queued under the current number.
            self.serial += 1;
        }
        self.suspend(client, Check::Login(self.serial, step), Suspended::Login);
    }

    /// Sends the response to a step of a login.
    pub(super) fn send_outcome(&mut self, client: &mut Client, outcome: Outcome) {
        self.presented = None;
        if let Some(call) = self.call.as_mut().filter(|_| outcome.user.is_some()) {
            call.record.subject = outcome.user;
        }
        match outcome.reply {
            Ok(reply) => self.answer(client, reply, None),
            Err(error) => {
                self.send_login_error(client, &error, &outcome.origin.unwrap_or_default());
            }
        }
    }

    /// Handles the head of a response on a node with login. Returns `true` if the response was an
    /// agent's request for a login, and the node responds instead.
    #[inline(never)]
    pub(super) fn intercept_response(
        &mut self,
        client: &mut Client,
        head: &mut ResponseHead,
    ) -> bool {
        cookie::strip_response(&mut head.fields);
        let Some(login) = &self.login else { return false };
        let (session, can_redirect) = (login.session().cloned(), login.visitor.start.is_some());
        if session.is_some() && !head.status.is_informational() {
            cookie::make_private(&mut head.fields);
        }
        let is_refusal = matches!(head.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let Some(groups) = is_refusal.then(|| wire::read_mark(&head.fields)).flatten() else {
            return false;
        };
        let Some(call) = self.call.as_mut().filter(|call| call.awaits_response()) else {
            return false;
        };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        let groups = AgentGroups::new(&groups);
        let result = match session {
            // Another login would end in the same response.
            Some(_) if head.status == StatusCode::UNAUTHORIZED => Err(Error::IdentityLost),
            Some(session) if !(can_redirect && session.may_lack_groups_of_agent(&groups)) => {
                Err(Error::denied(&session.user, !groups.is_empty()))
            }
            Some(_) | None => self.start_login(client, groups),
        };
        if let Err(error) = result {
            self.send_login_error(client, &error, "");
        }
        true
    }

    /// Aborts the request in flight if its session has expired.
    #[cold]
    pub(super) fn expire_session(&mut self, client: &mut Client) {
        let now = client.clock.now();
        if self.login.as_ref().and_then(|login| login.expires).is_some_and(|at| at <= now) {
            self.end_session(client, &Error::SessionEnded);
        }
    }

    /// Aborts the request in flight if `revocation` applies to its session.
    pub(super) fn revoke_session(&mut self, client: &mut Client, revocation: &Revocation) {
        if let (Some(login), Some(settings)) = (&self.login, &client.admission.snapshot.login)
            && let (Some(session), Some(site)) = (login.session(), &login.visitor.site)
            && session.is_revoked_by(revocation, site, &settings.issuer)
        {
            self.end_session(client, &Error::SessionEnded);
        }
    }

    /// Aborts the request in flight if the current rules and keys no longer admit its session.
    pub(super) fn review_session(&mut self, client: &mut Client) {
        let Some(login) = self.login.as_ref().filter(|it| it.expires.is_some()) else { return };
        let Visitor { site: Some(site), session: Some((key, session)), .. } = &login.visitor else {
            return;
        };
        let snapshot = &client.admission.snapshot;
        let list = snapshot.rules.allow_list(&site.endpoint).filter(|_| login.depends_on_rule);
        let rule = snapshot.rules.of(&site.endpoint);
        let requires_tokens = client.settings.tokens.contains(&Port::Proxy);
        // A list cannot be empty, so removing its last user means replacing the rule.
        let needs_other_credentials = login.depends_on_rule
            && list.is_none()
            && rule.map_or(requires_tokens, |it| it.authentication.is_required(requires_tokens));
        let has_key = snapshot.login.as_ref().is_some_and(|it| it.keys.contains(*key));
        let error = if needs_other_credentials || !has_key {
            Error::SessionEnded
        } else if list.is_some_and(|list| !list.allows(&session.user)) {
            Error::denied(&session.user, false)
        } else {
            return;
        };
        self.end_session(client, &error);
    }

    fn end_session(&mut self, client: &mut Client, error: &Error) {
        self.login = None;
        let Some(call) = &mut self.call else { return };
        if call.response() > crate::proxy::call::Response::Interim {
            return self.refuse(client, error.reason());
        }
        call.cancel(Reason::Canceled, &mut client.call_actions);
        self.send_login_error(client, error, "");
    }

    /// Sends an error, whose page can link to a new login at `origin`.
    fn send_login_error(&mut self, client: &mut Client, error: &Error, origin: &str) {
        let (reason, message) = (error.reason(), error.to_string());
        let (title, label) = error.page();
        // Without quotes, the link cannot end an attribute in which a template puts the message.
        let link =
            label.map(|label| format!(" <a href={}{LOGIN_PATH}>{label}</a>", escape_html(origin)));
        if !self.send_titled_page(client, (reason, &message), title, &link.unwrap_or_default()) {
            // The message is not escaped for JSON or gRPC, and can contain the user's name.
            let is_unsafe = |sign: char| !matches!(sign, ' '..='~') || "\"\\%".contains(sign);
            self.send_error(client, (reason, &message.replace(is_unsafe, "?")), |_| ());
        }
    }
}
