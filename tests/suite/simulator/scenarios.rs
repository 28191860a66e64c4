//! Tests of the simulator's named scenarios.

use core::time::Duration;
use pico_sim::actors::Answer;
use pico_sim::case::{Case, Fault, Member};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use pico_support::effort;
use std::fs;
use std::path::PathBuf;

/// The scenarios that run at the default level of effort. They cover different features.
const SAMPLE: [&str; 13] = [
    "blocked-link",
    "certificates",
    "changing-rules",
    "hanging-service",
    "login",
    "paused-downloads",
    "rolling-restart",
    "silent-agent",
    "single-restart",
    "stored-revocations",
    "tcp-ways",
    "tenants",
    "zone-loss",
];

#[test]
fn every_invariant_holds_in_every_scenario() {
    for name in SAMPLE {
        assert!(scenario::ALL.iter().any(|scenario| scenario.name == name), "no scenario {name}");
    }
    let selected = scenario::ALL
        .iter()
        .filter(|scenario| !effort::is_quick() || SAMPLE.contains(&scenario.name));
    effort::on_all_cores(selected, |scenario| {
        let run = Run::play(scenario.case(), Trace::default());
        assert!(
            run.violation().is_none(),
            "{}: {}",
            scenario.name,
            run.violation().expect("an invariant was violated")
        );
        if run.case.shape.public_ports {
            assert_vendor_was_served(&run, PORT_REQUESTS);
        } else if scenario.name == "tenants" {
            assert_vendor_was_served(&run, OBJECT_REQUESTS);
        }
    });
}

/// The changes, refused tokens and usage that invariant 31 examines.
const OBJECT_REQUESTS: &[(&str, &str, u16)] = &[
    ("DELETE", "/credentials/", 200),
    ("GET", "/credentials/", 200),
    ("GET", "/credentials/", 401),
    ("DELETE", "/domains/", 200),
    ("PATCH", "/rules/", 200),
    ("PATCH", "/tenants/race", 200),
    ("POST", "/restore", 200),
    ("GET", "/usage", 200),
];
/// The requests for their own and for other ports that invariant 34 examines.
const PORT_REQUESTS: &[(&str, &str, u16)] = &[("POST", "/ports", 201), ("PUT", "/ports/", 403)];

fn assert_vendor_was_served(run: &Run, requests: &[(&str, &str, u16)]) {
    for &(method, path, status) in requests {
        let mut all = run.vendor_queries().iter().filter(|it| it.method == method);
        let has_status = |answer: &Answer| matches!(answer, Answer::Said(own, _) if *own == status);
        assert!(
            all.any(|it| it.path.contains(path) && has_status(&it.answer)),
            "{method} {path} {status}"
        );
    }
}

#[test]
fn every_scenario_file_is_a_built_in_scenario() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let files = fs::read_dir(folder).expect("the directory of scenarios exists");
    let mut names: Vec<_> = files
        .map(|file| file.expect("the directory can be listed").path())
        .map(|path| path.file_stem().expect("a file").to_string_lossy().into_owned())
        .collect();
    names.sort();
    let mut listed: Vec<_> = scenario::ALL.iter().map(|scenario| scenario.name).collect();
    listed.sort_unstable();
    assert_eq!(names, listed);
}

/// Returns the start and end times of a fault as its case defines them, if the fault is scheduled
/// by time.
fn span(case: &Case, fault: &Fault) -> Option<(Duration, Duration)> {
    let hosts = case.shape.hosts();
    let meant = |who: &str, host: &Member| case.shape.selects(who, *host);
    let count = |who: &&str| hosts.iter().filter(|host| meant(who, host)).count();
    let last = fault.last_at(fault.names().iter().map(count).max().unwrap_or_default())?;
    let lasts = fault.lasts().or_else(|| fault.back()).unwrap_or_default();
    Some((fault.at()?.0, last.0 + lasts.0))
}

#[test]
fn scenario_load_runs_before_during_and_after_the_faults() {
    let asked = scenario::ALL.iter().map(|scenario| (scenario.name, scenario.case()));
    for (name, case) in asked.filter(|(_, case)| !case.shape.gossip_only) {
        let each = case.load.requests / case.shape.clients as u64;
        let every =
            u32::try_from(each).expect("the request count fits in a u32") * case.load.every.0;
        let (begins, ends) = (case.warm_up.0, case.warm_up.0 + every);
        assert!(ends <= case.heal.0 + Duration::from_secs(1), "{name}: {ends:?}");
        for (from, to) in case.faults.iter().filter_map(|fault| span(&case, fault)) {
            // A fault that is active from the start cannot have load before it.
            let before = from.is_zero() || begins + Duration::from_secs(3) < from;
            let after = to + Duration::from_secs(4) < ends;
            assert!(before && after, "{name}: {begins:?} to {ends:?}, fault {from:?} to {to:?}");
        }
    }
}
