//! Comparisons of two runs: a graceful stop is no worse than a crash, and one server is no worse than
//! a cluster.

use crate::simulator::kit::{
    complete, longest_udp_gap, play_untraced, records, template, undisturbed_players,
};
use core::time::Duration;
use pico_core::Instant;
use pico_sim::case::{Case, Fault, Kind, Role, Span, TcpWay};
use pico_sim::run::Run;
use pico_support::effort;

const RESTART_AT: Span = Span::secs(20);
/// How much longer than a crash a graceful stop may refuse a client.
const TOLERANCE: Duration = Duration::from_secs(3);

/// Returns a measurement of a run in which `who` crashes, and of one in which it stops gracefully.
/// Either way, it restarts after a second.
fn after_crash_and_stop<T>(case: &Case, who: &str, measure: fn(&Run) -> T) -> [T; 2] {
    let back = Some(Span::secs(1));
    let crash = Fault::Crash { who: who.into(), at: RESTART_AT, back, renamed: false };
    let stop = Fault::Stop { who: who.into(), at: RESTART_AT, back, apart: None };
    [crash, stop].map(|fault| {
        let mut case = case.clone();
        case.faults.push(fault);
        measure(&play_untraced(case))
    })
}

/// Returns the longest period in which no successful request started.
fn longest_http_gap(run: &Run) -> Duration {
    let served = records(run).into_iter().filter(|record| record.id < run.case.load.requests);
    longest_gap(served.filter(|record| complete(record)).map(|record| record.began).collect())
}

/// Returns the longest time between two TCP connections that have reached services.
fn longest_tcp_gap(run: &Run) -> Duration {
    let served = run.tcp_peers(Role::Service).flat_map(|(_, service)| service.records());
    longest_gap(served.filter(|end| end.id < run.case.load.requests).map(|end| end.began).collect())
}

fn longest_gap(mut times: Vec<Instant>) -> Duration {
    times.sort();
    times.windows(2).map(|pair| pair[1].since(pair[0])).max().expect("clients were served")
}

/// Returns a load that lasts beyond the grace period, with sessions that a drain could wait for.
fn only_node(seed: u64, has_left_peer: bool) -> Case {
    let mut case = Case { seed, faults: Vec::new(), ..template("single-restart") };
    case.heal = Span::secs(100);
    case.shape.clients = 1;
    case.shape.lanes = 64;
    case.load.requests = 380;
    case.load.every = Span::millis(250);
    case.load.kinds = [Kind::Upgrade, Kind::Events].into();
    if has_left_peer {
        case.shape.nodes = 2;
        case.faults.push(Fault::Stop {
            who: "node-1".into(),
            at: Span::secs(3),
            back: None,
            apart: None,
        });
    }
    case
}

#[test]
fn only_running_node_refuses_its_clients_no_longer_than_after_a_crash() {
    let seeds = 1..=effort::of(1, 2, 10);
    let cases = seeds.flat_map(|seed| [only_node(seed, false), only_node(seed, true)]);
    effort::on_all_cores(cases, |http1| {
        let mut http2 = http1.clone();
        http2.shape.http2 = true;
        http2.load.kinds = [Kind::Events].into();
        let mut tcp = http1.clone();
        tcp.shape.tcp = true;
        tcp.shape.tcp_ways = [TcpWay::FixedPort].into();
        let http_gap: fn(&Run) -> Duration = longest_http_gap;
        for (name, case, measure) in [
            ("HTTP/1", http1, http_gap),
            ("HTTP/2", http2, http_gap),
            ("TCP", tcp, longest_tcp_gap),
        ] {
            let [crash, stop] = after_crash_and_stop(&case, "node-0", measure);
            let name = format!("{name}, {} nodes, seed {}", case.shape.nodes, case.seed);
            assert!(stop <= crash + TOLERANCE, "{name}: {stop:?} instead of {crash:?}");
        }
    });
}

#[test]
fn nodes_that_stop_together_refuse_their_clients_no_longer_than_after_a_crash() {
    for seed in 1..=effort::of(1, 2, 10) {
        let mut case = only_node(seed, false);
        case.shape.nodes = 2;
        case.shape.tunnels = 1;
        let [crash, stop] = after_crash_and_stop(&case, "nodes", longest_http_gap);
        assert!(stop <= crash + TOLERANCE, "seed {seed}: {stop:?} instead of {crash:?}");
    }
}

#[test]
fn draining_node_refuses_udp_clients_no_longer_than_after_a_crash() {
    // Requests that hang keep the node draining long after it has closed its proxy port.
    let mut case = undisturbed_players();
    case.shape.lanes = 64;
    case.load.requests = 150;
    case.load.every = Span::secs(1);
    case.load.greedy_endpoints = 1;
    for nodes in [3, 1] {
        case.shape.nodes = nodes;
        let [crash, stop] = after_crash_and_stop(&case, "node-0", longest_udp_gap);
        println!("{nodes} nodes: {stop:?} after a stop, {crash:?} after a crash");
        assert!(stop <= crash + TOLERANCE, "{nodes} nodes: {stop:?} instead of {crash:?}");
    }
}

#[test]
fn single_server_bridges_an_agents_restart_like_a_cluster() {
    // A request that is in flight at a crash may be lost with any number of nodes.
    let failures = |run: &Run| {
        let later = Instant::ZERO + RESTART_AT.0 + Duration::from_millis(50);
        records(run).into_iter().filter(|record| record.began > later && !complete(record)).count()
    };
    for seed in 1..=effort::of(1, 2, 10) {
        let [single, cluster] = [1, 2].map(|nodes| {
            let mut case = only_node(seed, false);
            case.heal = Span::secs(30);
            case.shape.nodes = nodes;
            case.shape.agents = 1;
            case.shape.endpoints = 1;
            case.load.requests = 250;
            case.load.every = Span::millis(100);
            case.load.kinds.clear();
            after_crash_and_stop(&case, "agent-0", failures)
        });
        for (single, cluster) in single.into_iter().zip(cluster) {
            assert!(single <= cluster, "seed {seed}: {single} failures instead of {cluster}");
        }
    }
}
