//! How a worker asks some of its agents to move to other nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Rig};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::server::ToWorker;
use pico_core::node::Message;
use pico_core::rpc;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";

pub(super) fn shed(rig: &mut Rig, agents: &mut [Agent], count: u64) -> usize {
    rig.write_to(Address::Worker(WorkerId(0)), Message::Worker(ToWorker::ShedAgents(count)));
    for agent in agents.iter_mut() {
        agent.pump(rig);
    }
    agents.iter().filter(|agent| agent.peer_drains).count()
}

#[test]
fn shedding_asks_the_requested_number_of_agents_to_move_once_each() {
    let mut rig = Rig::new(1);
    rig.accept(0, Port::Upstream);
    let mut agents: Vec<_> = (0..5).map(|_| Agent::online(&mut rig, 0, "a")).collect();
    assert_eq!(shed(&mut rig, &mut agents, 0), 0);
    assert_eq!(shed(&mut rig, &mut agents, 2), 2);
    assert_eq!(shed(&mut rig, &mut agents, 1), 3);
    assert_eq!(shed(&mut rig, &mut agents, 9), 5, "the count is limited to the number of agents");
    assert_eq!(shed(&mut rig, &mut agents, 9), 5, "no agent is left to ask");
    assert!(agents.iter().all(|agent| agent.closed.is_none()));
}

#[test]
fn shed_agent_receives_calls_until_it_drains() {
    let mut rig = Rig::new(1);
    let mut agents = vec![Agent::online(&mut rig, 0, "a")];
    assert_eq!(shed(&mut rig, &mut agents, 1), 1);
    let client = rig.ask(0, GET);
    let (stream, _) = agents[0].called(&mut rig);
    agents[0].tell(&mut rig, rpc::Input::Drain);
    let refused = rig.ask(0, GET);
    rig.await_reconnect();
    assert!(rig.text(refused).starts_with("HTTP/1.1 502 "), "a draining agent gets no new calls");
    agents[0].respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "), "the call in flight completes");
}

#[test]
fn shedding_during_a_drain_does_not_notify_an_agent_twice() {
    let mut rig = Rig::member(1);
    let mut agents = vec![Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    assert_eq!(shed(&mut rig, &mut agents, 1), 1);
    rig.drain();
    assert_eq!(shed(&mut rig, &mut agents, 1), 2, "the drain notified the other agent");
    assert!(
        agents.iter().all(|agent| agent.closed.is_none()),
        "no tunnel closed with a protocol error"
    );
}

#[test]
fn agent_that_returns_to_the_same_node_is_asked_again_twice() {
    let mut rig = Rig::new(2);
    let mut agents = [Agent::online(&mut rig, 0, "a")];
    assert_eq!(shed(&mut rig, &mut agents, 1), 1);
    let asked = ["b", "a", "a", "a"].map(|endpoint| {
        let mut agent = Agent::online(&mut rig, 1, endpoint);
        agent.pump(&mut rig);
        agent.peer_drains
    });
    assert_eq!(asked, [false, true, true, false]);
}
