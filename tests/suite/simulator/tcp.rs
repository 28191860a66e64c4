//! TCP endpoints under generated faults.

use pico_sim::actors::tcp::TcpOutcome;
use pico_sim::case::{Case, Fault, Role, Span, Swarm};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_sim::scenario;
use pico_support::effort;
use std::path::Path;

fn count(run: &Run, ids: impl Fn(u64) -> bool, outcome: &TcpOutcome) -> usize {
    let records = run.tcp_peers(Role::Client).flat_map(|(_, client)| client.records());
    records.filter(|record| ids(record.id) && record.outcome == *outcome).count()
}

#[test]
fn bytes_arrive_complete_and_in_order_or_the_connection_is_reset() {
    effort::on_all_cores(0..effort::of(2_u64, 8, 400), |seed| {
        let swarm = if seed % 4 == 0 { Swarm::without_faults() } else { Swarm::with_faults() };
        let mut case = Case::swarm(
            seed,
            &swarm.of(1 + usize::try_from(seed % 3).expect("the value fits in a usize")),
        );
        if case.shape.gossip_only {
            return;
        }
        (case.shape.tcp, case.shape.token_lifetime) = (true, Span::default());
        case.load.every = Span::secs(2);
        let planned = case.load.requests + case.load.late;
        let run = Run::play(case, Trace::default());
        assert!(
            run.violation().is_none(),
            "seed {seed}: {}",
            run.violation().expect("an invariant was violated")
        );
        let clients = run.tcp_peers(Role::Client);
        assert_eq!(clients.map(|(_, it)| it.records().len() as u64).sum::<u64>(), planned);
    });
}

#[test]
fn connections_work_again_after_the_faults() {
    let case = scenario::find(Path::new("tcp")).expect("a scenario");
    let run = Run::play(case, Trace::default());
    let (plans, load) = (run.tcp_plans(), &run.case.load);
    let is_clean = |id| !plans.of(id).client.resets && !plans.of(id).service.resets;
    assert!(count(&run, is_clean, &TcpOutcome::Broken) > 0, "the faults hit no connection");
    let late: Vec<_> = load.ids(true).filter(|id| is_clean(*id)).collect();
    assert!(!late.is_empty());
    assert_eq!(count(&run, |id| late.contains(&id), &TcpOutcome::Complete), late.len());
}

#[test]
fn a_private_agent_serves_only_its_user_and_displaces_public_agents() {
    let mut case = scenario::find(Path::new("tcp-ways")).expect("a scenario");
    (case.shape.private, case.shape.nodes, case.shape.tunnels) = (true, 3, 1);
    let run = Run::play(case, Trace::default());
    assert_eq!(run.violation(), None);
    assert!(count(&run, |id| !run.is_stranger(id), &TcpOutcome::Complete) > 0);
    assert_eq!(count(&run, |id| run.is_stranger(id), &TcpOutcome::Complete), 0);
}

#[test]
fn forwarded_connections_survive_restarts_crashes_and_sleep() {
    let case = scenario::find(Path::new("tcp-resumption")).expect("a scenario");
    let run = Run::play(case, Trace::default());
    assert_eq!(run.violation(), None);
    assert!(run.forwarders.values().filter(|it| it.has_survived()).count() >= 5);
}

#[test]
fn long_round_trips_do_not_freeze_forwarded_connections() {
    for (side, latency) in [("agents", 3), ("agents", 5), ("clients", 2), ("clients", 5)] {
        let mut case = crate::simulator::kit::template("tcp-latency");
        let [Fault::Weather { from, link, .. }] = &mut case.faults[..] else { panic!() };
        (*from, link.latency) = (side.into(), Some(Span::secs(latency)));
        let run = Run::play(case, Trace::default());
        assert_eq!(run.violation(), None);
        assert!(run.forwarders.values().any(pico_sim::run::Forwarding::has_survived));
    }
}

#[test]
#[ignore = "slow"]
fn udp_sessions_last_while_crowds_fill_the_tables_and_nodes_restart() {
    let run = Run::play(scenario::find(Path::new("udp")).expect("a scenario"), Trace::default());
    assert_eq!(run.violation(), None);
    let decisions = run.world.flow_decisions().iter();
    assert!(decisions.filter(|(_, decision)| decision.evicted.is_some()).count() >= 20);
    let arrivals = run.udp_arrivals().flat_map(|(_, arrivals)| arrivals);
    assert!(arrivals.filter(|arrival| arrival.client == 0).count() >= 100);
}
