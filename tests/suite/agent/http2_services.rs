//! HTTP/2 connections to services: calls share a connection, and the failure of one call does not
//! affect the others.

use crate::agent::kit::{Node, Rig, SERVICE, answered, settings, up};
use bytes::BytesMut;
use http::{Method, StatusCode};
use pico_core::agent::Protocol;
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Input, Transport};
use pico_core::http1::Cause;
use pico_core::http2::{StreamId, server};
use pico_core::id::{self, ConnId};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Machine as _, Reason, Seed};
use std::sync::Arc;
use std::time::Duration;

/// An HTTP/2 service that responds only when the test calls `answer`.
struct Service {
    conn: ConnId,
    http: server::Machine,
    /// The requests that the service has not answered yet, oldest first.
    asked: Vec<StreamId>,
    given_up: usize,
}

impl Service {
    /// Accepts the agent's pending dial, with a limit of `streams` concurrent requests.
    fn accept(rig: &mut Rig, streams: usize) -> Self {
        let conn = rig.dialed(SERVICE);
        rig.connect(conn);
        Self::greet(rig, conn, streams)
    }

    /// Starts serving HTTP/2 on a connection that is already established.
    fn greet(rig: &mut Rig, conn: ConnId, streams: usize) -> Self {
        let limits = Arc::new(Limits { streams, ..Limits::default() });
        let http = server::Machine::new(rig.now, limits, Seed::from_u64(1));
        let mut new = Self { conn, http, asked: Vec::new(), given_up: 0 };
        new.pump(rig);
        new
    }

    /// Transfers bytes in both directions until neither side has more to send.
    fn pump(&mut self, rig: &mut Rig) {
        loop {
            let heard = rig.out.remove(&self.conn).filter(|bytes| !bytes.is_empty());
            let moved = heard.is_some();
            if let Some(bytes) = heard {
                let bytes = BytesMut::from(&bytes[..]);
                self.http.handle(rig.now, server::Input::Received(bytes));
            }
            while let Some(action) = self.http.poll() {
                if let server::Action::Request(stream, request) = action {
                    assert_eq!(request.head.method, Method::POST);
                    self.asked.push(stream);
                } else if let server::Action::Canceled(stream, _) = action {
                    self.http.handle(rig.now, server::Input::Abort(stream));
                    self.given_up += 1;
                }
            }
            let mut bytes = Vec::new();
            self.http.outbox().pieces().for_each(|piece| bytes.extend_from_slice(piece));
            if !bytes.is_empty() {
                self.http.handle(rig.now, server::Input::Sent(bytes.len()));
                rig.receive(self.conn, &bytes);
            } else if !moved {
                return;
            }
        }
    }

    /// Responds to the oldest unanswered request.
    fn answer(&mut self, rig: &mut Rig) {
        let stream = self.asked.remove(0);
        let head = ResponseHead::new(StatusCode::OK, b"OK", Fields::new());
        self.http.handle(rig.now, server::Input::Respond { stream, head, end: true });
        self.pump(rig);
    }
}

fn call(rig: &mut Rig, node: &mut Node) -> id::StreamId {
    node.call(rig, "POST", &[("Content-Type", "application/grpc+proto")], true)
}

fn each_hears(node: &mut Node, calls: &[id::StreamId], event: &str) {
    for call in calls {
        assert_eq!(node.heard(*call), [event]);
    }
}

#[test]
fn grpc_calls_share_http2_connections_and_other_calls_use_http1() {
    let (mut rig, mut node) = up();
    let calls: Vec<_> = (0..3).map(|_| call(&mut rig, &mut node)).collect();
    // The agent opens one connection at a time, however many calls are waiting.
    let mut first = Service::accept(&mut rig, 2);
    assert_eq!(first.asked.len(), 2, "the service refused one call");
    let mut second = Service::accept(&mut rig, 2);
    assert_eq!(second.asked.len(), 1, "the refused call moves to a new connection");
    first.answer(&mut rig);
    first.answer(&mut rig);
    second.answer(&mut rig);
    node.pump(&mut rig);
    each_hears(&mut node, &calls, "200.");
    let more = call(&mut rig, &mut node);
    first.pump(&mut rig);
    first.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!(node.heard(more), ["200."]);
    let other = node.call(&mut rig, "GET", &[("Content-Type", "application/grpc-web")], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(rig.text(local).starts_with("GET /path?query HTTP/1.1\r\n"));
    answered(&mut rig, &mut node, local, other);
}

#[test]
fn calls_refused_over_the_stream_limit_are_retried_repeatedly() {
    let (mut rig, mut node) = up();
    let calls: Vec<_> = (0..5).map(|_| call(&mut rig, &mut node)).collect();
    let services: Vec<_> = calls.iter().map(|_| Service::accept(&mut rig, 1)).collect();
    for mut service in services {
        service.answer(&mut rig);
    }
    node.pump(&mut rig);
    each_hears(&mut node, &calls, "200.");
}

#[test]
fn refused_stream_below_the_stream_limit_is_retried_once() {
    let (mut rig, mut node) = up();
    let refused = call(&mut rig, &mut node);
    let service = Service::accept(&mut rig, 100);
    for stream in [1, 3] {
        assert_eq!(node.heard(refused), [""; 0]);
        // RST_STREAM with REFUSED_STREAM.
        rig.receive(service.conn, &[0, 0, 4, 3, 0, 0, 0, 0, stream, 0, 0, 0, 7]);
        node.pump(&mut rig);
    }
    assert_eq!(node.heard(refused), ["BadResponse false"]);
}

#[test]
fn canceled_call_does_not_affect_others_on_a_shared_connection() {
    let (mut rig, mut node) = up();
    let calls: Vec<_> = (0..4).map(|_| call(&mut rig, &mut node)).collect();
    let cancel = || StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
    // The first call triggered the dial, and the second is waiting for the same connection.
    let dialed = rig.dialed(SERVICE);
    node.say(&mut rig, calls[0], cancel());
    node.say(&mut rig, calls[1], cancel());
    assert!(rig.closed.contains(&dialed));
    let mut service = Service::accept(&mut rig, 100);
    assert_eq!(service.asked.len(), 2);
    node.say(&mut rig, calls[2], cancel());
    service.pump(&mut rig);
    assert_eq!(service.given_up, 1);
    service.asked.remove(0);
    service.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!(node.heard(calls[3]), ["200."]);
}

#[test]
fn failed_dial_fails_all_waiting_calls_and_connection_loss_retries_unsent_calls() {
    let (mut rig, mut node) = up();
    let calls: Vec<_> = (0..3).map(|_| call(&mut rig, &mut node)).collect();
    let dialed = rig.dialed(SERVICE);
    rig.refuse(dialed);
    node.pump(&mut rig);
    each_hears(&mut node, &calls, "ServiceUnreachable false");
    assert!(rig.dials.is_empty(), "the other calls do not dial again");
    // The service is back. Its connection then breaks with two calls in flight, of which the
    // service has received only one.
    let seen = call(&mut rig, &mut node);
    let service = Service::accept(&mut rig, 100);
    rig.stuck.push(service.conn);
    let unseen = call(&mut rig, &mut node);
    rig.lose(service.conn);
    node.pump(&mut rig);
    assert_eq!(node.heard(seen), ["BadResponse true"]);
    let mut service = Service::accept(&mut rig, 100);
    service.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!(node.heard(unseen), ["200."]);
}

/// Advances time until the agent considers its service unresponsive, and keeps the tunnel alive.
fn fall_silent(rig: &mut Rig, node: &mut Node) {
    rig.wait(Limits::default().silence_timeout * 2);
    node.pump(rig);
}

#[test]
fn unresponsive_http2_connection_gets_no_new_calls() {
    let (mut rig, mut node) = up();
    let one = call(&mut rig, &mut node);
    let mut old = Service::accept(&mut rig, 100);
    old.answer(&mut rig);
    let lost = call(&mut rig, &mut node);
    fall_silent(&mut rig, &mut node);
    let two = call(&mut rig, &mut node);
    let mut new = Service::accept(&mut rig, 100);
    let three = call(&mut rig, &mut node);
    new.pump(&mut rig);
    assert_eq!(new.asked.len(), 2);
    new.answer(&mut rig);
    new.answer(&mut rig);
    node.pump(&mut rig);
    each_hears(&mut node, &[one, two, three], "200.");
    assert_eq!(node.heard(lost), [""; 0], "the call may still get a response");
    // The operating system finally reports the old connection as broken.
    rig.lose(old.conn);
    node.pump(&mut rig);
    assert_eq!(node.heard(lost), ["BadResponse true"]);
}

#[test]
fn calls_survive_a_temporarily_unresponsive_http2_service() {
    let (mut rig, mut node) = up();
    let one = call(&mut rig, &mut node);
    let mut busy = Service::accept(&mut rig, 100);
    let two = call(&mut rig, &mut node);
    fall_silent(&mut rig, &mut node);
    // The service's kernel accepts connections, but the service does not read them. The agent tries
    // one new connection at a time.
    let three = call(&mut rig, &mut node);
    let first = rig.dialed(SERVICE);
    rig.connect(first);
    let four = call(&mut rig, &mut node);
    assert!(rig.dials.is_empty());
    rig.wait(Limits::default().head_timeout);
    node.pump(&mut rig);
    rig.wait(Limits::default().linger_timeout);
    assert!(rig.closed.contains(&first));
    let second = rig.dialed(SERVICE);
    rig.connect(second);
    assert!(rig.dials.is_empty());
    // The service recovers, and answers all calls on the original connection.
    busy.pump(&mut rig);
    assert_eq!(busy.asked.len(), 4);
    (0..4).for_each(|_| busy.answer(&mut rig));
    node.pump(&mut rig);
    each_hears(&mut node, &[one, two, three, four], "200.");
    let five = call(&mut rig, &mut node);
    let late = Service::greet(&mut rig, second, 100);
    busy.pump(&mut rig);
    busy.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!((node.heard(five), late.asked.len()), (vec!["200.".into()], 0));
    // Second scenario: the service refuses the new connection, but has resumed work on the old one.
    let (mut rig, mut node) = up();
    let one = call(&mut rig, &mut node);
    let mut busy = Service::accept(&mut rig, 100);
    let two = call(&mut rig, &mut node);
    fall_silent(&mut rig, &mut node);
    let three = call(&mut rig, &mut node);
    let dialed = rig.dialed(SERVICE);
    busy.pump(&mut rig);
    rig.refuse(dialed);
    busy.pump(&mut rig);
    (0..3).for_each(|_| busy.answer(&mut rig));
    node.pump(&mut rig);
    each_hears(&mut node, &[one, two, three], "200.");
}

#[test]
fn grpc_streams_fail_when_their_service_freezes() {
    for is_draining in [false, true] {
        let (mut rig, mut node) = up();
        let grpc = [("Content-Type", "application/grpc")];
        let [feed, open, unary] =
            [true, false, true].map(|end| node.call(&mut rig, "POST", &grpc, end));
        let mut service = Service::accept(&mut rig, 100);
        let head = ResponseHead::new(StatusCode::OK, b"OK", Fields::new());
        service.http.handle(rig.now, server::Input::Respond { stream: 1, head, end: false });
        if is_draining {
            service.http.handle(rig.now, server::Input::Drain);
        }
        // A service that acknowledges the probes keeps its streams, although it sends no message.
        for _ in 0..10 {
            service.pump(&mut rig);
            rig.pass([&mut node], 15);
        }
        service.pump(&mut rig);
        rig.pass([&mut node], 29);
        assert_eq!(node.heard(feed), ["200"]);
        rig.pass([&mut node], 1);
        each_hears(&mut node, &[feed, open], "ServiceUnreachable true");
        assert_eq!(node.heard(unary), [""; 0], "this call may be what keeps the service busy");
    }
}

#[test]
fn connection_bound_authentication_uses_http1_instead_of_shared_http2() {
    let protocol = Protocol::Http2(Transport::Plain);
    let mut options = settings(&["a"]);
    options.listeners[0].protocol = Some(protocol);
    let mut rig = Rig::new(options);
    let mut node = rig.online();
    node.call(&mut rig, "GET", &[("X-Pico-Connection", "1f")], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(rig.text(local).starts_with("GET /path?query HTTP/1.1\r\n"));
    node.call(&mut rig, "GET", &[("Authorization", "Basic YTpi")], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(rig.text(local).starts_with("PRI * HTTP/2.0\r\n"));
}

#[test]
fn service_without_http2_support_is_reported() {
    let (mut rig, mut node) = up();
    let asked = call(&mut rig, &mut node);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.receive(local, b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
    node.pump(&mut rig);
    assert_eq!(node.heard(asked), ["BadResponse true"]);
    let named = |event: &LogEvent| {
        matches!(event, LogEvent::BadResponse { defect, .. }
            if defect.cause == Cause::NoHttp2)
    };
    assert!(rig.take_log_events().iter().any(named));
}

#[test]
fn idle_http2_connection_is_reused_until_goaway_or_the_idle_timeout() {
    let (mut rig, mut node) = up();
    let one = call(&mut rig, &mut node);
    let mut service = Service::accept(&mut rig, 100);
    service.answer(&mut rig);
    rig.wait(Duration::from_secs(5));
    node.pump(&mut rig);
    let two = call(&mut rig, &mut node);
    service.pump(&mut rig);
    service.http.handle(rig.now, server::Input::Drain);
    service.pump(&mut rig);
    let three = call(&mut rig, &mut node);
    let mut next = Service::accept(&mut rig, 100);
    service.answer(&mut rig);
    next.answer(&mut rig);
    node.pump(&mut rig);
    each_hears(&mut node, &[one, two, three], "200.");
    assert!(rig.finished.contains(&service.conn));
    rig.input(Input::Eof { conn: service.conn });
    assert!(rig.closed.contains(&service.conn));
    rig.wait(Limits::default().idle_timeout);
    assert!(rig.closed.contains(&next.conn));
}

#[test]
fn calls_fail_after_two_replacement_connections_close_before_the_preface() {
    let (mut rig, mut node) = up();
    call(&mut rig, &mut node);
    let _gone = Service::accept(&mut rig, 100);
    let one = call(&mut rig, &mut node);
    fall_silent(&mut rig, &mut node);
    let calls: Vec<_> = (0..2).map(|_| call(&mut rig, &mut node)).collect();
    for _ in 0..2 {
        let conn = rig.dialed(SERVICE);
        rig.connect(conn);
        rig.lose(conn);
        node.pump(&mut rig);
    }
    each_hears(&mut node, &calls, "ServiceUnreachable false");
    assert!(rig.dials.is_empty());
    assert_eq!(node.heard(one), [""; 0]);
    // A later call makes its own connection attempt.
    let later = call(&mut rig, &mut node);
    let mut back = Service::accept(&mut rig, 100);
    back.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!(node.heard(later), ["200."]);
}

#[test]
fn connection_awaiting_its_preface_survives_cancellation_of_the_call_that_dialed_it() {
    let (mut rig, mut node) = up();
    call(&mut rig, &mut node);
    let _gone = Service::accept(&mut rig, 100);
    call(&mut rig, &mut node);
    fall_silent(&mut rig, &mut node);
    let [first, second] = [(); 2].map(|()| call(&mut rig, &mut node));
    let conn = rig.dialed(SERVICE);
    rig.connect(conn);
    node.say(
        &mut rig,
        first,
        StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }),
    );
    assert!(!rig.closed.contains(&conn));
    let mut new = Service::greet(&mut rig, conn, 100);
    new.answer(&mut rig);
    node.pump(&mut rig);
    assert_eq!(node.heard(second), ["200."]);
}

#[test]
fn http2_connection_to_an_address_removed_from_dns_gets_no_new_calls() {
    for busy in [true, false] {
        let mut options = settings(&["a"]);
        options.listeners[0].service.host = "service.test".into();
        let mut rig = Rig::new(options);
        let mut node = rig.online();
        let first = call(&mut rig, &mut node);
        crate::agent::dns::resolve(&mut rig, SERVICE, &[1]);
        let mut old = Service::accept(&mut rig, 10);
        if !busy {
            old.answer(&mut rig);
        }
        for _ in 0..30 {
            rig.pass([&mut node], 1);
            old.pump(&mut rig);
        }
        crate::agent::dns::resolve(&mut rig, SERVICE, &[2]);
        call(&mut rig, &mut node);
        assert_eq!(rig.dials[0].1.ip().to_string(), "10.0.0.2");
        if busy {
            old.answer(&mut rig);
        }
        node.pump(&mut rig);
        assert_eq!(node.heard(first), ["200."]);
        assert!(rig.finished.contains(&old.conn) || rig.closed.contains(&old.conn));
    }
}
