//! Requests whose upstream is on another node. They cross exactly one link, and otherwise behave
//! like local requests.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::stream_events::{GET, POST, body, called, credit, fields, status, xs};
use crate::node::kit::{Agent, Cluster, Rig, data, instance_id};
use http::StatusCode;
use pico_core::head::ResponseHead;
use pico_core::routing::PeerHealth;
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};

#[test]
fn request_reaches_an_agent_on_another_node_from_any_worker() {
    for (client, door, worker) in [(0, 0, 0), (0, 0, 1), (1, 1, 0), (1, 0, 0)] {
        let mut c = Cluster::with(&[2, 2], |config| config.via = true);
        c.doors.insert(1, door);
        let agent = c.agent(1, worker, "a");
        let client = c.ask(0, client, POST);
        let (stream, head) = c.called(agent);
        assert_eq!((head.method.as_str(), head.target()), ("POST", &b"/p"[..]));
        assert_eq!(head.fields.all("via").count(), 1, "{head:?}");
        assert_eq!(head.fields.all("x-forwarded-for").count(), 1, "{head:?}");
        assert!(head.fields.get("x-pico-endpoint").is_none(), "{head:?}");
        let events = c.heard(agent, stream);
        assert!(events.contains(&data(b"hi", true)), "{events:?}");
        c.respond(agent, stream, &[("Content-Length", "2"), ("X-Pico-Secret", "1")], false);
        c.say(agent, stream, data(b"yo", true));
        let text = c.text(client);
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with("\r\n\r\nyo"), "{text}");
        assert_eq!(text.matches("Via: 1.1 n0\r\n").count(), 1, "{text}");
        assert!(!text.contains("n1") && !text.contains("Secret"), "{text}");
        assert_eq!((c.relayed(0), c.relayed(1)), (0, 1));
        c.rest();
    }
}

#[test]
fn agent_is_notified_when_a_node_leaves_or_joins() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.online(0, 0, "a");
    let mut removed = None;
    c.know(0, |peers| removed = peers.remove_entry(&instance_id(1)));
    assert_eq!(c.agents[agent].1.node_count, Some(1));
    c.know(0, |peers| peers.extend(removed));
    assert_eq!(c.agents[agent].1.node_count, Some(2));
}

#[test]
fn chunked_bodies_interim_responses_and_trailers_cross_a_link() {
    let mut c = Cluster::new(&[1, 2]);
    let agent = c.agent(1, 1, "a");
    let head = "PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nTransfer-Encoding: chunked";
    let client = c.ask(0, 0, &format!("{head}\r\n\r\n2\r\nhe\r\n"));
    let (stream, _) = c.called(agent);
    assert_eq!(body(&c.heard(agent, stream)), b"he", "the body is streamed");
    c.receive(client, b"3\r\nllo\r\n0\r\nX-Sum: 1\r\n\r\n");
    let events = c.heard(agent, stream);
    assert_eq!(body(&events), b"llo");
    let trailers = StreamEvent::Trailers(fields(&[("X-Sum", "1")]));
    assert!(events.contains(&trailers), "{events:?}");
    let early = StatusCode::from_u16(103).unwrap();
    let head = ResponseHead::new(early, b"Early Hints", fields(&[("Link", "</a>")]));
    c.say(agent, stream, StreamEvent::Response { head, end: false });
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n"), "{text}");
    c.respond(agent, stream, &[], false);
    c.say(agent, stream, data(b"yo", false));
    assert!(c.text(client).ends_with("\r\n2\r\nyo\r\n"), "the body is streamed");
    c.say(agent, stream, trailers);
    assert_eq!(c.text(client), "0\r\nX-Sum: 1\r\n\r\n");
    c.rest();
}

#[test]
fn upgraded_stream_over_a_link_is_bidirectional_and_supports_half_close() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let ask = "GET / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nConnection: upgrade\r\n\
               Upgrade: echo\r\n\r\n";
    let client = c.ask(0, 0, ask);
    let (stream, head) = c.called(agent);
    assert_eq!(head.fields.get("upgrade"), Some(&b"echo"[..]));
    let status = StatusCode::SWITCHING_PROTOCOLS;
    let head = ResponseHead::new(status, b"Switching Protocols", fields(&[("Upgrade", "echo")]));
    c.say(agent, stream, StreamEvent::Response { head, end: false });
    assert!(c.text(client).starts_with("HTTP/1.1 101 "));
    c.receive(client, b"ping");
    assert_eq!(body(&c.heard(agent, stream)), b"ping");
    c.say(agent, stream, data(b"pong", true));
    assert_eq!(c.text(client), "pong");
    assert!(c.nodes[0].finished.contains(&client.1), "the service's FIN");
    c.receive(client, b"more");
    assert_eq!(body(&c.heard(agent, stream)), b"more", "the other direction is open");
    c.nodes[0].eof(client.1);
    assert!(c.heard(agent, stream).contains(&data(b"", true)), "the client's FIN");
    c.rest();
}

#[test]
fn client_disconnect_cancels_the_call_on_the_remote_node() {
    for answered in [false, true] {
        let mut c = Cluster::new(&[2, 2]);
        let agent = c.agent(1, 1, "a");
        let client = c.ask(0, 1, GET);
        let (stream, _) = c.called(agent);
        if answered {
            c.respond(agent, stream, &[], false);
            c.say(agent, stream, data(b"some", false));
        }
        c.nodes[0].lose(client.1);
        let events = c.heard(agent, stream);
        let canceled = StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
        assert_eq!(events.last(), Some(&canceled), "{events:?}");
        c.rest();
    }
}

#[test]
fn early_rejection_of_an_upload_ends_the_call_on_both_nodes() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let head = "PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 9\r\n\r\nhi";
    let client = c.ask(0, 0, head);
    let (stream, _) = c.called(agent);
    let head = ResponseHead::new(StatusCode::FORBIDDEN, b"", fields(&[("Content-Length", "2")]));
    c.say(agent, stream, StreamEvent::Response { head, end: false });
    c.say(agent, stream, data(b"no", true));
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 403 ") && text.ends_with("\r\n\r\nno"), "{text}");
    let events = c.heard(agent, stream);
    let enough = StreamEvent::Reset(Reset { reason: Reason::Closed, started: true });
    assert_eq!(events.last(), Some(&enough), "{events:?}");
    c.rest();
}

#[test]
fn response_is_delivered_in_full_when_the_agent_then_declines_the_request_body() {
    let window = Limits::default().window_bytes;
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let head = "PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 9\r\n\r\nhi";
    let client = c.ask(0, 0, head);
    let (stream, _) = c.called(agent);
    c.nodes[0].stall(client.1);
    let length = 2 * window;
    c.respond(agent, stream, &[("Content-Length", &length.to_string())], false);
    c.say(agent, stream, data(&vec![b'x'; window], false));
    // The link accepts only the first flow-control window, so the rest waits at the agent's node.
    c.say(agent, stream, data(&vec![b'x'; window], true));
    let enough = Reset { reason: Reason::Closed, started: true };
    c.say(agent, stream, StreamEvent::Reset(enough));
    let mut got = 0;
    for _ in 0..64 {
        c.nodes[0].take(client.1, 16 * 1024);
        c.settle();
        got += xs(&c.nodes[0].bytes(client.1));
    }
    assert_eq!(got, length, "the whole response arrives");
    c.rest();
}

#[test]
fn request_on_a_stale_route_is_retried_on_another_node() {
    for request in [GET, POST] {
        let mut c = Cluster::new(&[2, 2, 2]);
        c.route(0, "a", 1);
        let client = c.ask(0, 0, request);
        c.await_routes();
        c.await_reconnect();
        let text = c.text(client);
        assert!(text.starts_with("HTTP/1.1 502 ") && text.contains("\"no_upstream\""), "{text}");
        assert_eq!(c.relayed(1), 1);
        let agent = c.agent(2, 1, "a");
        for _ in 0..10 {
            let client = c.ask(0, 1, request);
            let (stream, _) = c.called(agent);
            c.respond(agent, stream, &[], true);
            assert_eq!(status(&mut c, client), 200);
        }
        assert!(c.relayed(1) > 1, "some requests tried the stale route first");
        assert!(c.nodes[0].lost.is_empty(), "no link was lost");
        c.rest();
    }
}

#[test]
fn forwarded_request_is_not_forwarded_to_a_third_node() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let agent = c.online(2, 0, "a");
    c.route(0, "a", 1);
    c.route(1, "a", 2);
    // The first node must not be able to reach the last directly.
    c.know(0, |peers| drop(peers.remove(&instance_id(2))));
    let client = c.ask(0, 0, GET);
    c.await_routes();
    c.await_reconnect();
    assert!(c.text(client).contains("\"no_upstream\""));
    assert_eq!((c.relayed(1), c.relayed(2)), (1, 0));
    c.ask(1, 0, GET);
    assert!(!c.idle(agent), "a client of the middle node is served by the last");
}

#[test]
fn local_upstream_is_preferred_until_it_has_twice_the_remote_load() {
    let mut c = Cluster::new(&[1, 1]);
    let (here, there) = (c.agent(0, 0, "a"), c.agent(1, 0, "a"));
    for _ in 0..30 {
        c.ask(0, 0, GET);
    }
    c.settle();
    let count = |c: &Cluster, agent: usize| c.agents[agent].1.called.len();
    assert_eq!((count(&c, here), count(&c, there)), (20, 10));
}

#[test]
fn reset_over_a_link_is_retried_unless_a_post_has_started() {
    for (request, started, again) in
        [(POST, true, false), (POST, false, true), (GET, true, true), (GET, false, true)]
    {
        let mut c = Cluster::new(&[1, 2, 2]);
        let agents = [c.agent(1, 1, "a"), c.agent(2, 1, "a")];
        let client = c.ask(0, 0, request);
        let (first, stream) = called(&mut c, agents);
        c.reset(first, stream, started);
        let second = agents[usize::from(first == agents[0])];
        assert_eq!(!c.idle(second), again, "{request} {started}");
        assert_eq!(status(&mut c, client), if again { 0 } else { 502 });
        if again && request == POST {
            let (stream, _) = c.called(second);
            assert_eq!(body(&c.heard(second, stream)), b"hi", "the retry resends the whole body");
        }
    }
}

#[test]
fn suspect_or_leaving_node_is_used_only_as_a_last_resort() {
    for standing in [PeerHealth::Suspect, PeerHealth::Leaving] {
        let mut c = Cluster::new(&[1, 1, 1]);
        let (ill, well) = (c.agent(1, 0, "a"), c.agent(2, 0, "a"));
        c.know(0, |peers| peers.get_mut(&instance_id(1)).unwrap().health = standing);
        c.asks(20, GET);
        assert!(c.idle(ill) && !c.idle(well));
        c.know(0, |peers| drop(peers.remove(&instance_id(2))));
        c.ask(0, 0, GET);
        assert!(!c.idle(ill));
    }
}

#[test]
fn slow_client_applies_backpressure_across_a_link() {
    let window = Limits::default().window_bytes;
    let mut c = Cluster::new(&[1, 2]);
    let agent = c.agent(1, 1, "a");
    let client = c.ask(0, 0, GET);
    let (stream, _) = c.called(agent);
    c.nodes[0].stall(client.1);
    let length = 64 * window;
    c.respond(agent, stream, &[("Content-Length", &length.to_string())], false);
    let mut sent = 0;
    loop {
        let more = credit(&c.heard(agent, stream)).min(length - sent);
        if more == 0 {
            break;
        }
        c.say(agent, stream, data(&vec![b'x'; more], false));
        sent += more;
    }
    assert!((2 * window..=6 * window).contains(&sent), "bounded: {sent}");
    let mut got = 0;
    for _ in 0..length / 1024 {
        c.nodes[0].take(client.1, 16 * 1024);
        let text = c.nodes[0].bytes(client.1);
        got += xs(&text);
        let more = credit(&c.heard(agent, stream)).min(length - sent);
        if more > 0 {
            sent += more;
            c.say(agent, stream, data(&vec![b'x'; more], sent == length));
        }
    }
    assert_eq!(got, length);
    c.rest();
}

#[test]
fn slow_service_applies_backpressure_across_a_link() {
    let window = Limits::default().window_bytes;
    let mut c = Cluster::new(&[1, 2]);
    let agent = c.agent(1, 1, "a");
    let length = 64 * window;
    let head = "PUT / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n";
    let client = c.ask(0, 0, &format!("{head}Content-Length: {length}\r\n\r\n"));
    let (stream, _) = c.called(agent);
    let mut sent = 0;
    while sent < length && c.nodes[0].has_capacity(client.1) {
        c.receive(client, &vec![b'x'; 16 * 1024]);
        sent += 16 * 1024;
    }
    assert!(sent < 8 * window, "bounded: {sent}");
    let mut got = 0;
    for _ in 0..length / 1024 {
        let events = c.heard(agent, stream);
        let more = body(&events).len();
        got += more;
        c.say(agent, stream, StreamEvent::Credit(more));
        while sent < length && c.nodes[0].has_capacity(client.1) {
            c.receive(client, &vec![b'x'; 16 * 1024]);
            sent += 16 * 1024;
        }
    }
    assert_eq!(got, length, "the whole body arrives");
    c.respond(agent, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
    c.rest();
}

#[test]
fn call_with_a_bad_endpoint_is_reset_and_the_link_stays_open() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let mut node = Agent::link(&mut rig, 0, instance_id(1));
    let bad: [(&[(&str, &str)], Reason); 4] = [
        (&[], Reason::MissingEndpoint),
        (&[("x-pico-endpoint", "a"), ("x-pico-endpoint", "a")], Reason::InvalidEndpoint),
        (&[("x-pico-endpoint", "a/b")], Reason::InvalidEndpoint),
        (&[("x-pico-endpoint", "b")], Reason::NotMine),
    ];
    for (list, reason) in bad {
        let stream = node.call(&mut rig, list);
        let events = node.heard(&mut rig, stream);
        let reset = StreamEvent::Reset(Reset { reason, started: false });
        assert!(events.contains(&reset), "{events:?}");
    }
    let stream = node.call(&mut rig, &[("x-pico-endpoint", "a"), ("x-pico-other", "1")]);
    let (called, head) = agent.called(&mut rig);
    assert!(head.fields.iter().eq([(&b"x-pico-checked"[..], &b"0"[..])]), "{head:?}");
    agent.respond(&mut rig, called, &[("x-pico-kept", "1")], true);
    let events = node.heard(&mut rig, stream);
    assert!(events.iter().any(|event| matches!(event, StreamEvent::Response { end: true, .. })));
    assert_eq!(rig.calls(), 0);
}

#[test]
fn each_worker_reuses_one_link_and_keeps_it_open_when_idle() {
    let mut c = Cluster::new(&[2, 1]);
    let agent = c.agent(1, 0, "a");
    for worker in [0, 0, 1, 1] {
        c.ask(0, worker, GET);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
    }
    c.pass(Limits::default().heartbeat * 5);
    assert_eq!(c.links.len(), 2, "one link per worker");
    assert!(c.links.iter().flatten().all(|(node, at)| !c.nodes[*node].closed.contains(at)));
}

#[test]
fn request_refused_on_every_node_is_not_retried_again() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let agents = [c.agent(1, 0, "a"), c.agent(2, 0, "a")];
    let client = c.ask(0, 0, GET);
    let unreachable =
        StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    for _ in 0..2 {
        let called = *agents
            .iter()
            .find(|agent| !c.idle(**agent))
            .expect("one of the agents received a call");
        let (stream, _) = c.called(called);
        c.say(called, stream, unreachable.clone());
    }
    assert!(agents.into_iter().all(|agent| c.idle(agent)));
    assert_eq!(status(&mut c, client), 502);
    c.rest();
}

#[test]
fn retries_send_identical_headers_on_every_route() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let remote = [c.agent(1, 0, "a"), c.agent(2, 0, "a")];
    c.ask(0, 0, GET);
    let unreachable =
        StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    let [first, second] = if c.idle(remote[0]) { [remote[1], remote[0]] } else { remote };
    let (stream, head) = c.called(first);
    c.say(first, stream, unreachable.clone());
    let (stream, again) = c.called(second);
    assert_eq!(again, head);
    let local = c.agent(0, 0, "a");
    c.say(second, stream, unreachable);
    assert_eq!(c.called(local).1, head);
}

#[test]
fn post_fails_over_to_the_second_agent_on_the_same_remote_node() {
    let mut c = Cluster::new(&[1, 1]);
    let agents = [c.agent(1, 0, "a"), c.agent(1, 0, "a")];
    c.route_with(0, "a", 1, 2);
    let client = c.ask(0, 0, POST);
    let first =
        *agents.iter().find(|agent| !c.idle(**agent)).expect("one of the agents received a call");
    let other = *agents.iter().find(|agent| **agent != first).expect("a second agent");
    let (stream, _) = c.called(first);
    let unreachable =
        StreamEvent::Reset(Reset { reason: Reason::ServiceUnreachable, started: false });
    c.say(first, stream, unreachable);
    c.await_routes();
    let (stream, _) = c.called(other);
    c.respond(other, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn post_to_an_unreachable_path_route_fails_over_within_a_remote_node() {
    let mut c = Cluster::new(&[1, 1]);
    let [broken, healthy] = [c.agent(1, 0, "a"), c.agent(1, 0, "a")];
    c.route_with(0, "a", 1, 2);
    let unreachable =
        StreamEvent::Reset(Reset { reason: Reason::RouteUnreachable, started: false });
    // The calls stay open, so load balancing prefers the agent that refuses them.
    for _ in 0..8 {
        c.ask(0, 0, POST);
        if !c.idle(broken) {
            let (stream, _) = c.called(broken);
            c.say(broken, stream, unreachable.clone());
        }
        assert!(c.idle(broken));
        c.called(healthy);
    }
}

#[test]
fn path_route_of_the_only_remote_agent_is_used_as_soon_as_its_service_is_back() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let client = c.ask(0, 0, POST);
    let (stream, _) = c.called(agent);
    let reset = Reset { reason: Reason::RouteUnreachable, started: false };
    c.say(agent, stream, StreamEvent::Reset(reset));
    c.await_routes();
    assert_eq!(status(&mut c, client), 502);
    c.ask(0, 0, POST);
    assert!(!c.idle(agent));
}
