//! Checks the table of guards and ways in (`spec/ways-in.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::http2::{frame, request};
use crate::node::kit::{Rig, default_config, public_rule};
use http::Method;
use pico_core::Reason;
use pico_core::auth::{EndpointPattern, Grant, TokenName};
use pico_core::endpoints::{Authentication, PathPattern, Rules, Users};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::rules::NetworkSet;
use pico_core::quotas::Quota;
use pico_core::routing::Hosts;
use pico_sim::case::{QUOTAS, TcpWay};
use pico_support::table;
use std::sync::Arc;
use std::time::Duration;

/// The rows that depend on the transport, the agent or an overloaded node, or that refuse nothing.
const TESTED_ELSEWHERE: [&str; 16] = [
    "proxy.tls.cert",
    "proxy.tls.client-ca",
    "proxy.proxy-protocol",
    "proxy.layer4-proxies",
    "proxy.trusted-proxies",
    "proxy.endpoint-header",
    "proxy.limit.connections",
    "upstream.tls.cert",
    "upstream.tls.client-ca",
    "upstream.proxy-protocol",
    "admin.tls.cert",
    "admin.tls.client-ca",
    "cluster.keys",
    "service.access.networks",
    "service.access.users-file",
    "service.access.private",
];

/// Returns the ways in of a port. A new port or kind of TCP client does not compile without a name.
fn ways_of(port: Port) -> Vec<&'static str> {
    let mut tcp = Vec::from(TcpWay::ALL.map(|way| match way {
        TcpWay::Connect => "connect",
        TcpWay::Websocket => "websocket",
        TcpWay::FixedPort => "fixed",
        TcpWay::Passthrough | TcpWay::Postgres => "passthrough",
    }));
    tcp.dedup();
    match port {
        Port::Proxy => [&["http1", "http2", "agents", "api", "udp"][..], &tcp].concat(),
        Port::Redirect => vec!["redirect"],
        Port::Upstream => vec!["upstream"],
        Port::Gossip => vec!["link", "gossip"],
        Port::Admin => vec!["admin"],
    }
}

fn ways() -> impl Iterator<Item = (Port, &'static str)> {
    let ports = [Port::Proxy, Port::Redirect, Port::Upstream, Port::Gossip, Port::Admin];
    ports.into_iter().flat_map(|port| ways_of(port).into_iter().map(move |way| (port, way)))
}

/// Returns the names in a column of the table whose first heading is `first`.
fn names(first: &str, column: usize) -> Vec<String> {
    let rows = table::rows(&table::page("ways-in.md"), first);
    rows.iter().flat_map(|row| row[column].split(", ")).map(|it| it.replace('`', "")).collect()
}

/// A node on which one guard refuses the test's peer, at the latest at its second attempt.
struct Guarded {
    rig: Rig,
    /// Whether each attempt of an agent is for another endpoint.
    varies_endpoint: bool,
    attempts: usize,
}

impl Guarded {
    fn new(guard: &str, way: &str) -> Self {
        let mut grant = None;
        let mut config = default_config(0);
        // Each test enables a single guard.
        config.admin_hosts = None;
        config.agents_on_proxy_port = true;
        config.tenant_api = true;
        let all = EndpointPattern::parse("*").unwrap();
        let mut rule = public_rule("a", |_| {});
        match guard {
            "proxy.auth.keys-file" => {
                config.token_ports.push(Port::Proxy);
                rule.authentication = Authentication::Token;
            }
            "upstream.auth.keys-file" => config.token_ports.push(Port::Upstream),
            "admin.auth.keys-file" => config.token_ports.push(Port::Admin),
            "admin.allowed-hosts" => config.admin_hosts = Some(Vec::new()),
            "networks" => rule.networks.push("198.51.100.0/24".parse().unwrap()),
            "deny-networks" => {
                rule.networks.push("0.0.0.0/0".parse().unwrap());
                rule.deny_networks.push(NetworkSet::new(vec!["192.0.2.0/24".parse().unwrap()]));
            }
            "access" => rule.authentication = Authentication::Basic(Users::default()),
            "methods" => rule.methods.push(Method::POST),
            "paths" => rule.paths = PathPattern::parse("/other").into_iter().collect(),
            "public-paths" => {
                // This includes the path of a TCP client's WebSocket, which must not be exempt.
                rule.public_paths = PathPattern::parse("/pico/*").into_iter().collect();
                rule.authentication = Authentication::Basic(Users::default());
            }
            "passthrough" => {}
            _ => {
                let quota = QUOTAS.into_iter().find(|quota| quota.key() == guard);
                let quota = quota.unwrap_or_else(|| panic!("no test exercises {guard}"));
                (config.quotas.most, config.quotas.workers) = ([(quota, 1)].into(), 1);
                config.token_ports = vec![Port::Proxy, Port::Upstream];
                if !matches!(way, "fixed" | "udp" | "passthrough") {
                    rule.authentication = Authentication::Token;
                }
                let (subject, lasts) = (Some(TokenName::new("ann")), Duration::from_hours(1));
                grant = Some(Grant { endpoints: vec![all], subject, lasts, ..Grant::default() });
            }
        }
        rule.passthrough = guard == "passthrough" || way == "passthrough";
        config.rules = Arc::new(Rules::new(vec![rule], Hosts::default()));
        let mut rig = Rig::of(config);
        rig.grant = grant;
        Self { rig, varies_endpoint: guard == Quota::TokenEndpoints.key(), attempts: 0 }
    }

    /// Returns whether a new connection gets past admission. There is no agent, so an admitted call
    /// fails with `no_upstream`.
    fn admits(&mut self, port: Port, way: &str) -> bool {
        self.attempts += 1;
        let endpoint = "b".repeat(if self.varies_endpoint { self.attempts } else { 1 });
        let (rig, bytes) = (&mut self.rig, opening(way, &endpoint));
        let routed = |rig: &Rig| rig.workers[0].counters().requests.failed.get(Reason::NoUpstream);
        let (before, mut info) = (routed(rig), ConnectionInfo::default());
        info.endpoint = "a".parse().ok().filter(|_| bytes.is_empty());
        info.is_udp = way == "udp";
        // Use up the connection quota, and on the redirect port also the margin beyond it.
        for _ in 0..if port == Port::Redirect { 65 } else { 1 } {
            rig.accept(0, port);
        }
        let peer = rig.accept_with(0, port, info);
        if !bytes.is_empty() && !rig.closed.contains(&peer) {
            rig.receive(peer, &bytes);
        }
        rig.pass(Duration::from_millis(300));
        let text = rig.text(peer);
        routed(rig) > before
            || text.strip_prefix("HTTP/1.1 ").is_some_and(|it| it.starts_with(['1', '2', '3']))
    }
}

/// Returns the first bytes of a peer that presents a token and claims an allowed address.
fn opening(way: &str, endpoint: &str) -> Vec<u8> {
    let headers = [("authorization", "Bearer t"), ("x-forwarded-for", "198.51.100.1")];
    let upgrade = |path: &str, protocol: &str| {
        format!(
            "GET /pico/v1/{path} HTTP/1.1\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: pico.{protocol}.v1"
        )
    };
    let start = match way {
        "fixed" | "udp" | "passthrough" => return Vec::new(),
        "http2" => {
            return [PREFACE, &frame(4, 0, 0, &[]), &request(1, "GET", &headers, true)].concat();
        }
        "http1" | "redirect" | "admin" => "GET /metrics HTTP/1.1".into(),
        "api" => return b"HEAD /pico/v1/api/ HTTP/1.1\r\nHost: localhost\r\n\r\n".into(),
        "connect" => "CONNECT a:22 HTTP/1.1".into(),
        "websocket" => upgrade("tcp/a", "tcp"),
        "upstream" | "agents" => upgrade(&format!("listener/{endpoint}"), "rpc"),
        "link" => upgrade("node", "rpc") + "\r\nX-Pico-Node: 0000000000000002",
        "gossip" => "GET /pico/v1/status/tunnels HTTP/1.1".into(),
        _ => panic!("no test exercises {way}"),
    };
    let headers = headers.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    format!("{start}\r\nHost: a.test\r\n{headers}\r\n").into()
}

#[test]
fn every_key_is_classified() {
    // `command::config` compares this page with the code.
    let reference = table::page("configuration.md");
    let keys_of = |command: &str| {
        let section = reference.split("\n## ").find(|it| it.starts_with(command)).unwrap();
        section.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next())
    };
    let agent = keys_of("`pico agent`").filter(|key| key.starts_with("service.access."));
    let mut keys: Vec<&str> = pico_io::config::endpoints::rule_keys().collect();
    keys.extend(keys_of("`pico server`").chain(agent));
    let listed = [names("guard", 0), names("way", 1), names("purpose", 1)].concat();
    let covers = |name: &str, key: &str| {
        let prefix = name.strip_suffix('*').filter(|_| !key.ends_with("-addr"));
        name == key || prefix.is_some_and(|prefix| key.starts_with(prefix))
    };
    for key in &keys {
        assert!(listed.iter().any(|name| covers(name, key)), "add {key} to spec/ways-in.md");
    }
    for name in &listed {
        assert!(keys.iter().any(|key| covers(name, key)), "{name} is not a key");
    }
}

#[test]
fn every_guard_applies_to_the_ways_that_the_table_lists() {
    let (page, columns, legend) = (table::page("ways-in.md"), names("way", 0), names("cell", 0));
    assert!(page.contains(&format!("| guard | {} |\n", columns.join(" | "))));
    assert_eq!(columns.len(), ways().count() + 1, "only the DNS responder is not part of a worker");
    let mut wrong = Vec::new();
    for row in table::rows(&page, "guard") {
        let (guard, cells) = (row[0].split(',').next().unwrap().trim_matches('`'), &row[1..]);
        assert!(
            cells.len() == columns.len() && cells.iter().all(|it| legend.contains(it)),
            "{row:?}"
        );
        for (port, way) in ways().filter(|_| !TESTED_ELSEWHERE.contains(&guard)) {
            // Only active flows use up this quota for UDP. They need an agent, as in `tcp::udp`.
            if guard == Quota::ClientConnections.key() && way == "udp" {
                continue;
            }
            let cell = &*cells[columns.iter().position(|name| name == way).expect(way)];
            let mut node = Guarded::new(guard, way);
            let admitted = [(); 2].map(|()| node.admits(port, way));
            let is_right = match cell {
                "yes" if guard.contains(".quota.") => !admitted[1],
                "yes" | "closed" => admitted == [false; 2],
                _ => admitted == [true; 2],
            };
            wrong.extend((!is_right).then(|| format!("{guard}, {way}: {cell}, but {admitted:?}")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn more_specific_entry_decides_whether_a_proxy_works_on_layer4() {
    for (trusted, layer4, is_trusted) in [
        ("192.0.2.0/24", "192.0.2.7/32", false),
        ("192.0.2.0/24", "192.0.2.8/32", true),
        ("192.0.2.7/32", "192.0.2.7/32", true),
        ("192.0.2.7/32", "192.0.2.0/24", true),
    ] {
        let mut node = Guarded::new("networks", "http1");
        node.rig = node.rig.reconfigured(|node| {
            node.trusted_proxies.push(trusted.parse().unwrap());
            node.layer4_proxies.push(layer4.parse().unwrap());
        });
        assert_eq!(node.admits(Port::Proxy, "http1"), is_trusted, "{trusted} {layer4}");
    }
}

#[test]
fn forwarded_address_is_trusted_from_http_proxies_but_not_from_layer4_proxies() {
    for way in ["http1", "http2", "connect", "websocket"] {
        for is_http in [false, true] {
            let mut node = Guarded::new("networks", way);
            node.rig = node.rig.reconfigured(|node| {
                let list =
                    if is_http { &mut node.trusted_proxies } else { &mut node.layer4_proxies };
                list.push("192.0.2.7/32".parse().unwrap());
            });
            assert_eq!(node.admits(Port::Proxy, way), is_http, "{way}");
        }
    }
}
