//! Admission checks that no feature's tests cover.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Rig};
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::host::Port;
use std::time::Duration;

fn status(rig: &mut Rig, port: Port, line: &str, headers: &str) -> u16 {
    let at = rig.accept(0, port);
    rig.receive(at, format!("{line} HTTP/1.1\r\nhost: 127.0.0.1\r\n{headers}\r\n").as_bytes());
    rig.pass(Duration::from_secs(1));
    rig.text(at)[9..12].parse().unwrap()
}

#[test]
fn web_page_can_neither_query_a_node_nor_open_a_tcp_connection() {
    let rig = &mut Rig::new(1);
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
        sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\nsec-websocket-protocol: pico.tcp.v1\r\n";
    for (port, line, headers) in [
        (Port::Gossip, "GET /pico/v1/status/nodes", ""),
        (Port::Proxy, "GET /pico/v1/tcp/a", upgrade),
    ] {
        assert_ne!(status(rig, port, line, headers), 403, "{line}");
        assert_eq!(status(rig, port, line, &format!("{headers}origin: null\r\n")), 403, "{line}");
    }
}

#[test]
fn service_receives_the_token_of_an_identity_provider() {
    let rig = &mut Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    let endpoints = vec![EndpointPattern::parse("a").unwrap()];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() });
    let mut agent = Agent::online(rig, 0, "a");
    rig.ask(
        0,
        "GET / HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: a\r\nauthorization: Bearer t\r\n\r\n",
    );
    assert_eq!(agent.called(rig).1.fields.get("authorization"), Some(&b"Bearer t"[..]));
}

#[test]
fn ntlm_is_not_pinned_to_the_connection_of_a_proxy() {
    for (header, is_pinned) in [
        ("accept: */*", true),
        ("x-forwarded-for: 198.51.100.1", false),
        ("forwarded: for=198.51.100.1", false),
        ("x-real-ip: 198.51.100.1", false),
    ] {
        let rig = &mut Rig::new(1);
        let mut agent = Agent::online(rig, 0, "a");
        let headers = format!("x-pico-endpoint: a\r\nauthorization: NTLM abcd\r\n{header}\r\n");
        rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: a\r\n{headers}\r\n"));
        let (_, head) = agent.called(rig);
        assert_eq!(head.fields.get("x-pico-connection").is_some(), is_pinned, "{header}");
    }
}

#[test]
fn other_machines_get_only_probes_and_metrics_without_remote_status() {
    let rig = &mut Rig::with(1, |config| config.remote_status = false);
    for (peer, is_local) in
        [("10.0.0.7:1", false), ("127.0.0.6:1", false), ("127.0.0.1:1", true), ("[::1]:1", true)]
    {
        let probes = ["/health", "/ready", "/metrics"];
        let others = ["/status/tunnels", "/status/clients", "/status/failures", "/rules", "/usage"];
        for path in probes.into_iter().chain(others) {
            let at = rig.accept_from(0, Port::Admin, peer);
            rig.receive(at, format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").as_bytes());
            rig.pass(Duration::from_secs(1));
            let is_refused = rig.text(at).starts_with("HTTP/1.1 403");
            assert_eq!(is_refused, !is_local && others.contains(&path), "{peer} {path}");
        }
    }
}

#[test]
fn token_covers_only_the_endpoints_that_match_its_whole_pattern() {
    let rig = &mut Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    let endpoints = vec![EndpointPattern::parse("a-*-z").unwrap()];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() });
    for (endpoint, expected) in [("a-b-z", 502), ("a-b", 403), ("b-z", 403)] {
        let headers = format!("authorization: Bearer t\r\nx-pico-endpoint: {endpoint}\r\n");
        assert_eq!(status(rig, Port::Proxy, "GET /", &headers), expected, "{endpoint}");
    }
}
