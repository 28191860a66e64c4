//! Tests the case shrinker against failures whose minimal case is known.

use pico_sim::case::{Case, Fault, Kind, Span, Swarm};
use pico_sim::shrink::shrink;

#[test]
fn shrinking_keeps_only_what_the_failure_requires() {
    let mut case = Case::swarm(3, &Swarm::with_faults());
    case.shape.agents = 3;
    case.shape.clients = 2;
    case.load.kinds = Kind::ALL.into_iter().collect();
    let cut = Fault::Cut {
        from: "agent-1".into(),
        to: "node-0".into(),
        both: true,
        only: pico_sim::case::Traffic::All,
        at: Span::secs(9),
        lasts: Span::secs(30),
        flaps: Some(Span::millis(50)),
    };
    case.faults.insert(0, cut);
    // The failure requires a partition longer than two seconds, request 5, and upgrade requests.
    let fails = |case: &Case| {
        let long = |fault: &Fault| {
            matches!(fault, Fault::Cut { from, lasts, .. }
                if from == "agent-1" && *lasts > Span::secs(2))
        };
        case.faults.iter().any(long)
            && case.load.ids(false).any(|id| id == 5)
            && case.load.kinds.contains(&Kind::Upgrade)
    };
    let shrunk = shrink(case, 2_000, fails);
    assert!(shrunk.minimal && shrunk.tried < 500, "{} tried", shrunk.tried);
    let case = shrunk.case;
    assert_eq!(case.faults.len(), 1, "{:?}", case.faults);
    let Fault::Cut { both, at, lasts, flaps, .. } = &case.faults[0] else { panic!("{case:?}") };
    assert_eq!((*both, *at, *flaps), (false, Span::default(), None));
    assert!(*lasts <= Span::secs(4), "{lasts}");
    assert_eq!(case.load.only.iter().copied().collect::<Vec<_>>(), [5]);
    assert_eq!(case.load.kinds.iter().copied().collect::<Vec<_>>(), [Kind::Upgrade]);
    // Two agents must remain, because the fault refers to `agent-1` and indices start at 0.
    assert_eq!((case.shape.agents, case.shape.clients, case.shape.lanes), (2, 1, 1));
    assert!(fails(&case));
}

#[test]
fn shrinking_tries_only_valid_cases() {
    let mut cases = (0..).map(|seed| Case::swarm(seed, &Swarm::with_faults()));
    let case = cases.find(|case| case.shape.udp).unwrap();
    let shrunk = shrink(case, 2_000, |case| Case::parse(&case.text()).unwrap().shape.udp);
    assert!(shrunk.minimal && shrunk.case.shape.init);
}

#[test]
fn shrinking_stops_at_its_budget() {
    let case = Case::swarm(3, &Swarm::with_faults());
    let mut calls = 0;
    let shrunk = shrink(case, 7, |_| {
        calls += 1;
        calls % 2 == 0
    });
    assert_eq!((shrunk.tried, shrunk.minimal), (7, false));
}
