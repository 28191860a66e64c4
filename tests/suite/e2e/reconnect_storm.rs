//! Tests a reconnection storm: a node is killed and restarted, and a thousand tunnels reconnect.
#![cfg(unix)]

use crate::cluster::wait_until_served;
use pico_support::e2e::{
    Agent, Client, Load, Pace, Pair, Process, Server, Service, behind_time, dead_address,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;

pico_support::once!(
    #[ignore = "slow"]
    reconnect_storm_of_a_thousand_tunnels_fails_no_request,
);

fn reconnect_storm_of_a_thousand_tunnels_fails_no_request(on: Pair) {
    let (here, there, many) =
        (Service::start("here"), Service::start("there"), Service::start("many"));
    let other = Server::start(on.server, &[]);
    let join = other.gossip.to_string();
    let ports = [(); 4].map(|()| dead_address());
    let [proxy, upstream, ..] = ports;
    let start = |id| {
        let names = ["proxy", "upstream", "admin", "gossip"].iter().zip(ports);
        let ports: Vec<_> = names.map(|(port, at)| format!("--{port}.bind-addr={at}")).collect();
        let ports = ports.iter().map(String::as_str);
        let args: Vec<_> = ["server", "--cluster.node-id", id, "--cluster.join", &join]
            .into_iter()
            .chain(ports)
            .collect();
        on.server.run(&args)
    };
    let server = start("node-1");
    let _there = Agent::start(on.agent, &other, "there", &there.target());
    let mut steady = Agent::towards(on.agent, upstream, "here", &here.target());
    let mut crowd = crowd(on, upstream, &many.target());
    all_online(&mut crowd, "node-1");
    let pace = Pace { per_second: 100, clients: 4, method: "POST" };
    let elsewhere = Load::start(other.proxy, "there", &["there"], pace);
    elsewhere.wait_for_more(10);

    drop(server);
    let _again = start("node-2");
    // An agent that was asked to move may have reported being online at the old node several times.
    while steady.node() != 2 {
        steady.wait_until_online();
    }
    wait_until_served(proxy, "here");
    let load = Load::start(proxy, "here", &["here"], pace);
    all_online(&mut crowd, "node-2");
    load.wait_for_more(10);
    for (load, name) in [(load, "here"), (elsewhere, "there")] {
        let counters = load.stop();
        assert!(counters.failed.is_empty(), "{name}: {:?}", counters.failed);
    }
    let last = format!("many-{}", MANY - 1);
    assert_eq!(Client::connect(proxy).call("GET", "/", &last, "").text(), "many");
    wait_until_served(other.proxy, &last);
}

/// Starts an agent with `MANY` endpoints.
fn crowd(on: Pair, to: SocketAddr, service: &str) -> Process {
    let file = format!("{TMP}/rush-{}-{}.yaml", on.server.name, on.agent.name);
    let url = format!("connect.url: http://{to}\nlisteners:\n");
    let row = |at| format!("  - {{endpoint: many-{at}, addr: \"{service}\"}}\n");
    std::fs::write(&file, url + &(0..MANY).map(row).collect::<String>())
        .expect("a file can be written");
    on.agent.run(&["agent", "start", "--config", &file])
}

fn all_online(crowd: &mut Process, node: &str) {
    let mut online = BTreeSet::new();
    while online.len() < MANY {
        online.insert(crowd.wait_for_next("the agent to come online", |line| {
            let words: Vec<_> = behind_time(line)?.split_whitespace().collect();
            let ["Status", endpoint, "online", "node", at, ..] = words[..] else { return None };
            (at == node).then(|| endpoint.to_owned())
        }));
    }
}

const MANY: usize = 1000;
const TMP: &str = env!("CARGO_TARGET_TMPDIR");
