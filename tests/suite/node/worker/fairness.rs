//! One endpoint cannot use up what it shares with other endpoints.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::stream_events::{GET, POST, body, credit, status};
use crate::node::kit::{Agent, Cluster, Rig, data};
use pico_core::Limits;
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::host::Port;
use pico_core::id::StreamId;
use pico_core::node::NodeConfig;
use pico_core::rpc::StreamEvent;
use std::sync::Arc;

const STREAMS: usize = 2;

fn narrow(config: &mut NodeConfig) {
    config.limits = Arc::new(Limits { streams: STREAMS, ..Limits::default() });
}

/// Redirects a sample request to another endpoint.
fn to(endpoint: &str, request: &str) -> String {
    request.replace("Endpoint: a", &format!("Endpoint: {endpoint}"))
}

/// Asserts that a request with a body reaches `agent` from the first node, and is answered.
fn assert_served(c: &mut Cluster, agent: usize, endpoint: &str) {
    let client = c.ask(0, 0, &to(endpoint, POST));
    let (stream, _) = c.called(agent);
    assert_eq!(body(&c.heard(agent, stream)), b"hi");
    c.respond(agent, stream, &[], true);
    assert_eq!(status(c, client), 200);
}

fn links_up(c: &Cluster) -> u64 {
    c.nodes[0].workers[0].counters().links.up
}

#[test]
fn extra_links_open_when_links_are_full_and_close_when_idle() {
    let mut c = Cluster::with(&[1, 1], narrow);
    let modest = c.agent(1, 0, "modest");
    let mut held = Vec::new();
    for name in ["a", "b", "c"] {
        let agent = c.agent(1, 0, name);
        for _ in 0..STREAMS {
            held.push((c.ask(0, 0, &to(name, GET)), agent, c.called(agent).0));
        }
        let excess = c.ask(0, 0, &to(name, GET));
        // Each of the two nodes waits for another upstream.
        c.await_routes();
        c.await_routes();
        assert_eq!(status(&mut c, excess), 503, "the endpoint's own tunnel is full");
        assert_served(&mut c, modest, "modest");
    }
    assert_eq!(links_up(&c), 4);
    c.pass(Limits::default().heartbeat * 2);
    assert_eq!(links_up(&c), 3, "links with calls stay open");
    for (client, agent, stream) in held {
        c.nodes[0].lose(client.1);
        let events = c.heard(agent, stream);
        assert!(
            matches!(events.last(), Some(StreamEvent::Reset(_))),
            "events follow their call's link"
        );
    }
    c.pass(Limits::default().heartbeat * 2);
    assert_eq!(links_up(&c), 1);
    assert!(c.nodes[0].lost.is_empty());
    c.rest();
}

#[test]
fn queued_calls_get_enough_links_whichever_node_has_the_lower_stream_limit() {
    for narrow_node in [0, 1] {
        let rig = |node| {
            Rig::numbered(node, 1, if node == narrow_node { narrow } else { |_: &mut _| {} })
        };
        let mut c = Cluster::of(vec![rig(0), rig(1)]);
        let names: Vec<_> = (0..5 * STREAMS).map(|at| format!("e{at}")).collect();
        let agents: Vec<_> = names.iter().map(|name| c.agent(1, 0, name)).collect();
        // All requests arrive before the first dial completes.
        let chunked = "PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\
                       Transfer-Encoding: chunked\r\n\r\n0\r\nX: y\r\n\r\n";
        let ask = |name: &String| (0, c.nodes[0].ask(0, &to(name, chunked)));
        let clients: Vec<_> = names.iter().map(ask).collect();
        c.settle();
        assert_eq!(c.dials, 5);
        for (agent, client) in agents.into_iter().zip(clients) {
            let (stream, _) = c.called(agent);
            assert!(
                c.heard(agent, stream)
                    .iter()
                    .any(|event| matches!(event, StreamEvent::Trailers(_)))
            );
            c.respond(agent, stream, &[], true);
            assert_eq!(status(&mut c, client), 200);
        }
        c.rest();
    }
}

#[test]
fn a_broken_link_affects_only_its_own_calls() {
    let mut c = Cluster::with(&[1, 1], narrow);
    let (greedy, modest) = (c.agent(1, 0, "a"), c.agent(1, 0, "modest"));
    c.asks(STREAMS, POST);
    let client = c.ask(0, 0, &to("modest", GET));
    let (stream, _) = c.called(modest);
    c.cut(0);
    c.respond(modest, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
    c.agents[greedy].1.called.clear();
    assert_served(&mut c, greedy, "a");
    c.rest();
}

#[test]
fn answered_but_unread_uploads_do_not_use_up_link_streams() {
    // The link's window is larger than the agent's, so a whole upload fits only the former.
    let window_bytes = 2 * Limits::default().window_bytes;
    let limits = Limits { streams: STREAMS, window_bytes, ..Limits::default() };
    let mut c = Cluster::with(&[1, 1], |config| config.limits = Arc::new(limits.clone()));
    let modest = c.agent(1, 0, "modest");
    for name in ["a", "b", "c"] {
        let agent = c.agent(1, 0, name);
        for _ in 0..STREAMS {
            let head = format!("PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: {name}\r\n");
            let client = c.ask(0, 0, &format!("{head}Content-Length: {window_bytes}\r\n\r\n"));
            for _ in 0..8 {
                c.receive(client, &vec![b'x'; window_bytes / 8]);
            }
            let (stream, _) = c.called(agent);
            c.respond(agent, stream, &[], true);
        }
    }
    assert_eq!(c.nodes[1].workers[0].relayed().under_way, 3 * STREAMS as u64);
    assert_served(&mut c, modest, "modest");
}

/// Sends as much of a response as the agent's credit allows, and returns the number of bytes.
fn send_all(c: &mut Cluster, agent: usize, stream: StreamId) -> usize {
    let count = credit(&c.heard(agent, stream));
    if count > 0 {
        c.say(agent, stream, data(&vec![b'x'; count], false));
    }
    count
}

#[test]
fn many_downloads_of_one_endpoint_do_not_delay_another_on_a_congested_link() {
    let mut c = Cluster::new(&[1, 1]);
    let (greedy, modest) = (c.agent(1, 0, "a"), c.agent(1, 0, "modest"));
    c.asks(40, GET);
    let client = c.ask(0, 0, &to("modest", GET));
    let [_, (_, link)] = c.links[0];
    c.nodes[1].stall(link);
    for _ in 0..40 {
        let (stream, _) = c.called(greedy);
        c.respond(greedy, stream, &[], false);
        send_all(&mut c, greedy, stream);
    }
    let (stream, _) = c.called(modest);
    c.respond(modest, stream, &[], false);
    c.say(modest, stream, data(b"done", true));
    for _ in 0..4 {
        c.nodes[1].take(link, Limits::default().frame_bytes);
        c.settle();
    }
    assert!(c.text(client).contains("done"));
}

/// Uploads to an agent that reads until the flow-control windows have grown, and then stops.
/// Returns the number of bytes that the nodes then buffer.
fn stalled_upload(c: &mut Cluster, agent: usize, endpoint: &str) -> usize {
    let head = format!("PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: {endpoint}\r\n");
    let client = c.ask(0, 0, &format!("{head}Content-Length: 1000000000\r\n\r\n"));
    let (stream, _) = c.called(agent);
    let mut buffered = 0;
    for _ in 0..40 {
        c.receive(client, &[b'x'; 16 * 1024]);
        let count = body(&c.heard(agent, stream)).len();
        c.say(agent, stream, StreamEvent::Credit(count));
    }
    while c.nodes[0].has_capacity(client.1) {
        c.receive(client, &[b'x'; 16 * 1024]);
        buffered += 16 * 1024;
    }
    buffered
}

#[test]
fn stalled_uploads_of_one_endpoint_leave_window_growth_for_another() {
    let (streams, window) = (8, Limits::default().window_bytes);
    // The growth budget suffices for four windows of the maximum size.
    let (window_bytes_max, tunnel_bytes) = (5 * window, 16 * window);
    let limits = Limits { streams, window_bytes_max, tunnel_bytes, ..Limits::default() };
    let mut c = Cluster::with(&[1, 1], |config| config.limits = Arc::new(limits.clone()));
    let (greedy, modest) = (c.agent(1, 0, "a"), c.agent(1, 0, "modest"));
    let held: Vec<_> = (0..6).map(|_| stalled_upload(&mut c, greedy, "a")).collect();
    assert!(held[5] + window < held[0], "the endpoint has used up its share: {held:?}");
    let other = stalled_upload(&mut c, modest, "modest");
    assert!(other > held[5] + window, "{other} {held:?}");
}

#[test]
fn token_flood_for_other_endpoints_does_not_block_token_verification() {
    let mut rig = Rig::with(1, |config| config.token_ports = vec![Port::Proxy]);
    let endpoints = vec![EndpointPattern::parse("modest").unwrap()];
    let lasts = std::time::Duration::from_mins(1);
    rig.grant = Some(Grant { endpoints, lasts, ..Grant::default() });
    let _greedy = Agent::online(&mut rig, 0, "greedy");
    let mut modest = Agent::online(&mut rig, 0, "modest");
    let mut serial = 0;
    let mut is_refused = |rig: &mut Rig, endpoint: &str| {
        serial += 1;
        let head = format!("GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: {endpoint}\r\n");
        let client = rig.ask(0, &format!("{head}Authorization: Bearer t{serial}\r\n\r\n"));
        rig.text(client).starts_with("HTTP/1.1 503 ")
    };
    // Withhold the verifier's replies.
    rig.deaf.insert(0);
    assert!((0..1_100).any(|at| is_refused(&mut rig, &format!("made-up-{at}"))));
    assert!((0..1_100).any(|_| is_refused(&mut rig, "greedy")));
    rig.deaf.clear();
    assert!(!is_refused(&mut rig, "modest"));
    modest.called(&mut rig);
    for reply in std::mem::take(&mut rig.unheard) {
        rig.input(0, pico_core::host::Input::Letter(reply));
    }
    assert!(!is_refused(&mut rig, "greedy"), "the replies free the slots");
}
