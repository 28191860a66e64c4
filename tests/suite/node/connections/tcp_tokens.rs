//! CONNECT and `pico forward` need a token (`spec/tcp.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::{ADMITTED, TOKEN, node, visit};
use crate::node::kit::{Agent, Rig, instance_id};
use crate::node::management_kit::ok;
use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::rpc;

/// Registers `acme-a` with a token. `suffix` is `tcp` or `tcp/private`.
pub(crate) fn tcp_agent(rig: &mut Rig, suffix: &str) -> Agent {
    let path = format!("/pico/v1/listener/acme-a/{suffix}");
    Agent::open(rig, 0, Port::Upstream, &path, [("authorization", "Bearer t")])
}

#[test]
fn only_a_rule_that_states_access_opens_a_tcp_endpoint() {
    let rig = &mut node(&[Port::Upstream]);
    assert_eq!([visit(rig, "CONNECT", ""), visit(rig, "GET /", "")], [407, ADMITTED]);
    for (rule, expected) in [
        (r#"{"deny-networks": "10.0.0.1"}"#, 407),
        (r#"{"networks": "192.0.2.7", "public-paths": "/*"}"#, 407),
        (r#"{"access": "public"}"#, ADMITTED),
    ] {
        ok(rig, "PUT /rules/acme-a?confirm=true", rule);
        assert_eq!([visit(rig, "CONNECT", ""), visit(rig, "CONNECT", TOKEN)], [expected, ADMITTED]);
    }
}

#[test]
fn token_must_be_valid_and_cover_the_endpoint() {
    let rig = &mut node(&[Port::Upstream]);
    rig.grant.as_mut().unwrap().endpoints.clear();
    assert_eq!(visit(rig, "CONNECT", TOKEN), 403);
    rig.grant = None;
    assert_eq!(visit(rig, "CONNECT", "authorization: Bearer other\r\n"), 407);
    assert_eq!(visit(&mut node(&[]), "CONNECT", TOKEN), 407);
}

#[test]
fn port_of_an_endpoint_opens_only_itself() {
    let rig = &mut node(&[Port::Upstream]);
    let mut agent = tcp_agent(rig, "tcp");
    let mut info = ConnectionInfo::default();
    info.endpoint = "acme-a".parse().ok();
    rig.accept_with(0, Port::Proxy, info);
    agent.called(rig);
    assert_eq!(visit(rig, "CONNECT", ""), 407);
}

/// A node of 0.1.6 that announces level 1 forwards TCP clients that have no token.
#[test]
fn permissive_entry_node_must_have_verified_a_token() {
    let rig = &mut node(&[Port::Upstream]);
    let mut agent = tcp_agent(rig, "tcp");
    for (level, user_header, expected) in
        [("1", "x-other", 0), ("1", "x-pico-user", 1), ("3", "x-other", 1)]
    {
        let mut link =
            Agent::link_with(rig, 0, instance_id(8), &[("x-pico-security-level", level)]);
        let mut fields = Fields::new();
        fields.push(b"upgrade", b"pico-tcp");
        fields.push(b"x-pico-endpoint", b"~tcp~acme-a");
        fields.push(b"x-pico-checked", b"1");
        fields.push(user_header.as_bytes(), b"1");
        let head = RequestHead::new(Method::CONNECT, b"acme-a", fields);
        let stream = link.tunnel.next_stream();
        link.tell(rig, rpc::Input::Open { stream, tag: 0, head, end: false });
        agent.pump(rig);
        assert_eq!(agent.called.drain(..).count(), expected, "{level} {user_header}");
    }
}
