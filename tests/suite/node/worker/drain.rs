//! Graceful shutdown of a node: it happens in order, ends on time, and loses no request in flight.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Cluster, Rig, default_config, join_cluster};
use pico_core::host::Port;
use pico_core::http2::PREFACE;
use pico_core::log_event::LogEvent;
use pico_core::{Limits, Reason};
use std::time::Duration;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";

fn delay() -> Duration {
    default_config(0).drain_delay
}

/// Returns `span` minus one millisecond.
fn just_before(span: Duration) -> Duration {
    span.saturating_sub(Duration::from_millis(1))
}

/// Advances time by `span`, while the agent answers pings.
fn pass(rig: &mut Rig, agent: &mut Agent, span: Duration) {
    let step = Limits::default().heartbeat / 2;
    let mut left = span;
    while !left.is_zero() {
        let some = left.min(step);
        left -= some;
        rig.pass(some);
        agent.pump(rig);
    }
}

#[test]
fn new_requests_are_served_during_the_drain_delay() {
    let mut rig = Rig::member(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.drain();
    agent.pump(&mut rig);
    assert!(agent.peer_drains, "agents are notified immediately");
    rig.pass(just_before(delay()));
    agent.pump(&mut rig);
    let client = rig.ask(1, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], true);
    let text = rig.text(client);
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    assert!(text.contains("Connection: close\r\n"), "the connection is not kept alive: {text}");
    let idle = rig.accept(1, Port::Proxy);
    rig.pass(just_before(delay()));
    assert!(!rig.closed.contains(&idle), "the last request restarted the delay");
    rig.pass(Duration::from_millis(1) + Limits::default().linger_timeout);
    assert!(
        rig.closed.contains(&idle) || rig.finished.contains(&idle),
        "idle connections are closed after the delay"
    );
}

#[test]
fn new_requests_extend_the_drain_delay_up_to_half_the_grace_period() {
    let mut rig = Rig::member(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.drain();
    let step = delay() / 2;
    let half = default_config(0).grace_period / 2;
    let mut served = Duration::ZERO;
    loop {
        pass(&mut rig, &mut agent, step);
        let client = rig.ask(0, GET);
        agent.pump(&mut rig);
        if served + step >= half {
            assert!(
                rig.text(client).is_empty() || rig.closed.contains(&client),
                "half of the grace period has passed"
            );
            return;
        }
        let (stream, _) = agent.called(&mut rig);
        agent.respond(&mut rig, stream, &[], true);
        assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
        rig.eof(client);
        served += step;
    }
}

#[test]
fn readiness_check_fails_as_soon_as_a_drain_starts() {
    let mut rig = Rig::member(2);
    let ready = "GET /ready HTTP/1.1\r\nHost: x\r\n\r\n";
    for (drained, status) in [(false, "200"), (true, "503")] {
        if drained {
            rig.drain();
        }
        let admin = rig.accept(1, Port::Admin);
        rig.receive(admin, ready.as_bytes());
        let text = rig.text(admin);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{text}");
    }
}

#[test]
fn drain_waits_for_calls_in_flight_on_all_workers() {
    let mut rig = Rig::member(3);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let clients = [rig.ask(1, GET), rig.ask(2, GET)];
    let calls = [agent.called(&mut rig).0, agent.called(&mut rig).0];
    rig.drain();
    assert!(rig.log_events.contains(&LogEvent::Draining { calls: 2 }));
    pass(&mut rig, &mut agent, delay() * 4);
    for (client, stream) in clients.into_iter().zip(calls) {
        assert!(!rig.is_done(), "a call is in flight");
        assert_eq!(agent.closed, None, "the tunnel stays open");
        agent.respond(&mut rig, stream, &[], true);
        let text = rig.text(client);
        assert!(text.starts_with("HTTP/1.1 200 ") && text.contains("Connection: close"), "{text}");
        rig.eof(client);
    }
    pass(&mut rig, &mut agent, Duration::from_millis(100));
    agent.pump(&mut rig);
    rig.eof(agent.at);
    assert!(rig.is_done(), "the drain ends right after the last call");
    assert!(rig.log_events.contains(&LogEvent::Drained { cut: 0 }));
}

#[test]
fn drain_serves_connections_in_the_accept_queue() {
    let mut rig = Rig::member(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.crowded = true;
    rig.drain();
    pass(&mut rig, &mut agent, delay() * 2);
    assert!(!rig.is_done() && agent.closed.is_none(), "the accept queue is not empty yet");
    let client = rig.ask(1, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
    rig.eof(client);
    rig.disperse();
    agent.pump(&mut rig);
    rig.eof(agent.at);
    assert!(rig.is_done());
}

#[test]
fn drain_aborts_and_logs_unfinished_calls_after_the_grace_period() {
    // Use a grace period that is shorter than the response timeout.
    let patience = Limits::default().response_timeout / 2;
    let mut rig = Rig::with(2, |config| {
        config.grace_period = patience;
    })
    .with_peer();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(1, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], false);
    rig.ask(1, GET);
    agent.called(&mut rig);
    rig.drain();
    pass(&mut rig, &mut agent, just_before(patience));
    assert!(!rig.is_done());
    assert_eq!(agent.closed, None);
    assert!(!rig.closed.contains(&client));
    pass(&mut rig, &mut agent, Duration::from_secs(10));
    assert!(rig.is_done());
    assert!(rig.log_events.contains(&LogEvent::Drained { cut: 2 }), "{:?}", rig.log_events);
    let told = rig.log_events.iter().filter_map(|event| {
        let LogEvent::Request(request) = event else { return None };
        Some((request.status, request.reason))
    });
    let mut told: Vec<_> = told.collect();
    told.sort_unstable_by_key(|(status, _)| *status);
    let cut = [(200, Some(Reason::UpstreamLost)), (503, Some(Reason::Draining))];
    assert_eq!(told, cut, "each aborted request is logged");
}

#[test]
fn new_tunnel_is_refused_during_a_drain() {
    let mut rig = Rig::member(1);
    rig.drain();
    let late = rig.accept(0, Port::Upstream);
    let ask = "GET /pico/v1/listener/a HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n\
        Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
        Sec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n";
    rig.receive(late, ask.as_bytes());
    let text = rig.text(late);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"draining\""), "{text}");
    assert!(text.contains("retry-after: 0\r\n"), "{text}");
}

#[test]
fn idle_node_finishes_draining_after_the_drain_delay() {
    let mut rig = Rig::member(2);
    rig.drain();
    rig.pass(just_before(delay()));
    assert!(!rig.is_done());
    rig.pass(Duration::from_millis(1));
    assert!(rig.is_done());
}

#[test]
fn responses_have_connection_close_as_soon_as_a_drain_starts() {
    let mut rig = Rig::member(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let (idle, asking) = (rig.accept(0, Port::Proxy), rig.ask(0, GET));
    let (stream, _) = agent.called(&mut rig);
    rig.drain();
    agent.respond(&mut rig, stream, &[], true);
    let text = rig.text(asking);
    assert!(text.starts_with("HTTP/1.1 200 ") && text.contains("Connection: close\r\n"), "{text}");
    assert!(!rig.finished.contains(&idle), "an idle connection stays open");
    // The idle client's next request is still served, with `Connection: close`.
    rig.receive(idle, GET.as_bytes());
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(idle).contains("Connection: close\r\n"));
}

#[test]
fn draining_node_sends_http2_goaway_when_idle_or_after_a_timeout() {
    const GOAWAY: &str = "\0\0\x08\x07\0\0\0\0\0";
    let patience = Limits::default().linger_timeout;
    for (answered, due) in [(true, patience / 8), (false, patience)] {
        let mut rig = Rig::member(1);
        let mut agent = Agent::online(&mut rig, 0, "a");
        rig.drain();
        let client = rig.accept(0, Port::Proxy);
        // An empty SETTINGS frame, then `GET http://a.b/` on stream 1.
        let frames = b"\0\0\0\x04\0\0\0\0\0\0\0\x08\x01\x05\0\0\0\x01\x82\x86\x84\x01\x03a.b";
        rig.receive(client, &[PREFACE, frames].concat());
        let (stream, _) = agent.called(&mut rig);
        if answered {
            agent.respond(&mut rig, stream, &[], true);
        }
        rig.pass(just_before(due));
        assert!(!rig.text(client).contains(GOAWAY));
        rig.pass(Duration::from_millis(1));
        assert!(rig.text(client).contains(GOAWAY));
    }
}

#[test]
fn single_server_keeps_its_agents_and_closes_its_ports_after_one_second() {
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.drain();
    pass(&mut rig, &mut agent, just_before(Duration::from_secs(1)));
    assert!(!agent.peer_drains, "the agent has nowhere to move");
    assert_eq!(rig.unlistened, []);
    rig.pass(Duration::from_millis(1));
    assert!(rig.unlistened.contains(&(1, Port::Proxy)));
}

#[test]
fn single_server_keeps_its_ports_open_during_a_long_request() {
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(1, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.drain();
    pass(&mut rig, &mut agent, delay() * 2);
    assert_eq!(rig.unlistened, []);
    agent.respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "));
    pass(&mut rig, &mut agent, delay());
    assert!(rig.is_done());
}

#[test]
fn last_running_node_waits_for_no_forwarded_session() {
    let mut cluster = Cluster::with(&[1, 1], join_cluster);
    let agent = cluster.online(0, 0, "a");
    // A long request keeps the other node running.
    let busy = cluster.online(1, 0, "b");
    cluster.await_routes();
    cluster.ask(1, 0, &GET.replace(": a", ": b"));
    cluster.called(busy);
    cluster.ask(1, 0, GET);
    let (stream, _) = cluster.called(agent);
    cluster.respond(agent, stream, &[("content-type", "text/event-stream")], false);
    cluster.nodes[1].drain();
    cluster.nodes[0].drain();
    cluster.pass(delay() * 2);
    assert!(cluster.nodes[0].is_done());
}

#[test]
fn last_running_node_serves_until_just_before_it_exits() {
    // The other node has left, is still draining, or starts to drain later.
    for (other_stops_at, other_is_busy) in [(0, false), (0, true), (11, true)] {
        let mut cluster = Cluster::with(&[1, 1], join_cluster);
        let agents = [(0, "a"), (1, "b")].map(|(node, name)| cluster.online(node, 0, name));
        if other_is_busy {
            cluster.ask(1, 0, &GET.replace(": a", ": b"));
        }
        cluster.ask(0, 0, GET);
        let (slow_request, _) = cluster.called(agents[0]);
        for second in 0..25 {
            if second == other_stops_at {
                cluster.nodes[1].drain();
            }
            if second == 10 {
                cluster.nodes[0].drain();
            }
            cluster.pass(Duration::from_secs(1));
        }
        // A node that expects others to take over has closed its ports by now.
        let client = cluster.ask(0, 0, GET);
        let (stream, _) = cluster.called(agents[0]);
        cluster.respond(agents[0], stream, &[], true);
        assert!(cluster.text(client).starts_with("HTTP/1.1 200 "));
        assert!(cluster.nodes[0].unlistened.is_empty(), "{other_stops_at}");
        cluster.respond(agents[0], slow_request, &[], true);
        cluster.pass(Duration::from_secs(3));
        assert!(cluster.nodes[0].is_done(), "{other_stops_at}");
    }
}
