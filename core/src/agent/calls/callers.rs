//! The start and end of calls, and the forwarding of responses to the server.

use super::access::{Admitted, Denial, Visitor};
use super::{
    Call, CallId, Calls, DeferredEnd, Examiner, PrefixRewrite, Request, access, capture_start,
    heads, link,
};
use crate::access::endpoints::passwords::{PasswordCheck, Progress};
use crate::access::endpoints::preflight::strip_preflight_response;
use crate::access::endpoints::{Refused, basic_challenge};
use crate::access::login::{cookie, wire};
use crate::agent::backends::BackendKey;
use crate::agent::capture::Direction;
use crate::agent::in_process::client_address;
use crate::agent::io::{Io, Timer};
use crate::agent::listeners::{ListenerKey, Listeners};
use crate::agent::message::Message;
use crate::agent::services::Route;
use crate::agent::uplinks::Uplinks;
use crate::basics::id::{ConnId, StreamId};
use crate::basics::reason::Reason;
use crate::basics::varint::{narrow, wide};
use crate::interface::host::recipient::Recipient;
use crate::interface::host::{Action, Fault};
use crate::interface::note::Note;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, text};
use crate::protocols::http1::{Cause, Defect, framing, rules};
use crate::protocols::resume::handshake::{Secret, Ticket};
use crate::protocols::rpc::{self, Reset, Word};
use crate::protocols::{tcp, tunnel};
use crate::proxy::answer::Reply;
use crate::proxy::call::{self, Record, Response};
use alloc::boxed::Box;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use bytes::BytesMut;
use core::time::Duration;
use http::{Method, StatusCode};

/// The interface through which service connections answer calls. It hides the tunnels.
///
/// The methods ignore a call that has finished, because a service can keep sending after that.
pub(crate) struct Callers<'a> {
    pub(crate) io: &'a mut Io,
    pub(crate) calls: &'a mut Calls,
    uplinks: &'a mut Uplinks,
    pub(in crate::agent) listeners: &'a mut Listeners,
}

impl<'a> Callers<'a> {
    pub(crate) const fn new(
        io: &'a mut Io,
        calls: &'a mut Calls,
        uplinks: &'a mut Uplinks,
        listeners: &'a mut Listeners,
    ) -> Self {
        Self { io, calls, uplinks, listeners }
    }

    /// Handles a new call from the server. Returns it if it needs a connection to the service, and
    /// `None` if it has been refused or waits for a password check.
    pub(crate) fn begin(
        &mut self,
        tunnel: ConnId,
        key: ListenerKey,
        stream: StreamId,
        mut head: RequestHead,
        end: bool,
    ) -> Option<CallId> {
        let listener = self.listeners.get(key);
        // The body of an upgrade request must be buffered, so ignore the upgrade if the body
        // exceeds `replay_bytes`. Real clients do not send such requests.
        let offers = !end && head.fields.get("upgrade").is_some();
        let upgrade = offers.then(|| narrow(framing::upgrade_body_length(&head.fields)));
        let upgrade = upgrade.filter(|body| *body <= self.io.limits.replay_bytes);
        let client = heads::connection(&head);
        let selected = listener.routes.select(&head);
        let path_route = selected.ok().flatten();
        let backend = path_route.map_or(&listener.backend, |route| &route.backend);
        let peer = backend.in_process.map(|_| client_address(&head));
        let is_tcp = listener.tcp.is_some();
        let is_withdrawn = is_tcp && listener.withdrawn;
        let is_match = tcp::call::is_request(&head) == is_tcp && (!is_tcp || upgrade == Some(0));
        let resumes = is_tcp && crate::protocols::resume::is_attempt(&head);
        let defers_end = !end && head.fields.get(rules::DUPLEX).is_none();
        let allowed = match &listener.rule {
            Some(rule) => access::admit(rule, &mut head, end, self.io.wall()),
            None => Ok(Admitted::default()),
        };
        let mut allowed =
            allowed.and_then(|it| selected.and(Ok(it)).map_err(|why| Denial::Rule((why, None))));
        let route = Route::new(listener, backend, backend.http2(&head.fields, upgrade.is_some()));
        let is_captured = self.calls.recorder.is_some() && !is_tcp && is_match;
        let address = (is_captured || is_tcp)
            .then(|| client_address(&head).ip())
            .filter(|ip| !ip.is_unspecified());
        let user = (self.calls.log_requests || is_captured)
            .then(|| wire::read_identity(&head.fields).map(|user| user.name().into()))
            .flatten();
        let stripped = path_route.filter(|route| route.strip_prefix);
        let stripped = stripped.map(|route| Box::new(PrefixRewrite::new(&route.prefix, &head)));
        let rewrite =
            if is_tcp { None } else { heads::prepare(&mut head, upgrade.is_some(), backend) };
        let mut record = self.calls.log_requests.then(|| Box::new(self.record(&head, route.http2)));
        if let Some(stripped) = &stripped {
            stripped.request(&mut head);
        }
        let tap = self.calls.recorder.as_mut().filter(|_| is_captured).and_then(|recorder| {
            let to = (listener, backend);
            let mut start = capture_start(self.io.now(), to, &head, route.http2, address);
            start.user.clone_from(&user);
            recorder.begin(start, end)
        });
        let is_examined = self.calls.diagnose_services && !is_tcp && backend.in_process.is_none();
        let examiner = if is_examined { Examiner::new(&head) } else { Examiner::Off };
        if let Some(record) = &mut record {
            record.subject = user;
        }
        let id = self.calls.insert(Box::new(Call {
            route,
            request: Request::new(head, end, upgrade, client, peer),
            tunnel: Some(tunnel),
            stream,
            tcp_client: address.filter(|_| is_tcp),
            visitor: allowed.as_mut().ok().and_then(|admitted| admitted.visitor.take()),
            is_resumable: false,
            retry_until: self.io.now() + backend.retry_for,
            moved: 0,
            response: Response::None,
            is_open_ended: false,
            examiner,
            continued: false,
            defers_end,
            deferred_end: None,
            rewrite,
            stripped,
            record,
            tap,
        }));
        self.uplinks.send(self.io, tunnel, rpc::Input::Tag { stream, tag: id });
        match allowed.map(|admitted| admitted.password) {
            _ if !is_match => self.reset(id, Reason::NotImplemented, false),
            // A refusal must also end the suspended connection, so its holder checks the rule.
            _ if resumes => return Some(id),
            _ if self.uplinks.is_paused() => self.reset(id, Reason::Paused, false),
            _ if is_withdrawn => self.deny_tcp(id),
            Err(_) | Ok(Some(_)) if is_tcp => self.deny_tcp(id),
            Err(Denial::Rule(refused)) => self.deny(id, refused),
            Err(Denial::Reply(reply, reason)) => self.answer(id, *reply, reason),
            Ok(Some(check)) => return self.check_password(id, check),
            Ok(None) => return Some(id),
        }
        None
    }

    /// Returns whether the listener of a TCP call admits its client, and otherwise resets the call.
    pub(crate) fn admit_tcp(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let listener = self.listeners.get(call.route.listener);
        let allows = |rule| {
            let admitted =
                call.request.head().map(|it| access::admit(rule, &mut it.clone(), false, None));
            matches!(admitted, Some(Ok(Admitted { password: None, .. })))
        };
        let is_admitted = !listener.withdrawn && listener.rule.as_deref().is_none_or(allows);
        if !is_admitted {
            self.deny_tcp(id);
        }
        is_admitted
    }

    /// Generates the ticket of a new resumable connection.
    pub(crate) fn issue_ticket(&mut self, listener: ListenerKey) -> Ticket {
        let listener = self.uplinks.resumption_key(listener).digest();
        Ticket { listener, secret: Secret::generate(&mut self.io.dice) }
    }

    /// Decides a call from the cache of passwords, or makes it wait for a hash.
    fn check_password(&mut self, id: CallId, check: Box<PasswordCheck>) -> Option<CallId> {
        match self.calls.passwords.check(self.io.now(), check, id) {
            Progress::Decided(decision) => return self.password_decided(id, decision),
            Progress::Waiting(Some(check)) => {
                self.io.timers.want(Timer::Passwords, Some(check.deadline));
                let letter = Message::CheckPassword(check);
                self.io.push(Action::Letter { to: Recipient::Passwords.address(), letter });
            }
            Progress::Waiting(None) => {}
        }
        None
    }

    /// Handles the result of a call's password check. Returns the call if it needs a connection to
    /// the service.
    pub(crate) fn password_decided(
        &mut self,
        id: CallId,
        decision: Result<(), Reason>,
    ) -> Option<CallId> {
        let listener = self.listeners.get(self.calls.get_mut(id)?.route.listener);
        let Err(reason) = decision else { return Some(id) };
        let is_wrong = reason == Reason::Unauthenticated;
        let refused =
            if is_wrong { basic_challenge(listener.endpoint.as_str()) } else { (reason, None) };
        self.deny(id, refused);
        None
    }

    /// Creates the access log record for a request.
    fn record(&self, head: &RequestHead, http2: bool) -> Record {
        let id = head.fields.get("x-request-id").map(text).unwrap_or_default();
        let mut record = Record::new(self.io.now(), id, Some(head.method.clone()));
        record.http2 = http2;
        record.path = if self.calls.log_queries { text(head.target()) } else { call::path(head) };
        if tcp::call::is_request(head) {
            record.path = tcp::call::addresses(head).source.to_string();
        }
        record
    }

    /// Responds to a denied call with an error, without contacting the service.
    fn deny(&mut self, id: CallId, (reason, hint): Refused) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let reply = access::refusal(call.request.head(), (reason, hint));
        self.answer(id, reply, Some(reason));
    }

    /// Sends the agent's own response. With a `reason`, the call is logged as refused.
    fn answer(&mut self, id: CallId, (head, bytes): Reply, reason: Option<Reason>) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let is_head = call.request.head().is_some_and(|head| head.method == Method::HEAD);
        let end = is_head || bytes.is_empty();
        if let Some(record) = &mut call.record {
            record.status = head.status.as_u16();
            record.bytes_out = if end { 0 } else { wide(bytes.len()) };
            record.refused_by = reason.map(|_| "access".into());
        }
        let request_complete = call.request.is_complete();
        self.calls.capture(id, |recorder, tap| {
            let mut head = head.clone();
            link::strip_response(&mut head.fields);
            recorder.response(tap, self.io.now(), &head, end);
            if !end {
                recorder.data(tap, self.io.now(), Direction::Response, (&bytes, true));
            }
        });
        self.send(id, Word::Response { head, end });
        if !end {
            self.send(id, Word::Data { bytes, end: true });
        }
        if !request_complete {
            self.send(id, STOP_SENDING);
        }
        self.finish(id, reason);
    }

    /// Resets a denied TCP call, which cannot have an error response.
    fn deny_tcp(&mut self, id: CallId) {
        if let Some(record) = self.calls.get_mut(id).and_then(|call| call.record.as_mut()) {
            record.refused_by = Some("access".into());
        }
        self.reset(id, Reason::Forbidden, false);
    }

    /// Forwards the headers of an interim or final response. Returns `true` if that finishes the
    /// call.
    pub(crate) fn response(&mut self, id: CallId, mut head: ResponseHead, end: bool) -> bool {
        let interim =
            head.status.is_informational() && head.status != StatusCode::SWITCHING_PROTOCOLS;
        let Some(call) = self.calls.all.get_mut(id.0) else { return true };
        call.response = if interim { Response::Interim } else { Response::Begun };
        call.request.forbid_retry();
        let is_full = |conn| self.uplinks.tunnel(conn).is_some_and(tunnel::Machine::is_full);
        let full = interim && call.tunnel.is_some_and(is_full);
        if interim && !call::should_forward_interim(head.status, &mut call.continued, full) {
            return false;
        }
        if let (Some(tap), Some(recorder), false) =
            (&mut call.tap, &mut self.calls.recorder, interim)
        {
            recorder.response(tap, self.io.now(), &head, end);
        }
        if !interim {
            let listener = self.listeners.get(call.route.listener);
            call.is_open_ended = listener.tcp.is_none() && call::is_open_ended(&head);
            call.examiner.response(self.listeners.backend_mut(call.route.backend), &head);
        }
        if let Some(rewrite) = &call.rewrite {
            rewrite.response(&mut head);
        }
        if let Some(stripped) = &call.stripped {
            stripped.response(&mut head);
        }
        if !interim && call.tunnel.is_some() {
            self.calls.outcomes.statuses.add(head.status.as_u16());
        }
        // The response for a resumable connection is the agent's own, and contains the ticket.
        if !call.is_resumable {
            rules::strip(&mut head.fields, rules::upgrades(head.status), rules::is_pico);
        }
        match call.visitor.as_deref() {
            Some(Visitor::Guest) => {
                link::strip_response(&mut head.fields);
                if !head.status.is_informational() {
                    cookie::make_private(&mut head.fields);
                }
            }
            Some(Visitor::Preflight) => {
                strip_preflight_response(&mut head.fields);
                if !(interim || end) {
                    self.send_headers(id, Word::Response { head, end: true });
                    self.discard_body(id);
                    return false;
                }
            }
            Some(Visitor::User(_)) | None => {}
        }
        call.defers_end = call.defers_end && (interim || rules::accepts_request_body(&head));
        if end && call.must_defer_end() {
            return self.defer_end(id, Word::Response { head, end });
        }
        self.send_headers(id, Word::Response { head, end });
        end && self.end_response(id)
    }

    /// Logs a call whose caller needs no more of the response, and detaches the call from its
    /// tunnel. It then ends like a replay that has timed out, which releases the connection.
    fn discard_body(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (record, tap, listener) = (call.record.take(), call.tap.take(), call.route.listener);
        call.tunnel = None;
        if let Some((recorder, tap)) = self.calls.recorder.as_mut().zip(tap) {
            recorder.finish(*tap, self.io.now(), None);
        }
        self.log(record, listener, None);
        self.calls.outcomes.answered += 1;
        self.calls.replays.push_back(id);
        self.io.timers.want(Timer::Replay(id), Some(self.io.now()));
    }

    /// Forwards a chunk of the response body. Returns `true` if that finishes the call.
    pub(crate) fn data(&mut self, id: CallId, bytes: BytesMut, end: bool) -> bool {
        let Some(call) = self.calls.all.get_mut(id.0) else { return true };
        if let Some(record) = call.record.as_mut().filter(|_| !call.is_resumable) {
            record.bytes_out = record.bytes_out.saturating_add(wide(bytes.len()));
        }
        if let (Some(tap), Some(recorder)) = (&mut call.tap, &mut self.calls.recorder) {
            recorder.data(tap, self.io.now(), Direction::Response, (&bytes, end));
        }
        if !call.examiner.is_off() {
            call.examiner.data(self.io, self.listeners.backend_mut(call.route.backend), &bytes);
        }
        self.calls.busy.extend(call.count_body(bytes.len()));
        if end && call.must_defer_end() {
            self.send(id, Word::Data { bytes, end: false });
            return self.defer_end(id, Word::Data { bytes: BytesMut::new(), end });
        }
        self.send(id, Word::Data { bytes, end });
        end && self.end_response(id)
    }

    /// Forwards the response trailers. Returns `true` if that finishes the call.
    pub(crate) fn trailers(&mut self, id: CallId, fields: Fields) -> bool {
        self.calls.capture_trailers(self.io, id, Direction::Response, &fields);
        if self.calls.get_mut(id).is_some_and(|call| call.must_defer_end()) {
            return self.defer_end(id, Word::Trailers(fields));
        }
        self.send_headers(id, Word::Trailers(fields));
        self.end_response(id)
    }

    /// Ends the response, but keeps its last stream event until the request ends or pauses.
    fn defer_end(&mut self, id: CallId, word: Word) -> bool {
        if let Some(call) = self.calls.get_mut(id) {
            let end = DeferredEnd::new(self.io.now(), word, &self.io.limits);
            self.io.timers.want(Timer::DeferredEnd(id), Some(end.due));
            call.deferred_end = Some(Box::new(end));
        }
        self.end_response(id)
    }

    /// Handles the timer of a response whose end is deferred.
    pub(crate) fn tick_deferred_end(&mut self, id: CallId) {
        let due = self.calls.get_mut(id).and_then(|call| Some(call.deferred_end.as_ref()?.due));
        if due.is_some_and(|due| due <= self.io.now()) {
            self.release_end(id);
        } else {
            self.io.timers.want(Timer::DeferredEnd(id), due);
        }
    }

    /// Sends the end of the response if it was deferred.
    fn release_end(&mut self, id: CallId) {
        if let Some(end) = self.calls.get_mut(id).and_then(|call| call.deferred_end.take()) {
            self.io.timers.forget(Timer::DeferredEnd(id));
            self.send_headers(id, end.word);
        }
    }

    fn end_response(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return true };
        call.response = Response::Ended;
        let over = call.is_over();
        if over {
            self.finish(id, None);
        }
        over
    }

    /// Sends response headers or trailers to the server, and reports an error if they exceed the
    /// node's size limit. The tunnel also resets the call in that case, but the call may be removed
    /// before that reset is polled, so the error is reported here.
    fn send_headers(&mut self, id: CallId, word: Word) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (Some(conn), stream) = (call.tunnel, call.stream) else { return };
        let aborted =
            |uplinks: &Uplinks| Some(uplinks.tunnel(conn)?.rpc().aborted_oversized(stream));
        if aborted(self.uplinks) != Some(false) {
            return;
        }
        let status = if let Word::Response { head, .. } = &word { Some(head.status) } else { None };
        self.uplinks.send(self.io, conn, rpc::Input::Say { stream, word });
        if aborted(self.uplinks) == Some(true) {
            if let Some(record) = &mut call.record {
                record.reason = Some(Reason::BadResponse);
            }
            self.calls.capture(id, |_, tap| tap.reason = Some(Reason::BadResponse));
            self.report_defect(id, Defect::for_response(Cause::TooLargeForNode));
        } else if let Some((record, status)) = call.record.as_mut().zip(status) {
            record.status = status.as_u16();
        }
    }

    /// Returns credit to the caller for request bytes that were written to the service.
    pub(crate) fn taken(&mut self, id: CallId, count: usize) {
        let credit = self.calls.get_mut(id).map_or(0, |call| call.request.count_taken(count));
        if credit > 0 {
            self.send(id, Word::Credit(credit));
        }
    }

    /// Reports that the service sent an invalid response.
    pub(crate) fn report_defect(&mut self, id: CallId, defect: Defect) {
        self.calls.capture(id, |_, tap| tap.detail = Some(defect.to_string()));
        if let Some(call) = self.calls.get_mut(id) {
            call.examiner.defect(self.io, self.listeners.backend_mut(call.route.backend), &defect);
            self.listeners.report_defect(self.io, call.route.backend, defect);
        }
    }

    /// Handles a call for which no connection to its service could be established: holds the call
    /// if it has time left to retry, and fails it otherwise.
    pub(crate) fn unreachable(&mut self, id: CallId, fault: Fault) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let backend = call.route.backend;
        self.listeners.set_unreachable(self.io, backend, fault);
        call.examiner.unreachable(self.io, self.listeners.backend_mut(backend), fault);
        call.route.disconnect();
        // With HTTP/2, a timeout can also concern a service that accepts connections.
        if matches!(fault, Fault::TimedOut | Fault::Unreachable)
            && !call.route.http2
            && self.listeners.backend(backend).in_process.is_none()
            && !self.listeners.is_route(backend)
        {
            self.calls.unanswered.push((backend.listener, fault));
        }
        self.calls.capture(id, |_, tap| tap.detail = Some(fault.to_string()));
        if self.may_retry(id) {
            self.hold(backend, id);
        }
    }

    /// Returns the held calls of a backend that must try to connect now: all of them if the service
    /// is reachable again, and otherwise one. Fails the calls that have no time left.
    pub(crate) fn retry_held(&mut self, backend: BackendKey) -> Vec<CallId> {
        let is_back = !self.listeners.backend(backend).unreachable;
        let mut released = Vec::new();
        for id in self.calls.held.remove(&backend).unwrap_or_default() {
            if is_back && self.calls.get_mut(id).is_some() {
                released.push(id);
            } else if self.may_retry(id) {
                if released.is_empty() { released.push(id) } else { self.hold(backend, id) }
            }
        }
        released
    }

    /// Returns `true` if a call without a connection has time left to retry, and fails it otherwise.
    fn may_retry(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let (has_time, started) = (self.io.now() < call.retry_until, call.request.is_started());
        if !has_time {
            self.reset_unreachable(id, started);
        }
        has_time
    }

    fn hold(&mut self, backend: BackendKey, id: CallId) {
        self.calls.held.entry(backend).or_default().push_back(id);
        self.io.timers.want(Timer::Held(backend), Some(self.io.now() + RETRY_INTERVAL));
    }

    /// Fails a call in flight because its service has stopped answering liveness probes.
    pub(crate) fn unresponsive(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        self.listeners.set_unreachable(self.io, call.route.backend, Fault::TimedOut);
        self.reset_unreachable(id, true);
    }

    /// Fails a call whose service is unreachable. For a path route, the node gets another reason, so
    /// that it retries the call but keeps using the tunnel for the other paths.
    fn reset_unreachable(&mut self, id: CallId, started: bool) {
        let is_route =
            self.calls.get_mut(id).is_some_and(|call| self.listeners.is_route(call.route.backend));
        let reason = if is_route { Reason::RouteUnreachable } else { Reason::ServiceUnreachable };
        self.send(id, Word::Reset(Reset { reason, started }));
        self.finish(id, Some(Reason::ServiceUnreachable));
    }

    /// Handles a connection failure during a call. Returns `true` if the call must be retried on
    /// another connection, and otherwise finishes it.
    pub(crate) fn fail(&mut self, id: CallId, reason: Reason, may_retry: bool, sent: bool) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        call.route.disconnect();
        if call.request.retry(may_retry && call.response == Response::None, sent) {
            return true;
        }
        let started = call.request.is_started();
        if reason == Reason::ConnectionLost && call.response == Response::None {
            call.examiner.closed(self.io, self.listeners.backend_mut(call.route.backend));
        }
        if call.response < Response::Begun && reason == Reason::WriteTimeout {
            // Report `UpstreamTimeout` instead of `WriteTimeout`, which the node would take for a
            // failure of the tunnel rather than of the service.
            self.send(id, Word::Reset(Reset { reason: Reason::UpstreamTimeout, started }));
            self.finish(id, Some(reason));
        } else if call.response < Response::Begun {
            // Report `BadResponse`, unless the request's own framing caused the failure.
            let is_request_error = reason == Reason::BadFraming;
            self.reset(id, if is_request_error { reason } else { Reason::BadResponse }, started);
        } else if call.response == Response::Ended {
            // The service responded in full and closed without reading the rest of the request.
            self.stop_request(id);
        } else {
            self.reset(id, reason, true);
        }
        false
    }

    /// Finishes a call whose response is complete, without waiting for the rest of the request.
    pub(crate) fn stop_request(&mut self, id: CallId) {
        if self.calls.get_mut(id).is_some_and(|call| call.response == Response::Ended) {
            self.release_end(id);
            self.send(id, STOP_SENDING);
            self.finish(id, None);
        }
    }

    /// Handles the server's reset of a call. `detach` must stop the call's use of the service. It
    /// runs after the call has been removed, and before the call is logged.
    pub(crate) fn cancel(
        &mut self,
        id: CallId,
        reason: Reason,
        detach: impl FnOnce(&mut Self, Route, Reason),
    ) {
        let Some(mut call) = self.calls.remove(id) else { return };
        if call.deferred_end.is_some() {
            self.io.timers.forget(Timer::DeferredEnd(id));
        }
        let tunnel = call.tunnel.and_then(|conn| self.uplinks.tunnel(conn));
        let is_open = tunnel.is_some_and(tunnel::Machine::is_open);
        let is_waiting = call.request.is_complete() && call.response < Response::Ended;
        let abandoned = reason == Reason::Closed && is_open && is_waiting;
        let reason = if abandoned { Reason::Canceled } else { reason };
        detach(self, call.route, reason);
        let has_departed = call.is_resumable && reason == crate::protocols::resume::DEPARTED;
        let reason = if has_departed { Reason::Canceled } else { reason };
        let has_left = reason == Reason::Canceled || reason == Reason::Closed && is_open;
        let failure = Some(reason).filter(|_| !(call.is_open_ended && has_left));
        self.calls.conclude(self.io, id, &mut call, failure);
        self.log(call.record, call.route.listener, failure);
    }

    /// Removes a finished call and emits its access log event.
    pub(crate) fn finish(&mut self, id: CallId, reason: Option<Reason>) {
        self.release_end(id);
        if let Some(mut call) = self.calls.remove(id) {
            self.calls.conclude(self.io, id, &mut call, reason);
            self.log(call.record, call.route.listener, reason);
        }
    }

    fn log(&mut self, record: Option<Box<Record>>, listener: ListenerKey, reason: Option<Reason>) {
        let Some(mut record) = record else { return };
        record.endpoint = self.listeners.get(listener).endpoint.as_str().into();
        record.reason = record.reason.or(reason);
        self.io.note(Note::Request(record.note(self.io.now())));
    }

    /// Aborts a call and sends a reset to the server.
    pub(crate) fn reset(&mut self, id: CallId, reason: Reason, started: bool) {
        self.send(id, Word::Reset(Reset { reason, started }));
        self.finish(id, Some(reason));
    }

    /// Ends a TCP call whose service has reset its connection. The node gets the reason that all
    /// versions know, and translates it.
    pub(crate) fn service_reset(&mut self, id: CallId) {
        self.send(id, Word::Reset(Reset { reason: Reason::ConnectionLost, started: true }));
        self.finish(id, Some(Reason::ServiceReset));
    }

    /// Sends a stream event for a call to the server.
    pub(crate) fn send(&mut self, id: CallId, word: Word) {
        if let Some(&mut Call { tunnel: Some(conn), stream, .. }) = self.calls.get_mut(id) {
            self.uplinks.send(self.io, conn, rpc::Input::Say { stream, word });
        }
    }
}

/// The reset that asks the server to stop sending the request body, because the response is
/// complete.
const STOP_SENDING: Word = Word::Reset(Reset { reason: Reason::Closed, started: true });

/// The interval between attempts to connect, however many calls are held.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
