//! Rules that set or remove headers (`spec/agent.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, OK, Rig, SERVICE, answered, data, settings};
use pico_core::agent::{HealthCheck, HealthProbe, ListenerId, Message, Options};
use pico_core::head::{Fields, RequestHead};
use pico_core::host::Input;
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::agent::HeaderRule;
use pico_core::internal::capture::{CaptureOptions, MASKED_VALUE, Replay, ReplayIds};
use pico_core::rpc::StreamEvent;
use std::time::Duration;

const KEY: &str = "X-Api-Key: s3cret";

fn options(request: &[&str], response: &[&str]) -> Options {
    let mut options = settings(&["a"]);
    let parse = |all: &[&str]| all.iter().map(|text| HeaderRule::parse(text).unwrap()).collect();
    let rules = &mut options.listeners[0].headers;
    (rules.request, rules.response) = (parse(request), parse(response));
    options
}

fn online(options: Options) -> (Rig, Node) {
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

fn accept(rig: &mut Rig) -> ConnId {
    let conn = rig.dialed(SERVICE);
    rig.connect(conn);
    conn
}

fn fields(pairs: &[(&str, &str)]) -> Fields {
    let mut fields = Fields::new();
    for (name, value) in pairs {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    fields
}

/// Returns the headers of each response, and the trailers, that the node has received.
fn received(node: &mut Node) -> Vec<String> {
    let text = |fields: &Fields| {
        let lines = fields.iter().map(|(name, value)| [name, b"=", value].concat());
        String::from_utf8(lines.collect::<Vec<_>>().join(&b' ')).unwrap().to_lowercase()
    };
    let of_event = |(_, event)| match event {
        StreamEvent::Response { head, .. } => Some(text(&head.fields)),
        StreamEvent::Trailers(fields) => Some(text(&fields)),
        StreamEvent::Request { .. }
        | StreamEvent::Data { .. }
        | StreamEvent::Reset(_)
        | StreamEvent::Credit(_) => None,
    };
    node.said.drain(..).filter_map(of_event).collect()
}

#[test]
fn trace_request_gets_no_value_that_the_service_could_echo() {
    let (mut rig, mut node) = online(options(&[KEY], &[]));
    node.call(&mut rig, "TRACE", &[("X-Api-Key", "forged")], true);
    let conn = accept(&mut rig);
    let sent = rig.text(conn);
    assert!(sent.starts_with("TRACE ") && !sent.contains("X-Api-Key"), "{sent}");
}

#[test]
fn client_can_neither_remove_nor_imitate_a_request_header() {
    let (mut rig, mut node) = online(options(&[KEY, "Cookie:"], &[]));
    let forged = ["x-api-key", "X-API-KEY", "X_Api_Key", "x.api-key", "Cookie"];
    let mut headers = forged.map(|name| (name, "forged")).to_vec();
    headers.extend([("Connection", "X-Api-Key"), ("X-Api-Keys", "kept")]);
    let call = node.call(&mut rig, "POST", &headers, false);
    let conn = accept(&mut rig);
    node.say(&mut rig, call, data(b"body", false));
    node.say(
        &mut rig,
        call,
        StreamEvent::Trailers(fields(&[("X-Api-Key", "forged"), ("Sum", "1")])),
    );
    let sent = rig.text(conn);
    assert!(!sent.contains("forged") && !sent.contains("Cookie"), "{sent}");
    for line in [KEY, "X-Api-Keys: kept", "Sum: 1"] {
        assert_eq!(sent.matches(&format!("\r\n{line}\r\n")).count(), 1, "{sent}");
    }
}

#[test]
fn response_rules_apply_to_final_responses_and_upgrades_only() {
    let (mut rig, mut node) = online(options(&[], &["A: 1", "A: 2", "Server:"]));
    node.call(&mut rig, "GET", &[("TE", "trailers")], true);
    let conn = accept(&mut rig);
    let response = "HTTP/1.1 103 Hints\r\nA: early\r\n\r\nHTTP/1.1 200 OK\r\na: 0\r\nServer: x\r\n\
        Set-Cookie: b\r\nSet-Cookie: c\r\nConnection: close, A\r\nTransfer-Encoding: chunked\r\n\r\n\
        0\r\nServer: late\r\n\r\n";
    rig.receive(conn, response.as_bytes());
    node.pump(&mut rig);
    assert_eq!(
        received(&mut node),
        ["a=early", "set-cookie=b set-cookie=c a=1 a=2", "server=late"]
    );

    node.call(&mut rig, "GET", &[("Connection", "upgrade"), ("Upgrade", "websocket")], false);
    let conn = accept(&mut rig);
    rig.receive(conn, b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
    node.pump(&mut rig);
    assert_eq!(received(&mut node), ["upgrade=websocket a=1 a=2"]);
}

#[test]
fn response_that_outgrows_the_limit_of_the_node_fails_alone() {
    let rules: Vec<_> = (0..40).map(|n| format!("A{n}: {}", "a".repeat(8000))).collect();
    let rules: Vec<_> = rules.iter().map(String::as_str).collect();
    let (mut rig, mut node) = online(options(&[], &rules));
    let call = node.call(&mut rig, "GET", &[], true);
    let conn = accept(&mut rig);
    rig.receive(conn, OK);
    node.pump(&mut rig);
    assert!(node.heard(call)[0].starts_with("BadResponse") && !node.closed);
}

#[test]
fn inspector_gets_no_values_and_a_replay_applies_the_rules_once() {
    let mut options = options(&[KEY], &["X-Token: s3cret"]);
    options.capture = Some(CaptureOptions {
        worker: WorkerId(0),
        inspector_port: 1,
        body_bytes_max: 8,
        batch_bytes_max: 1 << 16,
    });
    assert!(!format!("{options:?}").contains("s3cret"));
    let (mut rig, mut node) = online(options);
    let call = node.call(&mut rig, "GET", &[], true);
    let conn = accept(&mut rig);
    answered(&mut rig, &mut node, conn, call);
    rig.text(conn);
    let replay = |headers: &[(&str, &str)]| {
        Input::Letter(Message::Replay(Box::new(Replay {
            ids: ReplayIds { id: 2, original: 1 },
            endpoint: "a".parse().unwrap(),
            service: "127.0.0.1:3000".into(),
            head: RequestHead::new(http::Method::GET, b"/", fields(headers)),
            body: Vec::new(),
            trailers: None,
        })))
    };
    rig.input(replay(&[("X-Api-Key", MASKED_VALUE)]));
    let sent = rig.text(conn);
    assert!(sent.contains(KEY) && sent.matches("X-Api-Key").count() == 1, "{sent}");
    rig.wait(Duration::from_secs(1));
    let captured = format!("{:?}", rig.captures).to_lowercase();
    assert!(captured.contains("x-api-key") && !captured.contains("s3cret"), "{captured}");

    for (headers, expected) in [(&[("X-Api-Key", "edited")][..], 1), (&[], 0)] {
        rig.input(replay(headers));
        let conn = accept(&mut rig);
        let sent = rig.text(conn);
        assert!(
            !sent.contains(KEY) && sent.matches("X-Api-Key: edited").count() == expected,
            "{sent}"
        );
    }
}

#[test]
fn changed_rules_apply_without_a_new_tunnel_or_connection() {
    let (mut rig, mut node) = online(options(&["A: old"], &[]));
    let call = node.call(&mut rig, "GET", &[], true);
    let conn = accept(&mut rig);
    let listener = options(&["B: new"], &[]).listeners.remove(0);
    rig.input(Input::Letter(Message::replace_listener(ListenerId(0), listener).unwrap()));
    answered(&mut rig, &mut node, conn, call);
    assert!(rig.text(conn).contains("A: old"));
    node.call(&mut rig, "GET", &[], true);
    let sent = rig.text(conn);
    assert!(sent.contains("B: new") && !sent.contains("old") && rig.dials.is_empty(), "{sent}");
}

#[test]
fn health_check_gets_the_request_headers() {
    let mut options = options(&[KEY], &[]);
    options.listeners[0].health_check = HealthProbe::http("/healthz").map(HealthCheck::new);
    let mut rig = Rig::new(options);
    rig.wait(Duration::ZERO);
    let conn = accept(&mut rig);
    assert!(rig.text(conn).contains(KEY));
}

#[test]
fn rule_that_could_break_a_connection_is_refused_without_its_value() {
    let names = "Host Content-Length content_length Transfer-Encoding Connection Keep-Alive TE \
        Upgrade Trailer Sec-WebSocket-Accept X-Pico-Client x_pico_identity";
    let managed = names.split(' ').map(|name| format!("{name}: s3cret"));
    let long = format!("A: {}", "s3cret".repeat(2000));
    let malformed = ["s3cret", ":s3cret", "Bearer s3cret: a", "A: s3cret\r\nB: c", "A: s3\tcret"];
    for text in managed.chain(malformed.map(String::from)).chain([long]) {
        assert!(!HeaderRule::parse(&text).unwrap_err().contains("s3"), "{text}");
    }
}
