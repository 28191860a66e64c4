//! Path routes, which send some requests of a listener to other services (`spec/agent.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, SERVICE, answered, settings};
use crate::node::kit::public_rule;
use pico_core::agent::{
    HostHeader, ListenerId, ListenerOptions, Message, Options, PathPrefix, RouteOptions, Service,
};
use pico_core::endpoints::PathPattern;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{Fault, Input};
use pico_core::id::{ConnId, StreamId, WorkerId};
use pico_core::internal::capture::{CaptureOptions, Replay, ReplayIds};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{self, StreamEvent};
use proptest::prelude::*;
use std::time::Duration;

const API: u16 = 8000;
const OTHER: u16 = 9000;

fn route(prefix: &str, port: u16, strip_prefix: bool) -> RouteOptions {
    let service = Service { host: "127.0.0.1".into(), port };
    let mut route = RouteOptions::new(PathPrefix::parse(prefix).unwrap(), service);
    route.strip_prefix = strip_prefix;
    route
}

fn options(routes: &[RouteOptions]) -> Options {
    let mut options = settings(&["a"]);
    options.listeners[0].routes = routes.to_vec();
    options.log_requests = true;
    options
}

fn online(options: Options) -> (Rig, Node) {
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

fn allowing(path: &str, mut listener: ListenerOptions) -> ListenerOptions {
    listener.rule = Some(public_rule(listener.endpoint.as_str(), |rule| {
        rule.paths = PathPattern::parse(path).into_iter().collect();
    }));
    listener
}

fn head(target: &str, headers: &[(&str, &str)]) -> RequestHead {
    let mut fields = Fields::new();
    for (name, value) in [("Host", "example.com")].iter().chain(headers) {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    RequestHead::new(http::Method::GET, target.as_bytes(), fields)
}

/// Starts a call. Only an upgrade request stays open.
fn get(rig: &mut Rig, node: &mut Node, target: &str, headers: &[(&str, &str)]) -> StreamId {
    let (stream, head) = (node.tunnel.next_stream(), head(target, headers));
    let end = head.fields.get("upgrade").is_none();
    node.rpc(rig, rpc::Input::Open { stream, tag: stream.0, head, end });
    stream
}

fn accept(rig: &mut Rig, port: u16) -> ConnId {
    let conn = rig.dialed(port);
    rig.connect(conn);
    conn
}

/// Returns the port that the agent dials for a request, and the target that it sends there.
fn destination(rig: &mut Rig, node: &mut Node, target: &str) -> Option<(u16, String)> {
    get(rig, node, target, &[]);
    let (conn, to) = rig.dials.pop_back()?;
    rig.connect(conn);
    Some((to.port(), rig.text(conn).split(' ').nth(1).unwrap().to_owned()))
}

fn replace(rig: &mut Rig, listener: ListenerOptions) {
    rig.input(Input::Letter(Message::replace_listener(ListenerId(0), listener).unwrap()));
}

#[test]
fn longest_prefix_of_whole_segments_selects_the_service() {
    let routes =
        [route("/api", API, false), route("/api/v2", OTHER, true), route("/é", OTHER, true)];
    let (mut rig, mut node) = online(options(&routes));
    for (target, port, sent) in [
        ("/", SERVICE, "/"),
        ("/apis", SERVICE, "/apis"),
        ("/API", SERVICE, "/API"),
        ("/api%2Fx", SERVICE, "/api%2Fx"),
        ("/x?/api", SERVICE, "/x?/api"),
        ("/api", API, "/api"),
        ("/api?a=/../", API, "/api?a=/../"),
        ("/%61pi/v20", API, "/%61pi/v20"),
        ("/api/v2", OTHER, "/"),
        ("/api/v2?a=/b", OTHER, "/?a=/b"),
        ("/api/%762/a%20b/", OTHER, "/a%20b/"),
        ("/%c3%a9/x", OTHER, "/x"),
        ("http://example.com/api/v2/x", OTHER, "/x"),
    ] {
        assert_eq!(destination(&mut rig, &mut node, target), Some((port, sent.into())), "{target}");
    }
}

#[test]
fn ambiguous_path_reaches_no_service_if_the_listener_has_routes() {
    let targets = "/api/../admin /api/%2e%2e/admin /x/..%2fapi /api/..;/x /./api /api/50%/../../x \
        /api/.%0a./x /api/..%00a/x /api/.%ff./x /api/%c0%ae%c0%ae/x /api/..%c0%afx /api/%u002e./x \
        /api/%e0%80%ae./x /api/%252e./x /api/..%5cx /api/%00../x /x/%00../api";
    for target in targets.split(' ') {
        let (mut rig, mut node) = online(options(&[route("/api", API, false)]));
        let call = get(&mut rig, &mut node, target, &[]);
        assert_eq!((&*node.heard(call)[0], rig.dials.len()), ("400", 0), "{target}");
        let (mut rig, mut node) = online(options(&[]));
        assert_eq!(destination(&mut rig, &mut node, target), Some((SERVICE, target.into())));
    }
}

#[test]
fn unusual_path_is_routed_if_it_cannot_leave_or_enter_a_route() {
    let (mut rig, mut node) = online(options(&[route("/api", API, true)]));
    let names = ["/50%", "/%zz", "/caf%E9.txt", "/one%0Atwo", "/%F4%E0%E9%EB.%E4%EE%EA", "/5%up"];
    for name in names {
        let routed = destination(&mut rig, &mut node, &format!("/%61pi{name}"));
        assert_eq!(routed, Some((API, name.into())));
    }
    let others = ["/a/../b", "/docs/api/...", "/api%00/x", "/%c0%ae", "/%u0041", "/img/..%2Fa.png"];
    for target in names.into_iter().chain(others) {
        assert_eq!(destination(&mut rig, &mut node, target), Some((SERVICE, target.into())));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(64)))]

    #[test]
    fn path_that_the_access_rule_allows_reaches_only_the_intended_service(
        target in r"/(api|%61pi)(/|%2f|;)(pub|%70ub)(/|/|\.\.|%2e|%2f|%25|;|\\|\?|a){0,5}",
    ) {
        let mut options = options(&[route("/api", API, true)]);
        options.listeners[0] = allowing("/api/pub/*", options.listeners[0].clone());
        let (mut rig, mut node) = online(options);
        if let Some((port, sent)) = destination(&mut rig, &mut node, &target) {
            prop_assert_eq!(port, API);
            prop_assert!(sent.starts_with("/pub/") || sent.starts_with("/%70ub/"), "{}", sent);
            prop_assert!(!sent.split('?').next().unwrap().split('/').any(|it| it == ".."));
        }
    }
}

/// Returns the request that a route with a stripped prefix sends, and a translated response header.
fn translate(route: &RouteOptions, request: (&str, &[(&str, &str)]), header: &str) -> [String; 2] {
    let (mut rig, mut node) = online(options(std::slice::from_ref(route)));
    get(&mut rig, &mut node, request.0, request.1);
    let conn = accept(&mut rig, API);
    let sent = rig.text(conn);
    rig.receive(conn, format!("HTTP/1.1 204 No Content\r\n{header}\r\n\r\n").as_bytes());
    node.pump(&mut rig);
    let is_logged =
        |event: &LogEvent| matches!(event, LogEvent::Request(it) if it.path == request.0);
    assert!(
        rig.log_events.iter().any(is_logged),
        "the log has the client's path: {:?}",
        rig.log_events
    );
    let Some((_, StreamEvent::Response { head, .. })) = node.said.pop() else {
        panic!("no response")
    };
    [sent, String::from_utf8(head.fields.iter().next().unwrap().1.to_vec()).unwrap()]
}

#[test]
fn stripped_prefix_is_sent_in_a_header_and_restored_in_redirects_and_cookies() {
    let mut route = route("/api", API, true);
    for (target, header, expected) in [
        ("/api/x", "Location: /login?to=/api", "/api/login?to=/api"),
        ("/api/x", "Location: /apis", "/api/apis"),
        ("/api/x", "Location: https://example.com/x/", "https://example.com/api/x/"),
        ("/api/x", "Location: //example.com", "//example.com/api"),
        ("/api/x", "Location: /api/login", "/api/login"),
        ("/api/api", "Location: /api/", "/api/api/"),
        ("/api/x", "Location: https://other.example/x", "https://other.example/x"),
        ("/api/x", "Location: //other.example/x", "//other.example/x"),
        ("/api/x", "Location: login", "login"),
        ("/api", "Location: login", "/api/login"),
        ("/api", "Location: app://done", "app://done"),
        ("/api/x", "Content-Location: /x.json", "/api/x.json"),
        ("/api/x", "Set-Cookie: path=/a; path=/admin; Secure", "path=/a; Path=/api/admin; Secure"),
        ("/api/x", "Set-Cookie: a=b; Path=/", "a=b; Path=/"),
        ("/api/x", "Set-Cookie: a=b; Path=/api", "a=b; Path=/api"),
    ] {
        let [sent, received] = translate(&route, (target, &[]), header);
        assert!(sent.contains("\r\nX-Forwarded-Prefix: /api\r\n"), "{sent}");
        assert_eq!(received, expected, "{target} {header}");
    }
    let outer = [("X-Forwarded-Prefix", "/shop/")];
    let [sent, received] = translate(&route, ("/api/x", &outer), "Location: /shop/api/y");
    assert!(sent.contains("\r\nX-Forwarded-Prefix: /shop/api\r\n"), "{sent}");
    assert_eq!(received, "/shop/api/y");

    route.backend.host_header = HostHeader::Rewrite;
    let [sent, received] = translate(&route, ("/api/x", &[]), "Location: http://localhost:8000/y");
    assert!(sent.contains("\r\nHost: 127.0.0.1:8000\r\n"), "{sent}");
    assert_eq!(received, "http://example.com/api/y");
}

#[test]
fn browser_that_opens_a_stripped_prefix_is_redirected_to_the_slash() {
    let routes = [route("/app", API, true), route("/kept", OTHER, false)];
    for (target, mode, location) in [
        ("/app", "navigate", Some("/app/")),
        ("/%61pp?to=//a.test/", "navigate", Some("/app/?to=//a.test/")),
        ("http://a.test/app", "navigate", Some("/app/")),
        ("/app", "cors", None),
        ("/app/", "navigate", None),
        ("/app/page", "navigate", None),
        ("/kept", "navigate", None),
    ] {
        let (mut rig, mut node) = online(options(&routes));
        let headers = [("Sec-Fetch-Mode", mode), ("X-Forwarded-Prefix", "//a.test")];
        get(&mut rig, &mut node, target, &headers);
        let sent = node.said.iter().find_map(|(_, event)| {
            let StreamEvent::Response { head, .. } = event else { return None };
            Some((head.status.as_u16(), head.fields.get("location")?))
        });
        assert_eq!(sent, location.map(|location| (307, location.as_bytes())), "{target}");
        assert_eq!(rig.dials.is_empty(), location.is_some(), "{target}");
    }
}

#[test]
fn each_route_has_its_own_pool_and_protocols() {
    let (mut rig, mut node) = online(options(&[route("/api", API, false)]));
    let mut conns = Vec::new();
    for (target, port) in [("/", SERVICE), ("/api", API)] {
        let call = get(&mut rig, &mut node, target, &[]);
        let conn = accept(&mut rig, port);
        answered(&mut rig, &mut node, conn, call);
        conns.push((target, conn));
    }
    for (target, conn) in conns {
        rig.text(conn);
        get(&mut rig, &mut node, target, &[]);
        assert!(rig.text(conn).starts_with(&format!("GET {target} HTTP")));
        // A request on a stale connection is retried with the same service.
        rig.lose(conn);
        accept(&mut rig, if target == "/" { SERVICE } else { API });
    }
    for (target, port) in [("/pkg.Service/Get", SERVICE), ("/api/Get", API)] {
        get(&mut rig, &mut node, target, &[("Content-Type", "application/grpc")]);
        let conn = accept(&mut rig, port);
        assert!(rig.text(conn).starts_with("PRI * HTTP/2.0"));
    }
    let upgrade = [("Connection", "upgrade"), ("Upgrade", "websocket")];
    let call = get(&mut rig, &mut node, "/api/ws", &upgrade);
    let conn = accept(&mut rig, API);
    rig.receive(conn, b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nraw");
    node.pump(&mut rig);
    assert_eq!(node.heard(call), ["101", "raw"]);
}

#[test]
fn dead_route_is_named_in_the_log_and_leaves_the_listener_healthy() {
    let (mut rig, mut node) = online(options(&[route("/api", API, false)]));
    for fault in [Fault::Refused, Fault::TimedOut] {
        let call = get(&mut rig, &mut node, "/api", &[]);
        let conn = rig.dialed(API);
        rig.input(Input::Unreachable { conn, fault });
        rig.pass([&mut node], 3);
        assert_eq!(node.heard(call), ["RouteUnreachable false"]);
    }
    let services = rig.log_events.iter().filter_map(|event| {
        if let LogEvent::ServiceUnreachable { service, .. } = event {
            Some(&**service)
        } else {
            None
        }
    });
    assert_eq!(services.collect::<Vec<_>>(), ["127.0.0.1:8000"]);
    let events = rig.take_log_events();
    assert!(!format!("{events:?}").contains("Unhealthy") && rig.dials.is_empty(), "{events:?}");
}

#[test]
fn requests_are_held_for_each_route_separately() {
    let mut patient = route("/api", API, false);
    patient.backend.retry_for = Duration::from_secs(5);
    let (mut rig, mut node) = online(options(&[patient]));
    let [held, failed] = ["/api", "/"].map(|target| get(&mut rig, &mut node, target, &[]));
    for port in [API, SERVICE] {
        let conn = rig.dialed(port);
        rig.refuse(conn);
    }
    rig.wait(Duration::from_millis(100));
    let conn = accept(&mut rig, API);
    answered(&mut rig, &mut node, conn, held);
    assert_eq!(node.heard(failed), ["ServiceUnreachable false"]);
}

#[test]
fn changed_routes_apply_at_once_and_keep_the_tunnel_and_its_calls() {
    let (mut rig, mut node) = online(options(&[route("/api", API, false)]));
    let call = get(&mut rig, &mut node, "/api", &[]);
    let old = accept(&mut rig, API);
    for (routes, port) in [(vec![route("/api", OTHER, false)], OTHER), (vec![], SERVICE)] {
        replace(&mut rig, options(&routes).listeners.remove(0));
        assert_eq!(destination(&mut rig, &mut node, "/api"), Some((port, "/api".into())));
    }
    answered(&mut rig, &mut node, old, call);
    replace(&mut rig, options(&[]).listeners.remove(0));
    assert!(rig.closed.contains(&old), "the idle connection of a removed route is closed");
    rig.pass([&mut node], 11);
    assert!(!node.peer_drains && rig.dials.is_empty());
}

#[test]
fn removed_route_is_never_served_under_the_weaker_rule_of_a_successor() {
    let mut before = options(&[route("/admin", API, false)]);
    before.listeners[0] = allowing("/public", before.listeners[0].clone());
    let (mut rig, mut node) = online(before);
    replace(&mut rig, options(&[]).listeners.remove(0));
    assert_eq!(destination(&mut rig, &mut node, "/admin"), Some((SERVICE, "/admin".into())));
}

#[test]
fn route_is_replayed_to_its_own_service_and_cannot_reach_the_inspector() {
    let mut options = options(&[route("/api", API, true), route("/spy", OTHER, true)]);
    let worker = WorkerId(0);
    options.capture = Some(CaptureOptions {
        worker,
        inspector_port: OTHER,
        body_bytes_max: 8,
        batch_bytes_max: 8192,
    });
    let (mut rig, mut node) = online(options);
    let call = get(&mut rig, &mut node, "/spy", &[]);
    assert_eq!((node.heard(call), rig.dials.len()), (vec!["RouteUnreachable false".into()], 0));

    rig.input(Input::Letter(Message::Replay(Box::new(Replay {
        ids: ReplayIds { id: 2, original: 1 },
        endpoint: "a".parse().unwrap(),
        service: "127.0.0.1:8000".into(),
        head: head("/api/x", &[("X-Forwarded-Prefix", "/api")]),
        body: Vec::new(),
        trailers: None,
    }))));
    let conn = accept(&mut rig, API);
    assert!(rig.text(conn).starts_with("GET /api/x "), "the prefix is not removed twice");
}
