//! The start of a call, and the responses with which the agent refuses one.

use super::access::{Admitted, Denial};
use super::context::{CallContext, STOP_SENDING};
use super::{
    Call, CallId, MismatchDetector, PrefixRewrite, Request, access, capture_start, heads, link,
};
use crate::access::endpoints::admitted::{AdmittedRequest, Proof};
use crate::access::endpoints::forwarded::ForwardedAddresses;
use crate::access::endpoints::passwords::{CheckStatus, PasswordCheck};
use crate::access::endpoints::{RuleRejection, basic_challenge};
use crate::access::login::wire;
use crate::agent::capture::Direction;
use crate::agent::capture::exchange::Start;
use crate::agent::in_process::client_address;
use crate::agent::io::Timer;
use crate::agent::listeners::ListenerKey;
use crate::agent::message::Message;
use crate::agent::options::TcpOptions;
use crate::agent::services::Route;
use crate::basics::id::{ConnId, StreamId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{to_u64, to_usize};
use crate::interface::host::recipient::Recipient;
use crate::interface::log_event::Refuser;
use crate::interface::resource_limit::ResourceLimit;
use crate::protocols::head::{RequestHead, to_string_lossy};
use crate::protocols::http1::framing;
use crate::protocols::http1::rules::client_ip;
use crate::protocols::rpc::{self, StreamEvent};
use crate::protocols::tcp;
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::{checked, colleagues};
use crate::proxy::call::{self, Record, ResponseProgress};
use crate::proxy::drain::CallKind;
use crate::proxy::local_response::{self, Reply};
use http::Method;

impl CallContext<'_> {
    /// Handles a new call from the server. Returns it if it needs a connection to the service, and
    /// `None` if it has been refused or waits for a password check. With `may_delay_reset`, a
    /// failure can wait until the request body has been captured.
    pub(crate) fn on_new_call(
        &mut self,
        tunnel: ConnId,
        key: ListenerKey,
        stream: StreamId,
        mut head: RequestHead,
        end: bool,
        may_delay_reset: bool,
    ) -> Option<CallId> {
        let listener = self.listeners.get(key);
        let upgrade = self.upgrade_body_length(&head, end);
        let client = heads::client_connection_id(&head);
        let selected = listener.routes.select(&head);
        let path_route = selected.ok().flatten();
        let backend = path_route.map_or(&listener.backend, |route| &route.backend);
        let peer = backend.in_process_transport.map(|_| client_address(&head));
        let is_tcp = listener.tcp.is_some();
        let is_withdrawn = is_tcp && (listener.withdrawn || listener.refuses_caller(&head.fields));
        let is_match = TransportProtocol::from_request(&head)
            == listener.tcp.map(TcpOptions::transport)
            && (!is_tcp || upgrade == Some(0));
        let resumes = is_tcp && crate::protocols::resume::is_resume_attempt(&head);
        let needs_declaration = checked::read(&head.fields) == Some(false);
        let allowed =
            access::admit_call(listener, needs_declaration, &mut head, end, self.io.unix_time());
        let refused_by = allowed.as_ref().err().and_then(|why| why.describe(listener, &head));
        let routed = selected.map_err(|why| Denial::Rule((why, None)));
        let mut allowed = allowed.and_then(|admitted| routed.and(Ok(admitted)));
        let proof = allowed.as_mut().ok().and_then(|allowed| allowed.proof.take());
        let admitted = admitted_request(&head, is_tcp, needs_declaration, proof);
        let route =
            Route::new(listener, backend, backend.http2_transport(&head.fields, upgrade.is_some()));
        let is_captured = self.calls.recorder.is_some() && !is_tcp && is_match;
        let needs_address =
            is_captured || self.calls.log_requests || backend.header_rules.is_some();
        let address =
            needs_address.then(|| client_address(&head).ip()).filter(|ip| !ip.is_unspecified());
        let user = (self.calls.log_requests || is_captured)
            .then(|| wire::read_identity(&head.fields).map(|user| user.name().into()))
            .flatten();
        let stripped = path_route.filter(|route| route.strip_prefix);
        let stripped = stripped.map(|route| Box::new(PrefixRewrite::new(&route.prefix, &head)));
        let host_rewrite = if is_tcp {
            None
        } else {
            heads::prepare_request(&mut head, upgrade.is_some(), backend)
        };
        let mut log_record = self
            .calls
            .log_requests
            .then(|| Box::new(self.new_access_log_record(&head, route.http2, address)));
        if let Some(stripped) = &stripped {
            stripped.rewrite_request(&mut head);
        }
        let capture = self.calls.recorder.as_mut().filter(|_| is_captured).and_then(|recorder| {
            let masked = heads::with_masked_rules(&head, backend);
            let start = capture_start(self.io.now(), (listener, backend), &masked, route.http2);
            let start = Start { client: address, user: user.clone(), ..start };
            recorder.begin_capture(start, end, may_delay_reset)
        });
        if let Some(rules) = &backend.header_rules {
            rules.apply_to_request(&head.method, address, &mut head.fields);
        }
        let is_examined =
            self.calls.diagnose_services && !is_tcp && backend.in_process_transport.is_none();
        let mismatch_detector =
            if is_examined { MismatchDetector::new(&head) } else { MismatchDetector::Off };
        if let Some(log_record) = &mut log_record {
            log_record.subject = user.or_else(|| admitted.colleague().map(String::from));
            log_record.refused_by = refused_by;
        }
        let id = self.calls.insert(Box::new(Call {
            route,
            request: Request::new(head, end, upgrade, client, peer),
            tunnel: Some(tunnel),
            stream,
            admitted: Some(admitted),
            is_resumable: false,
            started_at: self.io.now(),
            retry_until: self.io.now() + backend.retry_for,
            bytes_transferred: 0,
            response_progress: ResponseProgress::None,
            kind: CallKind::Request,
            mismatch_detector,
            has_forwarded_continue: false,
            host_rewrite,
            prefix_rewrite: stripped,
            log_record,
            capture,
        }));
        self.uplinks.handle_rpc_input(self.io, tunnel, rpc::Input::Tag { stream, tag: id });
        match allowed.map(|admitted| admitted.pending_password_check) {
            _ if !is_match => self.reset(id, Reason::NotImplemented, false),
            // A refusal must also end the suspended connection, so its holder checks the rule.
            _ if resumes => return Some(id),
            _ if self.uplinks.is_paused() => self.reset(id, Reason::Paused, false),
            _ if self.io.memory.refuses(|| self.account(key)) => self.refuse_for_memory(id, key),
            _ if is_withdrawn => self.deny_tcp(id),
            Err(_) | Ok(Some(_)) if is_tcp => self.deny_tcp(id),
            Err(Denial::Rule(refused)) => self.deny(id, refused),
            Err(Denial::Reply(reply, reason)) => self.send_local_response(id, *reply, reason),
            Ok(Some(check)) => return self.check_password(id, check),
            Ok(None) => return self.accept(id),
        }
        None
    }

    /// Returns the length of an upgrade request's body. That body must be buffered, so the upgrade
    /// is ignored if the body exceeds `replay_bytes`. Real clients do not send such requests.
    fn upgrade_body_length(&self, head: &RequestHead, end: bool) -> Option<usize> {
        let offers = !end && head.fields.get("upgrade").is_some();
        let length = offers.then(|| to_usize(framing::upgrade_body_length(&head.fields)));
        length.filter(|length| *length <= self.io.limits.replay_bytes)
    }

    /// Returns a call that has passed all checks, unless the agent redirects it. Names its password's
    /// user in the log.
    fn accept(&mut self, id: CallId) -> Option<CallId> {
        let call = self.calls.get_mut(id)?;
        if let Some(record) = &mut call.log_record
            && let Some(user) = call.admitted.as_ref().and_then(AdmittedRequest::password_user)
        {
            record.subject = Some(user);
        }
        if let Some(stripped) = &call.prefix_rewrite
            && let Some(location) =
                call.request.head().and_then(|head| stripped.page_redirect(head))
        {
            // Browsers would remember a permanent redirect after the route has changed.
            self.send_local_response(id, local_response::redirect(307, &location), None);
            return None;
        }
        Some(id)
    }

    fn refuse_for_memory(&mut self, id: CallId, listener: ListenerKey) {
        let endpoint = &self.listeners.get(listener).endpoint;
        self.io.report_limit(ResourceLimit::Memory, Some(endpoint));
        self.reset(id, Reason::Overloaded, false);
    }

    /// Returns whether the listener of a TCP call admits its client, and otherwise resets the call.
    pub(crate) fn admit_tcp(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let listener = self.listeners.get(call.route.listener);
        let allows = |rule| {
            let admitted =
                call.request.head().map(|head| access::admit(rule, &mut head.clone(), false, None));
            matches!(admitted, Some(Ok(Admitted { pending_password_check: None, .. })))
        };
        let is_unlisted =
            call.request.head().is_some_and(|head| listener.refuses_caller(&head.fields));
        let is_admitted = !listener.withdrawn
            && !is_unlisted
            && listener.access_rule.as_deref().is_none_or(allows);
        if !is_admitted {
            self.deny_tcp(id);
        }
        is_admitted
    }

    /// Decides a call from the cache of passwords, or makes it wait for a hash.
    fn check_password(&mut self, id: CallId, check: Box<PasswordCheck>) -> Option<CallId> {
        match self.calls.password_checker.check(self.io.now(), check, id) {
            CheckStatus::Decided(decision) => return self.on_password_checked(id, decision),
            CheckStatus::Waiting(Some(check)) => {
                self.io.timers.schedule(Timer::PasswordCheck, Some(check.deadline));
                self.io.send_message(Recipient::Passwords.address(), Message::CheckPassword(check));
            }
            CheckStatus::Waiting(None) => {}
        }
        None
    }

    /// Handles the result of a call's password check. Returns the call if it needs a connection to
    /// the service.
    pub(crate) fn on_password_checked(
        &mut self,
        id: CallId,
        decision: Result<(), Reason>,
    ) -> Option<CallId> {
        if decision == Err(Reason::Overloaded) {
            self.io.report_limit(ResourceLimit::PasswordQueue, None);
        }
        let listener = self.listeners.get(self.calls.get_mut(id)?.route.listener);
        let Err(reason) = decision else { return self.accept(id) };
        let is_wrong = reason == Reason::Unauthenticated;
        let refused =
            if is_wrong { basic_challenge(listener.endpoint.as_str()) } else { (reason, None) };
        if let Some(record) = &mut self.calls.get_mut(id)?.log_record {
            record.refused_by = Some(Refuser::with_key("access", "users"));
        }
        self.deny(id, refused);
        None
    }

    /// Creates the access log record for a request.
    fn new_access_log_record(
        &self,
        head: &RequestHead,
        http2: bool,
        client: Option<IpAddr>,
    ) -> Record {
        let id = head.fields.get("x-request-id").map(to_string_lossy).unwrap_or_default();
        let mut record = Record::new(self.io.now(), id, Some(head.method.clone()));
        record.http2 = http2;
        record.client = client;
        record.path = if self.calls.log_queries {
            to_string_lossy(head.target())
        } else {
            call::path_for_log(head)
        };
        if tcp::call::is_tcp_or_udp_request(head) {
            record.path = tcp::call::parse_addresses(head).source.to_string();
            record.is_udp = TransportProtocol::from_request(head) == Some(TransportProtocol::Udp);
        }
        record
    }

    /// Responds to a denied call with an error, without contacting the service.
    fn deny(&mut self, id: CallId, (reason, hint): RuleRejection) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let reply = access::denial_response(call.request.head(), (reason, hint));
        self.send_local_response(id, reply, Some(reason));
    }

    /// Sends the agent's own response. With a `reason`, the call is logged as refused.
    fn send_local_response(
        &mut self,
        id: CallId,
        (mut head, bytes): Reply,
        reason: Option<Reason>,
    ) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let is_head = call.request.head().is_some_and(|head| head.method == Method::HEAD);
        let end = is_head || bytes.is_empty();
        if let Some(record) = &mut call.log_record {
            record.status = head.status.as_u16();
            record.bytes_out = if end { 0 } else { to_u64(bytes.len()) };
            record.refused_by = record.refused_by.take().or(reason.map(|_| Refuser::new("access")));
        }
        let request_complete = call.request.is_complete();
        self.calls.with_capture(id, |recorder, tap| {
            let mut head = head.clone();
            link::strip_link_cookie_updates(&mut head.fields);
            recorder.record_response_head(tap, self.io.now(), &head, end);
            if !end {
                recorder.record_data(tap, self.io.now(), Direction::Response, (&bytes, true));
            }
        });
        self.ask_for_request_body(id, &mut head);
        self.send_to_server(id, StreamEvent::Response { head, end });
        if !end {
            self.send_to_server(id, StreamEvent::Data { bytes, end: true });
        }
        if self.incomplete_capture(id).is_some() {
            return self.finish_after_upload(id, None, reason);
        }
        if !request_complete {
            self.send_to_server(id, STOP_SENDING);
        }
        self.finish(id, reason);
    }

    /// Resets a denied TCP call, which cannot have an error response.
    fn deny_tcp(&mut self, id: CallId) {
        if let Some(record) = self.calls.get_mut(id).and_then(|call| call.log_record.as_mut()) {
            record.refused_by.get_or_insert_with(|| Refuser::new("access"));
        }
        self.reset(id, Reason::Forbidden, false);
    }
}

/// Returns what a later rule must admit for a call to continue.
#[inline]
fn admitted_request(
    head: &RequestHead,
    is_tcp: bool,
    needs_declaration: bool,
    proof: Option<Box<Proof>>,
) -> AdmittedRequest {
    let mut admitted = AdmittedRequest::new(head, is_tcp, client_ip(&head.fields));
    admitted.forwarded = ForwardedAddresses::from_node(&head.fields);
    admitted.needs_declaration = needs_declaration;
    admitted.proof = proof;
    if is_tcp && let Some(name) = colleagues::caller(&head.fields) {
        admitted.proof = Some(Box::new(Proof::Colleague(name.into())));
    }
    admitted
}
