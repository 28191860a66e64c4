//! A common interface to the HTTP/1 and HTTP/2 client state machines.
//!
//! Inputs and actions are those of the HTTP/1 client, tagged with a stream ID. An HTTP/1 connection
//! always uses stream 0.

use pico_core::host::{Event, Protocol};
use pico_core::http1::client as http1;
use pico_core::http2::{StreamId, client as http2};
use pico_core::{Instant, Limits, Machine, Outbox};
use std::sync::Arc;

/// The state machine of an HTTP client connection.
#[derive(Debug)]
pub enum Client {
    /// An HTTP/1 connection, which carries one request at a time.
    Http1(Box<http1::Machine>),
    /// An HTTP/2 connection, which carries concurrent requests.
    Http2(Box<http2::Machine>),
}

/// An input to the HTTP client, with the stream that it applies to.
#[derive(Debug)]
pub struct Input(pub StreamId, pub http1::Input);

/// An action requested by the HTTP client, with the stream that it applies to.
#[derive(PartialEq, Eq, Debug)]
pub struct Action(pub StreamId, pub http1::Action);

impl Client {
    /// Creates the state machine for one connection.
    pub fn new(now: Instant, limits: Arc<Limits>, http2: bool, tls: bool) -> Self {
        if !http2 {
            return Self::Http1(Box::new(http1::Machine::new(now, limits)));
        }
        let scheme = if tls { "https" } else { "http" };
        Self::Http2(Box::new(http2::Machine::new(now, limits).with_scheme(scheme)))
    }

    /// Returns the stream ID for the next request, or `None` if no request can start now.
    pub fn next_stream(&self) -> Option<StreamId> {
        match self {
            Self::Http1(http) => http.is_idle().then_some(0),
            Self::Http2(http) => http.next_stream(),
        }
    }

    /// Returns whether the connection can carry further requests after a request has failed.
    pub const fn is_reusable_after_failure(&self) -> bool {
        matches!(self, Self::Http2(_))
    }
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        Self(0, event.into())
    }
}

impl Machine for Client {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, Input(stream, input): Input) {
        let http = match self {
            Self::Http1(http) => return http.handle(now, input),
            Self::Http2(http) => http,
        };
        http.handle(
            now,
            match input {
                http1::Input::Received(bytes) => http2::Input::Received(bytes),
                http1::Input::Eof => http2::Input::Eof,
                http1::Input::Lost => http2::Input::Lost,
                http1::Input::Sent(count) => http2::Input::Sent(count),
                http1::Input::Request { head, end, .. } => {
                    http2::Input::Request { stream, head, end }
                }
                http1::Input::Data { bytes, end } => http2::Input::Data { stream, bytes, end },
                http1::Input::Trailers(fields) => http2::Input::Trailers(stream, fields),
                http1::Input::Abort => http2::Input::Abort(stream),
                http1::Input::Credit(more) => http2::Input::Credit(stream, more),
            },
        );
    }

    fn tick(&mut self, now: Instant) {
        match self {
            Self::Http1(http) => http.tick(now),
            Self::Http2(http) => http.tick(now),
        }
    }

    fn poll(&mut self) -> Option<Action> {
        let http = match self {
            Self::Http1(http) => return http.poll().map(|action| Action(0, action)),
            Self::Http2(http) => http,
        };
        Some(match http.poll()? {
            http2::Action::Response { stream, head, end } => {
                Action(stream, http1::Action::Response { head, end })
            }
            http2::Action::Data { stream, bytes, end } => {
                Action(stream, http1::Action::Data { bytes, end })
            }
            http2::Action::Trailers(stream, fields) => {
                Action(stream, http1::Action::Trailers(fields))
            }
            http2::Action::Taken(stream, count) => Action(stream, http1::Action::Taken(count)),
            http2::Action::Finished(stream) => Action(stream, http1::Action::Idle),
            http2::Action::Failed { stream, reason, started } => {
                Action(stream, http1::Action::Failed { reason, started })
            }
            http2::Action::Finish => Action(0, http1::Action::Finish),
            http2::Action::Closed(reason) => Action(0, http1::Action::Closed(reason)),
        })
    }

    fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Http1(http) => http.deadline(),
            Self::Http2(http) => http.deadline(),
        }
    }
}

impl Protocol for Client {
    fn outbox(&self) -> &Outbox {
        match self {
            Self::Http1(http) => http.outbox(),
            Self::Http2(http) => http.outbox(),
        }
    }

    fn read_capacity(&self) -> usize {
        match self {
            Self::Http1(http) => http.read_capacity(),
            Self::Http2(http) => http.read_capacity(),
        }
    }

    fn finishes(action: &Action) -> bool {
        action.1 == http1::Action::Finish
    }

    fn closes(action: &Action) -> bool {
        matches!(action.1, http1::Action::Closed(_))
    }

    fn is_cut(&self) -> bool {
        match self {
            Self::Http1(http) => Protocol::is_cut(&**http),
            Self::Http2(http) => Protocol::is_cut(&**http),
        }
    }
}
