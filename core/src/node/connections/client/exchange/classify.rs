//! Determines what a new request is for: an endpoint, or the node itself.

use super::admission::{CallKind, LocalRequest, UnadmittedCall};
use super::{ErrorPageState, Exchange, tcp};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::connections::admit::{self, Refusal};
use crate::node::connections::client::vary::Vary;
use crate::node::connections::client::{Client, forward, max_forwards, redirect};
use crate::protocols::head::Fields;
use crate::protocols::http1::server::Request;
use crate::protocols::http2;
use crate::proxy::call::Record;
use crate::routing::RouteKey;
use http::Method;

/// Whether a connection can be reused after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::connections::client) enum ConnectionReuse {
    /// Further requests may follow.
    Allowed,
    /// The response announces that the connection will close.
    Last,
    /// The connection exceeds a limit, and closes after the error response.
    OverLimit,
}

impl Exchange {
    /// Starts handling a request whose head has arrived.
    pub(in crate::node::connections::client) fn begin(
        &mut self,
        client: &mut Client,
        request: Request,
    ) -> ConnectionReuse {
        if client.is_api_request(&request.head) {
            return self.begin_api_request(client, &request);
        }
        if client.is_permission_request(&request.head) {
            return self.handle_permission_request(client, &request);
        }
        let redirect = || client.redirect_port.map(|port| redirect::to_https(&request.head, port));
        let (own, is_last) =
            match client.admission.acme_challenge_response(&request.head).or_else(redirect) {
                // A redirected client continues on the HTTPS port, so close this connection.
                Some(answer) => (
                    answer.map_err(Refusal::Plain),
                    client.redirect_port.is_some() || client.admission.is_over_limit(),
                ),
                None if self.http2 && client.admission.is_tcp_request(&request.head) => (
                    Err(Refusal::WithMessage(Reason::NotImplemented, tcp::NEEDS_HTTP1_MESSAGE)),
                    false,
                ),
                None => return self.begin_call(client, request),
            };
        self.open_call(
            client,
            request.end,
            request.upgrade,
            client.new_request_record(&request.head),
        );
        self.charge_rate_limit(
            client,
            &request.head.fields,
            own.map_or_else(LocalRequest::Refuse, LocalRequest::Respond),
        );
        if is_last { ConnectionReuse::Last } else { ConnectionReuse::Allowed }
    }

    /// Starts the admission of a request for an endpoint.
    fn begin_call(&mut self, client: &mut Client, request: Request) -> ConnectionReuse {
        let Request { mut head, version, end, upgrade } = request;
        let mut record = client.new_request_record(&head);
        let admission = &client.admission;
        self.request.grpc = self.http2 && http2::is_grpc(&head.fields);
        self.request.vary = Vary::from_request(&head, &admission.config);
        self.request.error_page = ErrorPageState::from_request(&head.fields);
        let endpoint = admission.requested_endpoint(&head);
        if self.request.vary != Vary::Nothing
            && let Ok(endpoint) = &endpoint
        {
            self.request.has_host_of_other_endpoint =
                admission.has_host_of_other_endpoint(endpoint, &head);
        }
        if client.config.log_requests {
            record.endpoint =
                endpoint.as_ref().map_or_else(|_| String::new(), |id| id.as_str().into());
        }
        let login_route = admission
            .snapshot
            .login
            .as_ref()
            .and_then(|_| admission.classify_login(&mut head, endpoint.as_ref().ok()));
        let address = admission.rate_limit_key(&head.fields, client.peer.ip());
        let hops = max_forwards::decrement(&mut head, version, &client.config.node_id);
        let reuse = match &hops {
            _ if admission.is_over_limit() => ConnectionReuse::OverLimit,
            // Close the connection, as for any other invalid request.
            Err(_) => ConnectionReuse::Last,
            Ok(_) => ConnectionReuse::Allowed,
        };
        let endpoint = endpoint.and_then(admit::reject_reserved);
        self.open_call(client, end, upgrade, record);
        self.record_route(endpoint.clone().ok().map(RouteKey::http), head.target());
        let (endpoint, local_response) = match hops {
            Ok(response) => (endpoint, response.map(Box::new)),
            Err(reason) => (Err(reason), None),
        };
        let kind = CallKind::Http { version, end, upgrade };
        self.admit(
            client,
            UnadmittedCall {
                endpoint,
                head,
                kind,
                rate_limit_address: address,
                login_route,
                local_response,
            },
        );
        reuse
    }

    /// Handles malformed input, either within a request or in place of a request head.
    pub(in crate::node::connections::client) fn on_malformed(
        &mut self,
        client: &mut Client,
        reason: Reason,
    ) {
        if self.request.call.is_some() {
            return self.refuse(client, reason);
        }
        let id = forward::generate_request_id(client.next_request_id_salt());
        // No forwarding headers could be parsed, so log and count the peer's address.
        let mut record = Record::new(client.clock.now(), id, None);
        record.client = Some(client.peer.ip().to_canonical());
        self.open_call(client, true, false, record);
        self.charge_rate_limit(
            client,
            &Fields::new(),
            LocalRequest::Refuse(Refusal::Plain(reason)),
        );
    }

    /// Counts and logs a request that HTTP/2 has reset because its headers are malformed.
    pub(in crate::node::connections::client) fn record_malformed_reset(
        mut self,
        client: &mut Client,
        method: Option<Method>,
        path: String,
    ) {
        let mut record = Record::new(
            client.clock.now(),
            forward::generate_request_id(client.next_request_id_salt()),
            method,
        );
        record.path = path;
        record.client = Some(client.peer.ip().to_canonical());
        self.open_call(client, true, false, record);
        self.abort(client, Reason::BadRequest);
    }
}
