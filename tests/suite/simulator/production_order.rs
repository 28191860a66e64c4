//! Simulations with the production driver's scheduler, and with saturated workers.

use crate::simulator::kit::{complete, play, records};
use pico_sim::case::{Case, Span};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;

#[test]
fn the_production_order_is_deterministic_and_differs_from_the_random_order() {
    let sum = |production_order| {
        let mut case = Case::default();
        case.shape.production_order = production_order;
        Run::play(case, Trace::default()).world.trace().sum()
    };
    let [one, two, random] = [true, true, false].map(sum);
    assert!(one == two && one != random);
}

#[test]
#[ignore = "slow"]
fn saturated_workers_shed_connections_and_lose_no_request() {
    let mut case = scenario::find("overloaded-workers".as_ref()).expect("a built-in scenario");
    (case.load.requests, case.heal) = (200, Span::secs(26));
    for http2 in [false, true] {
        case.shape.http2 = http2;
        let run = play(case.clone());
        assert!(records(&run).into_iter().all(complete));
        let count = |run: &Run, text| {
            run.world.trace().lines().iter().filter(|line| line.contains(text)).count()
        };
        let calm = play(Case { faults: Vec::new(), ..case.clone() });
        let connects = [&calm, &run].map(|run| count(run, "port: Proxy"));
        assert!(connects[0] < connects[1], "{connects:?}");
        assert!(count(&run, "MoveAgents(") > 0);
    }
}
