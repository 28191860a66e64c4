//! Property tests for the rebalancer under random arrivals and departures, and example tests.

use super::*;
use crate::basics::id::{ConnIds, Side, WorkerId};
use crate::basics::seed::Seed;
use crate::basics::varint::{to_u64, to_usize};
use crate::routing::{RouteChange, RouteKey};

/// One node's rebalancer, together with the true state to compare it with.
struct Node {
    balance: Rebalancer,
    routes: Routes,
    ids: ConnIds,
    /// The node's tunnels, each with the endpoint that it serves.
    held: Vec<(RouteKey, Target)>,
}

impl Node {
    fn new(settings: Rebalance, workers: u16, rng: Rng) -> Self {
        let balance = Rebalancer::new(settings, workers, rng);
        let ids = ConnIds::new(Side::Accepted);
        Self { balance, routes: Routes::new(), ids, held: Vec::new() }
    }

    fn change(&mut self, now: Instant, change: &RouteChange) {
        self.balance.apply_route_change(&mut self.routes, change);
        self.balance.schedule_check(now);
    }

    /// Connects an agent to `worker`, and reports the same change `times` times.
    fn connect(&mut self, now: Instant, worker: usize, endpoint: RouteKey, times: u64) {
        let worker = WorkerId(u16::try_from(worker).expect("small count fits"));
        let target = Target::Tunnel { worker, conn: self.ids.issue() };
        let put = RouteChange { key: endpoint.clone(), target, weight: Some(1) };
        for _ in 0..times {
            self.change(now, &put);
        }
        self.held.push((endpoint, target));
    }

    /// Connects an agent to a random worker, for one of 20 endpoints.
    fn connect_random(&mut self, now: Instant, rng: &mut Rng) {
        let worker = any(rng, self.balance.tunnels_per_worker.len());
        self.connect(now, worker, endpoint(rng.below(20)), 1 + rng.below(2));
    }

    /// Disconnects a random agent. Returns `false` if there is none.
    fn disconnect_random(&mut self, now: Instant, rng: &mut Rng) -> bool {
        if self.held.is_empty() {
            return false;
        }
        let (endpoint, target) = self.held.swap_remove(any(rng, self.held.len()));
        self.change(now, &RouteChange { key: endpoint, target, weight: None });
        true
    }

    /// Asserts that the rebalancer's numbers of local and remote upstreams equal those in the
    /// routing table.
    fn check(&self) {
        let all = |count: fn(&[Upstream]) -> u64| -> u64 {
            (0..20).map(|at| count(self.routes.upstreams(&endpoint(at)))).sum()
        };
        assert_eq!(
            self.balance.local_upstreams,
            all(|upstreams| advertised_weight(count_local(upstreams)))
        );
        assert_eq!(self.balance.peer_upstreams.values().sum::<u64>(), all(remote));
        assert!(
            self.balance.peer_upstreams.values().all(|held| *held > 0),
            "nodes without upstreams must be removed"
        );
        for (worker, count) in (0..).map(WorkerId).zip(&self.balance.tunnels_per_worker) {
            let here = |target: &Target| {
                matches!(target, Target::Tunnel { worker: at, .. }
                    if *at == worker)
            };
            let held = self.held.iter().filter(|(_, target)| here(target)).count();
            assert_eq!(*count, to_u64(held), "{worker:?}");
        }
    }
}

fn remote(upstreams: &[Upstream]) -> u64 {
    let far = upstreams.iter().filter(|upstream| upstream.place.is_remote());
    far.map(|upstream| u64::from(upstream.weight)).sum()
}

/// Returns a route change that adds another node as an upstream of an endpoint, with the given
/// weight.
fn elsewhere(instance: u64, number: u64, weight: u32) -> RouteChange {
    let key = endpoint(number);
    let target = Target::Node(InstanceId(instance));
    RouteChange { key, target, weight: (weight > 0).then_some(weight) }
}

fn endpoint(number: u64) -> RouteKey {
    alloc::format!("e{number}").parse().expect("valid endpoint ID")
}

fn any(rng: &mut Rng, count: usize) -> usize {
    to_usize(rng.below(to_u64(count)))
}

fn draw(rng: &mut Rng) -> Rebalance {
    let threshold = [None, Some(0), Some(100), Some(200), Some(1000)];
    let threshold_permille = threshold[any(rng, 5)];
    let rate_permille = u32::try_from(rng.below(1200)).expect("small value fits");
    Rebalance { threshold_permille, rate_permille, min_upstreams: rng.below(30) }
}

#[test]
fn rebalancing_respects_its_threshold_rate_and_interval() {
    for seed in 0..300 {
        let mut rng = Seed::from_u64(seed).into_rng();
        let settings = draw(&mut rng);
        let workers = u16::try_from(1 + rng.below(4)).expect("small count fits");
        let mut node =
            Node::new(settings, workers, Seed::from_u64(seed).fork("balance").into_rng());
        let mut now = Instant::from_nanos(1);
        let mut asked = VecDeque::new();
        let mut looked: Option<Instant> = None;
        for _ in 0..200 {
            now = now + Duration::from_millis(rng.below(1500));
            match rng.below(8) {
                0..=3 => node.connect_random(now, &mut rng),
                4 => _ = node.disconnect_random(now, &mut rng),
                5 => {
                    let instance = 1 + rng.below(4);
                    let number = rng.below(20);
                    let weight = u32::try_from(rng.below(12)).expect("small value fits");
                    node.change(now, &elsewhere(instance, number, weight));
                }
                _ => {}
            }
            node.check();
            let well = rng.below(4);
            let due = node.balance.deadline();
            assert!(
                due.is_none() || settings.threshold_permille.is_some(),
                "no check may be scheduled while rebalancing is disabled"
            );
            let Some(surplus) = node.balance.check_balance(now, (1..=well).map(InstanceId)) else {
                continue;
            };
            let count: u64 = surplus.moves_per_worker.iter().sum();
            let threshold = settings.threshold_permille.expect("rebalancing is enabled");
            assert!(due.is_some_and(|due| due <= now), "a check must not run before its deadline");
            assert!(
                looked.is_none_or(|at| now >= at + CHECK_INTERVAL),
                "at most one check per second"
            );
            looked = Some(now);
            assert!(well > 0, "rebalancing needs a healthy peer");
            asked.retain(|(at, _): &(Instant, u64)| *at + MOVE_TIMEOUT > now);
            let moving: u64 = asked.iter().map(|(_, count)| count).sum();
            let margin = permille(surplus.fair_share, threshold);
            let held = |instance| {
                node.balance.peer_upstreams.get(&InstanceId(instance)).copied().unwrap_or(0)
            };
            let is_starved =
                (1..=well).any(|instance| held(instance) + 2 * margin < surplus.fair_share);
            let most = (surplus.fair_share + if is_starved { 0 } else { margin })
                .max(settings.min_upstreams);
            assert!(
                count + moving + most <= node.balance.local_upstreams,
                "seed {seed}: {surplus:?}"
            );
            assert!(count <= permille(node.balance.local_upstreams, settings.rate_permille).max(1));
            assert_eq!(surplus.starts_round, asked.is_empty());
            for (of, held) in surplus.moves_per_worker.iter().zip(&node.balance.tunnels_per_worker)
            {
                assert!(of <= held, "seed {seed}: asked {of} of {held} tunnels to move");
            }
            asked.push_back((now, count));
        }
    }
}

/// Models agents behind a load balancer: an agent that is asked to move reconnects to a random
/// node, possibly the same one.
#[test]
#[ignore = "slow"]
fn rebalancing_converges_with_no_node_far_above_its_share() {
    for seed in 0..60 {
        let mut rng = Seed::from_u64(seed).fork("cluster").into_rng();
        let count = usize::try_from(2 + rng.below(4)).expect("small count fits");
        let make = |at| Node::new(SETTINGS, 2, Seed::from_u64(seed).fork_at("node", at).into_rng());
        let mut nodes: Vec<Node> = (0..).map(make).take(count).collect();
        let mut now = Instant::from_nanos(1);
        let agents = 20 + rng.below(80);
        let first = rng.below(2);
        for _ in 0..agents {
            let at = if first == 0 { 0 } else { any(&mut rng, count) };
            nodes[at].connect_random(now, &mut rng);
        }
        let mut leaving: VecDeque<(Instant, usize)> = VecDeque::new();
        let mut last = 0;
        for second in 0..300 {
            now = now + CHECK_INTERVAL;
            while let Some((_, from)) = leaving.pop_front_if(|(at, _)| *at <= now) {
                if nodes[from].disconnect_random(now, &mut rng) {
                    let to = any(&mut rng, count);
                    nodes[to].connect_random(now, &mut rng);
                }
            }
            gossip_counts(&mut nodes, now);
            for (at, node) in nodes.iter_mut().enumerate() {
                let well = (1..).zip(0..count).filter(|(_, other)| *other != at);
                let surplus =
                    node.balance.check_balance(now, well.map(|(instance, _)| InstanceId(instance)));
                for _ in 0..surplus.map_or(0, |surplus| surplus.moves_per_worker.iter().sum()) {
                    leaving.push_back((now + Duration::from_secs(5), at));
                    last = second;
                }
            }
        }
        let held: Vec<usize> = nodes.iter().map(|node| node.held.len()).collect();
        assert!(last < 240, "seed {seed}: still moving after {last} s: {held:?}");
        let share = agents.div_ceil(to_u64(count));
        // Allow for gossip rounding down the upstream counts of the 20 endpoints.
        let most = share + permille(share, 200) + 8;
        let fine = held.iter().all(|held| to_u64(*held) <= most);
        assert!(fine, "seed {seed}: {held:?}, and the share is {share}");
    }
}

/// Simulates gossip: delivers each node's upstream counts to all other nodes.
fn gossip_counts(nodes: &mut [Node], now: Instant) {
    for (from, number) in (0..nodes.len()).flat_map(|from| (0..20).map(move |at| (from, at))) {
        let own = count_local(nodes[from].routes.upstreams(&endpoint(number)));
        let change = elsewhere(to_u64(from) + 1, number, weight_of(own).into());
        for (_, node) in nodes.iter_mut().enumerate().filter(|(to, _)| *to != from) {
            node.change(now, &change);
        }
    }
}

/// Creates a node whose two workers have the given numbers of agents, each with its own endpoint.
fn holding(agents: [u64; 2]) -> Node {
    let mut node = Node::new(SETTINGS, 2, Seed::from_u64(1).into_rng());
    for (worker, count) in agents.into_iter().enumerate() {
        for _ in 0..count {
            let own = endpoint(to_u64(node.held.len()));
            node.connect(Instant::ZERO, worker, own, 1);
        }
    }
    node
}

#[test]
fn each_worker_sheds_tunnels_in_proportion_to_its_count() {
    let mut node = holding([900, 100]);
    let others = core::iter::once(InstanceId(1));
    let surplus = node
        .balance
        .check_balance(Instant::ZERO + CHECK_INTERVAL, others)
        .expect("this node holds all upstreams");
    assert_eq!(
        (surplus.local_upstreams, surplus.fair_share, surplus.starts_round),
        (1000, 500, true)
    );
    assert_eq!(surplus.moves_per_worker.iter().sum::<u64>(), 100, "a tenth should move");
    assert!((80..=99).contains(&surplus.moves_per_worker[0]), "{surplus:?}");
}

#[test]
fn rebalancing_pauses_when_agents_return_to_the_same_node() {
    let mut node = holding([100, 0]);
    let mut now = Instant::ZERO;
    let mut second = || {
        now = now + CHECK_INTERVAL;
        let surplus = node.balance.check_balance(now, core::iter::once(InstanceId(1)));
        surplus.map_or(0, |surplus| surplus.moves_per_worker.iter().sum::<u64>())
    };
    let first: u64 = (0..60).map(|_| second()).sum();
    assert!((32..=80).contains(&first), "expected 32 plus those still moving: {first}");
    let pause: u64 = (0..500).map(|_| second()).sum();
    assert_eq!(pause, 0);
    let again: u64 = (0..200).map(|_| second()).sum();
    assert!((32..=80).contains(&again), "{again}");
}

#[test]
fn empty_node_in_a_large_cluster_causes_moves_and_a_new_node_ends_the_pause() {
    let mut node = holding([100, 0]);
    let mut now = Instant::ZERO;
    (1..=8).for_each(|instance| node.change(now, &elsewhere(instance, 0, 100)));
    let mut asks = |node: &mut Node, peers| {
        now = now + CHECK_INTERVAL;
        node.balance.set_peers(now, (1..=peers).map(InstanceId).collect());
        node.balance.check_balance(now, (1..=peers).map(InstanceId)).is_some()
    };
    assert!(!asks(&mut node, 8));
    assert!(asks(&mut node, 9));
    let rounds = (0..3_000).filter(|_| asks(&mut node, 9)).count();
    assert!(rounds < 50, "a node that agents cannot reach causes few moves: {rounds}");
    assert!((0..2).any(|_| asks(&mut node, 10)));
}

#[test]
fn moves_that_failed_before_a_node_joined_do_not_pause_rebalancing() {
    let mut node = holding([200, 0]);
    let mut asks = |second| {
        let now = Instant::ZERO + Duration::from_secs(second);
        let peers = (1..=if second > 3 { 2 } else { 1 }).map(InstanceId);
        node.balance.set_peers(now, peers.clone().collect());
        node.balance.check_balance(now, peers).is_some()
    };
    // Each of the first three batches is replaced when it times out.
    let seconds: Vec<_> = (1..=13).filter(|second| asks(*second)).collect();
    assert_eq!(seconds, [1, 2, 3, 4, 5, 6, 11, 12, 13]);
}

/// Test settings: a node moves a tenth of its upstreams per second, and keeps at least five.
const SETTINGS: Rebalance =
    Rebalance { threshold_permille: Some(200), rate_permille: 100, min_upstreams: 5 };
