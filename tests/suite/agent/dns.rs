//! How an agent follows changes in DNS, and survives DNS outages.

use crate::agent::kit::{Node, Rig, SERVER, SERVICE, answered, settings};
use pico_core::Reason;
use pico_core::agent::{HealthCheck, HealthProbe, ListenerOptions, TcpOptions};
use pico_core::host::{Fault, Input};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use std::net::SocketAddr;
use std::time::Duration;

fn address(last: u8, port: u16) -> SocketAddr {
    ([10, 0, 0, last], port).into()
}

/// Answers the oldest lookup with the addresses `10.0.0.N`.
pub(crate) fn resolve(rig: &mut Rig, port: u16, hosts: &[u8]) {
    let (ask, _) = rig.asks.pop_front().expect("a lookup");
    let result = Ok(hosts.iter().map(|last| address(*last, port)).collect());
    rig.input(Input::Resolved { ask, result });
}

/// Completes the only dial, which must go to the service at `10.0.0.N`.
fn connect(rig: &mut Rig, last: u8) -> ConnId {
    assert_eq!(rig.dials.iter().map(|dial| dial.1).collect::<Vec<_>>(), [address(last, SERVICE)]);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    local
}

/// Creates an agent that has resolved its service's name to `10.0.0.1`, and has an idle connection
/// that the service keeps for a minute.
fn named_service() -> (Rig, Node, ConnId) {
    let mut options = settings(&["a"]);
    options.listeners[0].service.host = "service.test".into();
    let mut rig = Rig::new(options);
    let mut node = rig.online();
    node.call(&mut rig, "GET", &[], true);
    resolve(&mut rig, SERVICE, &[1]);
    let local = connect(&mut rig, 1);
    rig.receive(local, b"HTTP/1.1 204 OK\r\nKeep-Alive: timeout=60\r\n\r\n");
    node.pump(&mut rig);
    (rig, node, local)
}

#[test]
fn idle_connection_is_closed_only_when_its_address_leaves_dns() {
    for (hosts, stays) in [(&[2, 1][..], true), (&[2], false)] {
        let (mut rig, mut node, old) = named_service();
        rig.pass([&mut node], 30);
        resolve(&mut rig, SERVICE, hosts);
        assert_eq!(rig.closed.contains(&old), !stays);
        let call = node.call(&mut rig, "GET", &[], true);
        let local = if stays { old } else { connect(&mut rig, 2) };
        answered(&mut rig, &mut node, local, call);
    }
}

#[test]
fn connections_to_an_address_removed_from_dns_finish_but_are_not_reused() {
    let (mut rig, mut node, busy) = named_service();
    rig.pass([&mut node], 30);
    let calls = [(); 2].map(|()| node.call(&mut rig, "GET", &[], true));
    resolve(&mut rig, SERVICE, &[2]);
    let dialing = connect(&mut rig, 1);
    for (local, call) in [busy, dialing].into_iter().zip(calls) {
        answered(&mut rig, &mut node, local, call);
        assert!(rig.closed.contains(&local));
    }
}

#[test]
fn requests_do_not_wait_while_dns_is_down() {
    for silent in [true, false] {
        let (mut rig, mut node, _) = named_service();
        for _ in 0..4 {
            rig.pass([&mut node], 61);
            let (ask, _) = rig.asks.pop_back().expect("the name is refreshed");
            if !silent {
                rig.input(Input::Resolved { ask, result: Err(Fault::NoSuchHost) });
            }
            let call = node.call(&mut rig, "GET", &[], true);
            let local = connect(&mut rig, 1);
            answered(&mut rig, &mut node, local, call);
        }
        let events = rig.take_events(|event| matches!(event, LogEvent::LookupFailed { .. }));
        assert!(
            matches!(&events[..], [LogEvent::LookupFailed { host, .. }] if host == "service.test")
        );
    }
}

#[test]
fn unused_host_name_is_not_refreshed_and_its_next_lookup_waits_at_most_one_second() {
    let (mut rig, mut node, _) = named_service();
    rig.pass([&mut node], 16 * 60);
    rig.asks.clear();
    rig.pass([&mut node], 60);
    assert!(rig.asks.is_empty());
    let call = node.call(&mut rig, "GET", &[], true);
    assert!(rig.dials.is_empty());
    rig.pass([&mut node], 1);
    let local = connect(&mut rig, 1);
    answered(&mut rig, &mut node, local, call);
    // A slow answer still counts.
    rig.pass([&mut node], 10);
    resolve(&mut rig, SERVICE, &[2]);
    node.call(&mut rig, "GET", &[], true);
    connect(&mut rig, 2);
}

/// Creates an agent with a tunnel to the server at `10.0.0.1`.
fn named_server() -> (Rig, Node) {
    let mut options = settings(&["a"]);
    options.server.host = "pico.test".into();
    let mut rig = Rig::new(options);
    resolve(&mut rig, SERVER, &[1]);
    let node = rig.online();
    (rig, node)
}

#[test]
fn tunnel_follows_dns_changes_at_most_every_ten_minutes() {
    let (mut rig, mut old) = named_server();
    rig.pass([&mut old], 30);
    resolve(&mut rig, SERVER, &[2]);
    assert!(matches!(rig.take_log_events()[..], [LogEvent::Moving { .. }]));
    rig.wait(Duration::from_millis(100));
    resolve(&mut rig, SERVER, &[2]);
    assert_eq!(rig.dials[0].1, address(2, SERVER));
    let mut new = rig.online();
    assert!(!old.peer_drains);
    rig.pass([&mut old, &mut new], 6);
    assert!(old.closed);
    for _ in 0..19 {
        rig.pass([&mut new], 30);
        resolve(&mut rig, SERVER, &[3]);
    }
    assert_eq!(rig.log_events, []);
    rig.pass([&mut new], 30);
    resolve(&mut rig, SERVER, &[3]);
    assert!(matches!(rig.log_events[..], [LogEvent::Moving { .. }]));
}

#[test]
fn tunnel_stays_open_while_the_new_dns_address_is_unreachable() {
    let (mut rig, mut node) = named_server();
    for _ in 0..90 {
        rig.pass([&mut node], 1);
        if !rig.asks.is_empty() {
            resolve(&mut rig, SERVER, &[2]);
        }
        while let Some((conn, _)) = rig.dials.pop_front() {
            rig.refuse(conn);
        }
    }
    assert!(!node.peer_drains && matches!(rig.log_events[..], [LogEvent::Moving { .. }]));
}

#[test]
fn an_agent_reconnects_at_once_while_dns_is_down() {
    let (mut rig, mut node) = named_server();
    rig.pass([&mut node], 100);
    rig.lose(node.conn);
    rig.wait(Duration::from_millis(100));
    assert_eq!(rig.dials[0].1, address(1, SERVER));
}

/// Creates an agent whose service has the name `service.test`.
fn with_name(change: impl FnOnce(&mut ListenerOptions)) -> (Rig, Node) {
    let mut options = settings(&["a"]);
    options.listeners[0].service.host = "service.test".into();
    change(&mut options.listeners[0]);
    let mut rig = Rig::new(options);
    rig.wait(Duration::ZERO);
    let node = rig.online();
    (rig, node)
}

fn last_dial(rig: &Rig) -> SocketAddr {
    rig.dials.back().expect("a dial").1
}

#[test]
fn silent_address_delays_only_the_first_connection() {
    let tcp = [("upgrade", "pico-tcp"), ("x-pico-addresses", "192.0.2.7:5 192.0.2.1:22")];
    let grpc = [("content-type", "application/grpc")];
    for (method, fields) in [("GET", &[][..]), ("CONNECT", &tcp), ("POST", &grpc)] {
        let (mut rig, mut node) =
            with_name(|listener| listener.tcp = (method == "CONNECT").then(TcpOptions::default));
        let call = node.call(&mut rig, method, fields, false);
        resolve(&mut rig, SERVICE, &[1, 2]);
        let silent = last_dial(&rig);
        rig.pass([&mut node], 5);
        let working = last_dial(&rig);
        assert_ne!(working, silent);
        node.say(&mut rig, call, CANCEL);
        // A refresh that only changes the order does not forget the silent address.
        rig.pass([&mut node], 30);
        resolve(&mut rig, SERVICE, &[2, 1]);
        node.call(&mut rig, method, fields, false);
        assert_eq!(last_dial(&rig), working, "{method}");
        let conn = rig.dialed(SERVICE);
        rig.refuse(conn);
        assert_eq!(last_dial(&rig), silent, "the other address remains a fallback");
    }
}

#[test]
fn silent_address_is_avoided_even_if_its_client_gives_up_early() {
    let (mut rig, mut node) = with_name(|_| {});
    let mut call = node.call(&mut rig, "GET", &[], true);
    resolve(&mut rig, SERVICE, &[1, 2]);
    let first = last_dial(&rig);
    for (secs, stays) in [(0, true), (1, false)] {
        rig.pass([&mut node], secs);
        node.say(&mut rig, call, CANCEL);
        call = node.call(&mut rig, "GET", &[], true);
        assert_eq!(last_dial(&rig) == first, stays);
    }
}

#[test]
fn first_health_check_passes_a_silent_address_and_spares_requests_the_delay() {
    let (mut rig, mut node) =
        with_name(|listener| listener.health_check = Some(HealthCheck::new(HealthProbe::Tcp)));
    resolve(&mut rig, SERVICE, &[1, 2]);
    let silent = last_dial(&rig);
    rig.pass([&mut node], 2);
    let (conn, working) = rig.dials.pop_back().expect("a second dial");
    assert_ne!(working, silent);
    rig.connect(conn);
    assert!(matches!(
        rig.take_events(|event| matches!(
            event,
            LogEvent::ServiceHealthy { .. } | LogEvent::ServiceUnhealthy { .. }
        ))[..],
        [LogEvent::ServiceHealthy { first: true, .. }]
    ));
    node.call(&mut rig, "GET", &[], true);
    assert_eq!(last_dial(&rig), working);
}

const CANCEL: StreamEvent = StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
