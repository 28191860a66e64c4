//! Tests of the simulated clients, services and load balancer, connected directly without Pico.

mod scene;

use core::time::Duration;
use pico_core::Seed;
use pico_sim::actors::{ClientConfig, Defect, End, Outcome, Plan, Target, Workload};
use pico_sim::case::{Kind, Load, Span};
use scene::Weather::{Calm, Rough};
use scene::{Play, Scene, is_planned};
use std::collections::{BTreeMap, BTreeSet};

const REQUESTS: u64 = 40;

fn load() -> Load {
    Load { requests: REQUESTS, ..Load::default() }
}

fn only(kinds: &[Kind]) -> Load {
    Load { kinds: kinds.iter().copied().collect(), ..load() }
}

/// Asserts that every request finished exactly once and as planned, and that no service received
/// wrong data.
fn check_without_faults(number: u64, play: &Play) {
    let mut ended: BTreeMap<u64, usize> = BTreeMap::new();
    for record in play.records() {
        *ended.entry(record.id).or_default() += 1;
        let plan = play.work.plan(record.id);
        assert!(is_planned(record, &plan), "seed {number}: {record:#?}\n{plan:#?}");
        assert!(record.due <= record.began && record.began <= record.ended, "{record:#?}");
        assert!(record.gap < Duration::from_secs(1), "seed {number}: {record:#?}\n{plan:#?}");
        if let Outcome::Complete { service } = &record.outcome {
            assert_eq!(record.received, plan.body_len(), "seed {number}: {record:#?}");
            let answered = play.arrivals().any(|(served, arrival)| {
                served == service && arrival.id == record.id && arrival.end == End::Answered
            });
            assert!(answered, "seed {number}: {record:#?}");
        }
    }
    assert!(ended.values().all(|count| *count == 1), "seed {number}: {ended:?}");
    assert_eq!(ended.len(), play.work.load.ids(false).count(), "seed {number}");
    assert_eq!(play.strays(), [], "seed {number}");
    for (_, arrival) in play.arrivals() {
        assert_eq!(arrival.wrong, None, "seed {number}: {arrival:#?}");
        assert_ne!(arrival.end, End::Open, "seed {number}: {arrival:#?}");
    }
}

/// Asserts that every request finished exactly once, and that no wrong data arrived unless it was
/// planned.
fn check_with_faults(number: u64, play: &Play) {
    let ended: BTreeSet<u64> = play.records().iter().map(|record| record.id).collect();
    assert_eq!(play.records().len() as u64, REQUESTS, "seed {number}");
    assert_eq!(ended.len() as u64, REQUESTS, "seed {number}");
    for record in play.records() {
        let babbled = play.work.plan(record.id).is(Kind::ServiceBabbles);
        let wrong = matches!(record.outcome, Outcome::Wrong(_));
        assert!(babbled || !wrong, "seed {number}: {record:#?}");
    }
    assert_eq!(play.strays(), [], "seed {number}");
    for (_, arrival) in play.arrivals() {
        let record = play.records().iter().find(|record| record.id == arrival.id);
        assert_eq!(arrival.wrong, None, "seed {number}: {arrival:#?}\n{record:#?}");
    }
}

#[test]
fn all_request_kinds_end_as_planned_without_faults() {
    let (mut seen, mut unlucky) = (BTreeSet::new(), 0);
    for number in 0..100 {
        let play = Scene::new(load(), Calm).play(number);
        check_without_faults(number, &play);
        assert_eq!(play.world.net().open(), 0, "seed {number}");
        for record in play.records() {
            seen.extend(play.work.plan(record.id).kinds.iter().copied());
            unlucky += usize::from(record.behind.is_some());
        }
    }
    assert_eq!(seen.len(), Kind::ALL.len(), "{seen:?}");
    assert!(unlucky > 100, "{unlucky} requests were pipelined");
}

#[test]
fn each_request_kind_ends_as_planned_in_isolation() {
    for (number, kind) in (0..).zip(Kind::ALL) {
        let load = Load { requests: 300, ..only(&[kind]) };
        let play = Scene::new(load, Calm).play(number);
        check_without_faults(number, &play);
        let met = play.records().iter().filter(|r| play.work.plan(r.id).is(kind)).count();
        assert!(met > 0, "{kind:?}");
    }
}

#[test]
fn open_loop_requests_start_on_schedule() {
    for number in 0..30 {
        let every = Duration::from_millis(20);
        let load = Load { every: Span(every), ..load() };
        let play = Scene::new(load, Calm).play(number);
        check_without_faults(number, &play);
        for record in play.records() {
            let due = pico_core::Instant::ZERO
                + every * u32::try_from(record.id).expect("the request ID fits in a u32");
            let late = record.began.since(due);
            assert!(due <= record.due && late < Duration::from_millis(1), "{record:#?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn requests_finish_without_corruption_under_faults() {
    let (mut hits, mut outcomes) = (0, BTreeSet::new());
    for number in 0..200 {
        let named = number % 2 == 0;
        let play = Scene { named, ..Scene::new(load(), Rough(6)) }.play(number);
        hits += play.world.net().counts().hits;
        check_with_faults(number, &play);
        let name =
            |outcome: &Outcome| format!("{outcome:?}").split([' ', '(']).next().map(str::to_owned);
        outcomes.extend(play.records().iter().filter_map(|record| name(&record.outcome)));
    }
    assert!(hits > 100, "{hits} faults");
    assert_eq!(outcomes.len(), 6, "{outcomes:?}");
}

#[test]
fn requests_end_as_planned_through_a_load_balancer() {
    for number in 0..pico_support::effort::of(10, 100, 100) {
        let scene = Scene { balanced: true, ..Scene::new(load(), Calm) };
        let play = scene.play(number);
        check_without_faults(number, &play);
        let proxied_conns = play.balancer().proxied_conns();
        assert!(proxied_conns.iter().all(|proxied| proxied.made && proxied.dials.len() == 1));
        let nodes: BTreeSet<usize> = proxied_conns.iter().map(|p| p.dials[0].0).collect();
        assert_eq!(nodes.len(), 2, "seed {number}: connections are assigned round-robin");
    }
}

#[test]
fn requests_through_a_load_balancer_finish_without_corruption_under_faults() {
    for number in 0..pico_support::effort::of(4, 40, 200) {
        let play = Scene { balanced: true, ..Scene::new(load(), Rough(10)) }.play(number);
        check_with_faults(number, &play);
    }
}

#[test]
fn load_balancer_removes_an_unready_node_after_a_delay_and_restores_it() {
    let scene = Scene { balanced: true, ..Scene::new(Load { requests: 0, ..load() }, Calm) };
    let mut play = scene.set(1);
    let after = |play: &mut Play, millis| {
        play.world.run(play.world.now() + Duration::from_millis(millis), |_| false);
        [0, 1].map(|node| play.balancer().uses(node))
    };
    assert_eq!(after(&mut play, 0), [true, true]);
    let door = play.doors[1];
    play.world.send(door, true);
    assert_eq!(
        after(&mut play, 2_500),
        [true, true],
        "the load balancer removes a node only after a delay"
    );
    assert_eq!(after(&mut play, 3_000), [true, false]);
    play.world.send(door, false);
    assert_eq!(after(&mut play, 1_500), [true, true]);
}

#[test]
#[ignore = "slow"]
fn load_balancer_tries_another_node_after_a_failed_connect() {
    let mut again = 0;
    for number in 0..60 {
        let play = Scene { balanced: true, ..Scene::new(load(), Rough(40)) }.play(number);
        let proxied_conns = play.balancer().proxied_conns().iter();
        again += proxied_conns.filter(|proxied| proxied.dials.len() == 2 && proxied.made).count();
    }
    assert!(again > 5, "{again} connections were made at the second node");
}

/// Runs 20 seeds against a service with `defect`, and returns the numbers of wrong responses and of
/// stray responses that the client detected.
fn found(defect: Defect, load: &Load) -> (usize, usize) {
    let (mut wrong, mut strays) = (0, 0);
    for number in 0..20 {
        let play = Scene { defect, ..Scene::new(load.clone(), Calm) }.play(number);
        let is_wrong = |outcome: &Outcome| matches!(outcome, Outcome::Wrong(_));
        wrong += play.records().iter().filter(|record| is_wrong(&record.outcome)).count();
        strays += play.strays().len();
    }
    (wrong, strays)
}

#[test]
fn client_detects_each_service_defect() {
    let load = only(&[Kind::Pipelined, Kind::Events, Kind::Upgrade]);
    assert_eq!(found(Defect::None, &load), (0, 0));
    for defect in [Defect::FlipsBit, Defect::PretendsComplete, Defect::Reorders] {
        let (wrong, _) = found(defect, &load);
        assert!(wrong > 20, "{defect:?}: {wrong} of {}", 20 * REQUESTS);
    }
    let (wrong, strays) = found(Defect::AnswersTwice, &load);
    assert!(wrong > 0 && strays > 20, "{wrong} wrong, {strays} strays");
}

#[test]
fn disabling_a_request_kind_does_not_change_other_plans() {
    let seed = Seed::from_u64(5);
    let of =
        |load: &Load| -> Vec<Plan> { (0..400).map(|id| Plan::of(&seed, id, load, 3)).collect() };
    let all = of(&load());
    for kind in Kind::ALL {
        let kinds = load().kinds.into_iter().filter(|other| *other != kind).collect();
        let without = of(&Load { kinds, ..load() });
        for (plan, without) in all.iter().zip(&without) {
            let rest: BTreeSet<Kind> = plan.kinds.iter().copied().filter(|k| *k != kind).collect();
            assert_eq!(rest, without.kinds, "{kind:?}");
            assert!(plan.is(kind) || plan == without, "{kind:?}: {plan:?}\n{without:?}");
        }
    }
}

#[test]
fn dropping_a_request_does_not_reassign_other_requests() {
    let ids = |load: &Load, share| {
        let work = Workload::new(Seed::from_u64(1), vec!["one".into()], load.clone());
        ClientConfig::new(work, false, (share, 3), 2, Target::Addresses(Vec::new())).ids
    };
    let dropped = Load { only: (0..REQUESTS).filter(|id| *id != 7).collect(), ..load() };
    for share in 0..3 {
        let mut expected = ids(&load(), share);
        expected.retain(|id| *id != 7);
        assert_eq!(ids(&dropped, share), expected);
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for number in 0..10 {
        let scene = Scene { balanced: true, ..Scene::new(load(), Rough(6)) };
        let [one, two] = [(); 2].map(|()| scene.play(number).world.trace().sum());
        assert_eq!(one, two, "seed {number}");
    }
}
