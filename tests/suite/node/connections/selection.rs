//! Which endpoint a request reaches, what caches learn about that choice, and when the node
//! responds itself.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::stream_events::fields;
use crate::node::kit::{Agent, Rig, public_rule};
use http::Method;
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::endpoints::Rules;
use pico_core::head::RequestHead;
use pico_core::host::Port;
use pico_core::http2::client as http2;
use pico_core::node::NodeConfig;
use pico_core::routing::{Hosts, PublicUrl};
use pico_core::{Limits, Machine as _};
use std::sync::Arc;
use std::time::Duration;

type Headers = &'static [(&'static str, &'static str)];

fn public(config: &mut NodeConfig) {
    let mut hosts = Hosts::default();
    hosts.add("www.example.com", &"site".parse().unwrap()).unwrap();
    let endpoints = Arc::new(Rules::new(Vec::new(), hosts));
    let public_url = PublicUrl::parse("https://*.Example.com:8443");
    config.public_url = public_url;
    config.rules = endpoints;
}

/// Sends a request head without its final line break, and returns the response.
fn ask(rig: &mut Rig, head: &str) -> String {
    let client = rig.ask(0, &format!("{head}\r\n\r\n"));
    rig.text(client)
}

/// Returns the values of the `Vary` headers in a response.
fn vary(response: &str) -> Vec<&str> {
    let headers = response.lines().filter_map(|line| line.split_once(": "));
    headers.filter(|(name, _)| name.eq_ignore_ascii_case("vary")).map(|(_, value)| value).collect()
}

/// Registers several endpoints and sends a request. Returns the endpoint that receives the request,
/// or else the error code.
fn reached(mut rig: Rig, head: &str) -> String {
    let names = ["web", "web.shop-a", "example", "site"];
    let mut agents = names.map(|name| (name, Agent::online(&mut rig, 0, name)));
    let response = ask(&mut rig, head);
    for (name, agent) in &mut agents {
        agent.pump(&mut rig);
        if !agent.called.is_empty() {
            return (*name).into();
        }
    }
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str::<serde_json::Value>(body).unwrap()["code"].as_str().unwrap().into()
}

#[test]
fn whole_subdomain_of_the_public_domain_selects_the_endpoint() {
    for (host, endpoint) in [
        ("web.example.com", "web"),
        ("web.shop-a.example.com", "web.shop-a"),
        ("WEB.Shop-A.EXAMPLE.com.:80", "web.shop-a"),
        ("web.shop-b.example.com", "no_upstream"),
        ("www.example.com", "site"),
        ("example.com", "missing_endpoint"),
        ("Example.com.:443", "missing_endpoint"),
        (".example.com", "invalid_endpoint"),
        ("web.shop-a.example.com..", "invalid_endpoint"),
        ("web.shop-a.example..com", "invalid_endpoint"),
        ("web.shop-a.example%2Ecom", "invalid_endpoint"),
        ("web.shop-a.notexample.com", "missing_endpoint"),
        ("web.localhost", "web"),
    ] {
        for head in [
            format!("GET / HTTP/1.1\r\nHost: {host}"),
            format!("GET http://{host}/ HTTP/1.1\r\nHost: site.x"),
        ] {
            assert_eq!(reached(Rig::with(1, public), &head), endpoint, "{head}");
        }
    }
    assert_eq!(reached(Rig::new(1), "GET / HTTP/1.1\r\nHost: web.shop-a.example.com"), "web");
}

#[test]
fn vary_lists_the_header_that_selected_the_endpoint() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    let by_header = "GET / HTTP/1.1\r\nHost: b.x\r\nX-Pico-Endpoint: a";
    let by_host = "GET / HTTP/1.1\r\nHost: a.x";
    let cases: [(&str, Headers, &[&str]); 10] = [
        (by_header, &[], &["x-pico-endpoint"]),
        (by_host, &[], &[]),
        (by_host, &[("Vary", "a"), ("Vary", "b")], &["a", "b"]),
        (by_header, &[("vary", "a,b"), ("Vary", "c")], &["a, b, c, x-pico-endpoint"]),
        (by_header, &[("Vary", "X-Pico-Endpoint, a")], &["a, x-pico-endpoint"]),
        (by_header, &[("Vary", "a, *")], &["*"]),
        (by_header, &[("Vary", "\"a, x-pico-endpoint"), ("Vary", "")], &["x-pico-endpoint"]),
        (by_header, &[("Connection", "vary")], &["x-pico-endpoint"]),
        ("GET http://a.x/ HTTP/1.1\r\nHost: A.x", &[], &[]),
        ("GET http://a.x/ HTTP/1.1\r\nHost: b.x", &[("Vary", "a")], &["*"]),
    ];
    for (request, headers, expected) in cases {
        rig.receive(client, format!("{request}\r\n\r\n").as_bytes());
        let (stream, _) = agent.called(&mut rig);
        agent.interim(&mut rig, stream, 103, &[]);
        agent.respond(&mut rig, stream, headers, true);
        assert_eq!(vary(&rig.text(client)), expected, "{request} {headers:?}");
    }
}

#[test]
fn error_responses_list_the_endpoint_header_in_vary() {
    let guarded = Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    for (mut rig, endpoint, status) in
        [(Rig::new(1), "b", 502), (Rig::new(1), "/", 400), (guarded, "b", 401)]
    {
        let head = format!("GET / HTTP/1.1\r\nHost: a.x\r\nX-Pico-Endpoint: {endpoint}");
        let response = ask(&mut rig, &head);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert_eq!(vary(&response), ["x-pico-endpoint"]);
    }
}

#[test]
fn http2_requests_get_the_same_routing_and_vary_header() {
    let mut rig = Rig::with(1, public);
    let mut agent = Agent::online(&mut rig, 0, "web.shop-a");
    let client = rig.accept(0, Port::Proxy);
    let mut http = http2::Machine::new(rig.now, Arc::new(Limits::default()));
    let cases: [(Headers, &str); 2] = [
        (&[("host", "web.example.com"), ("x-pico-endpoint", "web.shop-a")], "a, x-pico-endpoint"),
        (&[("host", "web.shop-a.example.com:8443")], "a"),
    ];
    for (headers, expected) in cases {
        let head = RequestHead::new(Method::GET, b"/", fields(headers));
        let stream = http.next_stream().unwrap();
        http.handle(rig.now, http2::Input::Request { stream, head, end: true });
        while http.poll().is_some() {}
        let bytes: Vec<u8> = http.outbox().pieces().flatten().copied().collect();
        http.handle(rig.now, http2::Input::Sent(bytes.len()));
        rig.receive(client, &bytes);
        let (stream, request) = agent.called(&mut rig);
        let host = request.fields.get("host").unwrap();
        assert!(host.eq_ignore_ascii_case(b"web.shop-a.example.com:8443"), "{request:?}");
        agent.respond(&mut rig, stream, &[("Vary", "a")], true);
        http.handle(rig.now, http2::Input::Received(rig.bytes(client)[..].into()));
        let Some(http2::Action::Response { head, .. }) = http.poll() else { panic!("a response") };
        assert!(head.fields.all("vary").eq([expected.as_bytes()]), "{head:?}");
    }
}

#[test]
fn a_disabled_endpoint_header_has_no_effect() {
    let rig = || {
        Rig::with(1, |config| {
            public(config);
            config.agents_on_proxy_port = true;
            config.ignore_endpoint_header = true;
        })
    };
    let head = |path, host| format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nX-Pico-Endpoint: web");
    assert_eq!(reached(rig(), &head("/", "www.example.com")), "site");
    assert_eq!(reached(rig(), &head("/", "localhost")), "missing_endpoint");
    assert_eq!(reached(rig(), &head("/pico/v1/listener/a", "web.x")), "upgrade_required");
    assert!(vary(&ask(&mut rig(), &head("/", "a.x"))).is_empty());
}

#[test]
fn the_node_answers_trace_and_options_only_if_the_request_is_allowed() {
    let rules = vec![
        public_rule("open", |_| {}),
        public_rule("get", |rule| rule.methods = vec![Method::GET]),
        public_rule("near", |rule| rule.networks = vec!["10.0.0.0/8".parse().unwrap()]),
    ];
    let endpoints = Arc::new(Rules::new(rules, Hosts::default()));
    let tokens = vec![Port::Proxy];
    let mut rig = Rig::with(1, |config| {
        config.rules = endpoints;
        config.token_ports = tokens;
    });
    let endpoints = vec![EndpointPattern::parse("a").unwrap()];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_mins(1), ..Grant::default() });
    for method in ["TRACE", "OPTIONS"] {
        for (headers, status) in [
            ("Host: open.x", 200),
            ("Host: get.x", 405),
            ("Host: near.x", 403),
            ("Host: a.x", 401),
            ("Host: a.x\r\nAuthorization: Bearer t", 200),
            ("Host: b.x\r\nAuthorization: Bearer t", 403),
            ("Host: x", 400),
        ] {
            let response =
                ask(&mut rig, &format!("{method} / HTTP/1.1\r\nMax-Forwards: 0\r\n{headers}"));
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{headers}: {response}");
        }
    }
    let response = ask(&mut Rig::new(1), "TRACE / HTTP/1.1\r\nMax-Forwards: 0\r\nHost: x");
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
}
