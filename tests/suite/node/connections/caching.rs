//! Restricted responses exclude shared caches (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::Agent;
use crate::node::management_kit::{managed, node, ok};
use pico_core::auth::EndpointPattern;
use pico_core::host::Port;
use pico_laws::laws::passwords::basic;

/// Returns what an admitted client receives if the service sends `headers`, in lowercase.
fn response(rule: &str, headers: &[(&str, &str)]) -> String {
    let rig = &mut managed(node(0).reconfigured(|config| config.token_ports.push(Port::Proxy)));
    rig.grant.as_mut().unwrap().endpoints.extend(EndpointPattern::parse("a"));
    let mut agent = Agent::online(rig, 0, "a");
    ok(rig, "PUT /rules/a", rule);
    let value = if rule.contains("users") { basic("ann:x") } else { "Bearer t".into() };
    let client =
        rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: a.test\r\nauthorization: {value}\r\n\r\n"));
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, headers, true);
    rig.text(client).to_lowercase()
}

#[test]
fn only_credentials_and_allowlists_make_a_response_private() {
    for (rule, is_private) in [
        (r#"{"access": "token"}"#, true),
        (r#"{"users": ["ann:x"]}"#, true),
        (r#"{"users": ["ann:x"], "shared-cache": true}"#, true),
        (r#"{"users": ["ann:x"], "public-paths": "/"}"#, false),
        (r#"{"users": ["ann:x"], "public-paths": "/", "networks": "192.0.2.7"}"#, true),
        (r#"{"access": "public", "networks": "192.0.2.7"}"#, true),
        (r#"{"access": "public", "networks": "192.0.2.7", "shared-cache": true}"#, false),
        (r#"{"access": "public", "deny-networks": "10.0.0.1", "methods": "GET"}"#, false),
    ] {
        assert_eq!(response(rule, &[]).contains("cache-control: private"), is_private, "{rule}");
    }
}

#[test]
fn service_cannot_override_the_private_directive() {
    for header in [
        ("Cache-Control", "Public, S-Maxage=31536000"),
        ("Cache-Control", "private=\"set-cookie, etag\""),
        ("Connection", "cache-control"),
        ("CDN-Cache-Control", "max-age=31536000"),
        ("Cloudflare-CDN-Cache-Control", "max-age=31536000"),
        ("Surrogate-Control", "max-age=31536000"),
        ("X-Accel-Expires", "31536000"),
    ] {
        let text = response(r#"{"users": ["ann:x"]}"#, &[header]);
        assert!(
            text.contains("\ncache-control: private\r") && !text.contains("31536000"),
            "{text}"
        );
    }
}
