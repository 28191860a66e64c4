//! End-to-end tests of joining a cluster: over IPv6, with no reachable peer, and at the wrong port.

use pico_support::e2e::{
    Agent, Client, Pair, Runtime, Server, Service, configure_network, dead_address, until,
};

pico_support::once!(
    abort_if_join_fails_logs_the_cause_and_exits_with_1,
    node_logs_why_each_seed_cannot_be_joined,
    nodes_join_over_ipv6,
    node_on_two_networks_names_both_of_its_addresses,
);

fn abort_if_join_fails_logs_the_cause_and_exits_with_1(on: &'static Runtime) {
    let join = dead_address().to_string();
    // The timeout must exceed one second, because the first attempt can come at any time within it.
    let args = ["--cluster.abort-if-join-fails", "true", "--cluster.join-timeout", "4s"];
    let server = Server::start(on, &[&args[..], &["--cluster.join", &join]].concat());
    let ended = server.process.wait();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    let says = |what: &str| ended.stderr.iter().filter(|line| line.contains(what)).count();
    assert_eq!(says("cluster.abort-if-join-fails: no node in cluster.join was found within 4s"), 1);
    assert!(says("connection refused") > 0 && says(&join) > 0, "{ended:?}");
}

fn node_logs_why_each_seed_cannot_be_joined(on: &'static Runtime) {
    let other = Server::start(on, &["--cluster.name", "another"]);
    let join = format!("{},{},no-such-name.invalid:8004", dead_address(), other.gossip);
    let mut server = Server::start(on, &["--cluster.join", &join]);
    for why in ["connection refused", "\\\"another\\\"", "DNS lookup failed"] {
        server.process.wait_for(why, |line| {
            let plain = why.replace('\\', "");
            let told = line.contains(why) || line.contains(&plain);
            (told && line.contains("alone")).then_some(())
        });
    }
}

fn nodes_join_over_ipv6(on: Pair) {
    let service = Service::start("far");
    let first = Server::start_at(on.server, "[::1]:0", &[]);
    let join = first.gossip.to_string();
    assert!(join.starts_with("[::1]:"), "{join}");
    let mut second = Server::start_at(on.agent, "[::1]:0", &["--cluster.join", &join]);
    second
        .process
        .wait_for("the other node to be found", |line| line.contains("node found").then_some(()));
    let _agent = Agent::start(on.agent, &first, "web", &service.target());
    let mut client = Client::connect(second.proxy);
    until("a response through the other node", || {
        client.call("GET", "/", "web", "").text() == "far"
    });
}

fn node_on_two_networks_names_both_of_its_addresses(on: &'static Runtime) {
    if !configure_network(&[
        "address add 10.0.0.7 dev lo",
        "address add 10.1.0.7 dev lo",
        "route add default dev lo src 10.0.0.7",
        "route add 10.1.0.0/24 dev lo src 10.1.0.7",
    ]) {
        return;
    }
    let key = "--cluster.keys=c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
    let flags = ["--cluster.join=10.1.0.9:8004", "--cluster.join-timeout=500ms", key];
    let server = Server::start_at(on, "0.0.0.0:0", &flags);
    until("the advice", || {
        let text = Client::connect(server.admin).call("GET", "/status/problems", "", "").text();
        ["from 10.1.0.7", "advertises 10.0.0.7", "gossip.advertise-addr"]
            .iter()
            .all(|words| text.contains(words))
    });
}
