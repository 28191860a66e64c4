//! Limits on the damage that a malicious or unlucky gossip packet can do to a node.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::gossip::kit::{
    ME, Node, TOP, addr, datagrams, dead, member, named, packet, sent, state_update,
};
use bytes::Bytes;
use core::time::Duration;
use pico_core::Machine as _;
use pico_core::gossip::wire::{Head, Message, Scope, StateUpdate};
use pico_core::gossip::{
    Action, CollectionSizes, GENERATION_MAX, Input, Member, NodeId, State, Timing,
};
use pico_core::id::{InstanceId, QueryId};
use std::slice;

#[test]
fn unknown_sender_gets_at_most_one_datagram_and_no_log_data() {
    let mut node = Node::new();
    for at in 0..400 {
        let endpoint = format!("endpoint-{at:04}").parse().unwrap();
        node.gossip.handle(node.now, Input::Serve { endpoint, upstreams: 1 });
    }
    node.pass(Duration::from_secs(1));
    let want = Message::OpsRequest { boot: ME, after: 0 };
    let (friend, ping) = (named(2), Message::Ping { seq: 1, target: InstanceId(0) });
    let asked = [vec![ping; 50], vec![want.clone(); 20]].concat();
    let actions = node.hear(&friend, &asked);
    assert_eq!(datagrams(&actions), 1);
    assert!(!sent(&actions, friend.addr).iter().any(|said| matches!(said, Message::Ops { .. })));
    // A member gets many datagrams at its known address. A sender that uses the member's instance
    // ID from another address gets only one.
    node.hear(&friend, &[Message::Member(friend.clone())]);
    assert!(datagrams(&node.hear(&friend, slice::from_ref(&want))) > 5);
    assert_eq!(datagrams(&node.hear_at(friend.boot, addr(999), &[want])), 1);
}

#[test]
fn expensive_requests_are_answered_at_most_twice_per_packet() {
    let mut node = Node::new();
    for instance in 1..50 {
        node.hear(&named(instance), &[Message::Member(named(instance))]);
    }
    let all = Message::Heads { scope: Scope::All, heads: Vec::new() };
    let bytes = packet(InstanceId(2), &vec![all; 1_000]).freeze();
    node.gossip.handle(node.now, Input::Asked { ask: QueryId(1), bytes });
    let answers = node.actions();
    let Some(Action::Answer { bytes, .. }) = answers.last() else { panic!("{answers:?}") };
    assert!(bytes.len() < 20_000, "{} bytes", bytes.len());
    let actions = node.hear(&named(2), &vec![Message::Digest(1); 100]);
    assert!(datagrams(&actions) <= 4, "{}", datagrams(&actions));
}

#[test]
fn concurrent_indirect_probes_for_other_nodes_are_bounded() {
    let mut node = Node::new();
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    let relay = |seq: u64| Message::PingReq { seq, target: InstanceId(9), addr: addr(99) };
    let asked: Vec<Message> = (0..60).map(relay).collect();
    let mut pings = 0;
    for _ in 0..3 {
        pings += sent(&node.hear(&friend, &asked), addr(99)).len();
    }
    assert_eq!(pings, CollectionSizes::MOST.relays);
    node.pass(Duration::from_millis(100));
    assert_eq!(node.gossip.held().relays, 0);
    assert_eq!(sent(&node.hear(&friend, &asked[..1]), addr(99)).len(), 1);
}

#[test]
fn maximum_incarnation_and_generation_still_produce_valid_packets() {
    let mut node = Node::new();
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    let myself = Member { incarnation: TOP, ..named(ME.0) };
    let suspect =
        StateUpdate { boot: ME, incarnation: TOP, state: State::Suspect, by: friend.boot };
    let highest = GENERATION_MAX;
    let namesake = Member { generation: highest, boot: InstanceId(101), ..named(ME.0) };
    node.hear(
        &friend,
        &[
            Message::StateUpdate(suspect),
            state_update(&myself, State::Dead),
            Message::Member(namesake),
        ],
    );
    node.gossip.handle(node.now, Input::Drain);
    let mut actions = node.pass(Duration::from_secs(10));
    let risen = Member { incarnation: 9, ..friend.clone() };
    node.hear(&friend, &[Message::Member(risen)]);
    node.gossip.handle(node.now, Input::Leave);
    actions.extend(node.pass(Duration::from_secs(2)));
    let said = sent(&actions, friend.addr);
    let last = said.iter().rev().find_map(|said| match said {
        Message::Member(said) if said.boot == ME => Some(said.clone()),
        _ => None,
    });
    let last = last.unwrap();
    let risen = (highest + 1, TOP, State::Left);
    assert_eq!((last.generation, last.incarnation, last.state), risen);
}

#[test]
fn log_at_the_maximum_sequence_number_does_not_overflow() {
    let mut node = Node::new();
    let friend = named(2);
    let head = Head { boot: InstanceId(2), incarnation: 0, head: TOP };
    let heads = Message::Heads { scope: Scope::Some, heads: vec![head] };
    node.hear(&friend, &[Message::Member(friend.clone()), heads]);
    let behind = Message::Behind { boot: InstanceId(2), head: TOP };
    let actions = node.hear(&friend, &[behind]);
    let Some(Action::Consult { ask, .. }) = actions.last() else { panic!("{actions:?}") };
    let page = Message::Page { boot: InstanceId(2), head: TOP, last: true, entries: Vec::new() };
    let answer = Some(packet(InstanceId(2), &[page]).freeze());
    node.gossip.handle(node.now, Input::Answered { ask: *ask, answer });
    assert_eq!(node.gossip.directory(InstanceId(2)).unwrap().head(), TOP);
    let op = pico_core::gossip::directory::Op { endpoint: "a".parse().unwrap(), weight: 1 };
    for first in [TOP, TOP - 1] {
        let ops = vec![op.clone(); 3];
        node.hear(&friend, &[Message::Ops { boot: InstanceId(2), first, ops }]);
    }
    assert_eq!(node.gossip.directory(InstanceId(2)).unwrap().head(), TOP);
    sent(&node.pass(Duration::from_secs(5)), friend.addr);
}

#[test]
fn node_sends_nothing_after_its_leave_is_acknowledged() {
    let mut node = Node::new();
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    node.gossip.handle(node.now, Input::Leave);
    let said = sent(&node.actions(), friend.addr);
    let seq = said.iter().find_map(|said| match said {
        Message::Ping { seq, .. } => Some(*seq),
        _ => None,
    });
    let mut messages = vec![Message::Ack { seq: seq.unwrap() }];
    messages.extend((3..10).map(|instance| Message::Member(named(instance))));
    messages.push(Message::Ping { seq: 1, target: ME });
    let actions = node.hear(&friend, &messages);
    assert_eq!(actions, [Action::Left]);
    assert_eq!(node.gossip.deadline(), None);
}

#[test]
fn member_churn_does_not_grow_the_probe_list() {
    let mut node = Node::new();
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    for incarnation in 0..2_000 {
        let alive = Member { incarnation, ..named(3) };
        node.hear(&friend, &[Message::Member(alive.clone()), dead(&alive)]);
    }
    assert!(node.gossip.held().order < 10);
    for generation in 0..40_000 {
        let run = Member { boot: InstanceId(1_000 + generation), generation, ..member(4, "runs") };
        node.hear(&friend, &[Message::Member(run)]);
    }
    assert_eq!(node.gossip.held().beyond(&CollectionSizes::MOST), None);
}

#[test]
fn undeliverable_updates_and_tombstones_are_bounded() {
    let mut node = Node::new();
    for part in 0..1_500 {
        let strangers = (0..12).map(|at| named(1_000 + part * 12 + at));
        let said = |who: Member| [Message::Member(who.clone()), state_update(&who, State::Left)];
        let messages: Vec<Message> = strangers.flat_map(said).collect();
        node.hear_at(InstanceId(9), addr(9), &messages);
    }
    let held = node.gossip.held();
    assert_eq!(held.beyond(&CollectionSizes::MOST), None);
    assert_eq!(
        (held.rumours, held.floors),
        (CollectionSizes::MOST.rumours, CollectionSizes::MOST.floors)
    );
}

#[test]
fn known_member_cannot_take_over_the_node_id_of_another() {
    let mut node = Node::new();
    let (two, three) = (named(2), named(3));
    node.hear(&two, &[Message::Member(two.clone()), Message::Member(three.clone())]);
    // An instance that already has a node ID claims the ID of another node.
    let claim = Member { generation: 99, id: two.id.clone(), ..three };
    assert_eq!(node.hear(&two, &[Message::Member(claim)]), []);
    assert_eq!((node.state(2), node.state(3)), (Some(State::Alive), Some(State::Alive)));
}

#[test]
fn forgotten_dead_member_is_told_of_its_death_and_can_refute_it() {
    let mut node = Node::new();
    let friend = named(2);
    node.hear(&friend, &[Message::Member(friend.clone())]);
    node.hear_of_death(&named(3), &friend);
    let day = Timing::default().gone + Duration::from_secs(1);
    node.now = node.now + day;
    node.pass(Duration::from_secs(2));
    assert_eq!(node.state(2), None);
    // After a day-long partition, the member reappears with its old incarnation.
    let hello = [Message::Member(friend.clone()), Message::Ping { seq: 1, target: InstanceId(0) }];
    let said = sent(&node.hear(&friend, &hello), friend.addr);
    let accused = StateUpdate { boot: InstanceId(2), incarnation: 0, state: State::Dead, by: ME };
    assert!(said.contains(&Message::StateUpdate(accused)), "{said:?}");
    assert_eq!(node.state(2), None);
    let risen = Member { incarnation: 1, ..friend.clone() };
    node.hear(&friend, &[Message::Member(risen)]);
    assert_eq!(node.state(2), Some(State::Alive));
}

#[test]
fn stale_alive_report_of_a_dead_member_triggers_a_direct_probe() {
    let mut node = Node::new();
    let (two, three) = (named(2), named(3));
    let dead = Member { state: State::Dead, ..three.clone() };
    node.hear(&two, &[Message::Member(two.clone()), Message::Member(dead)]);
    node.hear(&two, &[Message::Member(three.clone())]);
    assert_eq!(node.state(3), None);
    let said = sent(&node.pass(Duration::from_secs(1)), three.addr);
    assert!(said.iter().any(|said| matches!(said, Message::Ping { .. })), "{said:?}");
    let accused =
        |said: &Message| matches!(said, Message::StateUpdate(s) if s.boot == InstanceId(3));
    assert!(said.iter().any(accused), "{said:?}");
}

#[test]
fn node_restarted_with_an_earlier_clock_raises_its_generation() {
    // From a peer's point of view: it rejects the new instance, and replies with the record that
    // outranks it.
    let mut node = Node::new();
    let old = named(2);
    node.hear(&old, &[Message::Member(old.clone())]);
    node.hear_of_death(&named(3), &old);
    let new = Member { boot: InstanceId(50), generation: 3, ..old.clone() };
    let said = sent(&node.hear(&new, &[Message::Member(new.clone())]), new.addr);
    let held = Member { state: State::Dead, ..old };
    assert!(said.contains(&Message::Member(held)), "{said:?}");
    // From the restarted node's point of view: it raises its generation above the earlier one.
    let mut node = Node::new();
    let earlier = Member { boot: InstanceId(7), generation: 90, state: State::Dead, ..named(ME.0) };
    node.hear(&named(2), &[Message::Member(earlier)]);
    node.pass(Duration::from_secs(5));
    assert_eq!(node.gossip.me().generation, 91);
}

#[test]
fn generation_too_far_in_the_future_is_rejected() {
    let (mut node, friend) = (Node::new(), named(2));
    node.hear(&friend, &[Message::Member(friend.clone())]);
    for generation in [GENERATION_MAX + 1, TOP] {
        let forged = Member { generation, ..named(3) };
        let said = [Message::Member(forged), Message::Ping { seq: 7, target: ME }];
        let answer = sent(&node.hear(&friend, &said), friend.addr);
        assert!(answer.contains(&Message::Ack { seq: 7 }), "later messages must still be handled");
    }
    assert_eq!((node.state(3), node.gossip.counts().malformed), (None, 2));
    let highest = Member { generation: GENERATION_MAX, ..named(3) };
    node.hear(&friend, &[Message::Member(highest)]);
    assert_eq!(node.state(3), Some(State::Alive));
    // No correct clock is this far ahead. A node with such a clock caps its generation, so that its
    // peers still accept it.
    let settings = pico_core::gossip::Settings {
        cluster: "pico".into(),
        keys: pico_core::gossip::Keyring::default(),
        boot: ME,
        generation: TOP,
        id: named(ME.0).id,
        addr: addr(1),
        metadata: Vec::new(),
        timing: Timing::default(),
    };
    let seed = pico_core::Seed::from_u64(1);
    let ahead = pico_core::gossip::Machine::new(node.now, settings, &seed);
    assert_eq!(ahead.me().generation, GENERATION_MAX);
}

#[test]
fn node_reclaims_its_id_from_a_forged_maximum_generation() {
    let (mut node, friend) = (Node::new(), named(2));
    let mut other = Node::new();
    for node in [&mut node, &mut other] {
        node.hear(&friend, &[Message::Member(friend.clone())]);
    }
    // A peer repeatedly claims the node's ID for another instance, each time with the highest
    // generation that is accepted.
    for round in 0..3 {
        let ahead = u64::try_from(node.now.since(Node::new().now).as_millis()).unwrap();
        let (instance, generation) = (InstanceId(u64::MAX - round), GENERATION_MAX + ahead);
        let forged = Member { boot: instance, generation, addr: addr(9), ..named(ME.0) };
        node.hear(&friend, &[Message::Member(forged.clone())]);
        // A second node receives the same forged generation for the node ID `victim`.
        let mut forged = forged;
        forged.id = NodeId::parse(b"victim").unwrap();
        other.hear(&friend, &[Message::Member(forged.clone())]);
        let known = |node: &Node, instance: InstanceId| {
            node.gossip.members().any(|member| member.boot == instance && member.state.is_live())
        };
        assert!(known(&other, forged.boot));
        for node in [&mut node, &mut other] {
            node.pass_among(Duration::from_secs(4), slice::from_ref(&friend));
        }
        let me = node.gossip.me().clone();
        assert_eq!(me.generation, generation + 1);
        let victim = Member { boot: InstanceId(77), id: forged.id.clone(), ..me };
        other.hear(&victim, &[Message::Member(victim.clone())]);
        assert!(known(&other, victim.boot) && !known(&other, forged.boot));
    }
}

#[test]
fn anti_entropy_requests_are_rate_limited() {
    let (mut node, friend) = (Node::new(), named(2));
    node.hear(&friend, &[Message::Member(friend.clone())]);
    let mut answered = || {
        let heads = |said: &Message| matches!(said, Message::Heads { .. });
        let root = Message::Digest(7);
        let answers = (0..100).map(|_| node.hear(&friend, slice::from_ref(&root)));
        let answers: Vec<_> = answers.map(|actions| sent(&actions, friend.addr)).collect();
        node.pass_among(Duration::from_secs(1), slice::from_ref(&friend));
        answers.iter().filter(|said| said.iter().any(heads)).count()
    };
    assert_eq!([answered(), answered()], [32, 32], "replies per second");
    // Of the many `Root` messages in one packet, only those that get a reply count toward the rate
    // limit.
    node.hear(&friend, &vec![Message::Digest(7); 100]);
    let said = sent(&node.hear(&friend, &[Message::Digest(7)]), friend.addr);
    assert!(said.iter().any(|said| matches!(said, Message::Heads { .. })), "{said:?}");
}

#[test]
fn largest_member_record_is_still_gossiped() {
    let mut node = Node::new();
    let friend = named(2);
    let metadata = (0..8).map(|key| (key, "x".repeat(64).into())).collect();
    let longest = Member {
        id: NodeId::parse(&[b'n'; 64]).unwrap(),
        generation: GENERATION_MAX,
        incarnation: TOP,
        addr: "[2001:db8::7]:8003".parse().unwrap(),
        metadata,
        ..named(3)
    };
    node.hear(&friend, &[Message::Member(friend.clone())]);
    let mut actions = node.hear(&friend, &[Message::Member(longest.clone())]);
    actions.extend(node.pass(Duration::from_secs(2)));
    assert!(sent(&actions, friend.addr).contains(&Message::Member(longest)));
}

#[test]
fn digest_with_maximum_sequence_numbers_fits_into_datagrams() {
    let mut node = Node::new();
    for instance in 1..46 {
        let risen = Member { incarnation: TOP, ..named(instance) };
        node.hear(&named(instance), &[Message::Member(risen)]);
        let behind = Message::Behind { boot: InstanceId(instance), head: TOP };
        let actions = node.hear(&named(instance), &[behind]);
        let asks = actions.iter().filter_map(|action| match action {
            Action::Consult { ask, .. } => Some(*ask),
            _ => None,
        });
        for ask in asks.collect::<Vec<QueryId>>() {
            let page = Message::Page {
                boot: InstanceId(instance),
                head: TOP,
                last: true,
                entries: vec![],
            };
            let answer: Option<Bytes> = Some(packet(InstanceId(instance), &[page]).freeze());
            node.gossip.handle(node.now, Input::Answered { ask, answer });
        }
        node.actions();
    }
    let said = sent(&node.hear(&named(1), &[Message::Digest(1)]), named(1).addr);
    let told: usize = said
        .iter()
        .map(|said| match said {
            Message::Heads { scope: Scope::All, heads } => {
                heads.iter().filter(|head| head.head == TOP).count()
            }
            _ => 0,
        })
        .sum();
    assert_eq!(told, 45, "{said:?}");
}

#[test]
fn state_size_limits_have_the_expected_values() {
    let expected = [
        ("members", 8_192),
        ("gone", 1_024),
        ("floors", 8_192),
        ("rumours", 16_384),
        ("replicas", 8_192),
        ("fetches", 2),
        ("waiting", 8_192),
        ("consults", 64),
        ("probes", 32),
        ("order", 16_384),
        ("questions", 4_096),
        ("relays", 64),
        ("heard", 16),
        ("doubtful", 1_024),
        ("news", 16_386),
        ("senders", 8_192),
        ("timers", 8_361),
    ];
    assert_eq!(CollectionSizes::MOST.parts(), expected);
}
