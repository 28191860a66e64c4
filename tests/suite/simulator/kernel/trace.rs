//! Tests of a run's trace: its hash, and the optional record of every step.

use super::kit::{
    LEFT, Puppet, RIGHT, Saw, Stage, add_puppet, add_puppet_at, address_of, bytes, calm, worker,
};
use core::time::Duration;
use pico_sim::case::{Answer, Case, Chance, Fault, Link, Member, Span, Traffic, Way};
use pico_sim::kernel::{Entry, MachineId, Trace};
use std::collections::BTreeMap;

const MS: Duration = Duration::from_millis(1);

fn rough(seed: u64) -> Case {
    let link = Link { loss: Chance::percent(3), jitter: Span::millis(2), ..calm().link };
    Case { seed, link, ..calm() }
}

/// Simulates two pairs of hosts that use streams, datagrams, DNS lookups, timers and messages.
fn talk(case: &Case, trace: Trace) -> (Stage, [MachineId; 2]) {
    let mut stage = Stage::traced(case, trace);
    let others = [LEFT, RIGHT].map(|member| Member { at: 1, ..member });
    let others = others.map(|member| add_puppet(&mut stage.world, member));
    add_puppet_at(&mut stage.world, LEFT, worker(0), "neighbour");
    let goal = address_of(Member { at: 1, ..RIGHT });
    for (machine, to) in [(stage.left, address_of(RIGHT)), (others[0], goal)] {
        let puppet = stage.world.host_mut::<Puppet>(machine);
        for _ in 0..2 {
            let conn = puppet.dial(to);
            puppet.say(conn, &bytes(100_000));
            puppet.finish(conn);
        }
        puppet.send_datagram(to, b"hello");
        puppet.ask("pico.test");
        puppet.wake_in(MS * 20);
        puppet.post(worker(0), 1);
    }
    stage.pass(Duration::from_secs(20));
    (stage, others)
}

fn sum(case: &Case) -> u64 {
    talk(case, Trace::default()).0.world.trace().sum()
}

#[test]
fn trace_hash_is_determined_by_the_case_and_seed() {
    for seed in 0..10 {
        assert_eq!(sum(&rough(seed)), sum(&rough(seed)), "seed {seed}");
        assert_ne!(sum(&rough(seed)), sum(&rough(seed + 1)), "seed {seed}");
    }
}

#[test]
fn the_hash_of_a_run_is_the_same_on_every_machine_and_in_every_build() {
    // Update the pinned hash only when the kernel's use of random numbers changes.
    assert_eq!(format!("{:016x}", sum(&rough(7))), PINNED);
}

#[test]
fn untriggered_fault_does_not_change_the_trace() {
    let who = || "client-1".to_owned();
    let (at, lasts) = (Span::millis(5), Span::secs(5));
    let (from, to, both) = ("clients".to_owned(), "nodes".to_owned(), true);
    let (only, flaps) = (Traffic::All, Some(Span::millis(3)));
    let link = Link { loss: Chance::percent(50), ..Link::default() };
    let never = [
        Fault::Reset { who: who(), dial: 0, way: Way::Up, byte: 200_000 },
        Fault::Stall { who: who(), dial: 9, way: Way::Down, byte: 0, lasts: None },
        Fault::Refuse { who: who(), dial: 2 },
        Fault::Blackhole { who: who(), dial: 1_000 },
        Fault::Pause { who: "agents".into(), at, lasts },
        Fault::Slow { who: who(), at: Span::secs(30), lasts, times: 100 },
        Fault::Drift { who: "balancer".into(), ppm: 100 },
        Fault::Names { who: who(), at: Span::secs(1), lasts, answer: Answer::Fails },
        Fault::Cut { from: from.clone(), to: to.clone(), both, only, at, lasts, flaps },
        Fault::Weather { from, to, both, at, lasts, link: link.into() },
    ];
    let usual = sum(&rough(3));
    for fault in never {
        let faults = vec![fault];
        assert_eq!(sum(&Case { faults: faults.clone(), ..rough(3) }), usual, "{faults:?}");
    }
}

#[test]
fn fault_on_one_host_does_not_affect_unrelated_hosts() {
    let who = || "client-0".to_owned();
    let (at, lasts) = (Span::millis(5), Span::secs(5));
    let (from, to, both) = ("client-0".to_owned(), "service-0".to_owned(), true);
    let link = Link { loss: Chance::percent(50), ..Link::default() };
    let faults = [
        Fault::Reset { who: who(), dial: 0, way: Way::Up, byte: 5_000 },
        Fault::Refuse { who: who(), dial: 1 },
        Fault::Pause { who: who(), at, lasts },
        Fault::Cut {
            from: from.clone(),
            to: to.clone(),
            both,
            only: Traffic::All,
            at,
            lasts,
            flaps: None,
        },
        Fault::Weather { from, to, both, at, lasts, link: link.into() },
    ];
    let others = |faults: &[Fault]| {
        let case = Case { faults: faults.to_vec(), ..rough(3) };
        let (stage, others) = talk(&case, Trace::recorded());
        let steps = stage.world.trace().steps().iter();
        let of = |machine: MachineId| {
            let steps = steps.clone().filter(|step| step.machine == machine);
            let texts = |entries: &[Entry]| {
                entries.iter().map(|entry| entry.text.clone()).collect::<Vec<_>>()
            };
            steps.map(|s| (s.at, texts(&s.inputs), texts(&s.actions))).collect::<Vec<_>>()
        };
        (of(stage.left), others.map(of))
    };
    let (own, usual) = others(&[]);
    for fault in faults {
        let (hit, spared) = others(std::slice::from_ref(&fault));
        assert_ne!(hit, own, "{fault:?}");
        assert_eq!(spared, usual, "{fault:?}");
    }
}

#[test]
fn recording_steps_does_not_change_the_trace_hash() {
    let case = rough(5);
    let (stage, _) = talk(&case, Trace::recorded());
    assert_eq!(stage.world.trace().sum(), sum(&case));
    assert!(talk(&case, Trace::default()).0.world.trace().steps().is_empty());
}

#[test]
fn each_input_names_the_step_that_caused_it() {
    let (stage, _) = talk(&rough(1), Trace::recorded());
    let trace = stage.world.trace();
    let steps: BTreeMap<u64, _> = trace.steps().iter().map(|step| (step.serial, step)).collect();
    let mut kinds = BTreeMap::new();
    for step in trace.steps() {
        for Entry { text, cause, .. } in &step.inputs {
            let cause = steps[&cause.unwrap_or_else(|| panic!("{text} has no cause"))];
            assert!(cause.serial <= step.serial && cause.at <= step.at);
            let kind = text.split([' ', '(']).next().unwrap_or_default();
            let said =
                |what: &str| cause.actions.iter().any(|action| action.text.starts_with(what));
            let fits = match kind {
                "Accepted" | "Connected" => said("Dial"),
                "Received" => cause.machine != step.machine,
                "Datagram" => said("Datagram"),
                "Letter" => said("Letter") && cause.machine != step.machine,
                "Resolved" => said("Resolve") && cause.machine == step.machine,
                _ => true,
            };
            assert!(fits, "{text} was caused by {cause:?}");
            *kinds.entry(kind).or_insert(0) += 1;
        }
    }
    for kind in ["Accepted", "Connected", "Received", "Eof", "Sent", "Datagram", "Letter"] {
        assert!(kinds.contains_key(kind), "{kind} is missing: {kinds:?}");
    }
    assert!(!trace.lines().is_empty());
}

#[test]
fn external_message_has_no_cause() {
    let mut stage = Stage::traced(&calm(), Trace::recorded());
    stage.world.send(stage.left, 7_u64);
    stage.pass(MS);
    assert!(stage.see(stage.left).has(&Saw::Letter(7)));
    let inputs: Vec<_> = stage.world.trace().steps().iter().flat_map(|s| &s.inputs).collect();
    let found: Vec<_> = inputs.iter().map(|entry| (&entry.text[..], entry.cause)).collect();
    assert_eq!(found, [("Letter(7)", None)]);
}

const PINNED: &str = "b7b7ae076c243b65";
