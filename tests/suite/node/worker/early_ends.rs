//! Services that end calls early must not attract traffic, and are ejected only for clear faults.

use crate::node::kit::stream_events::{GET, fields};
use crate::node::kit::{Cluster, data, publish_tcp};
use http::StatusCode;
use pico_core::Reason;
use pico_core::head::ResponseHead;
use pico_core::host::{ConnectionInfo, Port};
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

const CONNECT: &str = "CONNECT a:22 HTTP/1.0\r\n\r\n";
const RESET: StreamEvent =
    StreamEvent::Reset(Reset { reason: Reason::ConnectionLost, started: true });

fn response(status: StatusCode, list: &[(&str, &str)], end: bool) -> StreamEvent {
    StreamEvent::Response { head: ResponseHead::new(status, b"", fields(list)), end }
}

fn accepted(then: StreamEvent) -> Vec<StreamEvent> {
    vec![response(StatusCode::SWITCHING_PROTOCOLS, &[("upgrade", "pico-tcp")], false), then]
}

/// Sends 40 requests to the first node, and returns how many reached the first of two agents. The
/// agents are connected to `nodes`, and answer with `replies`.
fn share(request: &str, nodes: [usize; 2], replies: [&[StreamEvent]; 2]) -> usize {
    let (path, key) = if request == CONNECT { ("a/tcp", "~tcp~a") } else { ("a", "a") };
    let mut c = if request == CONNECT {
        Cluster::with(&[1, 1], publish_tcp)
    } else {
        Cluster::new(&[1, 1])
    };
    for node in nodes {
        c.online(node, 0, path);
    }
    if nodes.contains(&1) {
        c.route_with(0, key, 1, if nodes.contains(&0) { 1 } else { 2 });
    }
    let mut first = 0;
    for _ in 0..40 {
        let (_, client) = c.ask(0, 0, request);
        let agent = usize::from(c.idle(0));
        let (stream, _) = c.called(agent);
        for event in replies[agent] {
            c.say(agent, stream, event.clone());
        }
        if matches!(replies[agent].last(), Some(StreamEvent::Data { end: true, .. })) {
            c.nodes[0].eof(client);
        }
        first += usize::from(agent == 0);
    }
    first
}

const LAYOUTS: [[usize; 2]; 4] = [[0, 0], [0, 1], [1, 0], [1, 1]];

#[test]
fn tcp_replica_that_resets_or_closes_without_data_is_ejected() {
    for nodes in LAYOUTS {
        for end in [RESET, data(b"", true)] {
            let count =
                share(CONNECT, nodes, [&accepted(end.clone()), &accepted(data(b"+", false))]);
            assert!(count <= 10, "{nodes:?}, {end:?}: {count}");
        }
    }
}

#[test]
fn postgres_replica_that_declines_tls_is_ejected() {
    let mut c = Cluster::new(&[1]);
    c.online(0, 0, "a/tcp");
    c.online(0, 0, "a/tcp");
    let mut declined = 0;
    for _ in 0..40 {
        let mut info = ConnectionInfo::default();
        (info.endpoint, info.is_postgres) = ("a".parse().ok(), true);
        c.nodes[0].accept_with(0, Port::Proxy, info);
        c.settle();
        let agent = usize::from(c.idle(0));
        let (stream, _) = c.called(agent);
        for event in accepted(data([b"N", b"S"][agent], false)) {
            c.say(agent, stream, event);
        }
        declined += usize::from(agent == 0);
    }
    assert!(declined <= 10, "{declined}");
}

#[test]
fn lost_link_does_not_eject_a_tcp_replica() {
    let mut c = Cluster::with(&[1, 1], publish_tcp);
    c.online(1, 0, "a/tcp");
    c.online(0, 0, "a/tcp");
    c.route(0, "~tcp~a", 1);
    c.asks(24, CONNECT);
    let calls = std::mem::take(&mut c.agents[0].1.called);
    assert!(calls.len() >= 5, "too few calls for an ejection");
    for (stream, _) in calls {
        c.say(0, stream, accepted(RESET).remove(0));
    }
    c.cut(0);
    c.pass(Duration::from_secs(4));
    c.asks(8, CONNECT);
    assert!(!c.idle(0));
}

#[test]
fn replica_that_ends_calls_early_gets_its_share_and_no_more() {
    let streaming = response(StatusCode::OK, &[], false);
    let cases = [
        (CONNECT, accepted(data(b"too many clients", true)), accepted(data(b"+", false))),
        (GET, vec![response(StatusCode::TOO_MANY_REQUESTS, &[], true)], vec![streaming.clone()]),
        (GET, vec![streaming.clone(), RESET], vec![streaming]),
    ];
    for (request, early, lasting) in cases {
        for nodes in LAYOUTS {
            let count = share(request, nodes, [&early, &lasting]);
            assert!((18..=22).contains(&count), "{nodes:?}, {early:?}: {count}");
        }
    }
}

#[test]
fn service_whose_connections_are_all_short_keeps_all_replicas() {
    for reply in [&b"12:00"[..], b""] {
        let short = accepted(data(reply, true));
        let count = share(CONNECT, [0, 0], [&short, &short]);
        assert!((15..=25).contains(&count), "{reply:?}: {count}");
    }
}
