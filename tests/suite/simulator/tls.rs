//! Simulator tests of TLS, using the production code with mock cryptography.

use crate::simulator::kit::{complete, play, records};
use pico_core::host::Port;
use pico_core::log_event::{LogEvent, TlsError};
use pico_sim::case::{Case, Fault, Load, Member, Role, Shape, Span, Way};
use pico_sim::kernel::Trace;
use pico_sim::run::{HANDSHAKES, Run};
use std::collections::BTreeSet;

/// Returns a TLS case with one node, one agent and one client that sends a few requests.
fn case(faults: Vec<Fault>) -> Case {
    let shape =
        Shape { agents: 1, endpoints: 1, clients: 1, lanes: 1, tls: true, ..Shape::default() };
    let load = Load { requests: 4, late: 1, kinds: BTreeSet::new(), ..Load::default() };
    Case { shape, load, faults, ..Case::default() }
}

/// Returns a fault that stalls the client's first connection during its TLS handshake.
fn stall(lasts: Option<Span>) -> Fault {
    Fault::Stall { who: "client-0".into(), dial: 0, way: Way::Up, byte: 100, lasts }
}

#[test]
fn run_with_tls_is_deterministic() {
    let [one, two] = [(); 2].map(|()| play(case(Vec::new())));
    assert_eq!(one.world.trace().sum(), two.world.trace().sum());
    assert!(one.world.trace().lines().iter().any(|line| line.contains("Negotiated")));
    assert!(records(&one).into_iter().all(complete));
}

#[test]
fn client_in_a_handshake_is_served_during_the_shutdown_of_a_member() {
    let stop = Fault::Stop { who: "node-1".into(), at: Span::secs(8), back: None, apart: None };
    let mut case = case(vec![stall(Some(Span::secs(4))), stop]);
    case.shape.nodes = 2;
    case.warm_up = Span::secs(6);
    case.shape.drain_delay = Span::default();
    case.load = Load { requests: 1, late: 0, ..case.load };
    let run = play(case);
    let [record] = records(&run)[..] else { panic!("one request") };
    assert_eq!(record.to.map(|to| to.ip()), Some(Member { role: Role::Node, at: 1 }.ip()));
    assert!(record.ended > record.began + Span::secs(3).0, "{record:?}");
    assert!(complete(record), "{record:?}");
}

#[test]
fn stalled_handshake_times_out_without_affecting_other_clients() {
    let run = play(case(vec![stall(None)]));
    let records = records(&run);
    let lost = records.iter().filter(|record| !complete(record)).count();
    assert_eq!((lost, records.len()), (1, 5), "{records:?}");
    let took = records[0].ended.since(records[0].began);
    assert!((9..12).contains(&took.as_secs()), "{took:?}");
}

#[test]
fn handshakes_above_the_port_limit_are_queued() {
    let mut case = case(Vec::new());
    case.shape.workers = 1;
    // Open 64 connections at once, each of which stalls for two seconds during its handshake.
    case.load = Load { requests: 64, every: Span::micros(1), ..case.load };
    case.faults.extend((0..64).map(|dial| {
        let (who, lasts) = ("client-0".into(), Some(Span::secs(2)));
        Fault::Stall { who, dial, way: Way::Up, byte: 100, lasts }
    }));
    assert!(records(&play(case.clone())).into_iter().all(complete));
    case.heal = Span::secs(2);
    let mut run = Run::new(case, Trace::default());
    let worker = run.instances.of(Role::Node).next().expect("the value exists").workers()[0];
    run.run_fault_phase();
    assert_eq!(run.world.handshakes(worker, Port::Proxy), HANDSHAKES);
}

#[test]
fn certificates_are_rejected_only_while_the_date_is_wrong() {
    for back in [false, true] {
        let (who, by) = ("agents".into(), Span::secs(400 * 86_400));
        let wrong = Fault::WrongDate { who, at: Span::default(), lasts: Span::secs(20), by, back };
        let run = play(case(vec![wrong]));
        let refused = |event: &LogEvent| {
            matches!(
                event,
                LogEvent::TlsFailed { why: TlsError::Refused(45), port: Port::Upstream, .. }
            )
        };
        let mut log_events = run.world.log_events().iter();
        assert!(log_events.any(|(_, _, event)| refused(event)), "{:?}", run.world.log_events());
        assert!(complete(records(&run).last().expect("the late request was sent")));
    }
}
