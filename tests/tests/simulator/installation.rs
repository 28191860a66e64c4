//! Simulates complete deployments of nodes, agents, services and clients with many seeds.

use pico_sim::case::{Case, Swarm};
use pico_sim::effort;
use pico_sim::kernel::Trace;
use pico_sim::run::Run;

/// Asserts that all invariants hold for every eighth seed, or for every seed in a full test run.
fn all_hold(swarm: &Swarm, seeds: core::ops::Range<u64>) {
    let seeds = seeds.step_by(effort::of(8, 1));
    effort::on_all_cores(seeds, |seed| {
        let run = Run::play(Case::swarm(seed, swarm), Trace::default());
        if let Some(violation) = run.violation() {
            panic!("seed {seed}: {violation}");
        }
    });
}

#[test]
fn all_invariants_hold_without_faults() {
    all_hold(&Swarm::without_faults(), 0..effort::of(80, 200));
}

#[test]
fn all_invariants_hold_on_a_single_node_with_faults() {
    all_hold(&Swarm::with_faults().of(1), 0..300);
}

/// The coverage test in `coverage.rs` checks the invariants for more seeds.
#[test]
fn all_invariants_hold_in_clusters_with_faults() {
    all_hold(&Swarm::with_faults(), 500..550);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    effort::on_all_cores(0..effort::of(5, 20), |seed| {
        let case = Case::swarm(seed, &Swarm::with_faults());
        let sum = || Run::play(case.clone(), Trace::default()).world.trace().sum();
        assert_eq!(sum(), sum(), "seed {seed}");
    });
}
