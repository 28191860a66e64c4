//! Draining and rebalancing with many agents.

use core::time::Duration;
use pico_core::log_event::{DisconnectReason, LogEvent, StrandedCause};
use pico_sim::case::{Case, Fault, Role, Span};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;

fn scenario(name: &str, settings: &[&str]) -> Case {
    let mut case = scenario::find(name.as_ref()).expect("the scenario exists");
    for setting in settings {
        case.set(setting).expect("the setting is valid");
    }
    case
}

fn until_heal(case: Case) -> Run {
    let mut run = Run::new(case, Trace::default());
    run.run_fault_phase();
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

/// Stops the nodes `who`. Returns how many seconds the first node took, and why it gave up.
fn drain(who: &str, settings: &[&str], fault: Option<Fault>) -> (u64, Option<StrandedCause>) {
    let mut case = scenario("slow-fleet", settings);
    let stop = Fault::Stop { who: who.into(), at: Span::secs(31), back: None, apart: None };
    (case.faults, case.load.requests) = (fault.into_iter().chain([stop]).collect(), 0);
    case.heal = Span::secs(55);
    let run = until_heal(case);
    let node = run.instances.of(Role::Node).next().expect("the case has a node");
    let took = node.ended.zip(node.stop_requested).map_or(Duration::MAX, |(end, stop)| end - stop);
    let cause = run.world.log_events().iter().find_map(|(_, _, event)| {
        if let LogEvent::AgentsStranded { cause, .. } = event { Some(*cause) } else { None }
    });
    (took.as_secs(), cause)
}

#[test]
fn draining_node_waits_for_a_slow_fleet() {
    let run = until_heal(scenario("slow-fleet", &[]));
    let mut events = run.world.log_events().iter().map(|(_, _, event)| event);
    assert!(events.any(|event| matches!(event, LogEvent::AwaitingAgents { endpoints: 24, .. })));
    assert!(events.any(|event| matches!(event, LogEvent::AgentsMoved { endpoints: 24, .. })));
}

#[test]
fn draining_node_asks_a_large_fleet_to_move_gradually() {
    let settings = ["shape.agents=120", "shape.endpoints=120", "shape.accept-every=200ms"];
    let mut case = scenario("slow-fleet", &settings);
    (case.warm_up, case.heal, case.load.requests) = (Span::secs(5), Span::secs(30), 0);
    case.faults =
        vec![Fault::Stop { who: "node-0".into(), at: Span::secs(6), back: None, apart: None }];
    let run = until_heal(case);
    let moves = run
        .world
        .log_events()
        .iter()
        .filter(|(_, _, log_event)| matches!(log_event, LogEvent::Moving { .. }));
    let times: Vec<_> = moves.map(|(at, ..)| *at).collect();
    assert!(times[times.len() - 1] - times[0] >= Duration::from_millis(500), "{times:?}");
    let mut events = run.world.log_events().iter();
    assert!(events.any(|(_, _, event)| matches!(event, LogEvent::AgentsMoved { .. })));
}

#[test]
fn draining_node_does_not_wait_without_a_destination_or_for_redundant_tunnels() {
    for (who, setting) in
        [("node-0", "shape.nodes=1"), ("nodes", "shape.nodes=3"), ("node-0", "shape.tunnels=2")]
    {
        let (took, cause) = drain(who, &[setting], None);
        assert!(took <= 2, "{setting}: {took} s");
        assert!(matches!(cause, None | Some(StrandedCause::NoOtherNode)), "{setting}: {cause:?}");
    }
}

#[test]
fn draining_node_gives_up_on_agents_that_cannot_move() {
    let pinned = drain("node-0", &["shape.client-only-nodes=1", "shape.accept-every=0s"], None);
    assert!(matches!(pinned, (2..=4, Some(StrandedCause::SameNode))), "{pinned:?}");
    let late = drain("node-0", &["shape.grace-period=2s"], None);
    assert!(matches!(late, (1..=3, Some(StrandedCause::GracePeriod))), "{late:?}");
}

#[test]
fn draining_node_waits_for_dead_agents_only_until_their_tunnels_time_out() {
    let loss = Fault::PowerLoss { who: "agents".into(), at: Span::millis(30_900), back: None };
    let (took, _) = drain("node-0", &[], Some(loss));
    assert!(took <= 22, "{took} s");
}

#[test]
fn node_that_restarts_last_regains_tunnels_behind_several_addresses() {
    // At the scenario's own end, agents are still moving.
    let run = until_heal(scenario("rolling-addresses", &["heal=110s"]));
    for node in run.instances.alive().filter_map(|instance| run.node(instance)) {
        let upstreams = node.routes().entries().flat_map(|(_, upstreams)| upstreams);
        let held = upstreams.filter(|upstream| !upstream.place.is_remote()).count();
        assert!((25..=65).contains(&held), "{held} of 150 tunnels");
    }
}

#[test]
#[ignore = "slow"]
fn rolling_restart_needs_room_for_only_one_tunnel_per_endpoint() {
    // Two nodes have room for 120 of the 150 tunnels.
    let run = until_heal(scenario("rolling-addresses", &["shape.connections=60"]));
    let mut events = run.world.log_events().iter().map(|(_, _, event)| event);
    assert!(events.any(|event| {
        matches!(event, LogEvent::TunnelDown { why: DisconnectReason::Status(429), .. })
    }));
}
