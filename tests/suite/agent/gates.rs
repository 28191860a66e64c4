//! Private links, allow lists and CORS preflights (`spec/access.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, OK, Rig, SERVER, SERVICE, settings};
use pico_core::agent::{ListenerId, Message, Options};
use pico_core::endpoints::{Authentication, EndpointPattern, PathPattern, Rule};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId, WorkerId};
use pico_core::internal::agent::{HeaderRule, PrivateLink};
use pico_core::internal::capture::CaptureOptions;
use pico_core::internal::login::AllowList;
use pico_core::internal::rules::{Key, RuleKeys};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{self, StreamEvent};
use pico_core::{Reason, UnixTime};
use pico_laws::laws::passwords::{basic, rule};
use pico_tests::inspector::Inspector;
use serde_json::Value;
use std::mem::take;
use std::time::Duration;

const START: u64 = 1_000_000;
const LIFETIME: u64 = 60;
const KEY: &str = "00000000000000000000000000";
const SECRET: &str = "sjrs9al476fs658vlf4i1hj0kk";
const LINK: &str = "/pico/v1/link?key=00000000000000000000000000";
const COOKIE: &str = "Cookie: __Host-pico-link=sjrs9al476fs658vlf4i1hj0kk";
const ANN: &str = "X-Pico-Identity: sub=1&email=ann%40example.com";
const BOB: &str = "X-Pico-Identity: sub=2&group=support";
const PREFLIGHT: [&str; 2] = ["Origin: https://b.test", "Access-Control-Request-Method: PUT"];

/// An agent for `https://a.test` that logs and captures its requests.
struct Site {
    rig: Rig,
    node: Node,
}

/// The outcome of a request.
#[derive(Debug)]
struct Exchange {
    /// The request that the service received, in lowercase, or an empty string.
    request: String,
    head: ResponseHead,
    body: String,
}

fn options(authentication: Option<Authentication>) -> Options {
    let mut options = settings(&["a"]);
    (options.log_requests, options.log_queries, options.report_access) = (true, true, true);
    let (worker, port) = (WorkerId(0), Inspector::PORT);
    options.capture = Some(CaptureOptions {
        worker,
        inspector_port: port,
        body_bytes_max: 64,
        batch_bytes_max: 1 << 20,
    });
    let endpoint = (&options.listeners[0].endpoint).into();
    options.listeners[0].rule = authentication.map(|it| Rule::new(endpoint, it));
    options
}

fn private() -> Options {
    let mut random = [0; 32];
    random[16..].fill(0xff);
    options(Some(Authentication::Link(
        PrivateLink::new(&random, UnixTime::from_unix(START + LIFETIME)).into(),
    )))
}

fn allowing(entries: &[&str]) -> Options {
    options(Some(Authentication::Login(AllowList::parse(entries.iter().copied()).unwrap().into())))
}

fn with_password() -> Options {
    let mut options = options(None);
    options.listeners[0].rule = Some(rule("a", "ann:sesame"));
    options
}

/// Returns the rule of a listener whose configuration has one access key.
pub(super) fn rule_with(key: &str, value: &str) -> Rule {
    let mut keys = RuleKeys::default();
    Key::find(key).unwrap().set(&mut keys, value).unwrap();
    keys.validate(EndpointPattern::parse("a").unwrap(), false, false).unwrap()
}

fn restricted_by(key: &str, value: &str) -> Options {
    let mut options = options(None);
    options.listeners[0].rule = Some(rule_with(key, value));
    options
}

impl Site {
    fn start(options: Options) -> Self {
        let mut rig = Rig::new(options);
        rig.input(Input::Wall(UnixTime::from_unix(START)));
        let conn = rig.dialed(SERVER);
        rig.connect(conn);
        let mut node = Node::accept_with(&mut rig, conn, 0, &[("x-pico-login", "1")]);
        node.pump(&mut rig);
        Self { rig, node }
    }

    /// Starts a request, whose `headers` have the form `Name: value`.
    fn open(&mut self, method: &str, target: &str, headers: &[&str], end: bool) -> StreamId {
        let mut fields = Fields::new();
        for line in headers.iter().chain(&["Host: a.test", "X-Forwarded-Proto: https"]) {
            let (name, value) = line.split_once(": ").unwrap();
            fields.push(name.as_bytes(), value.as_bytes());
        }
        let head = RequestHead::new(method.parse().unwrap(), target.as_bytes(), fields);
        let stream = self.node.tunnel.next_stream();
        self.node.rpc(&mut self.rig, rpc::Input::Open { stream, tag: stream.0, head, end });
        stream
    }

    /// Accepts the agent's connection to the service, if there is one.
    fn accept(&mut self) -> Option<ConnId> {
        self.rig.dials.iter().find(|(_, to)| to.port() == SERVICE)?;
        let local = self.rig.dialed(SERVICE);
        self.rig.connect(local);
        Some(local)
    }

    /// Sends `response` from the service if the call reaches it, and collects the outcome.
    fn finish(&mut self, stream: StreamId, response: &[u8]) -> Exchange {
        let request = self.accept().map(|local| {
            let request = self.rig.text(local).to_lowercase();
            self.rig.receive(local, response);
            self.rig.wait(Duration::ZERO);
            self.rig.lose(local);
            request
        });
        self.node.pump(&mut self.rig);
        let (mut found, mut body) = (None, String::new());
        for (_, event) in take(&mut self.node.said).into_iter().filter(|it| it.0 == stream) {
            if let StreamEvent::Response { head, .. } = event {
                found = Some(head);
            } else if let StreamEvent::Data { bytes, .. } = event {
                body += &String::from_utf8_lossy(&bytes);
            }
        }
        Exchange { request: request.unwrap_or_default(), head: found.unwrap(), body }
    }

    fn ask(&mut self, method: &str, target: &str, headers: &[&str]) -> Exchange {
        let stream = self.open(method, target, headers, true);
        self.finish(stream, OK)
    }

    /// Returns the status of a request for `/`, which only the service answers with 200.
    fn status(&mut self, method: &str, headers: &[&str]) -> u16 {
        let exchange = self.ask(method, "/", headers);
        assert_eq!(exchange.request.is_empty(), exchange.head.status != 200, "{exchange:?}");
        exchange.head.status.as_u16()
    }

    fn websocket(&mut self, credentials: &str) -> (StreamId, ConnId) {
        let stream = self.open("GET", "/", &[credentials, "Upgrade: websocket"], false);
        let local = self.accept().unwrap();
        let switch = b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        self.rig.receive(local, switch);
        self.node.pump(&mut self.rig);
        assert_eq!(self.node.heard(stream), ["101"]);
        (stream, local)
    }

    /// Returns whether the agent has closed both ends of a WebSocket since the last call.
    fn has_closed(&mut self, (stream, local): (StreamId, ConnId)) -> bool {
        self.node.pump(&mut self.rig);
        let is_reset = self.node.heard(stream) == ["Forbidden true"];
        assert_eq!(is_reset, self.rig.closed.contains(&local));
        is_reset
    }

    fn reload(&mut self, mut options: Options) {
        let message = Message::replace_listener(ListenerId(0), options.listeners.remove(0));
        self.rig.input(Input::Letter(message.unwrap()));
    }

    fn events(&mut self) -> Vec<LogEvent> {
        self.rig.take_log_events()
    }

    /// Returns the inspector's unmasked view of the first `count` requests.
    fn inspect(&mut self, count: usize) -> Vec<Value> {
        let mut inspector = Inspector::new(64, 1 << 20);
        while let Some(message) = self.rig.captures.pop() {
            inspector.deliver(message);
            self.rig.input(Input::Letter(Message::CaptureAck));
        }
        (1..=count).map(|id| inspector.get(&format!("/{id}?reveal=true"))).collect()
    }
}

impl Exchange {
    fn header(&self, name: &str) -> String {
        let values: Vec<_> = self.head.fields.all(name).map(String::from_utf8_lossy).collect();
        values.join(", ")
    }
}

#[test]
fn link_sets_a_cookie_that_admits_its_holder() {
    let mut site = Site::start(private());
    let opened = site.ask("GET", &format!("{LINK}&utm_source=mail"), &[]);
    assert_eq!((opened.head.status.as_u16(), &*opened.header("location")), (303, "/"));
    let attributes = "Max-Age=60; Path=/; HttpOnly; SameSite=Lax";
    let cookie = format!("pico-link={SECRET}; {attributes}");
    assert_eq!(opened.header("set-cookie"), format!("__Host-{cookie}; Secure"));
    assert_eq!((&*opened.header("cache-control"), &*opened.request), ("no-store", ""));
    assert_eq!(site.status("GET", &[COOKIE]), 200);
    assert_eq!(site.status("GET", &["Cookie: __Host-pico-link=planted", COOKIE]), 200);

    let (http, plain) = ("X-Forwarded-Proto: http", format!("Cookie: pico-link={SECRET}"));
    assert_eq!(site.ask("GET", LINK, &[http]).header("set-cookie"), cookie);
    assert_eq!(site.status("GET", &[http, &plain]), 200);
    assert_eq!(site.status("GET", &[&plain]), 403, "HTTPS needs the prefix");
}

#[test]
fn cookie_is_valid_only_under_the_host_for_which_it_was_set() {
    let mut site = Site::start(private());
    let hosts = ["b.test", "10.0.0.1", "10.0.0.2", "[::1]", "[::2]"];
    for host in hosts {
        let opened = site.ask("GET", LINK, &[&format!("X-Forwarded-Host: {host}:8443")]);
        let cookie = format!("Cookie: {}", opened.header("set-cookie").split(';').next().unwrap());
        assert_eq!(site.status("GET", &[&cookie]), 403, "{host}");
        for other in hosts {
            let status = site.status("GET", &[&cookie, &format!("X-Forwarded-Host: {other}")]);
            assert_eq!(status, if other == host { 200 } else { 403 }, "{host} {other}");
        }
    }
    assert_eq!(site.status("GET", &[COOKIE, "X-Forwarded-Host: A.Test.:443"]), 200);
}

#[test]
fn link_is_reported_once_and_waits_for_the_public_url() {
    for urls in [&["https://*.a.test", "https://a.test/"][..], &[]] {
        let mut site = Site::start(private());
        if !urls.is_empty() {
            let urls = urls.iter().copied().map(String::from).collect();
            site.node.rpc(&mut site.rig, rpc::Input::Urls(urls));
        }
        site.rig.pass([&mut site.node], 30);
        let link = |event| {
            let LogEvent::LinkChanged { url, link, .. } = event else { return None };
            Some(url + &link.target())
        };
        let links: Vec<_> = site.events().into_iter().filter_map(link).collect();
        assert_eq!(links, [if urls.is_empty() { "" } else { "https://a.test" }.to_owned() + LINK]);
    }
}

#[test]
fn visitor_without_the_link_is_refused() {
    let mut site = Site::start(private());
    let key_as_cookie = format!("Cookie: __Host-pico-link={KEY}");
    for cookie in ["Cookie: __Host-pico-link=", &COOKIE[..COOKIE.len() - 1], &key_as_cookie] {
        assert_eq!(site.status("GET", &[cookie]), 403, "{cookie}");
    }
    for target in ["/pico/v1/link", "/pico/v1/link?key=", &format!("{LINK}0"), &LINK[..40]] {
        let refused = site.ask("GET", target, &[COOKIE]);
        assert!(refused.head.status == 403 && refused.header("set-cookie").is_empty(), "{target}");
        assert!(refused.request.is_empty() && refused.body.contains("\"forbidden\""));
    }
    let page = site.ask("GET", "/", &["Sec-Fetch-Mode: navigate", "X-Request-Id: <b>"]);
    assert!(page.header("content-type").starts_with("text/html"), "{page:?}");
    assert!(page.body.contains("&lt;b&gt;") && page.header("x-pico-error").is_empty());
}

#[test]
fn secrets_reach_neither_the_service_nor_the_log_nor_the_inspector() {
    let mut site = Site::start(private());
    site.ask("GET", LINK, &[]);
    site.ask("GET", &LINK.replace('?', "/?"), &[]);
    let cookies = format!("Cookie: a=1; __Host-pico-link={SECRET}; pico-link={SECRET}; b=2");
    let referer = format!("Referer: https://a.test{LINK}");
    let served = site.ask("GET", "/", &[&cookies, COOKIE, &referer]);
    assert_eq!(served.request.matches("cookie").count(), 1, "{served:?}");
    assert!(served.request.contains("cookie: a=1; b=2\r\n"), "{served:?}");
    let shown = site.inspect(3);
    assert!(shown.iter().map(|it| &it["status"]).eq(&[303, 403, 200]), "{shown:?}");
    let all = format!("{} {:?} {shown:?} {:?}", served.request, site.events(), site.rig.log_events);
    assert!(all.contains("/pico/v1/link") && !all.contains(KEY) && !all.contains(SECRET), "{all}");
}

#[test]
fn key_of_a_mangled_link_reaches_neither_the_service_nor_the_log_nor_the_inspector() {
    let mut site = Site::start(private());
    for start in ["//pico/v1/link?key=", "/pico%2Fv1%2Flink%3Fkey%3D", "/pico/v1/linkkey", "/?k="] {
        let referer = format!("Referer: https://a.test{start}{KEY}");
        let refused = site.ask("GET", &format!("{start}{KEY}"), &[COOKIE, &referer]);
        assert!(refused.head.status == 403 && refused.request.is_empty(), "{refused:?}");
    }
    let all = format!("{:?} {:?}", site.inspect(4), site.rig.log_events);
    assert!(!all.contains(KEY), "{all}");
}

#[test]
fn shared_cache_may_not_store_a_response_behind_a_link() {
    let mut site = Site::start(private());
    for (sent, received) in [
        ("", "private"),
        ("Cache-Control: public, max-age=60\r\n", "private, max-age=60"),
        ("Cache-Control: no-store\r\n", "private, no-store"),
    ] {
        let stream = site.open("GET", "/app.js", &[COOKIE], true);
        let response = format!("HTTP/1.1 200 OK\r\n{sent}Content-Length: 0\r\n\r\n");
        let fields = site.finish(stream, response.as_bytes()).head.fields;
        assert_eq!(fields.all("cache-control").collect::<Vec<_>>(), [received.as_bytes()]);
    }
}

#[test]
fn only_credentials_and_allowlists_make_a_response_private() {
    let password = format!("Authorization: {}", basic("ann:sesame"));
    let mut behind_cdn = restricted_by("networks", "192.0.2.7");
    behind_cdn.listeners[0].rule.as_mut().unwrap().shared_cache = true;
    for (options, expected) in [
        (with_password(), "private"),
        (allowing(&["user:1"]), "private"),
        (restricted_by("networks", "192.0.2.7"), "private"),
        (behind_cdn, ""),
        (restricted_by("deny-networks", "192.0.2.8"), ""),
        (with_public_hooks(with_password()), ""),
    ] {
        let headers = [&*password, ANN, "x-pico-client: 192.0.2.7"];
        let served = Site::start(options).ask("GET", "/hooks/a", &headers);
        assert_eq!(
            (served.head.status.as_u16(), &*served.header("cache-control")),
            (200, expected)
        );
    }
}

#[test]
fn service_cannot_set_the_cookie_of_the_link() {
    let mut site = Site::start(private());
    let stream = site.open("GET", "/", &[COOKIE], true);
    let cookies = ["__Host-pico-link=", "pico-link =x; Path=/a", "=pico-link=x", "pico-links=1"];
    let cookies = cookies.map(|cookie| ["Set-Cookie: ", cookie, "\r\n"].concat()).concat();
    let served = site.finish(stream, format!("HTTP/1.1 204 OK\r\n{cookies}\r\n").as_bytes());
    assert_eq!(served.header("set-cookie"), "pico-links=1");
}

#[test]
fn sibling_host_cannot_use_the_cookie_for_websockets_or_unsafe_requests() {
    let mut site = Site::start(private());
    for (method, header, status) in [
        ("POST", "Accept: */*", 200),
        ("POST", "Origin: https://a.test", 200),
        ("GET", "Origin: https://b.test", 200),
        ("POST", "Origin: https://b.test", 403),
        ("PUT", "Origin: https://a.test.b.test", 403),
        ("POST", "Origin: http://a.test", 403),
        ("POST", "Origin: null", 403),
        ("POST", "Sec-Fetch-Site: same-site", 403),
    ] {
        assert_eq!(site.status(method, &[COOKIE, header]), status, "{method} {header}");
    }
    assert_eq!(site.status("POST", &[COOKIE, "Origin: null", "Sec-Fetch-Site: same-origin"]), 200);
    let stream = site.open("GET", "/", &[COOKIE, PREFLIGHT[0], "Upgrade: websocket"], false);
    assert_eq!(site.finish(stream, OK).head.status, 403);

    let mut options = private();
    options.listeners[0].rule.as_mut().unwrap().cors_preflight = true;
    site.reload(options);
    for (kind, status) in [("application/json", 200), ("text/plain;application/json", 403)] {
        let kind = format!("Content-Type: {kind}");
        assert_eq!(site.status("POST", &[COOKIE, PREFLIGHT[0], &kind]), status, "{kind}");
    }
}

#[test]
fn expiry_closes_websockets_also_after_sleep() {
    for has_slept in [false, true] {
        let mut site = Site::start(private());
        let socket = site.websocket(COOKIE);
        site.rig.pass([&mut site.node], LIFETIME - 1);
        assert!(!site.has_closed(socket));
        if has_slept {
            site.rig.input(Input::Wall(UnixTime::from_unix(START + LIFETIME)));
        } else {
            site.rig.pass([&mut site.node], 1);
        }
        assert!(site.has_closed(socket));
        assert_eq!(site.status("GET", &[COOKIE]), 403);
        assert_eq!(site.ask("GET", LINK, &[]).head.status, 403);
        site.rig.input(Input::Wall(UnixTime::from_unix(START + LIFETIME + 1)));
        let events = site.events();
        assert_eq!(
            events.iter().filter(|it| matches!(it, LogEvent::LinkExpired { .. })).count(),
            1
        );
    }
}

#[test]
fn link_is_exempt_from_paths_but_not_from_networks() {
    let mut options = private();
    let limits = options.listeners[0].rule.as_mut().unwrap();
    limits.paths = PathPattern::parse("/docs/*").into_iter().collect();
    limits.networks = vec!["192.0.2.0/24".parse().unwrap()];
    let mut site = Site::start(options);
    let (near, far) = ("x-pico-client: 192.0.2.1", "x-pico-client: 198.51.100.1");
    assert_eq!(site.ask("GET", LINK, &[far]).head.status, 403);
    assert_eq!(site.ask("GET", LINK, &[near]).head.status, 303);
    assert_eq!(site.status("GET", &[near, COOKIE]), 404);
    assert_eq!(site.ask("GET", "/docs/a", &[near]).head.status, 403);
    assert!(!format!("{:?}", site.rig.log_events).contains(KEY));
}

#[test]
fn allow_list_admits_only_listed_users_whom_the_node_has_verified() {
    let mut site = Site::start(allowing(&["*@example.com", "group:admins"]));
    let forged = ["X-Forwarded-Email: ann@example.com", "X_Forwarded_Groups: admins"];
    for (headers, status) in [(&forged[..], 401), (&[BOB][..], 403)] {
        let refused = site.ask("GET", "/", headers);
        assert!(refused.head.status == status && refused.request.is_empty(), "{refused:?}");
        assert_eq!(refused.header("x-pico-login"), "v=1&group=admins");
    }
    let own = ["Authorization: Bearer app", "Cookie: __Host-pico-session=x; a=1"];
    let request = site.ask("GET", "/", &[ANN, forged[1], own[0], own[1]]).request;
    for line in ["x-forwarded-email: ann@example.com", "authorization: bearer app", "cookie: a=1"] {
        assert!(request.contains(line), "{request}");
    }
    assert!(!request.contains("admins") && !request.contains("pico"), "{request}");
    let user = |event: &LogEvent| {
        if let LogEvent::Request(it) = event { Some(it.subject.clone()) } else { None }
    };
    let users = [None, Some("2".to_owned()), Some("ann@example.com".to_owned())];
    assert_eq!(site.rig.log_events.iter().filter_map(user).collect::<Vec<_>>(), users);
    assert_eq!(site.inspect(3)[2]["user"], "ann@example.com");
}

#[test]
fn reload_closes_the_websockets_of_removed_users() {
    for needs_new_listener in [false, true] {
        let mut site = Site::start(allowing(&["ann@example.com", "group:support"]));
        let [ann, bob] = [ANN, BOB].map(|user| site.websocket(user));
        let mut options = allowing(&["group:support"]);
        options.listeners[0].service.port += u16::from(needs_new_listener);
        site.reload(options);
        assert!(site.has_closed(ann) && !site.has_closed(bob));
        assert!(needs_new_listener || site.status("GET", &[ANN]) == 403);
    }
}

#[test]
fn first_allowlist_replaces_the_tunnel_and_keeps_an_admitted_websocket() {
    let mut site = Site::start(options(None));
    let socket = site.websocket("x-pico-client: 192.0.2.7");
    site.reload(restricted_by("networks", "192.0.2.7"));
    let mut successor = site.rig.online();
    site.rig.pass([&mut site.node, &mut successor], 120);
    assert!(site.node.peer_drains && !site.has_closed(socket));
}

#[test]
fn reload_keeps_the_tunnel_and_closes_only_the_websockets_that_it_refuses() {
    for (key, admitting, refusing) in [
        ("deny-networks", "192.0.2.8", "192.0.2.7"),
        ("networks", "192.0.2.7", "192.0.2.8"),
        ("methods", "GET", "PUT"),
        ("paths", "/", "/other"),
    ] {
        // Adding the first allowlist would change the declaration, which needs a new tunnel.
        let first =
            if key == "networks" { restricted_by(key, "192.0.2.0/24") } else { options(None) };
        let mut site = Site::start(first);
        let socket = site.websocket("x-pico-client: 192.0.2.7");
        site.reload(restricted_by(key, admitting));
        site.rig.pass([&mut site.node], 120);
        assert!(!site.has_closed(socket) && !site.node.peer_drains, "{key}");
        site.reload(restricted_by(key, refusing));
        assert!(site.has_closed(socket), "{key}");
    }
}

/// Removes the password of a site with an open WebSocket, and lets the grace period pass.
fn site_after_removing_its_password() -> (Site, Node, (StreamId, ConnId)) {
    let mut site = Site::start(with_password());
    let socket = site.websocket(&format!("Authorization: {}", basic("ann:sesame")));
    site.reload(options(None));
    let mut successor = site.rig.online();
    site.rig.pass([&mut site.node, &mut successor], 120);
    (site, successor, socket)
}

#[test]
fn websocket_outlives_the_removal_of_a_password_until_a_rule_refuses_it() {
    let (mut site, _, socket) = site_after_removing_its_password();
    assert!(site.node.peer_drains && !site.has_closed(socket));
    site.reload(restricted_by("methods", "PUT"));
    assert!(site.has_closed(socket));
}

#[test]
fn removing_or_moving_a_listener_also_ends_the_calls_of_its_predecessor() {
    for is_moved in [false, true] {
        let (mut site, mut successor, (_, local)) = site_after_removing_its_password();
        if is_moved {
            let mut moved = options(None);
            moved.listeners[0].service.port += 1;
            site.reload(moved);
            successor = site.rig.online();
        } else {
            site.rig.input(Input::Letter(Message::RemoveListener(ListenerId(0))));
        }
        assert!(!site.rig.closed.contains(&local));
        site.rig.pass([&mut site.node, &mut successor], 120);
        assert!(site.rig.closed.contains(&local), "{is_moved}");
    }
}

#[test]
fn banned_client_that_reconnects_during_a_handover_gets_no_grace_period() {
    let mut site = Site::start(options(None));
    let mut moved = restricted_by("deny-networks", "192.0.2.7");
    moved.listeners[0].service.port += 1;
    site.reload(moved);
    let banned = site.websocket("x-pico-client: 192.0.2.7");
    let allowed = site.websocket("x-pico-client: 192.0.2.8");
    site.rig.pass([&mut site.node], 11);
    assert!(site.has_closed(banned) && !site.has_closed(allowed));
}

#[test]
fn ban_reaches_a_replaced_listener_that_drains() {
    let mut site = Site::start(options(None));
    let socket = site.websocket("x-pico-client: 192.0.2.7");
    let mut moved = options(None);
    moved.listeners[0].service.port += 1;
    site.reload(moved);
    site.rig.pass([&mut site.node], 11);
    assert!(site.node.peer_drains && !site.has_closed(socket));
    site.reload(restricted_by("deny-networks", "192.0.2.7"));
    assert!(site.has_closed(socket));
}

#[test]
fn changed_users_file_closes_the_websockets_of_removed_users() {
    let mut remaining = pico_core::endpoints::Users::default();
    remaining.add("bob:x");
    let mut all = remaining.clone();
    all.add("ann:x");
    let mut site = Site::start(options(Some(Authentication::Basic(all.clone()))));
    let [ann, bob] =
        ["ann:x", "bob:x"].map(|user| site.websocket(&format!("Authorization: {}", basic(user))));
    site.rig.input(Input::Letter(Message::Users(all, remaining)));
    assert!(site.has_closed(ann) && !site.has_closed(bob));
}

#[test]
fn reload_that_adds_a_gate_applies_to_the_old_tunnel() {
    for (guarded, status) in [(private(), 403), (allowing(&["user:1"]), 401)] {
        let mut site = Site::start(options(None));
        let socket = site.websocket("Accept: */*");
        site.reload(guarded);
        assert!(site.has_closed(socket));
        assert_eq!(site.status("GET", &[]), status);
    }
}

#[test]
fn allow_list_opens_no_tunnel_to_a_node_without_login() {
    for (instance, attempts) in [(0, 1), (7, 6)] {
        let mut rig = Rig::new(allowing(&["user:1"]));
        for _ in 0..attempts {
            rig.redial();
            let mut node = rig.reach(instance);
            node.pump(&mut rig);
            assert!(rig.closed.contains(&node.conn));
        }
        let is_it = |it: &LogEvent| {
            matches!(it, LogEvent::Rejected { code, .. }
                if code == "login_unsupported")
        };
        assert!(
            rig.done && rig.agent.failed() && rig.log_events.iter().any(is_it),
            "{:?}",
            rig.log_events
        );
        assert!(!rig.log_events.iter().any(|event| matches!(event, LogEvent::Online { .. })));
    }
}

#[test]
fn link_and_allow_list_take_precedence_like_a_password() {
    for mut options in [private(), allowing(&["user:1"])] {
        options.prefer_protected_agents = true;
        let mut rig = Rig::new(options);
        let conn = rig.dialed(SERVER);
        rig.connect(conn);
        assert!(rig.text(conn).contains("x-pico-protection: exclusive"));
    }
}

#[test]
fn agent_without_credentials_yields_and_states_whether_it_filters() {
    for (mut options, header) in [
        (settings(&["a"]), "x-pico-filtered: 0"),
        (restricted_by("networks", "192.0.2.7"), "x-pico-filtered: 1"),
        (restricted_by("deny-networks", "192.0.2.7"), "x-pico-filtered: 1"),
    ] {
        options.prefer_protected_agents = true;
        let mut rig = Rig::new(options);
        let conn = rig.dialed(SERVER);
        rig.connect(conn);
        let request = rig.text(conn);
        assert!(request.contains("x-pico-protection: yield"), "{request}");
        assert!(request.contains(header), "{request}");
    }
}

#[test]
fn agent_reports_its_restrictions() {
    let mut rig = Rig::new(with_public_hooks(with_password()));
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let mut node = Node::accept_with(&mut rig, conn, 0, &[("x-pico-access", "1")]);
    node.pump(&mut rig);
    let reported = node.tunnel.take_access().unwrap().restrictions;
    assert!(reported.iter().map(|kind| kind.name()).eq(["password", "public_paths"]));
}

#[test]
fn request_log_names_the_key_that_has_refused() {
    let mut site = Site::start(with_password());
    site.ask("GET", "/", &[]);
    let Some(LogEvent::Request(request)) = site.rig.log_events.last() else { panic!("no request") };
    let refuser = request.refused_by.as_ref().unwrap();
    assert_eq!((&*refuser.name, refuser.key), ("access", Some("users")));
}

fn with_public_hooks(mut options: Options) -> Options {
    let rule = options.listeners[0].rule.as_mut().unwrap();
    rule.public_paths = PathPattern::parse("/hooks/*").into_iter().collect();
    options
}

#[test]
fn public_path_needs_no_credentials_and_passes_none_to_the_service() {
    let password = format!("Authorization: {}", basic("ann:sesame"));
    for (options, credentials, secret) in [
        (private(), COOKIE, SECRET),
        (allowing(&["ann@example.com"]), ANN, "ann"),
        (with_password(), &*password, "authorization"),
    ] {
        let mut site = Site::start(with_public_hooks(options));
        let signed = site.ask("POST", "/hooks/a", &["Authorization: Bearer t"]);
        assert!(signed.request.contains("bearer t"), "{signed:?}");
        let headers = [credentials, "X-Forwarded-User: root", "X-HTTP-Method-Override: DELETE"];
        let served = site.ask("POST", "/hooks/a", &headers);
        assert_eq!(served.head.status, 200);
        for removed in [secret, "root", "delete"] {
            assert!(!served.request.contains(removed), "{served:?}");
        }
        for path in ["/", "/hooks", "/hooks/../admin", "/hooks/%2e%2e/admin", "/a?/hooks/a"] {
            assert_eq!(site.ask("GET", path, &[]).request, "", "{path}");
        }
    }
}

#[test]
fn reload_closes_a_websocket_whose_path_is_no_longer_public() {
    let public = |entry| {
        let mut options = allowing(&[entry]);
        options.listeners[0].rule.as_mut().unwrap().public_paths =
            PathPattern::parse("/").into_iter().collect();
        options
    };
    let mut site = Site::start(public("user:1"));
    let socket = site.websocket("Accept: */*");
    site.reload(public("user:2"));
    assert!(!site.has_closed(socket));
    site.reload(allowing(&["user:2"]));
    assert!(site.has_closed(socket));
}

#[test]
fn preflight_passes_on_request_and_reveals_only_cors_headers() {
    for mut options in [private(), allowing(&["user:1"]), with_password()] {
        let refused = Site::start(options.clone()).status("OPTIONS", &PREFLIGHT);
        assert_ne!(refused, 200);
        options.listeners[0].rule.as_mut().unwrap().cors_preflight = true;
        let mut site = Site::start(options);
        let [origin, method] = PREFLIGHT;
        assert_eq!(site.status("GET", &PREFLIGHT), refused);
        assert_eq!(site.status("OPTIONS", &[origin]), refused);
        assert_eq!(site.status("OPTIONS", &[method]), refused);
        let stream = site.open("OPTIONS", "/", &PREFLIGHT, false);
        assert_eq!(site.finish(stream, OK).head.status, refused, "a preflight has no body");

        for length in [6, 1 << 30] {
            let more = ["X-HTTP-Method-Override: GET", "Cookie: a=1", "Authorization: Bearer a"];
            let stream = site.open("OPTIONS", "/", &[&PREFLIGHT[..], &more].concat(), true);
            let response = format!(
                "HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: *\r\nSet-Cookie: b=2\r\n\
                 Content-Length: {length}\r\n\r\nsecret"
            );
            let passed = site.finish(stream, response.as_bytes());
            assert!(more.iter().all(|it| !passed.request.contains(&it.to_lowercase())));
            assert_eq!(passed.header("access-control-allow-origin"), "*");
            assert_eq!((passed.head.fields.len(), &*passed.body), (1, ""));
            let Some(LogEvent::Request(logged)) = site.rig.log_events.last() else {
                panic!("not logged")
            };
            assert_eq!(
                (logged.status, logged.reason, site.rig.agent.calls()),
                (200, None::<Reason>, 0)
            );
        }
    }
}

#[test]
fn preflight_is_checked_as_the_method_that_it_announces() {
    let mut options = with_password();
    options.listeners[0].rule.as_mut().unwrap().cors_preflight = true;
    options.listeners[0].rule.as_mut().unwrap().methods = vec![http::Method::PUT];
    let mut site = Site::start(options);
    assert_eq!(site.status("OPTIONS", &PREFLIGHT), 200);
    assert_eq!(site.status("OPTIONS", &[PREFLIGHT[0], "Access-Control-Request-Method: GET"]), 405);
}

#[test]
fn service_keeps_its_own_authorization_behind_a_password() {
    let mut site = Site::start(with_password());
    let (right, wrong) = (basic("ann:sesame"), basic("ann:x"));
    for (own, usual, status, is_forwarded) in [
        (&*right, "Bearer app", 200, true),
        (&*right, &*wrong, 200, true),
        (&*right, &*right, 200, false),
        (&*wrong, &*right, 200, false),
        (&*wrong, "Bearer app", 401, false),
    ] {
        let headers = [format!("X-Pico-Authorization: {own}"), format!("Authorization: {usual}")];
        let Exchange { request, head, .. } = site.ask("GET", "/", &[&headers[0], &headers[1]]);
        assert_eq!(
            (head.status.as_u16(), request.contains("authorization")),
            (status, is_forwarded)
        );
        assert!(!request.contains(&right.to_lowercase()), "{request}");
    }
}

#[test]
fn header_rule_cannot_make_a_private_page_public() {
    let mut options = private();
    let rule = HeaderRule::parse("Cache-Control: public, max-age=9").unwrap();
    options.listeners[0].headers.response.push(rule);
    let page = Site::start(options).ask("GET", "/", &[COOKIE]);
    assert_eq!(page.header("cache-control"), "private, max-age=9");
}
