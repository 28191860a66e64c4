//! A confirmed change survives, and a node that may lack one does not serve
//! (`spec/objects.md#nodes-that-wait`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::deployment::with_storage;
use crate::node::kit::admin::response;
use crate::node::kit::{Agent, Cluster, Rig, add_cluster_key, default_config, seed};
use crate::node::management_kit::{backup, call, managed, node, ok, send};
use pico_core::host::{Address, Port};
use pico_core::log_event::LogEvent;
use pico_core::node::{Message, NodeConfig, StoredState};
use pico_support::effort;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Nodes with state directories, which a test starts and stops one by one.
struct Nodes {
    cluster: Cluster,
    configs: Vec<NodeConfig>,
    running: BTreeSet<usize>,
    starts: u64,
}

impl Nodes {
    /// Starts nodes that have all nodes as their seeds.
    fn new(count: usize) -> Self {
        Self::with(count, |_, _| {})
    }

    fn with(count: usize, change: impl Fn(usize, &mut NodeConfig)) -> Self {
        let config = |node| {
            let mut config = default_config(node);
            config.token_ports = vec![Port::Admin];
            config.seeds = (0..count).map(seed).collect();
            add_cluster_key(&mut config);
            change(node, &mut config);
            config
        };
        let configs: Vec<_> = (0..count).map(config).collect();
        let rigs = configs.iter().map(|config| managed(Rig::of(with_storage(config, Vec::new()))));
        let cluster = Cluster::of(rigs.collect());
        let mut nodes = Self { cluster, configs, running: (0..count).collect(), starts: 0 };
        nodes.cluster.pass(Duration::from_secs(5));
        nodes
    }

    /// Starts nodes with new IDs, and waits until their joins are over.
    fn start(&mut self, nodes: &[usize]) {
        self.boot(nodes);
        self.cluster.pass(Duration::from_secs(12));
    }

    fn boot(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.starts += 1;
            let mut config = self.configs[*node].clone();
            config.instance_id.0 += 100 * self.starts;
            config.gossip.boot = config.instance_id;
            config.gossip.generation += self.starts;
            let records = self.cluster.disks.get(node).cloned().unwrap_or_default();
            self.cluster.start(*node, with_storage(&config, records));
            let rig = self.cluster.nodes.remove(*node);
            self.cluster.nodes.insert(*node, managed(rig));
            if !self.cluster.clocks.is_empty() {
                let unix = self.cluster.unix().cast_unsigned();
                self.cluster.nodes[*node].set_clock(unix);
            }
            self.running.insert(*node);
        }
    }

    /// Kills nodes at once, and waits until the others have noticed.
    fn crash(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.cluster.kill(*node);
            self.running.remove(node);
        }
        self.cluster.pass(Duration::from_secs(20));
    }

    fn stop(&mut self, node: usize) {
        self.cluster.nodes[node].drain();
        self.cluster.pass(Duration::from_secs(10));
        self.crash(&[node]);
    }

    fn call(&mut self, node: usize, line: &str, body: &str) -> (u16, Value) {
        let at = send(&mut self.cluster.nodes[node], line, "", body);
        self.cluster.pass(Duration::from_millis(100));
        response(&mut self.cluster.nodes[node], at)
    }

    fn ready(&self) -> Vec<usize> {
        let is_ready = |node: &usize| self.cluster.nodes[*node].node.is_ready();
        self.running.iter().copied().filter(is_ready).collect()
    }

    fn has_rule(&mut self, node: usize, name: &str) -> bool {
        self.call(node, &format!("GET /rules/{name}"), "").0 == 200
    }

    fn add_rule(&mut self, node: usize, name: &str) -> Value {
        let (status, json) = self.call(node, &format!("PUT /rules/{name}"), RULE);
        assert_eq!(status, 201, "{json}");
        json
    }

    fn logs_the_command(&self, node: usize) -> bool {
        self.cluster.nodes[node].log_events.iter().any(|event| {
            matches!(event, LogEvent::RulesMissing { why } if why.contains("pico node stop-waiting"))
        })
    }
}

const RULE: &str = r#"{"methods": "GET"}"#;
const NOBODY: [usize; 0] = [];

#[test]
fn crashed_node_waits_for_a_majority_and_merges_its_changes() {
    let nodes = &mut Nodes::new(3);
    nodes.crash(&[2]);
    nodes.add_rule(0, "shop");
    nodes.crash(&[0, 1]);
    nodes.start(&[2]);
    assert_eq!(nodes.ready(), NOBODY);
    assert!(nodes.logs_the_command(2));
    // Waiting alone does not count as having been alone.
    nodes.crash(&[2]);
    nodes.start(&[2]);
    assert_eq!(nodes.ready(), NOBODY);
    nodes.start(&[1]);
    assert_eq!(nodes.ready(), [1, 2]);
    assert!(nodes.has_rule(2, "shop"));
}

#[test]
fn calls_are_held_for_returning_agents_from_the_end_of_a_long_wait() {
    let nodes = &mut Nodes::new(2);
    nodes.cluster.clocks = vec![0, 0];
    nodes.cluster.pass(Duration::from_secs(1));
    Agent::online(&mut nodes.cluster.nodes[0], 0, "shop");
    nodes.cluster.pass(Duration::from_secs(3));
    nodes.crash(&[0, 1]);
    nodes.start(&[0]);
    nodes.cluster.pass(Duration::from_mins(1));
    assert_eq!(nodes.ready(), NOBODY);
    nodes.boot(&[1]);
    nodes.cluster.pass(Duration::from_secs(3));
    assert!(nodes.ready().contains(&0));
    let [shop, unknown] = ["shop", "unknown"].map(|name| {
        nodes.cluster.ask(0, 0, &format!("GET / HTTP/1.1\r\nhost: {name}.test\r\n\r\n"))
    });
    nodes.cluster.pass(Duration::from_secs(8));
    assert!(nodes.cluster.text(unknown).contains("no_upstream"));
    assert_eq!(nodes.cluster.text(shop), "");
    let node = &mut nodes.cluster.nodes[0];
    let (_, head) = Agent::online(node, 0, "shop").called(node);
    assert_eq!(head.fields.get("host"), Some(&b"shop.test"[..]));
}

#[test]
fn majority_of_five_nodes_is_three() {
    let nodes = &mut Nodes::new(5);
    nodes.crash(&[0, 1, 2, 3, 4]);
    nodes.start(&[3, 4]);
    assert_eq!(nodes.ready(), NOBODY);
    nodes.start(&[1]);
    assert_eq!(nodes.ready(), [1, 3, 4]);
}

#[test]
fn node_without_its_disk_does_not_count_toward_a_majority() {
    let nodes = &mut Nodes::with(3, |_, config| config.seeds = vec![seed(0)]);
    nodes.crash(&[0]);
    nodes.add_rule(1, "shop");
    nodes.crash(&[1, 2]);
    nodes.cluster.disks.remove(&1);
    nodes.start(&[0, 1]);
    assert_eq!(nodes.ready(), NOBODY);
    nodes.start(&[2]);
    assert_eq!(nodes.ready(), [0, 1, 2]);
    assert!(nodes.has_rule(0, "shop") && nodes.has_rule(1, "shop"));
}

#[test]
fn only_remaining_disk_is_enough_once_all_nodes_run() {
    let nodes = &mut Nodes::new(3);
    nodes.add_rule(0, "shop");
    nodes.crash(&[0, 1, 2]);
    nodes.cluster.disks.retain(|node, _| *node == 2);
    nodes.start(&[0, 1, 2]);
    assert_eq!(nodes.ready(), [0, 1, 2]);
    assert!(nodes.has_rule(0, "shop"));
}

#[test]
fn node_that_was_alone_does_not_wait() {
    let nodes = &mut Nodes::new(2);
    nodes.crash(&[1]);
    nodes.crash(&[0]);
    nodes.start(&[0]);
    assert_eq!(nodes.ready(), [0]);
}

#[test]
fn first_node_waits_although_it_has_no_seeds() {
    for end in [Nodes::stop, |nodes: &mut Nodes, node| nodes.crash(&[node])] {
        let nodes = &mut Nodes::with(3, |node, config| config.seeds.truncate(node.min(1)));
        end(nodes, 0);
        nodes.add_rule(1, "shop");
        nodes.crash(&[1, 2]);
        nodes.start(&[0]);
        assert_eq!(nodes.ready(), NOBODY);
        nodes.start(&[1, 2]);
        assert!(nodes.has_rule(0, "shop"));
    }
}

#[test]
fn operator_ends_the_wait_of_all_nodes_with_one_request() {
    let nodes = &mut Nodes::new(5);
    nodes.add_rule(0, "shop");
    nodes.crash(&[0, 1, 2, 3, 4]);
    nodes.start(&[3, 4]);
    assert_eq!(nodes.call(3, "DELETE /wait", "").1["was_waiting"], true);
    nodes.cluster.pass(Duration::from_secs(2));
    assert_eq!(nodes.ready(), [3, 4]);
    assert!(nodes.has_rule(4, "shop"));
    assert_eq!(nodes.call(3, "DELETE /wait", "").1["was_waiting"], false);
    nodes.crash(&[3, 4]);
    nodes.start(&[3, 4]);
    assert_eq!(nodes.ready(), [3, 4]);
}

#[test]
fn removing_the_other_nodes_from_the_seeds_ends_the_wait() {
    for seeds in [vec![seed(0)], Vec::new()] {
        let nodes = &mut Nodes::new(3);
        nodes.stop(0);
        nodes.crash(&[1, 2]);
        nodes.configs[0].seeds = seeds;
        nodes.start(&[0]);
        assert_eq!(nodes.ready(), [0]);
    }
}

#[test]
fn only_a_local_client_ends_the_wait_without_a_token() {
    let nodes = &mut Nodes::with(2, |_, config| config.token_ports.clear());
    nodes.crash(&[0, 1]);
    nodes.start(&[0]);
    for (peer, status, ready) in [("192.0.2.7:5", 401, &[][..]), ("127.0.0.1:5", 200, &[0])] {
        let at = nodes.cluster.nodes[0].accept_from(0, Port::Admin, peer);
        nodes.cluster.nodes[0].receive(at, b"DELETE /wait HTTP/1.1\r\nhost: localhost\r\n\r\n");
        nodes.cluster.pass(Duration::from_millis(100));
        assert_eq!(response(&mut nodes.cluster.nodes[0], at).0, status);
        assert_eq!(nodes.ready(), ready);
    }
}

#[test]
fn change_is_confirmed_without_a_warning_only_once_every_node_has_stored_it() {
    for is_stored in [true, false] {
        let nodes = &mut Nodes::new(2);
        nodes.cluster.stalled_disks.insert(1);
        let at = send(&mut nodes.cluster.nodes[0], "PUT /rules/shop", "", RULE);
        nodes.cluster.pass(Duration::from_millis(500));
        assert_eq!(nodes.cluster.nodes[0].text(at), "");
        if !is_stored {
            nodes.cluster.nodes[1].batches.clear();
            nodes.cluster.nodes[1].write_to(Address::Node, Message::stored(false));
        }
        nodes.cluster.stalled_disks.clear();
        nodes.cluster.settle();
        let (_, json) = response(&mut nodes.cluster.nodes[0], at);
        assert_eq!(json.to_string().contains("nodes_unreachable"), !is_stored, "{json}");
    }
}

/// Returns a server like that of `pico init`, which has a rule and has then lost its state.
fn server_that_has_lost_its_state(seeds: &[usize]) -> (Nodes, Vec<Value>) {
    let mut original = node(0);
    ok(&mut original, "PUT /rules/shop", RULE);
    let mut nodes = Nodes::with(1, |_, config| {
        config.requires_state = true;
        config.seeds = seeds.iter().copied().map(seed).collect();
    });
    // The node's own records do not count as its state.
    nodes.start(&[0]);
    assert_eq!(nodes.ready(), NOBODY);
    assert!(nodes.logs_the_command(0));
    (nodes, backup(&mut original))
}

#[test]
fn server_that_requires_state_serves_after_the_last_page_of_a_backup() {
    let (mut nodes, pages) = server_that_has_lost_its_state(&[]);
    let mut first = pages[0].clone();
    first["next"] = "00".into();
    assert_eq!(nodes.call(0, "POST /restore", &first.to_string()).0, 200);
    nodes.start(&[0]);
    assert_eq!(nodes.ready(), NOBODY);
    assert_eq!(nodes.call(0, "POST /restore", &pages[0].to_string()).0, 200);
    assert!(nodes.has_rule(0, "shop"));
    nodes.start(&[0]);
    assert_eq!(nodes.ready(), [0]);
}

#[test]
fn server_that_requires_state_starts_empty_when_told_to() {
    for seeds in [&[][..], &[0]] {
        let (mut nodes, _) = server_that_has_lost_its_state(seeds);
        assert_eq!(nodes.call(0, "DELETE /wait", "").0, 200);
        assert_eq!(nodes.ready(), [0]);
        nodes.start(&[0]);
        assert_eq!(nodes.ready(), [0]);
    }
}

#[test]
fn new_server_starts_at_once_unless_it_joins_a_cluster() {
    for (seeds, ready) in [(Vec::new(), &[0][..]), (vec![seed(0), seed(1)], &[])] {
        let nodes = &mut Nodes::with(1, |_, config| config.requires_state = true);
        nodes.cluster.disks.insert(0, vec![StoredState::new_server_record()]);
        nodes.configs[0].seeds = seeds;
        nodes.start(&[0]);
        assert_eq!(nodes.ready(), ready);
    }
}

#[test]
fn node_that_requires_state_copies_it_from_a_peer() {
    let nodes = &mut Nodes::new(2);
    nodes.configs.iter_mut().for_each(|config| config.requires_state = true);
    nodes.add_rule(0, "shop");
    nodes.crash(&[0, 1]);
    nodes.cluster.disks.remove(&1);
    nodes.start(&[0, 1]);
    assert!(nodes.has_rule(1, "shop"));
}

#[test]
fn nodes_that_have_all_lost_their_state_wait_for_a_restore_on_one_of_them() {
    let (_, pages) = server_that_has_lost_its_state(&[]);
    let nodes = &mut Nodes::with(2, |_, config| config.requires_state = true);
    assert_eq!(nodes.ready(), NOBODY);
    assert_eq!(nodes.call(0, "POST /restore", &pages[0].to_string()).0, 200);
    nodes.cluster.pass(Duration::from_secs(2));
    assert!(nodes.has_rule(1, "shop"));
}

#[test]
fn new_server_forms_a_cluster_with_a_node_that_requires_state() {
    let nodes = &mut Nodes::with(2, |_, config| config.requires_state = true);
    nodes.cluster.disks.insert(0, vec![StoredState::new_server_record()]);
    nodes.start(&[0]);
    assert_eq!(nodes.ready(), [0, 1]);
}

#[test]
fn node_without_storage_refuses_changes() {
    let rig = &mut managed(Rig::numbered(0, 1, |config| {
        config.token_ports = vec![Port::Admin];
        config.is_disposable = false;
    }));
    for (line, body) in [
        ("PUT /rules/shop", RULE),
        ("PUT /tenants/acme", "{}"),
        ("POST /revocations?subject=ann", ""),
        ("DELETE /revocations?subject=ann", ""),
    ] {
        let (status, json) = call(rig, line, body);
        assert!(status == 409 && json.to_string().contains("state-dir"), "{line}: {json}");
    }
    for line in ["GET /rules", "POST /backup", "POST /disconnect?endpoint=shop"] {
        ok(rig, line, "");
    }
}

/// A step in the life of three nodes.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Crashes a running node, or starts it again.
    Crash(usize),
    /// Stops a running node gracefully, or starts it again.
    Stop(usize),
    /// Crashes all nodes at once, and starts this one.
    Outage(usize),
}

/// After each step, a ready node adds a rule. The law: a ready node has every rule that was confirmed
/// without a warning, or while two of the three nodes ran. A node that was last alone cannot know
/// that the others have continued, so it is exempt, with the nodes that copy from it.
#[test]
fn no_sequence_of_crashes_lets_a_node_serve_without_a_confirmed_change() {
    use Step::{Crash, Outage, Stop};
    let steps = [Crash(0), Crash(1), Crash(2), Stop(0), Stop(1), Outage(0), Outage(2)];
    let count = steps.len();
    // The steps are coprime with the count, so a sample has each step in every position.
    let indexes = (0..count.pow(4)).step_by(effort::of(101, 29, 1));
    let sequence = |index: usize| [3, 2, 1, 0].map(|power| steps[index / count.pow(power) % count]);
    effort::on_all_cores(indexes.map(sequence), |sequence| {
        let nodes = &mut Nodes::new(3);
        let mut confirmed: Vec<String> = Vec::new();
        // The nodes that were alone when they ended, with the number of rules at that time.
        let mut ended_alone = [None; 3];
        for (number, step) in sequence.into_iter().enumerate() {
            let before = nodes.ready();
            match step {
                Crash(node) if nodes.running.contains(&node) => nodes.crash(&[node]),
                Stop(node) if nodes.running.contains(&node) => nodes.stop(node),
                Crash(node) | Stop(node) => nodes.start(&[node]),
                Outage(node) => {
                    nodes.crash(&[0, 1, 2]);
                    nodes.start(&[node]);
                }
            }
            for node in &before {
                ended_alone[*node] = (before.len() == 1).then_some(confirmed.len());
            }
            let ready = nodes.ready();
            let is_outdated =
                |node: &usize| ended_alone[*node].is_some_and(|n| n < confirmed.len());
            if ready.iter().any(is_outdated) {
                return;
            }
            for (node, name) in
                ready.iter().flat_map(|node| confirmed.iter().map(move |name| (*node, name)))
            {
                assert!(nodes.has_rule(node, name), "n{node} lacks {name} in {sequence:?}");
            }
            assert!(nodes.running.len() < 3 || ready.len() == 3, "{sequence:?}");
            if let Some(node) = ready.first() {
                let name = format!("rule{number}");
                let has_warning = nodes.add_rule(*node, &name)["warnings"].is_array();
                if !has_warning || ready.len() >= 2 {
                    confirmed.push(name);
                }
            }
        }
    });
}
