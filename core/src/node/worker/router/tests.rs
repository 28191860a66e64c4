use super::*;
use crate::basics::id::WorkerId;
use crate::basics::limits::Limits;
use crate::basics::seed::Seed;
use crate::node::worker::test_kit::{at, conns, peers};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::CONNECTION_ID_HEADER;
use crate::protocols::udp::SessionSearch;
use crate::routing::{Advertisement, RouteChange};
use http::Method;

const FIRST: Target = Target::Node(InstanceId(1));
const SECOND: Target = Target::Node(InstanceId(2));

/// A way in which the first of two targets can be impaired.
#[derive(Clone, Copy, Debug)]
enum Fault {
    LinkFailed,
    LinkSilent,
    NodeDraining,
    TunnelsSilent,
    AgentsUnavailable,
}

const PATH_FAULTS: [Fault; 4] =
    [Fault::LinkFailed, Fault::LinkSilent, Fault::NodeDraining, Fault::TunnelsSilent];

fn key(protocol: Protocol) -> RouteKey {
    RouteKey::new(protocol, "shop".parse().unwrap()).unwrap()
}

/// Returns a router with routes for `endpoint` to `targets`, of which `FIRST` has the `fault`.
fn router(endpoint: &RouteKey, targets: &[Target], fault: Option<Fault>) -> Router {
    let mut router = Router::new(at(0));
    router.nodes_mut().set_peers(Arc::new(peers([1, 2])));
    let mut routes = Routes::new();
    for target in targets {
        routes.update(&RouteChange::insert(endpoint.clone(), *target, 1));
    }
    let mut agents = Advertisement::default();
    match fault {
        Some(Fault::LinkFailed) => {
            _ = router.nodes_mut().start_backoff(InstanceId(1), at(0), &Limits::default());
        }
        Some(Fault::LinkSilent) => _ = router.nodes_mut().set_silent(InstanceId(1), true),
        Some(Fault::NodeDraining) => router.nodes_mut().mark_draining(InstanceId(1)),
        Some(Fault::TunnelsSilent) => agents.responsive = Some(0),
        Some(Fault::AgentsUnavailable) => agents.available = Some(0),
        None => {}
    }
    routes.set_advertisement(endpoint, FIRST, agents);
    router.set_routes(Arc::new(routes));
    router
}

fn call(endpoint: &RouteKey) -> PendingCall {
    let [conn] = conns();
    PendingCall {
        call: CallId { worker: WorkerId(0), conn, serial: 1 },
        endpoint: endpoint.clone(),
        tried: None,
        head: RequestHead::new(Method::GET, b"/", Fields::new()),
        end: true,
    }
}

fn decide(router: &mut Router, pending: &mut PendingCall, attempt: Attempt, seed: u64) -> Decision {
    router.choose(at(0), pending, attempt, |_| None, &mut Seed::from_u64(seed).into_rng())
}

fn target(decision: &Decision) -> Option<Target> {
    if let Verdict::Send(destination) = &decision.verdict { Some(destination.target) } else { None }
}

/// Returns all targets that the router chooses for a call in many tries.
fn choices(router: &mut Router, endpoint: &RouteKey, attempt: impl Fn() -> Attempt) -> Vec<Target> {
    let chosen =
        (0..32).filter_map(|seed| target(&decide(router, &mut call(endpoint), attempt(), seed)));
    chosen.collect::<BTreeSet<_>>().into_iter().collect()
}

fn resumption() -> Attempt {
    Attempt { is_resumption: true, ..Attempt::default() }
}

/// Returns the first target that is asked for the session of a returning UDP client.
fn first_asked(fault: Option<Fault>) -> Option<Target> {
    let endpoint = key(Protocol::Udp);
    let mut router = router(&endpoint, &[FIRST, SECOND], fault);
    let mut pending = call(&endpoint);
    router.on_flow_opened(at(0), pending.call.conn, (([192, 0, 2, 1], 1).into(), None));
    let decision = decide(&mut router, &mut pending, Attempt::default(), 0);
    assert!(SessionSearch::from_request(&pending.head).is_some());
    target(&decision)
}

#[test]
fn every_kind_of_call_can_use_every_healthy_target() {
    let endpoint = key(Protocol::Tcp);
    let mut router = router(&endpoint, &[FIRST, SECOND], None);
    assert_eq!(choices(&mut router, &endpoint, Attempt::default), [FIRST, SECOND]);
    assert_eq!(choices(&mut router, &endpoint, resumption), [FIRST, SECOND]);
    assert_eq!(first_asked(None), Some(FIRST));
}

#[test]
fn every_kind_of_call_avoids_a_target_with_a_doubtful_path() {
    let endpoint = key(Protocol::Tcp);
    for fault in PATH_FAULTS {
        let mut router = router(&endpoint, &[FIRST, SECOND], Some(fault));
        assert_eq!(choices(&mut router, &endpoint, Attempt::default), [SECOND], "{fault:?}");
        assert_eq!(choices(&mut router, &endpoint, resumption), [SECOND], "{fault:?}");
        assert_eq!(first_asked(Some(fault)), Some(SECOND), "{fault:?}");
    }
}

#[test]
fn only_a_resumption_uses_an_agent_whose_service_is_unavailable() {
    let endpoint = key(Protocol::Tcp);
    let mut router = router(&endpoint, &[FIRST, SECOND], Some(Fault::AgentsUnavailable));
    assert_eq!(choices(&mut router, &endpoint, Attempt::default), [SECOND]);
    assert_eq!(choices(&mut router, &endpoint, resumption), [FIRST, SECOND]);
    assert_eq!(first_asked(Some(Fault::AgentsUnavailable)), Some(SECOND));
}

#[test]
fn impaired_target_is_used_if_it_is_the_only_one() {
    let endpoint = key(Protocol::Tcp);
    for fault in PATH_FAULTS.into_iter().chain([Fault::AgentsUnavailable]) {
        let mut router = router(&endpoint, &[FIRST], Some(fault));
        assert_eq!(choices(&mut router, &endpoint, Attempt::default), [FIRST], "{fault:?}");
        assert_eq!(choices(&mut router, &endpoint, resumption), [FIRST], "{fault:?}");
    }
}

#[test]
fn cut_off_node_refuses_at_once_if_only_silent_links_remain() {
    let endpoint = key(Protocol::Http);
    let mut router = router(&endpoint, &[FIRST], Some(Fault::LinkSilent));
    for refusals in [0, 1] {
        let attempt = Attempt { is_cut_off: true, refusals, ..Attempt::default() };
        let decision = decide(&mut router, &mut call(&endpoint), attempt, 0);
        assert!(matches!(decision.verdict, Verdict::NoUpstream), "{refusals}");
    }
}

#[test]
fn forwarded_call_uses_only_local_tunnels() {
    let endpoint = key(Protocol::Tcp);
    let [conn] = conns();
    let tunnel = Target::Tunnel { worker: WorkerId(0), conn };
    let mut router = router(&endpoint, &[FIRST, tunnel], None);
    router.loads_mut().suspect(tunnel);
    for is_resumption in [false, true] {
        let attempt = || Attempt { is_forwarded: true, is_resumption, ..Attempt::default() };
        assert_eq!(choices(&mut router, &endpoint, attempt), [tunnel]);
    }
}

#[test]
fn sticky_client_leaves_its_tunnel_only_while_the_tunnel_is_suspected() {
    let endpoint = key(Protocol::Http);
    let tunnels = conns::<2>().map(|conn| Target::Tunnel { worker: WorkerId(0), conn });
    let mut router = router(&endpoint, &tunnels, None);
    let choose = |router: &mut Router, seed| {
        let mut pending = call(&endpoint);
        pending.head.fields.push(CONNECTION_ID_HEADER.as_bytes(), b"client");
        target(&decide(router, &mut pending, Attempt::default(), seed)).unwrap()
    };
    let bound = choose(&mut router, 0);
    router.loads_mut().suspect(bound);
    assert_ne!(choose(&mut router, 0), bound);
    router.loads_mut().trust(bound);
    assert!((0..32).all(|seed| choose(&mut router, seed) == bound));
}

#[test]
fn call_without_an_upstream_waits_once_and_then_fails() {
    let mut router = router(&key(Protocol::Tcp), &[FIRST], None);
    let waited = || Attempt { has_waited: true, ..Attempt::default() };
    let mut unknown = call(&RouteKey::http("other".parse().unwrap()));
    assert!(matches!(
        decide(&mut router, &mut unknown, Attempt::default(), 0).verdict,
        Verdict::Wait
    ));
    assert!(matches!(decide(&mut router, &mut unknown, waited(), 0).verdict, Verdict::NoUpstream));
    let mut http = call(&key(Protocol::Http));
    assert!(matches!(decide(&mut router, &mut http, waited(), 0).verdict, Verdict::WrongProtocol));
}

#[test]
fn only_a_resumption_omits_the_endpoint_header_on_a_link() {
    let endpoint = key(Protocol::Tcp);
    let mut router = router(&endpoint, &[FIRST], None);
    for (attempt, has_header) in [(Attempt::default(), true), (resumption(), false)] {
        let mut pending = call(&endpoint);
        decide(&mut router, &mut pending, attempt, 0);
        assert_eq!(pending.head.fields.get(HEADER).is_some(), has_header);
    }
}

#[test]
fn search_that_finds_no_session_balances_across_the_targets_that_it_has_asked() {
    let endpoint = key(Protocol::Udp);
    let mut router = router(&endpoint, &[FIRST, SECOND], None);
    let mut pending = call(&endpoint);
    SessionSearch { tunnel_index: 0 }.write_header(&mut pending.head.fields);
    let refused_at = [FIRST, SECOND].map(|place| FailedAttempt { place, failure: Failure::Lost });
    let attempt = Attempt { refused_at: refused_at.into(), ..Attempt::default() };
    let decision = decide(&mut router, &mut pending, attempt, 0);
    assert!(decision.forgets_refusals && target(&decision).is_some());
    assert!(SessionSearch::from_request(&pending.head).is_none());
}

#[test]
fn search_asks_a_leaving_node_only_while_that_node_accepts_calls() {
    let endpoint = key(Protocol::Udp);
    for fault in PATH_FAULTS.map(Some).into_iter().chain([None]) {
        let mut router = router(&endpoint, &[FIRST, SECOND], fault);
        let mut peers = peers([1, 2]);
        peers.get_mut(&InstanceId(1)).unwrap().health = crate::routing::PeerHealth::Leaving;
        router.nodes_mut().set_peers(Arc::new(peers));
        let mut pending = call(&endpoint);
        SessionSearch { tunnel_index: 0 }.write_header(&mut pending.head.fields);
        let refused_at = [FailedAttempt { place: SECOND, failure: Failure::Lost }].into();
        let attempt = Attempt { refused_at, ..Attempt::default() };
        let expected = if fault.is_none() { FIRST } else { SECOND };
        let decision = decide(&mut router, &mut pending, attempt, 0);
        assert_eq!(target(&decision), Some(expected), "{fault:?}");
    }
}

#[test]
fn failed_link_is_avoided_until_a_link_is_up_again() {
    let endpoint = key(Protocol::Http);
    let mut router = router(&endpoint, &[FIRST, SECOND], Some(Fault::LinkFailed));
    assert!(!router.nodes_mut().start_backoff(InstanceId(1), at(0), &Limits::default()));
    assert_eq!(router.nodes().avoided(at(0)).collect::<Vec<_>>(), [InstanceId(1)]);
    router.nodes_mut().mark_up(InstanceId(1), at(0));
    assert_eq!(choices(&mut router, &endpoint, Attempt::default), [FIRST, SECOND]);
}
