//! Cases that describe an operator's deployment: configuration files, layouts and standard failures.

use crate::simulator::kit::{play, play_untraced};
use core::time::Duration;
use pico_sim::actors::Outcome;
use pico_sim::actors::tcp::TcpOutcome;
use pico_sim::case::{Case, Member, Role, Sessions, StandardFailure};
use pico_sim::explain::Explanation;
use pico_sim::run::{Finished, Forwarding, Run};
use std::path::PathBuf;

fn file(name: &str, text: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("sim-deployment-{name}"));
    std::fs::write(&path, text).expect("the temporary directory is writable");
    path
}

fn case(text: &str) -> Case {
    Case::parse(text).expect("the case is valid")
}

fn latency(run: &Run, percentile: usize) -> Duration {
    run.outcomes().latency(percentile).expect("the load has plain requests").0
}

#[test]
fn server_file_is_read_without_its_secrets_files_and_addresses() {
    let text = "proxy:\n  bind-addr: no-such-host.invalid:443\n  tls: { cert: /no/such/cert.pem }\n\
                cluster: { keys: ['${PICO_TEST_UNSET:?}'], join: [a.invalid:8004] }\n\
                webhook: { url: 'https://hook.invalid/secret' }\n\
                upstream: { heartbeat: 2s }\nstate-dir: /no/such/directory\n";
    let mut case = Case::deployment();
    let report = case.import_server_config(&file("server.yaml", text)).unwrap();
    assert_eq!(report.simulated, ["upstream.heartbeat=2s"]);
    assert_eq!(
        report.replaced,
        ["cluster.join", "cluster.keys", "proxy.bind-addr", "proxy.tls.cert", "state-dir"]
    );
    assert_eq!(report.ignored, ["webhook.url"]);
    assert!(case.shape.tls && case.shape.keys && case.shape.disk);
    assert!(!case.text().contains("secret"));
    assert_eq!(Case::parse(&case.short_text()).unwrap(), case);
}

#[test]
fn mistakes_in_a_file_are_reported_with_their_position() {
    for (index, (text, expected)) in [
        ("upstream: { heartbeat: soon }", ":1:24: upstream.heartbeat"),
        ("upstream: { hartbeat: 2s }", "upstream.heartbeat"),
        ("drain-delay: ${PICO_TEST_UNSET}", "PICO_TEST_UNSET is not set"),
        ("listeners: [{ endpoint: a, addr: 80 }]", "pass this file with --agent-config"),
    ]
    .into_iter()
    .enumerate()
    {
        let path = file(&format!("wrong-{index}.yaml"), text);
        let error = Case::deployment().import_server_config(&path).unwrap_err();
        assert!(error.to_string().contains(expected), "{text}: {error}");
    }
}

#[test]
fn first_listener_of_an_agent_file_supplies_the_service_keys() {
    let text = "connect: { token-file: /no/such/token, tunnels: 3 }\nservice: { retry-for: 1s }\n\
                listeners:\n- { endpoint: a, addr: 80, retry-for: 5s, health-check: /up }\n\
                - { endpoint: b, addr: 81, retry-for: 9s }\n";
    let mut case = Case::deployment();
    let report = case.import_agent_config(&file("agent.yaml", text)).unwrap();
    assert_eq!(
        report.simulated,
        ["connect.tunnels=3", "service.health-check=/", "service.retry-for=5s"]
    );
    assert_eq!(report.ignored, ["connect.token-file", "listeners.retry-for"]);
    case.set("heal=22s").unwrap();
    let run = play_untraced(case);
    let agent = run.instances.of(Role::Agent).next().unwrap();
    assert_eq!(run.open_tunnels(agent, run.world.now()).count(), 3);
    assert_eq!(run.outcomes().failed, []);
}

#[test]
fn configured_heartbeat_decides_how_long_requests_hang() {
    let longest = |heartbeat: &str| {
        let mut case = case("config: {}\nshape: { nodes: 1, agents: 2, clients: 1 }\nwarm-up: 2s");
        case.set(&format!("config.server.upstream.heartbeat={heartbeat}")).unwrap();
        case.set("load.every=40ms").unwrap();
        StandardFailure::AgentLoss.apply(&mut case);
        latency(&play_untraced(case), 100).as_secs()
    };
    assert!((2..=4).contains(&longest("2s")));
    assert!((10..=20).contains(&longest("10s")));
}

#[test]
fn deployment_has_the_production_timeouts() {
    let text = "config: {}\nshape: { nodes: 1 }\nload: { requests: 2, response-time: 100s }";
    assert_eq!(play_untraced(case(text)).outcomes().failed, []);
    let mut impatient = case(text);
    impatient.set("config.server.proxy.timeout.response=5s").unwrap();
    let run = play_untraced(impatient);
    assert!(run.requests().all(|it| matches!(it.outcome, Outcome::Error { status: 504, .. })));
}

const REGIONS: &str = "
shape:
  layout:
    - { name: eu-a, region: eu, nodes: 1, balancer: true, clients: 1, clients-use: eu }
    - { name: eu-b, region: eu, nodes: 1, agents: 1, agents-use: eu }
    - { name: us, nodes: 1, balancer: true, clients: 1, clients-use: us }
  distances: [{ between: [eu, us], latency: 100ms }]
heal: 25s
";

#[test]
fn layout_decides_which_nodes_are_used_and_how_far_away_they_are() {
    let run = play_untraced(case(REGIONS));
    let shape = &run.case.shape;
    let balancers = [0, 1].map(|at| Member { role: Role::Balancer, at });
    assert_eq!(balancers.map(|balancer| shape.backends(balancer).len()), [2, 1]);
    assert_eq!(shape.entry_points(Member { role: Role::Client, at: 1 }), [balancers[1]]);
    assert_eq!(run.outcomes().failed, []);
    for request in run.requests() {
        let is_distant = request.ended.since(request.due) > Duration::from_millis(200);
        assert_eq!(is_distant, request.id % 2 == 1, "{request:?}");
    }
}

#[test]
fn packet_loss_of_a_distance_delays_only_the_requests_that_cross_it() {
    let lossy = REGIONS.replace("latency: 100ms", "latency: 100ms, loss: 10%");
    let [clean, lossy] = [REGIONS, &lossy].map(|text| play_untraced(case(text)));
    assert!(latency(&lossy, 99) > latency(&clean, 100) + Duration::from_millis(100));
    let mut local = lossy.requests().filter(|request| request.id % 2 == 0);
    assert!(local.all(|request| request.ended.since(request.due) < Duration::from_millis(200)));
}

#[test]
fn contradictions_in_a_deployment_are_errors() {
    for (text, expected) in [
        (REGIONS.replace("shape:", "shape:\n  nodes: 5"), "shape.layout determines nodes"),
        (REGIONS.replace("clients-use: us", "clients-use: usa"), "unknown host, zone or region"),
        (REGIONS.replace("[eu, us]", "[eu, asia]"), "shape.distances"),
        (REGIONS.replace("name: us, nodes: 1", "name: us"), "has no nodes"),
        (REGIONS.replace("name: us", "name: eu"), "also named eu"),
        ("config: { server: { state-dir: /tmp } }".into(), "cannot be simulated"),
        ("config: { server: { workers: 4 } }\nshape: { workers: 3 }".into(), "overrides"),
    ] {
        let error = Case::parse(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn weather_keeps_the_properties_that_it_does_not_name() {
    let run = play_untraced(case(
        "
        shape: { agents: 1, endpoints: 1, clients: 1 }
        link: { latency: 50ms }
        load: { requests: 20, late: 0, every: 100ms, body-bytes: 10, kinds: [] }
        warm-up: 2s
        heal: 5s
        faults: [{ fault: weather, from: all, to: all, at: 0s, lasts: 5s, link: { loss: 0.001 } }]",
    ));
    assert!(latency(&run, 0) >= Duration::from_millis(300));
}

#[test]
fn fixed_rate_load_does_not_wait_for_responses() {
    let run = play_untraced(case(
        "config: {}\nshape: { nodes: 1, clients: 1 }\nload: { requests: 200, every: 1ms, response-time: 1s }",
    ));
    assert!(run.requests().all(|request| request.began == request.due));
}

#[test]
fn explanation_starts_with_the_dead_node_and_the_end_of_the_wait() {
    let run = play(case(
        "
        shape:
          layout:
            - { name: front, nodes: 1, clients: 1, clients-use: front }
            - { name: back, nodes: 1, agents: 1, agents-use: back }
        load: { requests: 8, every: 1s }
        warm-up: 10s
        faults:
          - { fault: power-loss, who: agent-0, at: 12500ms }
        ",
    ));
    let overview = Explanation::of(&run, Some(3)).unwrap().overview.unwrap();
    let positions = [
        "agent-0 lost power at 12.500 s",
        "client-0 sent the request to node-0",
        "node-0 forwarded it to node-1",
        "node-1 forwarded it to agent-0",
        "node-1 gave up the tunnel (heartbeat_timeout)",
        "node-0 responded with the error 502",
    ]
    .map(|part| overview.find(part));
    assert!(positions[0].is_some() && positions.is_sorted(), "{positions:?}: {overview}");
}

#[test]
fn path_of_a_health_check_stays_out_of_the_case() {
    for (name, path) in [("literal", "/up?token=sesame"), ("variable", "/up?t=${PICO_TEST_UNSET}")]
    {
        let text = format!("listeners:\n  - {{ endpoint: a, addr: 1, health-check: '{path}' }}\n");
        let mut case = Case::deployment();
        let report = case.import_agent_config(&file(name, &text)).unwrap();
        assert!(!format!("{report:?}{}", case.text()).contains("/up"));
    }
}

#[test]
fn restarted_node_has_the_keys_of_the_rollout() {
    let run = play_untraced(case(
        "
        config: { server: { proxy: { timeout: { response: 1m } } }, rollout: { proxy.timeout.response: 1s } }
        shape: { nodes: 1, clients: 1 }
        load: { every: 5s, response-time: 2s }
        heal: 50s
        faults: [{ fault: stop, who: nodes, at: 33s, back: 1s }]
        ",
    ));
    let timed_out = |outcome: &Outcome| matches!(outcome, Outcome::Error { status: 504, .. });
    let outcomes: Vec<_> = run.requests().map(|request| timed_out(&request.outcome)).collect();
    assert_eq!((outcomes.first(), outcomes.last()), (Some(&false), Some(&true)));
}

/// Returns a deployment with a short grace period and a standard failure.
fn rehearsal(text: &str, failure: StandardFailure, sessions: Option<Sessions>) -> Case {
    let mut case =
        case(&format!("config: {{ server: {{ grace-period: 8s }} }}\nwarm-up: 5s\n{text}"));
    failure.apply(&mut case);
    if let Some(sessions) = sessions {
        sessions.apply(&mut case);
    }
    case
}

#[test]
fn tcp_client_tries_the_next_node_and_resets_nothing_on_purpose() {
    let text = "shape: { tcp: true, tcp-ways: [connect, fixed-port] }\nload: { every: 1s }";
    let run = play_untraced(rehearsal(text, StandardFailure::Crash, None));
    let records: Vec<_> = run.tcp_client_records().map(|(_, _, record)| record).collect();
    assert!(records.iter().any(|record| !record.tried.is_empty()));
    assert!(records.iter().all(|record| record.is_established));
    let resets = records.iter().filter(|record| record.outcome != TcpOutcome::Complete);
    assert_eq!(resets.count(), run.outcomes().failed.len());
}

#[test]
fn restart_cuts_websockets_but_no_forwarded_connection() {
    for text in ["shape: { nodes: 1 }", "shape: { nodes: 2 }"] {
        let [websockets, forwards] = [Sessions::Websocket, Sessions::Forward]
            .map(|sessions| rehearsal(text, StandardFailure::RollingRestart, Some(sessions)))
            .map(play_untraced);
        assert_eq!(websockets.outcomes().failed.len(), 12, "{text}");
        assert_eq!((forwards.finished().count(), forwards.outcomes().failed.len()), (12, 0));
        assert!(forwards.forwarders.values().all(Forwarding::has_survived), "{text}");
    }
}

#[test]
fn upgrades_and_event_streams_of_a_deployment_outlast_the_grace_period() {
    for kind in ["upgrade", "events"] {
        let text = format!("shape: {{ nodes: 2 }}\nload: {{ every: 250ms, kinds: [{kind}] }}");
        let run = play_untraced(rehearsal(&text, StandardFailure::RollingRestart, None));
        let is_cut_late = |it: &Finished| it.has_failed && it.ended.since(it.due).as_secs() >= 8;
        assert!(run.finished().any(|finished| is_cut_late(&finished)), "{kind}");
    }
}

#[test]
fn single_server_keeps_its_sockets_only_during_a_restart() {
    let refusals = |fault: &str| {
        let text = format!(
            "config: {{}}\nshape: {{ nodes: 1, disk: true }}\nwarm-up: 2s\nheal: 20s\nfaults: [{fault}]"
        );
        let run = play_untraced(case(&text));
        let refused = run.requests().filter(|request| request.outcome == Outcome::Unreachable);
        (refused.count() > 0, run.outcomes().failed.is_empty())
    };
    assert_eq!(refusals("{ fault: stop, who: nodes, at: 4s, back: 1s }"), (false, true));
    assert_eq!(refusals("{ fault: stop, who: nodes, at: 4s, back: 10s }"), (true, false));
    assert_eq!(refusals("{ fault: crash, who: nodes, at: 4s, back: 1s }"), (true, false));
}

#[test]
fn deployment_has_one_agent_unless_its_file_implies_two() {
    for (text, agents) in [
        ("config: {}", 1),
        ("config: {}\nseed: 3", 2),
        ("config: {}\nshape: { endpoints: 2 }", 2),
        ("config: {}\nfaults: [{ fault: crash, who: agent-1, at: 30s }]", 2),
        (&Case::deployment().short_text(), 1),
    ] {
        assert_eq!(case(text).shape.agents, agents, "{text}");
    }
}

#[test]
fn explanation_of_a_connection_follows_it_to_the_lost_agent() {
    let run =
        play(rehearsal("shape: { nodes: 1 }", StandardFailure::AgentLoss, Some(Sessions::Forward)));
    let overview = Explanation::of(&run, Some(0)).unwrap().overview.unwrap();
    let positions = [
        "pico forward on client-0 connected to node-0",
        "node-0 forwarded it to agent-0",
        "service-0 received it",
        "agent-0 lost power",
        "the connection was reset",
    ]
    .map(|part| overview.find(part));
    assert!(positions[0].is_some() && positions.is_sorted(), "{positions:?}: {overview}");
}
