//! Requests with a body, when some routes lead to nodes that no longer serve the endpoint.

use crate::node::kit::stream_events::{GET, POST, status};
use crate::node::kit::{Agent, Cluster, Rig};
use pico_core::Reason;
use pico_core::host::Input;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use pico_core::rpc::{Reset, StreamEvent};
use std::time::Duration;

#[test]
fn post_survives_both_a_stale_route_and_an_unreachable_node() {
    let mut c = Cluster::new(&[1, 1, 1, 1]);
    // Node 1 no longer serves the endpoint, and node 2 is unreachable.
    c.route(0, "a", 1);
    c.route(0, "a", 2);
    c.shut.insert(2);
    let agent = c.agent(3, 0, "a");
    for _ in 0..40 {
        let client = c.ask(0, 0, POST);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
        c.pass(Duration::from_secs(8));
    }
}

#[test]
fn call_does_not_bounce_between_stale_routes() {
    let mut c = Cluster::new(&[1, 1, 1, 1, 1]);
    (1..=3).for_each(|node| c.route(0, "a", node));
    let agent = c.online(4, 0, "a");
    c.route(0, "a", 4);
    for _ in 0..40 {
        let client = c.ask(0, 0, POST);
        c.await_routes();
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
}

#[test]
fn call_does_not_return_to_a_refusing_agent_after_waiting_for_routes() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    rig.deaf.insert(1);
    agent.say(
        &mut rig,
        stream,
        StreamEvent::Reset(Reset { reason: Reason::Paused, started: false }),
    );
    let Some(Message::ControlPlane(ToControlPlane::FindUpstream(mut call))) = rig.unheard.pop()
    else {
        panic!("expected a route lookup at the control plane")
    };
    // A control plane that was catching up with gossip returns the call with `tried` cleared.
    call.tried = None;
    rig.input(0, Input::Letter(Message::Worker(ToWorker::RetryRouting(call))));
    assert!(rig.text(client).starts_with("HTTP/1.1 503 "));
}

#[test]
fn single_server_bridges_the_restart_of_an_agent() {
    let post = "POST / HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 0\r\n\r\n";
    let mut rig = Rig::new(2);
    rig.pass(Duration::from_secs(5));
    let first = Agent::online(&mut rig, 0, "a");
    rig.lose(first.at);
    let client = rig.ask(1, post);
    rig.pass(Duration::from_millis(1_900));
    let mut second = Agent::online(&mut rig, 0, "a");
    let (stream, _) = second.called(&mut rig);
    second.respond(&mut rig, stream, &[], true);
    assert!(rig.text(client).starts_with("HTTP/1.1 200 "));

    rig.lose(second.at);
    rig.pass(Duration::from_secs(2));
    let late = rig.ask(1, post);
    assert!(rig.text(late).contains("no_upstream"), "the agent is not expected any more");
}
