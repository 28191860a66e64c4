//! What happens to a call in flight when its token expires or is revoked.

use crate::node::kit::{Agent, Rig, data};
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, TokenName};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use pico_core::routing::PublicUrl;
use pico_core::rpc::StreamEvent;
use std::time::Duration;

fn grant(pattern: &str, lasts: u64) -> Grant {
    Grant {
        endpoints: vec![EndpointPattern::parse(pattern).expect("a pattern")],
        id: Some(TokenName::new("1")),
        lasts: Duration::from_secs(lasts),
        name: "ci".into(),
        ..Grant::default()
    }
}

const REQUEST: &str =
    "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\nauthorization: Bearer t\r\n\r\n";

/// Starts a call that outlasts its token, and returns whether `change` aborts the call.
fn aborts(change: impl FnOnce(&mut Rig)) -> bool {
    let mut rig = Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    rig.grant = Some(grant("*", 5));
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, REQUEST);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], false);
    rig.pass(Duration::from_secs(10));
    verify_again(&mut rig, Some(grant("*", 0)));
    agent.say(&mut rig, stream, data(b"more", false));
    assert!(rig.text(client).contains("more"), "the call continues after its token has expired");
    let late = rig.ask(0, REQUEST);
    assert!(rig.text(late).starts_with("HTTP/1.1 401"), "the token admits no new call");
    change(&mut rig);
    agent.heard(&mut rig, stream).iter().any(|event| matches!(event, StreamEvent::Reset(_)))
}

fn verify_again(rig: &mut Rig, result: Option<Grant>) {
    rig.grant = result;
    rig.write_to(Address::Worker(WorkerId(0)), Message::Worker(ToWorker::VerifyAgain));
}

#[test]
fn revocation_aborts_a_call_whose_token_has_expired() {
    for (of, name, expected) in [
        (Revoked::Subject, "ci", true),
        (Revoked::Token, "1", true),
        (Revoked::Endpoint, "a", true),
        (Revoked::Subject, "somebody", false),
        (Revoked::Subject, "1", false),
        (Revoked::Endpoint, "b", false),
    ] {
        let revocation = Revocation { of, name: TokenName::new(name), at: 1, until: u32::MAX };
        let revoked = Message::ControlPlane(ToControlPlane::Revoked(revocation));
        assert_eq!(aborts(|rig| rig.write_to(Address::Node, revoked)), expected, "{of:?} {name}");
    }
}

#[test]
fn failed_reverification_aborts_a_call_whose_token_has_expired() {
    assert!(aborts(|rig| verify_again(rig, None)));
    assert!(aborts(|rig| verify_again(rig, Some(grant("b", 0)))));
    assert!(!aborts(|rig| verify_again(rig, Some(grant("a", 0)))));
}

#[test]
fn a_wildcard_does_not_cover_subdomains_of_other_endpoints() {
    for (pattern, endpoint, is_own) in [
        ("alice-*", "alice-x", true),
        ("alice-*", "alice-x.bob", false),
        ("alice-*", "alice-x.alice-y", true),
        ("alice-*", "alice-x.alice-y.bob", false),
        ("alice-*-dev", "alice-x.bob-dev", false),
        ("api.alice-*", "api.alice-x", true),
        ("api.alice-*", "api.alice-x.bob", false),
        ("*.alice", "a.b.alice", true),
        ("api.*", "api.a.b", true),
        ("a.bob", "a.bob", true),
        ("*", "a.bob", true),
    ] {
        for public_url in [PublicUrl::parse("https://*.example.com"), None] {
            let is_allowed = is_own || public_url.is_none();
            let mut rig = Rig::with(1, |config| {
                config.token_ports = vec![Port::Proxy];
                config.public_url = public_url;
            });
            rig.grant = Some(grant(pattern, 5));
            let client = rig.ask(0, &REQUEST.replace(": a\r", &format!(": {endpoint}\r")));
            let status = if is_allowed { "HTTP/1.1 502" } else { "HTTP/1.1 403" };
            assert!(rig.text(client).starts_with(status), "{pattern} {endpoint}");
        }
    }
}
