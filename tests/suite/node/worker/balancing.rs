//! How sessions and distance affect the choice of an upstream.

use crate::node::kit::stream_events::{POST, status};
use crate::node::kit::{Cluster, instance_id};
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::internal::server::ToWorker;
use pico_core::node::{Message, NodeConfig};
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::sync::Arc;
use std::time::Duration;

/// A kind of call that stays open after its response headers.
#[derive(Clone, Copy, Debug)]
enum Session {
    WebSocket,
    EventSource,
    /// An event stream whose request looks like any other.
    Unannounced,
}

const SESSIONS: [Session; 3] = [Session::WebSocket, Session::EventSource, Session::Unannounced];

/// Connects an agent, and lets the endpoint's other agents answer the pings that this causes.
fn connect(c: &mut Cluster, node: usize, endpoint: &str) -> usize {
    let agent = c.agent(node, 0, endpoint);
    c.settle();
    agent
}

/// Returns the agent that has received a call.
fn callee(c: &Cluster) -> usize {
    c.agents.iter().position(|(_, agent)| !agent.called.is_empty()).expect("an agent has a call")
}

/// Opens sessions at the first node, and returns how many of them each agent has received.
fn open_sessions(c: &mut Cluster, endpoint: &str, kind: Session, count: usize) -> Vec<usize> {
    let headers = match kind {
        Session::WebSocket => "Connection: Upgrade\r\nUpgrade: websocket\r\n",
        Session::EventSource => "Accept: text/event-stream\r\n",
        Session::Unannounced => "",
    };
    let mut counts = vec![0; c.agents.len()];
    for id in 0..count {
        c.ask(0, 0, &format!("GET /live?id={id} HTTP/1.1\r\nHost: {endpoint}.x\r\n{headers}\r\n"));
        let index = callee(c);
        counts[index] += 1;
        let (stream, _) = c.called(index);
        if let Session::WebSocket = kind {
            let (node, agent) = &mut c.agents[index];
            agent.interim(&mut c.nodes[*node], stream, 101, &[("upgrade", "websocket")]);
            c.settle();
        } else {
            c.respond(index, stream, &[("content-type", "text/event-stream")], false);
        }
    }
    counts
}

/// Sends 40 requests one after the other, and returns how many of them each agent has served.
fn serve_requests(c: &mut Cluster) -> Vec<usize> {
    let mut counts = vec![0; c.agents.len()];
    for _ in 0..40 {
        let client = c.ask(0, 0, POST);
        let index = callee(c);
        counts[index] += 1;
        let (stream, _) = c.called(index);
        c.respond(index, stream, &[], true);
        assert_eq!(status(c, client), 200);
    }
    counts
}

/// Returns the number of unanswered calls of each agent.
fn in_flight(c: &Cluster) -> Vec<usize> {
    c.agents.iter().map(|(_, agent)| agent.called.len()).collect()
}

/// Creates a cluster in which node 1 is a neighbor of node 0, and the other nodes are 150 ms and
/// 300 ms away.
fn regions(change: impl Fn(&mut NodeConfig)) -> Cluster {
    let mut c = Cluster::with(&[1, 1, 1, 1], change);
    let distances = [(1, 1), (2, 150), (3, 300)]
        .map(|(node, millis)| (instance_id(node), Duration::from_millis(millis)));
    let message = Message::Worker(ToWorker::NodeDistances(Arc::new(distances.into())));
    c.nodes[0].write_to(Address::Worker(WorkerId(0)), message);
    c
}

fn with_streams(streams: usize) -> impl Fn(&mut NodeConfig) + use<> {
    move |config| config.limits = Arc::new(Limits { streams, ..Limits::default() })
}

#[test]
fn idle_sessions_do_not_push_requests_away() {
    for kind in SESSIONS {
        let mut c = Cluster::new(&[1, 1]);
        connect(&mut c, 0, "a");
        open_sessions(&mut c, "a", kind, 20);
        connect(&mut c, 1, "a");
        assert_eq!(serve_requests(&mut c), [40, 0], "{kind:?}");
        assert_eq!(c.nodes[0].calls(), 20, "sessions still count as calls in flight");
    }
}

#[test]
fn owning_node_does_not_count_forwarded_sessions_as_load() {
    let mut c = Cluster::new(&[1, 1]);
    connect(&mut c, 1, "a");
    open_sessions(&mut c, "a", Session::WebSocket, 20);
    connect(&mut c, 1, "a");
    c.asks(10, POST);
    assert_eq!(in_flight(&c), [5, 5]);
}

#[test]
fn new_sessions_even_out_the_sessions_of_their_endpoint() {
    for kind in SESSIONS {
        for nodes in [[0, 0], [1, 2]] {
            let mut c = Cluster::new(&[1, 1, 1]);
            connect(&mut c, nodes[0], "a");
            connect(&mut c, nodes[1], "other");
            open_sessions(&mut c, "a", kind, 10);
            open_sessions(&mut c, "other", kind, 30);
            connect(&mut c, nodes[1], "a");
            assert_eq!(open_sessions(&mut c, "a", kind, 20), [5, 0, 15], "{kind:?} at {nodes:?}");
        }
    }
}

#[test]
fn requests_avoid_a_tunnel_that_sessions_have_filled() {
    let mut c = Cluster::with(&[1, 1], with_streams(4));
    connect(&mut c, 0, "a");
    open_sessions(&mut c, "a", Session::WebSocket, 4);
    connect(&mut c, 1, "a");
    c.ask(0, 0, POST);
    c.pass(Duration::from_millis(100));
    c.asks(3, POST);
    assert_eq!(in_flight(&c), [0, 4], "only the first request has waited for a stream");
}

#[test]
fn requests_pass_links_that_sessions_have_filled() {
    let mut c = Cluster::with(&[1, 1], with_streams(8));
    for endpoint in ["b", "c", "d"] {
        connect(&mut c, 1, endpoint);
        open_sessions(&mut c, endpoint, Session::WebSocket, 8);
    }
    connect(&mut c, 1, "a");
    assert_eq!(serve_requests(&mut c), [0, 0, 0, 40]);
    assert_eq!(c.dials, 4);
}

#[test]
fn light_traffic_and_sessions_stay_in_their_region() {
    for node in [0, 1] {
        let mut c = regions(|_| {});
        for node in [node, 2, 2, 3] {
            connect(&mut c, node, "a");
        }
        assert_eq!(open_sessions(&mut c, "a", Session::WebSocket, 100), [100, 0, 0, 0]);
        assert_eq!(serve_requests(&mut c), [40, 0, 0, 0]);
    }
}

#[test]
fn load_of_other_endpoints_does_not_push_requests_out_of_their_region() {
    let mut c = regions(|_| {});
    let busy = connect(&mut c, 1, "busy");
    c.asks(100, "GET / HTTP/1.1\r\nHost: busy.x\r\n\r\n");
    c.agents[busy].1.called.clear();
    connect(&mut c, 1, "a");
    connect(&mut c, 2, "a");
    assert_eq!(serve_requests(&mut c), [0, 40, 0]);
}

#[test]
fn overload_spills_over_to_the_nearest_other_region() {
    for node in [0, 1] {
        let mut c = regions(|_| {});
        for node in [node, 2, 3] {
            connect(&mut c, node, "a");
        }
        c.asks(29, POST);
        assert_eq!(in_flight(&c), [29, 0, 0]);
        c.asks(41, POST);
        let counts = in_flight(&c);
        assert!((49..=50).contains(&counts[0]) && counts[2] == 0, "{counts:?}");
    }
}

#[test]
fn failure_spills_over_to_the_nearest_other_region() {
    let mut c = regions(|_| {});
    let [near, _, _] = [0, 2, 3].map(|node| connect(&mut c, node, "a"));
    c.ask(0, 0, POST);
    let (stream, _) = c.called(near);
    let reset = Reset { reason: Reason::ServiceUnreachable, started: false };
    c.say(near, stream, StreamEvent::Reset(reset));
    c.asks(9, POST);
    assert_eq!(in_flight(&c), [0, 10, 0]);
}

#[test]
fn call_leaves_its_region_if_all_near_tunnels_are_full() {
    let mut c = regions(with_streams(2));
    for _ in 0..5 {
        connect(&mut c, 0, "a");
    }
    while in_flight(&c) != [2; 5] {
        c.ask(0, 0, POST);
        c.pass(Duration::from_secs(2));
    }
    c.agents.iter_mut().for_each(|(_, agent)| agent.called.clear());
    let distant = connect(&mut c, 2, "a");
    c.ask(0, 0, POST);
    c.pass(Duration::from_millis(200));
    assert_eq!(callee(&c), distant);
}
