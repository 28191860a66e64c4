//! Proxies an admitted request, and relays the events of its call.

use super::admission::{CallKind, UnadmittedCall};
use super::{Exchange, InFlight};
use crate::access::caching::{disable_caching, disable_shared_caching};
use crate::access::endpoints::admitted::AdmittedRequest;
use crate::access::endpoints::preflight::strip_preflight_response;
use crate::basics::machine::next_action;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::client::Client;
use crate::node::connections::client::forward::{self, RequestContext};
use crate::node::connections::client::vary::Vary;
use crate::node::connections::connection::Action;
use crate::node::message::PendingCall;
use crate::node::model::access::Access;
use crate::protocols::checked;
use crate::protocols::head::ResponseHead;
use crate::protocols::http1::rules;
use crate::protocols::http2;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::{self, ResponseProgress, RoutingResult};
use crate::proxy::local_response;
use crate::routing::{Protocol, RouteKey};
use http::Version;

impl Exchange {
    /// Rewrites the head of a request that has passed all checks, and starts its call.
    pub(super) fn start_call(&mut self, client: &mut Client, candidate: UnadmittedCall) {
        let UnadmittedCall { endpoint, mut head, kind, local_response, .. } = candidate;
        let InFlight { call, token, login, grpc, is_checked, vary, .. } = &mut self.request;
        let (Some(call), Ok(endpoint)) = (call, endpoint) else { return };
        let access = token.as_ref().and_then(|token| token.access());
        if let Some(subject) = access
            .map(Access::name)
            .filter(|name| !name.is_empty() && client.config.records_users())
        {
            call.record.subject = Some(subject.into());
        } else if client.config.records_users()
            && let Some(user) = call.admitted.as_ref().and_then(AdmittedRequest::password_user)
        {
            call.record.subject = Some(user);
        }
        if let Some(reply) = local_response {
            return self.send_local_response(client, *reply, None);
        }
        if client.admission.lacks_memory_for(&endpoint) {
            client.actions.push_back(Action::LimitReached(ResourceLimit::Memory, Some(endpoint)));
            return self.refuse_with_message(client, Reason::Overloaded, &MEMORY_MESSAGE);
        }
        let (version, end, upgrade) = match kind {
            CallKind::Http { version, end, upgrade } => (version, end, upgrade),
            CallKind::Tcp(mut head) => {
                if let Some(token) = token {
                    token.write_user_headers(&client.admission.snapshot.registry, &mut head.fields);
                }
                if let Some(admitted) = &call.admitted {
                    admitted.forwarded.write(&mut head.fields);
                }
                checked::mark(&mut head.fields, *is_checked);
                let key = RouteKey { protocol: Protocol::from_request(&head), id: endpoint };
                return call.begin(client.clock.now(), key, *head, false, &mut client.call_actions);
            }
        };
        let context = RequestContext {
            config: &client.config,
            proxies: client.admission.proxies(),
            peer: client.peer.ip(),
            peer_text: &client.peer_text,
            scheme: client.scheme,
            is_trusted_proxy: client.admission.proxies().is_trusted_proxy(client.peer.ip()),
            forwards_only_client: client.admission.config.forwards_only_client,
            version,
            upgrade,
            client_certificate: client.certificate.as_deref(),
            request_id: &call.record.id,
        };
        // Connection-bound authentication needs a connection that carries one client's requests,
        // one at a time. A proxy may share a connection among clients, and HTTP/2 has concurrent
        // requests that one service connection cannot carry.
        let is_exclusive = !context.is_trusted_proxy && version != Version::HTTP_2;
        client.uses_connection_auth |= is_exclusive
            && rules::uses_connection_auth(&head.fields)
            && !client.admission.is_from_untrusted_proxy(&head, client.peer.ip());
        if let Some(token) = token {
            token.remove_from(&mut head.fields);
        }
        let has_own_host =
            *vary == Vary::Nothing && client.admission.has_own_host(&endpoint, &head);
        // The rewrite removes the headers that reveal a local proxy.
        let may_replace = !has_own_host || context.is_trusted_proxy;
        let is_local = may_replace && client.admission.is_client_local(&head);
        forward::rewrite_request(&mut head, &context);
        // Only a trusted proxy can name a second host.
        let has_second_host = context.is_trusted_proxy
            && head.fields.get("x-forwarded-host") != head.fields.get("host");
        if !has_own_host || has_second_host {
            client.admission.replace_foreign_hosts(&endpoint, &mut head.fields, is_local);
        }
        if let Some(admitted) = &call.admitted {
            admitted.forwarded.write(&mut head.fields);
        }
        if client.uses_connection_auth {
            let connection = forward::generate_request_id(!client.request_id_salt);
            head.fields.push(rules::CONNECTION_ID_HEADER.as_bytes(), connection.as_bytes());
        }
        // Without this header, an agent of 0.1.6 delays the end of an early response.
        if !(end || upgrade || *grpc) {
            head.fields.push(rules::DUPLEX_HEADER.as_bytes(), b"1");
        }
        checked::mark(&mut head.fields, *is_checked);
        if let Some(login) = login {
            login.write_user_headers(&mut head.fields);
        }
        call.begin(
            client.clock.now(),
            RouteKey::http(endpoint),
            head,
            end,
            &mut client.call_actions,
        );
    }

    /// Returns the next stream event for the client. `Credit` allows more of the request body, and
    /// `Reset` aborts the response.
    pub(in crate::node::connections::client) fn poll(
        &mut self,
        client: &mut Client,
    ) -> Option<StreamEvent> {
        while let Some(action) = next_action(&mut client.call_actions, false) {
            match action {
                call::Action::ToCaller(StreamEvent::Reset(reset)) => {
                    return Some(self.abort_event(reset));
                }
                call::Action::ToCaller(mut event) => {
                    if let StreamEvent::Response { head, .. } = &mut event {
                        self.request.vary.apply(head);
                        if self.request.has_host_of_other_endpoint {
                            disable_caching(head);
                        }
                    }
                    return Some(event);
                }
                call::Action::Refuse(reason) => self.refuse(client, reason),
                call::Action::Route { endpoint, failed_attempt: tried, head, end } => {
                    let call = client.call_id(self.next_serial());
                    let pending = PendingCall { call, endpoint, tried, head, end };
                    let token = self.rate_limit_subject(client);
                    client.actions.push_back(Action::RouteCall(Box::new(pending), token));
                }
                call::Action::ToCallee(..)
                | call::Action::ReleaseTarget(..)
                | call::Action::BeginSession(..)
                | call::Action::AvoidTarget(_)
                | call::Action::MarkBusy(_)
                | call::Action::Finished(_) => client.perform_call_action(self.serial, action),
            }
        }
        None
    }

    /// Returns the event that ends an interrupted response. For gRPC this is a status trailer if
    /// possible, because gRPC clients treat a reset as a defect but can retry on a status.
    fn abort_event(&mut self, reset: Reset) -> StreamEvent {
        match &self.request.call {
            Some(call)
                if core::mem::take(&mut self.request.can_end_with_grpc_status)
                    && call.response_progress() < ResponseProgress::Ended =>
            {
                StreamEvent::Trailers(local_response::grpc_status(
                    reset.reason,
                    &reset.reason,
                    &call.record.id,
                ))
            }
            Some(_) | None => StreamEvent::Reset(reset),
        }
    }

    /// Handles request body data or trailers from the client.
    pub(in crate::node::connections::client) fn on_caller_event(
        &mut self,
        client: &mut Client,
        mut event: StreamEvent,
    ) {
        if self.request.suspended.is_some() && self.feed_api_body(client, &event) {
            return;
        }
        if let StreamEvent::Trailers(fields) = &mut event {
            rules::strip_trailers(fields);
        }
        if let Some(call) = &mut self.request.call {
            call.on_caller_event(client.clock.now(), event, &mut client.call_actions);
        }
    }

    /// Records that `count` bytes of the response body were written to the client's socket.
    pub(in crate::node::connections::client) fn on_written(
        &mut self,
        client: &mut Client,
        count: usize,
    ) {
        if let Some(call) = &mut self.request.call {
            call.on_written(count, &mut client.call_actions);
        }
    }

    /// Delivers the routing result (a target, or `None` if there is no upstream) to the call with
    /// serial number `serial`. Returns whether the call should still be sent.
    pub(in crate::node::connections::client) fn on_routed(
        &mut self,
        client: &mut Client,
        serial: u64,
        placement: Option<RoutingResult>,
    ) -> bool {
        let found = placement.ok_or(client.admission.no_upstream_reason());
        let call = self.request.call.as_mut().filter(|_| serial == self.serial);
        call.is_some_and(|call| call.on_routed(client.clock.now(), found, &mut client.call_actions))
    }

    /// Handles a stream event from the callee, for the call with serial number `serial`. `full`
    /// means that the client's output buffer is over its limit.
    pub(in crate::node::connections::client) fn on_callee_event(
        &mut self,
        client: &mut Client,
        serial: u64,
        mut event: StreamEvent,
        full: bool,
    ) {
        if let StreamEvent::Response { head, .. } = &mut event
            && serial == self.serial
            && (self.intercept_unchecked_refusal(client, head)
                || self.request.is_exempt_preflight && self.answer_preflight(client, head)
                || client.admission.snapshot.login.is_some()
                    && self.intercept_response(client, head)
                || self.replace_agent_error(client, head))
        {
            return;
        }
        let Some(call) = self.request.call.as_mut().filter(|_| serial == self.serial) else {
            return;
        };
        if let StreamEvent::Response { head, .. } = &mut event {
            if !self.request.grpc {
                call.read_duplex_header(head);
            }
            forward::rewrite_response(head, &client.config);
            if self.request.is_restricted {
                disable_shared_caching(head);
            }
            let fields = &head.fields;
            self.request.can_end_with_grpc_status = self.request.grpc
                && http2::is_grpc(fields)
                && fields.get("content-length").is_none();
        } else if let StreamEvent::Trailers(fields) = &mut event {
            rules::strip_response_trailers(fields);
        }
        call.on_callee_event(client.clock.now(), event, full, &mut client.call_actions);
    }

    /// Responds with only the status and the CORS headers of the service's final response. Returns
    /// `false` if `head` is not that response.
    #[cold]
    fn answer_preflight(&mut self, client: &mut Client, head: &mut ResponseHead) -> bool {
        strip_preflight_response(&mut head.fields);
        let is_final = !head.status.is_informational();
        let Some(call) =
            self.request.call.as_mut().filter(|call| is_final && call.awaits_response())
        else {
            return false;
        };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        self.send_local_response(client, (head.clone(), BytesMut::new()), None);
        true
    }
}

const MEMORY_MESSAGE: &str = "this endpoint's transfers have used up the node's memory \
                              (memory-limit): retry later";
