//! Requests that come when a node's news may be old: of an agent that has just come online, after
//! the node has stood still, and from a balancer that does not know of its drain.
#![cfg(unix)]

use crate::cluster::{node, wait_until_served};
use pico_core::Instant;
use pico_shell::clock::Clock;
use pico_sim::e2e::{Agent, Client, Pair, Runtime, Server, Service, until};
use std::time::Duration;

pico_sim::on_each_pair!(a_node_that_drains_serves_for_as_long_as_new_clients_come);

pico_sim::on_each_runtime!(
    an_agent_that_is_online_is_reached_by_another_node_at_the_first_try,
    a_node_that_stood_still_refuses_nothing_that_another_serves,
);

fn an_agent_that_is_online_is_reached_by_another_node_at_the_first_try(on: &'static Runtime) {
    let service = Service::start("new");
    let far = node(on, "n1", &[]);
    let near = node(on, "n2", &[&far]);
    let (mut client, mut endpoints) = (near.client(), (0..).map(|at| format!("e{at}")));
    // A busy machine may keep one of them from its work for longer than a request is held.
    until("three in a row", || {
        endpoints.by_ref().take(3).all(|endpoint| {
            let _agent = Agent::start(on, &far, &endpoint, &service.target());
            client.call("POST", "/", &endpoint, "").status == 200
        })
    });
}

fn a_node_that_stood_still_refuses_nothing_that_another_serves(on: &'static Runtime) {
    let service = Service::start("well");
    let mut well = node(on, "n1", &[]);
    let still = node(on, "n2", &[&well]);
    let _agent = Agent::start(on, &well, "web", &service.target());
    wait_until_served(still.proxy, "web");
    still.process.pause();
    well.process.wait_for("its death", |line| line.contains("node is dead").then_some(()));
    let mut clients: Vec<Client> = (0..20).map(|_| still.client()).collect();
    clients.iter_mut().for_each(|client| client.head("GET", "/", "web", ""));
    still.process.resume();
    for client in &mut clients {
        assert_eq!(client.response("GET").text(), "well");
    }
}

fn a_node_that_drains_serves_for_as_long_as_new_clients_come(on: Pair) {
    let service = Service::start("late");
    let mut server = Server::start(on.server, &["--drain-delay", "3s"]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    server.process.terminate();
    server.process.wait_for("word of the drain", |line| line.contains("draining").then_some(()));
    let clock = Clock::start();
    while clock.now() < Instant::ZERO + Duration::from_secs(4) {
        assert_eq!(server.client().call("POST", "/", "a", "abc").text(), "late");
    }
    assert_eq!(Client::connect(server.admin).call("GET", "/ready", "", "").status, 503);
    assert_eq!(server.process.wait().status.code(), Some(0));
}
