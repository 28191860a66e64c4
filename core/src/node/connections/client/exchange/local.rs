//! The responses that the node generates itself. An error is a gRPC status, an HTML page or JSON
//! (`spec/errors.md`).

use super::Exchange;
use crate::access::endpoints::admitted::AdmittedRequest;
use crate::access::endpoints::{EffectiveRule, EndpointPattern, Violation};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::log_event::{LogEvent, Refuser};
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::admit::{Admission, Refusal};
use crate::node::connections::client::Client;
use crate::node::connections::connection::Action;
use crate::protocols::checked;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::rules;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::{self, ResponseProgress};
use crate::proxy::error_page;
use crate::proxy::local_response::{self, Reply};
use crate::routing::EndpointId;
use core::fmt::Display;

/// Whether an error response to a request other than a gRPC call is an HTML page.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum ErrorPageState {
    /// The client gets JSON.
    #[default]
    Unwanted,
    /// The request is a browser's navigation.
    Wanted,
    /// A page is being sent, and counts toward the connection's limit.
    Sending,
}

impl ErrorPageState {
    /// Classifies a request by its headers.
    pub(super) fn from_request(fields: &Fields) -> Self {
        if error_page::is_navigation(fields) { Self::Wanted } else { Self::Unwanted }
    }
}

impl Exchange {
    /// Refuses a request that has not passed a check.
    pub(super) fn deny(
        &mut self,
        client: &mut Client,
        endpoint: Option<EndpointId>,
        refusal: Refusal,
    ) {
        match refusal {
            Refusal::Plain(reason) => self.refuse(client, reason),
            Refusal::WithMessage(reason, why) => self.refuse_with_message(client, reason, &why),
            Refusal::Registration(reason) => {
                let why = local_response::default_error_message(&reason);
                let hint = local_response::registration_header(reason);
                self.refuse_with_header(client, (reason, why), hint);
            }
            Refusal::Quota(limit) => {
                self.set_refused_by(Refuser::new(limit.key()));
                self.refuse_with_message(client, Reason::QuotaExceeded, &limit);
            }
            Refusal::Token(reason) => self.refuse_token(client, endpoint.as_ref(), reason),
            Refusal::Undeclared => {
                self.set_refused_by(Refuser::with_key("security-level", "public"));
                let error: (_, &dyn Display) = (Reason::Forbidden, &UNDECLARED_MESSAGE);
                if self.cancel_call(client, Reason::Forbidden)
                    && !self.send_titled_page(client, error, UNDECLARED_TITLE, "")
                {
                    self.send_error(client, error, None);
                }
            }
            Refusal::ByList(violation) => {
                let Violation { rule, key, rejection: (reason, hint) } = *violation;
                let why = local_response::default_error_message(&reason);
                self.refuse_with_header(client, (reason, why), hint);
                self.log_refusing_key(client, endpoint, &rule, key, reason);
            }
            Refusal::ByRule((reason, hint)) => {
                // The only 401 with a header of its own is the HTTP Basic challenge.
                let wants_password = reason == Reason::Unauthenticated && hint.is_some();
                let why = if wants_password {
                    &local_response::PASSWORD_REQUIRED_MESSAGE
                } else {
                    local_response::default_error_message(&reason)
                };
                self.refuse_with_header(client, (reason, why), hint);
                self.log_rule_refusal(client, endpoint, reason);
            }
        }
    }

    /// Replaces the response with which the tunnel's node refuses an unchecked call. Returns `false`
    /// for any other response.
    pub(super) fn intercept_unchecked_refusal(
        &mut self,
        client: &mut Client,
        head: &ResponseHead,
    ) -> bool {
        let is_refused = checked::is_refusal(head)
            && self.request.call.as_ref().is_some_and(|call| call.awaits_response());
        if is_refused {
            self.deny(client, None, Refusal::Undeclared);
        }
        is_refused
    }

    /// Refuses a request without a valid token, and records what requires the token.
    #[cold]
    fn refuse_token(&mut self, client: &mut Client, endpoint: Option<&EndpointId>, reason: Reason) {
        if !reason.is_denial() {
            return self.refuse(client, reason);
        }
        let rule = endpoint.and_then(|id| self.current_rule(&client.admission, id));
        let is_tcp = self.request.connect_method.is_some();
        if is_tcp && client.config.requires_tcp_token(rule.as_ref()) {
            self.set_refused_by(Refuser::new("security-level"));
            return self.refuse_with_message(client, reason, &TCP_TOKEN_MESSAGE);
        }
        let is_unlisted = is_tcp && reason == Reason::Forbidden;
        let rule = rule.filter(EffectiveRule::states_access).map(|rule| rule.authenticating_rule());
        self.set_refused_by(match rule {
            Some(rule) => describe_rule(&rule.endpoint, "access"),
            None => Refuser::new("proxy.auth"),
        });
        if is_unlisted {
            return self.refuse_with_message(client, reason, &UNLISTED_MESSAGE);
        }
        self.refuse(client, reason);
    }

    /// Logs that the request lacks the credentials that the rules of `endpoint` require.
    pub(super) fn log_rule_refusal(
        &mut self,
        client: &mut Client,
        endpoint: Option<EndpointId>,
        reason: Reason,
    ) {
        let rule = endpoint.as_ref().and_then(|id| self.current_rule(&client.admission, id));
        let Some(rule) = rule.map(|rule| rule.authenticating_rule()) else { return };
        let pattern = rule.endpoint.clone();
        let key = rule.credentials_key();
        self.log_refusing_key(client, endpoint, &pattern, key, reason);
    }

    /// Returns the rules for the protocol and the path of the request in flight.
    pub(super) fn current_rule<'a>(
        &self,
        admission: &'a Admission,
        id: &EndpointId,
    ) -> Option<EffectiveRule<'a>> {
        let rule = admission.rule(id, self.request.connect_method.is_some())?;
        let admitted = self.request.call.as_ref().and_then(|call| call.admitted.as_ref());
        Some(match admitted.and_then(AdmittedRequest::to_head) {
            Some(head) => rule.for_path(&head),
            None => rule,
        })
    }

    fn log_refusing_key(
        &mut self,
        client: &mut Client,
        endpoint: Option<EndpointId>,
        rule: &EndpointPattern,
        key: &'static str,
        reason: Reason,
    ) {
        let (Some(endpoint), Some(call)) = (endpoint, &mut self.request.call) else { return };
        call.record.refused_by = Some(describe_rule(rule, key));
        let address = call.record.client.unwrap_or(client.peer.ip());
        let log_event = LogEvent::Denied {
            endpoint: endpoint.as_str().into(),
            rule: rule.as_str().into(),
            client: address,
            reason,
            suppressed: 0,
        };
        client.actions.push_back(Action::log(log_event));
    }

    /// Records which rule or quota refused the request.
    pub(super) fn set_refused_by(&mut self, name: Refuser) {
        if let Some(call) = &mut self.request.call {
            call.record.refused_by = Some(name);
        }
    }

    /// Sends an error response, or aborts the response if it has already started.
    pub(super) fn refuse(&mut self, client: &mut Client, reason: Reason) {
        self.refuse_with_message(client, reason, local_response::default_error_message(&reason));
    }

    /// Refuses the request with a custom error message, or aborts the response if it has already
    /// started.
    pub(super) fn refuse_with_message(
        &mut self,
        client: &mut Client,
        reason: Reason,
        why: &dyn Display,
    ) {
        self.refuse_with_header(client, (reason, why), None);
    }

    fn refuse_with_header(
        &mut self,
        client: &mut Client,
        (reason, why): (Reason, &dyn Display),
        hint: Option<(&'static str, String)>,
    ) {
        if self.cancel_call(client, reason) {
            self.send_error(client, (reason, why), hint);
        }
    }

    /// Cancels the call, and aborts its response if that has started. Returns whether the client
    /// can still receive an error response.
    fn cancel_call(&mut self, client: &mut Client, reason: Reason) -> bool {
        let Some(call) = &mut self.request.call else { return false };
        if matches!(reason, Reason::HeadTooLarge | Reason::TargetTooLong) {
            client.actions.push_back(Action::LimitReached(ResourceLimit::RequestHead, None));
        }
        call.cancel(Reason::Canceled, &mut client.call_actions);
        let has_started = call.response_progress() > ResponseProgress::Interim;
        if has_started {
            let cut = StreamEvent::Reset(Reset { reason, started: true });
            client.call_actions.push_back(call::Action::ToCaller(cut));
        }
        !has_started
    }

    /// Sends a response that the node generated itself: an error, or the response to a request that
    /// is not proxied.
    pub(super) fn send_local_response(
        &mut self,
        client: &mut Client,
        (mut head, bytes): Reply,
        reason: Option<Reason>,
    ) {
        if let (Some(Reason::Forbidden), Some(login)) = (reason, &self.request.login) {
            login.clear_cookie_if_incomplete(&mut head.fields);
        }
        self.request.suspended = None;
        let Some(call) = &mut self.request.call else { return };
        call.admitted = None;
        call.on_local_response(client.clock.now(), head.status, bytes.len(), reason);
        let end = bytes.is_empty();
        let body = (!end).then_some(StreamEvent::Data { bytes, end: true });
        let events = [Some(StreamEvent::Response { head, end }), body];
        client.call_actions.extend(events.into_iter().flatten().map(call::Action::ToCaller));
    }

    /// Sends an error response. `hint` is an additional header.
    pub(super) fn send_error(
        &mut self,
        client: &mut Client,
        (reason, why): (Reason, &dyn Display),
        hint: Option<(&'static str, String)>,
    ) {
        let Some(call) = &self.request.call else { return };
        let build = if self.request.grpc {
            local_response::grpc_error
        } else {
            local_response::error_with_message
        };
        let mut reply = build(reason, why, &call.record.id);
        if let Some((name, value)) = hint {
            reply.0.fields.set(name.as_bytes(), value.as_bytes());
        }
        if self.can_send_error_page(client) {
            reply = self.render_error_page(client, reply.0, (reason, why));
        } else {
            error_page::add_vary_header(&mut reply.0);
        }
        self.send_local_response(client, reply, Some(reason));
    }

    /// Sends an error page with its own title, and with HTML after its message. Returns `false` if
    /// the request gets no page.
    pub(super) fn send_titled_page(
        &mut self,
        client: &mut Client,
        (reason, why): (Reason, &dyn Display),
        title: &str,
        html: &str,
    ) -> bool {
        if !(self.can_send_error_page(client) && self.reserve_large_response(client)) {
            return false;
        }
        let id = self.request.call.as_ref().map_or("", |call| call.record.id.as_str());
        let (head, _) = local_response::error_response(reason, "");
        let text = error_page::Text { title, message: &error_page::to_sentence(why), html };
        let reply =
            error_page::render(&client.admission.snapshot.error_page, head, reason, &text, id);
        self.send_local_response(client, reply, Some(reason));
        true
    }

    /// Handles the head of a response, which may be the JSON error with which an agent denies a
    /// request. Returns `true` if that response was replaced with a page.
    pub(super) fn replace_agent_error(
        &mut self,
        client: &mut Client,
        head: &mut ResponseHead,
    ) -> bool {
        let Some(reason) = agent_error_reason(head) else { return false };
        // An agent that captures the request body sends this response instead of a reset.
        let is_capturing = head.fields.get(rules::DUPLEX_HEADER).is_some();
        let failure = Some(reason).filter(|reason| is_capturing && reason.is_service_offline());
        if !self.can_send_error_page(client) {
            if let Some(call) = self.request.call.as_mut().filter(|call| call.awaits_response()) {
                call.record.reason = failure;
            }
            error_page::add_vary_header(head);
            return false;
        }
        let Some(call) = self.request.call.as_mut().filter(|call| call.awaits_response()) else {
            return false;
        };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        let (mut own, _) = local_response::error_response(reason, "");
        for name in ["www-authenticate", "allow"] {
            if let Some(value) = head.fields.get(name) {
                own.fields.set(name.as_bytes(), value);
            }
        }
        let reply = self.render_error_page(client, own, (reason, &reason));
        // The node logs and counts the request as it would with the agent's own response.
        self.send_local_response(client, reply, failure);
        true
    }

    /// Counts another kind of large response as a page. Returns `false` at the limit.
    pub(super) const fn reserve_large_response(&mut self, client: &mut Client) -> bool {
        let is_free = client.pending_error_pages < PENDING_PAGES_MAX;
        if is_free {
            self.request.error_page = ErrorPageState::Sending;
            client.pending_error_pages += 1;
        }
        is_free
    }

    fn can_send_error_page(&self, client: &Client) -> bool {
        self.request.error_page == ErrorPageState::Wanted
            && !self.request.grpc
            && client.pending_error_pages < PENDING_PAGES_MAX
    }

    fn render_error_page(
        &mut self,
        client: &mut Client,
        head: ResponseHead,
        error: (Reason, &dyn Display),
    ) -> Reply {
        self.request.error_page = ErrorPageState::Sending;
        client.pending_error_pages += 1;
        let id = self.request.call.as_ref().map_or("", |call| call.record.id.as_str());
        let has_dashboard =
            error.0 == Reason::MissingEndpoint && client.admission.config.tenant_api;
        let html = if has_dashboard { DASHBOARD_LINK } else { "" };
        error_page::respond(&client.admission.snapshot.error_page, head, error, id, html)
    }
}

fn describe_rule(rule: &EndpointPattern, key: &'static str) -> Refuser {
    Refuser::with_key(&format!("rule {}", rule.as_str()), key)
}

const UNDECLARED_TITLE: &str = "This site is not published";
const UNDECLARED_MESSAGE: &str = "this endpoint is not public; its owner can add --public to admit \
    anyone, or --private, --basic-auth or --allow to admit some visitors";
const TCP_TOKEN_MESSAGE: &str = "on this server, a TCP endpoint requires a token that covers it, \
    or the pico login of a user in its --allow, unless its rule has access: public";
const UNLISTED_MESSAGE: &str = "the token does not cover this endpoint: to connect with your own \
    pico login, ask the endpoint's owner to add your name with pico rule set --allow";

/// Returns the reason of an error response that an agent generated itself.
fn agent_error_reason(head: &ResponseHead) -> Option<Reason> {
    let status = head.status.as_u16();
    let code = (status >= 400).then(|| head.fields.get(rules::ERROR_HEADER)).flatten()?;
    let is_it = |reason: &Reason| {
        let codes = reason.codes();
        codes.status == status && codes.code.as_bytes() == code
    };
    Reason::ALL.iter().copied().find(is_it)
}

const DASHBOARD_LINK: &str =
    r#" Users of this server can open their <a href="/pico/v1/api/">dashboard</a>."#;
/// The maximum number of pages that wait to be sent on one connection. An HTTP/2 client that grants
/// no flow-control credit could otherwise make the node buffer a page for each of its streams.
const PENDING_PAGES_MAX: u8 = 8;
