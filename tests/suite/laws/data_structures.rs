//! Checks the data structures that all state machines share against naive reference
//! implementations.

use crate::node::kit::route_key;
use bytes::{Buf, BytesMut};
use pico_core::head::{Fields, elements, valid_name, valid_value};
use pico_core::host::{Action, Interest};
use pico_core::id::WorkerId;
use pico_core::id::{ConnIds, ConnMap, InstanceId, Side};
use pico_core::routing::{
    FailedAttempt, Failure, Loads, PeerHealth, RouteChange, RouteKey, Routes, Target, Upstream,
    choose,
};
use pico_core::{Instant, Outbox, Seed, TimerQueue, Timers};
use proptest::prelude::*;
use std::collections::{BTreeMap, VecDeque};

fn pieces() -> impl Strategy<Value = Vec<(bool, Vec<u8>)>> {
    let small = prop::collection::vec(any::<u8>(), 0..40);
    let large = prop::collection::vec(any::<u8>(), 1000..20_000);
    prop::collection::vec((any::<bool>(), prop_oneof![4 => small, 1 => large]), 0..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(256)))]

    #[test]
    fn outbox_preserves_bytes_across_any_partial_reads(
        pieces in pieces(),
        takes in prop::collection::vec(prop::option::of(0_usize..5000), 0..40),
    ) {
        let mut outbox = Outbox::new();
        let mut model: Vec<u8> = Vec::new();
        let mut takes = takes.into_iter();
        for (push, bytes) in pieces {
            model.extend(&bytes);
            if push {
                outbox.push(BytesMut::from(&bytes[..]));
            } else {
                outbox.put(&bytes);
            }
            // Consume either the given number of bytes or exactly the first chunk.
            let take = takes.next().unwrap_or(Some(0)).unwrap_or(outbox.chunk().len());
            let take = take.min(model.len());
            outbox.advance(take);
            model.drain(..take);
            prop_assert_eq!(outbox.len(), model.len());
            // An empty chunk in a non-empty outbox would make a reader loop forever.
            prop_assert_eq!(outbox.chunk().is_empty(), outbox.is_empty());
            let joined: Vec<u8> = outbox.pieces().flatten().copied().collect();
            prop_assert_eq!(&joined, &model);
        }
        let mut other = Outbox::new();
        other.put(b"first");
        other.append(&mut outbox);
        prop_assert!(outbox.is_empty());
        let mut all = Vec::new();
        while other.has_remaining() {
            let chunk = other.chunk().to_vec();
            prop_assert!(!chunk.is_empty());
            other.advance(chunk.len());
            all.extend(chunk);
        }
        prop_assert_eq!(&all[..5], b"first");
        prop_assert_eq!(&all[5..], &model[..]);
    }

    #[test]
    fn timers_fire_once_in_order_at_their_latest_deadline(
        steps in prop::collection::vec((0_u8..5, 0_u64..100, any::<bool>()), 0..60),
    ) {
        let mut timers = Timers::new();
        let mut model = BTreeMap::new();
        for (key, at, clear) in steps {
            if clear {
                timers.clear(key);
                model.remove(&key);
            } else {
                timers.set(key, Instant::from_nanos(at));
                model.insert(key, at);
            }
            let earliest = model.values().min().map(|at| Instant::from_nanos(*at));
            prop_assert_eq!(timers.deadline(), earliest);
        }
        let mut fired = Vec::new();
        while let Some(key) = timers.pop(Instant::from_nanos(50)) {
            fired.push((model.remove(&key).unwrap(), key));
        }
        prop_assert!(fired.is_sorted());
        prop_assert!(fired.iter().all(|(at, _)| *at <= 50));
        prop_assert!(model.values().all(|at| *at > 50));
    }

    #[test]
    fn timer_queue_wakes_every_key_at_its_deadline(
        wants in prop::collection::vec((0_u8..10, 1_u64..1000), 1..100),
    ) {
        let mut agenda = TimerQueue::new();
        let mut latest = BTreeMap::new();
        for (key, at) in wants {
            agenda.schedule(key, Some(Instant::from_nanos(at)));
            latest.insert(key, Instant::from_nanos(at));
        }
        // Drive the timer queue as a parent machine does: ask each woken child for its actual
        // deadline.
        let mut fired = BTreeMap::new();
        for now in (0..=1000).map(Instant::from_nanos) {
            prop_assert!(agenda.deadline().is_none_or(|at| at >= now));
            while let Some(key) = agenda.pop(now) {
                match latest.get(&key) {
                    Some(at) if *at > now => agenda.schedule(key, Some(*at)),
                    Some(at) => {
                        fired.insert(key, (*at, now));
                        latest.remove(&key);
                    }
                    None => prop_assert!(false, "woken twice"),
                }
            }
        }
        prop_assert!(latest.is_empty());
        prop_assert!(fired.values().all(|(wanted, at)| wanted == at));
    }

    #[test]
    fn header_list_splits_at_commas_outside_quotes(
        parts in prop::collection::vec("[a-z]{1,5}|\"[a-z,\\\\ ]{0,5}\"", 1..6),
    ) {
        // Skip inputs with a backslash, which could escape the closing quote.
        prop_assume!(parts.iter().all(|p| !p.contains('\\')));
        let list = parts.join(" ,, ");
        let split: Vec<&[u8]> = elements(list.as_bytes()).collect();
        prop_assert_eq!(split, parts.iter().map(String::as_bytes).collect::<Vec<_>>());
    }

    #[test]
    fn routing_table_reflects_insertions_and_removals(
        changes in prop::collection::vec((0_u8..6, 0_u8..4, any::<bool>()), 0..60),
    ) {
        let mut ids = ConnIds::new(Side::Accepted);
        let place = |conn| Target::Tunnel { worker: WorkerId(0), conn };
        let places: Vec<_> = (0..4).map(|_| place(ids.issue())).collect();
        let mut routes = Routes::new();
        let mut model: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
        for (name, who, put) in changes {
            let key = route_key(&format!("e{name}"));
            let place = places[usize::from(who)];
            let held = model.entry(name).or_default();
            held.retain(|w| *w != who);
            let before = routes.clone();
            if put {
                held.push(who);
                routes.update(&RouteChange::insert(key.clone(), place, 1));
            } else {
                routes.update(&RouteChange::remove(key.clone(), place));
            }
            let got: Vec<_> = routes.upstreams(&key).iter().map(|u| u.place).collect();
            let want: Vec<_> = held.iter().map(|w| places[usize::from(*w)]).collect();
            prop_assert_eq!(got, want);
            // The routes are copy-on-write, so the earlier clone differs by at most this one
            // change.
            prop_assert!(before.len().abs_diff(routes.len()) <= 1);
        }
        prop_assert_eq!(routes.len(), model.values().filter(|held| !held.is_empty()).count());
    }
}

#[test]
fn routing_table_iterates_in_name_order_from_any_cursor() {
    let upstream = Upstream { place: Target::Node(InstanceId(1)), weight: 1 };
    let names = (0..10_000_u64).map(|at| format!("e-{}", at * 617_933 % 10_000));
    let names: Vec<RouteKey> = names.map(|name| route_key(&name)).collect();
    let mut routes = Routes::new();
    for name in &names {
        routes.update(&RouteChange::insert(name.clone(), upstream.place, upstream.weight));
    }
    let half = routes.clone();
    for name in names.iter().take(5_000) {
        routes.update(&RouteChange::remove(name.clone(), upstream.place));
    }
    for (routes, names) in [(&half, &names[..]), (&routes, &names[5_000..])] {
        let mut names = names.to_vec();
        names.sort();
        assert_eq!(routes.len(), names.len());
        assert!(routes.keys_after(None).eq(&names));
        assert!(routes.keys_after(Some(&names[700])).eq(&names[701..]));
        assert!(names.iter().all(|name| routes.upstreams(name) == [upstream]));
    }
    assert!(names.iter().take(5_000).all(|name| routes.upstreams(name).is_empty()));
}

#[test]
fn connection_slots_are_reused_but_ids_are_not() {
    let mut ids = ConnIds::new(Side::Accepted);
    let mut map = ConnMap::new();
    let first = ids.issue();
    map.insert(first, 'a');
    assert_eq!(map.remove(first), Some('a'));
    ids.release(first);
    let second = ids.issue();
    map.insert(second, 'b');
    assert_ne!(first, second);
    assert_eq!((map.get(first), map.get(second)), (None, Some(&'b')));
    assert_eq!(map.remove(first), None);
    assert_eq!(map.len(), 1);
}

#[test]
fn forked_seeds_are_deterministic_and_differ_by_name_and_index() {
    let seed = Seed::from_u64(7);
    let draw = |seed: Seed| seed.into_rng().next_u64();
    assert_eq!(draw(seed.fork("a")), draw(seed.fork("a")));
    assert_ne!(draw(seed.fork("a")), draw(seed.fork("b")));
    assert_ne!(draw(seed.fork_at("a", 1)), draw(seed.fork_at("a", 2)));
    assert_eq!(draw(seed.fork_at("a", 0)), draw(seed.fork("a")));
}

#[test]
fn headers_keep_case_and_order_with_case_insensitive_lookup() {
    let mut fields = Fields::new();
    fields.push(b"X-B", b"1");
    fields.push(b"a", b"close, Foo");
    fields.push(b"x-b", b"2");
    assert_eq!(fields.all("x-b").collect::<Vec<_>>(), [b"1", b"2"]);
    assert!(fields.has_token("a", "foo") && !fields.has_token("a", "fo"));
    fields.retain(|_, value| value != b"1");
    let left: Vec<_> = fields.iter().collect();
    assert_eq!(left, [(&b"a"[..], &b"close, Foo"[..]), (&b"x-b"[..], &b"2"[..])]);
    assert!(valid_name(b"x-b") && !valid_name(b"") && !valid_name(b"a b"));
    assert!(valid_value(b"a\tb") && !valid_value(b" a") && !valid_value(b"a\r\nb"));
}

fn upstreams(count: u32) -> Vec<Upstream> {
    let mut ids = ConnIds::new(Side::Accepted);
    (0..count)
        .map(|_| {
            let target = Target::Tunnel { worker: WorkerId(0), conn: ids.issue() };
            Upstream { place: target, weight: 1 }
        })
        .collect()
}

/// The peer health lookup of a node without peers.
const fn nobody(_: InstanceId) -> Option<PeerHealth> {
    None
}

/// The peer health lookup of a node with one healthy peer.
fn alive(instance: InstanceId) -> Option<PeerHealth> {
    (instance == InstanceId(1)).then_some(PeerHealth::Alive)
}

#[test]
fn less_loaded_of_two_upstreams_is_chosen() {
    let two = upstreams(2);
    let mut loads = Loads::new();
    let mut rng = Seed::from_u64(1).into_rng();
    loads.begin(two[0].place);
    for _ in 0..50 {
        assert_eq!(choose(&two, &loads, nobody, None, &mut rng).unwrap().place, two[1].place);
    }
}

#[test]
fn upstream_load_is_doubled_if_remote_and_divided_by_weight() {
    let mut two = upstreams(2);
    let mut rng = Seed::from_u64(1).into_rng();
    two[1].place = Target::Node(InstanceId(1));
    let loads = Loads::new();
    let first = |two: &[Upstream], rng: &mut _| {
        (0..50)
            .filter(|_| choose(two, &loads, alive, None, rng).unwrap().place == two[0].place)
            .count()
    };
    assert_eq!(first(&two, &mut rng), 50);
    two[1].weight = 3;
    assert_eq!(first(&two, &mut rng), 0);
}

#[test]
fn unhealthy_nodes_are_a_last_resort_and_tried_or_unknown_ones_are_skipped() {
    let mut two = upstreams(2);
    let mut rng = Seed::from_u64(1).into_rng();
    let loads = Loads::new();
    two[0].place = Target::Node(InstanceId(1));
    for standing in [PeerHealth::Suspect, PeerHealth::Leaving] {
        let known = |instance| (instance == InstanceId(1)).then_some(standing);
        for _ in 0..20 {
            let chosen = choose(&two, &loads, known, None, &mut rng).unwrap();
            assert_eq!(chosen.place, two[1].place);
        }
        let tried = Some(FailedAttempt { place: two[1].place, failure: Failure::Unreached });
        assert_eq!(choose(&two, &loads, known, tried, &mut rng).unwrap().place, two[0].place);
        assert!(choose(&two[1..], &loads, known, tried, &mut rng).is_none());
    }
    assert!(choose(&two[..1], &loads, nobody, None, &mut rng).is_none(), "not a peer");
    assert!(choose(&[], &loads, nobody, None, &mut rng).is_none());
}

#[test]
fn retry_uses_the_same_node_only_with_several_upstreams_and_no_healthy_alternative() {
    use Failure::{Lost, Stale};
    use PeerHealth::{Alive, Suspect};
    let mut two = upstreams(2);
    let mut rng = Seed::from_u64(1).into_rng();
    let loads = Loads::new();
    (two[0].place, two[1].place) = (Target::Node(InstanceId(1)), Target::Node(InstanceId(2)));
    let target = two[0].place;
    let mut chosen = |two: &[Upstream], failure, first, second| {
        let known = |instance| Some(if instance == InstanceId(1) { first } else { second });
        let tried = Some(FailedAttempt { place: target, failure });
        choose(two, &loads, known, tried, &mut rng).map(|upstream| upstream.place)
    };
    assert_eq!(chosen(&two[..1], Lost, Alive, Alive), None, "the node's only upstream failed");
    two[0].weight = 2;
    assert_eq!(chosen(&two[..1], Lost, Alive, Alive), Some(target));
    assert_eq!(chosen(&two, Lost, Alive, Suspect), Some(target));
    assert_eq!(chosen(&two, Lost, Alive, Alive), Some(two[1].place));
    assert_eq!(
        chosen(&two, Stale, Alive, Suspect),
        Some(two[1].place),
        "the first node has no upstream"
    );
    assert_eq!(
        chosen(&two, Lost, Suspect, Suspect),
        Some(two[1].place),
        "the first node is suspect"
    );
}

#[test]
fn retry_uses_an_unreachable_node_only_without_an_alternative() {
    use Failure::{Lost, Stale, Unreached};
    use PeerHealth::{Leaving, Suspect};
    let mut two = upstreams(2);
    let mut rng = Seed::from_u64(1).into_rng();
    let loads = Loads::new();
    (two[0].place, two[1].place) = (Target::Node(InstanceId(1)), Target::Node(InstanceId(2)));
    let target = two[0].place;
    let mut chosen = |two: &[Upstream], failure, first, second| {
        let known = |instance| if instance == InstanceId(1) { first } else { second };
        let tried = Some(FailedAttempt { place: target, failure });
        choose(two, &loads, known, tried, &mut rng).map(|upstream| upstream.place)
    };
    // After its link has failed, the node counts as suspect.
    assert_eq!(chosen(&two[..1], Unreached, Some(Suspect), None), Some(target));
    assert_eq!(
        chosen(&two, Unreached, Some(Suspect), None),
        Some(target),
        "the other node is unknown"
    );
    assert_eq!(chosen(&two, Unreached, Some(Suspect), Some(Leaving)), Some(two[1].place));
    assert_eq!(chosen(&two[..1], Unreached, None, None), None, "the node is no longer a peer");
    for failure in [Stale, Lost] {
        assert_eq!(chosen(&two[..1], failure, Some(Suspect), None), None, "{failure:?}");
    }
    let tunnel = upstreams(1);
    let tried = Some(FailedAttempt { place: tunnel[0].place, failure: Unreached });
    assert!(choose(&tunnel, &loads, nobody, tried, &mut rng).is_none(), "a tunnel is not retried");
}

#[test]
fn healthy_remote_node_is_preferred_over_a_busy_local_tunnel() {
    let mut two = upstreams(2);
    let mut rng = Seed::from_u64(1).into_rng();
    let mut loads = Loads::new();
    two[0].place = Target::Node(InstanceId(1));
    loads.begin(two[1].place);
    loads.begin(two[1].place);
    for _ in 0..20 {
        let chosen = choose(&two, &loads, alive, None, &mut rng).unwrap();
        assert_eq!(chosen.place, two[0].place);
    }
}

#[test]
fn equal_upstreams_get_equal_load() {
    let four = upstreams(4);
    let mut rng = Seed::from_u64(3).into_rng();
    let mut loads = Loads::new();
    for _ in 0..400 {
        loads.begin(choose(&four, &loads, nobody, None, &mut rng).unwrap().place);
    }
    for upstream in &four {
        assert!((90..=110).contains(&loads.get(upstream.place)), "{loads:?}");
    }
}

#[test]
fn refilled_outbox_triggers_another_write() {
    let conn = ConnIds::new(Side::Accepted).issue();
    let (mut told, mut actions, mut outbox) = (Interest::default(), VecDeque::new(), Outbox::new());
    outbox.put(b"first");
    told.update::<()>(conn, Some(&outbox), 1, &mut actions);
    told.update(conn, Some(&outbox), 1, &mut actions);
    assert_eq!(actions.len(), 1, "expected one write action");
    // The socket accepts everything, and more data is queued before the next call to `tell`.
    outbox.advance(5);
    outbox.put(b"second");
    told.update(conn, Some(&outbox), 1, &mut actions);
    assert!(matches!(actions.make_contiguous(), [Action::Write(_), Action::Write(_)]));
}
