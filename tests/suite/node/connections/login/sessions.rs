//! What a session admits, what the service sees of it, and how it ends.

use super::kit::{
    APP, BINDING, CUSTOM, DEV, ISSUER, NAVIGATE, SECRET, SESSION, START, WIKI, World,
};
use super::kit::{ann, require_tokens, rules, settings_with, user};
use crate::node::connections::http2::{frame, headers};
use crate::node::kit::Agent;
use crate::node::management_kit::{self, ok};
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, TokenName};
use pico_core::endpoints::{Authentication, Rule, Rules, Users};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::server::ToControlPlane;
use pico_core::routing::Hosts;
use pico_core::rpc::StreamEvent;
use std::sync::Arc;
use std::time::Duration;

const GET: &str = "GET https://app.example.com/";
const FORGED: &str = "X-Forwarded-User: eve\r\nX_Forwarded_User: eve\r\nx-forwarded_email: eve\r\n\
    X-Forwarded-Email: eve\r\nX-Forwarded-Groups: eve\r\nX.Forwarded.Groups: eve\r\n\
    X-Pico-Identity: sub=eve\r\nX_Pico_Identity: sub=eve\r\n\
    Connection: x-forwarded-user, x-pico-identity\r\n";

fn logged_in() -> World {
    let mut world = World::new();
    world.log_in(APP, &ann());
    world
}

fn accept_tokens(world: &mut World) {
    let endpoints = vec![EndpointPattern::parse("app").unwrap()];
    let grant = Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() };
    world.cluster.nodes.iter_mut().for_each(|node| node.grant = Some(grant.clone()));
}

#[test]
fn session_opens_no_other_host_or_endpoint() {
    let mut world = logged_in();
    let cookie = format!("Cookie: {SESSION}={}\r\n", world.cookie(APP, SESSION));
    for host in [WIKI, CUSTOM] {
        assert_eq!(world.ask(&format!("GET https://{host}/"), &cookie).status(), 401);
    }
    assert_eq!(world.ask(GET, "X-Pico-Endpoint: wiki\r\n").status(), 401);
    assert!(world.call(&format!("GET https://{DEV}/"), &cookie).values("identity").is_empty());

    world.log_in(CUSTOM, &ann());
    let mut hosts = Hosts::default();
    hosts.add(CUSTOM, &"dev".parse().unwrap()).unwrap();
    world.tell_nodes(&ToControlPlane::Rules(Rules::new(Vec::new(), hosts).into()));
    assert!(world.call(&format!("GET https://{CUSTOM}/"), "").values("identity").is_empty());
}

#[test]
fn cookie_that_a_sibling_host_can_plant_is_no_session() {
    let mut world = logged_in();
    let value = world.cookie(APP, SESSION);
    world.jar.clear();
    for name in
        ["pico-session", "__host-pico-session", "x__Host-pico-session", "a=__Host-pico-session"]
    {
        assert_eq!(world.ask(GET, &format!("Cookie: {name}={value}\r\n")).status(), 401, "{name}");
    }
    world.call(GET, &format!("Cookie: {SESSION}=junk; {SESSION}={value}\r\n"));
}

#[test]
fn service_gets_its_own_cookies_and_authorization_but_not_the_cookies_of_the_login() {
    let mut world = logged_in();
    let own = format!(
        "Cookie: a=1;b=\"2\"; {BINDING}=x; __Host-pico-link=3; pico-sessions=4; pico-session=y\r\n\
         Authorization: Basic YTpi\r\n"
    );
    for url in ["app.example.com/", "app.example.com/hooks/a", "dev.example.com/"] {
        let call = world.call(&format!("GET https://{url}"), &own);
        assert_eq!(call.values("cookie"), ["a=1;b=\"2\"; __Host-pico-link=3; pico-sessions=4"]);
        assert_eq!(call.values("authorization"), ["Basic YTpi"]);
    }
}

#[test]
fn service_cannot_set_the_cookies_of_the_login() {
    let mut world = logged_in();
    let lines = [
        "__Host-pico-session=x; Secure; Path=/",
        "pico-login =x; Domain=example.com",
        "=__Host-pico-login=x",
        "a=pico-session=1",
        "__Host-pico-link=2",
    ];
    for host in [APP, DEV] {
        let call = world.call(&format!("GET https://{host}/"), "");
        world.cluster.respond(call.agent, call.stream, &lines.map(|it| ("Set-Cookie", it)), true);
        assert_eq!(world.read(call.conn, host).all("set-cookie"), lines[3..]);
    }
}

#[test]
fn shared_cache_may_not_store_a_response_to_a_session() {
    let mut world = logged_in();
    for (host, sent, received) in [
        (APP, "public, max-age=60", "private, max-age=60"),
        (APP, "no-store", "private, no-store"),
        (DEV, "public", "public"),
    ] {
        let call = world.call(&format!("GET https://{host}/"), NAVIGATE);
        world.cluster.respond(call.agent, call.stream, &[("cache-control", sent)], true);
        assert_eq!(world.read(call.conn, host).all("cache-control"), [received]);
    }
}

#[test]
fn page_of_a_sibling_host_cannot_use_the_session() {
    let mut world = logged_in();
    let sibling = "Origin: https://dev.example.com\r\n";
    for (method, headers) in [
        ("GET", format!("{sibling}Connection: upgrade\r\nUpgrade: websocket\r\n")),
        ("POST", format!("{sibling}{NAVIGATE}")),
        ("POST", "Origin: null\r\nSec-Fetch-Site: same-site\r\n".into()),
        ("GET", "Origin: http://app.example.com\r\n".into()),
        ("GET", "Origin: https://app.example.com:8443\r\n".into()),
        ("GET", "Sec-Fetch-Site: same-site\r\nSec-Fetch-Mode: no-cors\r\n".into()),
    ] {
        for path in ["/", "/pico/v1/logout"] {
            let response = world.ask(&format!("{method} https://{APP}{path}"), &headers);
            assert_eq!(response.status(), 403, "{headers}");
        }
    }
    world.call(GET, &format!("Sec-Fetch-Site: cross-site\r\n{NAVIGATE}"));
    world.call("POST https://app.example.com/", "Origin: null\r\nSec-Fetch-Site: same-origin\r\n");
    world.open_websocket(APP);
}

#[test]
fn navigation_that_keeps_the_origin_of_the_providers_form_has_its_session() {
    let mut world = logged_in();
    for origin in ["null", ISSUER] {
        let headers = format!("Origin: {origin}\r\nSec-Fetch-Site: cross-site\r\n");
        assert_eq!(world.call(GET, &format!("{headers}{NAVIGATE}")).values("user"), ["id-ann"]);
        // A script can imitate a navigation, except for `Sec-Fetch-Mode`.
        let imitation = format!("{headers}Accept: text/html\r\nUpgrade-Insecure-Requests: 1\r\n");
        assert_eq!(world.ask(GET, &imitation).status(), 403);
    }
}

#[test]
fn neither_a_client_nor_a_trusted_proxy_can_name_the_user() {
    for is_trusted in [false, true] {
        let mut world = World::with(|config| {
            require_tokens(config);
            config
                .trusted_proxies
                .extend(is_trusted.then(|| "192.0.2.0/24".parse::<ipnet::IpNet>().unwrap()));
        });
        accept_tokens(&mut world);
        assert_eq!(world.ask(GET, FORGED).status(), 401);
        let mut calls = vec![
            world.call("POST https://app.example.com/hooks/a", FORGED),
            world.call(GET, &format!("{FORGED}Authorization: Bearer t\r\n")),
        ];
        assert!(calls.iter().all(|call| call.values("user").is_empty()));
        world.log_in(APP, &ann());
        calls.push(world.call(GET, FORGED));
        assert_eq!(calls[2].values("user"), ["id-ann"]);
        for call in calls {
            assert!(!call.values("").concat().contains("eve"), "{:?}", call.head);
        }
    }
}

#[test]
fn exemptions_depend_only_on_the_routed_path_and_on_the_preflight_setting() {
    let mut world = World::new();
    let hints =
        "User-Agent: GoogleHC/1.0\r\nX-Forwarded-Uri: /hooks/a\r\nX-Original-URL: /hooks/a\r\n";
    for path in ["/", "/?/hooks/a", "/a#/hooks/a", "/hooks/../a", "/hooks/%2e%2e/a", "/hooks/..;/a"]
    {
        let status = world.ask(&format!("GET https://{APP}{path}"), hints).status();
        assert!(matches!(status, 400 | 401), "{path}: {status}");
    }
    assert!(world.call("GET https://app.example.com/hooks/a", hints).values("original").is_empty());
    let preflight = "Origin: https://a.test\r\nAccess-Control-Request-Method: PUT\r\n";
    world.call("OPTIONS https://app.example.com/", preflight);
    assert_eq!(world.ask("OPTIONS https://wiki.example.com/", preflight).status(), 401);
    assert_eq!(world.ask("PUT https://app.example.com/", preflight).status(), 401);
}

#[test]
fn token_admits_a_program_only_if_the_node_verifies_tokens() {
    let own = "X-Pico-Authorization: Bearer t\r\n";
    let usual = "Authorization: Bearer t\r\n";
    let mut world = World::new();
    accept_tokens(&mut world);
    assert_eq!([own, usual].map(|it| world.ask(GET, it).status()), [401, 401]);

    let mut world = World::with(|config| config.token_ports = vec![Port::Admin]);
    accept_tokens(&mut world);
    assert_eq!([own, usual].map(|it| world.ask(GET, it).status()), [401, 401]);

    let mut world = World::with(require_tokens);
    assert_eq!([own, usual].map(|it| world.ask(GET, it).status()), [401, 401]);
    world.log_in(APP, &ann());
    assert_eq!(world.call(GET, usual).values("authorization"), ["Bearer t"]);
    world.jar.clear();
    accept_tokens(&mut world);
    for headers in [own, usual] {
        world.call(GET, headers);
        assert_eq!(world.ask("GET https://wiki.example.com/", headers).status(), 403);
    }
}

#[test]
fn tcp_connection_needs_a_token_whatever_its_cookie_or_path() {
    const WEBSOCKET: &str = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let mut world = World::with(require_tokens);
    world.log_in(APP, &ann());
    accept_tokens(&mut world);
    let cookie = format!("Cookie: {SESSION}={}\r\n", world.cookie(APP, SESSION));
    let rig = &mut world.cluster.nodes[0];
    let mut agent = Agent::online(rig, 0, "app/tcp");
    let connect = format!("CONNECT {APP}:1 HTTP/1.1\r\nHost: {APP}\r\n{cookie}");
    let (path, protocol) =
        (pico_core::internal::tcp::PATH_PREFIX, pico_core::internal::tcp::SUBPROTOCOL);
    let upgrade = format!(
        "GET {path}app HTTP/1.1\r\nHost: {APP}\r\n{cookie}{WEBSOCKET}Sec-WebSocket-Protocol: {protocol}\r\n"
    );
    for (request, status) in [(&connect, "407"), (&upgrade, "401")] {
        let client = rig.ask(0, &format!("{request}\r\n"));
        assert_eq!(&rig.text(client)[9..12], status);
    }
    let mut direct = ConnectionInfo::default();
    direct.endpoint = "app".parse().ok();
    rig.accept_with(0, Port::Proxy, direct);
    agent.pump(rig);
    assert!(agent.called.is_empty());
    rig.ask(0, &format!("{connect}Proxy-Authorization: Bearer t\r\n\r\n"));
    agent.called(rig);
}

#[test]
fn node_without_a_provider_admits_no_browser() {
    let mut world = World::with(|config| config.login = None);
    assert_eq!(world.navigate("https://app.example.com/").status(), 403);
    assert!(world.call("GET https://app.example.com/hooks/a", FORGED).values("user").is_empty());
    world.call("GET https://dev.example.com/pico/v1/logout", "");
}

#[test]
fn http2_streams_find_the_session_among_split_cookies_and_end_separately() {
    let mut world = logged_in();
    let ann = format!("{SESSION}={}", world.cookie(APP, SESSION));
    world.log_in(APP, &user("bob@example.com", &[]));
    let bob = format!("{SESSION}={}", world.cookie(APP, SESSION));
    let conn = (0, world.cluster.nodes[0].accept(0, Port::Proxy));
    world.cluster.receive(conn, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    let start = [(":method", "GET"), (":scheme", "https"), (":authority", APP), (":path", "/")];
    let calls = [(1, &ann, "id-ann"), (3, &bob, "id-bob")].map(|(stream, session, user)| {
        let cookies = [("cookie", "a=1"), ("cookie", session.as_str()), ("cookie", "b=2")];
        world.cluster.receive(conn, &headers(stream, &[&start[..], &cookies].concat(), true));
        let call = world.arrival(conn);
        assert_eq!([call.values("cookie"), call.values("user")], [["a=1; b=2"], [user]]);
        world.cluster.respond(call.agent, call.stream, &[], false);
        call
    });
    world.tell_nodes(&ToControlPlane::Rules(rules(&["bob@example.com"])));
    assert_eq!(world.cluster.nodes[0].calls(), 1);
    let resets = calls.map(|call| {
        let heard = world.cluster.heard(call.agent, call.stream);
        heard.iter().any(|event| matches!(event, StreamEvent::Reset(_)))
    });
    assert_eq!(resets, [true, false]);
    world.pass(100);
    world.cluster.rest();
}

#[test]
fn session_is_never_renewed_and_its_expiry_closes_websockets() {
    let mut world = logged_in();
    world.pass(60);
    let sockets = [world.open_websocket(APP), world.open_websocket(APP)];
    let cookie = world.cookie(APP, SESSION);
    world.pass(39);
    let waiting = world.call(GET, "");
    assert!(sockets.iter().all(|it| world.is_open(it)) && world.cookie(APP, SESSION) == cookie);
    world.pass(1);
    assert!(!sockets.iter().any(|it| world.is_open(it)));
    assert_eq!(world.read(waiting.conn, APP).status(), 401);
    assert_eq!(world.ask(GET, "").status(), 401);
    assert_eq!(world.navigate("https://app.example.com/").status(), 302);
    world.cluster.rest();
}

#[test]
fn removal_from_the_list_ends_only_the_access_of_that_user() {
    let mut world = World::new();
    world.log_in(APP, &user("bob@example.com", &[]));
    let other = world.open_websocket(APP);
    world.log_in(APP, &ann());
    let sockets = [world.open_websocket(APP), world.open_websocket(APP)];
    world.tell_nodes(&ToControlPlane::Rules(rules(&["bob@example.com"])));
    assert!(world.is_open(&other) && !sockets.iter().any(|it| world.is_open(it)));
    assert_eq!(world.ask(GET, "").status(), 403);
}

#[test]
fn rule_that_replaces_the_login_with_other_credentials_closes_websockets() {
    for (access, requires_tokens, stays_open) in [
        (Some(Authentication::Basic(Users::default())), false, false),
        (Some(Authentication::Token), true, false),
        (None, true, false),
        (Some(Authentication::Public), true, true),
        // The entry node does not know whether the agent is public.
        (None, false, false),
    ] {
        let case = format!("{access:?} {requires_tokens}");
        let mut world = if requires_tokens { World::with(require_tokens) } else { World::new() };
        world.log_in(APP, &ann());
        let socket = world.open_websocket(APP);
        let pattern = EndpointPattern::parse("app").unwrap();
        let new =
            access.map(|authentication| Rule::new(pattern, authentication)).into_iter().collect();
        world.tell_nodes(&ToControlPlane::Rules(Rules::new(new, Hosts::default()).into()));
        assert_eq!(world.is_open(&socket), stays_open, "{case}");
    }
}

#[test]
fn change_of_a_managed_rule_closes_websockets() {
    let mut world = logged_in();
    let with_login = management_kit::node(0).reconfigured(|node| {
        node.public_url = pico_core::routing::PublicUrl::parse("https://*.example.com");
        node.login = Some(Arc::new(settings_with(&[SECRET])));
    });
    let rig = &mut management_kit::managed(with_login);
    rig.set_clock(START);
    ok(rig, "PUT /rules/app", r#"{"allow": ["ann@example.com"]}"#);
    let mut agent = Agent::online(rig, 0, "app");
    let cookie = world.jar.remove(&(APP.into(), SESSION.into())).unwrap();
    let client = rig.ask(0, &format!(
        "GET / HTTP/1.1\r\nHost: {APP}\r\nCookie: {SESSION}={cookie}\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    ));
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, 101, &[("upgrade", "websocket")]);
    for (allow, calls) in [("*@example.com", 1), ("bob@example.com", 0)] {
        ok(rig, "PUT /rules/app", &format!(r#"{{"allow": ["{allow}"]}}"#));
        assert_eq!(rig.calls(), calls, "{}", rig.text(client));
    }
}

#[test]
fn revocation_ends_earlier_sessions_and_their_websockets_on_all_nodes() {
    let name = TokenName::new;
    for (of, name, applies) in [
        (Revoked::Subject, name("id-Ann"), true),
        (Revoked::Subject, name("Ann@example.com"), true),
        (Revoked::Subject, name("ANN@Example.com"), true),
        (Revoked::Subject, name("ann@example.com").with_issuer(&name(ISSUER)), true),
        (Revoked::Endpoint, name("app"), true),
        (Revoked::Subject, name("id-Ann").with_issuer(&name("https://other.test")), false),
        (Revoked::Subject, name("bob@example.com"), false),
        (Revoked::Endpoint, name("wiki"), false),
    ] {
        let (mut world, ann) = (World::new(), user("Ann@example.com", &[]));
        world.log_in(APP, &ann);
        let sockets = [world.open_websocket(APP), world.open_websocket(APP)];
        let revocation = Revocation { of, name, at: START.try_into().unwrap(), until: u32::MAX };
        world.tell_nodes(&ToControlPlane::Revoked(revocation.clone()));
        assert!(sockets.iter().all(|it| world.is_open(it) != applies), "{revocation:?}");
        if applies {
            assert_eq!([(); 2].map(|()| world.ask(GET, "").status()), [401, 401]);
            // A login in the second of the revocation must not end in a loop of redirects.
            assert_eq!(world.log_in(APP, &ann).status(), 401);
            world.jump(1);
            world.log_in(APP, &ann);
        }
        world.call(GET, "");
    }
}

#[test]
fn revocation_closes_the_websocket_of_a_session_from_a_clock_that_is_ahead() {
    let mut ahead = World::new();
    ahead.jump(10);
    ahead.log_in(APP, &ann());
    let mut world = World::new();
    world.jar = ahead.jar;
    let socket = world.open_websocket(APP);
    let name = TokenName::new("ann@example.com");
    let at = START.try_into().unwrap();
    let revocation = Revocation { of: Revoked::Subject, name, at, until: u32::MAX };
    world.tell_nodes(&ToControlPlane::Revoked(revocation));
    assert!(!world.is_open(&socket));
}

#[test]
fn session_lasts_through_a_rotation_until_its_key_is_removed() {
    const NEW: &str = "the second client secret";
    let mut world = logged_in();
    let socket = world.open_websocket(APP);
    world.tell_nodes(&ToControlPlane::Login(Arc::new(settings_with(&[NEW, SECRET]))));
    world.call(GET, "");
    world.log_in(WIKI, &ann());
    assert!(world.is_open(&socket));
    world.tell_nodes(&ToControlPlane::Login(Arc::new(settings_with(&[NEW]))));
    assert!(!world.is_open(&socket));
    assert_eq!(world.ask(GET, "").status(), 401);
    world.call("GET https://wiki.example.com/", "");
}

#[test]
fn logout_deletes_the_cookies_of_its_site_and_starts_no_login() {
    let mut world = logged_in();
    world.log_in(WIKI, &ann());
    assert_eq!(world.navigate("https://app.example.com/pico/v1/logout").status(), 200);
    assert!(world.jar.keys().all(|(host, _)| host == WIKI));
    assert_eq!(world.ask(GET, "").status(), 401);
    world.call("GET https://wiki.example.com/", "");
}
