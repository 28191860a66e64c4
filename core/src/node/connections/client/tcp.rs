//! Client connections to TCP endpoints (`spec/tcp.md`), and UDP flows, which the driver presents as
//! connections (`spec/udp.md`).

mod entrance;
mod resumption;
mod stage;

use super::Client;
use super::exchange::Exchange;
use crate::access::auth::{Revocation, Token};
use crate::basics::machine::next_action;
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{ConnectionInfo, Event, Port};
use crate::interface::log_event::LogEvent;
use crate::node::connections::admit::{Admission, ConnectMethod};
use crate::node::connections::check::Decision;
use crate::node::connections::connection::{Action, Connection, Role, ShutdownStep};
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::put_response;
use crate::protocols::http1::server::{self as http1, Request};
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::Grant;
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::tcp::postgres::{self, TlsNegotiation};
use crate::protocols::tcp::{self, Stream};
use crate::protocols::{resume, ws};
use crate::proxy::call::{Call, RoutingResult};
use crate::routing::EndpointId;
use entrance::Entrance;
use http::StatusCode;
use resumption::Resumption;
use stage::Stage;

/// A client connection whose bytes are forwarded to a TCP endpoint, as a single call.
#[derive(Debug)]
pub(in crate::node) struct TcpConnection {
    stream: Stream,
    exchange: Exchange,
    client: Client,
    method: ConnectMethod,
    entrance: Option<Entrance>,
    transport: TransportProtocol,
    stage: Stage,
    /// The TLS negotiation with a PostgreSQL service, until the service has answered.
    postgres_negotiation: Option<TlsNegotiation>,
    resumption: Resumption,
    /// Whether the node has stopped listening, so that a resumable connection must move.
    must_migrate: bool,
    unix_time: Option<UnixTime>,
}

impl TcpConnection {
    /// Creates the state for a newly accepted connection whose endpoint the driver has determined.
    pub(in crate::node) fn direct(
        client: Client,
        endpoint: EndpointId,
        info: &ConnectionInfo,
    ) -> Self {
        let limits = Arc::clone(&client.config.limits);
        let input = if info.is_postgres { postgres::SSL_REQUEST.into() } else { BytesMut::new() };
        let stream = Stream::new(input, Outbox::new(), limits);
        let entrance = Entrance::new(info, &endpoint, &client.admission);
        let needs_declaration = entrance.as_ref().is_some_and(Entrance::needs_declaration);
        let stage = Stage::direct(&client, endpoint, info, needs_declaration);
        let postgres = info.is_postgres.then(TlsNegotiation::default);
        let transport = if info.is_udp { TransportProtocol::Udp } else { TransportProtocol::Tcp };
        let this = Self::new(client, Exchange::default(), stream, ConnectMethod::Direct, stage);
        Self { entrance, transport, postgres_negotiation: postgres, ..this }
    }

    /// Takes over an HTTP/1 connection on which `request` asks for a TCP endpoint.
    pub(super) fn from_http1(
        client: Client,
        exchange: Exchange,
        http: http1::Machine,
        request: Request,
    ) -> Self {
        let end = http.eof_event();
        let (input, outbox) = http.into_raw();
        let mut stream = Stream::new(input, outbox, Arc::clone(&client.config.limits));
        if let Some(event) = end {
            stream.on_socket_event(client.clock.now(), event);
        }
        let request = client.admission.validate_tcp_request(request);
        let resumption = request.resumption.map_or(Resumption::Off, |_| Resumption::Requested);
        let way = request.method;
        let stage = Stage::New(Box::new(request));
        Self { resumption, ..Self::new(client, exchange, stream, way, stage) }
    }

    const fn new(
        client: Client,
        exchange: Exchange,
        stream: Stream,
        method: ConnectMethod,
        stage: Stage,
    ) -> Self {
        let resumption = Resumption::Off;
        Self {
            stream,
            exchange,
            client,
            method,
            entrance: None,
            transport: TransportProtocol::Tcp,
            stage,
            postgres_negotiation: None,
            resumption,
            must_migrate: false,
            unix_time: None,
        }
    }

    /// Returns whether the client would take a FIN for the end of the service's data.
    pub(in crate::node) const fn is_raw(&self) -> bool {
        matches!(
            (self.method, &self.stage),
            (ConnectMethod::Direct, _) | (ConnectMethod::Connect, Stage::Established)
        )
    }

    /// Returns whether the connection is a UDP flow.
    pub(in crate::node) fn is_udp(&self) -> bool {
        self.transport == TransportProtocol::Udp
    }

    /// Starts the admission and the call of a connection that has not started yet.
    fn begin_admission(&mut self, now: Instant) {
        let (Stage::New(mut request) | Stage::DetectingHealthCheck(mut request, _)) =
            core::mem::replace(&mut self.stage, Stage::Closed)
        else {
            return debug_assert!(false, "a connection has one call");
        };
        self.stage = Stage::Connecting(request.accept_response.take());
        if self.transport == TransportProtocol::Udp {
            // The first datagrams follow the request at once, which saves a round trip.
            self.stream.open_raw(now);
        }
        self.with_exchange(now, |exchange, client| exchange.begin_tcp(client, *request));
    }

    /// Runs `act` on the exchange, and processes the resulting output.
    fn with_exchange(&mut self, now: Instant, act: impl FnOnce(&mut Exchange, &mut Client)) {
        self.client.clock.advance(now);
        if !self.is_closed() {
            act(&mut self.exchange, &mut self.client);
            self.pump();
        }
    }

    /// Passes events between the call and the socket, until neither has any.
    fn pump(&mut self) {
        let now = self.client.clock.now();
        loop {
            while let Some(event) = self.exchange.poll(&mut self.client) {
                self.send_to_client(now, event);
            }
            let exchange = &mut self.exchange;
            let client = &mut self.client;
            match self.stream.poll() {
                Some(tcp::Action::Data { bytes, end }) => self.forward_client_data(now, bytes, end),
                Some(tcp::Action::Written(count)) => {
                    if !matches!(self.resumption, Resumption::Granted(_)) {
                        client.last_active = now;
                    }
                    exchange.on_written(client, count);
                }
                Some(tcp::Action::Reset(reason)) => self.on_client_reset(reason),
                Some(tcp::Action::Finish) => client.actions.push_back(Action::SendFin),
                Some(tcp::Action::Closed) => {
                    exchange.close(client);
                    self.stage = Stage::Closed;
                    client.actions.push_back(Action::Closed);
                }
                None => return,
            }
        }
    }

    /// Forwards the client's data. Pings and acknowledgments do not count as activity.
    fn forward_client_data(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        let records =
            self.resumption.scan_caller_records(&bytes).map(|summary| (bytes.len(), summary));
        if records.is_none_or(|(_, summary)| summary.is_active) {
            self.client.last_active = now;
        }
        self.exchange.on_caller_event(&mut self.client, StreamEvent::Data { bytes, end });
        if let Some((call, (length, summary))) = self.exchange.call_mut().zip(records) {
            call.count_caller_records(length, summary);
        }
    }

    fn on_client_reset(&mut self, reason: Reason) {
        self.reset_resumable(if resume::is_final_reset(reason) {
            reason
        } else {
            ResumeReason::PeerDisconnected.to_wire()
        });
        let reason = if reason == Reason::ConnectionLost { Reason::Canceled } else { reason };
        self.exchange.abort(&mut self.client, reason);
    }

    /// Resets a call for a resumable connection with `reason`, instead of the usual `Canceled`,
    /// which would end the connection. Returns `false` for any other call.
    fn reset_resumable(&mut self, reason: Reason) -> bool {
        let call = self.exchange.call_mut();
        let call = call.filter(|call| call.record.is_resumable || call.record.is_resumption);
        call.map(|call| call.cancel(reason, &mut self.client.call_actions)).is_some()
    }

    /// Makes the forwarder resume its connection through another node, or ends a UDP flow, if this
    /// node is stopping.
    fn migrate_if_draining(&mut self) {
        let can_move = self.must_migrate && !self.resumption.is_pinned_to_call();
        if can_move
            && (self.transport == TransportProtocol::Udp
                || self.reset_resumable(ResumeReason::MovedToNewCall.to_wire()))
        {
            self.abort(ResumeReason::MovedToNewCall.to_wire());
        }
    }

    fn send_to_client(&mut self, now: Instant, event: StreamEvent) {
        match event {
            StreamEvent::Data { bytes, end } if matches!(self.stage, Stage::Established) => {
                self.forward_service_data(now, bytes, end);
            }
            StreamEvent::Credit(more) => {
                let usable = self
                    .postgres_negotiation
                    .as_mut()
                    .map_or(more, |negotiation| negotiation.on_credit(more));
                self.stream.add_credit(now, usable);
            }
            StreamEvent::Response { head, .. }
                if tcp::call::is_valid_response(self.transport, &head) =>
            {
                let grant = Grant::from_headers(&head.fields);
                if grant.is_some() && matches!(self.resumption, Resumption::Off) {
                    return self.abort(Reason::BadResponse);
                }
                self.establish(now, grant);
                self.migrate_if_draining();
            }
            StreamEvent::Reset(reset)
                if reset.reason == Reason::ServiceReset
                    || self.exchange.call_mut().is_some_and(|call| call.outlives_callee(reset)) =>
            {
                self.exchange.abort(&mut self.client, reset.reason);
                self.stream.reset(now, reset.reason);
            }
            StreamEvent::Reset(reset) => self.abort(reset.reason),
            // Any other response is the node's own error response, whose body has one chunk.
            StreamEvent::Response { head, .. } => self.write_refusal(now, head),
            StreamEvent::Data { bytes, .. } => {
                self.stream.preamble_outbox().into_iter().for_each(|outbox| outbox.put(&bytes));
                self.stream.refuse(now);
                self.exchange.finish(&mut self.client);
            }
            StreamEvent::Request { .. } | StreamEvent::Trailers(_) => {
                debug_assert!(false, "a raw stream carries only data");
            }
        }
    }

    /// Forwards the service's data, except an answer that the client already has from the node.
    fn forward_service_data(&mut self, now: Instant, bytes: BytesMut, end: bool) {
        if let Some(call) = self.exchange.call_mut()
            && let Some(summary) = self.resumption.scan_callee_records(&bytes)
        {
            call.count_callee_records(now, bytes.len(), summary);
            if summary.is_active {
                self.client.last_active = now;
            }
        }
        let Some(negotiation) = self.postgres_negotiation.take_if(|_| end || !bytes.is_empty())
        else {
            return self.stream.send(now, bytes, end);
        };
        let Some(credit) = negotiation.on_response(&bytes, end) else {
            // Outlier detection on each node of the route must not take this for a client's reset.
            if let Some(call) = self.exchange.call_mut() {
                call.cancel(Reason::BadResponse, &mut self.client.call_actions);
            }
            return self.abort(Reason::BadResponse);
        };
        self.exchange.on_written(&mut self.client, bytes.len());
        self.stream.add_credit(now, credit);
    }

    /// Tells the client that the agent has connected to the service, and starts forwarding.
    fn establish(&mut self, now: Instant, grant: Option<Grant>) {
        let Stage::Connecting(accept) = core::mem::replace(&mut self.stage, Stage::Established)
        else {
            return debug_assert!(false, "a call has one final response");
        };
        self.client.last_active = now;
        if let Some(negotiation) = &mut self.postgres_negotiation {
            negotiation.deadline = Some(now + self.client.config.limits.handshake_timeout);
        }
        if let Some(mut accept) = accept {
            if let Some(grant) = grant {
                self.resumption.grant(grant, &mut accept.fields);
            }
            self.write_head(&accept, b"Connection: Upgrade\r\n");
            // A server does not mask its frames, so the seed is not used.
            return self.stream.open_websocket(now, ws::Role::Server, &Seed::from_u64(0));
        }
        if self.method == ConnectMethod::Connect {
            let head = ResponseHead::new(StatusCode::OK, b"Connection established", Fields::new());
            self.write_head(&head, b"");
        }
        self.stream.open_raw(now);
    }

    /// Writes the head of an error response, or resets a connection that does not use HTTP.
    fn write_refusal(&mut self, now: Instant, mut head: ResponseHead) {
        match (self.method, head.status) {
            (ConnectMethod::Direct, status) => {
                // The client sees only a reset, so the operator needs a hint without an access log.
                if status == StatusCode::UNAUTHORIZED {
                    let peer = self.client.peer;
                    let reason = Reason::Unauthenticated;
                    let log_event =
                        LogEvent::Refused { port: Port::Proxy, peer, reason, suppressed: 0 };
                    self.client.actions.push_back(Action::log(log_event));
                }
                return self.stream.abort(now, Reason::Canceled);
            }
            (ConnectMethod::Connect, StatusCode::UNAUTHORIZED) => {
                let status = StatusCode::PROXY_AUTHENTICATION_REQUIRED;
                head = ResponseHead::new(status, b"Proxy Authentication Required", head.fields);
                head.fields.retain(|name, _| name != b"www-authenticate");
                head.fields.push(b"proxy-authenticate", b"Basic realm=\"pico\", charset=\"UTF-8\"");
            }
            (ConnectMethod::Connect | ConnectMethod::WebSocket, _) => {}
        }
        self.write_head(&head, b"Connection: close\r\n");
    }

    fn write_head(&mut self, head: &ResponseHead, connection: &[u8]) {
        let unix_time = self.unix_time.filter(|_| head.status.as_u16() >= 400);
        let date = unix_time.map(|unix_time| format!("Date: {unix_time}\r\n")).unwrap_or_default();
        if let Some(outbox) = self.stream.preamble_outbox() {
            put_response(outbox, head, |_| true, &[date.as_bytes(), connection]);
        }
    }

    /// Resets the connection at both ends.
    fn abort(&mut self, reason: Reason) {
        self.exchange.abort(&mut self.client, reason);
        self.stream.abort(self.client.clock.now(), self.resumption.close_reason(reason));
    }

    fn postgres_deadline(&self) -> Option<Instant> {
        self.postgres_negotiation.as_ref()?.deadline.filter(|_| self.stream.is_active())
    }

    /// Returns when the connection will have been idle for too long, if there is such a timeout.
    fn idle_deadline(&self) -> Option<Instant> {
        let config = &self.client.admission.config;
        let timeout = match self.transport {
            TransportProtocol::Tcp => config.tcp_idle_timeout?,
            TransportProtocol::Udp => config.udp_idle_timeout,
        };
        let is_open = matches!(self.stage, Stage::Established) && self.stream.is_active();
        is_open.then(|| self.client.last_active + timeout)
    }
}

impl Connection for TcpConnection {
    delegate_to_exchange!();

    fn start(&mut self, now: Instant) {
        self.client.clock.advance(now);
        // The driver has selected the endpoint by its own copy of the rules, which can be older.
        let snapshot = &self.client.admission.snapshot;
        if self.entrance.take_if(|entrance| entrance.is_withdrawn(snapshot)).is_some() {
            self.abort(Reason::Forbidden);
            self.pump();
        } else if matches!(self.stage, Stage::New(_)) {
            self.begin_admission(now);
        }
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        buffers.push(self.exchange.describe_buffer(&self.client, self.stream.buffered_bytes()));
    }

    fn shed_buffer(&mut self, now: Instant, _owner: BufferOwner) {
        self.evict(now);
    }

    fn evict(&mut self, now: Instant) {
        self.client.clock.advance(now);
        if !self.is_closed() {
            self.reset_resumable(ResumeReason::PeerDisconnected.to_wire());
            self.exchange.abort(&mut self.client, Reason::Overloaded);
            self.stream.discard();
            self.pump();
        }
    }

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        if matches!(self.stage, Stage::DetectingHealthCheck(..)) {
            match event {
                Event::Received(_) => self.begin_admission(now),
                // Answer with FIN, because a reset could fail the check.
                Event::Eof => self.stream.refuse(now),
                Event::Truncated | Event::Sent(_) | Event::Lost(_) => {}
            }
        }
        self.stream.on_socket_event(self.client.clock.advance(now), event);
        self.pump();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.client.clock.advance(now);
        if self.stage.health_check_deadline().is_some_and(|due| due <= now) {
            self.begin_admission(now);
        }
        if self.idle_deadline().is_some_and(|due| due <= now) {
            // After the usual reset, the agent would keep a flow's socket for the client's return.
            if self.transport == TransportProtocol::Udp
                && let Some(call) = self.exchange.call_mut()
            {
                call.cancel(Reason::IdleTimeout, &mut self.client.call_actions);
            }
            self.abort(Reason::IdleTimeout);
        }
        if self.postgres_deadline().is_some_and(|due| due <= now) {
            self.abort(Reason::UpstreamTimeout);
        }
        self.stream.tick(now);
        self.with_exchange(now, |exchange, client| exchange.tick(client, false));
    }

    fn poll(&mut self) -> Option<Action> {
        next_action(&mut self.client.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let own = self
            .stage
            .health_check_deadline()
            .or(self.idle_deadline())
            .or(self.exchange.deadline());
        own.into_iter().chain(self.postgres_deadline()).chain(self.stream.deadline()).min()
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.stream.outbox())
    }

    fn read_capacity(&self) -> usize {
        self.stream.read_capacity()
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        self.client.clock.advance(now);
        if matches!(step, ShutdownStep::FinishCalls | ShutdownStep::CloseTunnels) {
            self.must_migrate = true;
            self.migrate_if_draining();
            self.pump();
        }
        match step {
            ShutdownStep::FinishCalls => _ = self.client.admission.mark_draining(),
            ShutdownStep::CloseTunnels => {
                self.abort(Reason::Draining);
                self.pump();
            }
            ShutdownStep::Announce | ShutdownStep::Leave => {}
        }
    }

    fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed)
    }

    fn was_truncated(&self) -> bool {
        self.stream.was_truncated()
    }

    fn set_unix_time(&mut self, _now: Instant, unix_time: UnixTime) {
        self.unix_time = Some(unix_time);
    }

    fn on_routed(&mut self, now: Instant, serial: u64, placement: Option<RoutingResult>) -> bool {
        let mut goes = false;
        self.with_exchange(now, |exchange, client| {
            goes = exchange.on_routed(client, serial, placement);
        });
        goes
    }

    fn on_wrong_protocol(&mut self, now: Instant, serial: u64) {
        self.with_exchange(now, |exchange, client| exchange.refuse_wrong_protocol(client, serial));
    }

    fn on_callee_event(&mut self, now: Instant, serial: u64, event: StreamEvent) {
        self.with_exchange(now, |exchange, client| {
            exchange.on_tcp_callee_event(client, serial, event);
        });
    }

    fn on_decision(&mut self, now: Instant, decision: &Decision) {
        self.with_exchange(now, |exchange, client| exchange.resume(client, decision));
    }

    fn recheck_access(&mut self, now: Instant) -> usize {
        self.client.clock.advance(now);
        if self.is_closed() {
            return 0;
        }
        let snapshot = &self.client.admission.snapshot;
        if self.entrance.take_if(|entrance| entrance.is_withdrawn(snapshot)).is_some() {
            self.abort(Reason::Forbidden);
        } else if !self.exchange.recheck_access(&mut self.client) {
            return 0;
        }
        self.pump();
        1
    }

    fn on_revocation(&mut self, now: Instant, revocation: &Revocation) {
        self.with_exchange(now, |exchange, client| exchange.on_revocation(client, revocation));
    }
}
