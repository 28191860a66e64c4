//! A node with more than its share of tunnels asks some agents to move to other nodes.

use pico_core::log_event::LogEvent;
use pico_core::node::ControlPlane;
use pico_sim::case::{Case, Role};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use std::collections::BTreeSet;
use std::path::Path;

fn returning_node() -> Case {
    scenario::find(Path::new("returning-node")).expect("a known scenario")
}

/// Returns the number of tunnels on each node.
fn held(run: &Run) -> Vec<usize> {
    let nodes = run.instances.alive().filter(|instance| instance.member.role == Role::Node);
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_by_key(|instance| instance.member);
    let count = |machine| {
        let routes = run.world.host::<ControlPlane>(machine).routes();
        let upstreams = routes.iter().flat_map(|(_, upstreams)| upstreams);
        upstreams.filter(|upstream| !upstream.place.is_remote()).count()
    };
    nodes.into_iter().map(|instance| count(instance.machines[0])).collect()
}

#[test]
fn restarted_node_regains_its_share_of_agents() {
    let case = returning_node();
    let tunnels = case.shape.agents * case.shape.tunnels;
    let mut run = Run::new(case, Trace::default());
    run.run_fault_phase();
    assert!(run.violation().is_none(), "{}", run.violation().expect("a violation"));
    let held = held(&run);
    let all: usize = held.iter().sum();
    // An agent with two tunnels can drain the old one before or after its replacement is online.
    assert!(all.abs_diff(tunnels) < 12, "only a few agents are moving: {held:?}");
    let share = tunnels / 3;
    // A node may exceed its share by 20%. Allow a little more, because gossiped weights are
    // rounded.
    assert!(held.iter().all(|held| (share / 2..=share * 5 / 4).contains(held)), "{held:?}");
    let who = |event: &LogEvent| matches!(event, LogEvent::Rebalancing { .. });
    let said: BTreeSet<_> = run
        .world
        .log_events()
        .iter()
        .filter(|(_, _, event)| who(event))
        .map(|(_, machine, _)| machine)
        .collect();
    assert_eq!(said.len(), 2, "both other nodes asked agents to move");
}

#[test]
fn balanced_cluster_moves_no_agents() {
    let mut case = returning_node();
    case.faults.clear();
    let mut run = Run::new(case, Trace::default());
    run.run_fault_phase();
    let moved = run
        .world
        .log_events()
        .iter()
        .any(|(_, _, event)| matches!(event, LogEvent::Rebalancing { .. }));
    assert!(!moved, "{:?}", held(&run));
}
