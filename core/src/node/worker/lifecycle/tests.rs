use super::*;
use crate::node::worker::test_kit::{at, config};

/// Returns the lifecycle of a worker with a drain delay of 5 s and a grace period of 60 s.
fn lifecycle() -> Lifecycle {
    Lifecycle::new(at(0), Arc::new(config()))
}

fn tick(lifecycle: &mut Lifecycle, now: Instant) -> Vec<Step> {
    lifecycle.tick(now, Survey::default)
}

#[test]
fn shutdown_closes_clients_then_tunnels_then_gossip() {
    let mut lifecycle = lifecycle();
    assert!(lifecycle.start_drain_delay(at(0)).contains(&Step::Notify(ShutdownStep::Announce)));
    assert_eq!(tick(&mut lifecycle, at(4)), []);
    assert!(tick(&mut lifecycle, at(5)).contains(&Step::Notify(ShutdownStep::FinishCalls)));
    lifecycle.on_listener_closed(Port::Proxy);
    assert_eq!(lifecycle.advance(true, true), None);
    assert_eq!(lifecycle.advance(false, true), Some(Step::ReportIdle));
    let closing = lifecycle.close_all(at(6));
    assert_eq!(closing.last(), Some(&Step::Notify(ShutdownStep::CloseTunnels)));
    assert!(!closing.contains(&Step::CloseGossipListener));
    assert_eq!(
        lifecycle.leave(at(7)),
        [Step::CloseGossipListener, Step::Notify(ShutdownStep::Leave)]
    );
    assert_eq!(lifecycle.advance(false, true), None);
    assert_eq!(lifecycle.advance(false, false), Some(Step::Done));
    assert!(lifecycle.is_stopped() && lifecycle.deadline().is_none());
}

#[test]
fn drain_waits_for_the_backlog_of_the_proxy_port() {
    let mut lifecycle = lifecycle();
    lifecycle.start_drain_delay(at(0));
    tick(&mut lifecycle, at(5));
    lifecycle.on_listener_closed(Port::Upstream);
    assert_eq!(lifecycle.advance(false, false), None);
}

#[test]
fn requests_extend_the_drain_delay_up_to_half_the_grace_period() {
    let mut lifecycle = lifecycle();
    lifecycle.start_drain_delay(at(0));
    lifecycle.extend_drain_delay(at(3));
    assert_eq!(lifecycle.deadline(), Some(at(8)));
    lifecycle.extend_drain_delay(at(29));
    assert_eq!(lifecycle.deadline(), Some(at(30)));
}

#[test]
fn last_node_asks_its_agents_to_move_once_a_peer_appears() {
    let mut lifecycle = lifecycle();
    lifecycle.start_single_drain(at(0));
    assert_eq!(lifecycle.start_drain_delay(at(20)), [Step::Notify(ShutdownStep::Announce)]);
    assert!(!lifecycle.is_single());
    assert_eq!(lifecycle.deadline(), Some(at(20)));
}

#[test]
fn drain_delay_lasts_while_agents_are_moving() {
    let mut lifecycle = lifecycle();
    lifecycle.start_drain_delay(at(0));
    lifecycle.set_awaiting_agents(at(1), true);
    assert_eq!(tick(&mut lifecycle, at(20)), []);
    lifecycle.set_awaiting_agents(at(20), false);
    assert_eq!(lifecycle.deadline(), Some(at(20)));
}

#[test]
fn leaving_early_includes_the_skipped_step_and_drops_what_lingers() {
    let mut lifecycle = lifecycle();
    assert!(lifecycle.leave(at(0)).contains(&Step::Notify(ShutdownStep::CloseTunnels)));
    assert_eq!(lifecycle.leave(at(0)), []);
    assert_eq!(lifecycle.start_drain_delay(at(0)), []);
    let deadline = lifecycle.deadline().unwrap();
    assert_eq!(tick(&mut lifecycle, deadline), [Step::DropAll, Step::Done]);
}

#[test]
fn single_server_waits_for_requests_but_not_for_idle_connections() {
    let mut lifecycle = lifecycle();
    lifecycle.start_single_drain(at(0));
    assert_eq!(lifecycle.deadline(), None, "the control plane decides when the ports close");
    assert_ne!(lifecycle.close_single_ports(at(1)), []);
    let mut busy = Survey::default();
    busy.add_request(Duration::from_secs(3));
    assert_eq!(lifecycle.tick(at(2), || busy), []);
    assert_eq!(tick(&mut lifecycle, at(3)), [Step::ReportIdle]);
}

fn starting_member() -> Lifecycle {
    let seeds = vec![("seed.example".into(), 8004)];
    Lifecycle::new(at(0), Arc::new(NodeConfig { seeds, ..config() }))
}

#[test]
fn member_holds_connections_until_it_is_ready_stops_or_has_waited_too_long() {
    let ends: [fn(&mut Lifecycle); 3] = [
        |lifecycle| lifecycle.set_ready(true),
        |lifecycle| _ = lifecycle.start_drain_delay(at(7)),
        |lifecycle| _ = tick(lifecycle, at(8)),
    ];
    for end in ends {
        let mut lifecycle = starting_member();
        tick(&mut lifecycle, at(7));
        assert!(lifecycle.holds_connections());
        assert_eq!(lifecycle.deadline(), Some(at(8)));
        end(&mut lifecycle);
        assert!(!lifecycle.holds_connections());
    }
}

#[test]
fn single_server_holds_connections_only_until_it_has_loaded_its_state() {
    assert!(!lifecycle().holds_connections());
    let mut lifecycle = Lifecycle::new(at(0), Arc::new(NodeConfig { acme: true, ..config() }));
    assert!(lifecycle.holds_connections());
    lifecycle.set_ready(false);
    assert!(!lifecycle.holds_connections());
}

fn survey(ages: &[u64]) -> Survey {
    let mut survey = Survey::default();
    for millis in ages {
        survey.add_request(Duration::from_millis(*millis));
    }
    survey
}

/// Returns a member whose drain delay has ended after 5 s, with a call from before the signal.
fn awaiting_a_call() -> Lifecycle {
    let mut lifecycle = lifecycle();
    lifecycle.start_drain_delay(at(0));
    assert_eq!(lifecycle.tick(at(5), || survey(&[6_000])), []);
    assert_eq!(lifecycle.tick(at(10), || survey(&[11_000, 900])), []);
    lifecycle
}

#[test]
fn member_keeps_its_ports_open_while_an_earlier_call_delays_its_exit() {
    let closes = |now, ages| !awaiting_a_call().tick(at(now), || survey(ages)).is_empty();
    assert!(!closes(58, &[59_000]));
    assert!(closes(59, &[60_000]), "short requests need the last second");
    assert!(closes(20, &[900]), "the earlier call has ended");
    assert!(closes(50, &[51_000, 9_000]), "another request as long as the later one would be cut");
}

#[test]
fn member_that_awaits_a_call_can_become_the_last_node() {
    let mut lifecycle = awaiting_a_call();
    lifecycle.start_single_drain(at(11));
    assert_ne!(lifecycle.close_single_ports(at(12)), []);
}

#[test]
fn idle_worker_of_a_member_closes_like_a_single_server_once_the_node_is_the_last() {
    let mut lifecycle = lifecycle();
    lifecycle.start_drain_delay(at(0));
    tick(&mut lifecycle, at(5));
    lifecycle.on_listener_closed(Port::Proxy);
    assert_eq!(lifecycle.advance(false, true), Some(Step::ReportIdle));
    assert_eq!(lifecycle.start_single_drain(at(6)), []);
    lifecycle.close_all(at(7));
    assert_eq!(lifecycle.deadline(), Some(at(7) + single_drain::CLOSE_TIMEOUT));
}
