//! Shortcuts, which are additional tunnels from an agent to the node where clients connect
//! (`spec/shortcuts.md`). In these tests, clients connect to node 0 (the entry node), and node 1
//! (the owning node) holds the agent's regular tunnel.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::stream_events::{GET, POST, called, status};
use crate::node::kit::{Agent, At, Cluster, Rig, data, instance_id, route_key};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::log_event::LogEvent;
use pico_core::node::{Message, NodeConfig};
use pico_core::quotas::{Quota, Quotas};
use pico_core::routing::{Failure, PeerHealth};
use pico_core::{Reason, rpc};
use pico_support::table;
use std::time::Duration;

const DIRECT: &str = "0000000000000001 0000000000000002";

fn offer_early(config: &mut NodeConfig) {
    config.shortcut_requests = 3;
    config.agents_on_proxy_port = true;
}

/// Creates three nodes, with an agent connected to node 1. Returns the cluster and the agent's
/// index.
fn cluster() -> (Cluster, usize) {
    let mut c = Cluster::with(&[2, 2, 1], offer_early);
    let tunnel = c.agent(1, 1, "a");
    (c, tunnel)
}

/// Like `cluster`, but `change` modifies the configuration of `node`.
fn cluster_with(node: usize, change: impl Fn(&mut NodeConfig)) -> (Cluster, usize) {
    let rig = |at| {
        Rig::numbered(at, 2, |config| {
            offer_early(config);
            if at == node {
                change(config);
            }
        })
    };
    let mut c = Cluster::of((0..3).map(rig).collect());
    let tunnel = c.agent(1, 1, "a");
    (c, tunnel)
}

/// Opens a shortcut to a worker of node 0, and returns its index among the agents.
fn shortcut(c: &mut Cluster, worker: usize) -> usize {
    let agent = Agent::shortcut(&mut c.nodes[0], worker, DIRECT);
    c.agents.push((0, agent));
    c.settle();
    c.agents.len() - 1
}

/// Resets the connection of a shortcut.
fn cut(c: &mut Cluster, shortcut: usize) {
    c.nodes[0].lose(c.agents[shortcut].1.at);
    c.settle();
}

/// Sends a shortcut handshake to a node.
fn handshake(c: &mut Cluster, node: usize, port: Port, field: &str) -> At {
    let at = c.nodes[node].accept(0, port);
    let text = format!(
        "GET /pico/v1/listener/a HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
         Sec-WebSocket-Protocol: pico.rpc.v1\r\nX-Pico-Audience: public\r\n\
         X-Pico-Shortcut: {field}\r\n\r\n"
    );
    c.receive((node, at), text.as_bytes());
    at
}

fn answers(c: &mut Cluster, agent: usize, client: (usize, At)) {
    let (stream, head) = c.called(agent);
    assert_eq!(head.fields.get("x-pico-endpoint"), None);
    c.respond(agent, stream, &[], true);
    assert_eq!(status(c, client), 200);
}

fn serves(c: &mut Cluster, agent: usize) {
    let client = c.ask(0, 0, POST);
    answers(c, agent, client);
}

/// Delivers the messages withheld from node 0's control plane. Returns the last failure of each
/// call that asked to wait for a route update.
fn end_waits(c: &mut Cluster) -> Vec<Failure> {
    let mut failures = Vec::new();
    c.nodes[0].deaf.clear();
    for message in std::mem::take(&mut c.nodes[0].unheard) {
        if let Message::ControlPlane(ToControlPlane::FindUpstream(call)) = &message {
            failures.extend(call.tried.map(|tried| tried.failure));
        }
        c.nodes[0].write_to(Address::Node, message);
    }
    c.settle();
    failures
}

#[test]
fn shortcut_handshake_outcomes_match_the_specification() {
    let rows = table::rows(&table::page("shortcuts.md"), "node reached");
    assert_eq!(rows.len(), 3);
    for (row, port) in rows.iter().flat_map(|row| [(row, Port::Upstream), (row, Port::Proxy)]) {
        let (mut c, _) = cluster();
        let nodes = ["the entry node", "the owning node", "another node"];
        let node = nodes.iter().position(|name| *name == row[0]).unwrap();
        let at = handshake(&mut c, node, port, DIRECT);
        let text = c.text((node, at));
        assert!(text.starts_with("HTTP/1.1 101"), "{text}");
        let outcome = if text.contains(DIRECT) { "shortcut" } else { "no shortcut" };
        assert_eq!(outcome, row[1], "{row:?}");
    }
}

#[test]
fn splice_attempt_of_version_0_1_6_is_declined_and_calls_stay_on_the_link() {
    let splice = format!("{DIRECT} splice");
    let (mut c, tunnel) = cluster();
    // An agent closes a connection whose response lacks the header.
    for node in 0..3 {
        let at = handshake(&mut c, node, Port::Upstream, &splice);
        let text = c.text((node, at));
        assert!(text.starts_with("HTTP/1.1 101") && !text.contains("shortcut"), "{text}");
        c.nodes[node].lose(at);
    }
    // An owning node relays the attempt to the entry node's gossip port.
    let at = handshake(&mut c, 0, Port::Gossip, &splice);
    assert_eq!((status(&mut c, (0, at)), c.dials), (404, 0));
    serves(&mut c, tunnel);
    assert_eq!(c.relayed(1), 1);
}

#[test]
fn malformed_shortcut_header_is_ignored() {
    let same = "0000000000000001 0000000000000001";
    for field in ["", "1 2", &DIRECT[..16], same, &format!("{DIRECT} too")] {
        let (mut c, _) = cluster();
        let at = handshake(&mut c, 0, Port::Upstream, field);
        let text = c.text((0, at));
        assert!(text.starts_with("HTTP/1.1 101") && !text.contains("shortcut"), "{text}");
    }
}

#[test]
fn shortcut_is_offered_once_per_period_above_the_request_threshold() {
    let (mut c, tunnel) = cluster();
    for (calls, offers) in [(2, 0), (2, 0), (3, 1), (9, 2)] {
        (0..calls).for_each(|_| serves(&mut c, tunnel));
        assert_eq!(c.agents[tunnel].1.offers, vec![instance_id(0); offers]);
        c.pass(Duration::from_secs(10));
    }
}

#[test]
fn node_with_shortcuts_disabled_or_tunnel_quotas_neither_offers_nor_accepts_shortcuts() {
    let quotas = [Quota::EndpointTunnels, Quota::TokenTunnels, Quota::AgentConnections];
    for quota in quotas.map(Some).into_iter().chain([None]) {
        for node in [0, 1] {
            let (mut c, tunnel) = cluster_with(node, |config| match quota {
                Some(quota) => config.quotas = Quotas { most: [(quota, 9)].into(), workers: 2 },
                None => config.shortcut_requests = 0,
            });
            (0..9).for_each(|_| serves(&mut c, tunnel));
            assert_eq!(c.agents[tunnel].1.offers, []);
            let at = handshake(&mut c, node, Port::Upstream, DIRECT);
            assert!(!c.text((node, at)).contains(DIRECT));
        }
    }
}

#[test]
fn calls_use_a_shortcut_until_it_drains_and_none_fail() {
    for worker in [0, 1] {
        let (mut c, tunnel) = cluster();
        let shortcut = shortcut(&mut c, worker);
        serves(&mut c, shortcut);
        assert_eq!(c.relayed(1), 0);
        assert_eq!(
            c.nodes[0].node.routes().upstreams(&route_key("a")).len(),
            1,
            "a shortcut is not an upstream"
        );
        // The link to the owning node must be preferred to another node that is suspected of having
        // failed.
        c.agent(2, 0, "a");
        c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
        let before = c.ask(0, 0, POST);
        // The control plane misses the shortcut's drain, so the workers keep selecting the
        // shortcut.
        c.nodes[0].deaf.insert(2);
        c.agents[shortcut].1.tell(&mut c.nodes[0], rpc::Input::Drain);
        c.settle();
        serves(&mut c, tunnel);
        answers(&mut c, shortcut, before);
        c.rest();
    }
}

#[test]
fn the_entry_node_reports_when_a_shortcut_opens_and_why_it_closes() {
    let events = |c: &mut Cluster| -> Vec<LogEvent> {
        c.nodes
            .iter_mut()
            .flat_map(|rig| {
                rig.take_events(|event| {
                    matches!(
                        event,
                        LogEvent::ShortcutOpened { .. } | LogEvent::ShortcutClosed { .. }
                    )
                })
            })
            .collect()
    };
    for why in [Reason::Draining, Reason::ConnectionLost] {
        let (mut c, _) = cluster();
        let agent = shortcut(&mut c, 1);
        let [LogEvent::ShortcutOpened { shortcut: opened, .. }] = &events(&mut c)[..] else {
            panic!("expected one event");
        };
        assert_eq!((opened.endpoint.as_str(), &*opened.node), ("a", "n1"));
        if why == Reason::Draining {
            c.agents[agent].1.tell(&mut c.nodes[0], rpc::Input::Drain);
            c.settle();
        } else {
            cut(&mut c, agent);
        }
        let [LogEvent::ShortcutClosed { shortcut, reason, .. }] = &events(&mut c)[..] else {
            panic!("expected one event");
        };
        assert_eq!((shortcut, *reason), (opened, why));
    }
}

#[test]
fn shortcut_does_not_change_the_load_balance_between_agents() {
    let (mut c, _) = cluster();
    let other = c.agent(2, 0, "a");
    let shortcut = shortcut(&mut c, 1);
    c.asks(40, GET);
    assert_eq!([other, shortcut].map(|agent| c.agents[agent].1.called.len()), [20, 20]);
}

#[test]
fn shortcuts_are_unused_until_every_tunnel_of_the_owning_node_has_one() {
    let (mut c, tunnel) = cluster();
    c.route_with(0, "a", 1, 2);
    let first = shortcut(&mut c, 1);
    serves(&mut c, tunnel);
    let second = shortcut(&mut c, 1);
    c.asks(8, GET);
    assert_eq!([first, second].map(|agent| c.agents[agent].1.called.len()), [4, 4]);
}

#[test]
fn shortcut_is_bypassed_for_ntlm_and_when_the_owning_node_is_leaving() {
    let (mut c, tunnel) = cluster();
    shortcut(&mut c, 1);
    let client = c.ask(0, 0, &GET.replace("Host:", "Authorization: NTLM abcd\r\nHost:"));
    answers(&mut c, tunnel, client);
    c.know(0, |peers| peers.get_mut(&instance_id(1)).unwrap().health = PeerHealth::Leaving);
    serves(&mut c, tunnel);
}

#[test]
fn small_calls_bypass_a_shortcut_that_carries_a_large_body() {
    let (mut c, tunnel) = cluster();
    let shortcut = shortcut(&mut c, 0);
    c.ask(0, 0, GET);
    let (stream, _) = c.called(shortcut);
    c.respond(shortcut, stream, &[], false);
    (0..70).for_each(|_| c.say(shortcut, stream, data(&[b'x'; 16_000], false)));
    serves(&mut c, tunnel);
}

#[test]
fn possibly_dead_shortcut_gets_no_calls_until_it_answers_a_ping() {
    let (mut c, tunnel) = cluster();
    let silent = Agent::shortcut(&mut c.nodes[0], 1, DIRECT);
    let new = Agent::online(&mut c.nodes[0], 0, "a");
    c.nodes[0].lose(new.at);
    serves(&mut c, tunnel);
    c.agents.push((0, silent));
    c.settle();
    serves(&mut c, tunnel + 1);
}

#[test]
fn calls_fall_back_to_the_link_while_a_shortcut_is_unresponsive() {
    let (mut c, tunnel) = cluster();
    // Late gossip about the tunnel would make the entry node doubt the shortcut at once.
    c.await_routes();
    let shortcut = shortcut(&mut c, 0);
    c.frozen_agents.insert(shortcut);
    for millis in [0, 499] {
        c.pass(Duration::from_millis(millis));
        c.ask(0, 0, POST);
        assert!(c.idle(tunnel));
    }
    c.pass(Duration::from_millis(1));
    (0..2).for_each(|_| serves(&mut c, tunnel));
    c.frozen_agents.clear();
    (0..2).for_each(|_| drop(c.called(shortcut)));
    serves(&mut c, shortcut);
}

#[test]
fn calls_avoid_the_owning_node_of_a_silent_shortcut_if_another_upstream_is_healthy() {
    let (mut c, tunnel) = cluster();
    let shortcut = shortcut(&mut c, 0);
    c.frozen_agents.insert(shortcut);
    c.ask(0, 0, POST);
    let other = c.agent(2, 0, "a");
    c.pass(Duration::from_millis(500));
    c.asks(20, POST);
    assert_eq!([tunnel, other].map(|agent| c.agents[agent].1.called.len()), [0, 20]);
    c.frozen_agents.clear();
    c.settle();
    c.asks(5, POST);
    assert_eq!(c.agents[shortcut].1.called.len(), 1 + 5);
}

#[test]
fn calls_use_the_other_shortcuts_of_an_owning_node_while_one_is_silent() {
    let (mut c, tunnel) = cluster();
    c.route_with(0, "a", 1, 2);
    let silent = shortcut(&mut c, 0);
    let direct = shortcut(&mut c, 1);
    c.frozen_agents.insert(silent);
    // A route change makes the entry node ping both shortcuts.
    c.route_with(0, "a", 1, 2);
    c.settle();
    c.asks(10, POST);
    assert_eq!([tunnel, direct].map(|agent| c.agents[agent].1.called.len()), [0, 10]);
}

#[test]
fn shortcut_loss_retries_a_get_over_the_link_but_fails_a_post() {
    for silently in [false, true] {
        let (mut c, tunnel) = cluster();
        let shortcut = shortcut(&mut c, 0);
        let (get, post) = (c.ask(0, 0, GET), c.ask(0, 0, POST));
        c.agent(2, 0, "a");
        c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
        if silently {
            c.frozen_agents.insert(shortcut);
        } else {
            cut(&mut c, shortcut);
        }
        c.pass(Duration::from_secs(21));
        answers(&mut c, tunnel, get);
        assert_eq!(status(&mut c, post), 502);
        assert!(c.idle(tunnel));
    }
}

#[test]
fn retry_after_shortcut_loss_prefers_another_node_to_the_owning_node() {
    for comes_later in [false, true] {
        let (mut c, tunnel) = cluster();
        let shortcut = shortcut(&mut c, 0);
        c.asks(20, GET);
        let other = if comes_later { c.online(2, 0, "a") } else { c.agent(2, 0, "a") };
        c.nodes[0].deaf.insert(2);
        cut(&mut c, shortcut);
        c.nodes[0].deaf.clear();
        c.route(0, "a", 2);
        assert_eq!(end_waits(&mut c).is_empty(), !comes_later);
        (0..20).for_each(|_| assert_eq!(called(&mut c, [tunnel, other]).0, other));
    }
}

#[test]
fn retry_after_shortcut_loss_waits_for_a_route_update_before_using_the_owning_node() {
    for (weight, beside_a_suspect) in [(1, false), (1, true), (2, false), (2, true)] {
        let (mut c, tunnel) = cluster();
        let shortcut = shortcut(&mut c, 0);
        let client = c.ask(0, 0, GET);
        c.route_with(0, "a", 1, weight);
        if beside_a_suspect {
            c.agent(2, 0, "a");
            c.know(0, |peers| {
                peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect;
            });
        }
        c.nodes[0].deaf.insert(2);
        cut(&mut c, shortcut);
        assert!(c.idle(tunnel), "{weight}, {beside_a_suspect}");
        // If another upstream exists, the control plane holds a call only if it is marked as stale.
        assert_eq!(end_waits(&mut c) == [Failure::Stale], beside_a_suspect);
        c.await_routes();
        answers(&mut c, tunnel, client);
    }
}

#[test]
fn calls_fail_over_to_a_leaving_node_when_a_shortcut_and_its_owning_node_are_lost() {
    let (mut c, _) = cluster();
    let shortcut = shortcut(&mut c, 0);
    c.asks(20, GET);
    let other = c.agent(2, 0, "a");
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Leaving);
    c.nodes[0].deaf.insert(2);
    c.nodes[0].lose(c.agents[shortcut].1.at);
    c.kill(1);
    c.know(0, |peers| peers.get_mut(&instance_id(1)).unwrap().health = PeerHealth::Suspect);
    end_waits(&mut c);
    c.await_routes();
    assert_eq!(c.agents[other].1.called.len(), 20);
}

#[test]
fn request_that_an_agent_refuses_on_a_shortcut_keeps_its_retries() {
    let (mut c, tunnel) = cluster();
    let tunnels = [tunnel, c.online(1, 0, "a")];
    c.route_with(0, "a", 1, 2);
    let shortcuts = [1, 1].map(|worker| shortcut(&mut c, worker));
    let client = c.ask(0, 0, POST);
    for agents in [shortcuts, tunnels] {
        let ((agent, stream), reason) = (called(&mut c, agents), Reason::Paused);
        c.say(agent, stream, rpc::StreamEvent::Reset(rpc::Reset { reason, started: false }));
    }
    c.await_routes();
    let (agent, stream) = called(&mut c, tunnels);
    c.respond(agent, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn service_failure_on_a_shortcut_is_not_retried_over_the_link() {
    for (reason, started) in [(Reason::BadResponse, true), (Reason::ServiceUnreachable, false)] {
        let (mut c, tunnel) = cluster();
        let shortcut = shortcut(&mut c, 1);
        let client = c.ask(0, 0, GET);
        let (stream, _) = c.called(shortcut);
        c.say(shortcut, stream, rpc::StreamEvent::Reset(rpc::Reset { reason, started }));
        c.await_routes();
        assert!(c.idle(tunnel), "{reason:?}");
        assert_eq!(status(&mut c, client), 502);
    }
}

#[test]
fn operator_disconnect_closes_a_draining_shortcut() {
    let (mut c, _) = cluster();
    let shortcut = shortcut(&mut c, 1);
    let client = c.ask(0, 0, POST);
    c.agents[shortcut].1.tell(&mut c.nodes[0], rpc::Input::Drain);
    c.nodes[0].write_to(
        Address::Worker(WorkerId(1)),
        Message::Worker(ToWorker::Disconnect("a".parse().unwrap())),
    );
    assert_eq!(status(&mut c, client), 502);
}

#[test]
fn a_shortcut_is_outranked_unless_its_agent_has_a_password() {
    for protection in ["yield", "password"] {
        let (mut c, _) = cluster();
        let mut open = |headers: &[(&str, &str)]| {
            let (target, headers) = ("/pico/v1/listener/a", headers.iter().copied());
            let agent = Agent::open(&mut c.nodes[0], 1, Port::Upstream, target, headers);
            c.agents.push((0, agent));
            c.settle();
            c.agents.len() - 1
        };
        let shortcut = open(&[("X-Pico-Shortcut", DIRECT), ("X-Pico-Protection", protection)]);
        let protected = open(&[("X-Pico-Protection", "password")]);
        c.asks(32, GET);
        assert_eq!(c.idle(shortcut), protection == "yield", "{protection}");
        c.agents[shortcut].1.called.clear();
        let (_, protected) = c.agents.remove(protected);
        c.nodes[0].lose(protected.at);
        c.settle();
        c.asks(1, GET);
        assert!(!c.idle(shortcut), "{protection}");
    }
}
