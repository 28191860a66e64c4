//! Simulations of clusters that run only the gossip protocol.

use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::{State, Timing};
use pico_sim::case::{Case, Chance, Fault, Link, Shape, Span, Traffic};
use pico_sim::gossip::measure::{Setting, Subject, measure};
use pico_sim::gossip::{Cluster, GENERATION, Order, Told};

fn case(nodes: usize, seed: u64) -> Case {
    let link = Link { latency: Span::millis(1), jitter: Span::millis(0), ..Link::default() };
    let shape = Shape { nodes, ..Shape::default() };
    Case { seed, shape, link, heal: Span::secs(3_600), ..Case::default() }
}

const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn nodes_discover_each_other_through_one_seed() {
    for nodes in [2, 3, 10, 40] {
        let cluster = Cluster::whole(&case(nodes, 1), Timing::default());
        assert!(cluster.agrees());
    }
}

#[test]
fn endpoint_change_propagates_to_every_node() {
    for nodes in [3, 10, 40] {
        let mut cluster = Cluster::whole(&case(nodes, 2), Timing::default());
        cluster.serve(0, "web", 1);
        let took = cluster.until(MINUTE, Cluster::agrees);
        println!("{nodes} nodes: {took:?}");
        assert!(took.is_some(), "{:?}", cluster.differs());
    }
}

#[test]
fn every_node_detects_a_crashed_node() {
    for nodes in [3, 10, 40] {
        let mut cluster = Cluster::whole(&case(nodes, 3), Timing::default());
        cluster.serve(1, "web", 1);
        cluster.until(MINUTE, Cluster::agrees).unwrap();
        cluster.crash(1);
        let took = cluster.until(MINUTE, Cluster::agrees);
        println!("{nodes} nodes: {took:?}");
        assert!(took.is_some(), "{:?}", cluster.differs());
        assert_eq!(cluster.false_deaths(), 0);
    }
}

#[test]
fn healthy_cluster_raises_no_suspicions() {
    let mut cluster = Cluster::whole(&case(20, 4), Timing::default());
    let before = cluster.bytes_each();
    cluster.pass(10 * MINUTE);
    for at in 0..20 {
        assert_eq!(cluster.peer(at).gossip.counts().suspicions, 0);
    }
    println!("{} bytes/s", (cluster.bytes_each() - before) / 600);
}

#[test]
fn every_node_of_a_small_cluster_detects_a_crash_quickly() {
    for seed in 40..60 {
        let latency = Span::millis(1);
        let setting = Setting { nodes: 10, loss: Chance::NEVER, latency, seed };
        let sample = measure(Subject::Detection, &setting).expect("the crash is detected");
        let soon = sample.spans.iter().all(|span| *span < Duration::from_millis(4_500));
        assert!(soon, "seed {seed}: {:?}", sample.spans);
    }
}

#[test]
#[ignore = "slow"]
fn cluster_converges_quickly_after_hundreds_of_restarts() {
    let mut cluster = Cluster::whole(&case(6, 11), Timing::default());
    for step in 0..600 {
        let at = step % 6;
        cluster.crash(at);
        let seeds: Vec<usize> = (0..6).filter(|other| *other != at).collect();
        cluster.start_as(at, &format!("new-{step}"), &seeds, GENERATION + 1);
        cluster.pass(Duration::from_millis(100));
    }
    let took = cluster.until(5 * MINUTE, Cluster::agrees);
    println!("{took:?}");
    // Six nodes that each probe four members per second need 25 s for 600 dead members.
    assert!(took.is_some_and(|took| took < MINUTE), "{took:?}: {:?}", cluster.differs());
    assert_eq!(cluster.false_deaths(), 0);
}

#[test]
fn graceful_leave_propagates_to_every_node() {
    let mut cluster = Cluster::whole(&case(10, 5), Timing::default());
    cluster.order(3, Order::Leave);
    let took = cluster.until(MINUTE, |cluster| cluster.up().len() == 9 && cluster.agrees());
    println!("{took:?}");
    assert!(took.is_some(), "{:?}", cluster.differs());
}

#[test]
#[ignore = "slow"]
fn packet_loss_causes_no_false_deaths() {
    let mut lossy = case(10, 6);
    lossy.link.loss = Chance::percent(10);
    let mut cluster = Cluster::whole(&lossy, Timing::default());
    cluster.pass(30 * MINUTE);
    assert_eq!(cluster.false_deaths(), 0);
}

/// Partitions a cluster into two halves for `lasts`. Returns the cluster and the time that it took
/// to converge after the partition healed.
fn cut(nodes: usize, lasts: Duration, seed: u64) -> (Cluster, Option<Duration>) {
    let mut case = case(nodes, seed);
    case.shape.zones = 2;
    let (from, to) = ("zone-0".to_owned(), "zone-1".to_owned());
    let at = Span::secs(60);
    let (only, flaps) = (Traffic::All, None);
    case.faults = vec![Fault::Cut { from, to, both: true, only, at, lasts: Span(lasts), flaps }];
    let mut cluster = Cluster::whole(&case, Timing::default());
    for at in 0..nodes {
        cluster.serve(at, &format!("web-{at}"), 1);
    }
    cluster.until(MINUTE, Cluster::agrees).expect("the cluster converges first");
    let now = cluster.world.now();
    cluster.pass((Instant::ZERO + at.0 + lasts).since(now));
    cluster.serve(0, "late", 1);
    let took = cluster.until(5 * MINUTE, |cluster| cluster.agrees() && cluster.trusts());
    (cluster, took)
}

#[test]
fn partitioned_cluster_converges_after_healing() {
    for (nodes, lasts) in [(2, MINUTE), (5, MINUTE), (10, 5 * MINUTE), (40, 2 * MINUTE)] {
        let (cluster, took) = cut(nodes, lasts, 7);
        println!("{nodes} nodes: {took:?}");
        assert!(took.is_some(), "{:?}", cluster.differs());
    }
}

#[test]
fn nodes_started_together_become_ready_in_time() {
    for (nodes, loss) in [(2, 0), (10, 0), (40, 10)] {
        let mut case = case(nodes, 8);
        case.link.loss = Chance::percent(loss);
        let mut cluster = Cluster::whole(&case, Timing::default());
        cluster.pass(Timing::default().catch_up);
        for at in 0..nodes {
            let told = &cluster.peer(at).told;
            assert!(told.iter().any(|(_, told)| *told == Told::Ready(true)), "{at}: {told:?}");
        }
    }
}

#[test]
fn membership_works_over_tcp_sync_when_udp_is_blocked() {
    let mut case = case(6, 9);
    let (only, flaps) = (Traffic::Datagrams, None);
    let (from, to) = ("all".to_owned(), "all".to_owned());
    let (at, lasts) = (Span::millis(0), Span::secs(3_600));
    case.faults = vec![Fault::Cut { from, to, both: true, only, at, lasts, flaps }];
    let mut cluster = Cluster::whole(&case, Timing::default());
    for at in 0..6 {
        cluster.serve(at, &format!("web-{at}"), 1);
    }
    assert!(cluster.until(MINUTE, Cluster::agrees).is_some(), "{:?}", cluster.differs());
    cluster.pass(10 * MINUTE);
    assert_eq!(cluster.false_deaths(), 0);
    cluster.crash(4);
    assert!(cluster.until(MINUTE, Cluster::agrees).is_some(), "{:?}", cluster.differs());
    cluster.order(3, Order::Leave);
    let left = |cluster: &Cluster| cluster.up().len() == 4 && cluster.agrees();
    assert!(cluster.until(MINUTE, left).is_some(), "{:?}", cluster.differs());
    let instance = cluster.instance_id(3);
    let told = &cluster.peer(0).told;
    assert!(told.iter().any(|(_, told)| *told == Told::Member(instance, State::Left)), "{told:?}");
}

#[test]
fn partition_heals_when_udp_is_blocked() {
    let mut case = case(4, 10);
    case.shape.zones = 2;
    let cut = |from: &str, to: &str, only, at, lasts| {
        let (from, to) = (from.to_owned(), to.to_owned());
        Fault::Cut { from, to, both: true, only, at, lasts, flaps: None }
    };
    case.faults = vec![
        cut("all", "all", Traffic::Datagrams, Span::millis(0), Span::secs(3_600)),
        cut("zone-0", "zone-1", Traffic::Streams, Span::secs(60), Span::secs(120)),
    ];
    let mut cluster = Cluster::whole(&case, Timing::default());
    cluster.pass(3 * MINUTE);
    assert!(!cluster.agrees(), "the cluster should be partitioned");
    let took = cluster.until(5 * MINUTE, |cluster| cluster.agrees() && cluster.trusts());
    println!("{took:?}");
    assert!(took.is_some(), "{:?}", cluster.differs());
}
