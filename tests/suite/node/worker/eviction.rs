//! A worker at its connection limit: which connections it evicts, and which it always admits.

use crate::node::connections::tcp;
use crate::node::kit::{Agent, At, Rig, data, publish_tcp};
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
    let mut rig = Rig::with(1, |config| config.limits = limits).reconfigured(publish_tcp);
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
fn flood_of_reconnecting_agents_leaves_room_for_clients() {
    let (mut rig, mut agent) = node(63);
    for _ in 0..3 {
        let early = rig.accept(0, Port::Proxy);
        for _ in 0..200 {
            rig.accept(0, Port::Upstream);
        }
        rig.receive(early, GET.as_bytes());
        agent.called(&mut rig);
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
    let silent = [(); 1_000].map(|()| rig.accept(0, Port::Admin));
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

const GET_B: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: b\r\n\r\n";

fn event_stream(rig: &mut Rig, agent: &mut Agent, request: &str) -> At {
    let client = rig.ask(0, request);
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, &[("content-type", "text/event-stream")], false);
    client
}

fn websocket(rig: &mut Rig, agent: &mut Agent) -> At {
    let upgrade = "\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let client = rig.ask(0, &GET.replace("\r\n\r\n", upgrade));
    let (stream, _) = agent.called(rig);
    agent.interim(rig, stream, 101, &[("upgrade", "websocket")]);
    client
}

fn tcp_connection(rig: &mut Rig, agent: &mut Agent) -> At {
    let client = tcp::direct(rig);
    tcp::accept(rig, agent);
    client
}

#[test]
fn idle_sessions_of_the_largest_tenant_give_way_to_other_tenants_only() {
    type Open = fn(&mut Rig, &mut Agent) -> At;
    let kinds: [(bool, Open); 3] = [
        (false, websocket),
        (false, |rig, agent| event_stream(rig, agent, GET)),
        (true, tcp_connection),
    ];
    for (is_tcp, open) in kinds {
        let (mut rig, mut http) = node(9);
        let mut raw = Agent::online(&mut rig, 0, "a/tcp");
        let mut small = Agent::online(&mut rig, 0, "b");
        let oldest = event_stream(&mut rig, &mut small, GET_B);
        let sessions = [(); 6].map(|()| {
            rig.pass(SECOND / 10);
            open(&mut rig, if is_tcp { &mut raw } else { &mut http })
        });
        rig.pass(SECOND);
        let own = rig.ask(0, GET);
        let text = rig.text(own).to_lowercase();
        assert!(text.starts_with("http/1.1 503 ") && text.contains("connection: close"), "{text}");
        rig.lose(own);
        for (evicted, session) in sessions[..3].iter().enumerate() {
            assert!(!rig.closed.contains(session));
            let client = rig.ask(0, GET_B);
            // With three connections against four, the tenants are as equal as they can be.
            let is_served = evicted < 2;
            assert_eq!(rig.text(client).is_empty(), is_served);
            assert_eq!(rig.closed.contains(session), is_served);
        }
        assert!(!rig.closed.contains(&oldest));
    }
}

#[test]
fn burst_of_clients_and_agents_displaces_idle_sessions_and_not_each_other() {
    let (mut rig, mut large) = node(200);
    let mut small = Agent::online(&mut rig, 0, "b");
    for _ in 0..195 {
        websocket(&mut rig, &mut large);
    }
    rig.pass(SECOND);
    for client in [(); 50].map(|()| rig.accept(0, Port::Proxy)) {
        rig.receive(client, GET_B.as_bytes());
        small.called(&mut rig);
    }
    rig.pass(SECOND / 100);
    for number in 0..30 {
        Agent::online(&mut rig, 0, &format!("new{number}"));
    }
    rig.ask(0, GET_B);
    small.called(&mut rig);
}

#[test]
fn sessions_stay_if_they_are_active_or_belong_to_a_much_smaller_tenant() {
    let (mut rig, mut large) = node(11);
    let mut small = Agent::online(&mut rig, 0, "b");
    let _newcomer = Agent::online(&mut rig, 0, "c");
    for _ in 0..2 {
        event_stream(&mut rig, &mut small, GET_B);
    }
    let active = [(); 7].map(|()| websocket(&mut rig, &mut large));
    rig.pass(SECOND);
    for client in active {
        rig.receive(client, b"ping");
    }
    let late = rig.ask(0, &GET.replace(": a", ": c"));
    assert!(rig.text(late).starts_with("HTTP/1.1 503 ") && rig.closed.is_empty());
}
