//! How a node fetches a snapshot of a log when it is too far behind to replay individual operations
//! (ops).
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::gossip::kit::{among, named, packet};
use pico_core::Machine as _;
use pico_core::gossip::directory::{Op, Replica};
use pico_core::gossip::wire::{self, Message};
use pico_core::gossip::{Action, Input, Member};
use pico_core::id::{InstanceId, QueryId};

#[test]
fn response_to_an_abandoned_snapshot_request_is_ignored() {
    let [owner, other] = [named(2), named(3)];
    let mut node = among(&[owner.clone(), other.clone()]);
    // The peer's ring buffer of ops does not reach back far enough, so the node requests a
    // snapshot.
    let behind = |head| Message::Behind { boot: owner.boot, head };
    let first = consulted(&node.hear(&other, &[behind(10)]));
    // An op from the log's owner advances the replica, so the node abandons the pending snapshot.
    let ops = vec![Op { endpoint: "web".parse().unwrap(), weight: 1 }];
    node.hear(&owner, &[Message::Ops { boot: owner.boot, first: 1, ops }]);
    let second = consulted(&node.hear(&other, &[behind(20)]));
    assert_ne!(first, second);
    let mut answer = |ask, head| {
        let entries = vec![Op { endpoint: "late".parse().unwrap(), weight: 1 }];
        let page = Message::Page { boot: owner.boot, head, last: true, entries };
        let answer = Some(packet(other.boot, &[page]).freeze());
        node.gossip.handle(node.now, Input::Answered { ask, answer });
        node.gossip.directory(owner.boot).map(Replica::head)
    };
    assert_eq!(answer(first, 10), Some(1));
    assert_eq!(answer(second, 20), Some(20));
}

#[test]
fn snapshot_fetch_completes_while_the_log_grows() {
    let [owner, other] = [named(2), named(3)];
    let mut node = among(&[owner.clone(), other.clone()]);
    let instance = owner.boot;
    let op = |at: u64| Op { endpoint: format!("e-{at}").parse().unwrap(), weight: 1 };
    let ask = consulted(&node.hear(&other, &[Message::Behind { boot: instance, head: 10 }]));
    let mut answer = |ask, messages: &[Message]| {
        let answer = Some(packet(other.boot, messages).freeze());
        node.gossip.handle(node.now, Input::Answered { ask, answer });
        node.actions()
    };
    let page = |head, last, entries| Message::Page { boot: instance, head, last, entries };
    let ask = consulted(&answer(ask, &[page(10, false, vec![op(1)])]));
    // The log grows between the first page and the second.
    let ask = consulted(&answer(ask, &[page(12, true, vec![op(2)])]));
    // The log grows again, so the response has more ops than the snapshot needs.
    let ops = |range: core::ops::RangeInclusive<u64>| Message::Ops {
        boot: instance,
        first: *range.start(),
        ops: range.map(op).collect(),
    };
    answer(ask, &[ops(11..=12), ops(13..=14)]);
    assert!(node.gossip.directory(instance).map(Replica::head) >= Some(12));
}

#[test]
fn queued_snapshot_fetches_start_as_soon_as_a_slot_is_free() {
    let friends: Vec<Member> = (2..12).map(named).collect();
    let mut node = among(&friends);
    let other = &friends[0];
    let behind = |one: &Member| Message::Behind { boot: one.boot, head: 10 };
    let all: Vec<Message> = friends[1..].iter().map(behind).collect();
    let mut asked = consultations(&node.hear(other, &all));
    let mut fetched = 0;
    // Each response frees a slot, and the next fetch must start without waiting for a timer.
    while let Some((ask, to, instance)) = asked.pop() {
        assert_eq!(to, other.boot);
        let entries = vec![Op { endpoint: "web".parse().unwrap(), weight: 1 }];
        let page = Message::Page { boot: instance, head: 10, last: true, entries };
        let answer = Some(packet(to, &[page]).freeze());
        node.gossip.handle(node.now, Input::Answered { ask, answer });
        asked.extend(consultations(&node.actions()));
        fetched += 1;
    }
    assert_eq!(fetched, 9);
    for friend in &friends[1..] {
        assert_eq!(node.gossip.directory(friend.boot).map(Replica::head), Some(10));
    }
}

/// Returns the snapshot requests in `actions`, each as request ID, peer and log owner.
fn consultations(actions: &[Action]) -> Vec<(QueryId, InstanceId, InstanceId)> {
    let asked = actions.iter().filter_map(|action| match action {
        Action::Consult { ask, to, bytes, .. } => {
            let (_, mut messages) = wire::open(bytes).unwrap();
            let instance = messages.find_map(|message| match message.unwrap() {
                Message::PageRequest { boot: instance, .. } => Some(instance),
                _ => None,
            })?;
            Some((*ask, *to, instance))
        }
        _ => None,
    });
    asked.collect()
}

/// Asserts that `actions` contains exactly one sync request, and returns its ID.
fn consulted(actions: &[Action]) -> QueryId {
    let asks = actions.iter().filter_map(|action| match action {
        Action::Consult { ask, .. } => Some(*ask),
        _ => None,
    });
    let [ask] = asks.collect::<Vec<_>>()[..] else { panic!("{actions:?}") };
    ask
}
