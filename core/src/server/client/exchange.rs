//! One client request and its response, independent of the HTTP version.

mod api;
mod checks;
mod errors;
mod login;
mod preflight;
mod tcp;
mod tls_permission;
mod tokens;

use super::forward::{self, RequestContext};
use super::vary::Vary;
use super::{Client, max_forwards, redirect};
use crate::access::quotas::Quota;
use crate::basics::machine::next_action;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Port;
use crate::interface::note::Note;
use crate::protocols::head::Fields;
use crate::protocols::http1::{rules, server::Request};
use crate::protocols::http2;
use crate::protocols::rpc::{Reset, Word};
use crate::proxy::answer::{self, Reply};
use crate::proxy::call::{self, Call, Caller, Placement, Record, Response};
use crate::routing::EndpointId;
use crate::server::admit::{CheckedRequest, Credentials, Refusal};
use crate::server::connection::{Action, Admitted};
use crate::server::message::PendingCall;
use alloc::boxed::Box;
use alloc::string::String;
use checks::{PendingRequest, Suspended};
use core::fmt::Display;
use errors::Page;
use http::{Method, Version};
pub(super) use tokens::PresentedToken;

/// Handles one client request at a time, and owns the call that proxies it.
///
/// All exchanges on a connection share one action queue in [`Client`]. The connection must
/// therefore [poll](Self::poll) this exchange until the queue is empty before it passes input to
/// another exchange.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Exchange {
    call: Option<Box<Call>>,
    /// The serial number of the latest call or check. A retry gets the next number.
    serial: u64,
    /// Whether the request uses HTTP/2.
    http2: bool,
    /// Whether the request is a gRPC call, so that errors must be sent as a gRPC status.
    grpc: bool,
    /// Whether a gRPC response is in progress and, if interrupted, can be ended with a
    /// `grpc-status` trailer instead of a reset.
    can_end_with_status: bool,
    /// Whether the request is a CORS preflight that needs no credentials.
    is_exempt_preflight: bool,
    /// Whether an error response is an HTML page.
    page: Page,
    /// What the response must declare in `Vary`.
    vary: Vary,
    /// The response to send instead of proxying the request, once the request is authorized.
    own_response: Option<Box<Reply>>,
    /// The request, while it waits for a decision.
    suspended: Option<Box<Suspended>>,
    /// The token presented most recently, if the port requires tokens.
    pub(super) presented: Option<Box<PresentedToken>>,
    /// The request's session, or its means to get one.
    login: Option<Box<login::Login>>,
    /// An accepted agent registration, stored until the worker converts this client connection into
    /// an agent connection.
    pub(super) registration: Option<Box<Admitted>>,
}

/// Whether a connection can be reused after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reuse {
    /// Further requests may follow.
    Allowed,
    /// The response announces that the connection will close.
    Last,
    /// The connection exceeds a limit, and closes after the error response.
    Full,
}

impl Exchange {
    /// Creates the request handler for an HTTP/2 stream. Its calls get serial numbers greater than
    /// `serial`.
    pub(super) fn with_serial(serial: u64) -> Self {
        Self { serial, http2: true, ..Self::default() }
    }

    /// Sets whether the request is a gRPC call. Used for malformed requests, whose head is not
    /// available.
    pub(super) fn with_grpc(self, grpc: bool) -> Self {
        Self { grpc, ..self }
    }

    /// Returns the next stream event for the client. `Credit` allows more of the request body, and
    /// `Reset` aborts the response.
    pub(super) fn poll(&mut self, client: &mut Client) -> Option<Word> {
        while let Some(action) = next_action(&mut client.call_actions, false) {
            match action {
                call::Action::ToCaller(Word::Reset(reset)) => return Some(self.cut(reset)),
                call::Action::ToCaller(mut word) => {
                    if let Word::Response { head, .. } = &mut word {
                        self.vary.apply(head);
                    }
                    return Some(word);
                }
                call::Action::Refuse(reason) => self.refuse(client, reason),
                call::Action::Route { endpoint, tried, head, end } => {
                    self.serial += 1;
                    let call = client.call(self.serial);
                    let pending = PendingCall { call, endpoint, tried, head, end };
                    let token = self.subject(client);
                    client.actions.push_back(Action::Begin(Box::new(pending), token));
                }
                call::Action::ToCallee(..)
                | call::Action::Leave(_)
                | call::Action::Avoid(_)
                | call::Action::Busy(_)
                | call::Action::Over(_) => client.carry_out(self.serial, action),
            }
        }
        None
    }

    /// Returns the event that ends an interrupted response. For gRPC this is a status trailer if
    /// possible, because gRPC clients treat a reset as a defect but can retry on a status.
    fn cut(&mut self, reset: Reset) -> Word {
        match &self.call {
            Some(call)
                if core::mem::take(&mut self.can_end_with_status)
                    && call.response() < Response::Ended =>
            {
                Word::Trailers(answer::grpc_status(reset.reason, &reset.reason, &call.record.id))
            }
            Some(_) | None => Word::Reset(reset),
        }
    }

    /// Starts handling a request whose head has arrived.
    pub(super) fn begin(&mut self, client: &mut Client, request: Request) -> Reuse {
        if client.is_api_request(&request.head) {
            return self.begin_api(client, request);
        }
        if client.is_permission_request(&request.head) {
            return self.begin_permission(client, &request);
        }
        let mut record = client.record(&request.head);
        let rate_limit_key =
            client.admission.rate_limit_key(&request.head.fields, client.peer.ip());
        let redirect = || client.redirect.map(|port| redirect::to_https(&request.head, port));
        if let Some(answer) = client.admission.challenge(&request.head).or_else(redirect) {
            self.open(client, request.end, request.upgrade, record);
            self.charge(
                client,
                rate_limit_key,
                answer.map_or_else(PendingRequest::Refuse, PendingRequest::Answer),
            );
            // A redirected client continues on the HTTPS port, so close this connection.
            let is_last = client.redirect.is_some() || client.admission.is_full();
            return if is_last { Reuse::Last } else { Reuse::Allowed };
        }
        if self.http2 && client.admission.is_tcp_request(&request.head) {
            self.open(client, request.end, request.upgrade, record);
            self.charge(client, rate_limit_key, PendingRequest::Refuse(Reason::NotImplemented));
            return Reuse::Allowed;
        }
        let Request { mut head, version, end, upgrade } = request;
        self.grpc = self.http2 && http2::is_grpc(&head.fields);
        let (vary, page) = (Vary::of(&head, &client.admission.options), Page::of(&head.fields));
        let known = self.presented.as_ref().map(|presented| presented.token());
        let CheckedRequest { endpoint, credentials } =
            client.admission.check_request(&mut head, client.peer.ip(), known);
        if client.settings.log_requests {
            record.endpoint =
                endpoint.as_ref().map_or_else(|_| String::new(), |id| id.as_str().into());
        }
        let has_login = client.admission.snapshot.login.is_some();
        let visit = if has_login {
            client.admission.visit(&mut head, endpoint.as_ref().ok())
        } else {
            None
        };
        let counted = max_forwards::count(&mut head, version, &client.settings.node_id);
        let context = RequestContext {
            settings: &client.settings,
            peer: client.peer.ip(),
            address: &client.address,
            scheme: client.scheme,
            trusted: client.settings.trusts(client.peer.ip()),
            version,
            upgrade,
            certificate: client.certificate.as_deref(),
            request_id: &record.id,
        };
        // Connection-bound authentication needs a connection that carries one client's requests,
        // one at a time. A proxy may share a connection among clients, and HTTP/2 has concurrent
        // requests that one service connection cannot carry.
        let is_exclusive = !context.trusted && version != Version::HTTP_2;
        client.connection_auth |= is_exclusive && rules::uses_connection_auth(&head.fields);
        forward::request(&mut head, &context);
        if client.connection_auth {
            let connection = forward::new_id(!client.salt);
            head.fields.push(rules::CONNECTION.as_bytes(), connection.as_bytes());
        }
        if !(end || upgrade || self.grpc) {
            head.fields.push(rules::DUPLEX.as_bytes(), b"1");
        }
        self.open(client, end, upgrade, record);
        self.describe(endpoint.as_ref().ok().filter(|id| id.is_public()).cloned(), head.target());
        (self.vary, self.page) = (vary, page);
        self.is_exempt_preflight = head.method == Method::OPTIONS
            && endpoint.as_ref().is_ok_and(|id| preflight::is_exempt(client, id, &head));
        let (mut next, reuse) = match (client.admission.request(endpoint), counted) {
            (Err(Reason::QuotaExceeded), _) => {
                self.mark_over_quota(client, Quota::ClientConnections);
                return Reuse::Full;
            }
            (Err(Reason::Overloaded), _) => {
                self.refuse(client, Reason::Overloaded);
                return Reuse::Full;
            }
            // Close the connection, as for any other invalid request.
            (_, Err(reason)) => (PendingRequest::Refuse(reason), Reuse::Last),
            // OPTIONS may address the node itself, to which no endpoint rule applies.
            (Err(Reason::MissingEndpoint), Ok(Some(answer)))
                if head.method == Method::OPTIONS
                    && matches!(credentials, Ok(Credentials::NotRequired)) =>
            {
                (PendingRequest::Answer(answer), Reuse::Allowed)
            }
            (Err(reason), Ok(_)) => (PendingRequest::Refuse(reason), Reuse::Allowed),
            (Ok(endpoint), Ok(answer)) => {
                self.own_response = answer.map(Box::new);
                (PendingRequest::Call(endpoint, credentials, head, end), Reuse::Allowed)
            }
        };
        if let Some(visit) = visit {
            next = self.begin_visit(visit, next);
        }
        self.charge(client, rate_limit_key, next);
        reuse
    }

    /// Refuses a request that exceeds `quota`.
    fn mark_over_quota(&mut self, client: &mut Client, quota: Quota) {
        self.refused_by(quota.key().into());
        self.refuse_with(client, Reason::QuotaExceeded, &quota);
    }

    /// Records the routing key and path of the request for the traffic statistics.
    fn describe(&mut self, key: Option<EndpointId>, target: &[u8]) {
        if let Some(call) = &mut self.call {
            call.trail.endpoint = key;
            call.trail.path.set(target);
        }
    }

    /// Records which rule or quota refused the request.
    fn refused_by(&mut self, name: String) {
        if let Some(call) = &mut self.call {
            call.record.refused_by = Some(name);
        }
    }

    /// Handles an agent registration on the proxy port.
    pub(super) fn register(&mut self, client: &mut Client, request: &Request) {
        client
            .actions
            .extend(client.admission.returning_agent(&request.head).map(Action::Returned));
        let record = client.record(&request.head);
        let rate_limit_key =
            client.admission.rate_limit_key(&request.head.fields, client.peer.ip());
        let next = match client.admission.registration(request, Port::Proxy, client.peer.ip()) {
            Ok(admitted) => {
                let token = client.admission.token(Port::Upstream, &request.head.fields, None);
                PendingRequest::Register(token, Box::new((admitted, record)), request.end)
            }
            Err(reason) => {
                self.open(client, request.end, false, record);
                PendingRequest::Refuse(reason)
            }
        };
        self.charge(client, rate_limit_key, next);
    }

    /// Handles malformed input, either within a request or in place of a request head.
    pub(super) fn malformed(&mut self, client: &mut Client, reason: Reason) {
        if self.call.is_some() {
            return self.refuse(client, reason);
        }
        let id = forward::new_id(client.next_salt());
        self.open(client, true, false, Record::new(client.clock.now(), id, None));
        // No forwarding headers could be parsed, so count the request against the peer's address.
        let rate_limit_key = client.admission.rate_limit_key(&Fields::new(), client.peer.ip());
        self.charge(client, rate_limit_key, PendingRequest::Refuse(reason));
    }

    /// Counts and logs a request that HTTP/2 has reset because its headers are malformed.
    pub(super) fn record_reset(
        mut self,
        client: &mut Client,
        method: Option<Method>,
        path: String,
    ) {
        let mut record =
            Record::new(client.clock.now(), forward::new_id(client.next_salt()), method);
        (record.path, record.client) = (path, Some(client.peer.ip().to_canonical()));
        self.open(client, true, false, record);
        self.give_up(client, Reason::BadRequest);
    }

    /// Creates and counts the call for a new request, which may be malformed.
    fn open(&mut self, client: &mut Client, end: bool, upgrade: bool, mut record: Record) {
        record.http2 = self.http2;
        (self.vary, self.is_exempt_preflight) = (Vary::Nothing, false);
        let limits = &client.settings.limits;
        let caller = Caller::Client(limits.response_timeout);
        self.call = Some(Box::new(Call::new(caller, end, upgrade, limits.replay_bytes, record)));
        client.requests += 1;
        client.actions.push_back(Action::Begun);
    }

    /// Handles request body data or trailers from the client.
    pub(super) fn caller_event(&mut self, client: &mut Client, mut word: Word) {
        if self.suspended.is_some() && self.feed_intake(client, &word) {
            return;
        }
        if let Word::Trailers(fields) = &mut word {
            rules::strip_trailers(fields);
        }
        if let Some(call) = &mut self.call {
            call.on_caller_event(client.clock.now(), word, &mut client.call_actions);
        }
    }

    /// Records that `count` bytes of the response body were written to the client's socket.
    pub(super) fn on_written(&mut self, client: &mut Client, count: usize) {
        if let Some(call) = &mut self.call {
            call.on_written(count, &mut client.call_actions);
        }
    }

    /// Delivers the routing result (a target, or `None` if there is no upstream) to the call with
    /// serial number `serial`. Returns whether the call should still be sent.
    pub(super) fn placed(
        &mut self,
        client: &mut Client,
        serial: u64,
        place: Option<Placement>,
    ) -> bool {
        let found = place.ok_or(client.admission.no_upstream_reason());
        let call = self.call.as_mut().filter(|_| serial == self.serial);
        call.is_some_and(|call| call.on_routed(client.clock.now(), found, &mut client.call_actions))
    }

    /// Returns the current call if it has this serial number.
    pub(super) fn call(&self, serial: u64) -> Option<&Call> {
        self.call.as_deref().filter(|_| serial == self.serial)
    }

    /// Returns the call in flight, if any.
    pub(super) fn call_mut(&mut self) -> Option<&mut Call> {
        self.call.as_deref_mut()
    }

    /// Handles a stream event from the callee, for the call with serial number `serial`. `full`
    /// means that the client's output buffer is over its limit.
    pub(super) fn callee_event(
        &mut self,
        client: &mut Client,
        serial: u64,
        mut word: Word,
        full: bool,
    ) {
        if let Word::Response { head, .. } = &mut word
            && serial == self.serial
            && (self.is_exempt_preflight && self.answer_preflight(client, head)
                || client.admission.snapshot.login.is_some()
                    && self.intercept_response(client, head)
                || self.replace_agent_error(client, head))
        {
            return;
        }
        let Some(call) = self.call.as_mut().filter(|_| serial == self.serial) else { return };
        if let Word::Response { head, .. } = &mut word {
            forward::response(head, &client.settings);
            let fields = &head.fields;
            self.can_end_with_status =
                self.grpc && http2::is_grpc(fields) && fields.get("content-length").is_none();
        } else if let Word::Trailers(fields) = &mut word {
            rules::strip_response_trailers(fields);
        }
        call.on_callee_event(client.clock.now(), word, full, &mut client.call_actions);
    }

    /// Fails the call if its response has timed out. The timeout is ignored if the call is only
    /// waiting for the client to send more of the request body, which `owes` indicates.
    pub(super) fn tick(&mut self, client: &mut Client, owes: bool) {
        if let Some(call) = &mut self.call {
            call.tick(client.clock.now(), owes, &mut client.call_actions);
        }
        if self.login.is_some() {
            self.expire_session(client);
        }
    }

    /// Returns when `tick` must next be called.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let call = self.call.as_ref()?.deadline();
        self.login.as_ref().map_or(call, |login| call.into_iter().chain(login.expires).min())
    }

    /// Returns whether the request body is needed even after the end of the response.
    pub(super) fn is_duplex(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.is_duplex())
    }

    /// Returns whether a request is in flight.
    pub(super) const fn is_open(&self) -> bool {
        self.call.is_some()
    }

    /// Refuses a request that an endpoint rule denies or that lacks valid credentials.
    fn deny(&mut self, client: &mut Client, endpoint: &EndpointId, refusal: Refusal) {
        // Do not keep the token of an unauthorized client in memory.
        self.presented = None;
        if let Some(rule) = refusal.rule_name() {
            self.refused_by(rule);
        }
        self.send_error(client, (refusal.reason, refusal.message()), |fields| refusal.hint(fields));
        client.actions.extend(refusal.note(endpoint).map(Action::note));
    }

    /// Sends an error response, or aborts the response if it has already started.
    fn refuse(&mut self, client: &mut Client, reason: Reason) {
        self.refuse_with(client, reason, answer::message(&reason));
    }

    /// Refuses the request with a custom error message, or aborts the response if it has already
    /// started.
    fn refuse_with(&mut self, client: &mut Client, reason: Reason, why: &dyn Display) {
        let Some(call) = &mut self.call else { return };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        if call.response() > Response::Interim {
            let cut = Word::Reset(Reset { reason, started: true });
            return client.call_actions.push_back(call::Action::ToCaller(cut));
        }
        self.send_error(client, (reason, why), |_| ());
    }

    /// Sends a response that the node generated itself: an error, or the response to a request that
    /// is not proxied.
    fn answer(&mut self, client: &mut Client, (head, bytes): Reply, reason: Option<Reason>) {
        self.clear_pending();
        let Some(call) = &mut self.call else { return };
        call.on_local_response(client.clock.now(), head.status, bytes.len(), reason);
        let end = bytes.is_empty();
        let body = (!end).then_some(Word::Data { bytes, end: true });
        let words = [Some(Word::Response { head, end }), body];
        client.call_actions.extend(words.into_iter().flatten().map(call::Action::ToCaller));
    }

    /// Aborts the request because the client has disconnected or is too slow, or because the node
    /// is shutting down.
    pub(super) fn give_up(&mut self, client: &mut Client, reason: Reason) {
        if let Some(call) = &mut self.call
            && call.record.reason.is_none()
        {
            call.record.reason = Some(reason);
            if call.record.status == 0 {
                call.record.status = reason.told().status;
            }
        }
        self.finish(client);
    }

    /// Ends the request when its connection closes. It counts as canceled unless the response was
    /// complete.
    pub(super) fn close(&mut self, client: &mut Client) {
        if self.call.as_ref().is_some_and(|call| call.response() == Response::Ended) {
            self.finish(client);
        } else {
            self.give_up(client, Reason::Canceled);
        }
    }

    /// Ends the request, and counts and logs it.
    pub(super) fn finish(&mut self, client: &mut Client) {
        self.clear_pending();
        self.release_page(client);
        if self.login.is_some() {
            self.login = None;
        }
        let Some(mut call) = self.call.take() else { return };
        if call.record.reason.is_none()
            && let Some(remainder) = call.take_remainder()
        {
            client.detach(self.serial, remainder);
        }
        call.abandon(&mut client.call_actions);
        // Discard the remaining events for the client, which can no longer receive them.
        while self.poll(client).is_some() {}
        let now = client.clock.now();
        let outcome = call.record.outcome(now, call.stalls());
        client.idle_since = now;
        let sample = call.sample_end(now, client.admission.options.slow_request());
        client.actions.push_back(Action::Ended(outcome, sample));
        if client.settings.log_requests {
            client.actions.push_back(Action::note(Note::Request(call.record.note(now))));
        }
    }
}
