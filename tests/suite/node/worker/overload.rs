//! How a saturated worker sheds connections.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, At, Rig};
use pico_core::Instant;
use pico_core::host::{Host as _, Input, Notice, Port};
use std::time::Duration;

/// A request that the worker answers itself, in two parts.
const START: &str = "GET /health HTTP/1.1\r\n";
const REST: &[u8] = b"Host: x\r\nX-Pico-Endpoint: none\r\n\r\n";

/// Lets time pass, and returns the start of a period without activity so far.
fn pause(rig: &mut Rig) -> Instant {
    rig.pass(Duration::from_millis(100));
    rig.now
}

fn overload(rig: &mut Rig, worker: usize, since: Instant) {
    let message = rig.workers[worker].notice(Notice::Overloaded { since }).unwrap();
    rig.input(worker, Input::Letter(message));
}

/// Completes the requests, and counts the responses that close their connection.
fn closed(rig: &mut Rig, clients: &[At]) -> usize {
    let closes = |client: &&At| {
        rig.receive(**client, REST);
        let response = rig.text(**client).to_lowercase();
        assert!(response.starts_with("http/1.1 "), "{response}");
        response.contains("connection: close")
    };
    clients.iter().filter(closes).count()
}

fn moving(rig: &mut Rig, agents: &mut [Agent]) -> usize {
    for agent in agents.iter_mut() {
        agent.pump(rig);
    }
    agents.iter().filter(|agent| agent.peer_drains).count()
}

#[test]
fn overloaded_worker_sheds_a_quarter_of_active_clients_and_no_other_connections() {
    let mut rig = Rig::with(1, |config| config.agents_on_proxy_port = true);
    let idle = [(); 4].map(|()| rig.ask(0, START));
    let since = pause(&mut rig);
    let mut agents = [(); 4].map(|()| Agent::online_at_proxy(&mut rig, 0, "a"));
    let operators = [(); 4].map(|()| rig.accept(0, Port::Admin));
    for operator in operators {
        rig.receive(operator, START.as_bytes());
    }
    let active = [(); 8].map(|()| rig.ask(0, START));
    overload(&mut rig, 0, since);
    assert_eq!([&idle[..], &operators, &active].map(|all| closed(&mut rig, all)), [0, 0, 2]);
    assert_eq!(moving(&mut rig, &mut agents), 0);
}

#[test]
fn overloaded_worker_keeps_its_only_active_connection() {
    let mut rig = Rig::new(1);
    let mut agents = [Agent::online(&mut rig, 0, "a")];
    overload(&mut rig, 0, Instant::ZERO);
    assert_eq!(moving(&mut rig, &mut agents), 0);
    let since = pause(&mut rig);
    for (since, shed) in [(since, 0), (Instant::ZERO, 1)] {
        let client = rig.ask(0, START);
        overload(&mut rig, 0, since);
        assert_eq!(closed(&mut rig, &[client]), shed);
        rig.lose(client);
    }
}

#[test]
fn overload_without_clients_sheds_agents_at_most_every_ten_minutes() {
    let mut rig = Rig::new(2);
    for (worker, wait, moved) in [(0, 0, 2), (1, 599, 0), (1, 1, 2)] {
        rig.pass(Duration::from_secs(wait));
        let since = pause(&mut rig);
        let mut agents = [(); 8].map(|()| Agent::online(&mut rig, worker, "a"));
        overload(&mut rig, worker, since);
        assert_eq!(moving(&mut rig, &mut agents), moved);
        for agent in agents {
            rig.lose(agent.at);
        }
    }
}
