//! The agent's request log.

use crate::agent::kit::{Node, Rig, SERVICE, answered, data, settings};
use pico_core::id::{ConnId, StreamId};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::time::Duration;

/// Creates an agent that logs requests and has higher header limits than its node, and sends a POST
/// through it to the service.
fn logged_post() -> (Rig, Node, ConnId, StreamId) {
    let mut settings = settings(&["a"]);
    settings.log_requests = true;
    let mut limits = Limits::default();
    limits.head_bytes *= 2;
    limits.head_fields *= 2;
    let mut rig = Rig::limited(settings, 7, limits);
    let mut node = rig.online();
    let call = node.call(&mut rig, "POST", &[], false);
    node.say(&mut rig, call, data(b"abc", true));
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    (rig, node, local, call)
}

#[test]
fn an_abandoned_call_is_logged_as_canceled() {
    let (mut rig, mut node, _, call) = logged_post();
    node.say(&mut rig, call, StreamEvent::Reset(Reset { reason: Reason::Closed, started: true }));
    let log_events = rig.take_log_events();
    let [LogEvent::Request(request)] = &log_events[..] else { panic!("{log_events:?}") };
    assert_eq!((request.bytes_in, request.reason), (3, Some(Reason::Canceled)));
}

#[test]
fn response_over_the_nodes_header_limits_is_logged_as_failed_with_the_cause() {
    let long = format!("A: {}\r\n", "a".repeat(70_000));
    for fields in [long, "A: a\r\n".repeat(1100)] {
        for answer in [
            format!("204 No Content\r\n{fields}\r\n"),
            format!("200 OK\r\n{fields}Content-Length: 2\r\n\r\nok"),
            format!("200 OK\r\n{fields}Content-Length: 9\r\n\r\nok"),
            format!("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n{fields}\r\n"),
            format!("103 Early Hints\r\n{fields}\r\nHTTP/1.1 204 No Content\r\n\r\n"),
        ] {
            let (mut rig, mut node, local, call) = logged_post();
            rig.receive(local, format!("HTTP/1.1 {answer}").as_bytes());
            node.pump(&mut rig);
            assert_eq!(node.heard(call).last().unwrap(), "BadResponse true");
            let log_events = rig.take_log_events();
            let [LogEvent::BadResponse { defect, .. }, LogEvent::Request(request)] =
                &log_events[..]
            else {
                panic!("{answer:.20}: {log_events:?}")
            };
            assert!(defect.to_string().contains("proxy.limit.head"), "{defect}");
            let status = if answer.contains("chunked") { 200 } else { 0 };
            assert_eq!((request.status, request.reason), (status, Some(Reason::BadResponse)));
        }
    }
}

#[test]
fn finished_call_is_logged_when_request_logging_is_enabled() {
    let (mut rig, mut node, local, call) = logged_post();
    rig.wait(Duration::from_millis(8));
    answered(&mut rig, &mut node, local, call);
    let log_events = rig.take_log_events();
    let [LogEvent::Request(request)] = &log_events[..] else { panic!("{log_events:?}") };
    assert_eq!((&request.method[..], &request.path[..], request.status), ("POST", "/path", 200));
    assert_eq!((request.bytes_in, request.bytes_out, request.reason), (3, 2, None));
    assert_eq!(request.took, Duration::from_millis(8));
}

#[test]
fn full_tunnel_is_logged_with_the_agents_limit() {
    let mut rig = Rig::limited(settings(&["a"]), 7, Limits { streams: 2, ..Limits::default() });
    let mut node = rig.online();
    for expected in [None, Some("connect.limit.streams")] {
        node.call(&mut rig, "GET", &[], true);
        let events = rig.take_log_events();
        let key = events.into_iter().find_map(|event| {
            if let LogEvent::LimitReached { limit, .. } = event { Some(limit.key()) } else { None }
        });
        assert_eq!(key, expected);
    }
}
