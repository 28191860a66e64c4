//! The start of a call to a TCP endpoint, and the errors that keep TCP and HTTP apart.

use super::Exchange;
use super::admission::{CallKind, UnadmittedCall};
use super::colleagues::explain_refusal;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::log_event::Refuser;
use crate::node::connections::admit::TcpRequest;
use crate::node::connections::client::{Client, forward};
use crate::protocols::resume::handshake::{DurationHeaderName, Request};
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::call::{self, ClientAddresses, TransportProtocol};
use crate::protocols::udp::ClientKey;
use crate::proxy::call::Record;
use crate::routing::{EndpointId, Protocol, RouteKey};
use http::Method;

impl Exchange {
    /// Starts the admission of a TCP connection, and then its call.
    pub(in crate::node::connections::client) fn begin_tcp(
        &mut self,
        client: &mut Client,
        request: TcpRequest,
    ) {
        let TcpRequest { method, transport, endpoint, head, resumption, needs_declaration, .. } =
            request;
        let peer = client.peer;
        let local = client.local_addr;
        let origin = ClientAddresses {
            peer,
            local,
            client: client.admission.proxies().client_address(peer.ip(), &head.fields),
        };
        let id = forward::request_id(&head.fields, client.next_request_id_salt());
        let mut record = Record::new(client.clock.now(), id.clone(), Some(Method::CONNECT));
        if client.config.log_requests {
            record.endpoint = endpoint.as_ref().map_or("", |id| id.as_str()).into();
            record.path = method.name().into();
        }
        record.client = origin.client.or(Some(peer.ip().to_canonical()));
        record.is_resumption = resumption.is_some_and(Request::is_resumption);
        record.is_udp = transport == TransportProtocol::Udp;
        self.open_call(client, false, true, record);
        self.request.connect_method = Some(method);
        self.request.is_on_agent_port = needs_declaration;
        let name = endpoint.as_ref().map_or("", EndpointId::as_str);
        let mut request = call::build_request(transport, name, origin, &id);
        if transport == TransportProtocol::Udp {
            // Unlike the node's ID, its address stays the same across a restart.
            let node = client.config.gossip.addr.ip();
            ClientKey::write_entry(&mut request.fields, peer.ip(), node);
        }
        let protocol = Protocol::from_request(&request);
        self.record_route(endpoint.clone().ok().map(|id| RouteKey { protocol, id }), b"");
        if let Some(resumption) = resumption {
            resumption.write_header(&mut request.fields);
        }
        if let Some(silence) =
            resumption.and_then(|_| DurationHeaderName::Silence.read(&head.fields))
        {
            DurationHeaderName::Silence.write(silence, &mut request.fields);
        }
        let kind = CallKind::Tcp(Box::new(request));
        let address = client.admission.rate_limit_key(&head.fields, peer.ip());
        self.admit(
            client,
            UnadmittedCall {
                endpoint,
                head,
                kind,
                rate_limit_address: address,
                login_route: None,
                local_response: None,
            },
        );
    }

    /// Handles a stream event from the callee of a TCP call, which has only one valid response.
    pub(in crate::node::connections::client) fn on_tcp_callee_event(
        &mut self,
        client: &mut Client,
        serial: u64,
        event: StreamEvent,
    ) {
        if let StreamEvent::Response { head, .. } = &event
            && serial == self.serial
            && self.intercept_unchecked_refusal(client, head)
        {
            return;
        }
        if serial == self.serial
            && let Some(why) = self.guest_name().and_then(|name| explain_refusal(name, &event))
        {
            self.set_refused_by(Refuser::with_key("access", "allow"));
            return self.refuse_with_message(client, Reason::Forbidden, &why);
        }
        let Some(open) = self.request.call.as_mut().filter(|_| serial == self.serial) else {
            return;
        };
        let transport =
            if open.record.is_udp { TransportProtocol::Udp } else { TransportProtocol::Tcp };
        match &event {
            StreamEvent::Response { head, end: false }
                if call::is_valid_response(transport, head) => {}
            StreamEvent::Response { head, .. } if call::is_private_refusal(head) => {
                let reason = if self.request.token.is_some() {
                    Reason::Forbidden
                } else {
                    Reason::Unauthenticated
                };
                self.set_refused_by(Refuser::with_key("access", "private"));
                return self.refuse_with_message(client, reason, &PRIVATE_MESSAGE);
            }
            StreamEvent::Response { .. } | StreamEvent::Trailers(_) => {
                return self.refuse(client, Reason::BadResponse);
            }
            StreamEvent::Request { .. }
            | StreamEvent::Data { .. }
            | StreamEvent::Credit(_)
            | StreamEvent::Reset(_) => {}
        }
        open.on_callee_event(client.clock.now(), event, false, &mut client.call_actions);
    }

    /// Refuses the call with this serial number, because its endpoint serves the other protocol.
    pub(in crate::node::connections::client) fn refuse_wrong_protocol(
        &mut self,
        client: &mut Client,
        serial: u64,
    ) {
        if let Some(call) = self.call(serial) {
            let why = if call.record.is_tcp() { SERVES_HTTP_MESSAGE } else { SERVES_TCP_MESSAGE };
            self.refuse_with_message(client, Reason::NotImplemented, &why);
        }
    }
}

const PRIVATE_MESSAGE: &str = "this endpoint is private: it requires a token of the user who exposes it, or the \
     login of a user in its --allow; a credential with the scope connect must name it with --endpoint";
const SERVES_HTTP_MESSAGE: &str =
    "this endpoint serves HTTP, not TCP: send an HTTP request, or expose it with pico agent tcp";
const SERVES_TCP_MESSAGE: &str =
    "this endpoint serves TCP, not HTTP: connect with pico forward or CONNECT";
/// The error message for CONNECT over HTTP/2, other than for an ordinary WebSocket.
pub(super) const NEEDS_HTTP1_MESSAGE: &str =
    "over HTTP/2, CONNECT only opens WebSockets to HTTP endpoints: use HTTP/1.1 for TCP endpoints";
