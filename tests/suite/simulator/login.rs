//! Browser login in a cluster.

use pico_sim::actors::Step;
use pico_sim::case::{Case, Swarm};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use std::path::Path;

#[test]
fn browsers_get_every_kind_of_response_while_nodes_fail() {
    let case = scenario::find(Path::new("login")).expect("the scenario exists");
    let run = Run::play(case, Trace::default());
    assert_eq!(run.violation(), None);
    let seen: Vec<_> = run
        .page_loads()
        .iter()
        .map(|load| match load.step {
            Step::Fetch(site, _) if site == load.browser.site => format!("Own {}", load.status),
            Step::Fetch(..) => format!("Other {}", load.status),
            step @ (Step::Start | Step::Callback | Step::Finish | Step::StolenTicket) => {
                format!("{step:?} {}", load.status)
            }
        })
        .collect();
    for kind in [
        "Callback 503",
        "Finish 302",
        "StolenTicket 302",
        "Own 502",
        "Own 403",
        "Own 401",
        "Other 401",
    ] {
        assert!(seen.iter().any(|it| it == kind), "{kind}");
    }
}

#[test]
#[ignore = "slow"]
fn generated_cases_have_logins() {
    let cases = (0..).map(|seed| Case::swarm(seed, &Swarm::with_faults().of(2)));
    let case = cases.take(500).find(|case| case.shape.has_login()).expect("a case has login");
    let run = Run::play(case, Trace::default());
    assert_eq!(run.violation(), None);
    assert!(run.page_loads().iter().any(|load| load.has_session));
}
