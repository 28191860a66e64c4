//! A worker at its connection limit: which connections it evicts, and which it always admits.

use crate::node::kit::{Agent, At, Rig, data};
use pico_core::host::Port;
use pico_core::rpc::StreamEvent;
use pico_core::{Limits, Reason};
use std::sync::Arc;
use std::time::Duration;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
const UPLOAD: &str =
    "PUT /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 9\r\n\r\n";
const SECOND: Duration = Duration::from_secs(1);

/// Creates a node with one agent and capacity for `clients` client connections.
fn node(clients: usize) -> (Rig, Agent) {
    let limits = Arc::new(Limits { connections: clients + 1, ..Limits::default() });
    let mut rig = Rig::with(1, |config| config.limits = limits);
    let agent = Agent::online(&mut rig, 0, "a");
    (rig, agent)
}

/// Connects a new client whose request stays unanswered. Returns the connections among `others`
/// that were evicted to admit it.
fn newcomer(rig: &mut Rig, agent: &mut Agent, others: &[At]) -> Vec<At> {
    let before = rig.closed.clone();
    rig.ask(0, GET);
    agent.called(rig);
    others.iter().filter(|at| rig.closed.contains(at) && !before.contains(at)).copied().collect()
}

#[test]
fn eviction_takes_idle_then_longest_stalled_clients_and_spares_those_awaiting_a_response() {
    let (mut rig, mut agent) = node(5);
    let waits = rig.ask(0, GET);
    agent.called(&mut rig);
    let reader = rig.ask(0, GET);
    let (download, _) = agent.called(&mut rig);
    rig.stall(reader);
    agent.respond(&mut rig, download, &[], false);
    agent.say(&mut rig, download, data(b"never read", false));
    rig.pass(SECOND);
    let sender = rig.ask(0, UPLOAD);
    agent.called(&mut rig);
    rig.pass(SECOND);
    let head = rig.ask(0, "GET /p HT");
    rig.pass(SECOND);
    let idle = rig.accept(0, Port::Proxy);
    rig.pass(SECOND);
    rig.receive(sender, b"more");
    rig.pass(SECOND * 5);
    let operator = rig.accept(0, Port::Admin);
    assert!(rig.closed.is_empty(), "an admin connection evicts nothing");
    rig.lose(operator);
    let all = [idle, reader, head, sender, waits];
    for next in &all[..4] {
        assert_eq!(newcomer(&mut rig, &mut agent, &all), [*next]);
    }
    assert!(
        rig.finished.contains(&idle) && !rig.finished.contains(&reader),
        "only the idle connection is closed gracefully"
    );
    let told = agent.heard(&mut rig, download);
    assert!(
        matches!(told.last(), Some(StreamEvent::Reset(reset)) if reset.reason == Reason::Canceled)
    );
    let late = rig.ask(0, GET);
    assert!(rig.text(late).starts_with("HTTP/1.1 503 ") && !rig.closed.contains(&waits));
}

#[test]
fn eviction_takes_stalled_before_new_connections_and_spares_a_briefly_paused_upload() {
    let (mut rig, mut agent) = node(3);
    let stalled = rig.ask(0, UPLOAD);
    agent.called(&mut rig);
    rig.pass(SECOND);
    let pauses = rig.ask(0, UPLOAD);
    agent.called(&mut rig);
    rig.pass(SECOND * 4);
    let fresh = rig.accept(0, Port::Proxy);
    let all = [stalled, fresh, pauses];
    assert_eq!(newcomer(&mut rig, &mut agent, &all), [stalled]);
    assert_eq!(newcomer(&mut rig, &mut agent, &all), [fresh]);
    let late = rig.ask(0, GET);
    assert!(rig.text(late).starts_with("HTTP/1.1 503 ") && !rig.closed.contains(&pauses));
}

#[test]
fn client_flood_leaves_connection_slots_for_agents() {
    let (mut rig, _agent) = node(64);
    for _ in 0..200 {
        let client = rig.accept(0, Port::Proxy);
        if rig.has_capacity(client) {
            rig.receive(client, GET.as_bytes());
        }
    }
    for _ in 0..32 {
        assert_eq!(Agent::online(&mut rig, 0, "b").closed, None);
    }
}

#[test]
fn idle_admin_connections_are_evicted() {
    let (mut rig, mut agent) = node(2);
    let all = [(); 100].map(|()| {
        let operator = rig.accept(0, Port::Admin);
        rig.receive(operator, b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n");
        assert!(rig.text(operator).starts_with("HTTP/1.1 200 "));
        rig.pass(SECOND / 100);
        operator
    });
    assert_eq!(all.iter().position(|operator| !rig.closed.contains(operator)), Some(100 - 34));
    assert_eq!(newcomer(&mut rig, &mut agent, &all), all[66..99]);
}

#[test]
fn silent_agent_and_admin_connections_can_be_evicted_after_one_second() {
    for port in [Port::Upstream, Port::Admin] {
        let (mut rig, mut agent) = node(2);
        let all = [(); 2].map(|()| rig.accept(0, port));
        rig.pass(SECOND / 2);
        let early = rig.ask(0, GET);
        assert!(
            rig.text(early).starts_with("HTTP/1.1 503 "),
            "both connections are too new to evict"
        );
        rig.lose(early);
        rig.pass(SECOND / 2);
        assert_eq!(Agent::online(&mut rig, 0, "b").closed, None);
        assert!(rig.closed.contains(&all[0]));
        assert_eq!(newcomer(&mut rig, &mut agent, &all), [all[1]]);
    }
}

#[test]
fn failed_eviction_scan_of_many_connections_is_not_repeated_immediately() {
    let (mut rig, mut agent) = node(1_000);
    let silent = [(); 1_000].map(|()| rig.accept(0, Port::Upstream));
    let half = Duration::from_micros(500);
    for wait in [SECOND.saturating_sub(half), half] {
        rig.pass(wait);
        let early = rig.ask(0, GET);
        assert!(rig.text(early).starts_with("HTTP/1.1 503 "));
        rig.lose(early);
    }
    rig.pass(half);
    assert_eq!(newcomer(&mut rig, &mut agent, &silent), silent[..1]);
}
