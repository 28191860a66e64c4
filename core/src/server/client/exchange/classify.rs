//! Determines what a new request is for: an endpoint, or the node itself.

use super::admission::{Candidate, Form, OwnRequest};
use super::{Exchange, Page, tcp};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::Fields;
use crate::protocols::http1::server::Request;
use crate::protocols::http2;
use crate::proxy::call::Record;
use crate::routing::RouteKey;
use crate::server::admit::{self, Refusal};
use crate::server::client::vary::Vary;
use crate::server::client::{Client, forward, max_forwards, redirect};
use http::Method;

/// Whether a connection can be reused after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::server::client) enum Reuse {
    /// Further requests may follow.
    Allowed,
    /// The response announces that the connection will close.
    Last,
    /// The connection exceeds a limit, and closes after the error response.
    Full,
}

impl Exchange {
    /// Starts handling a request whose head has arrived.
    pub(in crate::server::client) fn begin(
        &mut self,
        client: &mut Client,
        request: Request,
    ) -> Reuse {
        if client.is_api_request(&request.head) {
            return self.begin_api(client, &request);
        }
        if client.is_permission_request(&request.head) {
            return self.begin_permission(client, &request);
        }
        let redirect = || client.redirect.map(|port| redirect::to_https(&request.head, port));
        let (own, is_last) = match client.admission.challenge(&request.head).or_else(redirect) {
            // A redirected client continues on the HTTPS port, so close this connection.
            Some(answer) => (
                answer.map_err(Refusal::Plain),
                client.redirect.is_some() || client.admission.is_full(),
            ),
            None if self.http2 && client.admission.is_tcp_request(&request.head) => {
                (Err(Refusal::Explained(Reason::NotImplemented, tcp::NEEDS_HTTP1)), false)
            }
            None => return self.begin_call(client, request),
        };
        self.open(client, request.end, request.upgrade, client.record(&request.head));
        self.charge(
            client,
            &request.head.fields,
            own.map_or_else(OwnRequest::Refuse, OwnRequest::Answer),
        );
        if is_last { Reuse::Last } else { Reuse::Allowed }
    }

    /// Starts the admission of a request for an endpoint.
    fn begin_call(&mut self, client: &mut Client, request: Request) -> Reuse {
        let Request { mut head, version, end, upgrade } = request;
        let (mut record, admission) = (client.record(&head), &client.admission);
        self.request.grpc = self.http2 && http2::is_grpc(&head.fields);
        (self.request.vary, self.request.page) =
            (Vary::of(&head, &admission.config), Page::of(&head.fields));
        let endpoint = admission.endpoint(&head);
        if client.config.log_requests {
            record.endpoint =
                endpoint.as_ref().map_or_else(|_| String::new(), |id| id.as_str().into());
        }
        let visit = admission
            .snapshot
            .login
            .as_ref()
            .and_then(|_| admission.visit(&mut head, endpoint.as_ref().ok()));
        let address = admission.rate_limit_key(&head.fields, client.peer.ip());
        let hops = max_forwards::count(&mut head, version, &client.config.node_id);
        let reuse = match &hops {
            _ if admission.is_full() => Reuse::Full,
            // Close the connection, as for any other invalid request.
            Err(_) => Reuse::Last,
            Ok(_) => Reuse::Allowed,
        };
        let endpoint = endpoint.and_then(admit::public);
        self.open(client, end, upgrade, record);
        self.describe(endpoint.clone().ok().map(RouteKey::http), head.target());
        let (endpoint, own_response) = match hops {
            Ok(response) => (endpoint, response.map(Box::new)),
            Err(reason) => (Err(reason), None),
        };
        let form = Form::Http { version, end, upgrade };
        self.admit(client, Candidate { endpoint, head, form, address, visit, own_response });
        reuse
    }

    /// Handles malformed input, either within a request or in place of a request head.
    pub(in crate::server::client) fn malformed(&mut self, client: &mut Client, reason: Reason) {
        if self.request.call.is_some() {
            return self.refuse(client, reason);
        }
        let id = forward::new_id(client.next_salt());
        self.open(client, true, false, Record::new(client.clock.now(), id, None));
        // No forwarding headers could be parsed, so count the request against the peer's address.
        self.charge(client, &Fields::new(), OwnRequest::Refuse(Refusal::Plain(reason)));
    }

    /// Counts and logs a request that HTTP/2 has reset because its headers are malformed.
    pub(in crate::server::client) fn record_reset(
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
}
