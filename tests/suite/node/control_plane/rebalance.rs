//! A node with more than its share of tunnels asks some agents to move to other nodes.

use pico_core::log_event::LogEvent;
use pico_core::node::ControlPlane;
use pico_sim::case::{Case, Role};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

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
        let upstreams = routes.entries().flat_map(|(_, upstreams)| upstreams);
        upstreams.filter(|upstream| !upstream.place.is_remote()).count()
    };
    nodes.into_iter().map(|instance| count(instance.machines[0])).collect()
}

/// Runs until the nodes hold exactly `tunnels` tunnels and no agent moves. Returns the number on
/// each node.
///
/// A move can take minutes. Each time the load balancer picks the node of an agent's other tunnel,
/// the agent doubles its backoff, up to two minutes, and has only one tunnel meanwhile.
fn settle(run: &mut Run, tunnels: usize) -> Vec<usize> {
    for _ in 0..60 {
        let before = held(run);
        let until = run.world.now() + Duration::from_secs(10);
        run.world.run(until, |_| false);
        if held(run) == before && before.iter().sum::<usize>() == tunnels {
            break;
        }
    }
    held(run)
}

#[test]
fn restarted_node_regains_its_share_of_agents() {
    let case = returning_node();
    let tunnels = case.shape.agents * case.shape.tunnels;
    let mut run = Run::new(case, Trace::default());
    run.run_fault_phase();
    assert!(run.violation().is_none(), "{}", run.violation().expect("a violation"));
    let held = held(&run);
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
    let settled = settle(&mut run, tunnels);
    assert_eq!(settled.iter().sum::<usize>(), tunnels, "{settled:?}");
}

#[test]
#[ignore = "slow"]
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
