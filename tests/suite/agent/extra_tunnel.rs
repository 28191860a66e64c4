//! The agent opens an extra tunnel to the same node while large bodies keep the first tunnel busy.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{self, Node, Rig, SERVICE, settings, with_tunnels};
use pico_core::host::Host as _;
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::{Reason, rpc};
use std::time::Duration;

const FAR: Duration = Duration::from_millis(20);

/// Creates an agent with one tunnel whose RTT is `round_trip`.
fn at(round_trip: Duration) -> (Rig, Node) {
    let mut rig = Rig::new(settings(&["a"]));
    let mut node = rig.reach(1);
    node.pump_far(&mut rig, round_trip);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Online { .. }]));
    (rig, node)
}

/// Starts a download: the service sends more than 1 MB of a response and leaves it unfinished.
fn download(rig: &mut Rig, node: &mut Node) -> ConnId {
    node.call(rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.receive(local, b"HTTP/1.1 200 OK\r\nContent-Length: 9000000\r\n\r\n");
    more(rig, node, local);
    local
}

fn more(rig: &mut Rig, node: &mut Node, local: ConnId) {
    for _ in 0..20 {
        rig.receive(local, &vec![0; 60_000]);
        node.pump(rig);
    }
}

/// Brings a second tunnel to the same node online.
fn extra(rig: &mut Rig) -> Node {
    rig.redial();
    let mut extra = rig.reach(1);
    extra.pump_far(rig, FAR);
    extra
}

#[test]
fn min_rtt_is_reported_for_tunnels_but_not_service_connections() {
    let (mut rig, mut node) = at(FAR);
    let local = download(&mut rig, &mut node);
    assert_eq!([node.conn, local].map(|conn| rig.agent.min_rtt(conn)), [Some(FAR), None]);
}

#[test]
fn large_download_with_high_latency_opens_a_temporary_extra_tunnel() {
    let (mut rig, mut node) = at(FAR);
    let local = download(&mut rig, &mut node);
    let mut other = extra(&mut rig);
    let call = other.call(&mut rig, "GET", &[], true);
    let service = rig.dialed(SERVICE);
    rig.connect(service);
    kit::answered(&mut rig, &mut other, service, call);
    rig.log_events.retain(|event| !matches!(event, LogEvent::Request(_)));
    assert_eq!(rig.take_log_events(), [], "the listener is online as before");
    // The extra tunnel stays open for at least a minute, and for as long as the download makes
    // progress. The agent then closes it without reporting an event.
    rig.pass([&mut node, &mut other], 55);
    assert!(!other.peer_drains);
    more(&mut rig, &mut node, local);
    rig.pass([&mut node, &mut other], 9);
    assert!(!other.peer_drains);
    rig.pass([&mut node, &mut other], 2);
    assert!(other.peer_drains && other.closed);
    rig.log_events.retain(|event| !matches!(event, LogEvent::Request(_)));
    assert_eq!((rig.take_log_events(), rig.dials.len()), (Vec::new(), 0));
}

#[test]
fn no_extra_tunnel_opens_with_low_latency() {
    let (mut rig, mut node) = at(Duration::from_millis(1));
    download(&mut rig, &mut node);
    rig.wait(Duration::from_secs(1));
    assert_eq!(rig.dials.len(), 0);
}

#[test]
fn extra_tunnel_is_replaced_by_a_tunnel_to_a_newly_joined_node() {
    let (mut rig, mut node) = at(FAR);
    download(&mut rig, &mut node);
    let mut other = extra(&mut rig);
    node.rpc(&mut rig, rpc::Input::Nodes(2));
    other.pump(&mut rig);
    assert!(other.peer_drains);
    rig.redial();
    rig.reach(2).pump(&mut rig);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::TunnelUp { .. }]));
}

#[test]
fn extra_tunnel_stays_open_when_it_is_the_only_tunnel_left() {
    let (mut rig, mut node) = at(FAR);
    download(&mut rig, &mut node);
    let mut other = extra(&mut rig);
    rig.lose(node.conn);
    rig.pass([&mut other], 300);
    assert!(!other.peer_drains);
    let call = other.call(&mut rig, "GET", &[], true);
    assert!(other.heard(call).is_empty(), "the call is not refused");
    rig.lose(other.conn);
    assert!(rig.take_log_events().iter().any(|event| matches!(event, LogEvent::Offline { .. })));
}

#[test]
fn pending_extra_tunnel_brings_an_offline_listener_back_online() {
    let (mut rig, mut node) = at(FAR);
    download(&mut rig, &mut node);
    rig.redial();
    rig.lose(node.conn);
    assert!(rig.take_log_events().iter().any(|event| matches!(event, LogEvent::Offline { .. })));
    rig.reach(1).pump_far(&mut rig, FAR);
    assert!(rig.take_log_events().iter().any(|event| matches!(event, LogEvent::Online { .. })));
}

#[test]
fn refused_extra_tunnel_is_not_logged_and_is_retried_after_a_minute() {
    let (mut rig, mut node) = at(FAR);
    let local = download(&mut rig, &mut node);
    rig.redial();
    rig.answer("HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n");
    for _ in 0..5 {
        more(&mut rig, &mut node, local);
        rig.pass([&mut node], 11);
        assert_eq!(rig.dials.len(), 0);
    }
    assert_eq!(rig.take_log_events(), []);
    rig.pass([&mut node], 10);
    more(&mut rig, &mut node, local);
    rig.redial();
}

#[test]
fn limit_of_three_tunnels_allows_two_nodes_and_one_extra_tunnel() {
    let mut rig = Rig::new(with_tunnels(3));
    let mut first = rig.reach(1);
    first.pump_far(&mut rig, FAR);
    first.rpc(&mut rig, rpc::Input::Nodes(2));
    rig.redial();
    let mut second = rig.reach(2);
    second.pump_far(&mut rig, FAR);
    second.rpc(&mut rig, rpc::Input::Nodes(2));
    download(&mut rig, &mut first);
    download(&mut rig, &mut second);
    let mut other = extra(&mut rig);
    other.rpc(&mut rig, rpc::Input::Nodes(2));
    rig.pass([&mut first, &mut second, &mut other], 30);
    assert!(!other.peer_drains);
    rig.lose(second.conn);
    rig.redial();
    rig.reach(2).pump(&mut rig);
}

#[test]
fn extra_tunnel_opens_when_only_one_of_two_nodes_is_reachable() {
    let (mut rig, mut node) = at(FAR);
    node.rpc(&mut rig, rpc::Input::Nodes(2));
    rig.redial();
    rig.reach(1).pump(&mut rig);
    download(&mut rig, &mut node);
    let mut other = extra(&mut rig);
    let call = other.call(&mut rig, "GET", &[], true);
    let slow = rig.dialed(SERVICE);
    rig.connect(slow);
    // The extra tunnel stays open while it has a call in flight.
    rig.pass([&mut node, &mut other], 200);
    assert!(!other.peer_drains);
    other.say(
        &mut rig,
        call,
        rpc::StreamEvent::Reset(rpc::Reset { reason: Reason::Closed, started: true }),
    );
    rig.pass([&mut node, &mut other], 61);
    assert!(other.peer_drains);
    // The agent resumes its search for a second node, which may be reachable by now.
    rig.redial();
    rig.reach(2).pump(&mut rig);
    rig.log_events.retain(|event| !matches!(event, LogEvent::Request(_)));
    let log_events = rig.take_log_events();
    assert!(matches!(log_events.last(), Some(LogEvent::TunnelUp { .. })), "{log_events:?}");
    let lost =
        |event: &LogEvent| matches!(event, LogEvent::TunnelDown { node, .. } if !node.is_empty());
    assert!(!log_events.iter().any(lost), "{log_events:?}");
}
