//! An agent's TCP listeners (`spec/tcp.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod resumption;

use crate::agent::kit::{Node, Rig, SERVER, SERVICE, data, settings, up};
use crate::node::kit::public_rule;
use pico_core::Reason;
use pico_core::agent::{HealthCheck, HealthProbe, ListenerId, Message, Options, TcpOptions};
use pico_core::host::{Host as _, Input};
use pico_core::id::{ConnId, StreamId};
use pico_core::internal::agent::ProxyProtocol;
use pico_core::internal::proxy_protocol::encode_v2;
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

const FIELDS: [(&str, &str); 3] = [
    ("upgrade", "pico-tcp"),
    ("x-pico-client", "192.0.2.7"),
    ("x-pico-addresses", "192.0.2.7:5 192.0.2.1:22"),
];

fn options(proxy_protocol: Option<ProxyProtocol>) -> Options {
    let (mut options, mut tcp) = (settings(&["a"]), TcpOptions::default());
    tcp.proxy_protocol = proxy_protocol;
    options.listeners[0].tcp = Some(tcp);
    options
}

fn allowing(network: &str) -> Options {
    let mut options = options(None);
    options.listeners[0].rule =
        Some(public_rule("a", |rule| rule.networks = vec![network.parse().unwrap()]));
    options
}

fn online(options: Options) -> (Rig, Node) {
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

/// Opens a call, and lets the service accept its connection.
fn connect(rig: &mut Rig, node: &mut Node) -> (StreamId, ConnId) {
    let call = node.call_bare(rig, "CONNECT", &FIELDS, false);
    assert!(node.heard(call).is_empty(), "the response waits for the service");
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    node.pump(rig);
    assert_eq!(node.heard(call), ["101"]);
    (call, local)
}

#[test]
fn a_listener_that_becomes_private_stops_accepting_on_its_public_tunnel() {
    let (mut rig, mut node) = online(options(None));
    let (_, open) = connect(&mut rig, &mut node);
    let mut private = options(None).listeners.remove(0);
    private.tcp.as_mut().unwrap().private = true;
    rig.input(Input::Letter(Message::replace_listener(ListenerId(0), private).unwrap()));
    assert!(rig.closed.contains(&open));
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    assert!(rig.text(conn).starts_with("GET /pico/v1/listener/a/tcp/private "));
    let call = node.call_bare(&mut rig, "CONNECT", &FIELDS, false);
    assert!(node.heard(call).concat().to_lowercase().contains("forbidden"));
}

#[test]
fn first_ban_ends_only_the_connections_of_the_banned_address() {
    for (address, is_banned) in [("192.0.2.7", true), ("192.0.2.8", false)] {
        let (mut rig, mut node) = online(options(None));
        let (_, local) = connect(&mut rig, &mut node);
        let mut new = options(None).listeners.remove(0);
        new.rule = Some(crate::agent::gates::rule_with("deny-networks", address));
        rig.input(Input::Letter(Message::replace_listener(ListenerId(0), new).unwrap()));
        assert_eq!(rig.closed.contains(&local), is_banned);
        rig.pass([&mut node], 120);
        assert!(rig.closed.contains(&local) == is_banned && !node.peer_drains);
    }
}

#[test]
fn service_can_send_first_and_half_close_is_forwarded() {
    for service_first in [true, false] {
        let (mut rig, mut node) = online(options(None));
        let (call, local) = connect(&mut rig, &mut node);
        assert!(rig.agent.is_raw(local) && !rig.agent.is_raw(node.conn));
        rig.receive(local, b"hello");
        if service_first {
            rig.input(Input::Eof { conn: local });
        }
        rig.pass([&mut node], 2 * 3600);
        node.say(&mut rig, call, data(b"bye", true));
        assert_eq!((&*rig.text(local), &rig.finished[..]), ("bye", &[local][..]));
        assert_eq!(rig.closed.contains(&local), service_first);
        if !service_first {
            rig.input(Input::Eof { conn: local });
            node.pump(&mut rig);
        }
        assert_eq!(node.heard(call).concat(), "hello.");
        assert_eq!((rig.agent.calls(), &rig.closed[..]), (0, &[local][..]));
    }
}

#[test]
fn tcp_reset_is_propagated_in_both_directions() {
    let (mut rig, mut node) = online(options(None));
    let [(one, first), (other, second), (_, third)] =
        [(); 3].map(|()| connect(&mut rig, &mut node));
    rig.receive(first, b"error");
    rig.lose(first);
    node.pump(&mut rig);
    assert_eq!(node.heard(one), ["error", "ConnectionLost true"]);
    node.say(&mut rig, other, StreamEvent::Reset(Reset { reason: Reason::Closed, started: true }));
    rig.lose(node.conn);
    assert_eq!((&rig.closed[..], &rig.finished[..]), (&[second, third][..], &[][..]));
}

#[test]
fn proxy_protocol_header_precedes_the_data() {
    let v2 = encode_v2("192.0.2.7:5".parse().unwrap(), "192.0.2.1:22".parse().unwrap());
    let v1 = b"PROXY TCP4 192.0.2.7 192.0.2.1 5 22\r\n".to_vec();
    for (version, header) in [(ProxyProtocol::V1, v1), (ProxyProtocol::V2, v2)] {
        let (mut rig, mut node) = online(options(Some(version)));
        let (call, local) = connect(&mut rig, &mut node);
        assert_eq!(rig.out[&local], header);
        node.say(&mut rig, call, data(b"x", false));
        assert_eq!(rig.out[&local], [&header[..], b"x"].concat());
    }
}

#[test]
fn http_call_to_a_tcp_listener_and_the_reverse_are_refused() {
    let (mut rig, mut node) = online(options(None));
    for (method, end) in [("GET", false), ("CONNECT", true)] {
        let call = node.call(&mut rig, method, &FIELDS, end);
        assert_eq!(node.heard(call), ["NotImplemented false"]);
    }
    let (mut http, mut node) = up();
    let call = node.call_bare(&mut http, "CONNECT", &FIELDS, false);
    assert_eq!(node.heard(call), ["NotImplemented false"]);
    assert!(rig.dials.is_empty() && http.dials.is_empty());
}

#[test]
fn forbidden_or_unreachable_tcp_call_is_reported_as_not_started() {
    let open = public_rule("a", |rule| rule.networks = vec!["192.0.2.0/24".parse().unwrap()]);
    let far = public_rule("a", |rule| rule.networks = vec!["10.0.0.0/8".parse().unwrap()]);
    let http = public_rule("a", |rule| rule.methods = vec![http::Method::CONNECT]);
    for (rule, reason) in [(open, "ServiceUnreachable"), (far, "Forbidden"), (http, "Forbidden")] {
        let mut options = options(None);
        options.listeners[0].rule = Some(rule);
        let (mut rig, mut node) = online(options);
        let call = node.call_bare(&mut rig, "CONNECT", &FIELDS, false);
        while let Some((conn, _)) = rig.dials.pop_front() {
            rig.refuse(conn);
        }
        node.pump(&mut rig);
        assert_eq!(node.heard(call), [format!("{reason} false")]);
    }
}

#[test]
fn shutdown_waits_until_the_service_has_the_last_bytes() {
    let (mut rig, mut node) = online(options(None));
    let (call, local) = connect(&mut rig, &mut node);
    rig.input(Input::Eof { conn: local });
    rig.stuck.push(local);
    node.say(&mut rig, call, data(b"last", true));
    rig.drain();
    rig.pass([&mut node], 5);
    assert!(node.closed && !rig.done);
    rig.stuck.clear();
    rig.write(local);
    rig.settle();
    assert!(rig.done && rig.text(local) == "last");
}

#[test]
fn missing_tcp_support_on_the_server_is_fatal_unless_the_listener_was_online() {
    let body = r#"{"error":"","code":"invalid_endpoint","request_id":""}"#;
    let old = format!("HTTP/1.1 400 Bad Request\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut rig = Rig::new(options(None));
    for _ in 0..6 {
        rig.redial();
        let conn = rig.answer(&old);
        assert!(rig.text(conn).starts_with("GET /pico/v1/listener/a/tcp "));
    }
    let last = rig.log_events.last();
    assert!(matches!(last, Some(LogEvent::Rejected { code, .. }) if code == "tcp_unsupported"));
    assert!(rig.done && rig.agent.failed());

    let (mut rig, node) = online(options(None));
    rig.lose(node.conn);
    for _ in 0..20 {
        rig.redial();
        rig.answer(&old);
    }
    rig.redial();
    rig.dialed(SERVER);
}

#[test]
fn a_connection_is_held_while_the_service_restarts() {
    let mut options = options(None);
    options.listeners[0].retry_for = Duration::from_secs(5);
    let (mut rig, mut node) = online(options);
    let call = node.call_bare(&mut rig, "CONNECT", &FIELDS, false);
    let refused = rig.dialed(SERVICE);
    rig.refuse(refused);
    rig.redial();
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["101"]);
}

fn checked(header: Option<ProxyProtocol>, half_open: bool) -> Rig {
    let mut options = options(header);
    options.listeners[0].tcp.as_mut().unwrap().half_open = half_open;
    options.listeners[0].health_check = Some(HealthCheck::new(HealthProbe::Tcp));
    let mut rig = Rig::new(options);
    rig.wait(Duration::ZERO);
    rig.online();
    rig
}

/// Answers a check with a greeting, and waits for the next check. Returns what the agent has sent.
fn greet(rig: &mut Rig, greeting: &[u8]) -> String {
    let conn = rig.dialed(SERVICE);
    assert!(!rig.agent.socket_options(conn).half_open);
    rig.connect(conn);
    greeting.chunks(1).for_each(|byte| rig.receive(conn, byte));
    assert!(rig.finished.contains(&conn) && !rig.closed.contains(&conn));
    rig.input(Input::Eof { conn });
    assert!(rig.closed.contains(&conn));
    rig.wait(Duration::from_secs(2));
    rig.text(conn)
}

#[test]
fn health_check_sends_a_proxy_header_and_reads_the_greeting() {
    for (version, header) in [
        (ProxyProtocol::V1, "PROXY TCP4 127.0.0.1 127.0.0.1 3000 3000\r\n"),
        (ProxyProtocol::V2, "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"),
    ] {
        let mut rig = checked(Some(version), true);
        for greeting in [&b"220 mail\r\n"[..], b""] {
            assert_eq!(greet(&mut rig, greeting), header);
        }
    }
}

#[test]
fn mysql_and_ssh_see_at_most_one_health_check() {
    for greeting in [&b"SSH-2.0-OpenSSH\r\n"[..], b"\x4a\0\0\0\x0a8.4.0\0"] {
        let mut proxied = checked(Some(ProxyProtocol::V2), true);
        greet(&mut proxied, greeting);
        for mut rig in [proxied, checked(None, true)] {
            let conn = rig.dialed(SERVICE);
            assert!(rig.agent.socket_options(conn).half_open);
            rig.connect(conn);
            assert!(rig.closed.contains(&conn) && !rig.finished.contains(&conn));
        }
        let mut rig = checked(None, false);
        greet(&mut rig, greeting);
        let last = rig
            .take_events(|event| {
                matches!(
                    event,
                    LogEvent::ServiceHealthy { .. }
                        | LogEvent::ServiceUnhealthy { .. }
                        | LogEvent::HealthCheckStopped { .. }
                )
            })
            .pop();
        assert!(rig.dials.is_empty() && matches!(last, Some(LogEvent::HealthCheckStopped { .. })));
    }
}

#[test]
fn service_does_not_see_the_check_that_follows_a_timeout() {
    for header in [None, Some(ProxyProtocol::V2)] {
        let mut options = options(header);
        options.listeners[0].tcp.as_mut().unwrap().half_open = true;
        let (mut rig, mut node) = online(options);
        node.call_bare(&mut rig, "CONNECT", &FIELDS, false);
        rig.dialed(SERVICE);
        rig.pass([&mut node], 6);
        let conn = rig.dialed(SERVICE);
        assert!(rig.agent.socket_options(conn).half_open && !node.tunnel.is_peer_healthy());
        rig.connect(conn);
        rig.pass([&mut node], 30);
        assert!(node.tunnel.is_peer_healthy() && rig.dials.is_empty() && rig.finished.is_empty());
    }
}

#[test]
fn reset_follows_the_data_that_waits_for_a_busy_tunnel() {
    let (mut rig, mut node) = online(options(None));
    let all = [(); 8].map(|()| connect(&mut rig, &mut node));
    let sent = "x".repeat(60_000);
    rig.stuck.push(node.conn);
    for (_, local) in all {
        rig.receive(local, sent.as_bytes());
        rig.lose(local);
    }
    rig.stuck.clear();
    rig.write(node.conn);
    rig.pass([&mut node], 1);
    for (call, _) in all {
        assert!(node.heard(call).concat().strip_prefix(&sent) == Some("ConnectionLost true"));
    }
}

#[test]
fn complete_data_waits_for_a_slow_service_after_its_client_has_gone() {
    for end in [true, false] {
        let (mut rig, mut node) = online(options(None));
        let (call, local) = connect(&mut rig, &mut node);
        rig.stuck.push(local);
        node.say(&mut rig, call, data(b"job", end));
        node.say(
            &mut rig,
            call,
            StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }),
        );
        rig.pass([&mut node], 60);
        assert_eq!(rig.closed.contains(&local), !end);
    }
}

#[test]
fn reload_keeps_a_connection_unless_its_service_changes_or_its_client_is_denied() {
    for (port, network, is_kept) in [
        (SERVICE, "192.0.2.0/24", true),
        (SERVICE, "10.0.0.0/8", false),
        (1, "192.0.2.0/24", false),
    ] {
        let (mut rig, mut node) = online(options(None));
        let (call, local) = connect(&mut rig, &mut node);
        let mut new = options(Some(ProxyProtocol::V1)).listeners.remove(0);
        new.service.port = port;
        new.rule = Some(public_rule("a", |rule| rule.networks = vec![network.parse().unwrap()]));
        rig.input(Input::Letter(Message::replace_listener(ListenerId(0), new).unwrap()));
        rig.pass([&mut node], 120);
        assert_eq!((!rig.closed.contains(&local), node.heard(call).is_empty()), (is_kept, is_kept));
        if is_kept {
            let (_, next) = connect(&mut rig, &mut node);
            assert!(rig.text(next).starts_with("PROXY "));
        }
    }
}
