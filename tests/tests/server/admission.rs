//! Admission checks that no feature's tests cover.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::server::kit::Rig;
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
fn token_covers_only_the_endpoints_that_match_its_whole_pattern() {
    let rig = &mut Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    let endpoints = vec![EndpointPattern::parse("a-*-z").unwrap()];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() });
    for (endpoint, expected) in [("a-b-z", 502), ("a-b", 403), ("b-z", 403)] {
        let headers = format!("authorization: Bearer t\r\nx-pico-endpoint: {endpoint}\r\n");
        assert_eq!(status(rig, Port::Proxy, "GET /", &headers), expected, "{endpoint}");
    }
}
