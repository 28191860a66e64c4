//! Queries that cover the whole cluster (`spec/admin.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::server::kit::{Agent, At, Rig, gossip_settings};
use pico_core::gossip;
use pico_core::host::{Fault, Host as _, Input, Port};
use pico_core::id::{ConnId, InstanceId};
use pico_core::server::Settings;
use pico_core::{Limits, Machine as _, Seed};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The node `n0`, and peers `n1`, `n2` and so on that only gossip. The test answers their requests.
pub(crate) struct Net {
    pub(crate) rig: Rig,
    /// The peers by number, which is also their port.
    peers: BTreeMap<u16, gossip::Machine>,
}

pub(crate) fn settings(node: u16) -> Settings {
    let write = Some(pico_shell::admin::write as pico_core::server::status::Write);
    let instance = InstanceId(u64::from(node) + 1);
    Settings { write, node_id: format!("n{node}"), boot: instance, ..Settings::default() }
}

pub(crate) fn send(rig: &mut Rig, path: &str) -> At {
    let at = rig.accept(0, Port::Admin);
    rig.receive(at, format!("GET {path} HTTP/1.1\r\nHost: n\r\n\r\n").as_bytes());
    at
}

pub(crate) fn response(rig: &mut Rig, at: At) -> (u16, Value) {
    let text = rig.text(at);
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

pub(crate) fn get(rig: &mut Rig, path: &str) -> (u16, Value) {
    let at = send(rig, path);
    response(rig, at)
}

pub(crate) fn http(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

fn address(peer: u16) -> SocketAddr {
    ([10, 0, 0, 2], peer).into()
}

impl Net {
    pub(crate) fn new(peers: u16) -> Self {
        Self::around(Rig::among(2, settings(0)).with_details(), peers)
    }

    pub(crate) fn around(rig: Rig, peers: u16) -> Self {
        let start = |peer: u16| {
            let settings = gossip_settings(&format!("n{peer}"), settings(peer).boot, address(peer));
            let mut machine = gossip::Machine::new(rig.now, settings, &Seed::from_u64(peer.into()));
            machine.handle(rig.now, gossip::Input::Seeds(vec!["10.0.0.1:8004".parse().unwrap()]));
            (peer, machine)
        };
        let mut net = Self { peers: (1..=peers).map(start).collect(), rig };
        net.gossip(Duration::from_secs(3));
        net
    }

    fn gossip(&mut self, span: Duration) {
        let until = self.rig.now + span;
        while self.rig.now < until {
            let now = self.rig.now + Duration::from_millis(20);
            self.rig.tick(now);
            let own = "10.0.0.1:8004".parse().unwrap();
            let mut sent: Vec<_> = self.rig.datagrams.drain(..).map(|one| (own, one)).collect();
            for (peer, machine) in &mut self.peers {
                machine.tick(now);
                while let Some(action) = machine.poll() {
                    if let gossip::Action::Datagram { to, bytes } = action {
                        sent.push((address(*peer), (to, bytes)));
                    }
                }
            }
            for (from, (to, bytes)) in sent {
                let bytes = bytes[..].into();
                if to == own {
                    self.rig.datagram(from, bytes);
                } else if let Some(peer) = self.peers.get_mut(&to.port()) {
                    peer.handle(now, gossip::Input::Datagram { from, bytes });
                }
            }
            self.dials().into_values().for_each(|conn| self.refuse(conn));
        }
    }

    /// Takes the node's new connections, by peer.
    pub(crate) fn dials(&mut self) -> BTreeMap<u16, ConnId> {
        self.rig.dials.drain(..).map(|((_, conn), to)| (to.port(), conn)).collect()
    }

    fn refuse(&mut self, conn: ConnId) {
        self.rig.node.handle(self.rig.now, Input::Unreachable { conn, fault: Fault::Refused });
        self.rig.tick(self.rig.now);
    }

    /// Accepts a connection, and responds with what `respond` returns for the request.
    pub(crate) fn serve(&mut self, conn: ConnId, respond: impl FnOnce(&[u8]) -> Vec<u8>) {
        let (node, now) = (&mut self.rig.node, self.rig.now);
        node.handle(now, Input::Connected { conn, peer: address(1) });
        let request = node.outbox(conn).unwrap().pieces().collect::<Vec<_>>().concat();
        node.handle(now, Input::Sent { conn, count: request.len() });
        node.handle(now, Input::Received { conn, bytes: respond(&request)[..].into() });
        self.rig.tick(now);
    }
}

#[test]
fn cluster_status_merges_results_from_all_workers_and_nodes() {
    let mut net = Net::new(1);
    let mut other = Rig::among(3, settings(1)).with_details();
    let _agents = [0, 2, 2].map(|worker| Agent::online(&mut other, worker, "far"));
    let _agent = Agent::online(&mut net.rig, 1, "near");
    let operator = send(&mut net.rig, "/status/cluster");
    let conn = net.dials()[&1];
    net.serve(conn, |request| {
        let at = other.accept(1, Port::Gossip);
        other.receive(at, request);
        assert_eq!(other.dials, []);
        other.bytes(at)
    });
    let (status, body) = response(&mut net.rig, operator);
    assert_eq!((status, &body["complete"], &body["missing"]), (200, &json!(true), &json!([])));
    let health = |node: usize, field: &str| body["nodes"][node]["health"][field].clone();
    assert_eq!([health(0, "tunnels"), health(1, "tunnels"), health(1, "workers")], [1, 3, 3]);
}

#[test]
fn cluster_status_lists_each_missing_node_with_a_reason() {
    let mut net = Net::new(7);
    net.peers.remove(&7);
    net.gossip(Duration::from_secs(20));
    let operator = send(&mut net.rig, "/status/cluster");
    let dials = net.dials();
    assert!(!dials.contains_key(&7), "a dead node is not queried");
    net.refuse(dials[&1]);
    net.serve(dials[&2], |_| http(404, "{}"));
    net.serve(dials[&3], |_| http(503, "{}"));
    net.serve(dials[&4], |_| http(200, r#"{"complete":true,"part":[1]}"#));
    net.serve(dials[&5], |_| http(200, r#"{"complete":false,"part":{"n5":{"tunnels":9,"x":1}}}"#));
    assert_eq!(net.rig.text(operator), "");
    net.gossip(Limits::default().status_remote_timeout);
    let (status, body) = response(&mut net.rig, operator);
    let reasons =
        ["unreachable", "unsupported", "overloaded", "failed", "partial", "timeout", "dead"];
    let missing =
        (1..).zip(reasons).map(|(n, why)| json!({"node": format!("n{n}"), "reason": why}));
    assert_eq!(body["missing"], missing.collect::<Value>());
    assert_eq!((status, &body["complete"]), (200, &json!(false)));
    assert_eq!(body["nodes"][5]["health"]["tunnels"], 9);
}

#[test]
fn unresponsive_worker_makes_cluster_status_partial() {
    let mut rig = Rig::with(2, settings(0)).with_details();
    let _agents = [0, 1].map(|worker| Agent::online(&mut rig, worker, "a"));
    rig.deaf.insert(1);
    let operator = send(&mut rig, "/status/cluster");
    rig.pass(Limits::default().status_timeout);
    let (_, body) = response(&mut rig, operator);
    assert_eq!(body["missing"], json!([{"node": "n0", "reason": "partial"}]));
    assert_eq!(body["nodes"][0]["health"]["tunnels"], 1);
}

#[test]
fn unresponsive_control_plane_gives_504() {
    let mut rig = Rig::with(1, settings(0)).with_details();
    rig.deaf.insert(1);
    let operator = send(&mut rig, "/status/cluster");
    rig.pass(Duration::from_secs(15));
    assert_eq!(response(&mut rig, operator).0, 504);
}

#[test]
fn large_cluster_is_queried_16_nodes_at_a_time() {
    let mut net = Net::new(18);
    let operator = send(&mut net.rig, "/status/cluster");
    for expected in [16, 2, 0] {
        let dials = net.dials();
        assert_eq!(dials.len(), expected);
        for conn in dials.into_values() {
            net.serve(conn, |_| http(200, r#"{"complete":true,"part":{}}"#));
        }
    }
    assert_eq!(response(&mut net.rig, operator).1["complete"], true);
}

#[test]
fn concurrent_cluster_queries_and_their_peer_requests_are_limited() {
    let mut net = Net::new(2);
    let operators: Vec<At> = (0..32).map(|_| send(&mut net.rig, "/status/cluster")).collect();
    assert_eq!(net.rig.dials.len(), 48);
    assert_eq!(get(&mut net.rig, "/status/cluster").1["code"], "overloaded");
    net.rig.dials.clear();
    net.gossip(Limits::default().status_remote_timeout);
    for operator in operators {
        assert_eq!(response(&mut net.rig, operator).1["missing"].as_array().unwrap().len(), 2);
    }
    send(&mut net.rig, "/status/cluster");
    assert_eq!(net.dials().len(), 2, "the slots are free again");
}

#[test]
fn the_node_parameter_selects_one_node() {
    let mut net = Net::new(2);
    assert_eq!(get(&mut net.rig, "/status/cluster?node=n0").1["complete"], true);
    assert_eq!(get(&mut net.rig, "/status/cluster?node=n9").1["code"], "unknown_node");
    send(&mut net.rig, "/status/cluster?node=n2");
    assert_eq!(net.dials().into_keys().collect::<Vec<_>>(), [2]);
}

#[test]
fn invalid_parameters_and_missing_tokens_are_refused() {
    let mut rig = Rig::with(1, settings(0)).with_details();
    for query in ["limit=0", "limit=x", "limit=1&limit=1", "a\"=1", "node=%", "node=", "limit"] {
        let (status, body) = get(&mut rig, &format!("/status/cluster?{query}"));
        assert_eq!((status, &body["code"]), (400, &json!("invalid_query")), "{query}");
    }
    assert_eq!(get(&mut rig, "/status/part/cluster").0, 404);
    let mut rig = Rig::with(1, Settings { tokens: vec![Port::Admin], ..settings(0) });
    assert_eq!(get(&mut rig, "/status/cluster").0, 401);
}
