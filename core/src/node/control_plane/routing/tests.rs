use super::*;
use crate::basics::id::{ConnIds, Side};
use crate::cluster::gossip::directory::{Op, Replica, RingLimits};
use crate::interface::log_event::EjectionCause;
use crate::node::model::directory_entry::DirectoryDecoder;
use crate::protocols::protection::Protection;
use crate::routing::AgentState;

/// The routing of a node with one worker and one endpoint.
struct Node {
    routing: Routing,
    config: NodeConfig,
    conns: ConnIds,
    peer_directory: Replica,
}

const PEER: InstanceId = InstanceId(9);

impl Node {
    fn new() -> Self {
        let config = NodeConfig::for_test();
        let routing = Routing::new(&config, &Seed::from_u64(1));
        let peer_directory = Replica::new(RingLimits { bytes: 0, ops: 0 });
        Self { routing, config, conns: ConnIds::new(Side::Accepted), peer_directory }
    }

    fn run(&mut self, input: impl FnOnce(&mut Routing, &Context<'_>)) -> Vec<Action> {
        let snapshot = Snapshot::initial(&self.config);
        let peers = Peers::new();
        let cx = Context {
            now: Instant::ZERO,
            config: &self.config,
            snapshot: &snapshot,
            peers: &peers,
        };
        input(&mut self.routing, &cx);
        core::iter::from_fn(|| self.routing.poll()).collect()
    }

    fn connect(&mut self, protection: Protection) -> Target {
        let target = Target::Tunnel { worker: WorkerId(0), conn: self.conns.issue() };
        self.set_state(target, &TunnelState { protection, ..TunnelState::default() });
        self.set_weight(target, Some(1));
        target
    }

    fn set_state(&mut self, target: Target, state: &TunnelState) -> Vec<Action> {
        self.run(|routing, cx| routing.on_tunnel_state(cx, &key(), target, state))
    }

    /// Delivers one batch of changes to the directory of another node.
    fn receive(&mut self, batch: &[(&str, u8)]) {
        let directory = &mut self.peer_directory;
        let ops =
            batch.iter().map(|&(name, weight)| Op { endpoint: name.parse().unwrap(), weight });
        let mut changes = Vec::new();
        directory.apply(directory.head() + 1, ops, &mut changes).unwrap();
        let directory_of = |_| Some(&self.peer_directory);
        let entries =
            DirectoryDecoder::default().decode(PEER, changes, &Peers::new(), &directory_of);
        self.run(|routing, cx| routing.on_peer_entries(cx, &entries));
    }

    fn set_weight(&mut self, target: Target, weight: Option<u32>) -> Vec<Action> {
        let change = RouteChange { key: key(), target, weight };
        self.run(|routing, cx| routing.on_local_upstream(cx, &change))
    }

    fn eject(&mut self, change: EjectionChange) -> Vec<Action> {
        self.run(|routing, cx| routing.on_ejection(cx, change))
    }

    fn upstreams(&self) -> Vec<Target> {
        self.routing.routes().upstreams(&key()).iter().map(|upstream| upstream.place).collect()
    }
}

fn key() -> RouteKey {
    "shop".parse().unwrap()
}

#[test]
fn open_agent_is_outranked_while_a_protected_agent_serves() {
    let mut node = Node::new();
    let protected = node.connect(Protection::Password);
    let open = node.connect(Protection::Yield);
    assert_eq!(node.upstreams(), [protected]);
    node.set_weight(protected, None);
    assert_eq!(node.upstreams(), [open]);
}

#[test]
fn node_whose_protection_has_not_arrived_is_not_reported_as_an_open_agent() {
    use crate::node::api::node_view::AgentProtection as _;
    let mut node = Node::new();
    let protected = node.connect(Protection::Exclusive);
    node.receive(&[("shop", 1)]);
    assert_eq!(node.upstreams(), [protected]);
    assert_eq!(node.routing.outranked_keys().count(), 0);
    node.connect(Protection::Yield);
    assert_eq!(node.routing.outranked_keys().count(), 1);
}

fn all_orders<T: Copy>([a, b, c]: [T; 3]) -> [[T; 3]; 6] {
    [[a, b, c], [a, c, b], [b, a, c], [b, c, a], [c, a, b], [c, b, a]]
}

#[test]
fn open_agent_that_replaces_a_protected_one_displaces_nobody_in_any_order_of_changes() {
    for batch in all_orders([("shop", 1), ("~pw.shop", 0), ("~to.shop", 2)]) {
        let mut node = Node::new();
        node.receive(&[("shop", 1), ("~pw.shop", 2)]);
        node.receive(&[("shop", 0)]);
        let local = node.connect(Protection::Yield);
        node.receive(&batch);
        assert!(node.upstreams().contains(&Target::Node(PEER)), "{batch:?}");
        // An undeclared tunnel can wait beside a declared agent, but must return afterward.
        node.receive(&[("shop", 0), ("~to.shop", 0)]);
        assert_eq!(node.upstreams(), [local], "{batch:?}");
    }
}

#[test]
fn protected_agent_that_replaces_an_open_one_displaces_others_in_any_order_of_changes() {
    for batch in all_orders([("shop", 2), ("~pw.shop", 3), ("~to.shop", 0)]) {
        let mut node = Node::new();
        node.connect(Protection::Yield);
        node.receive(&[("shop", 1), ("~to.shop", 2)]);
        node.receive(&batch);
        assert_eq!(node.upstreams(), [Target::Node(PEER)], "{batch:?}");
        assert!(node.routing.is_protected(&key(), Target::Node(PEER)), "{batch:?}");
        node.receive(&[("shop", 0), ("~pw.shop", 0)]);
        assert!(node.upstreams().is_empty(), "{batch:?}");
    }
}

#[test]
fn later_state_does_not_cost_a_fallback_its_role() {
    let mut node = Node::new();
    let protected = node.connect(Protection::Password);
    let fallback = node.connect(Protection::Yield);
    let state = TunnelState { protection: Protection::Yield, ..TunnelState::default() };
    node.set_state(fallback, &TunnelState { is_silent: true, ..state });
    node.receive(&[("shop", 1)]);
    node.set_weight(protected, None);
    assert!(node.upstreams().contains(&fallback));
}

#[test]
fn new_tunnel_makes_the_older_ones_suspect_until_they_respond() {
    let mut node = Node::new();
    let old = node.connect(Protection::Unspecified);
    node.connect(Protection::Unspecified);
    assert_eq!(*node.routing.suspected_tunnels(), [old].into());
    let actions = node.run(|routing, _| routing.clear_suspicion(old));
    assert!(matches!(actions[0], Action::Broadcast(ToWorker::ClearSuspicion(_))));
    assert!(node.routing.suspected_tunnels().is_empty());
}

#[test]
fn paused_agent_is_advertised_as_unavailable_until_its_tunnel_closes() {
    let available = |actions: Vec<Action>| {
        actions.into_iter().rev().find_map(|action| {
            let Action::Advertise(DirectoryEntry::Advertisement(_, advertisement)) = action else {
                return None;
            };
            Some(advertisement.available)
        })
    };
    let mut node = Node::new();
    let tunnel = node.connect(Protection::Unspecified);
    let state = TunnelState { health: AgentState::Paused, ..TunnelState::default() };
    let paused = node.set_state(tunnel, &state);
    assert_eq!(available(paused), Some(Some(0)));
    assert_eq!(available(node.set_weight(tunnel, None)), Some(None));
}

#[test]
fn renewed_ejection_is_reported_once() {
    let mut node = Node::new();
    let target = node.connect(Protection::Unspecified);
    let change = EjectionChange { endpoint: key(), target, cause: Some(EjectionCause::Errors) };
    let first = node.eject(change.clone());
    assert!(matches!(first[..], [Action::Log(LogEvent::UpstreamEjected { .. })]));
    assert!(node.eject(change).is_empty());
}

#[test]
fn several_changes_are_published_once() {
    let mut node = Node::new();
    node.connect(Protection::Unspecified);
    node.connect(Protection::Unspecified);
    let first = node.run(|routing, cx| routing.publish_routes(cx.now));
    assert!(matches!(first[..], [Action::Broadcast(ToWorker::Routes(_))]));
    assert!(node.run(|routing, cx| routing.publish_routes(cx.now)).is_empty());
}
