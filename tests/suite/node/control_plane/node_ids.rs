//! Which of two processes with the same node ID keeps it (`spec/gossip.md`).

use crate::node::kit::{Cluster, address, default_config, gossip_settings, instance_id, seed};
use pico_core::id::InstanceId;
use pico_core::log_event::LogEvent;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const NEW: InstanceId = InstanceId(77);

/// Returns two nodes that started at the time 1,000,000.
fn two_nodes() -> Cluster {
    let mut cluster = Cluster::with(&[1, 1], |config| config.gossip.generation = 1_000_000);
    cluster.pass(SECOND);
    cluster
}

/// Starts a process with the ID of node 1 in the place of `node`. It joins through `through`.
fn start_twin(cluster: &mut Cluster, node: usize, through: Option<usize>, started_ms: u64) {
    let mut config = default_config(node);
    config.instance_id = NEW;
    config.gossip.boot = NEW;
    config.gossip.id = gossip_settings(1).id;
    config.gossip.generation = started_ms;
    config.seeds = through.map(seed).into_iter().collect();
    cluster.start(node, config);
}

/// Returns the instance that node 0 knows under the ID of node 1.
fn holder(cluster: &Cluster) -> InstanceId {
    cluster.nodes[0].node.gossip().last_of(&gossip_settings(1).id).expect("a known ID").boot
}

#[track_caller]
fn assert_twin_has_yielded(cluster: &Cluster) {
    let exits = |node: usize| {
        let mut events = cluster.nodes[node].log_events.iter();
        events.any(|event| matches!(event, LogEvent::DuplicateNodeId { .. }))
    };
    assert!(exits(2) && !exits(1));
    assert!(cluster.nodes[1].node.is_ready() && !cluster.nodes[2].node.is_ready());
    assert_eq!(holder(cluster), instance_id(1));
}

#[test]
fn new_node_yields_to_a_running_one_whatever_its_clock_and_its_seed() {
    for (through, started_ms) in [(0, 2_000_000), (1, 2_000_000), (0, 1), (1, 1)] {
        let mut cluster = two_nodes();
        start_twin(&mut cluster, 2, Some(through), started_ms);
        cluster.pass(SECOND);
        assert_twin_has_yielded(&cluster);
    }
}

#[test]
fn new_node_yields_even_if_it_was_ready_before_it_met_the_cluster() {
    let mut cluster = two_nodes();
    start_twin(&mut cluster, 2, None, 2_000_000);
    cluster.pass(SECOND * 20);
    assert!(cluster.nodes[2].node.is_ready());
    cluster.introduce(2, 0);
    cluster.pass(SECOND);
    assert_twin_has_yielded(&cluster);
}

#[test]
fn successor_of_a_crashed_or_stopped_node_joins_at_once() {
    // At another address, the cluster must first suspect the crashed node.
    for (is_graceful, place, millis) in
        [(true, 1, 200), (true, 2, 200), (false, 1, 200), (false, 2, 1_600)]
    {
        let mut cluster = two_nodes();
        if is_graceful {
            cluster.nodes[1].drain();
            cluster.pass(SECOND * 10);
        }
        cluster.kill(1);
        start_twin(&mut cluster, place, Some(0), 2_000_000);
        cluster.pass(Duration::from_millis(millis));
        let successor = &cluster.nodes[place].node;
        assert!(successor.is_ready(), "{is_graceful} {}", address(place));
        assert_eq!(holder(&cluster), NEW, "{is_graceful} {}", address(place));
    }
}
