//! HTML error pages for browsers, and JSON for all other clients (`spec/errors.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::http2::{frame, request};
use crate::node::kit::stream_events::fields;
use crate::node::kit::{Agent, At, Cluster, Rig, data};
use http::StatusCode;
use pico_core::Reason;
use pico_core::head::ResponseHead;
use pico_core::host::{Address, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::server::{ErrorPage, ToControlPlane};
use pico_core::node::Message;
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

const NAVIGATE: &str = "Sec-Fetch-Mode: navigate\r\n";
const VARY: &str = "Vary: Accept, Sec-Fetch-Mode, Upgrade-Insecure-Requests";

fn get(method: &str, headers: &str) -> String {
    format!("{method} / HTTP/1.1\r\nHost: a.test\r\nX-Request-Id: id-1\r\n{headers}\r\n")
}

/// Sends a request for an endpoint that is offline, and returns the response.
fn offline(rig: &mut Rig, client: At, method: &str, headers: &str) -> String {
    rig.receive(client, get(method, headers).as_bytes());
    rig.pass(Duration::from_secs(1));
    rig.text(client)
}

#[test]
fn only_browser_navigation_gets_an_html_error_page() {
    const HTML: &str = "Accept: text/html,application/xhtml+xml,*/*;q=0.8\r\n";
    const UPGRADE: &str = "Upgrade-Insecure-Requests: 1\r\n";
    const JSON: &str = "\r\n\r\n{\"error\":\"no agent is available for this endpoint\",\
        \"code\":\"no_upstream\",\"request_id\":\"id-1\"}\n";
    let mut rig = Rig::new(1);
    let client = rig.accept(0, Port::Proxy);
    for (headers, is_page) in [
        (&[HTML, NAVIGATE, UPGRADE][..], true),
        (&[], false),
        // A browser on a plain HTTP origin.
        (&[HTML, UPGRADE], true),
        (&[HTML], false),
        // Java's `HttpURLConnection`.
        (&["Accept: text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2\r\n"], false),
        (&[HTML, UPGRADE, "Sec-Fetch-Mode: cors\r\n"], false),
        (&["Accept: application/json, text/html; q=0.0\r\n", UPGRADE], false),
        (&["Accept: image/png, TEXT/HTML;q=0.1\r\n", UPGRADE], true),
        (&["Accept: */*\r\n", UPGRADE], false),
    ] {
        let text = offline(&mut rig, client, "GET", &headers.concat());
        assert!(text.starts_with("HTTP/1.1 502 "), "{text}");
        assert_eq!(text.ends_with(JSON), !is_page, "{headers:?}: {text}");
        for part in ["text/html; charset=utf-8", "no-store", VARY, "<dd>id-1<", "is offline"] {
            assert_eq!(text.contains(part), is_page, "{part}: {text}");
        }
    }
}

#[test]
fn head_request_gets_the_error_page_headers_without_a_body() {
    let mut rig = Rig::new(1);
    let client = rig.accept(0, Port::Proxy);
    let headers = format!("{NAVIGATE}X-Pico-Endpoint: a\r\n");
    let whole = offline(&mut rig, client, "GET", &headers);
    let (head, body) = whole.split_once("\r\n\r\n").unwrap();
    assert!(head.to_lowercase().contains(&format!("content-length: {}", body.len())), "{head}");
    assert!(head.contains(&format!("{VARY}, x-pico-endpoint")), "{head}");
    assert_eq!(offline(&mut rig, client, "HEAD", &headers), format!("{head}\r\n\r\n"));
}

#[test]
fn new_error_page_template_applies_to_open_connections() {
    let mut rig = Rig::new(1);
    let client = rig.accept(0, Port::Proxy);
    let page = ErrorPage::parse("<p>{{status}} {{code}} {{request_id}}").unwrap();
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::ErrorPage(page)));
    for client in [client, rig.accept(0, Port::Proxy)] {
        let text = offline(&mut rig, client, "GET", NAVIGATE);
        assert!(text.ends_with("\r\n\r\n<p>502 no_upstream id-1"), "{text}");
    }
}

#[test]
fn error_reported_by_the_agent_gets_an_html_error_page() {
    for (reason, title) in [
        (Reason::ServiceUnreachable, "is down"),
        (Reason::Paused, "is paused"),
        (Reason::BadResponse, "did not respond"),
    ] {
        let mut rig = Rig::new(1);
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.ask(0, &get("GET", NAVIGATE));
        for _ in 0..8 {
            agent.pump(&mut rig);
            while let Some((stream, _)) = agent.called.pop_front() {
                agent.say(&mut rig, stream, StreamEvent::Reset(Reset { reason, started: false }));
            }
            rig.pass(Duration::from_millis(200));
        }
        let text = rig.text(client);
        assert!(text.contains(title) && text.contains(reason.codes().code), "{text}");
    }
}

#[test]
fn error_page_replaces_an_agent_denial_but_not_a_service_response() {
    let mut cluster = Cluster::new(&[1, 1]);
    let agent = cluster.agent(1, 0, "a");
    let challenge = ("www-authenticate", "Basic realm=\"a\"");
    for (status, code, headers, is_page, has_vary) in [
        (401, Some("unauthenticated"), NAVIGATE, true, true),
        (401, Some("unauthenticated"), "", false, false),
        (404, Some("not_found"), "", false, true),
        (401, None, NAVIGATE, false, false),
        (401, Some("paused"), NAVIGATE, false, false),
    ] {
        let client = cluster.ask(0, 0, &get("GET", headers));
        let (stream, _) = cluster.called(agent);
        let list: Vec<_> = code.map(|code| ("x-pico-error", code)).into_iter().collect();
        let list = fields(&[&list[..], &[challenge, ("content-length", "2")]].concat());
        let head = ResponseHead::new(StatusCode::from_u16(status).unwrap(), b"", list);
        cluster.say(agent, stream, StreamEvent::Response { head, end: false });
        cluster.say(agent, stream, data(b"{}", true));
        let text = cluster.text(client);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{text}");
        assert!(text.contains(challenge.1) && !text.contains("x-pico-error"), "{text}");
        assert_eq!(text.contains("username and password"), is_page, "{text}");
        assert_eq!((text.ends_with("{}"), text.contains(VARY)), (!is_page, has_vary), "{text}");
    }
    cluster.rest();
}

#[test]
fn buffered_error_pages_are_limited_for_an_http2_client_with_a_zero_window() {
    let mut rig = Rig::new(1);
    let client = rig.accept(0, Port::Proxy);
    let window = |size: u32| frame(4, 0, 0, &[&[0, 4][..], &size.to_be_bytes()].concat());
    let navigate = |stream| request(stream, "GET", &[("sec-fetch-mode", "navigate")], true);
    let count = |rig: &mut Rig| {
        rig.pass(Duration::from_secs(1));
        let text = String::from_utf8_lossy(&rig.bytes(client)).into_owned();
        (text.matches("<!DOCTYPE").count(), text.matches("{\"error\"").count())
    };
    rig.receive(client, &[PREFACE, &window(0)].concat());
    (0..12).for_each(|nth| rig.receive(client, &navigate(nth * 2 + 1)));
    assert_eq!(count(&mut rig), (0, 0));
    rig.receive(client, &window(65_535));
    assert_eq!(count(&mut rig), (8, 4));
    rig.receive(client, &navigate(99));
    assert_eq!(count(&mut rig), (1, 0));
}
