use super::*;
use crate::interface::host::Port;
use crate::node::worker::test_kit::{ADDRESS, at, config, io};

#[test]
fn flood_of_refusals_is_counted_in_full_but_logged_once_per_period() {
    let mut io = io(&config());
    let mut reporter = Reporter::default();
    let reason = Reason::Overloaded;
    for second in 0..=10 {
        io.clock.advance(at(second));
        let refusal = LogEvent::Refused { port: Port::Proxy, peer: ADDRESS, reason, suppressed: 0 };
        reporter.log(&mut io, &Peers::new(), refusal);
    }
    assert_eq!(reporter.counters().refused.total(), 11);
    assert!(matches!(
        io.actions.make_contiguous(),
        [
            Action::Note(LogEvent::Refused { suppressed: 0, .. }),
            Action::Note(LogEvent::Refused { suppressed: 9, .. })
        ]
    ));
}

#[test]
fn only_broken_tunnels_count_as_lost_and_only_while_the_losses_last() {
    let mut io = io(&config());
    let mut reporter = Reporter::default();
    for reason in [Reason::Closed, Reason::Draining, Reason::HeartbeatTimeout] {
        reporter.log(
            &mut io,
            &Peers::new(),
            LogEvent::Unregistered { endpoint: "shop".into(), reason },
        );
    }
    assert_eq!(reporter.lost_tunnels(at(1)), [(Duration::from_secs(1), 1)]);
    assert_eq!(reporter.lost_tunnels(at(300)), []);
}

#[test]
fn agent_on_the_proxy_port_counts_as_open_under_the_upstream_port() {
    let mut reporter = Reporter::default();
    reporter.count(Count::Accepted(Port::Proxy));
    reporter.count(Count::ClientBecameAgent);
    let ports = &reporter.counters().ports;
    assert_eq!([ports.proxy.accepted, ports.proxy.open, ports.upstream.open], [1, 0, 1]);
    reporter.count(Count::Closed(Role::Agent));
    assert_eq!(reporter.counters().ports.upstream.open, 0);
}

#[test]
fn only_a_clients_request_schedules_a_traffic_report() {
    let mut reporter = Reporter::default();
    reporter.count_request_start(at(0), Some(Role::InboundLink));
    assert_eq!(reporter.deadline(), None);
    reporter.count_request_start(at(0), Some(Role::Client));
    assert!(reporter.deadline().is_some());
}
