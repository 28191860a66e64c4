//! Health checks, from the agent's flags to another node's routing and status.

use crate::cluster::node;
use pico_support::e2e::{Agent, Client, Runtime, Server, Service, until};

pico_support::once!(unhealthy_agent_is_reported_and_excluded_from_routing);

fn admin(server: &Server, path: &str) -> String {
    Client::connect(server.admin).call("GET", path, "-", "").text()
}

fn unhealthy_agent_is_reported_and_excluded_from_routing(on: &'static Runtime) {
    let near = node(on, "n1", &[]);
    let far = node(on, "n2", &[&near]);
    let (sick, well) = (Service::start("sick"), Service::start("well"));
    let agent = |server: &Server, service: &Service, check| {
        let flags = ["--service.health-check", check, "--connect.tunnels=1"];
        Agent::with(on, server.upstream, "shop", &service.target(), &flags)
    };
    let (mut unhealthy, _healthy) = (agent(&near, &sick, "/missing"), agent(&far, &well, "tcp"));
    unhealthy.process.wait_for("the reason", |line| line.contains("HTTP status 404").then_some(()));
    for server in [&near, &far] {
        until("one of two upstreams to be unavailable", || {
            let list = admin(server, "/status/endpoints");
            list.contains("\"upstreams\": 2") && list.contains("\"unavailable\": 1")
        });
    }
    until("ten responses from the healthy service", || {
        (0..10).all(|_| near.client().call("GET", "/", "shop", "").text().contains("well"))
    });
    assert!(admin(&near, "/metrics").contains("pico_tunnels_unavailable{state=\"unhealthy\"} 1"));
    let tunnels = on.run(&["status", "tunnels", "--url", &format!("http://{}", near.admin)]).wait();
    assert!(tunnels.stdout.iter().any(|line| line.contains("shop (unhealthy)")), "{tunnels:?}");
    until("the other node to name the endpoint and its agent", || {
        let list = admin(&far, "/status/problems");
        list.contains("\"degraded\"") && list.contains("\"agents\"")
    });
}
