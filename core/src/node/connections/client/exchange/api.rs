//! The tenants' part of the admin API on the proxy port (`spec/management.md`).

use super::admission::{LocalRequest, SuspendedRequest};
use super::{ConnectionReuse, Exchange};
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::connections::admin_request::{IncomingRequest, NextStep};
use crate::node::connections::admit::Refusal;
use crate::node::connections::check::{Check, Decision};
use crate::node::connections::client::Client;
use crate::node::connections::connection::Action;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::server::Request;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call;
use crate::proxy::local_response::{self, Reply};
use crate::routing::{Hosts, endpoint_by_host, host_name, host_of};
use http::Method;

impl Client {
    /// Returns whether a request is for the API.
    #[inline]
    pub(super) fn is_api_request(&self, head: &RequestHead) -> bool {
        head.target().starts_with(PATH) && self.reserves_api_paths(head)
    }

    /// Commands send their credentials to the server's own hosts, so a site that has one of those
    /// as its custom domain must not receive the API's paths, even if the API is disabled.
    #[cold]
    fn reserves_api_paths(&self, head: &RequestHead) -> bool {
        // The server's hosts are the public domain itself, IP addresses and single labels.
        let name = host_of(head).ok().and_then(host_name);
        let public = self.config.public_url.as_ref().zip(name);
        let is_server_host = match public.and_then(|(public, name)| public.endpoint(name)) {
            Some(selected) => selected == Err(Reason::MissingEndpoint),
            None => endpoint_by_host(&Hosts::default(), None, head) == Err(Reason::MissingEndpoint),
        };
        // With the endpoint header, a service could put its own dashboard into a cache in front of
        // the node.
        is_server_host
            && (self.config.tenant_api || !self.config.selects_by_header(&head.fields))
            && matches!(head.target().get(PATH.len()), None | Some(b'/'))
            && self.redirect_port.is_none()
    }
}

impl Exchange {
    /// Starts handling a request for the API.
    #[cold]
    pub(super) fn begin_api_request(
        &mut self,
        client: &mut Client,
        request: &Request,
    ) -> ConnectionReuse {
        let head = &request.head;
        let record = client.new_request_record(&request.head);
        self.open_call(client, request.end, request.upgrade, record);
        self.record_route(None, head.target());
        if let Some(call) = &mut self.request.call {
            call.stats.exclude_from_counts();
        }
        if let Some(reason) = client.admission.over_limit_reason {
            self.refuse(client, reason);
            return ConnectionReuse::OverLimit;
        }
        let next = match head.target().strip_prefix(PATH).unwrap_or_default() {
            _ if !client.config.tenant_api => {
                LocalRequest::Refuse(Refusal::Plain(Reason::MissingEndpoint))
            }
            // The dashboard's URLs are relative to the directory.
            b"" => LocalRequest::Respond(local_response::redirect(308, b"api/")),
            rest => {
                let head = RequestHead::new(head.method.clone(), rest, head.fields.clone());
                let intake = IncomingRequest::new(Port::Proxy, Request { head, ..*request });
                // A site's scripts could read the token of a dashboard with the same origin.
                if intake.is_for_dashboard()
                    && client.admission.endpoint_by_host(&request.head).is_ok()
                {
                    LocalRequest::Refuse(Refusal::WithMessage(
                        Reason::NotFound,
                        NO_DASHBOARD_MESSAGE,
                    ))
                } else {
                    LocalRequest::Api(Box::new(intake))
                }
            }
        };
        self.charge_rate_limit(client, &head.fields, next);
        ConnectionReuse::Allowed
    }

    /// Continues a request that passed the per-address rate limit.
    pub(super) fn receive_api_request(
        &mut self,
        client: &mut Client,
        mut intake: Box<IncomingRequest>,
    ) {
        let next = intake.start(&client.admission, false, None);
        self.request.suspended = Some(Box::new(SuspendedRequest::ApiRequest(intake)));
        self.perform_api_step(client, next);
    }

    /// Passes a part of the body to the intake. Returns `false` if the request has no intake.
    pub(super) fn feed_api_body(&mut self, client: &mut Client, event: &StreamEvent) -> bool {
        let Some(
            SuspendedRequest::ApiRequest(intake)
            | SuspendedRequest::Local(LocalRequest::Api(intake)),
        ) = self.request.suspended.as_deref_mut()
        else {
            return false;
        };
        let next = if let StreamEvent::Data { bytes, end } = event {
            intake.on_data(bytes, *end)
        } else {
            intake.on_data(&[], true)
        };
        if let Some(next) = next {
            self.perform_api_step(client, next);
        }
        true
    }

    /// Continues a request for the API if it waits for `decision`.
    pub(super) fn resume_api_request(&mut self, client: &mut Client, decision: &Decision) {
        match (self.request.suspended.as_deref_mut(), decision) {
            (Some(SuspendedRequest::ApiRequest(intake)), _) => {
                if let Some(next) = intake.on_decision(client.clock.now(), decision, None) {
                    self.perform_api_step(client, next);
                }
            }
            (Some(SuspendedRequest::ApiResponse), Decision::Reply(serial, reply))
                if *serial == self.serial =>
            {
                self.send_reply(client, reply);
            }
            _ => {}
        }
    }

    fn perform_api_step(&mut self, client: &mut Client, next: NextStep) {
        match next {
            NextStep::VerifyToken(token) => {
                let address = self.request.call.as_ref().and_then(|call| call.record.client);
                let check = Check::Token(Port::Admin, token, address.map(Owner::from_address));
                client.actions.push_back(Action::Check(check));
            }
            NextStep::ReadBody(interim, credit) => {
                let interim = interim.map(|head| StreamEvent::Response { head, end: false });
                let events = interim.into_iter().chain([StreamEvent::Credit(credit)]);
                client.call_actions.extend(events.map(call::Action::ToCaller));
            }
            NextStep::Reply(reply) => self.send_local_response(client, reply, None),
            NextStep::ReportReadiness { .. } => self.refuse(client, Reason::NotFound),
            NextStep::Page(page) => {
                let check = Check::RenderPage(self.next_serial(), page);
                self.suspend(client, check, SuspendedRequest::ApiResponse);
            }
            NextStep::Run(request) => {
                let check = Check::RunApiRequest(self.next_serial(), request);
                self.suspend(client, check, SuspendedRequest::ApiResponse);
            }
        }
    }

    /// Sends a response, unless too many large ones wait for this client. The result of a change is
    /// always sent.
    fn send_reply(&mut self, client: &mut Client, reply: &Reply) {
        let is_get =
            self.request.call.as_ref().is_some_and(|call| call.record.method == Some(Method::GET));
        if is_get && reply.1.len() > SMALL_RESPONSE_BYTES && !self.reserve_large_response(client) {
            return self.refuse(client, Reason::Overloaded);
        }
        self.send_local_response(client, reply.clone(), None);
    }
}

/// The path under which the proxy port serves the API.
const PATH: &[u8] = b"/pico/v1/api";
const NO_DASHBOARD_MESSAGE: &str =
    "the dashboard is not available on a host that also serves a site; use pico status";
/// The size up to which a response does not count toward the connection's limit on pages.
const SMALL_RESPONSE_BYTES: usize = 4 << 10;
