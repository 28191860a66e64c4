//! End-to-end tests of cluster membership and of routing requests between nodes.

use pico_core::Instant;
use pico_io::sys::clock::Clock;
use pico_support::e2e::{Agent, Client, PATIENCE, Pair, Pattern, Runtime, Server, Service, until};
use std::io::Read as _;
use std::net::SocketAddr;

pico_support::on_each_pair!(
    any_node_routes_requests_to_the_node_with_the_agent,
    requests_fail_over_when_a_node_is_killed,
    draining_a_node_loses_no_request,
);
pico_support::on_each_runtime!(
    new_node_exits_when_a_running_node_has_its_id,
    first_request_to_a_joining_node_waits_for_its_routes,
    a_node_that_is_cut_off_fails_only_the_check_that_requires_peers,
);

/// Starts a node that joins the nodes in `join`, and waits until it is ready.
pub(crate) fn node(runtime: &Runtime, id: &str, join: &[&Server]) -> Server {
    let joins = join.iter().map(|server| server.gossip.to_string()).collect::<Vec<_>>().join(",");
    let mut args = vec!["--cluster.node-id", id, "--drain-delay", "1s"];
    if !join.is_empty() {
        args.extend(["--cluster.join", &joins]);
    }
    let mut server = Server::start(runtime, &args);
    server.process.wait_for("readiness", |line| line.contains("ready").then_some(()));
    server
}

/// Waits until the node with the proxy address `at` has a route to the endpoint.
pub(crate) fn wait_until_served(at: SocketAddr, endpoint: &str) {
    // A node that is cut off closes the connection after a failure.
    until(&format!("a route to {endpoint}"), || {
        Client::connect(at).call("GET", "/", endpoint, "").status == 200
    });
}

fn any_node_routes_requests_to_the_node_with_the_agent(on: Pair) {
    let service = Service::start("far");
    let first = node(on.server, "n1", &[]);
    let second = node(on.agent, "n2", &[&first]);
    // The third node discovers the first one only through the second.
    let third = node(on.server, "n3", &[&second]);
    let _agent = Agent::start(on.agent, &first, "web", &service.target());
    for server in [&first, &second, &third] {
        wait_until_served(server.proxy, "web");
        let mut client = server.client();
        assert_eq!(client.call("GET", "/", "web", "").text(), "far");
        assert_eq!(client.call("POST", "/", "web", "12345").text(), "far");
        // A body that spans many flow-control windows must arrive complete and in order.
        client.head("GET", "/bytes/5000000", "web", "");
        let head = client.response_head();
        assert_eq!(head.word(1), "200");
        let (mut got, mut meant) = (Vec::new(), Vec::new());
        client.body(&head, "GET").read_to_end(&mut got).expect("a complete body");
        Pattern::new(5_000_000).read_to_end(&mut meant).expect("the pattern is readable");
        assert!(got == meant, "received {} bytes", got.len());
        let none = client.call("GET", "/", "nobody", "");
        assert_eq!((none.status, none.code()), (502, "no_upstream".into()));
    }
}

fn requests_fail_over_when_a_node_is_killed(on: Pair) {
    let (one, two) = (Service::start("one"), Service::start("two"));
    let entry = node(on.server, "n1", &[]);
    let mut dies = node(on.agent, "n2", &[&entry]);
    let stays = node(on.server, "n3", &[&entry]);
    let _one = Agent::start(on.agent, &dies, "web", &one.target());
    let _two = Agent::start(on.server, &stays, "web", &two.target());
    let mut client = entry.client();
    let mut seen = [false; 2];
    until("a response from each service", || {
        let got = client.call("GET", "/", "web", "");
        seen[0] |= got.status == 200 && got.text() == "one";
        seen[1] |= got.status == 200 && got.text() == "two";
        seen == [true; 2]
    });
    dies.process.kill();
    for at in 0..200 {
        let got = client.call("GET", "/", "web", "");
        assert_eq!((got.status, got.text()), (200, "two".into()), "request {at}");
    }
}

fn draining_a_node_loses_no_request(on: Pair) {
    let (one, two) = (Service::start("one"), Service::start("two"));
    let entry = node(on.server, "n1", &[]);
    let mut drains = node(on.agent, "n2", &[&entry]);
    let stays = node(on.server, "n3", &[&entry]);
    let _one = Agent::start(on.agent, &drains, "web", &one.target());
    let _two = Agent::start(on.server, &stays, "web", &two.target());
    wait_until_served(entry.proxy, "web");
    let mut client = entry.client();
    drains.process.terminate();
    drains.process.wait_for("the drain to start", |line| line.contains("draining").then_some(()));
    let clock = Clock::start();
    let mut count = 0;
    // Keep sending requests for longer than the drain delay.
    while clock.now() < Instant::ZERO + PATIENCE / 30 {
        let got = client.call("POST", "/", "web", "abc");
        assert_eq!(got.status, 200, "request {count}: {}", got.text());
        count += 1;
    }
    let ended = drains.process.wait();
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
}

fn new_node_exits_when_a_running_node_has_its_id(on: &Runtime) {
    let entry = node(on, "n1", &[]);
    let running = node(on, "twin", &[&entry]);
    let join = entry.gossip.to_string();
    let new = Server::start(on, &["--cluster.node-id", "twin", "--cluster.join", &join]);
    let ended = new.process.wait();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    let told = ended.stderr.iter().any(|line| line.contains("cluster.node-id"));
    assert!(told, "{ended:?}");
    let service = Service::start("by the running one");
    let _agent = Agent::start(on, &running, "web", &service.target());
    wait_until_served(entry.proxy, "web");
}

fn first_request_to_a_joining_node_waits_for_its_routes(on: &Runtime) {
    let service = Service::start("far");
    let first = node(on, "n1", &[]);
    let _agent = Agent::start(on, &first, "web", &service.target());
    wait_until_served(first.proxy, "web");
    first.process.pause();
    let second = Server::start(on, &["--cluster.join", &first.gossip.to_string()]);
    let mut client = Client::connect(second.proxy);
    let request = std::thread::spawn(move || client.call("GET", "/", "web", "").status);
    assert_eq!(Client::connect(second.admin).call("GET", "/ready", "", "").status, 503);
    first.process.resume();
    assert_eq!(request.join().expect("a response"), 200);
}

fn a_node_that_is_cut_off_fails_only_the_check_that_requires_peers(on: &Runtime) {
    let first = node(on, "n1", &[]);
    let get = |path| Client::connect(first.admin).call("GET", path, "", "");
    let status = |path| get(path).status;
    until("a single server to pass", || status("/ready?peers") == 200);

    let second = node(on, "n2", &[&first]);
    until("the nodes to meet", || get("/status/nodes").text().contains("\"n2\""));
    let is_closed_after_failure = || {
        let response = first.client().call("GET", "/", "absent", "");
        assert_eq!(response.code(), "no_upstream");
        response.head.get("connection") == Some("close")
    };
    assert!(!is_closed_after_failure());

    second.process.pause();
    until("the check to fail", || status("/ready?peers") == 503);
    assert_eq!(status("/ready"), 200);
    until("clients to be sent to another node", is_closed_after_failure);

    until("the node to be declared dead", || get("/status/problems").text().contains("node_dead"));
    second.process.resume();
    until("the check to pass again", || status("/ready?peers") == 200);
    let endpoints = get("/status/endpoints").text();
    assert!(!endpoints.contains("catching_up"), "the check passed too early: {endpoints}");
}
