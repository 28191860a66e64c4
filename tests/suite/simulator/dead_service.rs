//! Measures how many requests fail when a service is down.

use pico_sim::actors::{Client, Outcome};
use pico_sim::case::{Case, Fault, Load, Role, Shape, Span};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use std::collections::BTreeSet;

#[test]
#[ignore = "slow"]
fn few_requests_fail_while_one_of_two_services_is_down() {
    let mut failed = 0;
    for (seed, nodes) in (1..=4).flat_map(|seed| [2, 3].map(|nodes| (seed, nodes))) {
        let shape = Shape { nodes, agents: 2, endpoints: 1, clients: 4, ..Shape::default() };
        let every = Span::millis(50);
        let load = Load { requests: 400, every, kinds: BTreeSet::new(), ..Load::default() };
        let who = "service-0".into();
        let gone = Fault::Crash { who, at: Span::secs(10), back: None, renamed: false };
        let warm_up = Span::secs(11);
        let case = Case { seed, shape, load, warm_up, faults: vec![gone], ..Case::default() };
        let mut run = Run::new(case, Trace::default());
        run.run_to_end();
        let clients = run.instances.of(Role::Client).map(|instance| instance.machines[0]);
        let records = clients.flat_map(|machine| run.world.host::<Client>(machine).records());
        let refused = |outcome: &Outcome| matches!(outcome, Outcome::Error { code, .. } if code == "service_unreachable");
        failed += records.filter(|record| refused(&record.outcome)).count();
    }
    // Only the first requests may fail, until each tunnel to the dead service is being avoided.
    assert!(failed <= 32, "{failed} of 3,200 requests");
}

#[test]
fn agent_holds_requests_while_the_only_service_restarts() {
    let unreachable = |retry_for| {
        let mut case = crate::simulator::kit::template("restarting-service");
        case.shape.retry_for = retry_for;
        let run = crate::simulator::kit::play(case);
        let records = crate::simulator::kit::records(&run).into_iter();
        let refused = |outcome: &Outcome| matches!(outcome, Outcome::Error { code, .. } if code == "service_unreachable");
        records.filter(|record| refused(&record.outcome)).count()
    };
    assert!(unreachable(Span::default()) > 5);
    assert_eq!(unreachable(Span::secs(5)), 0);
}
