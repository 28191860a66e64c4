//! The demo's gRPC service. Like other gRPC servers, it supports only HTTP/2.

use http::StatusCode;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Action, App, Input, Io};
use pico_core::http2::{StreamId, server as http2};
use pico_core::id::ConnId;
use pico_core::{Limits, Seed};
use std::sync::Arc;

/// A gRPC service that echoes every message, for any method. Any message in its mailbox stops it.
#[derive(Default)]
pub(super) struct GrpcEchoService {
    io: Io<Self>,
    limits: Arc<Limits>,
}

impl GrpcEchoService {
    fn start_response(&mut self, id: ConnId, stream: StreamId) {
        let mut fields = Fields::new();
        fields.push(b"content-type", b"application/grpc");
        let head = ResponseHead::new(StatusCode::OK, b"", fields);
        self.io.say(id, http2::Input::Respond { stream, head, end: false });
        self.io.say(id, http2::Input::Credit(stream, self.limits.window_bytes));
    }

    fn finish_response(&mut self, id: ConnId, stream: StreamId) {
        let mut fields = Fields::new();
        fields.push(b"grpc-status", b"0");
        self.io.say(id, http2::Input::Trailers(stream, fields));
    }
}

impl App for GrpcEchoService {
    type Machine = http2::Machine;
    type Own = ();
    type Key = ();
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Accepted { conn, .. } = input {
            let now = self.io.clock.now();
            let limits = Arc::clone(&self.limits);
            // A fixed seed is sufficient: this service needs no randomness for its calls.
            let http = http2::Machine::new(now, limits, Seed::new([0; 32]));
            self.io.accept(conn, http, ());
        } else if let Input::Letter(()) = input {
            self.io.actions.push_back(Action::Done);
        }
    }

    fn act(&mut self, id: ConnId, action: http2::Action) {
        match action {
            http2::Action::Request(stream, request) => {
                self.start_response(id, stream);
                if request.end {
                    self.finish_response(id, stream);
                }
            }
            http2::Action::Data { stream, bytes, end } => {
                self.io.say(id, http2::Input::Data { stream, bytes, end: false });
                if end {
                    self.finish_response(id, stream);
                }
            }
            http2::Action::Trailers(stream, _) => self.finish_response(id, stream),
            http2::Action::Taken(stream, count) => {
                self.io.say(id, http2::Input::Credit(stream, count));
            }
            http2::Action::Malformed(stream, _) | http2::Action::Canceled(stream, _) => {
                self.io.say(id, http2::Input::Abort(stream));
            }
            http2::Action::Finished(_) | http2::Action::Finish | http2::Action::Closed(_) => {}
        }
    }
}
