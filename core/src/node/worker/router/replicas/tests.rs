use super::*;
use crate::basics::id::WorkerId;
use crate::basics::seed::Seed;
use crate::node::message::CallId;
use crate::node::worker::router::{Router, Verdict};
use crate::node::worker::test_kit::{at, conns, peers};
use crate::protocols::head::RequestHead;
use crate::protocols::replica::ReplicaRole;
use crate::routing::{ReplicaRoute, RouteChange, RouteKey, Routes};
use http::Method;

const FIRST: Target = Target::Node(InstanceId(1));
const SECOND: Target = Target::Node(InstanceId(2));
const PRIMARY: Replica = new_replica(1, false, false);
const STANDBY: Replica = new_replica(2, true, false);
const STICKY: Replica = new_replica(3, false, true);

const fn new_replica(name: u64, standby: bool, sticky: bool) -> Replica {
    Replica { name, run: name, role: ReplicaRole { standby, sticky } }
}

fn route(target: Target, replica: Replica) -> ReplicaRoute {
    ReplicaRoute { target, replica, condition: Condition::Responsive }
}

fn key() -> RouteKey {
    "shop".parse().unwrap()
}

/// Returns a router with the `listed` routes, and with nodes that have not listed their replicas.
fn new_router(listed: &[ReplicaRoute], unlisted: &[Target]) -> Router {
    let mut routes = Routes::new();
    for target in listed.iter().map(|route| route.target).chain(unlisted.iter().copied()) {
        routes.update(&RouteChange::insert(key(), target, 1));
    }
    let mut listed = listed.to_vec();
    listed.sort_unstable();
    routes.set_replicas(&key(), Some(ReplicaSet { routes: listed, departed: Vec::new() }));
    let mut router = Router::new(at(0));
    router.nodes_mut().set_peers(Arc::new(peers([1, 2])));
    router.set_routes(Arc::new(routes));
    router
}

fn new_call(client: u8) -> PendingCall {
    let [conn] = conns();
    let mut fields = Fields::new();
    fields.push(b"x-forwarded-for", format!("192.0.2.{client}").as_bytes());
    let call = CallId { worker: WorkerId(0), conn, serial: 1 };
    let head = RequestHead::new(Method::GET, b"/", fields);
    PendingCall { call, endpoint: key(), tried: None, head, end: true }
}

fn send(router: &mut Router, call: &mut PendingCall, attempt: Attempt) -> Option<Target> {
    let rng = &mut Seed::from_u64(1).into_rng();
    let verdict = router.choose(at(0), call, attempt, |_| None, rng).verdict;
    if let Verdict::Send(destination) = verdict { Some(destination.target) } else { None }
}

fn recipient(call: &PendingCall) -> Option<Replica> {
    Replica::from_headers(&call.head.fields)
}

/// Returns the replica of each of 200 clients.
fn assignment(listed: &[ReplicaRoute]) -> Vec<Replica> {
    let mut router = new_router(listed, &[]);
    let assign = |client| {
        let mut call = new_call(client);
        send(&mut router, &mut call, Attempt::default());
        recipient(&call).unwrap()
    };
    (0..200).map(assign).collect()
}

#[test]
fn standby_ranks_between_a_healthy_and_an_impaired_primary() {
    use Condition::{Responsive, Silent, Unavailable};
    for (primary, standby, expected) in [
        (Responsive, Responsive, PRIMARY),
        (Silent, Responsive, STANDBY),
        (Unavailable, Responsive, STANDBY),
        (Unavailable, Unavailable, PRIMARY),
    ] {
        let primary = ReplicaRoute { condition: primary, ..route(FIRST, PRIMARY) };
        let standby = ReplicaRoute { condition: standby, ..route(FIRST, STANDBY) };
        assert_eq!(assignment(&[primary, standby]), [expected; 200]);
    }
}

#[test]
fn node_that_lists_no_replicas_ranks_between_a_primary_and_a_standby() {
    for (replica, expected) in [(STICKY, FIRST), (STANDBY, SECOND)] {
        let mut router = new_router(&[route(FIRST, replica)], &[SECOND]);
        assert_eq!(send(&mut router, &mut new_call(1), Attempt::default()), Some(expected));
    }
}

#[test]
fn clients_follow_a_replica_through_moves_and_restarts_and_only_its_share_leaves() {
    let before = assignment(&[route(FIRST, PRIMARY), route(FIRST, STICKY)]);
    assert!((70..130).contains(&before.iter().filter(|one| **one == STICKY).count()));
    let restarted = Replica { run: 9, ..STICKY };
    let third = new_replica(4, false, false);
    let after =
        assignment(&[route(SECOND, PRIMARY), route(SECOND, restarted), route(FIRST, third)]);
    assert!(after.contains(&third));
    assert!(before.iter().zip(&after).all(|(old, new)| old.name == new.name || *new == third));
}

#[test]
fn replicas_with_one_name_share_its_clients() {
    let twin = Replica { run: 9, ..STICKY };
    let all = assignment(&[route(FIRST, STICKY), route(FIRST, twin)]);
    assert!(all.contains(&STICKY) && all.contains(&twin));
}

#[test]
fn owning_node_obeys_the_recipient_and_neither_suspicion_nor_load_moves_a_call() {
    let [primary, standby] = conns().map(|conn| Target::Tunnel { worker: WorkerId(0), conn });
    let mut router = new_router(&[route(primary, PRIMARY), route(standby, STANDBY)], &[]);
    router.loads_mut().suspect(primary);
    router.loads_mut().mark_busy(at(0), primary);
    for (wanted, expected) in [
        (None, Some(primary)),
        (Some(Recipient::AnyPrimary), Some(primary)),
        (Some(Recipient::Replica(STANDBY)), Some(standby)),
        (Some(Recipient::Replica(STICKY)), None),
    ] {
        let mut call = new_call(1);
        if let Some(wanted) = wanted {
            wanted.write_header(&mut call.head.fields);
        }
        let attempt = Attempt { is_forwarded: true, ..Attempt::default() };
        assert_eq!(send(&mut router, &mut call, attempt), expected, "{wanted:?}");
    }
}

#[test]
fn retry_leaves_a_replica_only_if_that_replica_cannot_serve() {
    let moving = [route(FIRST, PRIMARY), route(SECOND, PRIMARY), route(FIRST, STANDBY)];
    let single = [route(FIRST, PRIMARY), route(FIRST, STANDBY)];
    for (listed, reason, has_waited, expected) in [
        (&moving[..], Reason::NotMine, false, Some((SECOND, PRIMARY))),
        (&moving[..], Reason::UpstreamLost, false, None),
        (&moving[..], Reason::UpstreamLost, true, Some((SECOND, PRIMARY))),
        (&moving[..], Reason::ServiceUnreachable, false, Some((FIRST, STANDBY))),
        (&single[..], Reason::NotMine, false, None),
        (&single[..], Reason::NotMine, true, Some((FIRST, STANDBY))),
        (&single[..], Reason::StreamLimit, true, None),
    ] {
        let mut call = new_call(1);
        PRIMARY.write_header(&mut call.head.fields);
        if reason == Reason::ServiceUnreachable {
            replica::record_refusal(&mut call.head.fields);
        }
        call.tried = Some(FailedAttempt { place: FIRST, failure: Failure::Lost });
        let attempt = Attempt { has_waited, previous_failure: Some(reason), ..Attempt::default() };
        let target = send(&mut new_router(listed, &[]), &mut call, attempt);
        assert_eq!(target.zip(recipient(&call)), expected, "{reason:?}, {has_waited}");
    }
}
