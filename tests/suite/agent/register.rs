//! How an agent registers its endpoints: dialing, rejections, backoff and draining nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Rig, SERVER, SERVICE, settings};
use pico_core::agent::BearerToken;
use pico_core::host::{Fault, Input};
use pico_core::log_event::{DisconnectReason, LogEvent, ProxyError};
use pico_core::rpc;
use proptest::prelude::*;
use std::time::Duration;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi";

#[test]
fn registration_request_has_the_path_prefix_endpoint_and_token() {
    let mut settings = settings(&["my-end"]);
    settings.server.prefix = "/below/".into();
    settings.token = Some(BearerToken("secret".into()));
    let mut rig = Rig::new(settings);
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let asked = rig.text(conn);
    assert!(asked.starts_with("GET /below/pico/v1/listener/my-end HTTP/1.1\r\n"), "{asked}");
    assert!(asked.contains("Authorization: Bearer secret\r\n"), "{asked}");
    assert!(asked.to_lowercase().contains("host: 127.0.0.1:8002\r\n"), "{asked}");
}

#[test]
fn agent_is_online_after_the_first_ping() {
    let mut rig = Rig::new(settings(&["a"]));
    rig.online();
}

#[test]
fn public_urls_are_logged_once_online_and_on_each_change() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut node = rig.reach(0);
    let urls = |list: &[&str]| list.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
    for list in [&["https://a.x"][..], &["https://a.x"], &["https://b.x", "https://a.x"], &[]] {
        node.rpc(&mut rig, rpc::Input::Urls(urls(list)));
    }
    let log_events = rig.take_log_events();
    assert!(matches!(log_events[0], LogEvent::Online { .. }), "{log_events:?}");
    let told = log_events[1..].iter().map(|event| {
        let LogEvent::PublicUrls { urls, .. } = event else { panic!("{event:?}") };
        urls.join(" ")
    });
    assert_eq!(told.collect::<Vec<_>>(), ["https://a.x", "https://b.x https://a.x", ""]);
}

#[test]
fn permanent_refusals_stop_the_listener_and_temporary_ones_are_retried() {
    let body = "{\"error\":\"no\", \"code\" : \"forbidden\",\"request_id\":\"1\"}";
    for (status, ends) in [
        (400, true),
        (401, true),
        (403, true),
        (404, false),
        (408, false),
        (426, false),
        (429, false),
        (500, false),
        (502, false),
        (503, false),
    ] {
        let mut rig = Rig::new(settings(&["a"]));
        let length = body.len();
        rig.answer(&format!("HTTP/1.1 {status} No\r\nContent-Length: {length}\r\n\r\n{body}"));
        assert_eq!(rig.done, ends, "{status}");
        assert_eq!(rig.agent.failed(), ends, "{status}");
        let log_events = rig.take_log_events();
        match &log_events[..] {
            [LogEvent::Rejected { endpoint, status: told, code, .. }] if ends => {
                assert_eq!((&endpoint[..], *told, &code[..]), ("a", status, "forbidden"));
            }
            [LogEvent::Offline { why, .. }] if !ends => {
                assert_eq!(*why, DisconnectReason::Status(status));
            }
            other => panic!("{status}: {other:?}"),
        }
    }
}

#[test]
fn refusal_without_a_complete_error_code_is_retried() {
    let by_gateway = DisconnectReason::Fault(Fault::Proxy(ProxyError::Status(401)));
    for how in ["eof", "lost", "silence"] {
        let mut rig = Rig::new(settings(&["a"]));
        let conn = rig.answer("HTTP/1.1 401 No\r\nContent-Length: 99\r\n\r\n{\"code\":\"unau");
        match how {
            "eof" => rig.input(Input::Eof { conn }),
            "lost" => rig.lose(conn),
            _ => rig.wait(Duration::from_secs(10)),
        }
        let log_events = rig.take_log_events();
        assert!(
            matches!(
                log_events[..],
                [LogEvent::Offline { why, .. }] if why == by_gateway
            ),
            "{log_events:?}"
        );
        assert!(!rig.done, "{how}");
    }
}

#[test]
fn refusal_is_permanent_only_if_its_body_has_picos_error_format() {
    for (code, more, ends) in [
        ("invalid_token", "error", false),
        ("invalid_token", "request_id", true),
        ("unauthenticated", "message", false),
        ("unauthenticated", "msg", false),
    ] {
        let mut rig = Rig::new(settings(&["a"]));
        let body = format!("{{\"code\":\"{code}\",\"{more}\":\"\"}}");
        rig.answer(&format!("HTTP/1.1 401 No\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
        assert_eq!(rig.done, ends);
    }
}

#[test]
fn denial_by_a_gateway_is_reported_as_a_proxy_error_with_the_usual_backoff() {
    for status in [401, 403] {
        let by_gateway = DisconnectReason::Fault(Fault::Proxy(ProxyError::Status(status)));
        for (body, expected) in
            [("<html>", by_gateway), (r#"{"code":"forbidden"}"#, DisconnectReason::Status(status))]
        {
            let mut options = settings(&["a"]);
            options.can_refresh_token = true;
            let (mut rig, length) = (Rig::new(options), body.len());
            rig.answer(&format!("HTTP/1.1 {status} No\r\nContent-Length: {length}\r\n\r\n{body}"));
            let log_events = rig.take_log_events();
            let [LogEvent::Offline { why, retry, .. }] = log_events[..] else {
                panic!("{log_events:?}")
            };
            assert_eq!(why, expected);
            assert!(retry < Duration::from_secs(1));
        }
    }
}

#[test]
fn one_refused_listener_does_not_stop_the_others() {
    let mut rig = Rig::new(settings(&["a", "b"]));
    rig.answer("HTTP/1.1 403 No\r\nContent-Length: 20\r\n\r\n{\"code\":\"forbidden\"}");
    assert!(!rig.done);
    rig.take_log_events();
    let mut node = rig.online();
    rig.drain();
    node.pump(&mut rig);
    assert!(rig.done);
    assert!(!rig.agent.failed());
}

#[test]
fn addresses_are_tried_in_order_and_resolved_again_when_all_fail() {
    let mut settings = settings(&["a", "b"]);
    settings.server.host = "pico.test".into();
    let mut rig = Rig::new(settings);
    assert_eq!(rig.asks.len(), 1, "the listeners share one lookup");
    let (ask, host) = rig.asks.pop_front().unwrap();
    assert_eq!(host, "pico.test");
    let result = Ok(vec!["10.0.0.1:8002".parse().unwrap(), "10.0.0.2:8002".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    assert_eq!(rig.dials.len(), 2);
    for _ in 0..2 {
        let conn = rig.dialed(SERVER);
        rig.refuse(conn);
    }
    assert_eq!(rig.log_events, [], "the second address is still to be tried");
    let (first, second) = (rig.dialed(SERVER), rig.dialed(SERVER));
    rig.refuse(first);
    rig.wait(Duration::from_secs(5));
    assert!(rig.closed.contains(&second), "a dial that takes too long is dropped");
    let why: Vec<_> = rig.take_log_events();
    let LogEvent::Offline { server, why: DisconnectReason::Fault(Fault::Refused), .. } = &why[0]
    else {
        panic!("{why:?}")
    };
    assert_eq!(server, "10.0.0.1:8002", "the address that was tried last");
    let timed = |n: &LogEvent| {
        matches!(n, LogEvent::Offline { why: DisconnectReason::Fault(Fault::TimedOut), .. })
    };
    assert!(why.iter().any(timed), "{why:?}");
    rig.wait(Duration::from_secs(1));
    assert!(!rig.asks.is_empty(), "the name is resolved again");
}

#[test]
fn dns_timeout_counts_as_a_failed_attempt() {
    let mut settings = settings(&["a"]);
    settings.server.host = "pico.test".into();
    let mut rig = Rig::new(settings);
    let (ask, _) = rig.asks.pop_front().unwrap();
    rig.wait(Duration::from_secs(5));
    let log_events = rig.take_log_events();
    let [LogEvent::Offline { service, server, .. }] = &log_events[..] else {
        panic!("{log_events:?}")
    };
    assert_eq!((&**service, &**server), (&*place(SERVICE), &*format!("pico.test:{SERVER}")));
    rig.input(Input::Resolved { ask, result: Ok(vec!["10.0.0.1:8002".parse().unwrap()]) });
    assert!(rig.dials.is_empty(), "a late DNS answer is ignored");
    rig.wait(Duration::from_secs(1));
    assert_eq!(rig.asks.len(), 1);
}

#[test]
fn handshake_with_a_silent_server_times_out() {
    let mut rig = Rig::new(settings(&["a"]));
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    rig.wait(Duration::from_secs(10));
    assert!(rig.closed.contains(&conn));
    let log_events = rig.take_log_events();
    let timed = DisconnectReason::HandshakeTimeout;
    assert!(
        matches!(log_events[..], [LogEvent::Offline { why, .. }] if why == timed),
        "{log_events:?}"
    );
}

#[test]
fn a_silent_node_is_noticed_by_the_heartbeat() {
    let mut rig = Rig::new(settings(&["a"]));
    rig.online();
    rig.wait(Duration::from_secs(40));
    assert!(
        rig.log_events.iter().any(|event| matches!(event, LogEvent::Offline { .. })),
        "{:?}",
        rig.log_events
    );
    assert!(!rig.dials.is_empty());
}

#[test]
fn calls_finish_on_a_draining_node_while_a_new_tunnel_opens() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    let call = old.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.wait(Duration::from_secs(9));
    old.pump(&mut rig);
    rig.wait(Duration::from_secs(5));
    old.pump(&mut rig);
    old.rpc(&mut rig, rpc::Input::Drain);
    assert!(!rig.closed.contains(&old.conn));
    rig.wait(Duration::from_millis(100));
    let mut new = rig.online();
    assert!(!rig.closed.contains(&old.conn), "calls in flight finish on the old tunnel");
    rig.receive(local, OK);
    old.pump(&mut rig);
    assert_eq!(old.heard(call), ["200", "hi."]);
    rig.input(Input::Eof { conn: old.conn });
    rig.lose(old.conn);
    assert_eq!(rig.take_log_events(), [], "closing the old tunnel is not logged");
    new.call(&mut rig, "GET", &[], true);
    assert_eq!(
        rig.text(local).matches("GET ").count(),
        2,
        "both tunnels share one connection pool"
    );
}

#[test]
fn old_tunnel_drains_only_after_its_replacement_has_had_time_to_propagate() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    old.rpc(&mut rig, rpc::Input::Drain);
    let asked = rig.now;
    while rig.now - asked < Duration::from_secs(7) {
        rig.redial();
        let conn = rig.dialed(SERVER);
        rig.refuse(conn);
        old.pump(&mut rig);
    }
    assert!(!old.peer_drains, "there is no replacement tunnel yet");
    rig.redial();
    rig.take_log_events();
    let mut new = rig.online();
    let call = old.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    for _ in 0..4 {
        rig.wait(Duration::from_secs(1));
        old.pump(&mut rig);
        new.pump(&mut rig);
    }
    assert!(!old.peer_drains, "the new route has not propagated yet");
    rig.wait(Duration::from_secs(1));
    old.pump(&mut rig);
    assert!(old.peer_drains && !old.closed, "calls in flight finish on the old tunnel");
    rig.receive(local, OK);
    old.pump(&mut rig);
    assert_eq!(old.heard(call), ["200", "hi."]);
    assert!(old.closed && !new.peer_drains);
    assert_eq!(rig.take_log_events(), [], "closing the old tunnel is not logged");
}

#[test]
fn old_tunnel_to_a_draining_node_is_kept_while_its_replacement_is_down() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    old.rpc(&mut rig, rpc::Input::Drain);
    rig.wait(Duration::from_millis(100));
    let new = rig.online();
    rig.lose(new.conn);
    rig.wait(Duration::from_secs(6));
    old.pump(&mut rig);
    assert!(!old.peer_drains && !rig.closed.contains(&old.conn));
}

fn moving() -> LogEvent {
    LogEvent::Moving { endpoint: "a".into(), service: place(SERVICE), node: "node".into() }
}

/// Formats a loopback address as it appears in the agent's events.
fn place(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

const DRAINING: &str = "HTTP/1.1 503 No\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n";

#[test]
fn reconnects_during_a_node_drain_are_paced_and_not_logged_as_an_outage() {
    for seed in 0..64 {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        let mut node = rig.online();
        node.rpc(&mut rig, rpc::Input::Drain);
        let told = rig.now;
        let (mut asked, mut last) = (0, told);
        loop {
            rig.redial();
            if rig.now - told >= Duration::from_secs(5) {
                break;
            }
            assert!(rig.now - last <= Duration::from_millis(1500), "the agent retries promptly");
            last = rig.now;
            rig.answer(DRAINING);
            asked += 1;
        }
        assert!((4..=6).contains(&asked), "{asked} times");
        assert_eq!(rig.take_log_events(), [moving()], "the old tunnel keeps the endpoint online");
        rig.lose(node.conn);
        assert!(matches!(rig.take_log_events()[..], [LogEvent::Offline { .. }]));
    }
}

#[test]
fn next_address_is_tried_immediately_after_a_503() {
    let mut settings = settings(&["a"]);
    settings.server.host = "pico.test".into();
    let mut rig = Rig::new(settings);
    let (ask, _) = rig.asks.pop_front().unwrap();
    let result = Ok(vec!["10.0.0.1:8002".parse().unwrap(), "10.0.0.2:8002".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    let begun = rig.now;
    rig.answer(DRAINING);
    assert_eq!(rig.dials.front().unwrap().1.ip().to_string(), "10.0.0.1", "the other address");
    rig.answer(DRAINING);
    assert_eq!((rig.now, rig.dials.len()), (begun, 0));
    let log_events = rig.take_log_events();
    let [LogEvent::Offline { why: DisconnectReason::Status(503), retry, .. }] = log_events[..]
    else {
        panic!("{log_events:?}")
    };
    assert!(retry >= Duration::from_secs(1));
}

#[test]
fn retry_after_from_one_address_is_honored_when_the_next_address_fails() {
    let fails: [fn(&mut Rig); 3] = [
        |rig| {
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
        },
        |_| {},
        |rig| {
            let conn = rig.dialed(SERVER);
            rig.connect(conn);
            rig.input(Input::Lost { conn, fault: Fault::Reset });
        },
    ];
    for fail in fails {
        let mut settings = settings(&["a"]);
        settings.server.host = "pico.test".into();
        let mut rig = Rig::new(settings);
        let (ask, _) = rig.asks.pop_front().unwrap();
        let result = Ok(vec!["10.0.0.1:8002".parse().unwrap(), "10.0.0.2:8002".parse().unwrap()]);
        rig.input(Input::Resolved { ask, result });
        rig.answer("HTTP/1.1 503 No\r\nRetry-After: 4\r\nContent-Length: 0\r\n\r\n");
        fail(&mut rig);
        // An unanswered dial times out within 5 s.
        rig.wait(Duration::from_secs(5));
        let log_events = rig.take_log_events();
        let [LogEvent::Offline { why: DisconnectReason::Fault(_), retry, .. }] = log_events[..]
        else {
            panic!("{log_events:?}")
        };
        assert!(retry >= Duration::from_secs(4), "{log_events:?}");
    }
}

#[test]
fn retry_after_is_honored_with_bounded_backoff_and_ignored_if_invalid() {
    let waits = |said: &str| {
        let mut rig = Rig::new(settings(&["a"]));
        let answer = format!("HTTP/1.1 503 No\r\nRetry-After: {said}\r\nContent-Length: 0\r\n\r\n");
        let wait = |_| {
            rig.redial();
            rig.answer(&answer);
            let log_events = rig.take_log_events();
            let [LogEvent::Offline { retry, .. }] = log_events[..] else {
                panic!("{log_events:?}")
            };
            retry.as_millis()
        };
        (0..5).map(wait).collect::<Vec<_>>()
    };
    let kept = waits("1");
    for (wait, least) in kept.iter().zip([1000, 2000, 4000, 4000, 4000]) {
        assert!((least..=least * 2).contains(wait), "{kept:?}");
    }
    assert!(waits("3600").iter().all(|wait| *wait == 15_000));
    for nothing in ["", "-1", "1.5", "soon", "Fri, 31 Dec 1999 23:59:59 GMT", "0"] {
        assert!(waits(nothing)[0] <= 100, "{nothing:?}");
    }
    assert!(waits("99999999999999999999999")[0] <= 100, "an overflowing value is ignored");
}

#[test]
fn losing_a_draining_tunnel_does_not_change_the_scheduled_reconnect() {
    let mut rig = Rig::new(settings(&["a"]));
    let mut old = rig.online();
    old.rpc(&mut rig, rpc::Input::Drain);
    let told = rig.now;
    assert_eq!(rig.take_log_events(), [moving()]);
    rig.lose(old.conn);
    let log_events = rig.take_log_events();
    let [LogEvent::Offline { retry, .. }] = log_events[..] else { panic!("{log_events:?}") };
    assert!(rig.dials.is_empty());
    rig.redial();
    assert_eq!(rig.now, told + retry, "the agent redials at the reported time");
    rig.wait(Duration::from_secs(1));
    rig.online();
}

proptest! {
    #[test]
    fn backoff_is_exponential_with_full_jitter_and_a_cap(seed: u64) {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        let mut cap = Duration::from_millis(100);
        let mut outage = Duration::ZERO;
        for _ in 0..14 {
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
            let notes = rig.take_log_events();
            let [LogEvent::Offline { retry, .. }] = notes[..] else { panic!("{notes:?}") };
            prop_assert!(retry <= cap, "{retry:?} of at most {cap:?}");
            prop_assert!(retry <= (outage * 3).max(Duration::from_secs(1)), "{retry:?} {outage:?}");
            outage += retry;
            if let Some(early) = retry.checked_sub(Duration::from_nanos(1)) {
                rig.wait(early);
                prop_assert!(rig.dials.is_empty());
            }
            rig.wait(Duration::from_nanos(1));
            cap = (cap * 2).min(Duration::from_secs(15));
        }
    }

    #[test]
    fn backoff_resets_only_after_a_stable_connection(seed: u64, held_ms in 0_u64..20_000) {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        for _ in 0..8 {
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
            rig.redial();
        }
        let mut node = rig.online();
        for _ in 0..held_ms / 1000 {
            rig.wait(Duration::from_secs(1));
            node.pump(&mut rig);
        }
        rig.wait(Duration::from_millis(held_ms % 1000));
        rig.lose(node.conn);
        let notes = rig.take_log_events();
        let [.., LogEvent::Offline { retry, .. }] = notes[..] else { panic!("{notes:?}") };
        let cap = if held_ms >= 10_000 { 100 } else { 15_000 };
        prop_assert!(retry <= Duration::from_millis(cap));
    }
}

#[test]
fn jittered_backoff_gets_close_to_its_cap() {
    let longest = (0..64).map(|seed| {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        for _ in 0..9 {
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
            rig.redial();
        }
        let mut longest = Duration::ZERO;
        for event in rig.take_log_events() {
            if let LogEvent::Offline { retry, .. } = event {
                longest = longest.max(retry);
            }
        }
        longest
    });
    assert!(longest.max().unwrap() > Duration::from_secs(12), "jitter reaches its bound");
}

#[test]
fn a_reset_after_an_unanswered_ping_is_reported_as_a_timeout() {
    for (seconds, fault) in [(1, Fault::Reset), (16, Fault::TimedOut)] {
        let (mut rig, node) = crate::agent::kit::up();
        rig.wait(Duration::from_secs(seconds));
        rig.lose(node.conn);
        let log_events = rig.take_log_events();
        let is_expected = |event| {
            matches!(event, &LogEvent::Offline { why, .. }
                if why == DisconnectReason::Fault(fault))
        };
        assert!(log_events.iter().any(is_expected), "{log_events:?}");
    }
}
