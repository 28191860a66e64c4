//! How an agent forwards calls: connection pooling, bodies, truncation, aborts and upgrades.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{OK, Rig, SERVICE, answered, data, pooled, settings, up};
use pico_core::agent::{HostHeader, Message};
use pico_core::host::{Host as _, Input};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::time::Duration;

#[test]
fn pool_reuses_the_most_recently_used_connection_first() {
    let (mut rig, mut node, first) = pooled();
    let one = node.call(&mut rig, "GET", &[], true);
    let two = node.call(&mut rig, "GET", &[], true);
    let second = rig.dialed(SERVICE);
    rig.connect(second);
    answered(&mut rig, &mut node, first, one);
    answered(&mut rig, &mut node, second, two);
    rig.text(first);
    rig.text(second);
    node.call(&mut rig, "GET", &[], true);
    assert_eq!(rig.text(first), "");
    assert!(rig.text(second).starts_with("GET /path?query HTTP/1.1\r\n"));
}

#[test]
fn paused_agent_refuses_new_calls_and_finishes_calls_in_flight() {
    let (mut rig, mut node, local) = pooled();
    let first = node.call(&mut rig, "GET", &[], true);
    rig.input(Input::Letter(Message::Pause(true)));
    let refused = node.call(&mut rig, "GET", &[], true);
    assert_eq!(node.heard(refused), ["Paused false"]);
    answered(&mut rig, &mut node, local, first);
    rig.input(Input::Letter(Message::Pause(false)));
    rig.text(local);
    node.call(&mut rig, "GET", &[], true);
    assert!(!rig.text(local).is_empty());
}

#[test]
fn connection_with_expiring_keys_is_closed_after_its_call() {
    let (mut rig, _, idle) = pooled();
    rig.input(Input::Expiring { conn: idle });
    assert!(rig.closed.contains(&idle));

    let (mut rig, mut node, local) = pooled();
    let call = node.call(&mut rig, "GET", &[], true);
    rig.input(Input::Expiring { conn: local });
    assert!(!rig.text(local).is_empty());
    answered(&mut rig, &mut node, local, call);
    assert!(rig.closed.contains(&local));
}

/// NTLM and Negotiate authenticate the whole connection, not just one request (RFC 4559, section
/// 6).
#[test]
fn ntlm_or_negotiate_connection_is_not_reused_for_other_clients() {
    for (field, lent) in [
        (("Authorization", "NTLM TlRMTVNTUAAB"), false),
        (("authorization", "negotiate  YII="), false),
        (("AUTHORIZATION", "Negotiate\tYII="), false),
        (("Authorization", "Basic eDp5, NTLM TlRMTVNTUAAB"), false),
        (("Proxy-Authorization", "Negotiate YII="), false),
        (("Authorization", "Basic bnRsbQ=="), true),
        (("Authorization", "Bearer ntlm"), true),
        (("X-Authorization", "NTLM TlRMTVNTUAAB"), true),
    ] {
        // Test both a new connection and one that has already served other requests.
        for used in [false, true] {
            let (mut rig, mut node, mut local) = pooled();
            if !used {
                node.call(&mut rig, "GET", &[], true);
            }
            let call = node.call(&mut rig, "GET", &[field], true);
            if !used {
                local = rig.dialed(SERVICE);
                rig.connect(local);
            }
            answered(&mut rig, &mut node, local, call);
            assert_eq!(!rig.closed.contains(&local), lent, "{field:?}");
            rig.text(local);
            node.call(&mut rig, "GET", &[], true);
            assert_eq!(!rig.text(local).is_empty(), lent, "{field:?}");
        }
    }
}

#[test]
fn full_pool_keeps_its_oldest_connection_to_measure_keep_alive() {
    let limits = Limits { pool_idle: 2, ..Limits::default() };
    let mut rig = Rig::limited(settings(&["a"]), 7, limits);
    let mut node = rig.online();
    let mut open = || {
        let call = node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        (local, call)
    };
    let all = [open(), open(), open()];
    for (local, call) in all {
        answered(&mut rig, &mut node, local, call);
    }
    let closed = all.map(|(local, _)| rig.closed.contains(&local));
    assert_eq!(closed, [false, true, false]);
}

#[test]
fn idle_connections_close_before_the_keep_alive_timeout_of_the_service() {
    for (field, ms) in [
        ("", 1000),
        ("Keep-Alive: timeout=5\r\n", 4000),
        ("Keep-Alive: max=9, timeout=1\r\n", 500),
        ("Keep-Alive: timeout=x\r\n", 1000),
        ("Keep-Alive: timeout=0\r\n", 0),
    ] {
        let (mut rig, mut node) = up();
        node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n{field}\r\n");
        rig.receive(local, head.as_bytes());
        if ms > 0 {
            rig.wait(Duration::from_millis(ms - 1));
            assert!(!rig.closed.contains(&local), "{field}");
            rig.wait(Duration::from_millis(1));
        }
        assert!(rig.closed.contains(&local), "{field}");
        node.call(&mut rig, "GET", &[], true);
        rig.dialed(SERVICE);
    }
}

/// See RFC 9112, section 9.5. A service logs a connection reset as an error of its client.
#[test]
fn finished_service_connection_is_closed_with_fin() {
    for (field, wait) in
        [("", 1000), ("Keep-Alive: timeout=0\r\n", 0), ("Connection: close\r\n", 0)]
    {
        let (mut rig, mut node) = up();
        node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n{field}\r\n");
        rig.receive(local, head.as_bytes());
        rig.wait(Duration::from_millis(wait));
        assert!(rig.finished.contains(&local) && rig.closed.contains(&local), "{field}");
    }
    let (mut rig, mut node) = up();
    node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.receive(local, b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    rig.input(Input::Eof { conn: local });
    assert!(
        rig.finished.contains(&local) && rig.closed.contains(&local),
        "the service closed first"
    );
}

#[test]
fn malformed_or_missing_service_response_is_reported_as_bad_response() {
    for (answer, why) in [
        (&b"SSH-2.0-OpenSSH\r\n\r\n"[..], "line 1, SSH-2.0-OpenSSH: expected a status line like "),
        (
            b"HTTP/1.1 200 OK\r\nSet-Cookie s=1\r\n\r\n",
            "line 2, Set-Cookie: expected a header name ",
        ),
        (
            b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
            "Content-Length: expected a single decimal",
        ),
        (
            b"HTTP/1.1 200 OK\r\nContent-",
            "the connection closed before the end of the response headers",
        ),
        (b"", "the connection closed without a response"),
    ] {
        let (mut rig, mut node) = up();
        let call = node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        if !answer.is_empty() {
            rig.receive(local, answer);
        }
        rig.input(Input::Eof { conn: local });
        node.pump(&mut rig);
        assert_eq!(node.heard(call), ["BadResponse true"], "{}", answer.escape_ascii());
        let log_events = rig.take_log_events();
        let told = log_events.iter().find_map(|event| {
            if let LogEvent::BadResponse { defect, .. } = event {
                Some(defect.to_string())
            } else {
                None
            }
        });
        assert!(told.as_ref().is_some_and(|told| told.starts_with(why)), "{told:?}");
    }
}

#[test]
fn a_truncated_body_never_looks_complete() {
    let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n";
    let length = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello";
    let close = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nhello";
    for (answer, reset) in
        [(&chunked[..], false), (&chunked[..], true), (&length[..], false), (&close[..], true)]
    {
        let (mut rig, mut node) = up();
        let call = node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        rig.receive(local, answer);
        if reset {
            rig.lose(local);
        } else {
            rig.input(Input::Eof { conn: local });
        }
        node.pump(&mut rig);
        let heard = node.heard(call);
        assert_eq!(heard[..2], ["200", "hello"], "{}", answer.escape_ascii());
        assert!(heard[2].ends_with(" true"), "a reset: {heard:?}");
    }
}

#[test]
fn request_body_is_buffered_until_the_service_connects() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "POST", &[("Content-Length", "8")], false);
    node.say(&mut rig, call, data(b"abcd", false));
    node.say(&mut rig, call, data(b"efgh", true));
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(rig.text(local).ends_with("\r\n\r\nabcdefgh"));
    answered(&mut rig, &mut node, local, call);
}

#[test]
fn canceled_call_closes_its_pending_or_open_service_connection() {
    for connected in [false, true] {
        let (mut rig, mut node) = up();
        let call = node.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        if connected {
            rig.connect(local);
        }
        let reset = Reset { reason: Reason::Canceled, started: true };
        node.say(&mut rig, call, StreamEvent::Reset(reset));
        assert!(rig.closed.contains(&local), "connected: {connected}");
        assert_eq!(rig.agent.calls(), 0);
    }
}

#[test]
fn a_tunnel_that_dies_aborts_its_calls() {
    let (mut rig, mut node) = up();
    node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.lose(node.conn);
    assert!(rig.closed.contains(&local));
    assert_eq!(rig.agent.calls(), 0);
}

#[test]
fn early_response_and_close_end_an_unfinished_upload() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "POST", &[("Content-Length", "99")], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.receive(local, b"HTTP/1.1 413 Too Big\r\nContent-Length: 2\r\n\r\nno");
    rig.input(Input::Eof { conn: local });
    node.pump(&mut rig);
    assert_eq!(node.heard(call)[..2], ["413", "no."]);
    assert_eq!(rig.agent.calls(), 0);
    assert!(rig.closed.contains(&local), "the connection is not reusable");
}

#[test]
fn upgraded_stream_forwards_bytes_and_fin_in_both_directions() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "GET", &[("Upgrade", "echo")], false);
    node.say(&mut rig, call, data(b"early ", false));
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    let asked = rig.text(local);
    assert!(asked.contains("Upgrade: echo\r\n") && asked.contains("Connection: Upgrade\r\n"));
    assert!(!asked.contains("early"), "early data waits for the 101");
    rig.receive(
        local,
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\nfirst",
    );
    node.pump(&mut rig);
    assert_eq!(rig.text(local), "early ");
    node.say(&mut rig, call, data(b"more", true));
    assert_eq!(rig.text(local), "more");
    assert!(rig.finished.contains(&local));
    rig.receive(local, b" last");
    rig.input(Input::Eof { conn: local });
    node.pump(&mut rig);
    assert_eq!(node.heard(call).concat(), "101first last.");
    assert_eq!(rig.agent.calls(), 0);
    assert!(rig.closed.contains(&local));
}

#[test]
fn declined_upgrade_is_an_ordinary_response_and_keeps_the_connection() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "GET", &[("Upgrade", "echo")], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    answered(&mut rig, &mut node, local, call);
    node.say(&mut rig, call, data(b"", true));
    assert_eq!(rig.agent.calls(), 0);
    rig.text(local);
    node.call(&mut rig, "GET", &[], true);
    assert!(rig.text(local).starts_with("GET "), "the connection is reused");
}

#[test]
fn host_header_follows_the_listener_setting() {
    for (header, host) in [
        (HostHeader::Keep, "example.com"),
        (HostHeader::Rewrite, "127.0.0.1:3000"),
        (HostHeader::Value("other.test".into()), "other.test"),
    ] {
        let mut settings = settings(&["a"]);
        settings.listeners[0].host_header = header;
        let mut rig = Rig::new(settings);
        let mut node = rig.online();
        node.call(&mut rig, "GET", &[("X-Pico-Endpoint", "a"), ("Accept", "x")], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        let text = rig.text(local);
        assert_eq!(text, format!("GET /path?query HTTP/1.1\r\nHost: {host}\r\nAccept: x\r\n\r\n"));
    }
}

#[test]
fn request_without_host_gets_the_service_address_or_the_configured_host() {
    for (header, host) in [
        (HostHeader::Keep, " 127.0.0.1:3000"),
        (HostHeader::Rewrite, " 127.0.0.1:3000"),
        (HostHeader::Value("other.test".into()), " other.test"),
    ] {
        let mut settings = settings(&["a"]);
        settings.listeners[0].host_header = header;
        let mut rig = Rig::new(settings);
        let mut node = rig.online();
        node.call_bare(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        assert_eq!(rig.text(local), format!("GET /path?query HTTP/1.1\r\nHost:{host}\r\n\r\n"));
    }
}

#[test]
fn bodies_larger_than_any_window_pass_both_ways() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "POST", &[], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", 40 * 30_000);
    rig.receive(local, head.as_bytes());
    let mut heard = 0;
    let mut sent = 0;
    for round in 0..40 {
        let end = round == 39;
        node.say(&mut rig, call, data(&vec![b'z'; 30_000], end));
        rig.receive(local, &vec![b'x'; 30_000]);
        node.pump(&mut rig);
        heard += node.heard(call).iter().map(|text| text.matches('x').count()).sum::<usize>();
        sent += rig.text(local).matches('z').count();
    }
    assert_eq!((heard, sent), (40 * 30_000, 40 * 30_000));
    assert_eq!(rig.agent.calls(), 0);
}

#[test]
fn excess_interim_responses_are_dropped_when_the_tunnel_is_congested() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.stuck.push(node.conn);
    let hint = format!("HTTP/1.1 103 Early Hints\r\nLink: {}\r\n\r\n", "x".repeat(8000));
    for _ in 0..200 {
        rig.receive(local, hint.as_bytes());
    }
    let waits = rig.agent.outbox(node.conn).unwrap().len();
    assert!(waits < 300_000, "{waits} bytes are queued");
    // The first `100 Continue` must be forwarded, because the client may be waiting for it.
    for _ in 0..9 {
        rig.receive(local, b"HTTP/1.1 100 Continue\r\n\r\n");
    }
    rig.receive(local, OK);
    rig.stuck.clear();
    rig.write(node.conn);
    rig.settle();
    node.pump(&mut rig);
    let heard = node.heard(call);
    assert!(heard.len() > 10, "the first interim responses are forwarded");
    assert_eq!(heard[heard.len() - 4..], ["103", "100", "200", "hi."]);
}

#[test]
fn trailers_on_an_upgraded_request_half_close_the_connection() {
    for early in [true, false] {
        let (mut rig, mut node) = up();
        let call = node.call(&mut rig, "POST", &[("Upgrade", "echo")], false);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        let asked = rig.text(local);
        assert!(asked.contains("Connection: Upgrade\r\n"), "a POST can upgrade too: {asked}");
        let trailers = || StreamEvent::Trailers(pico_core::head::Fields::new());
        if early {
            node.say(&mut rig, call, trailers());
        }
        let switch =
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n";
        rig.receive(local, switch);
        node.pump(&mut rig);
        if !early {
            node.say(&mut rig, call, trailers());
        }
        assert!(rig.finished.contains(&local), "early: {early}");
        rig.input(Input::Eof { conn: local });
        node.pump(&mut rig);
        assert_eq!(node.heard(call).concat(), "101.");
        assert_eq!(rig.agent.calls(), 0);
    }
}

#[test]
fn x_pico_headers_and_trailers_are_stripped_in_both_directions() {
    let (mut rig, mut node) = up();
    let call = node.call(&mut rig, "POST", &[("x-pico-a", "1")], false);
    let mut trailers = pico_core::head::Fields::new();
    trailers.push(b"x-pico-b", b"1");
    trailers.push(b"x-sum", b"1");
    node.say(&mut rig, call, StreamEvent::Trailers(trailers));
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    let asked = rig.text(local);
    assert!(asked.contains("x-sum") && !asked.contains("x-pico"), "{asked}");
    let answer = b"HTTP/1.1 200 OK\r\nX-Pico-C: 1\r\nTransfer-Encoding: chunked\r\n\r\n\
        0\r\nX-Pico-D: 1\r\nX-Sum: 2\r\n\r\n";
    rig.receive(local, answer);
    node.pump(&mut rig);
    let said = format!("{:?}", node.said).to_lowercase();
    assert!(said.contains("x-sum") && !said.contains("x-pico"), "{said}");
    assert_eq!(node.heard(call), ["200", "trailers"]);
}

#[test]
fn awaits_rest_is_true_only_while_a_response_is_incomplete() {
    let (mut rig, mut node, local) = pooled();
    node.call(&mut rig, "GET", &[], true);
    rig.text(local);
    let (head, body) = OK.split_at(OK.len() - 2);
    rig.receive(local, head);
    assert!(rig.agent.awaits_rest(local));
    rig.receive(local, body);
    assert!(!rig.agent.awaits_rest(local));
}
