//! How a single node reacts to each kind of gossip message.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::gossip::kit::{ME, Node, among, dead, named, sent, state_update};
use bytes::BytesMut;
use core::time::Duration;
use pico_core::Machine as _;
use pico_core::gossip::directory::Op;
use pico_core::gossip::wire::{Envelope, Head, Message, Scope, StateUpdate};
use pico_core::gossip::{Action, Input, Member, State, Timing};
use pico_core::id::InstanceId;

#[test]
fn packets_from_another_cluster_are_counted_and_ignored() {
    let (mut node, friend) = (Node::new(), named(2));
    let mut bytes = BytesMut::new();
    Envelope { cluster: "other", from: friend.boot }.put(&mut bytes);
    Message::Member(friend.clone()).put(&mut bytes);
    Message::Ping { seq: 1, target: InstanceId(0) }.put(&mut bytes);
    node.gossip.handle(node.now, Input::Datagram { from: friend.addr, bytes });
    assert_eq!(node.actions(), []);
    assert_eq!((node.state(2), node.gossip.counts().strange), (None, 1));
}

#[test]
fn only_a_member_itself_can_announce_its_leave() {
    let [friend, other] = [named(2), named(3)];
    let mut node = among(&[friend.clone(), other.clone()]);
    let said =
        StateUpdate { boot: other.boot, incarnation: 0, state: State::Left, by: friend.boot };
    node.hear(&friend, &[Message::StateUpdate(said)]);
    assert_eq!(node.state(3), Some(State::Alive));
    // The member's own announcement is accepted, even if another node relays it.
    node.hear(&friend, &[state_update(&other, State::Left)]);
    assert_eq!(node.state(3), Some(State::Left));
}

#[test]
fn node_refutes_its_death_to_a_peer_that_it_considers_dead() {
    let friend = named(2);
    let mut node = among(std::slice::from_ref(&friend));
    node.hear_of_death(&named(3), &friend);
    let dead = |incarnation| {
        let (instance, by) = (ME, friend.boot);
        Message::StateUpdate(StateUpdate { boot: instance, incarnation, state: State::Dead, by })
    };
    let ping = Message::Ping { seq: 1, target: ME };
    // The node refutes immediately, and does so again when the claim is outdated, because it
    // gossips its refutation only to members that it considers alive.
    for _ in 0..2 {
        let actions = node.hear(&friend, &[ping.clone(), dead(0)]);
        let said = sent(&actions, friend.addr);
        let lives = |said: &Message| match said {
            Message::Member(member) => member.boot == ME && member.incarnation == 1,
            _ => false,
        };
        assert!(said.iter().any(lives), "{said:?}");
    }
}

#[test]
fn node_repeats_its_refutation_when_a_live_peer_repeats_a_stale_death() {
    let friends = [named(2), named(3)];
    let mut node = among(&friends);
    let stale = StateUpdate { boot: ME, incarnation: 0, state: State::Dead, by: InstanceId(2) };
    node.hear(&friends[0], &[Message::StateUpdate(stale)]);
    // The refutation has finished spreading, but the accuser missed it and repeats its claim.
    node.pass_among(Duration::from_mins(1), &friends);
    node.hear(&friends[0], &[Message::StateUpdate(stale)]);
    let actions = node.pass(Duration::from_secs(5));
    let lives = |said: &Message| match said {
        Message::Member(member) => member.boot == ME && member.incarnation == 1,
        _ => false,
    };
    assert!(sent(&actions, friends[0].addr).iter().any(lives), "{actions:?}");
}

#[test]
fn member_that_refutes_a_suspicion_stays_alive() {
    let [friend, one, other] = [named(2), named(3), named(4)];
    let friends = [friend.clone(), one.clone(), other.clone()];
    let mut node = among(&friends);
    for accuser in [&one, &other] {
        let said = StateUpdate { by: accuser.boot, ..accusation(&friend) };
        node.hear(accuser, &[Message::StateUpdate(said)]);
        assert_eq!(node.state(2), Some(State::Suspect));
    }
    let risen = Member { incarnation: 1, ..friend };
    node.hear(&risen, &[Message::Member(risen.clone())]);
    assert_eq!(node.state(2), Some(State::Alive));
    node.pass_among(Duration::from_mins(1), &friends);
    assert_eq!((node.state(2), node.gossip.counts().deaths), (Some(State::Alive), 0));
}

#[test]
fn relayed_suspicion_does_not_count_as_an_independent_confirmation() {
    let friends: Vec<Member> = (2..9).map(named).collect();
    let [accused, others @ ..] = &friends[..] else { panic!() };
    let [told, confirmed] = [false, true].map(|accuse| {
        let mut node = among(&friends);
        let suspect = Member { state: State::Suspect, ..accused.clone() };
        for one in others {
            let said = StateUpdate { by: one.boot, ..accusation(accused) };
            let said =
                if accuse { Message::StateUpdate(said) } else { Message::Member(suspect.clone()) };
            node.hear(one, &[said]);
        }
        node.pass_among(Duration::from_secs(3), others);
        node.state(2)
    });
    assert_eq!((told, confirmed), (Some(State::Suspect), Some(State::Dead)));
}

#[test]
fn suspicion_of_a_dead_or_departed_member_is_corrected_without_a_loop() {
    let [friend, other] = [named(2), named(3)];
    for (state, by) in [(State::Dead, ME), (State::Left, other.boot)] {
        let mut node = among(&[friend.clone(), other.clone()]);
        match state {
            State::Dead => node.hear_of_death(&friend, &other),
            _ => node.hear(&friend, &[state_update(&other, state)]),
        };
        let agreed = StateUpdate { boot: other.boot, incarnation: 0, state, by };
        let mut answered = |said: Message| state_updates(&node.hear(&friend, &[said]), &friend);
        let suspect = Member { state: State::Suspect, ..other.clone() };
        for said in [Message::StateUpdate(accusation(&other)), Message::Member(suspect)] {
            assert_eq!(answered(said), [agreed]);
        }
        // Both nodes now agree, so the exchange of messages ends.
        assert_eq!(answered(Message::StateUpdate(agreed)), []);
        // A death with a higher incarnation does not revive the member.
        let later = StateUpdate { incarnation: 1, state: State::Dead, ..agreed };
        answered(Message::StateUpdate(later));
        assert_eq!(node.state(3), Some(state));
        let mut answered = |said: Message| state_updates(&node.hear(&friend, &[said]), &friend);
        // A suspicion with a higher incarnation implies that the member has come back since, so the
        // node does not correct it.
        let risen = StateUpdate { incarnation: 1, ..accusation(&other) };
        assert_eq!(answered(Message::StateUpdate(risen)), []);
    }
}

#[test]
fn death_reported_by_a_peer_counts_as_a_refutable_suspicion() {
    let friends: Vec<Member> = (2..12).map(named).collect();
    let suspect = named(12);
    let agree = |node: &mut Node, by: &Member| {
        let (instance, state) = (suspect.boot, State::Dead);
        let said = StateUpdate { boot: instance, incarnation: 0, state, by: by.boot };
        node.hear(by, &[Message::StateUpdate(said)]);
    };
    for refuted in [false, true] {
        let mut node = among(&friends);
        node.hear(&suspect, &[Message::Member(suspect.clone())]);
        agree(&mut node, &friends[0]);
        node.pass_among(Duration::from_millis(1_900), &friends);
        for by in &friends[1..4] {
            assert_eq!(node.state(12), Some(State::Suspect));
            agree(&mut node, by);
        }
        if refuted {
            let risen = Member { incarnation: 1, ..suspect.clone() };
            node.hear(&suspect, &[Message::Member(risen)]);
        }
        node.pass_among(Duration::from_millis(300), &friends);
        let now = if refuted { State::Alive } else { State::Dead };
        assert_eq!(node.state(12), Some(now));
    }
}

#[test]
fn rumor_of_a_death_is_accepted_only_after_the_member_could_have_refuted_it() {
    let friends = [named(2), named(3)];
    let [accused, accuser] = &friends;
    let mut node = among(&friends);
    for _ in 0..2 {
        node.hear(accuser, &[dead(accused)]);
        assert_eq!(node.state(2), Some(State::Suspect));
    }
    node.pass_among(Timing::default().probe, &friends[1..]);
    assert_eq!(node.state(2), Some(State::Suspect));
    node.hear(accuser, &[dead(accused)]);
    assert_eq!(node.state(2), Some(State::Dead));
}

/// Returns the member state reports (`StateUpdate`) that were sent to the member `to`.
fn state_updates(actions: &[Action], to: &Member) -> Vec<StateUpdate> {
    let update = |one| match one {
        Message::StateUpdate(one) => Some(one),
        _ => None,
    };
    sent(actions, to.addr).into_iter().filter_map(update).collect()
}

/// Builds a report that the member `of` is suspected of having failed.
fn accusation(of: &Member) -> StateUpdate {
    let Member { boot: instance, incarnation, .. } = *of;
    StateUpdate { boot: instance, incarnation, state: State::Suspect, by: instance }
}

#[test]
fn endpoints_of_a_dead_member_are_withdrawn() {
    let friend = named(2);
    let mut node = among(std::slice::from_ref(&friend));
    let op = |weight| Op { endpoint: "web".parse().unwrap(), weight };
    let ops = Message::Ops { boot: friend.boot, first: 1, ops: vec![op(1)] };
    let serves = |changes| Action::Serves { boot: InstanceId(2), changes };
    assert!(node.hear(&friend, &[ops]).contains(&serves(vec![op(1)])));
    let told = node.hear_of_death(&named(3), &friend);
    assert!(told.contains(&serves(vec![op(0)])), "{told:?}");
}

#[test]
fn draining_node_announces_the_leaving_state() {
    let friend = named(2);
    let mut node = among(std::slice::from_ref(&friend));
    node.gossip.handle(node.now, Input::Drain);
    let actions = node.pass(Duration::from_secs(1));
    let said = sent(&actions, friend.addr);
    let leaves = |said: &Message| match said {
        Message::Member(member) => member.boot == ME && member.state == State::Leaving,
        _ => false,
    };
    assert!(said.iter().any(leaves), "{said:?}");
}

#[test]
fn dead_members_are_probed_periodically() {
    let friend = named(2);
    let mut node = among(std::slice::from_ref(&friend));
    node.hear_of_death(&named(3), &friend);
    assert_eq!(node.state(2), Some(State::Dead));
    let actions = node.pass(Duration::from_secs(200));
    let asked = |said: &&Message| matches!(said, Message::Ping { .. });
    let times = sent(&actions, friend.addr).iter().filter(asked).count();
    assert!((13..=40).contains(&times), "{times} times in 200 s, every 5 to 15 s");
}

#[test]
fn probe_missed_during_a_local_suspension_raises_no_suspicion() {
    let friends = [named(2), named(3)];
    let mut node = among(&friends);
    node.pass_among(Duration::from_secs(5), &friends);
    // Wait until a ping is outstanding, and then suspend the node before the reply can arrive.
    let asked = |actions: &[Action]| {
        let said = friends.iter().flat_map(|friend| sent(actions, friend.addr));
        said.into_iter().any(|said| matches!(said, Message::Ping { .. }))
    };
    while !asked(&node.pass(Duration::from_millis(1))) {}
    node.now = node.now + Duration::from_secs(20);
    node.gossip.tick(node.now);
    assert_eq!(node.gossip.counts().suspicions, 0);
    assert_eq!(node.gossip.health(), 1);
}

/// Runs a node for 10 s after most of its peers have died unnoticed. The first three peers
/// acknowledge its pings, and answer its indirect probe requests with a nack. Returns the helper
/// and the target of each such request.
fn after_a_mass_death(node: &mut Node, friends: &[Member]) -> Vec<(InstanceId, InstanceId)> {
    let mut relays = Vec::new();
    for _ in 0..2_000 {
        let actions = node.pass(Duration::from_millis(5));
        for friend in friends {
            let mut answers = Vec::new();
            for said in sent(&actions, friend.addr) {
                match said {
                    Message::Ping { seq, .. } => answers.push(Message::Ack { seq }),
                    Message::PingReq { seq, target, .. } => {
                        relays.push((friend.boot, target));
                        answers.push(Message::Nack { seq });
                    }
                    _ => {}
                }
            }
            if friend.boot.0 < 5 && !answers.is_empty() {
                node.hear(friend, &answers);
            }
        }
    }
    relays
}

#[test]
fn indirect_probes_go_through_recently_seen_members() {
    let friends: Vec<Member> = (2..42).map(named).collect();
    let mut node = among(&friends);
    for friend in friends.iter().take(3) {
        node.hear(friend, &[Message::Ping { seq: 1, target: ME }]);
    }
    let relays = after_a_mass_death(&mut node, &friends);
    assert!(relays.len() > 30, "{relays:?}");
    assert!(relays.iter().all(|(helper, _)| helper.0 < 5), "{relays:?}");
}

#[test]
fn local_health_stays_good_while_indirect_probes_return_nacks() {
    let friends: Vec<Member> = (2..42).map(named).collect();
    let mut node = among(&friends);
    for friend in friends.iter().take(3) {
        node.hear(friend, &[Message::Ping { seq: 1, target: ME }]);
    }
    after_a_mass_death(&mut node, &friends);
    assert!(node.gossip.counts().suspicions > 20, "{:?}", node.gossip.counts());
    assert_eq!(node.gossip.health(), 0);
    // When no peer responds at all, the node's Lifeguard health score worsens.
    node.pass(Duration::from_secs(20));
    assert!(node.gossip.health() > 3, "{}", node.gossip.health());
}

#[test]
fn suspicion_timeout_shortened_into_the_past_does_not_affect_local_health() {
    let friends: Vec<Member> = (2..12).map(named).collect();
    let suspect = named(12);
    let mut node = among(&friends);
    node.hear(&suspect, &[Message::Member(suspect.clone())]);
    let accuse = |node: &mut Node, by: &Member| {
        let (instance, incarnation, state) = (suspect.boot, 0, State::Suspect);
        let said = StateUpdate { boot: instance, incarnation, state, by: by.boot };
        node.hear(by, &[Message::StateUpdate(said)]);
    };
    accuse(&mut node, &friends[0]);
    node.pass_among(Duration::from_secs(8), &friends);
    assert_eq!(node.state(12), Some(State::Suspect));
    let health = node.gossip.health();
    // With this many confirmations, the suspicion timeout shrinks to a time that has already
    // passed.
    for by in &friends[1..4] {
        accuse(&mut node, by);
    }
    node.pass_among(Duration::from_millis(1), &friends);
    assert_eq!(node.state(12), Some(State::Dead));
    assert_eq!(node.gossip.health(), health);
}

#[test]
fn missing_log_ops_are_requested_again() {
    let friend = named(2);
    let mut node = among(std::slice::from_ref(&friend));
    let heads = vec![Head { boot: friend.boot, incarnation: 0, head: 5 }];
    let mut actions = node.hear(&friend, &[Message::Heads { scope: Scope::Some, heads }]);
    actions.extend(node.pass_among(Duration::from_secs(1), std::slice::from_ref(&friend)));
    let want = Message::OpsRequest { boot: friend.boot, after: 0 };
    let times = sent(&actions, friend.addr).iter().filter(|said| **said == want).count();
    assert!(times >= 3, "{times} times in a second");
}

#[test]
fn first_update_after_a_quiet_period_is_gossiped_immediately_then_in_rounds() {
    let friends: Vec<Member> = (2..12).map(named).collect();
    let mut node = among(&friends);
    node.pass_among(Duration::from_secs(30), &friends);
    let gone = state_update(&friends[9], State::Left);
    node.hear(&friends[0], &[gone]);
    assert_eq!(node.state(11), Some(State::Left));
    // Updates are also piggybacked on pings, so count only the datagrams without a ping.
    let mut told = |span| {
        let actions = node.pass_among(Duration::from_millis(span), &friends);
        let round = |friend: &&Member| {
            let said = sent(&actions, friend.addr);
            let tells =
                |one: &Message| matches!(one, Message::Member(of) if of.boot == InstanceId(11));
            let pings = |one: &Message| matches!(one, Message::Ping { .. });
            let times = said.iter().filter(|one| tells(one)).count();
            assert!(times < 2, "duplicate update in one datagram: {said:?}");
            times == 1 && !said.iter().any(pings)
        };
        friends.iter().filter(round).count()
    };
    assert_eq!(told(20), 3, "the first round must start immediately");
    assert_eq!(told(79), 0, "the next round must wait for the gossip interval");
    assert_eq!(told(21), 3);
}

#[test]
fn replication_lag_is_reported_until_ops_arrive_or_the_writer_retracts_them() {
    let friends = [named(2), named(3)];
    let [writer, other] = &friends;
    let heads = |head| {
        let heads = vec![Head { boot: writer.boot, incarnation: 0, head }];
        Message::Heads { scope: Scope::Some, heads }
    };
    let lag = |node: &Node| {
        let lag = node.gossip.lag();
        (lag.logs, lag.ops)
    };
    let wants = |actions: &[Action]| {
        let said = friends.iter().flat_map(|friend| sent(actions, friend.addr));
        said.filter(|said| matches!(said, Message::OpsRequest { .. })).count()
    };
    let mut node = among(&friends);
    node.hear(other, &[heads(5)]);
    assert!(wants(&node.pass_among(Duration::from_secs(10), &friends)) > 10);
    let later = node.pass_among(Duration::from_secs(10), &friends);
    assert_eq!(
        (wants(&later), lag(&node)),
        (0, (1, 5)),
        "the node must stop requesting the ops and report the lag"
    );
    // Only the log's writer can retract a head. A lower head from another member proves nothing.
    node.hear(other, &[heads(0)]);
    assert_eq!(lag(&node), (1, 5));
    node.hear(writer, &[heads(0)]);
    assert_eq!(lag(&node), (0, 0));
    // A root hash that matches the local state also clears the lag, but only if the writer sends
    // it.
    node.hear(other, &[heads(5)]);
    let all = node.pass_among(Duration::from_secs(10), &friends);
    let said = friends.iter().flat_map(|friend| sent(&all, friend.addr));
    let roots = said.filter_map(|said| match said {
        Message::Digest(hash) => Some(hash),
        _ => None,
    });
    let root = Message::Digest(roots.last().unwrap());
    node.hear(other, std::slice::from_ref(&root));
    assert_eq!(lag(&node), (1, 5));
    node.hear(writer, &[root]);
    assert_eq!(lag(&node), (0, 0));
    // The lag also clears when the missing ops finally arrive.
    node.hear(other, &[heads(5)]);
    node.pass_among(Duration::from_secs(10), &friends);
    assert_eq!(lag(&node), (1, 5));
    let ops = (0..5).map(|at| Op { endpoint: format!("e{at}").parse().unwrap(), weight: 1 });
    node.hear(writer, &[Message::Ops { boot: writer.boot, first: 1, ops: ops.collect() }]);
    assert_eq!(lag(&node), (0, 0));
}
