//! The opening handshake of one WebSocket.

use super::Failure;
use super::io::Io;
use crate::agent::authority;
use crate::basics::id::ConnId;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Event;
use crate::protocols::head::Fields;
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::{
    DurationHeaderName, Grant, PATH_SUFFIX, Request, Ticket,
};
use crate::protocols::tcp::{self, Stream};
use crate::protocols::tunnel::{ClientHandshake, HandshakeEvent, Refusal};
use crate::protocols::ws;
use crate::routing::EndpointId;

/// A request for a new or resumed connection that awaits its response.
#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) conn: ConnId,
    pub(super) started: Instant,
    pub(super) deadline: Instant,
    address: SocketAddr,
    sequence_number: u64,
    is_resumption: bool,
    machine: Box<ClientHandshake>,
    /// The failure of the socket, or the timeout.
    failure: Option<Failure>,
}

/// An open WebSocket.
#[derive(Debug)]
pub(super) struct OpenWebSocket {
    pub(super) conn: ConnId,
    pub(super) stream: Stream,
    /// The agent's grant, if the connection is resumable.
    pub(super) grant: Option<Grant>,
    /// How long the opening handshake took.
    pub(super) round_trip: Duration,
}

impl Handshake {
    pub(super) fn start(
        io: &mut Io,
        (conn, address): (ConnId, SocketAddr),
        endpoint: &EndpointId,
        ticket: Option<Ticket>,
        heard_at: Instant,
    ) -> Self {
        io.handshake_count += 1;
        let options = &io.options;
        let now = io.now();
        let number = io.handshake_count;
        let host = authority(&options.server.host, options.server.port, options.transport);
        let suffix = ticket.map_or("", |_| PATH_SUFFIX);
        let target = format!("{}{}{endpoint}{suffix}", options.server.prefix, tcp::PATH_PREFIX);
        let mut fields = Fields::new();
        fields.push(b"x-pico-endpoint", tcp::ENDPOINT_HEADER_PLACEHOLDER.as_bytes());
        ticket
            .map_or(Request::New, |ticket| Request::Resume(ticket, number))
            .write_header(&mut fields);
        if ticket.is_some() {
            DurationHeaderName::Silence.write(now.since(heard_at), &mut fields);
        }
        if let Some(token) = &options.token {
            fields.push(b"Authorization", format!("Bearer {}", token.0).as_bytes());
        }
        let limits = Arc::clone(&io.limits);
        let deadline = now + ticket.map_or(limits.handshake_timeout, |_| RESUME_TIMEOUT);
        let machine = ClientHandshake::for_tcp(now, &mut io.rng, &host, &target, &fields, limits);
        Self {
            conn,
            started: now,
            deadline,
            address,
            sequence_number: number,
            is_resumption: ticket.is_some(),
            machine: Box::new(machine),
            failure: None,
        }
    }

    pub(super) fn on_socket_event(&mut self, now: Instant, event: Event) {
        if let Event::Lost(fault) = event {
            self.failure = Some(Failure::Unreachable(fault));
        } else {
            self.machine.handle(now, event.into());
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if self.deadline <= now {
            self.failure = Some(Failure::NoResponse);
        }
    }

    /// Returns the result. After a success, the caller must call
    /// [`into_websocket`](Self::into_websocket).
    pub(super) fn poll(&mut self, io: &mut Io) -> Option<Result<Option<Grant>, Failure>> {
        if let Some(failure) = self.failure.take() {
            // A partly received error response is more informative.
            let HandshakeEvent::Refused(refusal) = self.machine.abort(Reason::Closed) else {
                return Some(Err(failure));
            };
            return Some(Err(self.classify_refusal(&refusal)));
        }
        while let Some(event) = self.machine.poll(io.now()) {
            match event {
                HandshakeEvent::Agreed(head) => {
                    return Some(match Grant::from_headers(&head.fields) {
                        None if self.is_resumption => Err(Failure::Handshake(Reason::BadResponse)),
                        grant => Ok(grant),
                    });
                }
                HandshakeEvent::Refused(refusal) => {
                    return Some(Err(self.classify_refusal(&refusal)));
                }
                HandshakeEvent::Failed(reason) => return Some(Err(Failure::Handshake(reason))),
                HandshakeEvent::Finish => io.shutdown_write(self.conn),
            }
        }
        io.update_interest(self.conn, self.machine.outbox(), self.machine.read_capacity());
        None
    }

    pub(super) fn into_websocket(self, io: &mut Io, grant: Option<Grant>) -> OpenWebSocket {
        io.preferred_address = Some(self.address);
        let (input, outbox) = self.machine.into_buffers();
        let mut stream = Stream::new(input, outbox, Arc::clone(&io.limits));
        stream.open_websocket(
            io.now(),
            ws::Role::Client,
            &io.seed.fork_at("masks", self.sequence_number),
        );
        OpenWebSocket { conn: self.conn, stream, grant, round_trip: io.now().since(self.started) }
    }

    /// Returns the outbox and the read capacity of the socket.
    pub(super) fn outbox_and_read_capacity(&self) -> (&Outbox, usize) {
        (self.machine.outbox(), self.machine.read_capacity())
    }

    fn classify_refusal(&self, refusal: &Refusal) -> Failure {
        let code = refusal.error_code();
        // The endpoint ID in the path is valid, so the node has rejected
        // `tcp::ENDPOINT_HEADER_PLACEHOLDER`, or the path for resuming.
        if code == Reason::InvalidEndpoint.codes().code {
            Failure::Unsupported
        } else if self.is_resumption && code == ResumeReason::AgentReplaced.to_wire().codes().code {
            Failure::AgentReplaced
        } else {
            Failure::Refused { status: refusal.status, body: refusal.body.to_vec() }
        }
    }
}

/// The timeout of a handshake that resumes a connection. It is long, because the agent resets the
/// previous call when it accepts the handshake.
const RESUME_TIMEOUT: Duration = Duration::from_mins(2);
