//! Tunnels that give way at the connection limit, because another node serves their endpoint.

use super::shed::shed;
use crate::node::kit::{Agent, At, Cluster, Rig};
use pico_core::host::Port;
use pico_core::{Limits, rpc};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const ENDPOINTS: usize = 12;
const LIMIT: usize = 16;
const GOSSIP_TIME: Duration = Duration::from_secs(2);

/// Returns two nodes with a tunnel of every endpoint on their last worker. The agents of the first
/// node come first.
fn pair(workers: u16) -> Cluster {
    let limits = Arc::new(Limits { connections: LIMIT, ..Limits::default() });
    let mut c = Cluster::with(&[workers; 2], |config| config.limits = Arc::clone(&limits));
    for node in 0..2 {
        for endpoint in 0..ENDPOINTS {
            c.online(node, usize::from(workers - 1), &format!("e{endpoint}"));
        }
    }
    c.pass(GOSSIP_TIME);
    c
}

/// Opens `count` connections that are too new to be evicted, without informing the other node.
fn crowd(rig: &mut Rig, count: usize) -> Vec<At> {
    let worker = rig.workers.len() - 1;
    (0..count).map(|_| rig.accept(worker, Port::Upstream)).collect()
}

/// Returns the endpoints whose first tunnel to `node` has been closed.
fn closed(c: &Cluster, node: usize) -> Vec<usize> {
    let is_closed = |endpoint: &usize| {
        c.nodes[node].closed.contains(&c.agents[node * ENDPOINTS + endpoint].1.at)
    };
    (0..ENDPOINTS).filter(is_closed).collect()
}

const fn agents_of(node: usize) -> Range<usize> {
    node * ENDPOINTS..(node + 1) * ENDPOINTS
}

fn asked_to_move(c: &Cluster, node: usize) -> Vec<usize> {
    agents_of(node).filter(|agent| c.agents[*agent].1.peer_drains).collect()
}

/// Returns the response to a registration, whose connection is then lost.
fn register(rig: &mut Rig, endpoint: &str, header: &str) -> String {
    let at = rig.accept(0, Port::Upstream);
    let request = format!(
        "GET /pico/v1/listener/{endpoint} HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\
         Connection: upgrade\r\nSec-WebSocket-Version: 13\r\n{header}\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n"
    );
    rig.receive(at, request.as_bytes());
    let response = String::from_utf8_lossy(&rig.bytes(at)).to_lowercase();
    rig.lose(at);
    response
}

#[test]
fn two_nodes_that_fill_at_once_leave_each_endpoint_one_tunnel() {
    for workers in [1, 2] {
        let mut c = pair(workers);
        let early = crowd(&mut c.nodes[0], LIMIT - ENDPOINTS);
        assert!(closed(&c, 0).is_empty(), "nothing is closed below the limit");
        for at in early {
            c.nodes[0].lose(at);
        }
        for rig in &mut c.nodes {
            for at in crowd(rig, LIMIT) {
                rig.lose(at);
            }
        }
        let mut all = [closed(&c, 0), closed(&c, 1)].concat();
        all.sort_unstable();
        assert_eq!(all, (0..ENDPOINTS).collect::<Vec<_>>());
        let endpoint = closed(&c, 0)[0];
        c.ask(0, 0, &format!("GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: e{endpoint}\r\n\r\n"));
        c.called(ENDPOINTS + endpoint);
    }
}

#[test]
fn spare_tunnel_gives_way_before_an_idle_client() {
    let mut c = pair(1);
    let idle = c.nodes[0].accept(0, Port::Proxy);
    c.pass(GOSSIP_TIME);
    crowd(&mut c.nodes[0], LIMIT - ENDPOINTS);
    assert_eq!(closed(&c, 0).len(), 1);
    assert!(!c.nodes[0].closed.contains(&idle));
}

#[test]
fn closed_spare_is_refused_until_there_is_room_but_a_needed_tunnel_is_not() {
    const PUBLIC: &str = "X-Pico-Audience: public";
    const STANDBY: &str = "X-Pico-Replica: 0000000000000001.0000000000000001.1";
    const RUN: &str = "X-Pico-Run: 0000000000000001.0000000000000001.00000001.00000001";
    let mut c = pair(1);
    let others = crowd(&mut c.nodes[0], LIMIT - ENDPOINTS + 1);
    let spare = format!("e{}", closed(&c, 0)[0]);
    let rig = &mut c.nodes[0];
    rig.lose(others[0]);
    let refusal = register(rig, &spare, PUBLIC);
    assert!(refusal.starts_with("http/1.1 429 ") && !refusal.contains("retry-after"), "{refusal}");
    assert!(register(rig, "new", PUBLIC).starts_with("http/1.1 101 "));
    for header in ["X-Pico-Protection: password", STANDBY, RUN] {
        let response = register(rig, &spare, header);
        assert!(response.starts_with("http/1.1 101 "), "{response}");
    }
    assert!(register(rig, &spare, RUN).starts_with("http/1.1 429 "), "the run is no longer new");
    rig.lose(others[1]);
    assert_eq!(Agent::online(rig, 0, &spare).closed, None);
}

#[test]
fn tunnel_stays_if_the_other_node_may_not_keep_serving() {
    let changes: [fn(&mut Cluster); 3] = [
        |c| c.nodes[1].drain(),
        |c| {
            for agent in agents_of(1) {
                c.agents[agent].1.tell(&mut c.nodes[1], rpc::Input::Paused(true));
            }
        },
        |c| _ = shed(&mut c.nodes[1], &mut [], 100),
    ];
    for change in changes {
        let mut c = pair(1);
        change(&mut c);
        c.pass(GOSSIP_TIME);
        crowd(&mut c.nodes[0], LIMIT);
        c.settle();
        assert_eq!([closed(&c, 0), asked_to_move(&c, 0)], [[0; 0]; 2]);
    }
}

#[test]
fn tunnels_with_calls_are_asked_to_move_a_few_at_a_time_and_finish_their_calls() {
    let mut c = pair(2);
    let calls = agents_of(0).map(|agent| {
        let request = format!("GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: e{agent}\r\n\r\n");
        let client = c.ask(0, 0, &request);
        (client, c.called(agent).0)
    });
    let calls: Vec<_> = calls.collect();
    crowd(&mut c.nodes[0], LIMIT);
    c.settle();
    assert!(closed(&c, 0).is_empty());
    assert_eq!(asked_to_move(&c, 0).len(), 1);
    for (agent, (client, stream)) in calls.into_iter().enumerate() {
        c.respond(agent, stream, &[], true);
        assert!(c.text(client).starts_with("HTTP/1.1 200 "));
    }
}

#[test]
fn status_names_a_node_that_is_near_its_limit() {
    let mut c = pair(1);
    crowd(&mut c.nodes[1], 2);
    let (_, body) = c.request(1, "GET /status/problems");
    let problems = body["problems"].as_array().expect("the response has a list");
    let full = problems.iter().find(|problem| problem["kind"] == "connections_full");
    let affected = full.and_then(|problem| problem["affected"].as_array()).expect("it is listed");
    assert!(affected.iter().any(|node| node["name"] == "n1"), "{body}");
}
