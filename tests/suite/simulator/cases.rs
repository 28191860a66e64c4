//! Tests of generating, serializing, parsing and editing simulator cases.

use pico_sim::case::{Case, Fault, Member, Shape, Span, Swarm};

#[test]
fn case_round_trips_through_yaml() {
    for seed in 0..300 {
        let case = Case::swarm(seed, &Swarm::with_faults());
        let text = case.text();
        let read =
            Case::parse(&text).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{text}"));
        assert_eq!(read, case, "seed {seed}\n{text}");
    }
}

#[test]
fn security_level_of_a_stored_case_is_ignored() {
    // A deployment is parsed twice.
    for rest in ["", "config: {}\n"] {
        let stored = Case::parse(&format!("shape: {{ security-level: 1 }}\n{rest}")).unwrap();
        assert_eq!(stored, Case::parse(&format!("shape: {{}}\n{rest}")).unwrap());
        assert!(!stored.text().contains("security-level"));
    }
}

#[test]
fn generated_case_is_determined_by_its_seed() {
    let draw = |seed| Case::swarm(seed, &Swarm::with_faults());
    assert_eq!(draw(7), draw(7));
    assert_ne!(Case { seed: 0, ..draw(7) }, Case { seed: 0, ..draw(8) });
}

#[test]
fn swarm_generates_every_kind_of_fault() {
    let mut drawn = std::collections::BTreeSet::new();
    for seed in 0..500 {
        for fault in Case::swarm(seed, &Swarm::with_faults()).faults {
            drawn.insert(format!("{fault:?}").split(' ').next().unwrap_or_default().to_owned());
        }
    }
    assert_eq!(drawn.len(), 24, "{drawn:?}");
}

#[test]
fn every_scenario_with_a_load_has_expectations() {
    for scenario in pico_sim::scenario::ALL {
        let Case { shape, expect, .. } = scenario.case();
        let has_bounds = expect.failed.is_some() && expect.median.is_some() && expect.max.is_some();
        assert!(shape.gossip_only || has_bounds, "{}", scenario.name);
    }
}

#[test]
fn value_is_set_by_its_dotted_key() {
    let mut case = Case::default();
    for assignment in ["link.loss=0.25", "shape.agents=9", "heal=2m", "load.kinds=[\"upgrade\"]"] {
        case.set(assignment).expect(assignment);
    }
    assert_eq!(case.link.loss.millionths(), 250_000);
    assert_eq!((case.shape.agents, case.heal), (9, Span::secs(120)));
    assert_eq!(case.load.kinds.len(), 1);
}

#[test]
fn invalid_case_is_rejected_with_the_reason() {
    for (assignment, why) in [
        ("link.los=1", "unknown key"),
        ("link.loss=2", "between 0 and 1"),
        ("heal=soon", "a duration"),
        ("shape.workers=0", "shape.workers must not be 0"),
        ("shape.agents=70000", "at most 60000"),
        ("shape", "NAME=VALUE"),
    ] {
        let error = Case::default().set(assignment).expect_err(assignment).to_string();
        assert!(error.contains(why), "{error}");
    }
    let pause = |who: &str, at| {
        let fault = Fault::Pause { who: who.into(), at, lasts: Span::secs(1) };
        Case { faults: vec![fault], ..Case::default() }.text()
    };
    for (text, why) in [
        (pause("node-7", Span::secs(1)), "unknown host or group \"node-7\""),
        (pause("node-0", Span::secs(100)), "before heal"),
        (pause("node-0", Span::secs(60)), "before heal"),
        ("faults:\n  - fault: flood\n".into(), "flood"),
        ("sead: 1\n".into(), "sead"),
    ] {
        let error = Case::parse(&text).expect_err(&text).to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn selectors_match_single_hosts_and_groups() {
    let shape = Shape { zones: 2, balancer: true, ..Shape::default() };
    let of = |who: &str| {
        let hosts = shape.hosts().into_iter().filter(|host| shape.selects(who, *host));
        hosts.map(Member::name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(of("agent-1"), "agent-1");
    assert_eq!(of("agents"), "agent-0 agent-1 agent-2");
    assert_eq!(of("zone-1"), "agent-1 service-1 client-1");
    assert_eq!(of("balancer"), "balancer");
    assert_eq!(of("all").split(' ').count(), 10);
}

#[test]
fn most_generated_faults_start_after_the_warm_up() {
    let (mut before, mut behind) = (0, 0);
    for seed in 0..500 {
        let case = Case::swarm(seed, &Swarm::with_faults());
        for at in case.faults.iter().filter_map(Fault::at) {
            assert!(at < case.heal, "seed {seed}");
            *(if at < case.warm_up { &mut before } else { &mut behind }) += 1;
        }
    }
    assert!(behind > before, "{behind} behind, {before} before");
}
