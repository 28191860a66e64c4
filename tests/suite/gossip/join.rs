//! How a node joins a cluster, catches up with the other nodes' logs, and leaves.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::gossip::kit::{ME, Node, addr, member, named, packet, sent, state_update};
use core::time::Duration;
use pico_core::Machine as _;
use pico_core::gossip::directory::{Op, Replica};
use pico_core::gossip::wire::{self, Head, Message, Scope};
use pico_core::gossip::{Action, Input, Member, State, Timing};
use pico_core::id::{InstanceId, QueryId};
use std::collections::BTreeSet;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the ID and the target of each sync request in `actions`.
fn consults(actions: &[Action]) -> Vec<(QueryId, InstanceId)> {
    let ask = |action: &Action| match action {
        Action::Consult { ask, to, .. } => Some((*ask, *to)),
        _ => None,
    };
    actions.iter().filter_map(ask).collect()
}

fn ready(actions: &[Action]) -> Option<bool> {
    actions.iter().find_map(|action| match action {
        Action::Ready { complete } => Some(*complete),
        _ => None,
    })
}

fn heads(of: &Member, head: u64) -> Message {
    let Member { boot: instance, incarnation, .. } = *of;
    Message::Heads { scope: Scope::Some, heads: vec![Head { boot: instance, incarnation, head }] }
}

/// Creates a joining node whose first seed has replied with the member records of all `seeds`.
fn joining(seeds: &[Member]) -> (Node, Vec<Action>) {
    joining_after(Duration::ZERO, seeds)
}

/// Like `joining`, but the DNS lookup of the seeds takes `lookup`.
fn joining_after(lookup: Duration, seeds: &[Member]) -> (Node, Vec<Action>) {
    let mut node = Node::new();
    node.pass(lookup);
    let first = &seeds[0];
    node.gossip.handle(node.now, Input::Seeds(vec![first.addr]));
    let said = sent(&node.actions(), first.addr);
    let seq = said.iter().find_map(|said| match said {
        Message::Ping { seq, .. } => Some(*seq),
        _ => None,
    });
    let mut messages: Vec<Message> = seeds.iter().cloned().map(Message::Member).collect();
    messages.push(Message::Ack { seq: seq.unwrap() });
    let actions = node.hear(first, &messages);
    (node, actions)
}

fn answer(node: &mut Node, (ask, of): (QueryId, InstanceId), messages: &[Message]) -> Vec<Action> {
    let answer = Some(packet(of, messages).freeze());
    node.gossip.handle(node.now, Input::Answered { ask, answer });
    node.actions()
}

fn fail(node: &mut Node, (ask, _): (QueryId, InstanceId)) -> Vec<Action> {
    node.gossip.handle(node.now, Input::Answered { ask, answer: None });
    node.actions()
}

#[test]
fn join_tries_the_next_seed_after_a_failed_sync() {
    let seeds = [named(2), named(3), named(4)];
    let (mut node, mut actions) = joining(&seeds);
    let mut asked = BTreeSet::new();
    for _ in 0..3 {
        let all = consults(&actions);
        assert_eq!(all.len(), 1, "expected one sync request at a time");
        assert!(asked.insert(all[0].1), "a seed was contacted twice");
        actions = fail(&mut node, all[0]);
    }
    assert_eq!(consults(&actions), [], "no seed is left, so the node must wait");
    // A second later, the node starts another round of sync requests.
    let actions = node.pass(SECOND);
    let again: Vec<_> = consults(&actions);
    let join = again.iter().find(|(_, to)| asked.contains(to)).unwrap();
    let actions = answer(&mut node, *join, &[heads(&seeds[0], 0)]);
    assert_eq!(ready(&actions), Some(true));
}

#[test]
fn join_tries_another_seed_while_a_sync_is_unanswered() {
    let seeds = [named(2), named(3)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let later = consults(&node.pass(SECOND));
    let second = later.iter().find(|(_, to)| *to != first.1).unwrap();
    assert_eq!(ready(&answer(&mut node, *second, &[])), Some(true));
    assert_eq!(ready(&answer(&mut node, first, &[])), None, "readiness must be reported only once");
}

#[test]
fn readiness_does_not_wait_for_the_log_of_a_dead_member() {
    let seeds = [named(2), named(3)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let other = if first.1 == InstanceId(2) { &seeds[1] } else { &seeds[0] };
    let actions = answer(&mut node, first, &[heads(other, 7)]);
    assert_eq!(ready(&actions), None, "the peer's log is still missing");
    let actions = node.hear_of_death(&named(first.1.0), other);
    assert_eq!(ready(&actions), Some(true));
}

#[test]
fn readiness_does_not_wait_for_the_log_of_a_replaced_instance() {
    let seeds = [named(2), named(3)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let other = if first.1 == InstanceId(2) { &seeds[1] } else { &seeds[0] };
    answer(&mut node, first, &[heads(other, 7)]);
    let next = Member { boot: InstanceId(50), generation: 11, ..other.clone() };
    let actions = node.hear(&next, &[Message::Member(next.clone())]);
    assert_eq!(ready(&actions), Some(true));
}

#[test]
fn sync_with_a_peer_that_is_still_joining_does_not_make_a_node_ready() {
    let seeds = [named(2), named(3)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let actions = answer(&mut node, first, &[Message::Joining]);
    assert_eq!(ready(&actions), None);
    let second = consults(&actions)[0];
    assert_ne!(first.1, second.1, "the node must try another seed");
    let known = named(second.1.0);
    let actions = answer(&mut node, second, &[heads(&known, 1)]);
    assert_eq!(ready(&actions), None, "the peer's log is still missing");
    let op = Op { endpoint: "web".parse().unwrap(), weight: 1 };
    let actions = node.hear(&known, &[Message::Ops { boot: known.boot, first: 1, ops: vec![op] }]);
    assert_eq!(ready(&actions), Some(true));
}

#[test]
fn partial_sync_response_is_continued_immediately_with_the_same_peer() {
    let seeds = [named(2), named(3), named(4)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let told: Vec<Message> = seeds.iter().map(|seed| heads(seed, 20)).collect();
    let mut actions = answer(&mut node, first, &told);
    // Each response contains only five ops, from the first requested log.
    let mut rounds = 0;
    while ready(&actions).is_none() {
        let (open, wants) = wanted(&actions);
        assert_eq!(open.1, first.1);
        let of = node.gossip.directory(wants[0].0).map(Replica::head);
        assert_eq!(of, Some(wants[0].1), "the request must start at the replica's head");
        let op = |at| Op { endpoint: format!("e-{at}").parse().unwrap(), weight: 1 };
        let (instance, after) = wants[0];
        let ops = (after + 1..=after + 5).map(op).collect();
        actions =
            answer(&mut node, open, &[Message::Ops { boot: instance, first: after + 1, ops }]);
        rounds += 1;
    }
    assert_eq!((ready(&actions), rounds), (Some(true), 12));
}

#[test]
fn join_stops_syncing_with_a_peer_that_makes_no_progress() {
    let seeds = [named(2), named(3)];
    let (mut node, actions) = joining(&seeds);
    let first = consults(&actions)[0];
    let mut actions = answer(&mut node, first, &[heads(&seeds[0], 20), heads(&seeds[1], 20)]);
    let mut rounds = 0;
    while !consults(&actions).is_empty() {
        let (open, _) = wanted(&actions);
        actions = answer(&mut node, open, &[heads(&seeds[0], 20)]);
        rounds += 1;
    }
    assert!(rounds < 5);
}

/// A sync request and the logs that it asks for, each with the last sequence number already held.
type Wanted = ((QueryId, InstanceId), Vec<(InstanceId, u64)>);

/// Asserts that `actions` contains exactly one sync request, and returns it.
fn wanted(actions: &[Action]) -> Wanted {
    let asked = actions.iter().filter_map(|action| match action {
        Action::Consult { ask, to, bytes, .. } => {
            let (_, messages) = wire::open(bytes).unwrap();
            let wants = messages.filter_map(|message| match message.unwrap() {
                Message::OpsRequest { boot: instance, after } => Some((instance, after)),
                _ => None,
            });
            Some(((*ask, *to), wants.collect()))
        }
        _ => None,
    });
    let mut all: Vec<Wanted> = asked.collect();
    assert_eq!(all.len(), 1, "{actions:?}");
    let (open, wants) = all.remove(0);
    let logs: BTreeSet<InstanceId> = wants.iter().map(|(instance, _)| *instance).collect();
    assert_eq!(logs.len(), wants.len(), "a log was requested twice");
    (open, wants)
}

#[test]
fn nodes_joining_together_do_not_wait_for_each_other() {
    is_soon_ready_among_joining(joining(&[named(2), named(3)]));
}

#[test]
fn nodes_joining_together_become_ready_despite_slow_seed_lookup() {
    is_soon_ready_among_joining(joining_after(SECOND, &[named(2), named(3)]));
}

fn is_soon_ready_among_joining((mut node, mut actions): (Node, Vec<Action>)) {
    let begun = node.now;
    for _ in 0..1_000 {
        // Both peers reply that they are still joining.
        let open = consults(&actions);
        actions = node.pass(Duration::from_millis(10));
        for open in open {
            actions.extend(answer(&mut node, open, &[Message::Joining]));
        }
        if let Some(complete) = ready(&actions) {
            assert!(complete);
            let took = node.now.since(begun);
            assert!((2 * SECOND..4 * SECOND).contains(&took), "{took:?}");
            return;
        }
    }
    panic!("the node never became ready");
}

#[test]
fn sync_response_reports_that_the_node_is_still_joining() {
    let ask = |node: &mut Node| {
        let all = Message::Heads { scope: Scope::All, heads: Vec::new() };
        let bytes = packet(InstanceId(9), &[all]).freeze();
        node.gossip.handle(node.now, Input::Asked { ask: QueryId(1), bytes });
        let actions = node.actions();
        let Some(Action::Answer { bytes, .. }) = actions.last() else { panic!("{actions:?}") };
        let (_, messages) = pico_core::gossip::wire::open(bytes).unwrap();
        messages.map(Result::unwrap).any(|said| said == Message::Joining)
    };
    let (mut node, actions) = joining(&[named(2)]);
    assert!(ask(&mut node));
    answer(&mut node, consults(&actions)[0], &[]);
    assert!(!ask(&mut node));
    let mut first = Node::new();
    first.gossip.handle(first.now, Input::Seeds(Vec::new()));
    assert!(!ask(&mut first), "a node without seeds is not joining");
}

#[test]
fn newly_added_seeds_are_contacted_immediately() {
    let mut node = Node::new();
    node.gossip.handle(node.now, Input::Seeds(vec![addr(70)]));
    assert_eq!(sent(&node.actions(), addr(70)).len(), 2);
    node.gossip.handle(node.now, Input::Seeds(vec![addr(70), addr(71)]));
    let actions = node.actions();
    assert_eq!(sent(&actions, addr(70)), []);
    assert_eq!(sent(&actions, addr(71)).len(), 2);
}

#[test]
fn dead_members_are_still_probed_after_many_members_have_left() {
    let mut node = Node::new();
    for instance in 1_000..1_900 {
        let other = named(instance);
        node.hear(&other, &[Message::Member(other.clone()), state_update(&other, State::Left)]);
    }
    let gone = named(2);
    node.hear(&gone, &[Message::Member(gone.clone())]);
    node.hear_of_death(&named(3), &gone);
    let actions = node.pass(2 * Timing::default().contact);
    let said = sent(&actions, gone.addr);
    assert!(said.iter().any(|said| matches!(said, Message::Ping { .. })), "{said:?}");
}

#[test]
fn live_duplicate_node_id_is_reported_once_and_not_taken_over() {
    let mut node = Node::new();
    let namesake = Member { boot: InstanceId(7), generation: 90, ..member(ME.0, "node-100") };
    let actions = node.hear(&named(2), &[Message::Member(namesake.clone())]);
    let said = sent(&actions, namesake.addr);
    let seq = said.iter().find_map(|said| match said {
        Message::Ping { seq, .. } => Some(*seq),
        _ => None,
    });
    let here = namesake.addr;
    let actions = node.hear(&namesake, &[Message::Ack { seq: seq.unwrap() }]);
    assert!(actions.contains(&Action::Namesake(here)), "{actions:?}");
    // The node may keep running while it drains. It must not take the node ID from the duplicate in
    // that time.
    let actions = node.pass(10 * SECOND);
    assert!(!actions.iter().any(|action| matches!(action, Action::Namesake(_))));
    assert_eq!(node.gossip.me().generation, 10);
    // The node does not probe the duplicate again, because each reply would trigger another report.
    let actions = node.hear(&namesake, &[Message::Member(namesake.clone())]);
    assert_eq!(sent(&actions, here), [], "{actions:?}");
    assert!(!actions.iter().any(|action| matches!(action, Action::Consult { .. })), "{actions:?}");
}

#[test]
fn node_yields_its_id_to_an_instance_that_only_other_nodes_reach() {
    let mut node = Node::new();
    let namesake = Member { boot: InstanceId(7), generation: 90, ..member(ME.0, "node-100") };
    let mut actions = Vec::new();
    for _ in 0..31 {
        actions.extend(node.hear(&named(2), &[Message::Member(namesake.clone())]));
        actions.extend(node.pass(SECOND));
    }
    assert!(actions.contains(&Action::Namesake(namesake.addr)));
    assert!(!node.gossip.is_ready());
    assert_eq!(node.gossip.me().generation, 10);
}

#[test]
fn leave_is_announced_over_tcp_sync_when_udp_is_blocked() {
    let mut node = Node::new();
    node.gossip.handle(node.now, Input::Seeds(Vec::new()));
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    // Let two consecutive probes reach the peer only through sync requests, never through
    // datagrams.
    for _ in 0..40 {
        let actions = node.pass(Duration::from_millis(50));
        for open in consults(&actions) {
            answer(&mut node, open, &[]);
        }
    }
    node.gossip.handle(node.now, Input::Leave);
    let actions = node.actions();
    let last = consults(&actions);
    assert_eq!(last.len(), 1, "{actions:?}");
    let Some(Action::Consult { bytes, .. }) =
        actions.iter().find(|action| matches!(action, Action::Consult { .. }))
    else {
        panic!("{actions:?}")
    };
    let (_, messages) = pico_core::gossip::wire::open(bytes).unwrap();
    let left = messages.map(Result::unwrap).any(|said| {
        matches!(said, Message::Member(said) if said.boot == ME && said.state == State::Left)
    });
    assert!(left);
    assert_eq!(answer(&mut node, last[0], &[]), [Action::Left]);
}

#[test]
fn unacknowledged_leave_falls_back_to_tcp_sync() {
    let mut node = Node::new();
    node.gossip.handle(node.now, Input::Seeds(Vec::new()));
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    node.gossip.handle(node.now, Input::Leave);
    assert_eq!(consults(&node.actions()), [], "the leave must use datagrams first");
    let mut last = Vec::new();
    while last.is_empty() {
        let actions = node.pass(Duration::from_millis(10));
        assert!(!actions.contains(&Action::Left), "the node left without a sync request");
        let farewell = |(ask, to): (QueryId, InstanceId)| (to == friend.boot).then_some((ask, to));
        last = consults(&actions).into_iter().filter_map(farewell).collect();
    }
    assert_eq!(answer(&mut node, last[0], &[]), [Action::Left]);
}

#[test]
fn node_stops_requesting_ops_for_a_bogus_log_position() {
    let mut node = Node::new();
    let (friend, liar) = (named(2), named(3));
    node.hear(&friend, &[Message::Member(friend.clone()), Message::Member(liar.clone())]);
    node.hear(&liar, &[heads(&friend, 1_000_000)]);
    let mut wanted = Vec::new();
    for second in 1..=120 {
        let op = Op { endpoint: format!("e-{second}").parse().unwrap(), weight: 1 };
        let ops = Message::Ops { boot: friend.boot, first: second, ops: vec![op] };
        let mut actions = node.hear(&friend, &[ops]);
        actions.extend(node.pass_among(SECOND, &[friend.clone(), liar.clone()]));
        let said = [sent(&actions, friend.addr), sent(&actions, liar.addr)].concat();
        wanted.push(said.iter().filter(|said| matches!(said, Message::OpsRequest { .. })).count());
    }
    assert!(wanted[0] > 0, "the node must request the ops at first");
    assert_eq!(wanted[60..].iter().sum::<usize>(), 0, "{wanted:?}");
}
