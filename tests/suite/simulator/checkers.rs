//! Tests that the invariant checkers detect violations. Most tests inject more faults than the case
//! that the checkers see declares.

use core::net::SocketAddr;
use pico_core::node::Message;
use pico_sim::case::{Case, Chance, Fault, Link, Load, Member, Role, Shape, Span, Traffic};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use std::fs;
use std::path::PathBuf;

/// Creates a run of the case `declared` as modified by `real`. The checkers see only the unmodified
/// case.
fn with_hidden_faults(declared: &Case, real: impl FnOnce(&mut Case)) -> Run {
    let mut case = declared.clone();
    real(&mut case);
    let mut run = Run::new(case, Trace::default());
    run.case = declared.clone();
    run
}

/// Finishes a run, asserts that it violates the invariant `number`, and returns the details.
fn expect_violation(mut run: Run, number: u8) -> String {
    run.run_to_end();
    let violation = run.violation().expect("a checker reports a violation");
    assert_eq!(violation.invariant.number, number, "{violation}");
    violation.detail.clone()
}

/// Returns a case with three nodes that run only gossip.
fn gossip() -> Case {
    let shape = Shape { nodes: 3, gossip_only: true, ..Shape::default() };
    Case { shape, heal: Span::secs(30), ..Case::default() }
}

/// Returns the gossip-only case with 1% packet loss, so that the checkers tolerate suspected nodes.
fn lossy() -> Case {
    let link = Link { loss: Chance::percent(1), ..Link::default() };
    Case { link, ..gossip() }
}

fn cut(from: &str, to: &str, at: Span, lasts: Span) -> Fault {
    let (from, to) = (from.into(), to.into());
    Fault::Cut { from, to, both: true, only: Traffic::All, at, lasts, flaps: None }
}

fn gossip_addr(at: usize) -> SocketAddr {
    SocketAddr::new(Member { role: Role::Node, at }.ip(), 8004)
}

#[test]
fn partition_that_outlasts_heal_violates_convergence() {
    let run = with_hidden_faults(&lossy(), |case| {
        case.heal = Span::secs(3_600);
        case.faults.push(cut("node-0", "node-1,node-2", Span::secs(20), Span::secs(3_000)));
    });
    let detail = expect_violation(run, 3);
    assert!(detail.contains("is missing"), "{detail}");
}

#[test]
fn unreplicated_log_violates_convergence() {
    let churn = Fault::Churn { who: "node-0".into(), at: Span::secs(20), endpoints: 20_000 };
    let run = with_hidden_faults(&Case { faults: vec![churn], ..gossip() }, |case| {
        case.heal = Span::secs(3_600);
        let (from, to) = ("node-0".into(), "node-1,node-2".into());
        let (only, at, lasts) = (Traffic::Streams, Span::secs(19), Span::secs(3_000));
        case.faults.push(Fault::Cut { from, to, both: true, only, at, lasts, flaps: None });
    });
    let detail = expect_violation(run, 3);
    assert!(detail.contains("has replicated the log of"), "{detail}");
}

#[test]
fn nodes_must_converge_even_after_all_seed_nodes_have_died() {
    let gone = |at: usize| Fault::Crash {
        who: format!("node-{at}"),
        at: Span::secs(20),
        back: None,
        renamed: false,
    };
    let shape = Shape { nodes: 5, ..gossip().shape };
    let declared = Case { shape, faults: (0..3).map(gone).collect(), ..lossy() };
    let mut whole = with_hidden_faults(&declared, |_| {});
    whole.run_to_end();
    assert_eq!(whole.violation(), None);
    let run = with_hidden_faults(&declared, |case| {
        case.heal = Span::secs(3_600);
        case.faults.push(cut("node-4", "node-3", Span::secs(15), Span::secs(3_000)));
    });
    let detail = expect_violation(run, 3);
    assert!(detail.contains("is missing"), "{detail}");
}

#[test]
fn malformed_packet_without_a_fault_violates_isolation() {
    let mut run = with_hidden_faults(&gossip(), |_| {});
    run.warm_up();
    run.world.inject(gossip_addr(98), gossip_addr(0), b"nonsense");
    let detail = expect_violation(run, 4);
    assert!(detail.contains("no fault injects"), "{detail}");
}

#[test]
fn suspicion_without_a_disruptive_fault_violates_isolation() {
    let run = with_hidden_faults(&gossip(), |case| {
        let (at, lasts) = (Span::secs(10), Span::secs(2));
        case.faults.push(Fault::Pause { who: "node-0".into(), at, lasts });
    });
    let detail = expect_violation(run, 4);
    assert!(detail.contains("intruders alone"), "{detail}");
}

#[test]
fn suspicion_long_after_heal_is_a_violation() {
    let declared = Case { faults: vec![Fault::Drift { who: "node-0".into(), ppm: 1 }], ..gossip() };
    let run = with_hidden_faults(&declared, |case| {
        case.heal = Span::secs(3_600);
        let (at, lasts) = (Span::secs(100), Span::secs(2));
        case.faults.push(Fault::Pause { who: "node-0".into(), at, lasts });
    });
    let detail = expect_violation(run, 5);
    assert!(detail.contains("no fault is active"), "{detail}");
}

#[test]
fn datagram_above_the_mtu_is_a_violation() {
    let run = with_hidden_faults(&gossip(), |case| case.link.mtu = 60);
    let detail = expect_violation(run, 5);
    assert!(detail.contains("too long"), "{detail}");
}

#[test]
fn agent_without_a_tunnel_30_seconds_after_a_node_crash_is_a_violation() {
    let shape =
        Shape { nodes: 2, agents: 6, tunnels: 1, endpoints: 1, clients: 1, ..Shape::default() };
    let crash =
        Fault::Crash { who: "node-1".into(), at: Span::secs(30), back: None, renamed: false };
    let load = Load { requests: 1, late: 1, ..Load::default() };
    let (warm_up, heal) = (Span::secs(15), Span::secs(120));
    let declared = Case { shape, load, warm_up, heal, faults: vec![crash], ..Case::default() };
    let run = with_hidden_faults(&declared, |case| {
        case.faults.push(cut("agents", "nodes", Span::secs(30), Span::secs(80)));
    });
    let detail = expect_violation(run, 14);
    assert!(detail.contains("no tunnel 30 s later"), "{detail}");
}

#[test]
fn node_that_gets_all_agents_of_a_dead_node_is_a_violation() {
    let case = "
        shape: { nodes: 4, agents: 200, endpoints: 1, clients: 1, tunnels: 1, workers: 1 }
        load: { requests: 0, late: 0 }
        warm-up: 35s
        heal: 75s
        faults: [{ fault: crash, who: node-0, at: 40s }]";
    let run = with_hidden_faults(&parse(case), |case| {
        case.faults.push(cut("agents", "node-1,node-2", Span::secs(0), Span::secs(75)));
        // All agents start at the node that dies.
        case.faults.push(cut("agents", "node-3", Span::secs(0), Span::secs(38)));
    });
    let detail = expect_violation(run, 14);
    assert!(detail.contains("reconnected to one node"), "{detail}");
}

#[test]
fn node_that_exits_by_itself_is_a_violation() {
    let mut case = parse("shape: { nodes: 1 }\nload: { requests: 0, late: 0 }\nwarm-up: 5s");
    // Without any fault, invariant 4 would report first that the node announces its departure.
    case.faults.push(Fault::Drift { who: "node-0".into(), ppm: 1 });
    let mut run = Run::new(case, Trace::default());
    run.warm_up();
    let node = run.instances.of(Role::Node).next().expect("a node").machines[0];
    run.world.send(node, Message::drain());
    let detail = expect_violation(run, 49);
    assert!(detail.contains("node-0 exited by itself"), "{detail}");
}

/// Two replicas of one endpoint, of which the second loses power.
const LOST_REPLICA: &str = r#"
    shape: { agents: 2, endpoints: 1, clients: 1, lanes: 64 }
    load: { requests: 400, every: 100ms, body-bytes: 200, kinds: [] }
    faults: [{ fault: power-loss, who: "agent-1,service-1", at: 5s }]"#;

#[test]
fn lost_replica_excuses_only_the_requests_that_were_sent_to_it() {
    let run = Run::play(parse(LOST_REPLICA), Trace::default());
    assert_eq!(run.violation(), None);
    let requests = run.verdicts.report().requests;
    assert!((1..=20).contains(&requests.excused()), "{requests:?}");
}

#[test]
fn lost_replica_does_not_excuse_errors_of_the_other() {
    let run = with_hidden_faults(&parse(LOST_REPLICA), |case| {
        let (at, lasts) = (Span::secs(10), Span::secs(5));
        case.faults.push(Fault::Sick { who: "service-0".into(), at, lasts });
    });
    let detail = expect_violation(run, 19);
    assert!(detail.contains("503"), "{detail}");
}

#[test]
fn unrelated_faults_and_unused_quotas_do_not_excuse_an_outage() {
    let case = "
        shape:
          nodes: 2
          agents: 12
          endpoints: 12
          accept-every: 3h
          quotas: { upstream.quota.endpoint.tunnels: 10 }
        load: { requests: 60, every: 500ms, body-bytes: 200, kinds: [] }
        warm-up: 0s
        faults:
          - { fault: drift, who: agent-0, ppm: 1 }
          - { fault: pause, who: node-1, at: 1s, lasts: 1ms }
          - { fault: names, who: clients, answer: partial, at: 0s, lasts: 60s }";
    let detail = expect_violation(Run::new(parse(case), Trace::default()), 6);
    assert!(detail.contains("no route was available"), "{detail}");
}

#[test]
fn no_exemption_lifts_an_expectation() {
    for (expect, unmet) in [
        ("{ failed: 100, median: 1s, p99: 30s, max: 30s }", None),
        ("{ failed: 0 }", Some("expect.failed")),
        ("{ median: 1us }", Some("expect.median")),
        ("{ p99: 10ms }", Some("expect.p99")),
        ("{ max: 5s }", Some("expect.max")),
    ] {
        let case = parse(&format!("{LOST_REPLICA}\n    expect: {expect}"));
        let run = Run::play(case, Trace::default());
        assert_eq!(run.violation().map(|it| it.invariant.name), unmet, "{expect}");
    }
}

#[test]
fn every_known_failure_occurs_in_its_case() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../known");
    // The directory exists only while there are known failures.
    for file in fs::read_dir(folder).into_iter().flatten() {
        let path = file.expect("the directory can be listed").path();
        let run = Run::play(Case::load(&path).expect("the case is valid"), Trace::default());
        assert_eq!(run.violation(), None, "{path:?}");
        let name = path.file_stem().expect("a file").to_string_lossy();
        let counts = serde_json::json!(run.verdicts.report().known_failures);
        assert!(counts[&*name].is_u64(), "{name} is fixed, so remove it: {counts}");
    }
}

fn parse(text: &str) -> Case {
    Case::parse(text).expect("the case is valid")
}

/// Returns a case with one node, an operator who queries its admin port, and minimal load.
fn with_operator() -> Case {
    let shape = Shape { agents: 1, endpoints: 1, clients: 1, operator: true, ..Shape::default() };
    let load = Load { requests: 1, late: 1, ..Load::default() };
    Case { shape, load, warm_up: Span::secs(5), heal: Span::secs(60), ..Case::default() }
}

#[test]
fn late_status_response_is_a_violation() {
    let run = with_hidden_faults(&with_operator(), |case| {
        let (at, lasts) = (Span::secs(20), Span::secs(30));
        case.faults.push(Fault::Pause { who: "node-0".into(), at, lasts });
    });
    let detail = expect_violation(run, 15);
    // The operator's first query after the pause is random, so any status can be the late one.
    let seconds = detail.rsplit("after ").next().and_then(|it| it.strip_suffix('s')?.parse().ok());
    assert!(seconds > Some(29.0), "{detail}");
}

#[test]
fn unfinished_status_query_is_a_violation() {
    let run = with_hidden_faults(&with_operator(), |case| {
        case.heal = Span::secs(3_600);
        case.faults.push(cut("operator", "node-0", Span::secs(30), Span::secs(3_000)));
    });
    let detail = expect_violation(run, 15);
    assert!(detail.contains("never finished"), "{detail}");
}
