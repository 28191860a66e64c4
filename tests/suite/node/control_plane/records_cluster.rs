//! Records and revocations between several nodes.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::control_plane::revocations::request;
use crate::node::kit::{Cluster, add_cluster_key, default_config, seed};
use crate::node::management_kit::{self, ok};
use pico_core::UnixTime;
use pico_core::auth::{Grant, Revocation, Revoked, TokenName};
use pico_core::gossip;
use pico_core::host::{Address, Fault, Input, Port};
use pico_core::internal::records::{Kind, Record};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{Message, NodeConfig, StoredState};
use std::time::Duration;

/// Stands for a seed whose name does not resolve.
const UNKNOWN_HOST: usize = 8;
const SECOND: Duration = Duration::from_secs(1);

fn revocation(name: &str) -> Revocation {
    Revocation { of: Revoked::Subject, name: TokenName::new(name), at: 1, until: 1_000 }
}

fn record(name: &str, value: Option<&[u8]>) -> Record {
    let key = revocation(name).key().as_bytes().into();
    let expires = UnixTime::from_unix(1_000);
    Record { kind: Kind::REVOCATION, key, version: 1, expires, value: value.map(Into::into) }
}

fn start(cluster: &mut Cluster, node: usize, seeds: &[usize]) {
    start_with(cluster, node, seeds, |_| {});
}

fn start_with(
    cluster: &mut Cluster,
    node: usize,
    seeds: &[usize],
    change: impl FnOnce(&mut NodeConfig),
) {
    let entry =
        |node: &usize| if *node == UNKNOWN_HOST { ("unknown".into(), 1) } else { seed(*node) };
    let mut config = default_config(node);
    config.token_ports = vec![Port::Proxy, Port::Admin];
    config.seeds = seeds.iter().map(entry).collect();
    change(&mut config);
    cluster.start(node, config);
    cluster.nodes[node].grant = Some(Grant { lasts: Duration::from_hours(1), ..Grant::default() });
}

/// Starts a node with whatever is on its disk.
fn start_from_disk(cluster: &mut Cluster, node: usize, seeds: &[usize]) {
    let records = cluster.disks.get(&node).cloned().unwrap_or_default();
    start_with(cluster, node, seeds, |config| {
        config.storage = Some(StoredState::new(UnixTime::from_unix(0), records, Vec::new()));
    });
}

/// Passes an input to the control plane of the first node.
fn handle(cluster: &mut Cluster, input: Input<Message>) {
    let rig = &mut cluster.nodes[0];
    rig.input(rig.workers.len(), input);
}

/// Adds records to the first node.
fn restore(cluster: &mut Cluster, records: impl IntoIterator<Item = Record>) {
    let message = ToControlPlane::Restore(records.into_iter().collect());
    cluster.nodes[0].write_to(Address::Node, Message::ControlPlane(message));
}

fn is_ready(cluster: &Cluster, node: usize) -> bool {
    cluster.nodes[node].revocations_when_ready.is_some()
}

/// Returns the nodes that admit anybody after their joins have timed out.
fn admitting_nodes(cluster: &mut Cluster) -> Vec<usize> {
    cluster.settle();
    cluster.nodes.iter_mut().for_each(|rig| rig.resolve(|_| Err(Fault::NoSuchHost)));
    cluster.pass(gossip::Timing::default().catch_up + 2 * SECOND);
    let mut nodes = cluster.live_nodes();
    for &node in &nodes {
        assert_ne!(
            cluster.nodes[node].node.snapshot().registry.is_pending,
            is_ready(cluster, node)
        );
    }
    nodes.retain(|node| is_ready(cluster, *node));
    nodes
}

#[test]
fn a_joining_node_has_all_revocations_when_it_becomes_ready_even_after_the_writer_died() {
    let c = &mut Cluster::default();
    start(c, 0, &[]);
    // This is more than the gossip directory carries.
    restore(c, (0..5_000).map(|number| record(&number.to_string(), Some(b""))));
    c.pass(SECOND);
    start(c, 1, &[0]);
    c.pass(SECOND * 3);
    assert_eq!(c.nodes[1].revocations_when_ready, Some(5_000));
    c.kill(0);
    start(c, 2, &[1]);
    c.pass(SECOND * 11);
    assert_eq!(c.nodes[2].revocations_when_ready, Some(5_000));
}

#[test]
fn a_node_becomes_ready_only_when_it_can_pull_records() {
    let c = &mut Cluster::default();
    c.blocks_pulls = true;
    start(c, 0, &[]);
    restore(c, [record("deleted", None)]);
    c.pass(SECOND);
    start(c, 1, &[0]);
    c.pass(SECOND * 11);
    assert!(!is_ready(c, 1));
    c.blocks_pulls = false;
    c.pass(SECOND * 6);
    assert!(is_ready(c, 1));
    assert_eq!(c.nodes[1].node.records().iter(Kind::REVOCATION).count(), 1);
}

#[test]
fn node_without_the_objects_stays_pending_after_its_join_times_out() {
    let mut source = management_kit::node(0);
    ok(&mut source, "PUT /rules/db", r#"{"networks": "10.0.0.0/8"}"#);
    let c = &mut Cluster::default();
    c.blocks_pulls = true;
    start_with(c, 0, &[], add_cluster_key);
    c.pass(SECOND);
    restore(c, source.node.records().iter(Kind::RULE).cloned());
    start_with(c, 1, &[0], add_cluster_key);
    c.pass(gossip::Timing::default().catch_up + SECOND);
    assert!(c.nodes[1].node.snapshot().registry.is_pending);
    assert!(!c.nodes[0].node.snapshot().registry.is_pending);
    assert!(!is_ready(c, 1));

    c.blocks_pulls = false;
    c.pass(6 * SECOND);
    let registry = &c.nodes[1].node.snapshot().registry;
    assert!(!registry.is_pending && registry.rule("db").is_some());
    assert!(is_ready(c, 1));
}

#[test]
fn node_without_seeds_is_pending_until_it_has_the_objects_of_a_node_that_joins() {
    let mut source = management_kit::node(0);
    ok(&mut source, "PUT /rules/db", r#"{"networks": "10.0.0.0/8"}"#);
    let c = &mut Cluster::default();
    c.blocks_pulls = true;
    start_with(c, 0, &[1], add_cluster_key);
    restore(c, source.node.records().iter(Kind::RULE).cloned());
    start_with(c, 1, &[], add_cluster_key);
    c.pass(gossip::Timing::default().catch_up + SECOND);
    assert!(c.nodes[1].node.snapshot().registry.is_pending);

    c.blocks_pulls = false;
    c.pass(6 * SECOND);
    let registry = &c.nodes[1].node.snapshot().registry;
    assert!(!registry.is_pending && registry.rule("db").is_some());
}

#[test]
fn empty_nodes_found_a_cluster_only_if_all_their_seeds_answer() {
    let cases: [(&[&[usize]], &[usize]); 8] = [
        (&[&[]], &[0]),
        (&[&[0]], &[0]),
        (&[&[], &[0, 2]], &[0, 1]),
        (&[&[0, 1, 2], &[0, 1, 2], &[0]], &[0, 1, 2]),
        (&[&[0, 1]], &[]),
        (&[&[0, UNKNOWN_HOST]], &[]),
        (&[&[0, 1, 2], &[0, 1, 2]], &[]),
        (&[&[2], &[0]], &[]),
    ];
    for (seeds, admitting) in cases {
        let c = &mut Cluster::default();
        for (node, seeds) in seeds.iter().enumerate() {
            start_from_disk(c, node, seeds);
        }
        assert_eq!(admitting_nodes(c), admitting, "{seeds:?}");
    }
}

#[test]
fn node_of_another_cluster_is_no_answer() {
    let c = &mut Cluster::default();
    start_with(c, 0, &[], |config| config.gossip.cluster = "other".into());
    start_from_disk(c, 1, &[0]);
    assert_eq!(admitting_nodes(c), [0]);
}

#[test]
fn empty_node_admits_nobody_until_it_has_copied_the_records_once() {
    let c = &mut Cluster::default();
    c.blocks_pulls = true;
    start_from_disk(c, 0, &[1]);
    handle(c, request(revocation("own")));
    assert!(admitting_nodes(c).is_empty());
    start_from_disk(c, 0, &[1]);
    assert!(admitting_nodes(c).is_empty(), "the node's own records are no copy");

    c.disks.insert(1, vec![record("former", Some(b""))]);
    start_from_disk(c, 1, &[0]);
    assert_eq!(admitting_nodes(c), [1]);
    c.blocks_pulls = false;
    assert_eq!(admitting_nodes(c), [0, 1]);
    assert_eq!(c.nodes[0].revocations_when_ready, Some(2));

    // Once the node has been alone, its copy is all that it needs.
    c.kill(1);
    c.pass(SECOND * 20);
    start_from_disk(c, 0, &[1]);
    assert_eq!(admitting_nodes(c), [0]);
}

#[test]
fn repeated_deletion_reaches_a_node_that_missed_the_first() {
    let c = &mut Cluster::default();
    start_with(c, 0, &[], add_cluster_key);
    start_with(c, 1, &[0], add_cluster_key);
    c.pass(SECOND * 3);
    // From here on, a node receives changes only if they are pushed.
    c.blocks_pulls = true;
    let has_tenant = |c: &mut Cluster| c.request(1, "GET /tenants/acme").0 == 200;
    assert_eq!(c.request(0, "PUT /tenants/acme").0, 201);
    assert!(has_tenant(c));

    c.shut.insert(1);
    let (_, first) = c.request(0, "DELETE /tenants/acme");
    assert!(first["warning_codes"].to_string().contains("nodes_unreachable"), "{first}");
    c.shut.clear();
    c.pass(SECOND * 3);
    assert!(has_tenant(c));

    c.request(0, "DELETE /tenants/acme");
    assert!(!has_tenant(c));
}
