//! Silent agents, nodes and links in a cluster.

use crate::simulator::kit::{
    arrivals, complete, longest_udp_gap, play_untraced, records, template, undisturbed_players,
};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use pico_sim::case::{Case, Chance, Fault, Link, Span, TcpWay, Traffic};
use pico_sim::run::Run;
use pico_support::effort;
use std::collections::BTreeMap;

const AVOIDED: u8 = 43;
const FAULT_AT: Span = Span::secs(19);

fn silent_agent() -> Case {
    template("silent-agent")
}

fn cut(from: &str, to: &str, both: bool) -> Fault {
    let lasts = Span::secs(8);
    let only = Traffic::Streams;
    Fault::Cut { from: from.into(), to: to.into(), both, only, at: FAULT_AT, lasts, flaps: None }
}

fn silences(run: &Run) -> usize {
    let events = run.world.log_events().iter();
    events
        .filter(|(_, _, event)| matches!(event, LogEvent::SilenceChanged { is_silent: true, .. }))
        .count()
}

/// Asserts that the fault has swallowed requests, but none that began more than 2 s after it.
fn assert_avoided_in_time(name: &str, case: Case) {
    let run = play_untraced(case);
    let mut lost = records(&run);
    // This includes the safe requests that a node has sent again after 2 s.
    lost.retain(|record| {
        !complete(record) || record.ended.since(record.began) > Duration::from_millis(1_500)
    });
    let last = lost.iter().map(|record| record.began).max();
    let last = last.unwrap_or_else(|| panic!("{name}: the fault had no effect"));
    let took = last.since(Instant::ZERO + FAULT_AT.0);
    assert!(took <= Duration::from_secs(2), "{name}: a request was lost after {took:?}");
}

#[test]
fn requests_avoid_a_frozen_agent_within_two_seconds() {
    assert_avoided_in_time("cluster", silent_agent());
    let mut distant = silent_agent();
    distant.link.latency = Span::millis(50);
    assert_avoided_in_time("round trip of 100 ms", distant);
    let mut shortcuts = silent_agent();
    shortcuts.shape.shortcut_requests = 3;
    shortcuts.shape.nodes = 4;
    assert_avoided_in_time("shortcuts", shortcuts);
}

#[test]
fn requests_avoid_a_blackholed_tunnel_or_link_within_two_seconds() {
    let faults = vec![cut("agent-0", "nodes", false)];
    assert_avoided_in_time("tunnels", Case { faults, ..silent_agent() });
    let mut link = Case { faults: vec![cut("node-2", "node-0", true)], ..silent_agent() };
    link.shape.client_only_nodes = 1;
    assert_avoided_in_time("link", link);
}

#[test]
fn tcp_connections_avoid_a_frozen_agent() {
    let mut case = silent_agent();
    case.shape.tcp = true;
    case.shape.tcp_ways = [TcpWay::FixedPort].into();
    case.load.requests = 120;
    case.load.every = Span::millis(300);
    let run = play_untraced(case);
    assert!(run.verdicts.report().has_judged(AVOIDED) && silences(&run) > 0);
}

/// Returns the cases in which a route goes silent for 8 s while another one responds.
fn silent_routes() -> Vec<(&'static str, Case)> {
    let with = |change: fn(&mut Case)| {
        let mut case = silent_agent();
        change(&mut case);
        case
    };
    vec![
        ("frozen agent", silent_agent()),
        ("single server", with(|case| case.shape.nodes = 1)),
        ("HTTP/2", with(|case| case.shape.http2 = true)),
        ("round trip of 100 ms", with(|case| case.link.latency = Span::millis(50))),
        ("one tunnel each", with(|case| case.shape.tunnels = 1)),
        (
            "both agents at another node",
            with(|case| {
                case.shape.nodes = 2;
                case.shape.client_only_nodes = 1;
            }),
        ),
        (
            "shortcuts",
            with(|case| {
                case.shape.shortcut_requests = 3;
                case.shape.nodes = 4;
            }),
        ),
        ("tunnels", with(|case| case.faults = vec![cut("agent-0", "nodes", false)])),
        (
            "link",
            with(|case| {
                case.faults = vec![cut("node-2", "node-0", true)];
                case.shape.client_only_nodes = 1;
            }),
        ),
    ]
}

/// Returns the requests that have reached services more than once.
fn duplicates(run: &Run) -> Vec<u64> {
    let mut counts = BTreeMap::<u64, usize>::new();
    for arrival in arrivals(run) {
        *counts.entry(arrival.id).or_default() += 1;
    }
    counts.into_iter().filter(|(_, count)| *count > 1).map(|(id, _)| id).collect()
}

fn is_safe(run: &Run, id: u64) -> bool {
    run.work.plan(id).is_read_only()
}

#[test]
fn swallowed_safe_request_is_sent_again_within_three_seconds() {
    let seeds = 1..=effort::of(1, 3, 20);
    let cases = seeds.flat_map(|seed| {
        silent_routes().into_iter().map(move |(name, case)| (name, Case { seed, ..case }))
    });
    effort::on_all_cores(cases, |(name, case)| {
        let name = format!("{name}, seed {}", case.seed);
        let run = play_untraced(case);
        let arrivals = arrivals(&run);
        for record in records(&run).into_iter().filter(|record| is_safe(&run, record.id)) {
            let own = arrivals.iter().filter(|arrival| arrival.id == record.id);
            let sent_last = own.map(|arrival| arrival.began).filter(|at| *at <= record.ended).max();
            let waited = sent_last.map(|at| at.since(record.began));
            assert!(
                waited.is_some_and(|waited| waited <= Duration::from_secs(3)),
                "{name}: {record:?}"
            );
            assert!(complete(record), "{name}: {record:?}");
            assert!(
                record.ended.since(record.began) < Duration::from_secs(4),
                "{name}: {record:?}"
            );
        }
        // The silence ends before any heartbeat times out, so no request is retried.
        assert!(duplicates(&run).into_iter().all(|id| is_safe(&run, id)), "{name}");
    });
}

#[test]
fn request_on_an_endpoints_only_tunnel_is_sent_again_once_another_agent_connects() {
    let mut case = silent_agent();
    case.shape.nodes = 1;
    case.shape.tunnels = 1;
    case.shape.lanes = 64;
    // The other agent returns 4 s after the first has frozen for 12 s.
    let back = Some(Span::secs(13));
    case.faults = vec![
        Fault::Crash { who: "agent-1".into(), at: Span::secs(10), back, renamed: false },
        Fault::Pause { who: "agent-0".into(), at: FAULT_AT, lasts: Span::secs(12) },
    ];
    let run = play_untraced(case);
    let safe = records(&run).into_iter().filter(|record| is_safe(&run, record.id));
    let longest = safe.map(|record| record.ended.since(record.began)).max();
    assert!(longest.is_some_and(|wait| (4..8).contains(&wait.as_secs())), "{longest:?}");
}

#[test]
fn udp_flow_moves_from_a_silent_link_to_another_tunnel_of_its_agent() {
    let mut case = undisturbed_players();
    case.load.requests = 0;
    case.shape.client_only_nodes = 1;
    // The measurement ends before the operator deletes a player's tenant.
    case.heal = Span::secs(75);
    for (from, to) in [("node-2", "node-0"), ("node-2", "node-1"), ("agents", "node-0")] {
        let mut fault = cut(from, to, true);
        if let Fault::Cut { at, lasts, .. } = &mut fault {
            *at = Span::secs(50);
            *lasts = Span::secs(15);
        }
        // Invariant 42 checks that the players keep their replicas and source ports.
        let run = play_untraced(Case { faults: vec![fault], ..case.clone() });
        let gap = longest_udp_gap(&run);
        // A player sends a datagram every 750 ms, and the move needs two of them.
        assert!(gap <= Duration::from_millis(4_500), "{from} to {to}: {gap:?}");
    }
}

#[test]
fn congestion_fails_no_request_and_duplicates_fewer_than_one_percent() {
    let networks = [(20, 32_000, 0), (50, 125_000, 2), (300, 32_000, 2)];
    let seeds = 1..=effort::of(1, 2, 10);
    let cases = seeds.flat_map(|seed| networks.map(|network| (seed, network)));
    effort::on_all_cores(cases, |(seed, (latency_ms, rate, loss_percent))| {
        for congested in ["agent-0", "agents"] {
            let mut case = Case { seed, ..silent_agent() };
            case.heal = Span::secs(300);
            if latency_ms == 300 {
                // The simulator can draw a TCP window of 1 KB. With a round trip of 600 ms, a body of
                // 100 KB then takes 60 s, which exceeds the simulator's default timeout of 30 s.
                case.shape.http_timeout = Span::secs(120);
            }
            case.shape.lanes = 2;
            case.load.requests = 400;
            case.load.every = Span::default();
            case.load.body_bytes = 100_000;
            let latency = Span::millis(latency_ms);
            let link =
                Link { latency, rate, loss: Chance::percent(loss_percent), ..Link::default() };
            case.faults = vec![Fault::Weather {
                from: congested.into(),
                to: "nodes".into(),
                both: true,
                at: Span::secs(14),
                lasts: Span::secs(280),
                link: link.into(),
            }];
            let run = play_untraced(case);
            let name = format!("{congested} at {rate} bytes/s and {latency_ms} ms, seed {seed}");
            assert_eq!(records(&run).into_iter().find(|record| !complete(record)), None, "{name}");
            let duplicates = duplicates(&run).len();
            println!("{name}: {duplicates} duplicates, {} silences", silences(&run));
            assert!(duplicates * 100 < records(&run).len(), "{name}: {duplicates} duplicates");
        }
    });
}

#[test]
fn no_request_fails_on_a_slow_saturated_link_that_seems_silent() {
    let mut case = silent_agent();
    case.heal = Span::secs(200);
    case.shape.lanes = 2;
    case.load.requests = 100;
    case.load.every = Span::default();
    case.load.body_bytes = 100_000;
    let latency = Span::millis(300);
    let link = Link { latency, rate: 32_000, loss: Chance::percent(2), ..Link::default() };
    case.faults = vec![Fault::Weather {
        from: "agents".into(),
        to: "nodes".into(),
        both: true,
        at: Span::secs(14),
        lasts: Span::secs(180),
        link: link.into(),
    }];
    let run = play_untraced(case);
    assert!(silences(&run) > 0, "the link never seemed silent");
    assert_eq!(records(&run).into_iter().find(|record| !complete(record)), None);
}
