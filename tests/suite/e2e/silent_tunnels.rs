//! Tests an agent that reconnects to another node while its old tunnel is dead but still open.
#![cfg(unix)]

use crate::outages::answered;
use pico_support::e2e::{Agent, Client, Pair, Server, Service, until};

pico_support::once!(dead_tunnel_gets_no_requests_after_its_agent_reconnects_to_another_node);

fn dead_tunnel_gets_no_requests_after_its_agent_reconnects_to_another_node(on: Pair) {
    let service = Service::start("back");
    // Use a heartbeat interval too long to detect the dead tunnel.
    let old = Server::start(on.server, &["--upstream.heartbeat", "1h"]);
    let seed = old.gossip.to_string();
    let [new, third] = ["newer", "third"]
        .map(|id| Server::start(on.server, &["--cluster.join", &seed, "--cluster.node-id", id]));
    let before = Agent::start(on.agent, &old, "a", &service.target());
    answered(&mut third.client(), "back");
    before.process.pause();
    let _after = Agent::start(on.agent, &new, "a", &service.target());
    for node in [&old, &third] {
        let mut admin = Client::connect(node.admin);
        until("a route to the new tunnel", || {
            admin.call("GET", "/status/endpoints/a", "", "").text().contains("newer")
        });
    }
    for node in [&old, &new, &third] {
        let mut client = node.client();
        for _ in 0..20 {
            assert_eq!(client.call("POST", "/", "a", "abc").text(), "back");
        }
    }
}
