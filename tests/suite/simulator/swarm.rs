//! Checks that randomly generated cases (a swarm) uphold the invariants, are deterministic, and
//! reach every coverage point.

use pico_sim::case::{Case, Swarm};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use pico_sim::sometimes::{self, Point};
use pico_support::effort;
use std::path::Path;
use std::sync::Mutex;

/// Asserts that all invariants hold for at most two seeds by default, for every eighth seed in CI,
/// and for every seed at full effort.
fn all_hold(swarm: &Swarm, seeds: core::ops::Range<u64>) {
    let sample = seeds.step_by(effort::of(8, 8, 1)).take(effort::of(2, usize::MAX, usize::MAX));
    effort::on_all_cores(sample, |seed| {
        let run = Run::play(Case::swarm(seed, swarm), Trace::default());
        if let Some(violation) = run.violation() {
            panic!("seed {seed}: {violation}");
        }
    });
}

#[test]
fn all_invariants_hold_without_faults() {
    all_hold(&Swarm::without_faults(), 0..effort::of(1, 80, 200));
}

#[test]
fn all_invariants_hold_on_a_single_node_with_faults() {
    all_hold(&Swarm::with_faults().of(1), 0..300);
}

/// The coverage test checks the invariants for the seeds below 500.
#[test]
fn all_invariants_hold_in_clusters_with_faults() {
    all_hold(&Swarm::with_faults(), 500..550);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    effort::on_all_cores(0..effort::of(1, 5, 20), |seed| {
        let case = Case::swarm(seed, &Swarm::with_faults());
        let sum = || Run::play(case.clone(), Trace::default()).world.trace().sum();
        assert_eq!(sum(), sum(), "seed {seed}");
    });
}

#[test]
#[ignore = "slow"]
fn swarm_reaches_every_coverage_point_without_violations() {
    // Random seeds only occasionally drain a node while it forwards an upgraded connection to
    // another node. The `rolling-nodes` scenario always does, so run it first.
    let rolling = scenario::find(Path::new("rolling-nodes")).expect("the scenario exists");
    let (run, all) = sometimes::play(rolling, Trace::default());
    assert!(run.violation().is_none() && all.has(Point::DrainForwarded), "{all:?}");
    let all = Mutex::new(all);
    // They also rarely make a change before an outage of all nodes.
    let outage = scenario::find(Path::new("missed-revocation")).expect("the scenario exists");
    let verdicts = Run::play(outage, Trace::default()).verdicts.report();
    let mut unjudged = pico_sim::check::invariants();
    unjudged.retain(|invariant| !verdicts.has_judged(invariant.number));
    let unjudged = Mutex::new(unjudged);
    let missed = || {
        let all = all.lock().expect("no other thread has panicked");
        let points = Point::ALL.iter().filter(|point| !all.has(**point));
        let mut names: Vec<_> = points.map(|point| point.name()).collect();
        names.extend(unjudged.lock().unwrap().iter().map(|invariant| invariant.name));
        names
    };
    let seeds = RARE.into_iter().chain(SEEDS.filter(|seed| !RARE.contains(seed)));
    effort::on_all_cores(seeds.take_while(|_| effort::is_full() || !missed().is_empty()), |seed| {
        let (run, reached) =
            sometimes::play(Case::swarm(seed, &Swarm::with_faults()), Trace::default());
        assert!(
            run.violation().is_none(),
            "seed {seed}: {}",
            run.violation().expect("an invariant was violated")
        );
        let verdicts = run.verdicts.report();
        unjudged.lock().unwrap().retain(|invariant| !verdicts.has_judged(invariant.number));
        reached
            .points()
            .for_each(|point| all.lock().expect("no other thread has panicked").add(point));
    });
    assert!(missed().is_empty(), "no run reached {:?}", missed());
}

#[test]
#[ignore = "slow"]
fn coverage_points_do_not_leak_between_runs() {
    sometimes::note(Point::NotStarted);
    let calm = || Case::swarm(0, &Swarm::without_faults());
    let (_, one) = sometimes::play(calm(), Trace::default());
    let (_, two) = sometimes::play(calm(), Trace::default());
    assert_eq!(one, two);
    assert!(!one.has(Point::PowerLost) && one.points().count() > 0, "{one:?}");
}

#[test]
fn points_have_unique_names() {
    let mut names: Vec<_> = Point::ALL.iter().map(|point| point.name()).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), Point::ALL.len());
    assert!(names.len() >= 20);
}

const SEEDS: core::ops::Range<u64> = 0..500;
/// Seeds that run first. When they were selected, the first 25 reached every coverage point, and the
/// rest reached nearly all again. The other seeds follow if any points are still missing.
const RARE: [u64; 47] = [
    168, 450, 326, 474, 365, 432, 45, 440, 111, 2, 61, 183, 291, 340, 211, 120, 81, 430, 151, 270,
    437, 131, 310, 271, 458, 38, 7, 477, 316, 150, 67, 386, 226, 16, 289, 479, 227, 91, 489, 415,
    186, 106, 206, 60, 460, 62, 442,
];
