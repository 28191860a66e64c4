//! Request bodies on every route and in both HTTP versions: failover, and bodies that outlive their
//! response.

use crate::node::kit::stream_events::{GET, body, fields};
use crate::node::kit::{Agent, Cluster, Uploader, data};
use http::StatusCode;
use pico_core::Reason;
use pico_core::head::ResponseHead;
use pico_core::id::StreamId;
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Route {
    SameWorker,
    OtherWorker,
    Link,
    Shortcut,
}

/// An upload that has reached an agent.
struct Upload {
    c: Cluster,
    client: Uploader,
    agent: usize,
    stream: StreamId,
}

impl Upload {
    fn begin(route: Route, http2: bool, length: usize) -> Self {
        let mut c = Cluster::with(&[2, 2, 1], |config| config.shortcut_requests = 3);
        let agent = match route {
            Route::SameWorker => c.agent(0, 0, "a"),
            Route::OtherWorker => c.agent(0, 1, "a"),
            Route::Link => c.agent(1, 1, "a"),
            Route::Shortcut => {
                c.agent(1, 1, "a");
                let field = "0000000000000001 0000000000000002";
                let shortcut = Agent::shortcut(&mut c.nodes[0], 1, field);
                c.agents.push((0, shortcut));
                1
            }
        };
        let client = Uploader::begin(&mut c, http2, length);
        let (stream, head) = c.called(agent);
        assert!(head.fields.get("x-pico-duplex").is_some(), "{head:?}");
        Self { c, client, agent, stream }
    }

    /// Begins an upload on each route, in each HTTP version.
    fn each(length: usize, test: impl Fn(Self)) {
        for route in [Route::SameWorker, Route::OtherWorker, Route::Link, Route::Shortcut] {
            for http2 in [false, true] {
                println!("{route:?}, HTTP/2: {http2}");
                test(Self::begin(route, http2, length));
            }
        }
    }

    fn say(&mut self, event: StreamEvent) {
        self.c.say(self.agent, self.stream, event);
        self.client.pump(&mut self.c);
    }

    /// Sends a complete 200 response with the body `text`.
    fn answer(&mut self, text: &str) {
        let length = [("Content-Length", &*text.len().to_string())];
        self.c.respond(self.agent, self.stream, &length, text.is_empty());
        if !text.is_empty() {
            self.say(data(text.as_bytes(), true));
        }
        self.client.pump(&mut self.c);
        let Uploader { status, body, is_answered, .. } = &self.client;
        assert_eq!((*status, &body[..], *is_answered), (200, text.as_bytes(), true));
    }

    /// Reads the request body to its end, as a service does.
    fn read_body(&mut self) -> Vec<u8> {
        let mut all = Vec::new();
        loop {
            let events = self.c.heard(self.agent, self.stream);
            let more = body(&events);
            all.extend_from_slice(&more);
            if matches!(events.last(), Some(StreamEvent::Data { end: true, .. })) {
                return all;
            }
            assert!(!more.is_empty(), "the body stops after {} bytes: {events:?}", all.len());
            self.say(StreamEvent::Credit(more.len()));
        }
    }
}

fn pattern(length: usize) -> Vec<u8> {
    (0..251).cycle().take(length).collect()
}

fn reset(reason: Reason, started: bool) -> StreamEvent {
    StreamEvent::Reset(Reset { reason, started })
}

#[test]
fn a_body_of_any_size_fails_over_until_a_service_reads_it() {
    for (length, reason) in [(65_537, Reason::Paused), (200_000, Reason::ServiceUnreachable)] {
        let sent = pattern(length);
        Upload::each(length, |mut up| {
            up.client.send(&mut up.c, &sent, true);
            let other = up.c.agent(2, 0, "a");
            up.say(reset(reason, false));
            // A paused agent's shortcut says nothing about its regular tunnel, which may be next.
            if up.agent == 1 && !up.c.idle(0) {
                (up.agent, up.stream) = (0, up.c.called(0).0);
                up.say(reset(reason, false));
            }
            assert_eq!(up.client.status, 0);
            (up.agent, up.stream) = (other, up.c.called(other).0);
            assert!(up.read_body() == sent);
            up.answer("ok");
            up.c.rest();
        });
    }
}

#[test]
fn client_disconnect_releases_a_relayed_upload_on_both_nodes() {
    let mut up = Upload::begin(Route::Link, false, 2);
    up.client.send(&mut up.c, b"hi", true);
    assert_eq!(up.read_body(), b"hi");
    up.c.nodes[0].lose(up.client.at);
    up.c.settle();
    up.c.rest();
}

#[test]
fn request_body_can_be_sent_after_the_complete_response() {
    let sent = pattern(150_000);
    for text in ["", "ok"] {
        Upload::each(sent.len(), |mut up| {
            up.answer(text);
            up.c.pass(Duration::from_secs(5));
            up.client.send(&mut up.c, &sent, true);
            assert!(up.read_body() == sent);
            up.c.rest();
            assert!(!up.c.nodes[0].finished.contains(&up.client.at), "the connection is reusable");
        });
    }
}

#[test]
fn error_of_an_agent_that_captures_the_body_is_logged_with_its_reason() {
    for route in [Route::SameWorker, Route::Link] {
        let mut up = Upload::begin(route, false, 2);
        let error = ("x-pico-error", "service_unreachable");
        let list = fields(&[error, ("x-pico-duplex", "1"), ("content-length", "2")]);
        let head = ResponseHead::new(StatusCode::BAD_GATEWAY, b"", list);
        up.say(StreamEvent::Response { head, end: false });
        up.say(data(b"{}", true));
        assert_eq!((up.client.status, up.client.is_answered), (502, true));
        up.c.receive((0, up.client.at), b"hi");
        assert_eq!(up.read_body(), b"hi");
        let is_logged = |event: &LogEvent| {
            matches!(event, LogEvent::Request(request)
                if request.reason == Some(Reason::ServiceUnreachable))
        };
        assert!(up.c.nodes[0].log_events.iter().any(is_logged));
    }
}

#[test]
fn an_http_1_connection_carries_the_next_request_after_a_late_body() {
    let mut up = Upload::begin(Route::SameWorker, false, 2);
    up.answer("ok");
    up.c.receive((0, up.client.at), format!("hi{GET}").as_bytes());
    assert_eq!(up.read_body(), b"hi");
    assert_eq!(up.c.called(up.agent).1.method, "GET");
}

#[test]
fn a_body_reaches_a_slow_service_after_its_http_2_client_has_finished_and_left() {
    // The client can send two windows, of which the agent has credit for one.
    let sent = pattern(120_000);
    for (route, is_read) in [(Route::SameWorker, true), (Route::Link, true), (Route::Link, false)] {
        for is_answered_first in [false, true] {
            let mut up = Upload::begin(route, true, sent.len());
            if is_answered_first {
                up.answer("ok");
            }
            up.client.send(&mut up.c, &sent, true);
            if !is_answered_first {
                up.answer("ok");
            }
            up.c.nodes[0].lose(up.client.at);
            if is_read {
                assert!(up.read_body() == sent);
            } else {
                up.say(reset(Reason::Closed, true));
            }
            up.c.rest();
        }
    }
}

#[test]
fn the_rest_of_a_body_is_discarded_when_the_agent_declines_it() {
    Upload::each(1 << 20, |mut up| {
        up.answer("ok");
        up.say(reset(Reason::Closed, true));
        up.c.rest();
        up.client.send(&mut up.c, &pattern(100_000), false);
        assert_eq!(body(&up.c.heard(up.agent, up.stream)), b"");
        assert!(up.c.nodes[0].has_capacity(up.client.at), "the client is not blocked");
    });
}

#[test]
fn client_disconnect_during_the_request_body_cancels_the_call() {
    for is_reset in [false, true] {
        Upload::each(9, |mut up| {
            up.answer("ok");
            up.client.send(&mut up.c, b"hi", false);
            if is_reset {
                up.c.nodes[0].lose(up.client.at);
            } else {
                up.c.nodes[0].eof(up.client.at);
            }
            let events = up.c.heard(up.agent, up.stream);
            assert_eq!(events.last(), Some(&reset(Reason::Canceled, true)));
            up.c.rest();
        });
    }
}

#[test]
fn client_connection_is_closed_when_the_link_breaks_after_an_early_response() {
    let mut up = Upload::begin(Route::Link, false, 9);
    up.answer("ok");
    up.c.cut(0);
    assert!(up.c.nodes[0].closed.contains(&up.client.at));
    up.c.rest();
}
