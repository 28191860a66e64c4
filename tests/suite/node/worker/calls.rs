//! How a node handles a client's request: routing, retries, and cleanup when the client or the
//! agent disappears.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, At, Rig, data};
use pico_core::host::BATCH;
use pico_core::host::{Input, Port};
use pico_core::http2::PREFACE;
use pico_core::id::StreamId;
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Machine as _, Reason};
use std::time::Duration;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
const POST: &str =
    "POST /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 2\r\n\r\nhi";

/// Returns the status of the response that a client received since the last read, or 0 if none.
fn status(rig: &mut Rig, client: At) -> u16 {
    let text = rig.text(client);
    let code = text.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3));
    code.map_or(0, |code| code.parse().unwrap())
}

/// Returns the index of the agent that received the next call, and the call's stream.
fn called(rig: &mut Rig, agents: &mut [Agent; 2]) -> (usize, StreamId) {
    for agent in agents.iter_mut() {
        agent.pump(rig);
    }
    let at = agents
        .iter()
        .position(|agent| !agent.called.is_empty())
        .expect("one of the agents received a call");
    (at, agents[at].called.pop_front().unwrap().0)
}

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let len = u8::try_from(payload.len()).unwrap();
    [&[0, 0, len, kind, flags, 0, 0, 0, stream], payload].concat()
}

#[test]
fn http2_request_that_is_reset_immediately_is_not_forwarded() {
    // HPACK encoding of GET, `http`, `/`, an authority and an endpoint header.
    let head = b"\x82\x86\x84\x01\x01x\x00\x0fx-pico-endpoint\x01a";
    let (settings, reset) = (frame(4, 0, 0, &[]), frame(3, 0, 1, &[0, 0, 0, 8]));
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, &[PREFACE, &settings, &frame(1, 5, 1, head), &reset].concat());
    agent.pump(&mut rig);
    assert!(agent.called.is_empty());
    rig.receive(client, &frame(1, 5, 3, head));
    assert_eq!(agent.called(&mut rig).0, StreamId(2), "the canceled request opened no stream");
}

#[test]
fn disconnect_after_a_full_body_resets_the_call_as_closed_on_http1_and_canceled_on_http2() {
    let head = b"\x83\x86\x84\x01\x01x\x00\x0fx-pico-endpoint\x01a";
    let post = [PREFACE, &frame(4, 0, 0, &[]), &frame(1, 4, 1, head), &frame(0, 1, 1, b"hi")];
    for (said, reason) in [(POST.into(), Reason::Closed), (post.concat(), Reason::Canceled)] {
        let mut rig = Rig::new(1);
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.accept(0, Port::Proxy);
        rig.receive(client, &said);
        let (stream, _) = agent.called(&mut rig);
        assert!(agent.heard(&mut rig, stream).contains(&data(b"hi", true)));
        agent.say(&mut rig, stream, StreamEvent::Credit(2));
        rig.lose(client);
        assert_eq!(
            agent.heard(&mut rig, stream),
            [StreamEvent::Reset(Reset { reason, started: true })]
        );
    }
}

#[test]
fn request_and_response_pass_between_client_and_agent_on_any_workers() {
    for (client, agent) in [(0, 0), (0, 1), (1, 0)] {
        let mut rig = Rig::new(2);
        let mut agent = Agent::online(&mut rig, agent, "a");
        let client = rig.ask(client, POST);
        let (stream, head) = agent.called(&mut rig);
        assert_eq!((head.method.as_str(), head.target()), ("POST", &b"/p"[..]));
        let events = agent.heard(&mut rig, stream);
        assert!(events.contains(&data(b"hi", true)), "{events:?}");
        agent.respond(&mut rig, stream, &[("Content-Length", "2")], false);
        agent.say(&mut rig, stream, data(b"yo", true));
        let text = rig.text(client);
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with("\r\n\r\nyo"), "{text}");
        assert_eq!(rig.calls(), 0);
    }
}

#[test]
fn started_get_is_retried_but_started_post_is_not() {
    for (request, again) in [(POST, false), (GET, true)] {
        let mut rig = Rig::new(1);
        let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
        let client = rig.ask(0, request);
        let (first, stream) = called(&mut rig, &mut agents);
        agents[first].reset(&mut rig, stream, true);
        agents[1 - first].pump(&mut rig);
        assert_eq!(agents[1 - first].called.len(), usize::from(again), "{request}");
        assert_eq!(status(&mut rig, client), if again { 0 } else { 502 }, "{request}");
    }
}

#[test]
fn unstarted_request_is_retried_once_on_another_agent() {
    for request in [GET, POST] {
        let mut rig = Rig::new(1);
        let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
        let client = rig.ask(0, request);
        let (first, stream) = called(&mut rig, &mut agents);
        agents[first].reset(&mut rig, stream, false);
        let (second, stream) = called(&mut rig, &mut agents);
        assert_ne!(first, second, "the retry uses the other agent");
        if request == POST {
            let events = agents[second].heard(&mut rig, stream);
            assert!(
                events.contains(&data(b"hi", true)),
                "the retry resends the whole body: {events:?}"
            );
        }
        agents[second].reset(&mut rig, stream, false);
        assert_eq!(status(&mut rig, client), 502);
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        assert!(
            agents.iter().all(|agent| agent.called.is_empty()),
            "the request is retried only once"
        );
        assert_eq!(rig.calls(), 0);
    }
}

#[test]
fn small_requests_on_all_workers_avoid_a_tunnel_with_a_large_body() {
    let mut rig = Rig::new(2);
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    let client = rig.ask(0, GET);
    let (busy, stream) = called(&mut rig, &mut agents);
    agents[busy].respond(&mut rig, stream, &[("Content-Length", "9000000")], false);
    for _ in 0..20 {
        agents[busy].say(&mut rig, stream, data(&vec![0; 60_000], false));
        rig.text(client);
    }
    // Small calls avoid the tunnel with the large body, even as they pile up on the other tunnel.
    for worker in [0, 1, 0, 1, 0, 1, 1] {
        rig.ask(worker, GET);
        assert_eq!(called(&mut rig, &mut agents).0, 1 - busy);
    }
}

#[test]
fn unreachable_service_is_tried_once_per_tunnel() {
    let mut rig = Rig::new(1);
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    let client = rig.ask(0, GET);
    let unreachable =
        StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    for _ in 0..2 {
        let (at, stream) = called(&mut rig, &mut agents);
        agents[at].say(&mut rig, stream, unreachable.clone());
    }
    for agent in &mut agents {
        agent.pump(&mut rig);
        assert!(agent.called.is_empty());
    }
    let text = rig.text(client);
    assert!(text.starts_with("HTTP/1.1 502 ") && text.contains("service_unreachable"), "{text}");
}

#[test]
fn error_code_shows_whether_the_request_may_have_run() {
    for (tries, code) in [
        ([false, false], "no_upstream"),
        ([false, true], "upstream_lost"),
        ([true, false], "upstream_lost"),
    ] {
        let mut rig = Rig::new(1);
        let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
        let client = rig.ask(0, GET);
        for started in tries {
            let (at, stream) = called(&mut rig, &mut agents);
            agents[at].reset(&mut rig, stream, started);
        }
        let text = rig.text(client);
        assert!(text.starts_with("HTTP/1.1 502 ") && text.contains(code), "{tries:?}: {text}");
    }
}

#[test]
fn agent_drain_gives_503_for_unstarted_calls_and_502_for_started_calls() {
    for (started, status, code) in [(false, 503, "draining"), (true, 502, "upstream_lost")] {
        let mut rig = Rig::new(1);
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.ask(0, POST);
        let (stream, _) = agent.called(&mut rig);
        let reset = Reset { reason: Reason::Draining, started };
        agent.say(&mut rig, stream, StreamEvent::Reset(reset));
        rig.await_reconnect();
        let text = rig.text(client);
        let head = format!("HTTP/1.1 {status} ");
        assert!(text.starts_with(&head) && text.contains(code), "{text}");
        assert!(!text.contains("this node"), "the error does not blame the node: {text}");
    }
}

#[test]
fn retry_never_uses_the_tunnel_that_failed() {
    for _ in 0..20 {
        let mut rig = Rig::new(1);
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.ask(0, GET);
        let (stream, _) = agent.called(&mut rig);
        agent.reset(&mut rig, stream, false);
        rig.await_reconnect();
        agent.pump(&mut rig);
        assert!(agent.called.is_empty(), "the failed tunnel gets no retry");
        assert_eq!(status(&mut rig, client), 502);
    }
}

#[test]
fn request_is_not_retried_after_its_response_has_started() {
    let mut rig = Rig::new(1);
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    let client = rig.ask(0, GET);
    let (first, stream) = called(&mut rig, &mut agents);
    agents[first].respond(&mut rig, stream, &[("Content-Length", "2")], false);
    agents[first].say(&mut rig, stream, data(b"y", false));
    agents[first].reset(&mut rig, stream, false);
    agents[1 - first].pump(&mut rig);
    assert!(agents[1 - first].called.is_empty());
    assert!(rig.finished.contains(&client), "the client can detect the truncated response");
}

#[test]
fn retry_respects_the_flow_control_window_of_the_new_agent() {
    let window = Limits::default().window_bytes;
    let body = "x".repeat(window);
    let some = window / 2 + 1;
    let head = "GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n";
    let mut rig = Rig::new(1);
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    let client = rig.ask(0, &format!("{head}Content-Length: {}\r\n\r\n", 3 * window));
    let (first, stream) = called(&mut rig, &mut agents);
    rig.receive(client, &body.as_bytes()[..some]);
    agents[first].pump(&mut rig);
    agents[first].say(&mut rig, stream, StreamEvent::Credit(some));
    agents[first].reset(&mut rig, stream, true);
    let (second, stream) = called(&mut rig, &mut agents);
    rig.receive(client, body.as_bytes());
    let events = agents[second].heard(&mut rig, stream);
    let count = |event: &StreamEvent| {
        if let StreamEvent::Data { bytes, .. } = event { bytes.len() } else { 0 }
    };
    assert_eq!(events.iter().map(count).sum::<usize>(), window);
    assert_eq!(agents[second].closed, None, "the tunnel stays open");
}

#[test]
fn client_disconnect_resets_and_releases_its_call() {
    for lost in [true, false] {
        let mut rig = Rig::new(2);
        let mut agent = Agent::online(&mut rig, 1, "a");
        let client = rig.ask(0, GET);
        let (stream, _) = agent.called(&mut rig);
        assert_eq!(rig.calls(), 1);
        if lost {
            rig.lose(client);
        } else {
            rig.eof(client);
            rig.pass(Limits::default().half_close_timeout);
        }
        let events = agent.heard(&mut rig, stream);
        assert!(matches!(events.last(), Some(StreamEvent::Reset(_))), "{events:?}");
        assert_eq!(rig.calls(), 0);
        assert_eq!(agent.tunnel.calls(), 0);
    }
}

#[test]
fn client_write_timeout_resets_and_releases_its_call() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.stall(client);
    agent.respond(&mut rig, stream, &[], false);
    let Limits { heartbeat, write_timeout, .. } = Limits::default();
    let mut passed = Duration::ZERO;
    while passed <= write_timeout {
        rig.pass(heartbeat);
        agent.pump(&mut rig);
        passed += heartbeat;
    }
    assert!(rig.closed.contains(&client));
    let events = agent.heard(&mut rig, stream);
    assert!(matches!(events.last(), Some(StreamEvent::Reset(_))), "{events:?}");
    assert_eq!(rig.calls(), 0);
}

#[test]
fn lost_tunnel_fails_its_calls_and_removes_its_route() {
    for lost in [true, false] {
        let mut rig = Rig::new(2);
        let mut agent = Agent::online(&mut rig, 0, "a");
        let clients = [rig.ask(0, POST), rig.ask(1, POST)];
        agent.pump(&mut rig);
        assert_eq!(rig.calls(), 2);
        if lost {
            rig.lose(agent.at);
        } else {
            rig.eof(agent.at);
        }
        for client in clients {
            assert_eq!(status(&mut rig, client), 502);
        }
        assert_eq!(rig.calls(), 0);
        let gone = |event: &LogEvent| {
            matches!(event, LogEvent::Unregistered { endpoint, .. }
                if endpoint == "a")
        };
        assert!(rig.log_events.iter().any(gone));
        assert_eq!(rig.node.routes().entries().count(), 0);
        rig.await_reconnect();
        for worker in [0, 1] {
            let late = rig.ask(worker, GET);
            let text = rig.text(late);
            assert!(text.contains("\"no_upstream\""), "the endpoint has no upstream: {text}");
        }
    }
}

#[test]
fn silent_agent_is_unregistered_after_two_heartbeats() {
    let mut rig = Rig::new(1);
    let _silent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, POST);
    rig.pass(Limits::default().heartbeat * 2);
    assert_eq!(status(&mut rig, client), 502);
    rig.pass(Limits::default().linger_timeout);
    let gone = LogEvent::Unregistered { endpoint: "a".into(), reason: Reason::HeartbeatTimeout };
    assert!(rig.log_events.contains(&gone), "{:?}", rig.log_events);
}

#[test]
fn call_that_races_with_tunnel_loss_is_retried_on_another_tunnel() {
    let mut rig = Rig::new(2);
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    rig.ask(1, POST);
    let (busy, _) = called(&mut rig, &mut agents);
    // The next call picks the idle agent. That agent's tunnel has just broken, but the client's
    // worker has not been notified yet.
    let late = rig.accept(1, Port::Proxy);
    rig.lose_while(agents[1 - busy].at, late, POST.as_bytes());
    let (stream, _) = agents[busy].called(&mut rig);
    agents[busy].respond(&mut rig, stream, &[], true);
    assert_eq!(status(&mut rig, late), 200);
    assert_eq!(rig.calls(), 1);
}

#[test]
fn all_posts_that_arrive_in_the_same_poll_as_tunnel_loss_are_retried() {
    let mut rig = Rig::new(1);
    let [lost, mut other] = [(); 2].map(|()| Agent::online(&mut rig, 0, "a"));
    let clients = [(); 3 * BATCH].map(|()| rig.accept(0, Port::Proxy));
    rig.lose_behind(&clients, POST.as_bytes(), lost.at);
    for _ in clients {
        let (stream, _) = other.called(&mut rig);
        other.respond(&mut rig, stream, &[], true);
    }
    assert!(clients.into_iter().all(|client| status(&mut rig, client) == 200));
}

#[test]
fn complete_output_of_an_upgraded_stream_outlives_its_agent() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, &GET.replace("Host", "Connection: upgrade\r\nUpgrade: x\r\nHost"));
    let (stream, _) = agent.called(&mut rig);
    agent.interim(&mut rig, stream, 101, &[("Upgrade", "x")]);
    assert_eq!(status(&mut rig, client), 101);
    rig.stall(client);
    agent.say(&mut rig, stream, data(b"last", true));
    rig.lose(agent.at);
    rig.pass(Duration::from_secs(9));
    assert!(!rig.closed.contains(&client));
    rig.take(client, 4);
    assert_eq!(rig.text(client), "last");
    assert!(rig.finished.contains(&client) && rig.closed.contains(&client) && rig.calls() == 0);
}

#[test]
fn upgraded_stream_that_is_reset_right_after_its_end_sends_no_fin_under_load() {
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 1, "a");
    let client = rig.ask(0, &GET.replace("Host", "Connection: upgrade\r\nUpgrade: x\r\nHost"));
    let (stream, _) = agent.called(&mut rig);
    agent.interim(&mut rig, stream, 101, &[("Upgrade", "x")]);
    assert_eq!(status(&mut rig, client), 101);
    let others = [(); BATCH].map(|()| rig.accept(0, Port::Proxy));

    rig.deaf.insert(0);
    agent.say(&mut rig, stream, data(b"last", true));
    agent.say(
        &mut rig,
        stream,
        StreamEvent::Reset(Reset { reason: Reason::Internal, started: true }),
    );
    let [end, reset] = std::mem::take(&mut rig.unheard).try_into().unwrap();
    rig.workers[0].handle(rig.now, Input::Letter(end));
    for (_, conn) in others {
        rig.workers[0].handle(rig.now, Input::Received { conn, bytes: "GET".into() });
    }
    rig.input(0, Input::Letter(reset));
    assert!(rig.closed.contains(&client) && !rig.finished.contains(&client));
}

#[test]
fn agent_gets_response_credit_only_as_the_client_reads() {
    let window = Limits::default().window_bytes;
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 1, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.stall(client);
    let length = (4 * window).to_string();
    agent.respond(&mut rig, stream, &[("Content-Length", &length)], false);
    let credit = |events: Vec<StreamEvent>| -> usize {
        let count =
            |event: StreamEvent| if let StreamEvent::Credit(count) = event { count } else { 0 };
        events.into_iter().map(count).sum()
    };
    assert_eq!(credit(agent.heard(&mut rig, stream)), window);
    agent.say(&mut rig, stream, data(&vec![b'x'; window], false));
    assert_eq!(credit(agent.heard(&mut rig, stream)), 0, "the client has read nothing");
    rig.take(client, usize::MAX);
    assert!(credit(agent.heard(&mut rig, stream)) >= window, "at least one window is returned");
}

#[test]
fn slow_client_misses_early_hints_but_gets_100_continue() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.stall(client);
    let hint = "x".repeat(8_000);
    for _ in 0..200 {
        agent.interim(&mut rig, stream, 103, &[("Link", &hint)]);
    }
    for _ in 0..9 {
        agent.interim(&mut rig, stream, 100, &[]);
    }
    agent.respond(&mut rig, stream, &[], true);
    rig.take(client, usize::MAX);
    let text = rig.text(client);
    let count = |status: &str| text.matches(&format!("HTTP/1.1 {status} ")).count();
    assert!((2..100).contains(&count("103")), "{} hints", count("103"));
    assert_eq!((count("100"), count("200")), (1, 1));
}

#[test]
fn internal_and_hop_by_hop_headers_are_not_forwarded() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, head) = agent.called(&mut rig);
    assert_eq!(head.fields.get("x-pico-endpoint"), None);
    let fields = [("X-Pico-Secret", "1"), ("Keep-Alive", "timeout=5"), ("X", "y")];
    agent.respond(&mut rig, stream, &fields, true);
    let text = rig.text(client).to_lowercase();
    assert!(text.contains("\r\nx: y\r\n"), "{text}");
    assert!(!text.contains("\nx-pico") && !text.contains("keep-alive"), "{text}");
}

#[test]
fn closing_tunnel_accepts_no_new_calls() {
    let mut rig = Rig::new(1);
    let _silent = Agent::online(&mut rig, 0, "a");
    rig.pass(Limits::default().heartbeat * 2);
    let client = rig.ask(0, GET);
    rig.pass(Limits::default().linger_timeout);
    assert_eq!(status(&mut rig, client), 502);
}
