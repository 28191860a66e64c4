//! Traffic by endpoint, and traces of failed requests.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::admin::{get, response, send};
use crate::node::kit::stream_events::fields;
use crate::node::kit::{Agent, At, Cluster, Rig, data, instance_id, publish_tcp, route_key};
use http::StatusCode;
use pico_core::head::ResponseHead;
use pico_core::host::{Input, Port};
use pico_core::id::{StreamId, WorkerId};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use pico_core::quotas::{Quota, Quotas};
use pico_core::routing::{RouteChange, Target};
use pico_core::rpc::{self, Reset, StreamEvent};
use pico_core::{Machine as _, Reason};
use pico_io::sys::clock::Clock;
use pico_support::scrape;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A node, and an agent that serves all of its endpoints on one tunnel.
struct Site {
    rig: Rig,
    agent: Agent,
    client: At,
}

impl Site {
    fn new(endpoints: &[&str]) -> Self {
        Self::on(Rig::new(2), endpoints)
    }

    fn on(mut rig: Rig, endpoints: &[&str]) -> Self {
        let agent = Agent::online(&mut rig, 0, endpoints[0]);
        let client = rig.accept(0, Port::Proxy);
        let mut site = Self { rig, agent, client };
        site.add(endpoints[1..].iter().map(ToString::to_string));
        site
    }

    fn target(&self) -> Target {
        Target::Tunnel { worker: WorkerId(0), conn: self.agent.at.1 }
    }

    fn add(&mut self, endpoints: impl Iterator<Item = String>) {
        let target = self.target();
        for endpoint in endpoints {
            self.tell(ToControlPlane::UpstreamChanged(RouteChange::insert(
                route_key(&endpoint),
                target,
                1,
            )));
        }
        self.pass(Duration::ZERO);
    }

    fn tell(&mut self, message: ToControlPlane) {
        self.rig.node.handle(self.rig.now, Input::Letter(Message::ControlPlane(message)));
    }

    /// Lets time pass while the agent answers heartbeats.
    fn pass(&mut self, span: Duration) {
        let until = self.rig.now + span;
        loop {
            self.rig.pass((until - self.rig.now).min(SECOND));
            self.agent.pump(&mut self.rig);
            if self.rig.now == until {
                return;
            }
        }
    }

    /// Sends a request, whose ID is `id`, on the keep-alive connection.
    fn send(&mut self, endpoint: &str, id: &str) {
        self.rig.bytes(self.client);
        self.rig.receive(self.client, request(endpoint, id).as_bytes());
    }

    fn called(&mut self) -> StreamId {
        self.agent.called(&mut self.rig).0
    }

    fn say(&mut self, stream: StreamId, event: StreamEvent) {
        self.agent.say(&mut self.rig, stream, event);
    }

    /// Sends `count` requests, which the service answers at once with `status`.
    fn serve(&mut self, endpoint: &str, status: u16, count: usize) {
        for _ in 0..count {
            self.send(endpoint, "any");
            let stream = self.called();
            self.say(stream, head(status, true));
        }
    }

    /// Sends a request that the agent cannot deliver.
    fn fail(&mut self, endpoint: &str, id: &str) {
        self.send(endpoint, id);
        let stream = self.called();
        self.say(stream, UNREACHABLE);
    }

    /// Sends a request whose first tunnel breaks after `lost`, and which a replica then answers
    /// after `service`.
    fn serve_after_retry(&mut self, endpoint: &str, id: &str, lost: Duration, service: Duration) {
        self.send(endpoint, id);
        self.called();
        self.pass(lost);
        let replica = Agent::online(&mut self.rig, 0, endpoint);
        let first = std::mem::replace(&mut self.agent, replica);
        self.rig.lose(first.at);
        let stream = self.called();
        self.pass(service);
        self.say(stream, head(200, true));
    }

    fn get(&mut self, path: &str) -> Value {
        json(&mut self.rig, path)
    }

    fn endpoint(&mut self, endpoint: &str) -> Value {
        self.get(&format!("/status/traffic/endpoints/{endpoint}"))
    }

    fn explain(&mut self, id: &str) -> Value {
        self.get(&format!("/status/requests/{id}"))["requests"][0].clone()
    }
}

const UNREACHABLE: StreamEvent =
    StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });

fn request(endpoint: &str, id: &str) -> String {
    format!(
        "GET /p?key=secret HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: {endpoint}\r\n\
         Authorization: secret\r\nX-Request-Id: {id}\r\n\r\n"
    )
}

fn head(status: u16, end: bool) -> StreamEvent {
    let fields = fields(if status == 101 { &[("upgrade", "pico-tcp")] } else { &[] });
    let head = ResponseHead::new(StatusCode::from_u16(status).unwrap(), b"", fields);
    StreamEvent::Response { head, end }
}

fn json(rig: &mut Rig, path: &str) -> Value {
    let (status, body) = get(rig, &format!("/{}", path.trim_start_matches('/')));
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Returns one field of each element of a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Returns several fields of an object.
fn pick(object: &Value, fields: &[&str]) -> Value {
    fields.iter().map(|field| object[field].clone()).collect()
}

#[test]
fn traffic_status_distinguishes_dead_slow_and_failing_services() {
    let mut site = Site::new(&["fine", "dead", "slow", "broken", "missing", "quiet"]);
    site.serve("fine", 200, 3);
    site.serve("missing", 404, 1);
    site.serve("broken", 500, 2);
    site.fail("dead", "any");
    site.send("slow", "any");
    let stream = site.called();
    site.pass(2 * SECOND);
    site.say(stream, head(200, true));
    let mut paused = Agent::online(&mut site.rig, 0, "paused");
    paused.tell(&mut site.rig, rpc::Input::Paused(true));

    let all = site.get("/status/traffic");
    assert_eq!(column(&all["attention"], "endpoint"), json!(["broken", "dead", "paused", "slow"]));
    let causes = json!(["service_5xx", "service_unreachable", "unavailable", "slow"]);
    assert_eq!(column(&all["attention"], "cause"), causes);
    let states = json!({"offline": 0, "failing": 2, "unhealthy": 1, "slow": 1, "ok": 2, "idle": 1});
    assert_eq!(all["states"], states);
    let totals = pick(&all["traffic"], &["requests", "errors", "slow", "service_4xx", "max_ms"]);
    assert_eq!(totals, json!([8, 3, 1, 1, 2000.0]));
    assert_eq!(all["busiest"][0]["endpoint"], "fine");
    assert_eq!(all["slowest"][0]["endpoint"], "slow");
    assert_eq!(column(&all["failing"], "endpoint"), json!(["broken", "dead"]));
}

#[test]
fn hung_service_is_reported_as_slow_before_and_after_its_client_disconnects() {
    let mut site = Site::new(&["a"]);
    site.send("a", "hung");
    site.pass(3 * SECOND);
    let found = site.endpoint("a");
    assert_eq!((&found["state"], &found["traffic"]["open"]), (&json!("slow"), &json!(1)));
    site.rig.lose(site.client);
    let found = site.endpoint("a");
    assert_eq!(found["state"], "slow");
    assert_eq!(pick(&found["traffic"], &["open", "requests", "p50_ms"]), json!([0, 1, 3000.0]));
    assert_eq!(site.explain("hung")["outcome"], "slow");
}

#[test]
fn time_lost_in_a_failed_attempt_is_not_attributed_to_the_service() {
    for (lost, service, is_delayed) in [(5, 0, true), (2, 5, false)] {
        let mut site = Site::new(&["a"]);
        site.serve_after_retry("a", "retried", lost * SECOND, service * SECOND);
        for found in [site.explain("retried"), site.endpoint("a")] {
            assert_eq!(found["cause"], "slow");
            let diagnosis = found["diagnosis"].as_str().unwrap();
            assert_eq!(diagnosis.contains("failed attempt"), is_delayed, "{found}");
            assert_eq!(diagnosis.contains("service"), !is_delayed, "{found}");
        }
    }
}

#[test]
fn service_that_responds_in_time_is_not_blamed_after_a_short_delay() {
    let mut site = Site::new(&["a"]);
    site.serve_after_retry("a", "retried", Duration::from_millis(500), Duration::from_millis(700));
    for found in [site.explain("retried"), site.endpoint("a")] {
        assert_eq!(found["cause"], "slow");
        assert!(!found["diagnosis"].as_str().unwrap().contains("service"), "{found}");
    }
}

#[test]
fn delay_is_reported_even_if_it_explains_only_part_of_the_slowness() {
    let mut site = Site::new(&["a"]);
    site.serve_after_retry("a", "delayed", 3 * SECOND, Duration::ZERO);
    site.serve_after_retry("a", "both", SECOND, 2 * SECOND);
    for found in [site.explain("both"), site.endpoint("a")] {
        assert_eq!(found["cause"], "slow");
        assert!(found["diagnosis"].as_str().unwrap().contains("delayed"), "{found}");
    }
}

#[test]
fn endpoint_state_follows_the_latest_requests() {
    let mut site = Site::new(&["a"]);
    site.serve("a", 200, 300);
    site.pass(60 * SECOND);
    site.serve("a", 503, 1);
    assert_eq!(site.endpoint("a")["state"], "failing");
    site.pass(45 * SECOND);
    assert_eq!(site.endpoint("a")["state"], "failing");
    site.serve("a", 200, 1);
    let found = site.endpoint("a");
    assert_eq!((&found["state"], &found["traffic"]["errors"]), (&json!("ok"), &json!(1)));
}

#[test]
fn advice_for_a_failing_endpoint_changes_while_its_requests_succeed() {
    let mut site = Site::new(&["a", "b"]);
    let hint = |site: &mut Site| site.get("/status/problems")["problems"][0]["hint"].clone();
    site.serve("a", 503, 3);
    let failing = hint(&mut site);
    site.serve("a", 200, 3);
    let found = site.endpoint("a");
    assert_eq!(pick(&found, &["state", "cause"]), json!(["failing", "service_5xx"]));
    assert!(found["diagnosis"].as_str().unwrap().contains("succeeded"), "{found}");
    assert_ne!(hint(&mut site), failing);
    // Both endpoints are one problem, which has the advice for the one that still fails.
    site.serve("b", 503, 1);
    assert_eq!(hint(&mut site), failing);
    site.serve("a", 503, 1);
    assert_eq!(site.endpoint("a")["remedy"], site.endpoint("b")["remedy"]);
}

#[test]
fn successes_between_intermittent_errors_are_not_a_recovery() {
    let mut site = Site::new(&["a"]);
    site.serve("a", 200, 4);
    for _ in 0..5 {
        site.serve("a", 503, 1);
        let after_error = pick(&site.endpoint("a"), &["state", "remedy"]);
        site.serve("a", 200, 4);
        assert_eq!(pick(&site.endpoint("a"), &["state", "remedy"]), after_error);
    }
}

#[test]
fn rate_limited_requests_do_not_mark_an_endpoint_as_failing() {
    let quotas = Quotas { most: [(Quota::EndpointRequests, 1)].into(), workers: 1 };
    let mut site = Site::on(Rig::with(1, |config| config.quotas = quotas), &["a"]);
    for _ in 0..30 {
        site.send("a", "limited");
        site.agent.pump(&mut site.rig);
        if let Some((stream, _)) = site.agent.called.pop_front() {
            site.say(stream, head(200, true));
        }
    }
    let found = site.endpoint("a");
    assert_eq!((&found["state"], &found["traffic"]["errors"]), (&json!("ok"), &json!(0)));
    assert_eq!(found["traffic"]["rejected"], found["traffic"]["causes"]["quota_exceeded"]);
    let expected = json!(["rejected", "quota_exceeded", Quota::EndpointRequests.key()]);
    assert_eq!(pick(&site.explain("limited"), &["outcome", "cause", "refused_by"]), expected);
}

#[test]
fn slow_upload_or_long_download_does_not_mark_a_service_as_slow() {
    let mut site = Site::new(&["a"]);
    let post = "POST / HTTP/1.1\r\nHost: a.x\r\nX-Request-Id: long\r\nContent-Length: 4\r\n\r\nab";
    site.rig.receive(site.client, post.as_bytes());
    let stream = site.called();
    site.pass(5 * SECOND);
    assert_eq!(site.endpoint("a")["state"], "ok");
    site.rig.receive(site.client, b"cd");
    site.pass(Duration::from_millis(20));
    site.say(stream, head(200, false));
    site.say(stream, data(b"123", false));
    site.pass(30 * SECOND);
    let names = ["requests", "open", "bytes_in", "bytes_out", "max_ms"];
    assert_eq!(pick(&site.endpoint("a")["traffic"], &names), json!([1, 1, 4, 3, 20.0]));
    // A client ends an event stream by leaving.
    site.rig.lose(site.client);
    let traffic = site.endpoint("a")["traffic"].take();
    assert_eq!(
        (pick(&traffic, &names), &traffic["causes"]),
        (json!([1, 0, 4, 3, 20.0]), &json!({}))
    );
    assert_eq!(site.explain("long"), Value::Null);
}

#[test]
fn tcp_service_that_accepts_and_resets_causes_an_error() {
    let mut site = Site::on(Rig::with(2, publish_tcp), &["a/tcp"]);
    site.rig.receive(site.client, b"CONNECT a:1 HTTP/1.0\r\n\r\n");
    let stream = site.called();
    site.say(stream, head(101, false));
    site.say(stream, StreamEvent::Reset(Reset { reason: Reason::ConnectionLost, started: true }));
    let traffic = site.endpoint("a")["traffic"].take();
    assert_eq!(pick(&traffic, &["errors", "causes"]), json!([1, {"bad_response": 1}]));
}

#[test]
fn tcp_bytes_are_counted_while_the_connection_is_still_open() {
    let mut site = Site::on(Rig::with(2, publish_tcp), &["a/tcp"]);
    site.rig.receive(site.client, b"CONNECT a:1 HTTP/1.0\r\n\r\n");
    let stream = site.called();
    site.say(stream, head(101, false));
    for _ in 0..3 {
        site.rig.receive(site.client, b"ping");
        site.say(stream, data(b"pong!", false));
        site.pass(10 * SECOND);
    }
    let found = site.endpoint("a");
    assert_eq!(pick(&found, &["protocol", "state"]), json!(["tcp", "ok"]));
    let last = Value::from(&found["series"].as_array().unwrap()[86..]);
    assert_eq!(column(&last, "bytes_in"), json!([4, 4, 4, 0]));
    assert_eq!(column(&last, "requests"), json!([1, 0, 0, 0]));
    site.say(stream, StreamEvent::Reset(Reset { reason: Reason::ConnectionLost, started: true }));
    let traffic = site.endpoint("a")["traffic"].take();
    let found = pick(&traffic, &["requests", "errors", "open", "bytes_out", "causes"]);
    assert_eq!(found, json!([1, 0, 0, 15, {}]));
    assert_eq!(get(&mut site.rig, "/status/traffic/endpoints/a?protocol=http").0, 404);
}

#[test]
fn only_the_entry_node_counts_a_request_whatever_its_route() {
    let rig = |at| {
        Rig::numbered(at, 2, |config| {
            config.shortcut_requests = 3;
            config.agents_on_proxy_port = true;
        })
    };
    let mut c = Cluster::of(vec![rig(0), rig(1)]);
    let tunnel = c.agent(1, 1, "a");
    c.ask(0, 1, &request("a", "link"));
    let (stream, _) = c.called(tunnel);
    c.say(tunnel, stream, head(500, true));
    let direct = Agent::shortcut(&mut c.nodes[0], 1, "0000000000000001 0000000000000002");
    c.agents.push((0, direct));
    // The shortcut loses the request, which is retried over the link.
    c.ask(0, 0, &request("a", "both"));
    let (stream, _) = c.called(1);
    c.say(1, stream, StreamEvent::Reset(Reset { reason: Reason::Draining, started: false }));
    let (stream, _) = c.called(tunnel);
    c.say(tunnel, stream, head(500, true));

    let counted = [0, 1]
        .map(|at| c.request(at, &format!("GET /status/traffic?node=n{at}")).1["traffic"].take());
    assert_eq!(column(&counted.into(), "requests"), json!([2, 0]));
    let attempts = c.request(0, "GET /status/requests/both").1["requests"][0]["attempts"].take();
    assert_eq!(column(&attempts, "via"), json!(["shortcut", "link"]));
    assert_eq!(column(&attempts, "node"), json!(["n1", "n1"]));
    assert_eq!(column(&attempts, "error"), json!(["draining", null]));
}

#[test]
fn old_traffic_statistics_leave_the_query_window_and_then_expire() {
    let mut site = Site::new(&["a"]);
    site.serve("a", 200, 2);
    site.pass(25 * SECOND);
    let requests = |site: &mut Site, window| {
        site.get(&format!("/status/traffic?window={window}"))["traffic"]["requests"].take()
    };
    assert_eq!([requests(&mut site, 10), requests(&mut site, 20)], [0, 2]);
    site.pass(300 * SECOND);
    assert_eq!(site.endpoint("a")["state"], "idle");
    assert_eq!(requests(&mut site, 900), 2);
    site.pass(700 * SECOND);
    assert_eq!(requests(&mut site, 900), 0);
    // The entry of the client lasts for an hour.
    assert_ne!(site.get("/status/clients")["clients"], json!([]));
    site.pass(Duration::from_mins(45));
    assert_eq!(site.get("/status/clients")["clients"], json!([]));
}

#[test]
fn requests_for_unknown_endpoints_evict_no_real_statistics_or_traces() {
    let mut site = Site::new(&["a", "gone"]);
    site.fail("a", "real");
    let target = site.target();
    site.tell(ToControlPlane::UpstreamChanged(RouteChange::remove(route_key("gone"), target)));
    site.pass(10 * SECOND);
    site.send("gone", "offline");
    for number in 0..10_500 {
        site.send(&format!("x{number}"), &format!("r{number}"));
    }
    site.pass(SECOND);
    let all = site.get("/status/traffic");
    assert_eq!(
        (&all["unknown_requests"], &all["traffic"]["requests"]),
        (&json!(10_500), &json!(2))
    );
    assert_eq!(column(&all["attention"], "state"), json!(["offline", "failing"]));
    let causes = ["real", "offline", "r0", "r10499"].map(|id| site.explain(id)["cause"].clone());
    assert_eq!(json!(causes), json!(["service_unreachable", "no_upstream", null, "no_upstream"]));
}

#[test]
fn tenant_with_many_endpoints_evicts_no_traces_of_another() {
    let mut site = Site::new(&["a"]);
    site.add((0..100).map(|number| format!("b-{number}")));
    (0..150).for_each(|number| site.fail("a", &format!("a{number}")));
    let target = site.target();
    for number in 0..100 {
        let name = format!("b-{number}");
        site.tell(ToControlPlane::UpstreamChanged(RouteChange::remove(route_key(&name), target)));
    }
    // Until then, the node would hold the requests for the agents' return.
    site.pass(2 * SECOND);
    for number in 0..100 {
        (0..100).for_each(|_| site.send(&format!("b-{number}"), "b"));
    }
    site.pass(3 * SECOND);
    assert_eq!(site.explain("a0")["cause"], "service_unreachable");
}

#[test]
fn expired_traces_are_evicted_before_recent_traces() {
    let mut site = Site::new(&["a"]);
    site.fail("a", "old");
    site.pass(900 * SECOND);
    site.client = site.rig.accept(0, Port::Proxy);
    for number in 0..10_000 {
        site.send(&format!("x{number}"), &format!("r{number}"));
        if number % 500 == 0 {
            site.pass(3 * SECOND);
        }
    }
    site.pass(3 * SECOND);
    let causes = ["old", "r0"].map(|id| site.explain(id)["cause"].clone());
    assert_eq!(json!(causes), json!([null, "no_upstream"]));
}

#[test]
fn a_trace_has_the_route_and_the_timings_but_no_credentials() {
    let mut site = Site::new(&["a", "b"]);
    site.send("a", "a/b+c");
    let stream = site.called();
    site.pass(Duration::from_millis(40));
    site.say(stream, UNREACHABLE);
    site.pass(SECOND);
    site.serve("b", 502, 1);
    let found = site.explain("a%2Fb%2Bc");
    assert!(!found.to_string().contains("secret"), "{found}");
    let names = ["node", "path", "client", "status", "outcome", "total_ms", "age_ms"];
    assert_eq!(pick(&found, &names), json!(["n0", "/p", "192.0.2.7", 502, "failed", 40.0, 1000.0]));
    let attempt = pick(&found["attempts"][0], &["via", "duration_ms", "error"]);
    assert_eq!(attempt, json!(["tunnel", 40.0, "service_unreachable"]));
    assert_eq!(column(&site.get("/status/failures")["requests"], "endpoint"), json!(["b", "a"]));
    assert_eq!(
        column(&site.get("/status/failures?endpoint=a")["requests"], "id"),
        json!(["a/b+c"])
    );
    assert_eq!(site.get("/status/requests/other")["requests"], json!([]));
}

#[test]
fn endpoints_are_searched_sorted_and_paged() {
    let mut site = Site::new(&["shop-1", "shop-2", "shop-3", "blog", "~tcp~db"]);
    site.serve("shop-2", 200, 3);
    site.serve("shop-3", 500, 1);
    for (query, names, next) in [
        ("", json!(["blog", "db", "shop-1", "shop-2", "shop-3"]), json!(null)),
        ("offset=1&limit=2", json!(["db", "shop-1"]), json!(3)),
        ("offset=18446744073709551615", json!([]), json!(null)),
        ("order=desc&limit=1", json!(["shop-3"]), json!(1)),
        ("search=SHOP&sort=requests", json!(["shop-2", "shop-3", "shop-1"]), json!(null)),
        ("sort=requests&order=asc&limit=3", json!(["shop-3", "shop-2", "blog"]), json!(3)),
        ("search=tcp", json!([]), json!(null)),
        ("state=attention", json!(["shop-3"]), json!(null)),
        ("state=idle&search=b", json!(["blog", "db"]), json!(null)),
    ] {
        let found = site.get(&format!("/status/traffic/endpoints?{query}"));
        assert_eq!((column(&found["endpoints"], "endpoint"), &found["next"]), (names, &next));
    }
    for query in ["sort=size", "state=", "window=9", "window=901", "offset=-1", "other=1"] {
        assert_eq!(get(&mut site.rig, &format!("/status/traffic/endpoints?{query}")).0, 400);
    }
}

#[test]
fn metrics_by_endpoint_are_optional_and_limited() {
    let scrape = |limit| {
        let rig = Rig::with(1, |config| config.endpoint_metrics = limit);
        let mut site = Site::on(rig, &["a", "b", "c"]);
        site.send("invented", "any");
        site.pass(SECOND);
        for endpoint in ["a", "b", "c"] {
            site.serve(endpoint, 500, 2);
        }
        site.pass(2 * SECOND);
        let at = send(&mut site.rig, "/metrics");
        let mut samples = scrape::samples(site.rig.text(at).split_once("\r\n\r\n").unwrap().1);
        samples.retain(|name, _| name.contains("endpoint_id"));
        samples
    };
    assert_eq!(scrape(0).len(), 0);
    let samples = scrape(1);
    let requests = samples.iter().filter(|(name, _)| name.starts_with("pico_endpoint_requests"));
    assert_eq!(requests.map(|(_, count)| *count).collect::<Vec<_>>(), [2, 4], "{samples:?}");
    let labels = "endpoint_id=\"a\",protocol=\"http\"";
    assert_eq!(
        samples[&format!("pico_endpoint_failures_total{{{labels},code=\"service_5xx\"}}")],
        2
    );
    assert_eq!(samples[&format!("pico_endpoint_latency_seconds_count{{{labels}}}")], 2);
}

/// Sends a query to the node of `net`, and lets `other` answer for each of its peers. Returns the
/// response, and the longest time for which either node was busy at once.
fn ask_cluster(rig: &mut Rig, other: &mut Rig, path: &str) -> (Value, Duration) {
    let (clock, mut longest) = (Clock::start(), Duration::ZERO);
    let operator = send(rig, path);
    longest = longest.max(clock.now() - pico_core::Instant::ZERO);
    for (peer, conn) in rig.take_dials() {
        let mut since = clock.now();
        rig.serve(conn, |request| {
            let at = other.accept(0, Port::Gossip);
            other.receive(at, request);
            longest = longest.max(clock.now() - std::mem::replace(&mut since, clock.now()));
            // The node ignores a part with another instance ID than the peer's.
            let instance = |node| format!(r#"{{"boot":{},"#, instance_id(node).0);
            other.text(at).replacen(&instance(1), &instance(peer), 1).into()
        });
        longest = longest.max(clock.now() - since);
    }
    let (status, body) = response(rig, operator);
    assert_eq!((status, &body["missing"]), (200, &json!([])), "{path}");
    (body, longest)
}

/// With `PICO_ENDPOINTS=100000` and `--nocapture`, this test prints the figures in `docs/sizing.md`.
#[test]
fn a_cluster_with_many_active_endpoints_finds_the_failing_one_and_pages_exactly() {
    let count = std::env::var("PICO_ENDPOINTS").map_or(2_100, |text| text.parse().unwrap());
    let name = |number: usize| format!("customer-{number:06}");
    let failing = name(count / 2);
    let load = |rig| {
        let mut site = Site::on(rig, &[&name(0)]);
        site.add((1..count).map(name));
        let before = resident_bytes();
        (0..count).for_each(|number| site.serve(&name(number), 200, 1));
        site.serve(&failing, 500, 1);
        site.serve(&name(count - 1), 200, 9);
        println!("{} bytes per active endpoint", resident_bytes().saturating_sub(before) / count);
        site.rig
    };
    let mut nodes = Cluster::new(&[2, 1, 1]).nodes;
    let mut other = load(nodes.remove(1));
    let mut rig = load(nodes.remove(0));
    let mut ask = |query: &str| {
        let clock = Clock::start();
        let (body, longest) = ask_cluster(&mut rig, &mut other, &format!("/status/{query}"));
        let all = clock.now() - pico_core::Instant::ZERO;
        println!("{query}: {all:?} for all nodes, at most {longest:?} at once");
        body
    };
    let first = |list: &Value| json!([list[0]["endpoint"], list[0]["traffic"]["requests"]]);

    let all = ask("traffic");
    assert_eq!(
        (first(&all["attention"]), &all["approximate"]),
        (json!([failing, 6]), &json!(true))
    );
    assert_eq!(first(&all["busiest"]), json!([name(count - 1), 30]));
    assert_eq!(pick(&all["states"], &["failing", "ok", "idle"]), json!([1, count - 1, 0]));
    assert_eq!(all["traffic"]["requests"], 3 * (count + 10));
    let found = ask("traffic/endpoints?sort=errors");
    assert_eq!(first(&found["endpoints"]), json!([failing, 6]));
    let found = ask(&format!("traffic/endpoints?offset={}", count - 50));
    assert_eq!(first(&found["endpoints"]), json!([name(count - 50), 3]));
    assert_eq!(pick(&found, &["total", "approximate"]), json!([count, false]));
    let found = ask("traffic/endpoints?search=r-00123");
    assert_eq!((first(&found["endpoints"]), &found["total"]), (json!([name(1230), 3]), &json!(10)));
    assert_eq!(ask(&format!("traffic/endpoints/{failing}"))["series"][89]["errors"], 3);
    assert_eq!(column(&ask("failures")["requests"], "status"), json!([500, 500, 500]));
}

/// Returns the resident memory of this process on Linux, and 0 elsewhere.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok()).unwrap_or(0) * 1024
}

#[test]
fn clients_are_listed_with_their_requests_refusals_and_open_calls_for_an_hour() {
    let mut site = Site::new(&["shop", "blog"]);
    site.serve("shop", 200, 3);
    site.serve("shop", 403, 1);
    site.pass(SECOND);
    site.send("blog", "any");
    site.called();
    let fields = ["endpoint", "requests", "refused", "open"];
    let list = site.get("/status/clients");
    assert_eq!(pick(&list["clients"][0], &fields), json!(["blog", 0, 0, 1]));
    assert_eq!(pick(&list["clients"][1], &fields), json!(["shop", 4, 1, 0]));
    assert!(list["clients"][1]["address"].is_string() && list["truncated"] == false);
    assert_eq!(site.get("/status/clients?limit=1")["truncated"], true);
    assert_eq!(
        column(&site.get("/status/clients?tenant=shop")["clients"], "endpoint"),
        json!(["shop"])
    );
    assert_eq!(site.get("/status/clients?tenant=shop&endpoint=blog")["clients"], json!([]));
    site.pass(Duration::from_hours(1));
    assert_eq!(site.get("/status/clients?endpoint=shop")["clients"], json!([]));
}

#[test]
fn failing_state_ends_within_a_minute_without_further_requests() {
    let mut site = Site::new(&["shop"]);
    site.fail("shop", "any");
    site.pass(45 * SECOND);
    assert_eq!(site.endpoint("shop")["state"], "failing");
    site.pass(15 * SECOND);
    let row = site.endpoint("shop");
    assert_eq!((&row["state"], &row["traffic"]["errors"]), (&json!("ok"), &json!(1)));
}

#[test]
fn working_session_counts_as_a_success() {
    let mut site = Site::new(&["shop"]);
    site.fail("shop", "any");
    site.send("shop", "any");
    let stream = site.called();
    site.say(stream, head(200, false));
    for _ in 0..10 {
        site.say(stream, data(b"tick", false));
        site.pass(2 * SECOND);
    }
    let row = site.endpoint("shop");
    assert!(
        row["diagnosis"].as_str().unwrap().starts_with("the latest requests succeeded"),
        "{row}"
    );
}

#[test]
fn working_sessions_do_not_hide_failing_requests() {
    let mut site = Site::new(&["shop"]);
    let open = |_| {
        site.send("shop", "any");
        let stream = site.called();
        site.say(stream, head(200, false));
        site.client = site.rig.accept(0, Port::Proxy);
        stream
    };
    let streams: Vec<_> = (0..40).map(open).collect();
    for round in 0..45 {
        for stream in &streams {
            site.say(*stream, data(b"tick", false));
        }
        if round >= 30 && round % 2 == 0 {
            site.client = site.rig.accept(0, Port::Proxy);
            site.fail("shop", "any");
        }
        site.pass(2 * SECOND);
    }
    let row = site.endpoint("shop");
    assert_eq!(row["state"], "failing", "{row}");
    assert!(!row["diagnosis"].as_str().unwrap().contains("succeeded"), "{row}");
}

#[test]
fn probe_of_pico_doctor_for_an_unknown_name_leaves_no_trace() {
    let mut site = Site::new(&["shop"]);
    site.rig.ask(0, "GET /pico-doctor HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: none\r\n\r\n");
    site.pass(5 * SECOND);
    assert_eq!(site.get("/status/failures")["requests"], json!([]));
    assert_eq!(site.get("/status/traffic")["unknown_requests"], 0);
}

#[test]
fn path_of_pico_doctor_does_not_hide_a_refusal() {
    let mut site =
        Site::on(Rig::with(1, |config| config.token_ports = vec![Port::Proxy]), &["shop"]);
    site.rig.ask(0, "GET /pico-doctor HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: shop\r\n\r\n");
    site.pass(5 * SECOND);
    assert_eq!(column(&site.get("/status/clients")["clients"], "refused"), json!([1]));
}
