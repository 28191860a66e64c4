//! An agent with many endpoints limits how many it registers concurrently, and queues the rest.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, settings};
use pico_core::Limits;
use pico_core::host::{Fault, Input};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use std::time::Duration;

/// Creates an agent with `times * Limits::dials + 1` listeners, and returns it with that count.
fn crowd(times: usize) -> (Rig, usize) {
    let count = Limits::default().dials * times + 1;
    let names: Vec<String> = (0..count).map(|at| format!("e-{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    (Rig::new(settings(&names)), count)
}

fn take(rig: &mut Rig) -> Vec<ConnId> {
    rig.dials.drain(..).map(|(conn, _)| conn).collect()
}

/// Completes a connection, and returns the endpoint that the agent tries to register on it.
fn endpoint(rig: &mut Rig, conn: ConnId) -> String {
    rig.connect(conn);
    let asked = String::from_utf8_lossy(&rig.out[&conn]).into_owned();
    let line = asked.lines().next().unwrap();
    line.split(['/', ' ']).find(|word| word.starts_with("e-")).unwrap().to_owned()
}

fn online(rig: &mut Rig, conn: ConnId) -> Node {
    let mut node = Node::accept(rig, conn, 0);
    node.pump(rig);
    let online = |event: &LogEvent| matches!(event, LogEvent::Online { .. });
    assert!(rig.take_log_events().iter().any(online));
    node
}

#[test]
fn concurrent_registrations_are_limited_and_start_in_order() {
    let (mut rig, count) = crowd(2);
    let limit = Limits::default().dials;
    assert_eq!(rig.dials.len(), limit);
    let mut asked = Vec::new();
    while let Some((conn, _)) = rig.dials.pop_front() {
        let under_way = rig.dials.len() + 1;
        assert_eq!(under_way, limit.min(count - asked.len()));
        asked.push(endpoint(&mut rig, conn));
        online(&mut rig, conn);
    }
    let all: Vec<String> = (0..count).map(|at| format!("e-{at}")).collect();
    assert_eq!(asked, all);
}

#[test]
#[ignore = "slow"]
fn one_agent_registers_100_000_endpoints() {
    let names: Vec<String> = (0..100_000).map(|at| format!("e-{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut rig = Rig::new(settings(&names));
    let mut count = 0;
    while let Some((conn, _)) = rig.dials.pop_front() {
        rig.connect(conn);
        online(&mut rig, conn);
        count += 1;
    }
    assert_eq!(count, names.len());
}

#[test]
fn registration_holds_its_dial_slot_until_the_first_ping_completes() {
    let (mut rig, _) = crowd(1);
    let conn = take(&mut rig)[0];
    rig.connect(conn);
    assert!(rig.dials.is_empty(), "a TCP connection alone does not free the slot");
    online(&mut rig, conn);
    assert_eq!(rig.dials.len(), 1);
}

#[test]
fn stalled_registration_frees_its_dial_slot_after_one_second() {
    let (mut rig, count) = crowd(1);
    let limits = Limits::default();
    for conn in take(&mut rig) {
        rig.connect(conn);
    }
    rig.wait(limits.slow_dial.saturating_sub(Duration::from_millis(1)));
    assert!(rig.dials.is_empty());
    rig.wait(Duration::from_millis(1));
    assert_eq!(rig.dials.len(), count - limits.dials);
    assert_eq!(rig.take_log_events(), [], "the slow attempts continue");
}

#[test]
fn dial_to_a_second_address_reuses_the_same_dial_slot() {
    let names: Vec<String> = (0..=Limits::default().dials).map(|at| format!("e-{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut settings = settings(&names);
    settings.server.host = "pico.test".into();
    let mut rig = Rig::new(settings);
    let (ask, _) = rig.asks.pop_front().unwrap();
    let result = Ok(vec!["10.0.0.1:8002".parse().unwrap(), "10.0.0.2:8002".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    let first = take(&mut rig);
    assert_eq!(first.len(), Limits::default().dials);
    rig.refuse(first[0]);
    let [(second, to)] = rig.dials.make_contiguous() else { panic!("{:?}", rig.dials) };
    assert_eq!(to.ip().to_string(), "10.0.0.1", "this seed starts with the other address");
    let second = *second;
    rig.refuse(second);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Offline { .. }]));
    let [_, (next, to)] = rig.dials.make_contiguous() else { panic!("{:?}", rig.dials) };
    assert_eq!(to.ip().to_string(), "10.0.0.2");
    let next = *next;
    let last = format!("e-{}", Limits::default().dials);
    assert_eq!(endpoint(&mut rig, next), last, "a first attempt precedes a retry");
}

/// When a node dies, the agent has to reconnect all of its tunnels at the same time.
#[test]
fn failing_listeners_do_not_delay_the_reconnection_of_others() {
    let (mut rig, count) = crowd(2);
    let limit = Limits::default().dials;
    let mut held = Vec::new();
    while let Some((conn, _)) = rig.dials.pop_front() {
        rig.connect(conn);
        held.push(online(&mut rig, conn));
    }
    held.drain(..).for_each(|node| rig.lose(node.conn));
    let begun = rig.now;
    let (mut back, mut dialled) = (0, 0);
    while back < count - BROKEN {
        rig.redial();
        assert!(rig.dials.len() <= limit, "{}", rig.dials.len());
        let (conn, _) = rig.dials.pop_front().unwrap();
        dialled += 1;
        let name = endpoint(&mut rig, conn);
        let number: usize = name.strip_prefix("e-").unwrap().parse().unwrap();
        if number < BROKEN {
            rig.input(Input::Lost { conn, fault: Fault::Reset });
        } else {
            online(&mut rig, conn);
            back += 1;
        }
    }
    assert!(
        rig.now - begun <= Duration::from_millis(100),
        "failing listeners do not delay the others"
    );
    assert!(dialled <= count + BROKEN, "failing listeners redial too often: {dialled}");
}

/// The number of listeners whose reconnection attempts always fail.
const BROKEN: usize = 100;

#[test]
fn queued_registrations_do_not_delay_shutdown() {
    let (mut rig, _) = crowd(1);
    let limit = rig.dials.len();
    rig.drain();
    assert!(rig.done);
    assert_eq!(rig.closed.len(), limit);
    assert!(rig.dials.is_empty());
}

#[test]
fn attempt_keeps_its_place_while_the_server_works_off_a_queue() {
    let mut rig = Rig::new(settings(&["a", "b"]));
    let [first, second] = take(&mut rig)[..] else { panic!("each listener dials") };
    rig.connect(first);
    rig.connect(second);
    rig.wait(Limits::default().handshake_timeout.saturating_sub(Duration::from_millis(500)));
    online(&mut rig, first);
    rig.wait(Duration::from_secs(1));
    assert!(!rig.closed.contains(&second));
    rig.wait(Duration::from_secs(1));
    assert!(rig.closed.contains(&second), "the queue has stopped advancing");
}
