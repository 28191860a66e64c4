//! Tests that kill, pause, drain and restart the nodes of a `pico cluster` under load.
#![cfg(unix)]

use pico_support::e2e::{
    Agent, Client, Counters, Load, Local, PATIENCE, Pace, Pair, Runtime, Service, until,
};
use socket2::{Domain, Socket, Type};
use std::fs;
use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

pico_support::once!(
    #[ignore = "slow"]
    a_rolling_restart_under_load_loses_no_request,
    agent_leaves_a_draining_node_without_losing_requests,
    killing_a_node_fails_no_get_on_other_nodes_and_its_agents_reconnect,
    an_endpoint_with_one_agent_stays_online_when_a_node_that_holds_it_is_killed,
    paused_node_rejoins_and_no_request_fails,
    a_node_that_is_down_keeps_its_ports,
    cluster_keeps_serving_after_three_of_ten_nodes_are_killed,
    invalid_console_command_prints_an_error_and_changes_nothing,
    nodes_exit_when_the_parent_process_is_killed,
    nodes_do_not_inherit_the_config_and_advertise_addr_variables,
);

/// Starts a load of 500 requests per second, half of them non-idempotent POSTs.
fn steady(to: SocketAddr, names: &[&str]) -> [Load; 2] {
    ["GET", "POST"]
        .map(|method| Load::start(to, "web", names, Pace { per_second: 250, clients: 10, method }))
}

fn stop(loads: [Load; 2]) -> Counters {
    let [mut all, more] = loads.map(Load::stop);
    all.answered += more.answered;
    all.failed.extend(more.failed);
    all
}

fn agent(on: &Runtime, local: &Local, service: &Service) -> Agent {
    Agent::towards(on, local.upstream, "web", &service.target())
}

/// Waits until the node with the proxy address `at` has a route to the endpoint `web`.
fn wait_until_served(at: SocketAddr) {
    until("a route to the endpoint `web`", || {
        Client::connect(at).call("GET", "/", "web", "").status == 200
    });
}

fn a_rolling_restart_under_load_loses_no_request(on: Pair) {
    let mut local = Local::start(on.server, 3);
    let (one, two) = (Service::start("one"), Service::start("two"));
    let _agents = [agent(on.agent, &local, &one), agent(on.agent, &local, &two)];
    (1..=3).for_each(|node| wait_until_served(local.row(node).proxy));
    let load = steady(local.proxy, &["one", "two"]);
    for node in 1..=3 {
        for load in &load {
            load.wait_for_more(50);
        }
        local.tell(&format!("restart {node}"));
        local.wait_for(node, "exited with 0");
        local.wait_for(node, "ready");
    }
    let counters = stop(load);
    assert!(counters.failed.is_empty(), "{counters:?}");
}

fn agent_leaves_a_draining_node_without_losing_requests(on: Pair) {
    let mut local = Local::start(on.server, 3);
    let service = Service::start("only");
    let mut agent = agent(on.agent, &local, &service);
    let proxies = [1, 2, 3].map(|node| local.row(node).proxy);
    proxies.into_iter().for_each(wait_until_served);
    let node = agent.node();
    let others = (1..=3).filter(|other| *other != node);
    let loads: Vec<Load> = others
        .map(|other| {
            let pace = Pace { per_second: 100, clients: 4, method: "POST" };
            Load::start(proxies[other - 1], "web", &["only"], pace)
        })
        .collect();
    for load in &loads {
        load.wait_for_more(20);
    }
    local.tell(&format!("drain {node}"));
    local.wait_for(node, "exited with 0");
    for load in loads {
        load.wait_for_more(20);
        let counters = load.stop();
        assert!(counters.failed.is_empty(), "{counters:?}");
    }
    agent.wait_until_online();
    assert_ne!(agent.node(), node);
}

fn killing_a_node_fails_no_get_on_other_nodes_and_its_agents_reconnect(on: Pair) {
    let mut local = Local::start(on.server, 3);
    let names = ["one", "two", "three"];
    let services = names.map(Service::start);
    let mut agents = services.each_ref().map(|service| agent(on.agent, &local, service));
    let proxies = [1, 2, 3].map(|node| local.row(node).proxy);
    proxies.into_iter().for_each(wait_until_served);
    let killed = agents[0].node();
    let others = (1..=3).filter(|other| *other != killed);
    let loads: Vec<Load> = others
        .map(|other| {
            let pace = Pace { per_second: 100, clients: 4, method: "GET" };
            Load::start(proxies[other - 1], "web", &names, pace)
        })
        .collect();
    for load in &loads {
        load.wait_for_more(20);
    }
    local.tell(&format!("kill {killed}"));
    local.wait_for(killed, "killed");
    for load in &loads {
        load.wait_for_more(20);
    }
    agents[0].wait_until_online();
    assert_ne!(agents[0].node(), killed);
    local.tell(&format!("restart {killed}"));
    local.wait_for(killed, "ready");
    wait_until_served(proxies[killed - 1]);
    for load in loads {
        load.wait_for_more(20);
        let counters = load.stop();
        assert!(counters.failed.is_empty(), "{counters:?}");
    }
}

fn an_endpoint_with_one_agent_stays_online_when_a_node_that_holds_it_is_killed(on: Pair) {
    let mut local = Local::start(on.server, 3);
    let service = Service::start("only");
    let mut agent = agent(on.agent, &local, &service);
    let first = agent.node();
    agent.wait_until_online();
    let second = agent.node();
    let third = (1..=3)
        .find(|node| ![first, second].contains(node))
        .expect("the agent uses two of three nodes");
    let proxy = local.row(third).proxy;
    wait_until_served(proxy);
    let (mut admin, spare) = (Client::connect(local.row(third).admin), format!("node-{second}"));
    until(&spare, || admin.call("GET", "/status/endpoints/web", "", "").text().contains(&spare));
    let pace = Pace { per_second: 100, clients: 4, method: "POST" };
    let load = Load::start(proxy, "web", &["only"], pace);
    load.wait_for_more(20);
    local.tell(&format!("kill {first}"));
    agent.process.wait_for_next("the second tunnel to reconnect", |line| {
        assert!(!line.contains(" offline "), "{line}");
        (line.contains("Tunnel ") && line.contains(" up ")).then_some(())
    });
    load.wait_for_more(20);
    let counters = load.stop();
    // Only the requests that were in flight on the killed node may fail.
    let lost = |failed: &String| failed.contains("\"upstream_lost\"");
    assert!(counters.failed.len() <= 4 && counters.failed.iter().all(lost), "{counters:?}");
}

fn paused_node_rejoins_and_no_request_fails(on: Pair) {
    let mut local = Local::start(on.server, 3);
    let names = ["one", "two", "three"];
    let services = names.map(Service::start);
    let agents = services.each_ref().map(|service| agent(on.agent, &local, service));
    let proxies = [1, 2, 3].map(|node| local.row(node).proxy);
    proxies.into_iter().for_each(wait_until_served);
    let paused = agents[0].node();
    let other = if paused == 1 { 2 } else { 1 };
    let pace = Pace { per_second: 100, clients: 4, method: "GET" };
    let load = Load::start(proxies[other - 1], "web", &names, pace);
    load.wait_for_more(20);
    local.tell(&format!("pause {paused}"));
    local.wait_for(other, &format!("dead  node-{paused}"));
    assert_eq!(local.row(paused).state, "paused");
    local.tell(&format!("resume {paused}"));
    local.wait_for(other, &format!("found  node-{paused}"));
    wait_until_served(proxies[paused - 1]);
    load.wait_for_more(20);
    let counters = load.stop();
    assert!(counters.failed.is_empty(), "{counters:?}");
}

fn a_node_that_is_down_keeps_its_ports(on: &'static Runtime) {
    if !cfg!(target_os = "linux") {
        return pico_support::e2e::skip_without("reserved ports");
    }
    let mut local = Local::start(on, 1);
    let proxy = local.row(1).proxy;
    local.tell("kill 1");
    until("the node to exit", || local.row(1).state == "killed");
    let other = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    assert_eq!(
        other.bind(&proxy.into()).expect_err("the port is reserved").kind(),
        ErrorKind::AddrInUse
    );
    assert_eq!(
        TcpStream::connect(proxy).expect_err("the port is closed").kind(),
        ErrorKind::ConnectionRefused
    );
    local.tell("restart 1");
    local.wait_for(1, "ready");
    assert_eq!(Client::connect(proxy).call("GET", "/", "web", "").code(), "no_upstream");
}

fn cluster_keeps_serving_after_three_of_ten_nodes_are_killed(on: &'static Runtime) {
    let mut local = Local::start(on, 10);
    let names = ["one", "two", "three", "four"];
    let services = names.map(Service::start);
    let mut agents = services.each_ref().map(|service| agent(on, &local, service));
    let proxies: Vec<SocketAddr> = (1..=10).map(|node| local.row(node).proxy).collect();
    proxies.iter().copied().for_each(wait_until_served);
    let killed = [0, 1, 2].map(|at: usize| agents[at].node());
    let spared = (1..=10).find(|node| !killed.contains(node)).expect("seven nodes survive");
    let pace = Pace { per_second: 200, clients: 8, method: "GET" };
    let load = Load::start(proxies[spared - 1], "web", &names, pace);
    for (agent, node) in agents.iter_mut().zip(killed) {
        load.wait_for_more(20);
        local.tell(&format!("kill {node}"));
        local.wait_for(node, "killed");
        agent.wait_until_online();
    }
    let rest = (1..=10).filter(|node| !killed.contains(node));
    rest.for_each(|node| wait_until_served(proxies[node - 1]));
    let counters = load.stop();
    assert!(counters.failed.is_empty(), "{counters:?}");
}

fn invalid_console_command_prints_an_error_and_changes_nothing(on: &'static Runtime) {
    let mut local = Local::start(on, 2);
    let before = local.row(1);
    for (line, told) in [
        ("kill", "expected kill N, where N is a node number from 1 to 2"),
        ("kill 3", "expected kill N, where N is a node number from 1 to 2"),
        ("slay 1", "unknown command \"slay\"; type help to list the commands"),
        ("status 1", "status takes no arguments"),
        ("resume 1", "node-1 is not paused"),
    ] {
        local.tell(line);
        local.process.wait_for_next(told, |line| (line == told).then_some(()));
    }
    local.tell("pause 1");
    local.wait_for(1, "is paused");
    for (line, told) in [
        ("pause 1", "node-1 is already paused"),
        ("drain 1", "node-1 is paused: resume it first"),
        ("restart 1", "node-1 is paused: resume it first"),
    ] {
        local.tell(line);
        local.process.wait_for_next(told, |line| (line == told).then_some(()));
    }
    local.tell("resume 1");
    local.wait_for(1, "has resumed");
    assert_eq!(local.row(1).process, before.process, "the node must not have restarted");
    local.tell("quit");
    let ended = local.process.wait();
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
}

fn nodes_exit_when_the_parent_process_is_killed(on: &'static Runtime) {
    let mut local = Local::start(on, 2);
    let rows = [local.row(1), local.row(2)];
    // A paused node must exit too.
    local.tell("pause 2");
    local.wait_for(2, "is paused");
    local.process.kill();
    for row in rows {
        until(&format!("{row:?} to exit"), || {
            let Ok(mut stream) = TcpStream::connect(row.admin) else { return true };
            // This read blocks until the node closes the connection by exiting.
            stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
            let _ = stream.read(&mut [0]);
            false
        });
    }
}

fn nodes_do_not_inherit_the_config_and_advertise_addr_variables(on: &'static Runtime) {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let file = folder.join(format!("{}-cluster.yaml", on.name));
    fs::write(&file, "nodes: 2\n").expect("the file is writable");
    let mut command = on.command();
    command.env("PICO_CONFIG", &file).env("PICO_GOSSIP_ADVERTISE_ADDR", "192.0.2.1:8004");
    let mut local = Local::start_as(command, &[]);
    for node in 1..=2 {
        let admin = local.row(node).admin;
        let other = format!("found  node-{}", 3 - node);
        local.process.wait_for(&other, |line| line.contains(&other).then_some(()));
        let nodes = Client::connect(admin).call("GET", "/status/nodes", "-", "").text();
        assert_eq!(nodes.matches("\"127.0.0.1:").count(), 2, "{nodes}");
        assert!(!nodes.contains("192.0.2.1"), "{nodes}");
    }
}
