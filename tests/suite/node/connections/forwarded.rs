//! A local proxy that is not trusted carries no stranger through an allowlist (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::deployment::{Deployment, OFFICE, listener, status};
use pico_core::agent::ListenerOptions;
use pico_core::host::{ConnectionInfo, Port};
use std::time::Duration;

const PROXY: &str = "10.0.0.5:5";
const TRUSTED: &str = "172.16.0.1:5";
const NETWORKS: [&str; 3] = ["10.0.0.0/8", "127.0.0.0/8", "192.0.2.0/24"];
const RULE: &str = r#"{"access": "public", "networks": ["10.0.0.0/8", "127.0.0.1", "192.0.2.7"]}"#;
const FOR_STRANGER: &str = "x-forwarded-for: 203.0.113.5\r\n";

fn with_allowlist(endpoint: &str, flags: &str) -> ListenerOptions {
    let mut options = listener(endpoint, flags);
    options.rule.as_mut().unwrap().networks = NETWORKS.map(|text| text.parse().unwrap()).into();
    options
}

#[test]
fn forwarded_addresses_must_pass_the_allowlist_of_a_rule_or_an_agent() {
    let site = &mut Deployment::with(2, |config| {
        config.trusted_proxies = vec!["172.16.0.1/32".parse().unwrap()];
    });
    site.start(listener("acme-rule", ""));
    site.ok("PUT /rules/acme-rule", RULE);
    site.start(with_allowlist("acme-agent", ""));
    site.start(listener("acme-open", "public"));
    site.pass(Duration::from_secs(2));
    let many: Vec<_> = (1..20).map(|host| format!("10.0.0.{host}")).collect();
    let many = format!("x-forwarded-for: 203.0.113.5, {}", many.join(", "));
    for (peer, header, expected) in [
        (PROXY, "accept: */*", 200),
        (PROXY, "x-forwarded-for: 192.0.2.7", 200),
        (PROXY, "x-forwarded-for: 192.168.1.2, 192.0.2.7:1, 10.0.0.6", 200),
        (PROXY, "forwarded: proto=https;For=\"192.0.2.7:1\"", 200),
        (PROXY, "x-forwarded-for: 203.0.113.5", 403),
        ("127.0.0.1:5", "x-forwarded-for: 192.0.2.7, 203.0.113.5", 403),
        (PROXY, "x-forwarded-for: 203.0.113.5\r\nx-forwarded-for: 10.0.0.6", 403),
        (PROXY, "x-forwarded-for: 192.0.2.7\r\nx-real-ip: 203.0.113.5", 403),
        (PROXY, "x-real-ip: 192.0.2.7\r\nforwarded: for=\"[2001:db8::1]\"", 403),
        (PROXY, "x-forwarded-for: unknown", 403),
        (PROXY, "x-forwarded-for: 203.0.113.5\r\nx-pico-forwarded: 192.0.2.7", 403),
        (PROXY, &many, 403),
        ("192.168.0.1:5", "x-forwarded-for: 192.0.2.7", 403),
        (OFFICE, "x-forwarded-for: 192.168.1.2", 200),
        (TRUSTED, "x-forwarded-for: 10.0.0.5\r\nx-real-ip: 172.16.0.1", 200),
        (TRUSTED, "x-forwarded-for: 203.0.113.5, 192.0.2.7", 200),
        (TRUSTED, "x-forwarded-for: \", 203.0.113.5, 10.0.0.5", 403),
    ] {
        for (name, expected) in [("rule", expected), ("agent", expected), ("open", 200)] {
            let response = site.fetch(peer, &format!("GET acme-{name}"), &format!("{header}\r\n"));
            assert_eq!(status(&response), expected, "{name} {peer} {header}");
        }
    }
    let mut requests = site.agents.iter().flat_map(|agent| &agent.requests);
    assert!(requests.all(|request| !request.contains("x-pico-")));
}

#[test]
fn proxy_on_the_nodes_own_public_address_is_local() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-rule", ""));
    site.ok("PUT /rules/acme-rule", RULE);
    site.start(with_allowlist("acme-agent", ""));
    for (node_address, header, expected) in [
        ("192.0.2.7:443", "", 200),
        ("192.0.2.7:443", FOR_STRANGER, 403),
        ("[::ffff:192.0.2.7]:443", FOR_STRANGER, 403),
        ("198.51.100.1:443", FOR_STRANGER, 200),
    ] {
        for name in ["acme-rule", "acme-agent"] {
            let mut info = ConnectionInfo::default();
            info.local = node_address.parse().ok();
            let client = site.cluster.nodes[0].accept_from_with(0, Port::Proxy, OFFICE, info);
            let request = format!("GET / HTTP/1.1\r\nhost: {name}.example.com\r\n{header}\r\n");
            site.cluster.nodes[0].receive(client, request.as_bytes());
            site.pass(Duration::from_millis(1));
            let response = site.cluster.nodes[0].text(client);
            assert_eq!(status(&response), expected, "{name} {node_address} {header}");
        }
    }
}

#[test]
fn forwarded_addresses_also_apply_to_tcp() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-rule", "tcp"));
    site.ok("PUT /rules/acme-rule", RULE);
    site.start(with_allowlist("acme-agent", "tcp"));
    site.ok("PUT /rules/acme-agent", r#"{"access": "public"}"#);
    for line in ["CONNECT acme-rule", "CONNECT acme-agent"] {
        let statuses = ["", FOR_STRANGER].map(|header| status(&site.fetch(PROXY, line, header)));
        assert_eq!(statuses, [200, 403], "{line}");
    }
}

#[test]
fn new_allowlist_ends_the_calls_of_forwarded_strangers() {
    for is_on_agent in [false, true] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", "public"));
        let calls = ["", FOR_STRANGER].map(|header| site.open(PROXY, "GET acme-a/wait", header));
        if is_on_agent {
            site.reload(0, with_allowlist("acme-a", "public"));
        } else {
            site.ok("PUT /rules/acme-a", RULE);
        }
        site.pass(Duration::from_millis(1));
        let is_waiting = calls.map(|call| site.cluster.nodes[0].text(call).is_empty());
        assert_eq!(is_waiting, [true, false], "{is_on_agent}");
    }
}

#[test]
fn shared_cache_may_serve_anybody() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.ok("PUT /rules/acme-a", r#"{"networks": "10.0.0.5", "shared-cache": true}"#);
    assert_eq!(status(&site.fetch(PROXY, "GET acme-a", FOR_STRANGER)), 200);
}
