//! What a node reports if it cannot join its cluster (`spec/gossip.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::http2::{frame, request};
use crate::node::kit::{Cluster, address};
use pico_core::host::{Fault, Port};
use pico_core::http2::PREFACE;
use pico_core::log_event::JoinError;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Starts `count` nodes. The seed of the first one resolves to `found`.
pub(crate) fn joining(count: usize, found: &[SocketAddr], fault: Fault) -> Cluster {
    let mut cluster = Cluster::with_clocks(&vec![0; count], |node| {
        node.seeds = vec![("seed".into(), 1)];
    });
    cluster.nodes[0].resolve(|_| Ok(found.into()));
    cluster.fault = Some(fault);
    cluster.pass(SECOND * 5);
    cluster
}

#[test]
fn a_node_that_cannot_join_reports_why() {
    for (found, fault, why) in [
        (&[][..], Fault::Refused, JoinError::Name(Fault::NoSuchHost)),
        (&[address(0), address(1)], Fault::Refused, JoinError::Silent(Fault::Refused)),
        (&[address(1)], Fault::Reset, JoinError::Other),
    ] {
        let mut cluster = joining(1, found, fault);
        let health = cluster.request(0, "GET /status/cluster").1["nodes"][0]["health"].take();
        assert_eq!(health["join_failures"], json!([format!("seed:1: {why}")]));
        assert_eq!(cluster.metric(0, "pico_isolated"), 1);
        let (_, receipt) = cluster.request(0, "POST /revocations?subject=ann");
        assert_eq!(receipt["warning_codes"][0], "node_isolated", "{receipt}");
    }
}

#[test]
fn a_node_without_seeds_other_than_itself_is_not_isolated() {
    assert_eq!(Cluster::with_clocks(&[0], |_| {}).metric(0, "pico_isolated"), 0);
    for found in [&[address(0)][..], &[address(0), "[2001:db8::1]:1".parse().unwrap()]] {
        assert_eq!(joining(1, found, Fault::Refused).metric(0, "pico_isolated"), 0);
    }
}

#[test]
fn the_last_node_is_isolated_unless_its_peer_left_gracefully() {
    for is_graceful in [false, true] {
        let mut cluster = joining(2, &[address(1)], Fault::Refused);
        assert_eq!(cluster.metric(0, "pico_isolated"), 0);
        if is_graceful {
            cluster.nodes[1].drain();
        } else {
            cluster.kill(1);
        }
        cluster.pass(SECOND * 40);
        assert_eq!(cluster.metric(0, "pico_isolated"), i64::from(!is_graceful));
    }
}

#[test]
fn an_isolated_node_sends_goaway_after_a_request_without_an_upstream() {
    let gets_goaway = |mut cluster: Cluster| {
        let client = cluster.nodes[0].accept(0, Port::Proxy);
        let bytes = [PREFACE, &frame(4, 0, 0, &[]), &request(1, "GET", &[], true)].concat();
        cluster.nodes[0].receive(client, &bytes);
        cluster.pass(SECOND * 5);
        let output = cluster.nodes[0].bytes(client);
        assert!(String::from_utf8_lossy(&output).contains("no_upstream"));
        has_goaway(&output)
    };
    // A node that has never had its cluster's rules refuses the request earlier.
    let mut cluster = joining(2, &[address(1)], Fault::Refused);
    cluster.nodes[1].resolve(|_| Ok(vec![address(0)]));
    cluster.pass(SECOND * 10);
    cluster.kill(1);
    cluster.pass(SECOND * 40);
    assert!(gets_goaway(cluster));
    assert!(!gets_goaway(Cluster::with_clocks(&[0], |_| {})));
}

#[test]
fn node_that_is_cut_off_sends_no_request_into_a_silent_link() {
    const GET: &str = "GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
    let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
    let agent = cluster.online(1, 0, "a");
    cluster.pass(SECOND);
    cluster.ask(0, 0, GET);
    let (stream, _) = cluster.called(agent);
    cluster.respond(agent, stream, &[], true);
    cluster.blocked.extend(0..cluster.links.len());
    cluster.ask(0, 0, GET);
    cluster.pass(SECOND * 2);
    let waiting = cluster.ask(0, 0, GET);
    assert_eq!(cluster.text(waiting), "", "the link may only be congested");

    cluster.delay = Duration::from_hours(1);
    cluster.mute.extend([0, 1]);
    let is_cut_off = |cluster: &mut Cluster| {
        let check = cluster.nodes[0].accept(0, Port::Admin);
        cluster.nodes[0].receive(check, b"GET /ready?peers HTTP/1.1\r\nHost: x\r\n\r\n");
        cluster.nodes[0].text(check).starts_with("HTTP/1.1 503 ")
    };
    let browser = cluster.nodes[0].accept(0, Port::Proxy);
    cluster.nodes[0].receive(browser, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    while !is_cut_off(&mut cluster) {
        cluster.pass(SECOND / 4);
    }
    assert!(has_goaway(&cluster.nodes[0].bytes(browser)));
    let released = cluster.ask(0, 0, GET);
    let text = cluster.text(released);
    assert!(text.contains("no_upstream") && text.contains("Connection: close"), "{text}");
}

fn has_goaway(output: &[u8]) -> bool {
    // The type, the flags and the stream ID of a GOAWAY frame, after a length of 8.
    output.windows(9).any(|header| header == [0, 0, 8, 7, 0, 0, 0, 0, 0])
}
