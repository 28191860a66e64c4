//! A node that is joining a cluster: when it resolves its seed names, and what it reports if it
//! finds no other node.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::admin::http;
use crate::node::kit::{Rig, START, default_config, gossip_settings};
use bytes::BytesMut;
use pico_core::Machine as _;
use pico_core::gossip::wire::{Envelope, Message};
use pico_core::gossip::{Member, NodeId, State, Timing};
use pico_core::host::{Address, Fault, Host as _, Input};
use pico_core::id::{InstanceId, WorkerId};
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::{Departure, JoinError, LogEvent};
use std::net::SocketAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Starts the node at 10.0.0.1.
fn start(seeds: &[&str], abort: bool) -> Rig {
    let mut config = default_config(0);
    config.seeds = seeds.iter().map(|host| ((*host).to_owned(), 8004)).collect();
    config.abort_if_join_fails = abort;
    Rig::start(START, config)
}

/// Completes one of the pending DNS lookups.
fn resolve(rig: &mut Rig, lookup: usize, found: SocketAddr) {
    let (ask, _) = rig.lookups.remove(lookup);
    rig.input(rig.workers.len(), Input::Resolved { ask, result: Ok(vec![found]) });
}

fn has_contacted(rig: &Rig, seed: SocketAddr) -> bool {
    rig.datagrams.iter().any(|(to, _)| *to == seed)
}

/// Takes the node's log events, and returns the seeds that have failed, with the reasons.
fn take_failures(rig: &mut Rig) -> Vec<(String, JoinError)> {
    let failure = |event| {
        if let LogEvent::SeedFailed { seed, why } = event { Some((seed, why)) } else { None }
    };
    rig.log_events.drain(..).filter_map(failure).collect()
}

fn at(host: &str) -> SocketAddr {
    format!("{host}:8004").parse().unwrap()
}

#[test]
fn resolved_seed_is_contacted_without_waiting_for_other_lookups() {
    let mut rig = start(&["slow", "quick"], false);
    let quick = rig.lookups.iter().position(|(_, host)| host == "quick").unwrap();
    resolve(&mut rig, quick, at("10.0.0.7"));
    assert!(has_contacted(&rig, at("10.0.0.7")));
    assert_eq!(rig.lookups[0].1, "slow");
    resolve(&mut rig, 0, at("10.0.0.8"));
    assert!(has_contacted(&rig, at("10.0.0.8")));
}

#[test]
fn failed_seed_lookup_is_retried_with_exponential_backoff() {
    let mut rig = start(&["name"], false);
    let mut times = Vec::new();
    for round in 0..9 {
        while rig.lookups.is_empty() {
            rig.pass(Duration::from_millis(100));
        }
        times.push(rig.now);
        let fails = round < 7;
        rig.resolve(|_| if fails { Err(Fault::NoSuchHost) } else { Ok(vec![at("10.0.0.7")]) });
    }
    let pauses = times.windows(2).map(|two| two[1].since(two[0]).as_secs());
    assert_eq!(pauses.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 30, 30, 30]);
}

#[test]
fn unanswered_seed_lookup_is_repeated_and_either_result_is_used() {
    for answered in 0..2 {
        let mut rig = start(&["name"], false);
        rig.pass(SECOND * 14);
        rig.log_events.clear();
        rig.pass(SECOND);
        assert_eq!(
            take_failures(&mut rig),
            [("name:8004".into(), JoinError::Name(Fault::TimedOut))]
        );
        rig.pass(SECOND);
        assert_eq!(rig.lookups.len(), 2);
        resolve(&mut rig, answered, at("10.0.0.7"));
        rig.pass(SECOND * 10);
        assert!(has_contacted(&rig, at("10.0.0.7")));
    }
}

#[test]
fn node_without_peers_repeatedly_logs_why_each_seed_failed() {
    let join = ["no-name", "10.0.0.7", "stranger", "locked", "myself", "::1"];
    let mut rig = start(&join, false);
    rig.resolve(|host| match host {
        "no-name" => Err(Fault::NoSuchHost),
        "stranger" => Ok(vec![at("10.0.0.8")]),
        "locked" => Ok(vec![at("10.0.0.9")]),
        "myself" => Ok(vec![at("10.0.0.1")]),
        _ => panic!("{host}"),
    });
    let mut stranger = BytesMut::new();
    Envelope { cluster: "another", from: InstanceId(77) }.put(&mut stranger);
    let expected = [
        ("no-name:8004".into(), JoinError::Name(Fault::NoSuchHost)),
        ("10.0.0.7:8004".into(), JoinError::Silent(Fault::Refused)),
        ("stranger:8004".into(), JoinError::Stranger("another".into())),
        ("locked:8004".into(), JoinError::Other),
        ("[::1]:8004".into(), JoinError::Silent(Fault::TimedOut)),
    ];
    for second in 1..=200 {
        rig.pass(SECOND);
        rig.resolve(|_| Err(Fault::NoSuchHost));
        for (dial, to) in std::mem::take(&mut rig.dials) {
            if to == at("10.0.0.8") {
                rig.serve(dial, |_| http(200, &stranger));
            } else if to == at("10.0.0.7") {
                rig.refuse(dial, Fault::Refused);
            } else if to == at("10.0.0.9") {
                rig.refuse(dial, Fault::Reset);
            }
        }
        let failures = take_failures(&mut rig);
        match second {
            5 => assert_eq!(failures.len(), expected.len()),
            15 | 35 | 75 | 155 => assert_eq!(failures, expected, "{second}"),
            _ => assert_eq!(failures, [], "{second}"),
        }
    }
}

#[test]
fn node_that_is_its_own_only_seed_logs_no_warning() {
    let mut rig = start(&["myself", "10.0.0.1"], false);
    for _ in 0..200 {
        rig.resolve(|_| Ok(vec![at("10.0.0.1")]));
        rig.pass(SECOND);
    }
    assert_eq!(rig.log_events, [LogEvent::Joined { nodes: 1, complete: true }]);
}

#[test]
fn stopped_node_does_not_send_a_pending_sync_request() {
    let mut rig = start(&["name"], false);
    rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
    rig.pass(SECOND);
    let (dial, _) = rig.dials.pop().unwrap();
    rig.stall(dial);
    rig.connect(dial);
    assert!(!rig.node.outbox(dial.1).unwrap().is_empty());
    // No time passes, because the request would otherwise time out by itself.
    for message in
        [ToControlPlane::Drain, ToControlPlane::WorkerIdle(WorkerId(0)), ToControlPlane::Closed(0)]
    {
        rig.write_to(Address::Node, pico_core::node::Message::ControlPlane(message));
    }
    assert_eq!(rig.node.deadline(), None);
    assert!(rig.node.outbox(dial.1).is_none());
}

#[test]
fn restarted_peer_is_reported_as_restarted_and_not_as_left() {
    let mut rig = start(&[], false);
    for instance in [5, 6] {
        let member = Member {
            boot: InstanceId(instance),
            generation: instance,
            incarnation: 0,
            state: State::Alive,
            addr: at("10.0.0.5"),
            versions: (1, 1),
            id: NodeId::parse(b"five").unwrap(),
            metadata: gossip_settings(0).metadata,
        };
        let mut bytes = BytesMut::new();
        Envelope { cluster: "pico", from: InstanceId(instance) }.put(&mut bytes);
        Message::Member(member).put(&mut bytes);
        rig.datagram(at("10.0.0.5"), bytes);
    }
    let five = || "five".to_owned();
    let found = LogEvent::NodeFound { node: five(), addr: at("10.0.0.5") };
    let gone = LogEvent::NodeGone { node: five(), why: Departure::Restarted };
    assert_eq!(rig.log_events[1..], [found.clone(), gone, found], "the events after `Joined`");
}

#[test]
fn failed_join_shuts_the_node_down_only_if_abort_is_set() {
    for abort in [false, true] {
        let mut rig = start(&["name"], abort);
        rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
        rig.pass(Timing::default().catch_up);
        assert_eq!(rig.log_events.contains(&LogEvent::JoinFailed), abort);
        let is_joined = |event: &LogEvent| matches!(event, LogEvent::Joined { .. });
        assert!(!rig.log_events.iter().any(is_joined), "the node lacks its cluster's rules");
        assert_eq!(rig.is_done(), abort);
    }
}

#[test]
fn node_that_drains_while_joining_never_reports_ready() {
    let mut rig = start(&["name"], false);
    rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
    rig.drain();
    rig.pass(Timing::default().catch_up);
    let ready = |event: &LogEvent| matches!(event, LogEvent::Joined { .. });
    assert!(!rig.log_events.iter().any(ready), "{:?}", rig.log_events);
}
