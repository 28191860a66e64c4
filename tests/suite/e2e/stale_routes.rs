//! Tests of requests routed with outdated information: to an agent that has just come online, by a
//! node that was paused, and by a load balancer that has not noticed a drain.
#![cfg(unix)]

use crate::cluster::{node, wait_until_served};
use crate::hostile::bare_agent;
use pico_core::Instant;
use pico_io::sys::clock::Clock;
use pico_support::e2e::{Agent, Client, Pair, Runtime, Server, Service, until};
use std::thread;
use std::time::Duration;

pico_support::once!(
    #[ignore = "slow"]
    draining_node_keeps_serving_while_new_clients_arrive,
    new_endpoint_is_reachable_through_another_node_on_the_first_request,
    resumed_node_forwards_requests_that_arrived_while_it_was_frozen,
);

fn new_endpoint_is_reachable_through_another_node_on_the_first_request(on: &'static Runtime) {
    let far = node(on, "n1", &[]);
    let near = node(on, "n2", &[&far]);
    // Register several endpoints in a row, because gossip delays an update that follows another.
    let mut endpoints = (0..).map(|at| format!("e{at}"));
    // Allow retries: on a busy machine, gossip may take longer than a request waits for a route.
    until("five consecutive successes", || {
        endpoints.by_ref().take(5).all(|endpoint| {
            let mut agent = bare_agent(&far, &endpoint);
            thread::spawn(move || agent.until(b"/first"));
            near.client().call("POST", "/first", &endpoint, "").code() == "upstream_lost"
        })
    });
}

fn resumed_node_forwards_requests_that_arrived_while_it_was_frozen(on: &'static Runtime) {
    let service = Service::start("well");
    // Use a short heartbeat, so that the link between the nodes times out during the pause.
    let beat = "--upstream.heartbeat=1s";
    let mut well = Server::start(on, &[beat]);
    let still = Server::start(on, &[beat, "--cluster.join", &well.gossip.to_string()]);
    let _agent = Agent::start(on, &well, "web", &service.target());
    wait_until_served(still.proxy, "web");
    still.process.pause();
    well.process.wait_for("the node to be declared dead", |line| {
        line.contains("node is dead").then_some(())
    });
    let mut clients: Vec<Client> = (0..20).map(|_| still.client()).collect();
    for client in &mut clients {
        client.head("GET", "/", "web", "");
    }
    still.process.resume();
    for client in &mut clients {
        assert_eq!(client.response("GET").text(), "well");
    }
}

fn draining_node_keeps_serving_while_new_clients_arrive(on: Pair) {
    let service = Service::start("late");
    let mut server = Server::start(on.server, &["--drain-delay", "3s"]);
    let _agent = Agent::start(on.agent, &server, "a", &service.target());
    server.process.terminate();
    server.process.wait_for("the drain to start", |line| line.contains("draining").then_some(()));
    let clock = Clock::start();
    while clock.now() < Instant::ZERO + Duration::from_secs(4) {
        assert_eq!(server.client().call("POST", "/", "a", "abc").text(), "late");
    }
    assert_eq!(Client::connect(server.admin).call("GET", "/ready", "", "").status, 503);
    assert_eq!(server.process.wait().status.code(), Some(0));
}
