//! How an agent handles an unreachable service or a broken connection: when it retries, when it
//! tries other addresses, and when it may do neither.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{OK, Rig, SERVICE, answered, data, pooled, settings, up};
use pico_core::host::{Fault, Input};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::time::Duration;

#[test]
fn unreachable_service_resets_calls_and_is_logged_once_per_outage() {
    let (mut rig, mut node) = up();
    for _ in 0..2 {
        let call = node.call(&mut rig, "POST", &[], false);
        node.say(&mut rig, call, data(b"body", true));
        let local = rig.dialed(SERVICE);
        rig.refuse(local);
        node.pump(&mut rig);
        assert_eq!(node.heard(call), ["ServiceUnreachable false"]);
    }
    let event = |endpoint: &str| LogEvent::ServiceUnreachable {
        endpoint: endpoint.into(),
        service: "127.0.0.1:3000".into(),
        fault: Fault::Refused,
    };
    assert_eq!(rig.take_log_events(), [event("a")]);
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, call);
    rig.input(Input::Eof { conn: local });
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.pass([&mut node], 5);
    assert!(rig.closed.contains(&local), "the dial times out");
    assert_eq!(node.heard(call), ["ServiceUnreachable false"]);
    let outages = rig.take_events(|event| matches!(event, LogEvent::ServiceUnreachable { .. }));
    assert_eq!(outages.len(), 1, "the second outage is logged");
}

#[test]
fn service_that_stops_reading_is_reported_as_a_timeout() {
    let write_timeout = Duration::from_secs(1);
    let mut rig = Rig::limited(settings(&["a"]), 1, Limits { write_timeout, ..Limits::default() });
    let mut node = rig.online();
    let call = node.call(&mut rig, "POST", &[], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.stuck.push(local);
    node.say(&mut rig, call, data(b"body", true));
    rig.wait(write_timeout);
    node.pump(&mut rig);
    assert_eq!(node.heard(call).last().unwrap(), "UpstreamTimeout true");
}

#[test]
fn failed_dial_resolves_the_service_again_within_the_same_call() {
    let mut settings = settings(&["a"]);
    settings.listeners[0].service.host = "service.test".into();
    let mut rig = Rig::new(settings);
    let mut node = rig.online();
    let old = || Ok(vec!["10.0.0.1:3000".parse().unwrap()]);
    let call = node.call(&mut rig, "GET", &[], true);
    let (ask, _) = rig.asks.pop_front().unwrap();
    rig.input(Input::Resolved { ask, result: old() });
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, call);
    rig.wait(Duration::from_secs(2));
    node.pump(&mut rig);
    let call = node.call(&mut rig, "GET", &[], true);
    assert!(rig.asks.is_empty(), "addresses are kept for a while");
    let local = rig.dialed(SERVICE);
    rig.refuse(local);
    let (ask, _) = rig.asks.pop_front().unwrap();
    let result = Ok(vec!["10.0.0.2:3000".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, call);
    rig.lose(local);
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.refuse(local);
    let (ask, _) = rig.asks.pop_front().unwrap();
    let result = Ok(vec!["10.0.0.2:3000".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    node.pump(&mut rig);
    assert_eq!(
        node.heard(call),
        ["ServiceUnreachable false"],
        "the failed address is not dialed again"
    );
}

#[test]
fn only_an_unannounced_close_stops_posts_from_reusing_connections() {
    for end in ["canceled", "announced", "unannounced"] {
        let (mut rig, mut node, first) = pooled();
        rig.wait(Duration::from_millis(600));
        let call = node.call(&mut rig, "GET", &[], true);
        answered(&mut rig, &mut node, first, call);
        let call = node.call(&mut rig, "GET", &[], true);
        let cancel = StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
        match end {
            "canceled" => node.say(&mut rig, call, cancel),
            "announced" => rig.receive(first, b"HTTP/1.1 204 Fine\r\nConnection: close\r\n\r\n"),
            _ => {
                answered(&mut rig, &mut node, first, call);
                rig.input(Input::Eof { conn: first });
            }
        }
        let call = node.call(&mut rig, "GET", &[], true);
        let second = rig.dialed(SERVICE);
        rig.connect(second);
        answered(&mut rig, &mut node, second, call);
        node.call(&mut rig, "POST", &[], true);
        assert_eq!(rig.dials.len(), usize::from(end == "unannounced"), "{end}");
    }
}

/// How far a request has progressed when its reused connection breaks.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Moment {
    Unsent,
    Sent,
    Interim,
}

#[test]
fn call_is_retried_only_if_unsent_or_read_only_and_unanswered() {
    use Moment::{Interim, Sent, Unsent};
    for method in ["GET", "HEAD", "PUT", "DELETE", "OPTIONS", "POST", "PATCH", "BREW"] {
        let is_read_only = matches!(method, "GET" | "HEAD" | "OPTIONS");
        for moment in [Unsent, Sent, Interim] {
            for body in [0, 10, 60_000] {
                let again = moment == Unsent || (moment == Sent && is_read_only);
                second_try(method, moment, body, again);
            }
        }
    }
}

fn second_try(method: &str, moment: Moment, body: usize, again: bool) {
    let what = format!("{method} {moment:?} {body}");
    let (mut rig, mut node, first) = pooled();
    // Show the agent that this service keeps connections alive, so that any method may reuse one.
    rig.wait(Duration::from_millis(600));
    let call = node.call(&mut rig, "GET", &[], true);
    answered(&mut rig, &mut node, first, call);
    if moment == Moment::Unsent {
        rig.stuck.push(first);
    }
    let call = node.call(&mut rig, method, &[], body == 0);
    let bytes: Vec<u8> = (0..body).map(|n| b'a' + u8::try_from(n % 26).unwrap()).collect();
    if body > 0 {
        let (early, late) = bytes.split_at(body / 2);
        node.say(&mut rig, call, data(early, false));
        node.say(&mut rig, call, data(late, true));
    }
    if moment == Moment::Interim {
        rig.receive(first, b"HTTP/1.1 103 Early Hints\r\n\r\n");
    }
    rig.lose(first);
    node.pump(&mut rig);
    if !again {
        let heard = node.heard(call);
        assert_eq!(heard.last().map(|last| &last[..]), Some("BadResponse true"), "{what}");
        assert!(rig.dials.is_empty(), "{what}");
        return;
    }
    let second = rig.dialed(SERVICE);
    rig.connect(second);
    let text = rig.text(second);
    assert!(text.starts_with(&format!("{method} /path?query HTTP/1.1\r\n")), "{what}: {text}");
    let sent: Vec<u8> = dechunked(&text);
    assert!(sent == bytes, "{what}: the body is whole");
    let end = if method == "HEAD" { &b"HTTP/1.1 200 OK\r\n\r\n"[..] } else { OK };
    rig.receive(second, end);
    node.pump(&mut rig);
    assert_eq!(node.heard(call).first().map(|head| &head[..3]), Some("200"), "{what}");
    assert_eq!(rig.agent.calls(), 0, "{what}");
}

/// Returns the decoded body of a request that is either chunked or has no body.
fn dechunked(text: &str) -> Vec<u8> {
    let (_, mut rest) = text.split_once("\r\n\r\n").unwrap();
    let mut body = Vec::new();
    while let Some((size, more)) = rest.split_once("\r\n") {
        let size = usize::from_str_radix(size, 16).unwrap();
        let (chunk, more) = more.split_at(size);
        body.extend_from_slice(chunk.as_bytes());
        rest = more.strip_prefix("\r\n").unwrap();
    }
    body
}

#[test]
fn a_call_is_tried_at_most_twice() {
    let (mut rig, mut node, first) = pooled();
    let call = node.call(&mut rig, "GET", &[], true);
    rig.lose(first);
    let second = rig.dialed(SERVICE);
    rig.connect(second);
    rig.lose(second);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["BadResponse true"]);
    assert!(rig.dials.is_empty());
}

#[test]
fn failed_retry_still_reports_that_the_first_attempt_started() {
    let (mut rig, mut node, first) = pooled();
    let call = node.call(&mut rig, "GET", &[], true);
    rig.lose(first);
    let second = rig.dialed(SERVICE);
    rig.refuse(second);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["ServiceUnreachable true"]);
}

#[test]
fn tcp_reset_completes_a_close_delimited_response_only_if_it_rejects_an_upload() {
    for (status, has_body, whole) in [(413, true, true), (200, true, false), (413, false, false)] {
        let (mut rig, mut node) = up();
        let call = node.call(&mut rig, "POST", &[], !has_body);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        rig.receive(local, format!("HTTP/1.0 {status} Any\r\n\r\nno").as_bytes());
        rig.input(Input::Lost { conn: local, fault: Fault::Reset });
        node.pump(&mut rig);
        let heard = node.heard(call);
        assert_eq!(heard.last().unwrap() == "ConnectionLost true", !whole, "{heard:?}");
    }
}
