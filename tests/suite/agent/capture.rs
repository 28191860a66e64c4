//! Capturing and replaying an agent's calls, with the agent connected to an inspector.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, OK, Rig, SERVER, SERVICE, answered, data, settings};
use crate::node::kit::public_rule;
use bytes::BytesMut;
use http::StatusCode;
use pico_core::agent::{ListenerId, Message, Options, TcpOptions};
use pico_core::head::{Fields, ResponseHead};
use pico_core::host::{Address, Input};
use pico_core::http2::server as http2;
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::agent::{AccessReport, InProcess};
use pico_core::internal::capture::CaptureOptions;
use pico_core::rpc::{self, StreamEvent};
use pico_core::{Machine as _, Seed};
use pico_tests::inspector::Inspector;
use serde_json::{Value, json};
use std::mem::take;
use std::time::Duration;

const BODY_BYTES: usize = 16;
const BATCH_BYTES: usize = 8 * 1024;
const WORKER: WorkerId = WorkerId(3);

fn options(change: impl FnOnce(&mut Options)) -> Options {
    let mut options = settings(&["a"]);
    let (port, body_bytes, batch_bytes) = (Inspector::PORT, BODY_BYTES, BATCH_BYTES);
    options.capture = Some(CaptureOptions {
        worker: WORKER,
        inspector_port: port,
        body_bytes_max: body_bytes,
        batch_bytes_max: batch_bytes,
    });
    change(&mut options);
    options
}

fn start(change: impl FnOnce(&mut Options)) -> (Rig, Node, Inspector) {
    let mut rig = Rig::new(options(change));
    let node = rig.online();
    (rig, node, Inspector::new(BODY_BYTES, 1 << 20))
}

/// Delivers messages in both directions until there are none.
fn sync(rig: &mut Rig, inspector: &mut Inspector) {
    while !rig.captures.is_empty() || !inspector.sent.is_empty() {
        for message in take(&mut rig.captures) {
            inspector.deliver(message);
        }
        for (to, message) in take(&mut inspector.sent) {
            assert_eq!(to, Address::Worker(WORKER));
            rig.input(Input::Letter(message));
        }
    }
    inspector.wait(Duration::from_millis(20));
}

fn show(rig: &mut Rig, inspector: &mut Inspector, id: u64) -> Value {
    sync(rig, inspector);
    inspector.get(&format!("/{id}"))
}

fn accept(rig: &mut Rig) -> ConnId {
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    local
}

/// Sends a POST request to a service that is down.
fn failed_post(rig: &mut Rig, node: &mut Node, body: &str) {
    let length = body.len().to_string();
    let call = node.call(rig, "POST", &[("Content-Length", &length), ("Cookie", "a=b")], false);
    node.say(rig, call, data(body.as_bytes(), true));
    let local = rig.dialed(SERVICE);
    rig.refuse(local);
    node.pump(rig);
    assert_eq!(node.heard(call), ["ServiceUnreachable false"]);
}

fn replay(rig: &mut Rig, inspector: &mut Inspector, edits: &str) -> ConnId {
    sync(rig, inspector);
    let conn = inspector.begin("POST", "/1/replay", edits);
    sync(rig, inspector);
    conn
}

fn trailers(name: &str, value: &str) -> Fields {
    let mut fields = Fields::new();
    fields.push(name.as_bytes(), value.as_bytes());
    fields
}

#[test]
fn streaming_body_is_captured_live_and_forwarded_beyond_the_capture_limit() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    let call = node.call(&mut rig, "POST", &[("X-Forwarded-For", "192.0.2.7")], false);
    let local = accept(&mut rig);
    rig.wait(Duration::from_millis(2));
    node.say(&mut rig, call, data(b"ping", false));
    node.say(&mut rig, call, StreamEvent::Trailers(trailers("X-Sum", "1")));
    rig.wait(Duration::from_millis(3));
    rig.receive(
        local,
        b"HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 201 Made\r\nContent-Length: 20\r\n\r\n0123",
    );
    let shown = show(&mut rig, &mut inspector, 1);
    assert_eq!(
        json!([shown["status"], shown["took_us"], shown["client"]]),
        json!([201, null, "192.0.2.7"])
    );
    assert_eq!(json!([shown["request_us"], shown["response_us"]]), json!([2000, 5000]));
    assert_eq!(shown["request"]["body"]["text"], "ping");
    assert_eq!(shown["request"]["trailers"], json!([["X-Sum", "1"]]));
    assert_eq!(shown["response"]["body"]["text"], "0123");

    rig.receive(local, b"456789abcdefghij");
    node.pump(&mut rig);
    assert_eq!(node.heard(call).concat(), "1032010123456789abcdefghij.");
    let body = &show(&mut rig, &mut inspector, 1)["response"]["body"];
    assert_eq!(
        json!([body["text"], body["size"], body["truncated"], body["complete"]]),
        json!(["0123456789abcdef", 20, true, true])
    );
}

#[test]
fn a_stalled_inspector_delays_no_call_and_bounds_the_memory_of_a_worker() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    let mut pooled = None;
    for _ in 0..50 {
        let call = node.call(&mut rig, "GET", &[], true);
        let local = *pooled.get_or_insert_with(|| accept(&mut rig));
        answered(&mut rig, &mut node, local, call);
    }
    assert_eq!(rig.captures.len(), 1, "the first batch is unacknowledged");
    inspector.deliver(rig.captures.remove(0));
    rig.input(Input::Letter(inspector.sent.remove(0).1));
    let [Message::Captured(_, batch)] = &rig.captures[..] else { panic!("{:?}", rig.captures) };
    let updates = batch.updates.values();
    let sizes = updates
        .map(|it| it.progress.memory_usage() + it.start.as_ref().map_or(0, |it| it.memory_usage()));
    assert!(sizes.sum::<usize>() <= BATCH_BYTES);
    sync(&mut rig, &mut inspector);
    let list = inspector.get("");
    let (total, missed) = (list["total"].as_u64().unwrap(), list["missed"].as_u64().unwrap());
    assert!(total > 1 && missed > 0 && total + missed == 50, "{list}");
    assert_eq!(inspector.get("?status=open")["requests"], json!([]));
}

#[test]
fn sustained_small_updates_share_batches_and_none_is_left_behind() {
    let (mut rig, mut node, mut inspector) = start(|options| {
        let capture = options.capture.as_mut().unwrap();
        (capture.body_bytes_max, capture.batch_bytes_max) = (1 << 20, 64 * 1024);
    });
    let call = node.call(&mut rig, "POST", &[], false);
    accept(&mut rig);
    let mut send = |rig: &mut Rig, inspector: &mut Inspector, bytes: &[u8]| {
        node.say(rig, call, data(bytes, false));
        let is_sent = !rig.captures.is_empty();
        sync(rig, inspector);
        is_sent
    };
    let sent: Vec<_> = (0..200).map(|_| send(&mut rig, &mut inspector, b"x")).collect();
    assert!(!sent[..90].contains(&false) && !sent[110..].contains(&true));
    assert!(send(&mut rig, &mut inspector, &[b'x'; 5000]), "a large batch must not wait");
    assert!(!send(&mut rig, &mut inspector, b"x"));
    rig.wait(Duration::from_millis(20));
    assert_eq!(show(&mut rig, &mut inspector, 1)["request"]["body"]["size"], 5201);
}

#[test]
fn captured_body_is_truncated_without_gaps_when_a_batch_fills_up() {
    let (mut rig, mut node, _) = start(|it| it.capture.as_mut().unwrap().body_bytes_max = 1 << 20);
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    let call = node.call(&mut rig, "PUT", &[], false);
    node.say(&mut rig, call, data(&[b'a'; BATCH_BYTES], false));
    sync(&mut rig, &mut inspector);
    node.say(&mut rig, call, data(b"b", true));
    let body = &show(&mut rig, &mut inspector, 1)["request"]["body"];
    assert_eq!(json!([body["truncated"], body["size"]]), json!([true, BATCH_BYTES + 1]));
    assert!(!body["text"].as_str().unwrap().contains('b'));
}

#[test]
fn a_replayed_body_that_is_larger_than_a_batch_is_captured_whole() {
    let (mut rig, mut node, _) = start(|it| it.capture.as_mut().unwrap().body_bytes_max = 1 << 20);
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    failed_post(&mut rig, &mut node, "hello");
    replay(&mut rig, &mut inspector, &json!({ "body": "a".repeat(BATCH_BYTES) }).to_string());
    let body = &show(&mut rig, &mut inspector, 2)["request"]["body"];
    assert_eq!(json!([body["truncated"], body["captured"]]), json!([false, BATCH_BYTES]));
}

#[test]
fn a_failed_request_is_replayed_to_its_service_and_not_to_the_node() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    failed_post(&mut rig, &mut node, "hello");
    let error = &show(&mut rig, &mut inspector, 1)["error"];
    assert_eq!(
        json!([error["code"], error["detail"]]),
        json!(["service_unreachable", "connection refused"])
    );

    let conn = replay(&mut rig, &mut inspector, "");
    let local = accept(&mut rig);
    let sent = "POST /path?query HTTP/1.1\r\nHost: example.com\r\nContent-Length: 5\r\nCookie: a=b";
    assert_eq!(rig.text(local), format!("{sent}\r\n\r\nhello"));
    assert_eq!(inspector.response(conn), None, "the result is not known yet");
    rig.receive(local, OK);
    sync(&mut rig, &mut inspector);
    let (status, result) = inspector.response(conn).unwrap();
    assert_eq!(json!([status, result["id"], result["replay_of"]]), json!([200, 2, 1]));
    assert_eq!(result["response"]["body"]["text"], "hi");
    node.pump(&mut rig);
    assert!(node.said.is_empty() && rig.agent.calls() == 0);
}

#[test]
fn an_edited_replay_keeps_masked_values_and_cannot_choose_its_destination() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    failed_post(&mut rig, &mut node, "hello");
    let headers = [
        ["Host", "elsewhere:1"],
        ["Cookie", "a=[masked-1]; c=d"],
        ["Content-Length", "99"],
        ["Transfer-Encoding", "chunked"],
    ];
    let edits = json!({ "method": "PUT", "target": "/new", "headers": headers, "body": "bye" });
    replay(&mut rig, &mut inspector, &edits.to_string());
    let local = accept(&mut rig);
    let sent = "PUT /new HTTP/1.1\r\nHost: elsewhere:1\r\nCookie: a=b; c=d\r\nContent-Length: 3";
    assert_eq!(rig.text(local), format!("{sent}\r\n\r\nbye"));

    for edits in [
        r#"{"target": "http://elsewhere/"}"#,
        r#"{"target": "/ HTTP/1.1\r\n"}"#,
        r#"{"method": "CONNECT"}"#,
        r#"{"method": "A B"}"#,
        r#"{"headers": [["a", "b\r\nc: d"]]}"#,
        r#"{"headers": [["a:", "b"]]}"#,
        r#"{"body": "longer than the limit"}"#,
        r#"{"body": "", "body_base64": ""}"#,
        r#"{"service": "elsewhere"}"#,
        "{",
    ] {
        let conn = replay(&mut rig, &mut inspector, edits);
        assert_eq!(inspector.response(conn).unwrap().0, 400, "{edits}");
    }
    assert!(rig.dials.is_empty());
}

/// Starts an agent whose node has reported whether the endpoint has another agent.
fn start_reported(shared: bool, change: impl FnOnce(&mut Options)) -> (Rig, Node, Inspector) {
    let mut options = options(change);
    options.report_access = true;
    let mut rig = Rig::new(options);
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let mut node = Node::accept_with(&mut rig, conn, 0, &[("x-pico-access", "1")]);
    node.pump(&mut rig);
    let mut report = AccessReport::default();
    report.shared = shared;
    node.tunnel.send_access_report(&report);
    node.pump(&mut rig);
    (rig, node, Inspector::new(BODY_BYTES, 1 << 20))
}

fn refuse_connection(rig: &mut Rig) {
    let local = rig.dialed(SERVICE);
    rig.refuse(local);
}

#[test]
fn body_that_arrives_after_the_failure_of_its_request_is_captured() {
    type Scene<'a> = &'a dyn Fn(&mut Rig);
    let respond = |response: &'static str| {
        move |rig: &mut Rig| {
            let local = accept(rig);
            rig.receive(local, response.as_bytes());
        }
    };
    let is_late = |rig: &mut Rig| {
        refuse_connection(rig);
        rig.wait(Duration::from_secs(1));
    };
    let allowed = ("x-pico-client", "192.0.2.1");
    // A header, what happens, and how the node's events start before and after the body.
    let scenes: [(_, Scene<'_>, _, _); 8] = [
        (allowed, &refuse_connection, "", "ServiceUnreachable false"),
        (("Expect", "100-continue"), &refuse_connection, "100", "ServiceUnreachable false"),
        (allowed, &is_late, "502{", ""),
        (("x-pico-client", "198.51.100.1"), &|_| (), "403{", ""),
        (allowed, &respond("HTTP/1.1 401 No\r\nContent-Length: 2\r\n\r\nno"), "401no.", ""),
        (allowed, &respond("HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n"), "404.", ""),
        (allowed, &respond("HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n"), "204.", ""),
        (allowed, &respond("nonsense\r\n\r\n"), "", "BadResponse"),
    ];
    for (header, scene, before, after) in scenes {
        let (mut rig, mut node, mut inspector) = start_reported(false, |options| {
            let networks = vec!["192.0.2.0/24".parse().unwrap()];
            options.listeners[0].rule = Some(public_rule("a", |rule| rule.networks = networks));
        });
        let headers = [header, ("X-Forwarded-For", "192.0.2.1"), ("Content-Length", "5")];
        let call = node.call(&mut rig, "POST", &headers, false);
        scene(&mut rig);
        node.pump(&mut rig);
        for (_, event) in &node.said {
            if let StreamEvent::Response { head, .. } = event {
                assert_eq!(head.fields.get("x-pico-duplex").is_some(), head.status != 100);
            }
        }
        let heard = node.heard(call).concat();
        assert!(heard.starts_with(before) && (before.ends_with('{') || heard == before), "{heard}");
        node.say(&mut rig, call, data(b"hel", false));
        node.say(&mut rig, call, data(b"lo", true));
        let heard = node.heard(call).concat();
        assert!(heard.starts_with(after), "{before}: {heard}");
        replay(&mut rig, &mut inspector, "");
        let local = accept(&mut rig);
        assert!(rig.text(local).ends_with("\r\n\r\nhello"), "{before}");
    }
}

#[test]
fn failure_waits_for_no_body_that_is_too_large_or_that_another_agent_could_serve() {
    for (shared, header) in [
        (true, ("Content-Length", "5")),
        (false, ("x-pico-replica", "primary")),
        (false, ("Content-Length", "17")),
    ] {
        let (mut rig, mut node, _) = start_reported(shared, |_| ());
        let call = node.call(&mut rig, "POST", &[header], false);
        refuse_connection(&mut rig);
        node.pump(&mut rig);
        assert_eq!(node.heard(call), ["ServiceUnreachable false"], "{header:?}");
    }
}

#[test]
fn refused_clients_keep_a_limited_number_of_streams_open() {
    let (mut rig, mut node, _) = start_reported(false, |options| {
        let networks = vec!["192.0.2.0/24".parse().unwrap()];
        options.listeners[0].rule = Some(public_rule("a", |rule| rule.networks = networks));
        options.capture.as_mut().unwrap().batch_bytes_max = 1 << 24;
    });
    let headers = [("x-pico-client", "198.51.100.1"), ("Content-Length", "5")];
    for open in 0..=256 {
        let call = node.call(&mut rig, "POST", &headers, false);
        node.pump(&mut rig);
        assert_eq!(node.heard(call).last().unwrap() == "Closed true", open == 256, "{open}");
    }
}

#[test]
fn wait_for_a_body_that_never_arrives_ends() {
    let (mut rig, mut node, mut inspector) = start_reported(false, |_| ());
    let call = node.call(&mut rig, "POST", &[], false);
    refuse_connection(&mut rig);
    rig.pass([&mut node], 3);
    assert_eq!(node.heard(call).last().unwrap(), "Closed true");
    let shown = show(&mut rig, &mut inspector, 1);
    assert!(shown["not_replayable"].is_string() && shown["took_us"] == 0, "{shown}");
}

#[test]
fn a_truncated_incomplete_or_upgraded_request_is_not_replayed() {
    let scenes: [fn(&mut Rig, &mut Node); 4] = [
        |rig, node| failed_post(rig, node, "seventeen bytes.."),
        |rig, node| {
            rig.input(Input::Letter(Message::Pause(true)));
            node.call(rig, "POST", &[], false);
        },
        |rig, node| {
            node.call(rig, "GET", &[("Upgrade", "echo")], false);
            accept(rig);
        },
        |rig, node| {
            failed_post(rig, node, "hello");
            rig.input(Input::Letter(Message::RemoveListener(ListenerId(0))));
        },
    ];
    for scene in scenes {
        let (mut rig, mut node, mut inspector) = start(|options| options.keep_running = true);
        scene(&mut rig, &mut node);
        let conn = replay(&mut rig, &mut inspector, "");
        let (status, error) = inspector.response(conn).unwrap();
        assert_eq!(json!([status, error["code"]]), json!([409, "not_replayable"]));
        assert!(rig.dials.is_empty());
    }
}

#[test]
fn replays_that_never_end_are_limited_and_do_not_delay_a_shutdown() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    failed_post(&mut rig, &mut node, "hello");
    let conn = replay(&mut rig, &mut inspector, "");
    accept(&mut rig);
    inspector.wait(Duration::from_secs(30));
    assert_eq!(inspector.response(conn).unwrap().0, 202);
    for _ in 0..16 {
        replay(&mut rig, &mut inspector, "");
        accept(&mut rig);
    }
    assert_eq!(rig.agent.calls(), 16);
    assert_eq!(show(&mut rig, &mut inspector, 2)["error"]["code"], "canceled");
    rig.drain();
    rig.pass([&mut node], 1);
    assert!(rig.done);
}

#[test]
fn refused_request_is_captured_with_the_agents_error_response() {
    let (mut rig, mut node, mut inspector) = start(|options| {
        options.listeners[0].rule =
            Some(public_rule("a", |rule| rule.networks = vec!["192.0.2.0/24".parse().unwrap()]));
    });
    node.call(&mut rig, "GET", &[("x-pico-client", "198.51.100.1")], true);
    let shown = show(&mut rig, &mut inspector, 1);
    assert_eq!(json!([shown["status"], shown["error"]["code"]]), json!([403, "forbidden"]));
}

#[test]
fn websocket_messages_are_shown_in_both_directions() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    let call = node.call(&mut rig, "GET", &[("Upgrade", "websocket")], false);
    let local = accept(&mut rig);
    // The examples of RFC 6455, section 5.7, and RFC 7692, section 7.2.3.2.
    rig.receive(local, b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
    rig.receive(local, b"\xc1\x07\xf2\x48\xcd\xc9\xc9\x07\x00\xc1\x05\xf2\x00\x11\x00\x00");
    node.pump(&mut rig);
    node.say(&mut rig, call, data(b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", false));
    let shown = show(&mut rig, &mut inspector, 1);
    let hello = |time_us: u32| json!({ "name": "text", "size": 5, "format": "text", "text": "Hello", "time_us": time_us });
    assert_eq!(shown["request"]["body"]["parts"], json!([hello(0)]));
    assert_eq!(shown["response"]["body"]["parts"], json!([hello(0), hello(0)]));
    assert_eq!(inspector.get("?q=hello")["requests"][0]["id"], 1);

    // These exceed the limit. The first refers to a compressed message that is then discarded.
    rig.wait(Duration::from_millis(3));
    rig.receive(local, b"\xc1\x05\xf2\x00\x11\x00\x00\x88\x03\x03\xe9!");
    let body = show(&mut rig, &mut inspector, 1)["response"]["body"].take();
    let close = &body["parts"][1];
    assert_eq!(body["parts"][0], hello(3000));
    assert_eq!(
        json!([close["close_code"], close["text"], body["truncated"]]),
        json!([1001, "!", false])
    );
    assert_eq!(body["warning"], "the oldest 2 messages are omitted");
}

#[test]
fn event_stream_keeps_its_newest_lines_until_one_exceeds_the_limit() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    node.call(&mut rig, "GET", &[], true);
    let local = accept(&mut rig);
    rig.receive(local, b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n");
    for (sent, text, truncated) in [
        ("data: 1\ndata: 2\n", "data: 1\ndata: 2\n", false),
        ("data: 3\n", "data: 3\n", false),
        ("data: far too long\n", "data: far too lo", true),
        ("data: 4\n", "data: far too lo", true),
    ] {
        rig.receive(local, sent.as_bytes());
        let body = show(&mut rig, &mut inspector, 1)["response"]["body"].take();
        assert_eq!(json!([body["text"], body["truncated"]]), json!([text, truncated]));
    }
}

#[test]
fn a_grpc_call_is_captured_with_its_trailers_and_replayed_over_http_2() {
    let (mut rig, mut node, mut inspector) = start(|_| ());
    let call = node.call(
        &mut rig,
        "POST",
        &[("Content-Type", "application/grpc"), ("TE", "trailers")],
        false,
    );
    node.say(&mut rig, call, data(b"\0\0\0\0\x02\x08\x01", true));
    let local = accept(&mut rig);
    let mut service = http2::Machine::new(rig.now, std::sync::Arc::default(), Seed::from_u64(1));
    let mut serve = |rig: &mut Rig| {
        while let Some(bytes) = rig.out.remove(&local).filter(|bytes| !bytes.is_empty()) {
            service.handle(rig.now, http2::Input::Received(BytesMut::from(&*bytes)));
            while let Some(action) = service.poll() {
                if let http2::Action::Request(stream, request) = action {
                    assert_eq!(request.head.fields.get("te"), Some(&b"trailers"[..]));
                    service.handle(rig.now, http2::Input::Credit(stream, 100));
                } else if let http2::Action::Data { stream, bytes, .. } = action {
                    let fields = trailers("content-type", "application/grpc");
                    let head = ResponseHead::new(StatusCode::OK, b"", fields);
                    service.handle(rig.now, http2::Input::Respond { stream, head, end: false });
                    service.handle(rig.now, http2::Input::Data { stream, bytes, end: false });
                    service.handle(
                        rig.now,
                        http2::Input::Trailers(stream, trailers("grpc-status", "5")),
                    );
                }
            }
            let bytes: Vec<_> = service.outbox().pieces().flatten().copied().collect();
            if !bytes.is_empty() {
                service.handle(rig.now, http2::Input::Sent(bytes.len()));
                rig.receive(local, &bytes);
            }
        }
    };
    serve(&mut rig);
    replay(&mut rig, &mut inspector, "");
    serve(&mut rig);
    for id in [1, 2] {
        let shown = show(&mut rig, &mut inspector, id);
        assert_eq!(
            json!([shown["http"], shown["grpc_status"], shown["error"]]),
            json!([2, 5, null])
        );
        assert_eq!(shown["response"]["body"]["parts"][0]["base64"], "CAE=");
    }
}

#[test]
fn no_listener_can_reach_the_inspector() {
    for host in ["127.0.0.1", "0.0.0.0", "::ffff:127.0.0.1", "alias.example"] {
        for tcp in [None, Some(TcpOptions::default())] {
            let (mut rig, mut node, _) = start(|options| {
                let listener = &mut options.listeners[0];
                (listener.service.host, listener.service.port) = (host.into(), Inspector::PORT);
                listener.tcp = tcp;
            });
            let fields =
                [("upgrade", "pico-tcp"), ("x-pico-addresses", "192.0.2.7:5 192.0.2.1:22")];
            let call = match tcp {
                Some(_) => node.call_bare(&mut rig, "CONNECT", &fields, false),
                None => node.call(&mut rig, "GET", &[], true),
            };
            while let Some((ask, _)) = rig.asks.pop_front() {
                let result = Ok(vec![([127, 0, 0, 1], Inspector::PORT).into()]);
                rig.input(Input::Resolved { ask, result });
            }
            node.pump(&mut rig);
            assert_eq!(node.heard(call), ["ServiceUnreachable false"], "{host} {tcp:?}");
            assert!(rig.dials.is_empty());
        }
    }
}

#[test]
fn curl_command_for_a_folder_never_connects_to_the_host_that_the_client_named() {
    let (mut rig, mut node, mut inspector) = start(|options| {
        options.listeners[0].in_process = Some(InProcess { index: 0, name: "./public".into() });
    });
    for (id, expected) in [(1, "curl \"${PICO_URL:?"), (2, "curl 'https://a.example/")] {
        node.call(&mut rig, "GET", &[("X-Forwarded-Host", "other.test")], true);
        let shown = show(&mut rig, &mut inspector, id);
        let command = shown["curl"].as_str().unwrap();
        assert!(command.starts_with(expected), "{command}");
        assert!(!command.to_lowercase().contains("'host:"), "{command}");
        node.rpc(&mut rig, rpc::Input::Urls(vec!["https://a.example".into()]));
    }
}
