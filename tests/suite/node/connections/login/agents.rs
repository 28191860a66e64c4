//! Logins that an agent asks for.

use super::kit::{Call, DEV, NAVIGATE, Response, World, ann, user};
use crate::node::kit::data;
use crate::node::kit::stream_events::fields;
use http::StatusCode;
use pico_core::head::ResponseHead;
use pico_core::host::Port;
use pico_core::rpc::StreamEvent;

const GET: &str = "GET https://dev.example.com/page?a";

/// Answers a call as an agent that admits only the group `dev ops`.
fn refuse(world: &mut World, call: &Call, status: u16) -> Response {
    let list = fields(&[("x-pico-login", "v=1&group=dev%20ops"), ("content-length", "2")]);
    let head = ResponseHead::new(StatusCode::from_u16(status).unwrap(), b"", list);
    world.cluster.say(call.agent, call.stream, StreamEvent::Response { head, end: false });
    world.cluster.say(call.agent, call.stream, data(b"{}", true));
    let response = world.read(call.conn, DEV);
    assert!(response.all("x-pico-login").is_empty());
    response
}

fn refused(world: &mut World, headers: &str, status: u16) -> Response {
    let call = world.call(GET, headers);
    refuse(world, &call, status)
}

#[test]
fn only_a_node_with_a_provider_announces_login_to_agents() {
    const HANDSHAKE: &str = "GET /pico/v1/listener/a HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\n\
        Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    for (mut world, values) in
        [(World::new(), &["1"][..]), (World::with(|config| config.login = None), &[])]
    {
        let rig = &mut world.cluster.nodes[0];
        let agent = rig.accept(0, Port::Upstream);
        rig.receive(agent, HANDSHAKE.as_bytes());
        let response = Response(rig.text(agent));
        assert_eq!((response.status(), &response.all("x-pico-login")[..]), (101, values));
    }
}

#[test]
fn marked_401_starts_a_login_whose_identity_reaches_the_agent_through_any_node() {
    let mut world = World::new();
    assert_eq!(refused(&mut world, "", 401).status(), 401);
    let starts = [(); 2].map(|()| refused(&mut world, NAVIGATE, 401));
    for start in starts {
        let end = world.finish(&start, &user("ann@example.com", &["dev ops", "a&b"]));
        assert_eq!(end.location(), "https://dev.example.com/page?a");
    }
    world.cluster.rest();
    for _ in 0..2 {
        let call = world.call(GET, "X-Pico-Identity: sub=eve\r\n");
        let identity = "sub=id-ann&email=ann%40example.com&group=dev%20ops&group=a%26b";
        assert_eq!(call.values("identity"), [identity]);
        assert!(call.values("cookie").is_empty());
    }
    let call = world.call(GET, "Origin: https://app.example.com\r\n");
    assert!(call.values("identity").is_empty());
}

#[test]
fn form_that_the_agent_refuses_links_to_a_login_that_returns_to_the_form() {
    let mut world = World::new();
    let headers = format!("{NAVIGATE}Referer: https://{DEV}/form\r\n");
    let call = world.call("POST https://dev.example.com/save", &headers);
    let page = refuse(&mut world, &call, 401);
    assert!(page.0.contains("/pico/v1/login?return=%2Fform&amp;account=current>"), "{page:?}");
    let start = world.navigate(&format!("https://{DEV}/pico/v1/login?account=current"));
    assert!(start.status() == 302 && !start.0.contains("prompt="), "{start:?}");
}

#[test]
fn unmarked_401_of_a_service_passes() {
    let mut world = World::new();
    let call = world.call(GET, NAVIGATE);
    let list = fields(&[("www-authenticate", "Basic"), ("content-length", "0")]);
    let head = ResponseHead::new(StatusCode::UNAUTHORIZED, b"", list);
    world.cluster.say(call.agent, call.stream, StreamEvent::Response { head, end: true });
    assert_eq!(world.read(call.conn, DEV).all("www-authenticate"), ["Basic"]);
}

#[test]
fn refusal_of_a_session_names_the_account_and_never_loops() {
    let mut world = World::new();
    world.log_in(DEV, &ann());
    let page = refused(&mut world, NAVIGATE, 403);
    assert!(page.status() == 403 && page.0.contains("ann@example.com"), "{page:?}");
    // An older node between the entry node and the agent has removed the identity.
    assert_eq!(refused(&mut world, NAVIGATE, 401).status(), 401);
    world.cluster.rest();
}

#[test]
fn session_with_many_groups_keeps_those_of_the_agent_after_one_more_login() {
    let mut world = World::new();
    let mut bob = user("bob@other.test", &["dev ops"]);
    bob.groups.splice(..0, (0..500).map(|number| format!("group-{number}")));
    world.log_in(DEV, &bob);
    let start = refused(&mut world, NAVIGATE, 403);
    world.finish(&start, &bob);
    let call = world.call(GET, NAVIGATE);
    assert!(call.values("identity")[0].ends_with("other.test&partial=1&group=dev%20ops"));
    assert_eq!(refuse(&mut world, &call, 403).status(), 403);
}

#[test]
fn agent_cannot_start_a_login_on_the_host_of_another_endpoint() {
    let mut world = World::new();
    world.log_in("app.example.com", &ann());
    let call =
        world.call("GET https://app.example.com/", &format!("{NAVIGATE}X-Pico-Endpoint: dev\r\n"));
    assert!(call.values("identity").is_empty() && call.values("cookie").is_empty());
    assert_eq!(refuse(&mut world, &call, 401).status(), 401);
}
