//! HTTP/1 client connections, which handle one request at a time.

use super::Client;
use super::chunked_upgrade::ChunkedUpgrade;
use super::exchange::{ConnectionReuse, Exchange};
use super::http2::Http2Connection;
use super::tcp::TcpConnection;
use crate::access::auth::{Revocation, Token};
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{Event, Port};
use crate::node::connections::admit::Admission;
use crate::node::connections::check::Decision;
use crate::node::connections::connection::{Action, Connection, Inactivity, Role, ShutdownStep};
use crate::protocols::http1::server as http1;
use crate::protocols::http2::PREFACE;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::{Call, RoutingResult};
use crate::routing::EndpointId;

/// An HTTP/1 client connection.
#[derive(Debug)]
pub(in crate::node) struct Http1Connection {
    http: http1::Machine,
    exchange: Exchange,
    /// An upgrade request whose chunked body is being buffered before its exchange starts.
    chunked_upgrade: Option<Box<ChunkedUpgrade>>,
    /// A request for a TCP endpoint, stored until the worker converts the connection.
    tcp_request: Option<Box<http1::Request>>,
    client: Client,
    /// The number of bytes of the HTTP/2 preface received so far, or `None` once HTTP/2 is ruled
    /// out.
    preface_bytes: Option<usize>,
    /// Whether an upgraded connection has lost its callee, and closes once its output is written.
    has_lost_callee: bool,
    closed: bool,
}

impl Http1Connection {
    /// Creates the state for a newly accepted connection.
    pub(in crate::node) fn new(client: Client) -> Self {
        let limits = Arc::clone(&client.config.limits);
        let mut http = http1::Machine::new(client.clock.now(), limits);
        if client.redirect_port.is_none() {
            http.enable_connect_method();
        }
        let preface_bytes = client.config.http2.then_some(0);
        let exchange = Exchange::default();
        let chunked_upgrade = None;
        let tcp_request = None;
        Self {
            http,
            exchange,
            chunked_upgrade,
            tcp_request,
            client,
            preface_bytes,
            has_lost_callee: false,
            closed: false,
        }
    }

    /// Returns whether `event` completes the first line of the HTTP/2 preface. Call this for each
    /// event before delivering it.
    pub(in crate::node) fn detect_http2_preface(&mut self, event: &Event) -> bool {
        let (Some(so_far), Event::Received(bytes)) = (self.preface_bytes, event) else {
            return false;
        };
        let rest = PREFACE_LINE.get(so_far..).unwrap_or_default();
        let same = rest.iter().zip(bytes).take_while(|(known, byte)| known == byte).count();
        let begins = same == rest.len();
        if !begins {
            self.preface_bytes = (same == bytes.len()).then_some(so_far + same);
        }
        begins
    }

    /// Converts the connection to HTTP/2. The event that [completed the
    /// preface](Self::detect_http2_preface) must then be delivered to the new connection.
    pub(in crate::node) fn into_http2(self, seed: Seed) -> Http2Connection {
        let begun = PREFACE_LINE.get(..self.preface_bytes.unwrap_or_default()).unwrap_or_default();
        Http2Connection::new(self.client, seed, begun)
    }

    /// Converts the connection after [`Action::ConnectTcp`].
    pub(in crate::node) fn into_tcp(self, request: http1::Request) -> TcpConnection {
        TcpConnection::from_http1(self.client, self.exchange, self.http, request)
    }

    fn handle_http_input(&mut self, input: http1::Input) {
        self.http.handle(self.client.clock.now(), input);
    }

    /// Processes the pending output of the current request and of the HTTP/1 state machine, until
    /// neither has any.
    fn pump(&mut self) {
        loop {
            self.forward_response();
            // Stop parsing HTTP after an agent's registration or a request for a TCP endpoint: any
            // further bytes belong to the tunnel or the TCP connection.
            if self.exchange.registration.is_some() || self.tcp_request.is_some() {
                return;
            }
            let Some(action) = self.http.poll() else { return };
            if self.chunked_upgrade.is_some() {
                if let http1::Action::Data { bytes, end } = action {
                    self.buffer_upgrade_body(bytes, end);
                    continue;
                }
                self.begin_chunked_upgrade(false);
            }
            let exchange = &mut self.exchange;
            let client = &mut self.client;
            match action {
                http1::Action::Request(request) => self.on_request(request),
                http1::Action::Malformed(reason) => exchange.on_malformed(client, reason),
                http1::Action::Data { bytes, end } => {
                    exchange.on_caller_event(client, StreamEvent::Data { bytes, end });
                }
                http1::Action::Trailers(fields) => {
                    exchange.on_caller_event(client, StreamEvent::Trailers(fields));
                }
                http1::Action::Taken(count) => exchange.on_written(client, count),
                http1::Action::Finished => exchange.finish(client),
                http1::Action::Canceled(reason) => exchange.abort(client, reason),
                http1::Action::Finish => client.actions.push_back(Action::SendFin),
                http1::Action::Closed(_) => self.close(),
            }
        }
    }

    fn on_request(&mut self, request: http1::Request) {
        let exchange = &mut self.exchange;
        let client = &mut self.client;
        if client.redirect_port.is_none() && client.admission.is_registration(&request.head) {
            exchange.begin_registration(client, &request);
            if client.admission.is_over_limit() {
                self.handle_http_input(http1::Input::Last);
            }
        } else if client.redirect_port.is_none() && client.admission.is_tcp_request(&request.head) {
            self.tcp_request = Some(Box::new(request));
        } else if ChunkedUpgrade::applies_to(&request) {
            let limits = &client.config.limits;
            let more_than_fits = limits.replay_bytes.saturating_add(1);
            self.chunked_upgrade =
                Some(Box::new(ChunkedUpgrade::new(client.clock.now(), request, limits)));
            self.handle_http_input(http1::Input::Credit(more_than_fits));
        } else {
            self.begin_request(request);
        }
    }

    /// Buffers part of the chunked body of an upgrade request.
    fn buffer_upgrade_body(&mut self, bytes: BytesMut, end: bool) {
        let Some(offer) = &mut self.chunked_upgrade else { return };
        offer.body.unsplit(bytes);
        if offer.body.len() > self.client.config.limits.replay_bytes {
            self.begin_chunked_upgrade(end);
        } else if end {
            offer.set_content_length();
            self.http.treat_as_upgrade();
            self.begin_chunked_upgrade(false);
        }
    }

    /// Starts proxying an upgrade request whose chunked body was being buffered, and forwards the
    /// buffered data. `end` is set if no more data follows.
    fn begin_chunked_upgrade(&mut self, end: bool) {
        let Some(offer) = self.chunked_upgrade.take() else { return };
        self.begin_request(offer.request);
        self.exchange
            .on_caller_event(&mut self.client, StreamEvent::Data { bytes: offer.body, end });
    }

    fn begin_request(&mut self, request: http1::Request) {
        match self.exchange.begin(&mut self.client, request) {
            ConnectionReuse::Allowed => {}
            ConnectionReuse::Last => self.handle_http_input(http1::Input::Last),
            ConnectionReuse::OverLimit => self.handle_http_input(http1::Input::Drain),
        }
    }

    /// Passes the current request's response and flow-control events to the HTTP/1 state machine.
    fn forward_response(&mut self) {
        self.http.set_duplex(self.client.clock.now(), self.exchange.is_duplex());
        while let Some(event) = self.exchange.poll(&mut self.client) {
            let input = match event {
                StreamEvent::Response { head, end } => {
                    if self.exchange.needs_another_node(&self.client) {
                        self.handle_http_input(http1::Input::Last);
                    }
                    http1::Input::Respond { head, end }
                }
                StreamEvent::Data { bytes, end } => http1::Input::Data { bytes, end },
                StreamEvent::Trailers(fields) => http1::Input::Trailers(fields),
                StreamEvent::Credit(more) => http1::Input::Credit(more),
                StreamEvent::Reset(reset)
                    if self.exchange.call_mut().is_some_and(|call| call.outlives_callee(reset)) =>
                {
                    self.has_lost_callee = true;
                    continue;
                }
                StreamEvent::Reset(_) => http1::Input::Abort,
                // Requests are never sent to a client.
                StreamEvent::Request { .. } => continue,
            };
            self.handle_http_input(input);
        }
        if self.has_lost_callee && self.http.outbox().is_empty() {
            self.has_lost_callee = false;
            self.handle_http_input(http1::Input::Abort);
        }
    }

    /// Takes the peer address and the HTTP state machine, so that an agent connection can take over
    /// the socket.
    pub(in crate::node) fn take_parts(&mut self) -> (SocketAddr, http1::Machine) {
        let limits = Arc::clone(&self.client.config.limits);
        let new = http1::Machine::new(self.client.clock.now(), limits);
        (self.client.peer, core::mem::replace(&mut self.http, new))
    }

    fn close(&mut self) {
        self.begin_chunked_upgrade(false);
        self.exchange.close(&mut self.client);
        if !self.closed {
            self.closed = true;
            self.client.actions.push_back(Action::Closed);
        }
    }
}

impl Connection for Http1Connection {
    delegate_to_exchange!();

    fn eviction_eligibility(&self) -> Option<Inactivity> {
        let idle = !self.exchange.has_request_in_flight() && self.http.is_idle();
        self.client.eviction_eligibility(idle, self.http.waits_for_client())
    }

    fn evict(&mut self, now: Instant) {
        self.client.clock.advance(now);
        if self.http.is_idle() {
            self.client.actions.push_back(Action::SendFin);
        }
        self.begin_chunked_upgrade(false);
        self.exchange.abort(&mut self.client, Reason::Overloaded);
        self.handle_http_input(http1::Input::Lost);
        self.pump();
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        let upgrade_body = self.chunked_upgrade.as_ref().map_or(0, |offer| offer.body.len());
        buffers.push(
            self.exchange.describe_buffer(&self.client, self.http.buffered_bytes() + upgrade_body),
        );
    }

    fn shed_buffer(&mut self, now: Instant, _owner: BufferOwner) {
        self.client.clock.advance(now);
        // The error would wait behind the unsent data of an earlier response.
        let is_flushed = self.http.outbox().is_empty() && self.chunked_upgrade.is_none();
        if is_flushed && self.exchange.shed(&mut self.client) {
            self.pump();
        } else {
            self.evict(now);
        }
    }

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        self.client.last_active = self.client.clock.advance(now);
        if self.closed {
            return;
        }
        if let Event::Lost(_) = event {
            return self.close();
        }
        self.handle_http_input(event.into());
        self.pump();
    }

    fn on_tls_established(&mut self, certificate: Option<Bytes>) {
        self.client.scheme = "https";
        self.client.certificate = certificate.filter(|_| self.client.config.forward_client_cert);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.client.clock.advance(now);
        if self.closed {
            return;
        }
        if self.chunked_upgrade.as_ref().is_some_and(|offer| offer.deadline <= now) {
            self.begin_chunked_upgrade(false);
        }
        self.http.tick(now);
        self.pump();
        self.exchange.tick(&mut self.client, self.http.owes_body());
        self.pump();
    }

    fn poll(&mut self) -> Option<Action> {
        if self.client.actions.is_empty() && self.exchange.registration.is_some() && !self.closed {
            return self.exchange.registration.take().map(Action::RegisterAgent);
        }
        if self.client.actions.is_empty() && self.tcp_request.is_some() && !self.closed {
            return self.tcp_request.take().map(Action::ConnectTcp);
        }
        next_action(&mut self.client.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let call =
            self.exchange.deadline().or_else(|| Some(self.chunked_upgrade.as_ref()?.deadline));
        call.into_iter().chain(self.http.deadline()).min().filter(|_| !self.closed)
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.http.outbox())
    }

    fn read_capacity(&self) -> usize {
        self.http.read_capacity()
    }

    fn request_reconnect(&mut self, now: Instant) {
        self.client.clock.advance(now);
        self.handle_http_input(http1::Input::Last);
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        self.client.clock.advance(now);
        if self.closed {
            return;
        }
        match step {
            ShutdownStep::Announce => {
                self.client.is_draining = true;
                self.handle_http_input(http1::Input::Last);
            }
            ShutdownStep::FinishCalls | ShutdownStep::CloseTunnels => {
                self.client.admission.mark_draining();
                self.handle_http_input(http1::Input::Drain);
            }
            ShutdownStep::Leave => {}
        }
        self.pump();
    }

    fn is_closed(&self) -> bool {
        self.closed
    }

    fn was_truncated(&self) -> bool {
        self.http.was_truncated()
    }

    fn set_unix_time(&mut self, _now: Instant, unix_time: UnixTime) {
        self.handle_http_input(http1::Input::Wall(unix_time));
    }

    fn on_routed(&mut self, now: Instant, serial: u64, placement: Option<RoutingResult>) -> bool {
        self.client.clock.advance(now);
        let goes = !self.closed && self.exchange.on_routed(&mut self.client, serial, placement);
        self.pump();
        goes
    }

    fn on_wrong_protocol(&mut self, now: Instant, serial: u64) {
        self.client.clock.advance(now);
        self.exchange.refuse_wrong_protocol(&mut self.client, serial);
        self.pump();
    }

    fn on_callee_event(&mut self, now: Instant, serial: u64, event: StreamEvent) {
        self.client.last_active = self.client.clock.advance(now);
        self.client.update_detached_body(serial, &event);
        if !self.closed {
            let full = self.http.outbox().len() > self.client.config.limits.outbox_bytes;
            self.exchange.on_callee_event(&mut self.client, serial, event, full);
            self.pump();
        }
    }

    fn on_decision(&mut self, now: Instant, decision: &Decision) {
        self.client.clock.advance(now);
        if !self.closed {
            self.exchange.resume(&mut self.client, decision);
            self.pump();
        }
    }

    fn recheck_access(&mut self, now: Instant) -> usize {
        self.client.clock.advance(now);
        let has_ended = !self.closed && self.exchange.recheck_access(&mut self.client);
        if has_ended {
            self.pump();
        }
        usize::from(has_ended)
    }

    fn on_revocation(&mut self, now: Instant, revocation: &Revocation) {
        self.client.clock.advance(now);
        if !self.closed {
            self.exchange.on_revocation(&mut self.client, revocation);
            self.pump();
        }
    }
}

/// The part of the HTTP/2 preface that distinguishes it from HTTP/1. No HTTP/1 request starts with
/// these bytes.
const PREFACE_LINE: &[u8] = PREFACE.split_at(14).0;
