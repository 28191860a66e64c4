//! Health checks: thresholds, the kinds of failure, and what the agent reports to nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, OK, Rig, SERVICE, answered, settings};
use pico_core::agent::{
    HealthCheck, HealthProbe, HostHeader, ListenerId, Message, Options, Protocol,
};
use pico_core::host::{Fault, Input, Transport};
use pico_core::id::ConnId;
use pico_core::log_event::{HealthFailure, LogEvent};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
const SICK: &[u8] = b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n";

fn checked(probe: HealthProbe) -> Options {
    let mut options = settings(&["a"]);
    options.listeners[0].health_check = Some(HealthCheck::new(probe));
    options
}

fn http() -> Options {
    checked(HealthProbe::http("/healthz?deep").unwrap())
}

/// Waits for the next check, and accepts its connection.
fn accept(rig: &mut Rig) -> ConnId {
    if rig.dials.is_empty() {
        rig.wait(INTERVAL);
    }
    let conn = rig.dialed(SERVICE);
    rig.connect(conn);
    conn
}

/// Answers the next check, and returns whether the node then considers the service healthy.
fn answer(rig: &mut Rig, node: &mut Node, response: &[u8]) -> bool {
    let conn = accept(rig);
    rig.receive(conn, response);
    assert!(rig.closed.contains(&conn));
    node.pump(rig);
    node.tunnel.is_peer_healthy()
}

/// Returns the changes of health since the previous call. `None` stands for "healthy".
fn changes(rig: &mut Rig) -> Vec<Option<HealthFailure>> {
    let change = |event| {
        if let LogEvent::ServiceUnhealthy { failure, .. } = event {
            return Some(failure);
        }
        assert!(matches!(event, LogEvent::ServiceHealthy { .. }), "{event:?}");
        None
    };
    rig.take_events(|event| {
        matches!(
            event,
            LogEvent::ServiceHealthy { .. }
                | LogEvent::ServiceUnhealthy { .. }
                | LogEvent::HealthCheckStopped { .. }
        )
    })
    .into_iter()
    .map(change)
    .collect()
}

fn online(options: Options) -> (Rig, Node) {
    let mut rig = Rig::new(options);
    rig.wait(Duration::ZERO);
    let node = rig.online();
    (rig, node)
}

#[test]
fn health_changes_only_after_consecutive_results() {
    let (mut rig, mut node) = online(http());
    assert!(!node.tunnel.is_peer_healthy(), "no check has passed yet");
    let responses = [OK, SICK, SICK, OK, SICK, SICK, SICK, OK, SICK, OK, OK];
    let healthy = responses.map(|response| u8::from(answer(&mut rig, &mut node, response)));
    assert_eq!(healthy, [1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 1]);
    assert_eq!(changes(&mut rig), [None, Some(HealthFailure::Status(503)), None]);
}

#[test]
fn service_that_times_out_is_unhealthy_until_it_accepts_a_connection() {
    let (mut rig, mut node) = online(settings(&["a"]));
    node.call(&mut rig, "GET", &[], true);
    rig.dialed(SERVICE);
    rig.pass([&mut node], 6);
    assert!(!node.tunnel.is_peer_healthy());
    accept(&mut rig);
    rig.pass([&mut node], 30);
    assert!(node.tunnel.is_peer_healthy() && rig.dials.is_empty());
    assert_eq!(changes(&mut rig), [Some(HealthFailure::Connection(Fault::TimedOut)), None]);
}

#[test]
fn health_check_uses_the_configured_path_and_host() {
    let mut options = http();
    options.listeners[0].host_header = HostHeader::Value("app.test".into());
    let (mut rig, _) = online(options);
    let conn = accept(&mut rig);
    assert!(rig.text(conn).starts_with("GET /healthz?deep HTTP/1.1\r\nHost: app.test\r\n"));
    for path in ["", "healthz", "/a b", "/a\r\nb", "/#a", "/é"] {
        assert_eq!(HealthProbe::http(path), None, "{path:?}");
    }
}

#[test]
fn an_http2_service_is_checked_over_http2() {
    let mut options = http();
    options.listeners[0].protocol = Some(Protocol::Http2(Transport::Plain));
    let (mut rig, _) = online(options);
    let conn = accept(&mut rig);
    assert!(rig.text(conn).starts_with("PRI * HTTP/2.0"));
    // An empty SETTINGS frame, and a HEADERS frame with status 200 that ends stream 1.
    rig.receive(conn, b"\0\0\0\x04\0\0\0\0\0\0\0\x01\x01\x05\0\0\0\x01\x88");
    assert_eq!(changes(&mut rig), [None]);
    assert!(rig.closed.contains(&conn));
}

#[test]
fn health_check_classifies_each_response_and_closes_its_connection() {
    let cases: [(&[u8], &str); 7] = [
        (b"HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n", "healthy"),
        (b"HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 204 OK\r\n\r\n", "healthy"),
        (b"HTTP/1.0 200 OK\r\n\r\nand a body without end", "healthy"),
        (b"HTTP/1.1 404 No\r\nContent-Length: 9\r\n\r\n", "HTTP status 404"),
        (b"HTTP/1.1 103 Hints\r\n\r\n", "no response within"),
        (b"HTTP/1.1 200 OK\r\n", "no response within"),
        (b"220 mail ESMTP\r\n\r\n", "no valid HTTP response"),
    ];
    for (response, expected) in cases {
        let (mut rig, _) = online(http());
        let conn = accept(&mut rig);
        rig.receive(conn, response);
        rig.wait(INTERVAL);
        let [change] = changes(&mut rig)[..] else { panic!("{expected}") };
        let result = change.map_or("healthy".into(), |failure| failure.to_string());
        assert!(result.starts_with(expected) && rig.closed.contains(&conn), "{result}");
    }
}

#[test]
fn a_tcp_check_sends_nothing_and_fails_if_no_connection_is_established() {
    let (mut rig, _) = online(checked(HealthProbe::Tcp));
    let conn = accept(&mut rig);
    assert!(rig.text(conn).is_empty() && rig.finished.contains(&conn));
    assert_eq!(changes(&mut rig), [None]);
    rig.input(Input::Eof { conn });
    // The service's machine is off, so three dials get no response.
    rig.wait(INTERVAL * 6);
    assert_eq!(changes(&mut rig), [Some(HealthFailure::Timeout)]);
}

#[test]
fn http_listener_stops_checking_mysql() {
    for options in [http(), checked(HealthProbe::Tcp)] {
        let (mut rig, _) = online(options);
        let conn = accept(&mut rig);
        rig.receive(conn, b"\x4a\0\0\0\x0a8.4.0\0");
        rig.wait(INTERVAL * 3);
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
fn health_check_tries_every_resolved_address() {
    let mut options = checked(HealthProbe::Tcp);
    options.listeners[0].service.host = "localhost".into();
    let (mut rig, _) = online(options);
    let (ask, _) = rig.asks.pop_front().unwrap();
    let addresses = ["[::1]:3000", "127.0.0.1:3000"].map(|one| one.parse().unwrap());
    rig.input(Input::Resolved { ask, result: Ok(addresses.into()) });
    let first = rig.dialed(SERVICE);
    rig.refuse(first);
    accept(&mut rig);
    assert_eq!(changes(&mut rig), [None]);
}

#[test]
fn an_unhealthy_agent_forwards_the_calls_that_it_receives() {
    let (mut rig, mut node) = online(http());
    let probe = rig.dialed(SERVICE);
    rig.refuse(probe);
    assert_eq!(changes(&mut rig), [Some(HealthFailure::Connection(Fault::Refused))]);
    let call = node.call(&mut rig, "GET", &[], true);
    let local = accept(&mut rig);
    answered(&mut rig, &mut node, local, call);
}

#[test]
fn health_checks_stop_when_their_listener_is_removed() {
    let mut options = http();
    options.keep_running = true;
    let (mut rig, mut node) = online(options);
    let conn = accept(&mut rig);
    rig.input(Input::Letter(Message::RemoveListener(ListenerId(0))));
    node.pump(&mut rig);
    assert!(rig.closed.contains(&conn));
    rig.wait(INTERVAL * 3);
    assert!(rig.dials.is_empty() && changes(&mut rig).is_empty());
}
