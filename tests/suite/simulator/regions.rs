//! Routing by the distances that nodes measure.

use crate::simulator::kit::records;
use core::ops::Range;
use pico_core::Instant;
use pico_sim::actors::Outcome;
use pico_sim::case::{Case, Fault, Member, Role, Span, Traffic};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use std::collections::BTreeSet;
use std::path::Path;

fn two_regions() -> Case {
    scenario::find(Path::new("two-regions")).expect("the scenario exists")
}

fn live(case: Case) -> Run {
    let run = Run::play(case, Trace::default());
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

/// Returns the services that have answered the requests which entered at `nodes` in a period, in
/// seconds.
fn services(run: &Run, nodes: &[usize], period: Range<u64>) -> Vec<String> {
    let entries: Vec<_> = nodes.iter().map(|&at| Member { role: Role::Node, at }.ip()).collect();
    let mut names = BTreeSet::new();
    for record in records(run) {
        if period.contains(&record.began.since(Instant::ZERO).as_secs())
            && record.to.is_some_and(|to| entries.contains(&to.ip()))
        {
            let Outcome::Complete { service } = &record.outcome else { panic!("{record:?}") };
            names.insert(service.name.clone());
        }
    }
    names.into_iter().collect()
}

#[test]
fn requests_stay_in_their_region_until_its_agent_stops() {
    // With this seed, the clients use every node.
    let run = live(Case { seed: 1, ..two_regions() });
    for node in 0..4 {
        assert_eq!(services(&run, &[node], 20..35), [format!("service-{}", node % 2)], "{node}");
    }
    assert_eq!(services(&run, &[0, 2], 37..41), ["service-1"]);
}

#[test]
fn requests_avoid_a_near_node_whose_agent_is_distant() {
    // The agents' only tunnels are at nodes 0 and 2, which are in the region of agent 0.
    let mut case = two_regions();
    case.shape.client_only_nodes = 1;
    case.shape.tunnels = 1;
    case.warm_up = Span::secs(35);
    case.heal = Span::secs(70);
    let cut = |from: &str, to: &str| Fault::Cut {
        from: from.into(),
        to: to.into(),
        both: true,
        only: Traffic::All,
        at: Span::default(),
        lasts: Span::secs(70),
        flaps: None,
    };
    case.faults = vec![cut("agent-0", "node-0,node-1"), cut("agent-1", "node-1,node-2")];
    let run = live(case);
    for node in 0..4 {
        assert_eq!(services(&run, &[node], 35..63), ["service-0"], "node {node}");
    }
}
