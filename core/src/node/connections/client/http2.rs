//! HTTP/2 client connections, which handle one request per stream.

use super::Client;
use super::exchange::{ConnectionReuse, Exchange, PresentedToken};
use super::http1_form::{self, AwaitedBodies};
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
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::admit::Admission;
use crate::node::connections::check::Decision;
use crate::node::connections::connection::{Action, Connection, Inactivity, Role, ShutdownStep};
use crate::protocols::http1::server::Request;
use crate::protocols::http2::{BufferedBody, StreamId, Violation, server as http2};
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::{Call, RoutingResult};
use crate::routing::EndpointId;

/// An HTTP/2 client connection.
#[derive(Debug)]
pub(in crate::node) struct Http2Connection {
    http: http2::Machine,
    /// The requests in flight.
    streams: BTreeMap<StreamId, Exchange>,
    /// The requests that have not started because they are waiting for their bodies.
    awaiting_body: AwaitedBodies,
    /// The token of the last finished request, cached because most clients present the same token
    /// on every request.
    cached_token: Option<Box<PresentedToken>>,
    client: Client,
    /// The latest time to send GOAWAY, if one is scheduled.
    goaway_deadline: Option<Instant>,
    closed: bool,
}

impl Http2Connection {
    /// Creates the connection. `begun` is the part of the HTTP/2 preface that was already consumed.
    pub(super) fn new(client: Client, seed: Seed, begun: &[u8]) -> Self {
        let limits = Arc::clone(&client.config.limits);
        let http = http2::Machine::new(client.clock.now(), limits, seed);
        let streams = BTreeMap::new();
        let awaiting_body = AwaitedBodies::default();
        let mut new = Self {
            http,
            streams,
            awaiting_body,
            cached_token: None,
            client,
            goaway_deadline: None,
            closed: false,
        };
        if !begun.is_empty() {
            new.handle_http_input(http2::Input::Received(begun.into()));
        }
        if new.client.admission.is_draining() {
            new.handle_http_input(http2::Input::Drain);
        }
        new
    }

    fn handle_http_input(&mut self, input: http2::Input) {
        self.http.handle(self.client.clock.now(), input);
    }

    /// Performs the actions of the HTTP/2 state machine.
    fn pump(&mut self) {
        while let Some(action) = self.http.poll() {
            match action {
                http2::Action::Request(stream, request) => {
                    let now = self.client.clock.now();
                    if let Some(request) = self.awaiting_body.convert(now, stream, request) {
                        self.begin_request(stream, request);
                    }
                }
                http2::Action::Malformed(stream, reason) => {
                    self.begin_awaited_request(stream, BufferedBody::Streamed);
                    let grpc = self.http.is_grpc(stream);
                    self.streams
                        .entry(stream)
                        .or_insert_with(|| new_exchange(stream).with_grpc(grpc));
                    self.with_exchange(stream, |one, client| one.on_malformed(client, reason));
                }
                http2::Action::Data { stream, bytes, end } => {
                    // A waiting request has no credit, so this can only be the end of an empty body.
                    self.begin_awaited_request(stream, BufferedBody::Whole(0));
                    self.with_exchange(stream, |one, client| {
                        one.on_caller_event(client, StreamEvent::Data { bytes, end });
                    });
                }
                http2::Action::Trailers(stream, fields) => {
                    self.begin_awaited_request(stream, BufferedBody::Streamed);
                    self.with_exchange(stream, |one, client| {
                        one.on_caller_event(client, StreamEvent::Trailers(fields));
                    });
                }
                http2::Action::Taken(stream, count) => {
                    self.with_exchange(stream, |one, client| one.on_written(client, count));
                }
                http2::Action::Finished(stream) => {
                    if let Some(mut exchange) = self.streams.remove(&stream) {
                        exchange.finish(&mut self.client);
                        self.cached_token = exchange.cached_token.or(self.cached_token.take());
                    }
                }
                http2::Action::Canceled(stream, reason) => self.cancel_request(stream, reason),
                http2::Action::Finish => self.client.actions.push_back(Action::SendFin),
                http2::Action::Closed(_) => self.close(),
            }
        }
    }

    fn begin_request(&mut self, stream: StreamId, request: Request) {
        let mut new = new_exchange(stream);
        new.cached_token.clone_from(&self.cached_token);
        self.streams.insert(stream, new);
        let mut reuse = ConnectionReuse::Allowed;
        self.with_exchange(stream, |one, client| reuse = one.begin(client, request));
        if reuse == ConnectionReuse::OverLimit {
            self.handle_http_input(http2::Input::Drain);
        }
        self.schedule_goaway();
    }

    /// Ends a request and resets its stream.
    fn cancel_request(&mut self, stream: StreamId, reason: Reason) {
        // Start the request only so that it is counted and logged.
        self.begin_awaited_request(stream, BufferedBody::Streamed);
        if let Some(mut exchange) = self.streams.remove(&stream) {
            exchange.abort(&mut self.client, reason);
        }
        self.handle_http_input(http2::Input::Abort(stream));
    }

    /// Starts a request if it has been waiting for its body.
    fn begin_awaited_request(&mut self, stream: StreamId, body: BufferedBody) {
        if let Some(request) = self.awaiting_body.take(stream, body) {
            self.begin_request(stream, request);
        }
    }

    /// Performs the pending actions, and starts the requests that need not wait for their bodies
    /// beyond `until`.
    fn begin_ready_requests(&mut self, until: Instant) {
        self.pump();
        if self.awaiting_body.len() > 0 {
            for (id, request) in
                self.awaiting_body.take_ready(until, |id| self.http.buffered_body(id))
            {
                self.begin_request(id, request);
            }
            self.pump();
        }
    }

    /// Logs and counts a request that the state machine has reset as malformed.
    fn report_malformed(&mut self, Violation { stream, cause, header, request }: Violation) {
        if let Some((method, path)) = request {
            new_exchange(stream).record_malformed_reset(&mut self.client, method, path);
        }
        let peer = self.client.peer;
        let event = LogEvent::MalformedRequest { peer, cause, header, suppressed: 0 };
        self.client.actions.push_back(Action::log(event));
    }

    /// Schedules GOAWAY if the node is shutting down. GOAWAY is postponed until the client has sent
    /// at least one request, so that a new connection is not wasted.
    fn schedule_goaway(&mut self) {
        if self.client.request_count > 0 && core::mem::take(&mut self.client.is_draining) {
            let patience = self.client.config.limits.linger_timeout;
            self.goaway_deadline = Some(self.client.clock.now() + patience);
        }
    }

    /// Returns when to send GOAWAY: preferably while the client is idle, because browsers fail the
    /// requests that they were about to send when it arrives.
    fn goaway_due(&self) -> Option<Instant> {
        let latest = self.goaway_deadline?;
        let pause = self.client.idle_since + self.client.config.limits.linger_timeout / 8;
        let is_idle = self.streams.is_empty() && self.awaiting_body.len() == 0;
        Some(if is_idle { latest.min(pause) } else { latest })
    }

    /// Runs the closure `act` on the request handler of one stream, and sends the resulting output
    /// to the client.
    fn with_exchange(&mut self, stream: StreamId, act: impl FnOnce(&mut Exchange, &mut Client)) {
        let Some(exchange) = self.streams.get_mut(&stream) else { return };
        let now = self.client.clock.now();
        let client = &mut self.client;
        let was_duplex = exchange.is_duplex();
        act(exchange, client);
        if exchange.is_duplex() != was_duplex {
            self.http.set_duplex(now, stream, !was_duplex);
        }
        while let Some(event) = exchange.poll(client) {
            let cut = matches!(event, StreamEvent::Reset(_));
            let input = match event {
                StreamEvent::Response { head, end } => {
                    if exchange.needs_another_node(client) {
                        self.goaway_deadline
                            .get_or_insert(now + client.config.limits.linger_timeout);
                    }
                    http2::Input::Respond { stream, head, end }
                }
                StreamEvent::Data { bytes, end } => http2::Input::Data { stream, bytes, end },
                StreamEvent::Trailers(fields) => http2::Input::Trailers(stream, fields),
                StreamEvent::Credit(more) => {
                    self.http.tune_window(stream, || exchange.new_growth(client));
                    http2::Input::Credit(stream, more)
                }
                StreamEvent::Reset(_) => http2::Input::Abort(stream),
                // Requests are never sent to a client.
                StreamEvent::Request { .. } => continue,
            };
            self.http.handle(now, input);
            if cut {
                // The HTTP/2 state machine emits no further actions for an aborted stream.
                exchange.finish(client);
                self.streams.remove(&stream);
                return;
            }
        }
    }

    /// Runs the closure `act` on the request handler of every stream, and sends the resulting
    /// output to the client.
    fn with_all_exchanges(&mut self, mut act: impl FnMut(&mut Exchange, &mut Client)) {
        let all: Vec<StreamId> = self.streams.keys().copied().collect();
        for stream in all {
            self.with_exchange(stream, &mut act);
        }
    }

    fn close(&mut self) {
        self.awaiting_body = AwaitedBodies::default();
        for (_, mut exchange) in core::mem::take(&mut self.streams) {
            exchange.close(&mut self.client);
        }
        if !self.closed {
            self.closed = true;
            self.client.actions.push_back(Action::Closed);
        }
    }
}

impl Connection for Http2Connection {
    fn eviction_eligibility(&self) -> Option<Inactivity> {
        let idle = self.streams.is_empty() && self.http.is_idle();
        self.client.eviction_eligibility(idle, self.http.waits_for_client())
    }

    fn evict(&mut self, now: Instant) {
        self.client.clock.advance(now);
        if self.http.is_idle() {
            self.client.actions.push_back(Action::SendFin);
        }
        for (_, mut exchange) in core::mem::take(&mut self.streams) {
            exchange.abort(&mut self.client, Reason::Overloaded);
        }
        self.handle_http_input(http2::Input::Lost);
        self.pump();
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        // Resetting a stream does not free the frames that wait for the socket. They count toward
        // the endpoint of the oldest request, and only closing the connection frees them.
        let bytes = self.http.shared_buffered_bytes();
        let oldest = self.streams.values().next();
        let account = oldest.and_then(|one| one.describe_buffer(&self.client, bytes).account);
        let mut shared = Buffer::shared(bytes);
        shared.account = Some(account.unwrap_or_default());
        for (stream, bytes) in self.http.stream_buffers() {
            let buffer = match self.streams.get(&stream) {
                Some(exchange) => exchange.describe_buffer(&self.client, bytes),
                None => new_exchange(stream).describe_buffer(&self.client, bytes),
            };
            shared.progress = shared.progress.wrapping_add(buffer.progress);
            buffers.push(buffer);
        }
        buffers.push(shared);
    }

    fn shed_buffer(&mut self, now: Instant, owner: BufferOwner) {
        let BufferOwner::Call(serial) = owner else { return self.evict(now) };
        self.client.clock.advance(now);
        let mut has_responded = false;
        self.with_exchange(stream_of(serial), |exchange, client| {
            has_responded = exchange.shed(client);
        });
        if !has_responded {
            self.cancel_request(stream_of(serial), Reason::Overloaded);
        }
        self.pump();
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
        for violation in self.http.take_violations() {
            self.report_malformed(violation);
        }
        if self.http.take_stream_refusal() {
            self.client.actions.push_back(Action::LimitReached(ResourceLimit::ClientStreams, None));
        }
        self.begin_ready_requests(self.client.last_active);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.client.clock.advance(now);
        if self.closed {
            return;
        }
        self.http.tick(now);
        self.begin_ready_requests(now);
        let late = |(stream, one): (&StreamId, &Exchange)| {
            one.deadline().filter(|due| *due <= now).map(|_| *stream)
        };
        let late: Vec<StreamId> = self.streams.iter().filter_map(late).collect();
        for stream in late {
            let owes = self.http.owes_body(stream);
            self.with_exchange(stream, |one, client| one.tick(client, owes));
        }
        self.pump();
        if self.goaway_due().is_some_and(|due| due <= now) {
            self.goaway_deadline = None;
            self.handle_http_input(http2::Input::Drain);
            self.pump();
        }
    }

    fn token_endpoints(&self) -> Vec<EndpointId> {
        self.streams.values().filter_map(Exchange::token_endpoint).collect()
    }

    fn tokens_to_reverify(&mut self) -> Vec<(Port, Token)> {
        self.cached_token = None;
        let used: BTreeSet<_> =
            self.streams.values_mut().filter_map(Exchange::mark_token_stale).collect();
        used.into_iter().collect()
    }

    fn recheck_access(&mut self, now: Instant) -> usize {
        self.client.clock.advance(now);
        let mut ended = 0;
        self.with_all_exchanges(|exchange, client| {
            ended += usize::from(exchange.recheck_access(client));
        });
        if ended > 0 {
            self.pump();
        }
        ended
    }

    fn on_revocation(&mut self, now: Instant, revocation: &Revocation) {
        self.client.clock.advance(now);
        self.cached_token = None;
        self.with_all_exchanges(|one, client| one.on_revocation(client, revocation));
        self.pump();
    }

    fn admission(&mut self) -> Option<&mut Admission> {
        Some(&mut self.client.admission)
    }

    fn poll(&mut self) -> Option<Action> {
        next_action(&mut self.client.actions, false)
    }

    fn deadline(&self) -> Option<Instant> {
        let calls = self.streams.values().filter_map(Exchange::deadline);
        let others = [self.http.deadline(), self.awaiting_body.deadline(), self.goaway_due()];
        calls.chain(others.into_iter().flatten()).min().filter(|_| !self.closed)
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.http.outbox())
    }

    fn read_capacity(&self) -> usize {
        self.http.read_capacity()
    }

    fn role(&self) -> Role {
        Role::Client
    }

    fn request_reconnect(&mut self, now: Instant) {
        self.client.clock.advance(now);
        self.handle_http_input(http2::Input::Drain);
        self.pump();
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        self.client.clock.advance(now);
        if self.closed {
            return;
        }
        match step {
            ShutdownStep::Announce => {
                self.client.is_draining = true;
                self.schedule_goaway();
                self.tick(now);
            }
            ShutdownStep::FinishCalls | ShutdownStep::CloseTunnels => {
                // These requests arrived in time, so they must not be refused.
                self.begin_ready_requests(self.client.clock.now() + http1_form::BODY_TIMEOUT);
                self.client.admission.mark_draining();
                self.handle_http_input(http2::Input::Drain);
                self.pump();
            }
            ShutdownStep::Leave => {}
        }
    }

    fn is_closed(&self) -> bool {
        self.closed
    }

    fn was_truncated(&self) -> bool {
        self.http.was_truncated()
    }

    fn set_unix_time(&mut self, _now: Instant, unix_time: UnixTime) {
        self.handle_http_input(http2::Input::Wall(unix_time));
    }

    fn on_routed(&mut self, now: Instant, serial: u64, placement: Option<RoutingResult>) -> bool {
        self.client.clock.advance(now);
        let mut goes = false;
        self.with_exchange(stream_of(serial), |one, client| {
            goes = one.on_routed(client, serial, placement);
        });
        self.pump();
        goes
    }

    fn on_wrong_protocol(&mut self, now: Instant, serial: u64) {
        self.client.clock.advance(now);
        self.with_exchange(stream_of(serial), |one, client| {
            one.refuse_wrong_protocol(client, serial);
        });
        self.pump();
    }

    fn call(&self, serial: u64) -> Option<&Call> {
        self.streams.get(&stream_of(serial))?.call(serial)
    }

    fn call_mut(&mut self, serial: u64) -> Option<&mut Call> {
        self.call(serial)?;
        self.streams.get_mut(&stream_of(serial))?.call_mut()
    }

    fn inspect_calls(&self, inspect: &mut dyn FnMut(u64, &Call)) {
        self.streams.values().for_each(|exchange| exchange.inspect_call(inspect));
    }

    fn visit_calls(&mut self, visit: &mut dyn FnMut(&mut Call)) {
        self.streams.values_mut().filter_map(Exchange::call_mut).for_each(visit);
    }

    fn on_callee_event(&mut self, now: Instant, serial: u64, event: StreamEvent) {
        self.client.last_active = self.client.clock.advance(now);
        self.client.update_detached_body(serial, &event);
        let full = self.http.outbox().len() > self.client.config.limits.outbox_bytes;
        self.with_exchange(stream_of(serial), |one, client| {
            one.on_callee_event(client, serial, event, full);
        });
        self.pump();
    }

    fn on_decision(&mut self, now: Instant, decision: &Decision) {
        self.client.clock.advance(now);
        match decision.serial() {
            Some(serial) => {
                self.with_exchange(stream_of(serial), |one, client| one.resume(client, decision));
            }
            None => self.with_all_exchanges(|one, client| one.resume(client, decision)),
        }
        self.pump();
    }

    fn abort_calls(&mut self, _now: Instant) -> VecDeque<Action> {
        for (_, mut exchange) in core::mem::take(&mut self.streams) {
            exchange.abort(&mut self.client, Reason::Draining);
        }
        core::mem::take(&mut self.client.actions)
    }

    fn calls_in_flight(&self) -> usize {
        self.streams.len()
    }
}

/// Creates the request handler for a stream. The stream ID is stored in the high bits of the serial
/// numbers of its calls.
fn new_exchange(stream: StreamId) -> Exchange {
    Exchange::with_serial(u64::from(stream) << ATTEMPT_BITS)
}

/// Extracts the HTTP/2 stream ID from the high bits of a call's serial number.
fn stream_of(serial: u64) -> StreamId {
    StreamId::try_from(serial >> ATTEMPT_BITS).unwrap_or_default()
}

/// The number of low bits in a call's serial number that count retries. The remaining bits hold the
/// HTTP/2 stream ID.
const ATTEMPT_BITS: u32 = 8;
