//! The demo's HTTP service: a small web server built on the state machines of `pico-core`.

use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::Limits;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Action, App, Held, Input, Io};
use pico_core::http1::server as http1;
use pico_core::id::ConnId;
use std::sync::Arc;

/// A web server with a home page, an echo route, a stream of two server-sent events, and a protocol
/// upgrade. Any message in its mailbox stops it.
#[derive(Default)]
pub(in crate::commands) struct Service {
    io: Io<Self>,
    limits: Arc<Limits>,
}

/// The response in progress on a connection.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::commands) enum ResponseState {
    None,
    /// The connection is echoing the data that it receives.
    Echo,
    /// The connection has sent the first event and is waiting for a request to `/release`.
    Events,
}

impl Service {
    fn serve(&mut self, id: ConnId, request: &http1::Request) {
        let head = &request.head;
        match (head.method.clone(), head.target()) {
            (Method::GET | Method::HEAD, b"/") => {
                // Each agent sets the `Host` header to its own name, which identifies it in the
                // response.
                let host = String::from_utf8_lossy(head.fields.get("host").unwrap_or_default());
                let text = format!("hello via {host}\n");
                self.respond(id, 200, &text);
            }
            (Method::GET, b"/forwarded") => {
                let values = ["x-forwarded-for", "x-forwarded-proto"]
                    .map(|name| String::from_utf8_lossy(head.fields.get(name).unwrap_or_default()));
                self.respond(id, 200, &values.join("\n"));
            }
            (Method::POST, b"/echo") => {
                let length = head.fields.get("content-length").map(String::from_utf8_lossy);
                let lines: Vec<_> = length.iter().map(|text| ("content-length", &**text)).collect();
                self.echo(id, StatusCode::OK, &lines, request.end);
            }
            (Method::GET, b"/events") => {
                self.start_response(
                    id,
                    StatusCode::OK,
                    &[("content-type", "text/event-stream")],
                    false,
                );
                self.send_data(id, "data: first\n\n", false);
                self.set_response_state(id, ResponseState::Events);
            }
            (Method::POST, b"/release") => {
                self.send_second_event();
                self.respond(id, 200, "released\n");
            }
            (Method::GET, b"/upgrade") if request.upgrade => {
                self.echo(id, StatusCode::SWITCHING_PROTOCOLS, &[("upgrade", "echo")], false);
            }
            _ => self.respond(id, 404, "no such page\n"),
        }
    }

    fn echo(&mut self, id: ConnId, status: StatusCode, lines: &[(&str, &str)], end: bool) {
        self.start_response(id, status, lines, end);
        self.set_response_state(id, ResponseState::Echo);
        self.io.say(id, http1::Input::Credit(self.limits.window_bytes));
    }

    /// Sends the second event on every waiting event stream.
    fn send_second_event(&mut self) {
        let waits =
            |(id, held): (ConnId, &Held<Self>)| (held.own == ResponseState::Events).then_some(id);
        let waiting: Vec<ConnId> = self.io.conns.iter().filter_map(waits).collect();
        for id in waiting {
            self.set_response_state(id, ResponseState::None);
            self.send_data(id, "data: second\n\n", true);
            self.run(id);
        }
    }

    fn respond(&mut self, id: ConnId, status: u16, text: &str) {
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let length = text.len().to_string();
        let lines = [("content-type", "text/plain"), ("content-length", &*length)];
        self.start_response(id, status, &lines, false);
        self.send_data(id, text, true);
    }

    fn start_response(
        &mut self,
        id: ConnId,
        status: StatusCode,
        lines: &[(&str, &str)],
        end: bool,
    ) {
        let mut fields = Fields::new();
        for (name, value) in lines {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        let phrase = status.canonical_reason().unwrap_or_default();
        let head = ResponseHead::new(status, phrase.as_bytes(), fields);
        self.io.say(id, http1::Input::Respond { head, end });
    }

    fn send_data(&mut self, id: ConnId, text: &str, end: bool) {
        self.io.say(id, http1::Input::Data { bytes: BytesMut::from(text), end });
    }

    fn set_response_state(&mut self, id: ConnId, task: ResponseState) {
        if let Some(conn) = self.io.conns.get_mut(id) {
            **conn = task;
        }
    }
}

impl App for Service {
    type Machine = http1::Machine;
    type Own = ResponseState;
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
            let http = http1::Machine::new(self.io.clock.now(), Arc::clone(&self.limits));
            self.io.accept(conn, http, ResponseState::None);
        } else if let Input::Letter(()) = input {
            self.io.actions.push_back(Action::Done);
        }
    }

    fn act(&mut self, id: ConnId, action: http1::Action) {
        let task = self.io.conns.get(id).map_or(ResponseState::None, |task| **task);
        match action {
            http1::Action::Request(request) => self.serve(id, &request),
            http1::Action::Malformed(reason) => {
                self.respond(id, reason.codes().status, "malformed\n");
            }
            http1::Action::Data { bytes, end } if task == ResponseState::Echo => {
                self.io.say(id, http1::Input::Data { bytes, end });
            }
            // Discard request bodies that are not echoed, and return their flow-control credit.
            http1::Action::Data { bytes, .. } => {
                self.io.say(id, http1::Input::Credit(bytes.len()));
            }
            http1::Action::Trailers(fields) if task == ResponseState::Echo => {
                self.io.say(id, http1::Input::Trailers(fields));
            }
            http1::Action::Taken(count) => self.io.say(id, http1::Input::Credit(count)),
            http1::Action::Finished => self.set_response_state(id, ResponseState::None),
            http1::Action::Trailers(_)
            | http1::Action::Canceled(_)
            | http1::Action::Finish
            | http1::Action::Closed(_) => {}
        }
    }
}
