//! The list of problems (`spec/problems.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::control_plane::isolation::joining;
use crate::node::history_kit::{agent, id};
use crate::node::kit::admin::{get, http, response, send};
use crate::node::kit::{Agent, Cluster, Rig, data};
use crate::node::management_kit::{self, call, managed, node};
use pico_core::host::{Address, Fault, Port};
use pico_core::id::{ConnIds, Side, WorkerId};
use pico_core::internal::certificates::{AcmeReport, CertificateUpdate, Row};
use pico_core::internal::history::{self, Cause, Input, Observation, TunnelChange};
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::LogEvent;
use pico_core::node::Message;
use pico_core::routing::Target;
use pico_core::rpc;
use serde_json::Value;
use std::time::Duration;

const PATH: &str = "/status/problems?limit=2";
const SECOND: Duration = Duration::from_secs(1);

fn rig() -> Rig {
    Rig::new(1)
}

/// Returns each problem as its kind, reason and names.
pub(crate) fn lines(body: &Value) -> Vec<String> {
    let line = |problem: &Value| {
        let names = problem["affected"].as_array().unwrap().iter().map(|it| &it["name"]);
        let words = [&problem["kind"], &problem["reason"]].into_iter().chain(names);
        words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    body["problems"].as_array().unwrap().iter().map(line).collect()
}

pub(crate) fn problems(rig: &mut Rig) -> Vec<String> {
    lines(&get(rig, PATH).1)
}

fn observe(rig: &mut Rig, what: Observation) {
    rig.write_to(
        Address::Node,
        Message::ControlPlane(ToControlPlane::History(Input::Observed(what).into())),
    );
}

/// Records a tunnel of `subject` that has closed for `cause`.
fn record(rig: &mut Rig, endpoint: &str, subject: &str, cause: Cause) {
    let target = Target::Tunnel { worker: WorkerId(0), conn: ConnIds::new(Side::Accepted).issue() };
    for change in [TunnelChange::Opened(agent(subject, 1), None, None), TunnelChange::Closed(cause)]
    {
        observe(rig, Observation::Tunnel(id(endpoint), target, change));
    }
}

/// Records a refused registration with a token that does not name the endpoint.
fn refuse(rig: &mut Rig, endpoint: &str, cause: Cause) {
    let endpoint = id(endpoint);
    observe(rig, Observation::Refused { endpoint, agent: agent("ann", 1), cause, is_named: false });
}

fn request(rig: &mut Rig, endpoint: &str) {
    rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: {endpoint}\r\n\r\n"));
}

/// Connects an agent that responds to one request with `status`.
fn serve(rig: &mut Rig, endpoint: &str, status: u16) -> Agent {
    let mut agent = Agent::online(rig, 0, endpoint);
    request(rig, endpoint);
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, status, &[("content-length", "1")]);
    agent.say(rig, stream, data(b"x", true));
    agent
}

#[test]
fn a_lost_endpoint_is_listed_once_with_or_without_traffic_until_it_returns() {
    let mut rig = rig();
    for agent in [serve(&mut rig, "busy", 200), Agent::online(&mut rig, 0, "idle")] {
        rig.lose(agent.at);
    }
    rig.pass(SECOND);
    assert_eq!(problems(&mut rig), ["offline agent_killed busy idle"]);
    Agent::online(&mut rig, 0, "busy");
    assert_eq!(problems(&mut rig), ["offline agent_killed idle"]);
}

#[test]
fn an_agent_that_stops_responding_may_be_frozen_or_have_lost_its_network() {
    let mut rig = rig();
    let _frozen = Agent::online(&mut rig, 0, "shop");
    rig.pass(SECOND * 60);
    let (_, body) = get(&mut rig, PATH);
    assert_eq!(lines(&body), ["offline network_lost shop"]);
    let message = body["problems"][0]["message"].as_str().unwrap();
    assert!(message.contains("network") && message.contains("froze"), "{message}");
}

#[test]
fn without_a_history_the_traffic_shows_lost_endpoints() {
    let mut rig = Rig::with(1, |config| config.history = None);
    let agent = serve(&mut rig, "shop", 200);
    assert_eq!(problems(&mut rig), [""; 0]);
    rig.lose(agent.at);
    assert_eq!(problems(&mut rig), ["offline no_upstream shop"]);
}

#[test]
fn withdrawn_access_is_a_warning_only_while_clients_send_requests() {
    for cause in [Cause::TokenRevoked, Cause::CredentialDeleted, Cause::TenantSuspended] {
        let mut rig = rig();
        record(&mut rig, "shop", "ann", cause);
        refuse(&mut rig, "shop", cause);
        refuse(&mut rig, "new-name", cause);
        rig.pass(SECOND);
        assert_eq!(problems(&mut rig), [""; 0], "{cause:?}");
        request(&mut rig, "shop");
        rig.pass(SECOND * 20);
        let (_, body) = get(&mut rig, PATH);
        assert_eq!(lines(&body), [format!("offline {} shop", cause.name())]);
        assert_eq!(body["problems"][0]["severity"], "warning");
    }
}

#[test]
fn refusal_of_the_test_of_pico_doctor_is_no_problem() {
    let mut rig = rig();
    refuse(&mut rig, "ann-doctor-test-babab-dadad", Cause::TokenRejected);
    assert_eq!(problems(&mut rig), [""; 0]);
    refuse(&mut rig, "ann-doctor-test-results", Cause::TokenRejected);
    assert_eq!(problems(&mut rig), ["refused token_rejected 192.0.2.1"]);
}

#[test]
fn login_rule_without_a_provider_is_listed() {
    let ports = vec![Port::Admin, Port::Upstream];
    let mut rig = managed(Rig::numbered(0, 2, |config| config.token_ports = ports));
    management_kit::ok(&mut rig, "PUT /rules/db", r#"{"allow": ["bob"]}"#);
    management_kit::ok(&mut rig, "PUT /rules/pay", r#"{"allow": ["*@example.com"]}"#);
    let (_, body) = call(&mut rig, "GET /status/problems", "");
    assert_eq!(lines(&body), ["blocked no_login_provider pay"]);
}

#[test]
fn endpoint_with_several_outdated_agents_is_named_once() {
    let mut rig = rig();
    let _online = Agent::online(&mut rig, 0, "shop");
    let mut conns = ConnIds::new(Side::Accepted);
    let identity = rpc::Identity { id: "old".into(), agent: "pico/0.0.1".into() };
    for instance in [2, 4] {
        let old = history::Agent::new(Some(instance), [192, 0, 2, 1].into(), &identity, "ann");
        let target = Target::Tunnel { worker: WorkerId(1), conn: conns.issue() };
        let opened = TunnelChange::Opened(old, None, None);
        observe(&mut rig, Observation::Tunnel(id("shop"), target, opened));
    }
    let (_, body) = get(&mut rig, PATH);
    assert_eq!(lines(&body), ["outdated shop"]);
    assert_eq!(body["problems"][0]["total"], 1);
}

#[test]
fn previews_neither_hide_a_crash_nor_count_as_lost_after_a_clean_shutdown() {
    let mut rig = rig();
    record(&mut rig, "shop", "ann", Cause::AgentKilled);
    rig.pass(SECOND);
    for number in 0..1_100 {
        let cause = if number < 50 { Cause::AgentKilled } else { Cause::Shutdown };
        record(&mut rig, &format!("pr-{number}"), "ci", cause);
    }
    let (_, body) = get(&mut rig, PATH);
    assert_eq!(lines(&body), ["offline agent_killed shop pr-0"]);
    assert_eq!([&body["lost_endpoints"], &body["problems"][0]["total"]], [51, 51]);
    rig.tick(rig.now + Duration::from_hours(25));
    assert_eq!(problems(&mut rig), [""; 0]);
}

#[test]
fn a_clean_shutdown_is_listed_only_if_requests_or_registrations_then_fail() {
    let mut rig = rig();
    let mut leaving = serve(&mut rig, "shop", 200);
    assert_eq!(problems(&mut rig), [""; 0]);
    leaving.tell(&mut rig, rpc::Input::Drain);
    rig.pass(SECOND);
    assert_eq!(problems(&mut rig), [""; 0]);
    request(&mut rig, "shop");
    rig.pass(SECOND * 20);
    assert_eq!(problems(&mut rig), ["stopped no_upstream shop"]);
    assert_eq!(get(&mut rig, PATH).1["lost_endpoints"], 0);
    assert_eq!(get(&mut rig, "/status/traffic").1["attention"], serde_json::json!([]));
    let (endpoint, agent, cause) = (id("shop"), agent("ann", 1), Cause::TokenExpired);
    observe(&mut rig, Observation::Refused { endpoint, agent, cause, is_named: true });
    assert_eq!(problems(&mut rig), ["offline token_expired shop"]);
}

#[test]
fn requests_that_failed_before_a_clean_shutdown_are_no_problem() {
    let mut rig = rig();
    let serve_and_stop = |rig: &mut Rig| {
        let mut agent = serve(rig, "shop", 200);
        agent.tell(rig, rpc::Input::Drain);
        rig.pass(SECOND);
    };
    serve_and_stop(&mut rig);
    request(&mut rig, "shop");
    rig.pass(SECOND * 20);
    assert_eq!(problems(&mut rig), ["stopped no_upstream shop"]);
    rig.pass(SECOND);
    serve_and_stop(&mut rig);
    assert_eq!(problems(&mut rig), [""; 0]);
    request(&mut rig, "shop");
    rig.pass(SECOND * 20);
    assert_eq!(problems(&mut rig), ["stopped no_upstream shop"]);
}

#[test]
fn requests_for_unknown_names_are_no_problem() {
    let mut rig = rig();
    let _agent = serve(&mut rig, "shop", 200);
    (0..20).for_each(|number| request(&mut rig, &format!("never{number}")));
    rig.pass(SECOND * 20);
    assert_eq!(problems(&mut rig), [""; 0]);
}

#[test]
fn a_service_that_hangs_until_its_clients_leave_is_failing() {
    let mut rig = rig();
    let mut agent = Agent::online(&mut rig, 0, "shop");
    for _ in 0..3 {
        let client = rig.ask(0, "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: shop\r\n\r\n");
        agent.called(&mut rig);
        for _ in 0..4 {
            rig.pass(SECOND / 2);
            agent.pump(&mut rig);
        }
        rig.lose(client);
    }
    rig.pass(SECOND * 2);
    let (_, body) = get(&mut rig, PATH);
    assert_eq!(lines(&body), ["failing hanging shop"]);
    assert_eq!(body["problems"][0]["failed_requests"], 3);
}

#[test]
fn a_write_that_hangs_is_listed_until_it_ends() {
    let mut rig = managed(node(0).with_storage());
    let problems = |rig: &mut Rig| lines(&call(rig, "GET /status/problems", "").1);
    while rig.batches.pop().is_some() {
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(true)));
    }
    let _waiting = management_kit::send(&mut rig, "PUT /rules/a", "", "{}");
    rig.pass(SECOND * 9);
    assert_eq!(problems(&mut rig), [""; 0]);
    rig.pass(SECOND * 2);
    assert_eq!(problems(&mut rig), ["storage_failing n0"]);
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(true)));
    assert_eq!(problems(&mut rig), [""; 0]);
}

#[test]
fn a_pause_is_logged_once_and_does_not_count_as_a_hanging_write() {
    let mut rig =
        managed(Rig::with(1, |config| config.token_ports = vec![Port::Admin]).with_storage());
    let problems = |rig: &mut Rig| lines(&call(rig, "GET /status/problems", "").1);
    let _waiting = management_kit::send(&mut rig, "PUT /rules/a", "", "{}");
    rig.pass(SECOND * 2);
    rig.tick(rig.now + SECOND * 35);
    rig.set_clock(management_kit::UNIX + 37);
    assert_eq!(problems(&mut rig), [""; 0]);
    rig.pass(SECOND * 10);
    assert_eq!(problems(&mut rig), ["storage_failing n0"]);
    let mut pauses = Vec::new();
    for event in rig.log_events.drain(..) {
        assert_ne!(event, LogEvent::StorageStalled);
        if let LogEvent::ProcessPaused { duration, .. } = event {
            pauses.push(duration.as_secs());
        }
    }
    // The pause counts from the first timer that was due.
    assert!(matches!(pauses[..], [25..=35]), "{pauses:?}");
}

#[test]
fn a_write_that_starts_right_after_a_pause_does_not_count_as_hanging() {
    let mut rig =
        managed(Rig::with(1, |config| config.token_ports = vec![Port::Admin]).with_storage());
    let problems = |rig: &mut Rig| lines(&call(rig, "GET /status/problems", "").1);
    rig.pass(SECOND * 2);
    while rig.batches.pop().is_some() {
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(true)));
    }
    // The request arrives before any timer runs, so the records still have the earlier time.
    let resumed_at = rig.now + SECOND * 35;
    rig.now = resumed_at;
    let _waiting = management_kit::send(&mut rig, "PUT /rules/a", "", "{}");
    assert_eq!(rig.batches.len(), 1);
    rig.set_clock(management_kit::UNIX + 37);
    assert_eq!(problems(&mut rig), [""; 0]);
    for event in rig.log_events.drain(..) {
        assert_ne!(event, LogEvent::StorageStalled);
    }
    rig.pass(SECOND * 11);
    assert_eq!(problems(&mut rig), ["storage_failing n0"]);
}

#[test]
fn many_failing_certificates_are_one_problem() {
    for (count, expected) in [(2, 2), (50, 1)] {
        let row = |number| {
            let (name, last_error) = (format!("{number}.test"), Some(format!("error {number}")));
            Row { name, last_error, source: "acme".into(), failures: 1, ..Row::default() }
        };
        let rows = (0..count).map(|number| row(number).with_state_at(0)).collect();
        let report = CertificateUpdate::Acme(AcmeReport { rows, ..AcmeReport::default() }.into());
        let mut rig = rig();
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Certificates(report)));
        assert_eq!(problems(&mut rig).len(), expected);
    }
}

#[test]
fn wrong_clocks_and_failed_joins_are_listed() {
    for (mut cluster, expected) in [
        (Cluster::with_clocks(&[0, 0, -30], |_| {}), vec!["clock_skew n2"]),
        (Cluster::with_clocks(&[600, 0, 0], |_| {}), vec!["clock_skew n0"]),
        (Cluster::with_clocks(&[0, 600], |_| {}), vec!["clock_skew n1 n0"]),
        (joining(1, &[], Fault::Refused), vec!["not_joined n0", "rules_missing n0"]),
    ] {
        assert_eq!(lines(&cluster.request(0, "GET /status/problems").1), expected);
    }
}

#[test]
fn another_node_contributes_unless_it_lacks_the_query() {
    for has_query in [true, false] {
        let mut cluster = Cluster::new(&[2, 1]);
        let [rig, other] = &mut cluster.nodes[..] else { unreachable!() };
        let _agents = [Agent::online(rig, 0, "shop"), serve(other, "shop", 500)];
        let operator = send(rig, PATH);
        while let Some(dial) = rig.take_dials().remove(&1) {
            rig.serve(
                dial,
                |request| if has_query { other.answer_peer(request) } else { http(404, "{}") },
            );
        }
        let (_, body) = response(rig, operator);
        if has_query {
            assert_eq!(lines(&body), ["failing service_5xx shop"]);
            assert_eq!(body["complete"], true);
        } else {
            assert_eq!(body["missing"][0]["reason"], "unsupported");
        }
    }
}
