//! When a tunnel reaches its limit of concurrent calls, further calls wait in a queue.

use crate::node::kit::{Agent, At, Rig};
use pico_core::Limits;
use pico_core::rpc;
use std::sync::Arc;
use std::time::Duration;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
const MOST: usize = 2;

/// Creates a node that allows `MOST` concurrent calls per tunnel.
fn narrow() -> Rig {
    let limits = Arc::new(Limits { streams: MOST, ..Limits::default() });
    Rig::with(1, |config| config.limits = limits)
}

fn is_answered(rig: &mut Rig, client: At, with: &str) -> bool {
    rig.text(client).starts_with(&format!("HTTP/1.1 {with} "))
}

#[test]
fn queued_call_starts_when_a_slot_frees_and_canceled_call_is_skipped() {
    let mut rig = narrow();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let clients: Vec<_> = (0..=MOST + 1).map(|_| rig.ask(0, GET)).collect();
    agent.pump(&mut rig);
    let first: Vec<_> = agent.called.drain(..).map(|(stream, _)| stream).collect();
    assert_eq!(first.len(), MOST);
    rig.lose(clients[MOST]);
    agent.respond(&mut rig, first[0], &[], true);
    assert!(is_answered(&mut rig, clients[0], "200"));
    let (next, _) = agent.called(&mut rig);
    agent.respond(&mut rig, next, &[], true);
    assert!(is_answered(&mut rig, clients[MOST + 1], "200"), "the queued call gets the free slot");
    assert!(agent.called.is_empty());
    agent.respond(&mut rig, first[1], &[], true);
    assert_eq!(rig.calls(), 0);
}

#[test]
fn call_gets_503_when_the_queue_is_full_or_its_wait_times_out() {
    let mut rig = narrow();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let clients: Vec<_> = (0..=5 * MOST).map(|_| rig.ask(0, GET)).collect();
    agent.pump(&mut rig);
    assert!(is_answered(&mut rig, clients[5 * MOST], "503"), "the queue is full");
    rig.pass(Duration::from_secs(4));
    assert_eq!(rig.text(clients[MOST]), "");
    rig.pass(Duration::from_secs(1));
    assert!(is_answered(&mut rig, clients[MOST], "503"));
    assert_eq!(rig.calls(), 2);
}

#[test]
fn queued_call_is_served_when_two_full_tunnels_each_free_a_slot() {
    let mut rig = narrow();
    let mut agents = [Agent::online(&mut rig, 0, "a"), Agent::online(&mut rig, 0, "a")];
    // When the second tunnel registers, the node pings the first to check that it is alive. Answer
    // that ping.
    agents[0].pump(&mut rig);
    let clients: Vec<_> = (0..=2 * MOST).map(|_| rig.ask(0, GET)).collect();
    let late = clients[2 * MOST];
    for agent in &mut agents {
        agent.pump(&mut rig);
    }
    let called = agents.each_ref().map(|agent| agent.called.len());
    assert_eq!(called, [MOST; 2]);
    // Free one slot on each tunnel in turn, because the waiting call may be queued on either.
    for agent in &mut agents {
        let (stream, _) = agent.called.pop_front().expect("an earlier call");
        agent.respond(&mut rig, stream, &[], true);
        rig.pass(Duration::from_millis(100));
        agent.pump(&mut rig);
    }
    let (stream, at) = (0..2)
        .find_map(|at| {
            (agents[at].called.len() == MOST).then(|| (agents[at].called[MOST - 1].0, at))
        })
        .expect("one agent received the queued call");
    agents[at].respond(&mut rig, stream, &[], true);
    assert!(is_answered(&mut rig, late, "200"));
}

#[test]
fn queued_calls_fail_when_their_tunnel_is_lost() {
    let mut rig = narrow();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let clients: Vec<_> = (0..=MOST).map(|_| rig.ask(0, GET)).collect();
    agent.pump(&mut rig);
    rig.lose(agent.at);
    rig.await_reconnect();
    assert!(clients.into_iter().all(|client| rig.text(client).contains(" 50")));
    assert_eq!(rig.calls(), 0);
}

#[test]
fn queued_calls_move_to_another_agent_when_their_agent_drains() {
    let mut rig = narrow();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let clients: Vec<_> = (0..=MOST).map(|_| rig.ask(0, GET)).collect();
    agent.pump(&mut rig);
    let mut other = Agent::online(&mut rig, 0, "a");
    assert!(other.called.is_empty());
    agent.tell(&mut rig, rpc::Input::Drain);
    let (stream, _) = other.called(&mut rig);
    other.respond(&mut rig, stream, &[], true);
    assert!(is_answered(&mut rig, clients[MOST], "200"));
}
