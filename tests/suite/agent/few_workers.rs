//! Connection pooling for services that dedicate one of a few workers to each connection, and for
//! services that close connections unannounced.

use crate::agent::kit::{Node, Rig, SERVICE, answered, pooled, settings};
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId};
use pico_core::rpc::{Reset, StreamEvent};
use pico_core::{Limits, Reason};
use std::collections::VecDeque;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(300);
const SOON: Duration = Duration::from_millis(20);

/// Sends a POST that opens a new connection to the service.
fn post(rig: &mut Rig, node: &mut Node) -> (ConnId, StreamId) {
    let call = node.call(rig, "POST", &[], true);
    let new = rig.dialed(SERVICE);
    rig.connect(new);
    (new, call)
}

/// Opens `IDLE` connections that may stay idle for a minute, and `NEW` connections that still await
/// their first response.
fn lasting<const IDLE: usize, const NEW: usize>(
    rig: &mut Rig,
    node: &mut Node,
) -> ([ConnId; IDLE], [(ConnId, StreamId); NEW]) {
    let (idle, new) = ([0; IDLE].map(|_| post(rig, node)), [0; NEW].map(|_| post(rig, node)));
    for (conn, _) in idle {
        answer(rig, node, conn);
    }
    (idle.map(|(conn, _)| conn), new)
}

fn answer(rig: &mut Rig, node: &mut Node, conn: ConnId) {
    rig.receive(conn, b"HTTP/1.1 204 \r\nKeep-Alive: timeout=61\r\n\r\n");
    node.pump(rig);
}

fn start() -> (Rig, Node) {
    let mut rig = Rig::limited(settings(&["a"]), 7, Limits::default());
    let node = rig.online();
    (rig, node)
}

#[test]
fn idle_connection_is_closed_when_a_new_connection_stalls() {
    let (mut rig, mut node, idle) = pooled();
    let call = node.call(&mut rig, "POST", &[], true);
    // Leave the dial pending: with TLS, a connection in the service's backlog cannot even complete
    // its handshake.
    let new = rig.dialed(SERVICE);
    rig.wait(PATIENCE / 2);
    assert!(!rig.closed.contains(&idle));
    rig.wait(PATIENCE / 2);
    assert!(rig.closed.contains(&idle));
    rig.connect(new);
    answered(&mut rig, &mut node, new, call);
    // The evicted connection has proved that the service keeps connections alive, so a POST may now
    // reuse an idle one.
    rig.text(new);
    node.call(&mut rig, "POST", &[], true);
    assert!(rig.text(new).starts_with("POST "));
}

#[test]
fn idle_eviction_delay_adapts_to_the_response_time_of_the_service() {
    let (mut rig, mut node) = start();
    let mut busy = post(&mut rig, &mut node).0;
    rig.receive(busy, b"HTTP/1.1 102 \r\n\r\n");
    // Each pair is in milliseconds: the expected wait before an idle connection is evicted, and the
    // time that the response takes after the eviction.
    for (wait, takes) in [(300, 40), (70, 400), (520, 900), (645, 0)] {
        let new = post(&mut rig, &mut node).0;
        answer(&mut rig, &mut node, busy);
        rig.wait(Duration::from_millis(wait - 1));
        assert!(!rig.closed.contains(&busy), "{wait}");
        rig.wait(Duration::from_millis(2));
        assert!(rig.closed.contains(&busy), "{wait}");
        rig.wait(Duration::from_millis(takes).saturating_sub(Duration::from_millis(1)));
        rig.receive(new, b"HTTP/1.1 102 \r\n\r\n");
        busy = new;
    }
}

#[test]
fn burst_keeps_all_service_workers_busy_after_the_first_eviction_delay() {
    let (mut rig, mut node) = start();
    let all = [0; 20].map(|_| post(&mut rig, &mut node).0);
    for (round, batch) in all.chunks(4).enumerate() {
        rig.wait(PATIENCE / 2);
        for conn in batch {
            answer(&mut rig, &mut node, *conn);
        }
        rig.wait(if round == 0 { PATIENCE + SOON * 2 } else { Duration::ZERO });
        assert!(batch.iter().all(|conn| rig.closed.contains(conn) == (round < 4)), "{round}");
    }
}

#[test]
fn one_idle_connection_is_closed_per_stalled_connection_including_service_closes() {
    let (mut rig, mut node) = start();
    let (idle, _) = lasting::<4, 2>(&mut rig, &mut node);
    rig.input(Input::Eof { conn: idle[0] });
    rig.wait(PATIENCE * 10);
    assert_eq!(idle.map(|conn| rig.closed.contains(&conn)), [true, true, false, false]);
}

#[test]
fn ntlm_authenticated_connection_is_evicted_last() {
    let (mut rig, mut node) = start();
    let fields = [("Authorization", "NTLM TlRMTVNTUAAB"), ("x-pico-connection", "1")];
    node.call(&mut rig, "GET", &fields, true);
    let signed_in = rig.dialed(SERVICE);
    rig.connect(signed_in);
    answer(&mut rig, &mut node, signed_in);
    let ([other], _) = lasting::<1, 2>(&mut rig, &mut node);
    rig.wait(Duration::from_secs(5));
    assert!(rig.closed.contains(&other) && !rig.closed.contains(&signed_in));
    rig.wait(PATIENCE * 2);
    assert!(rig.closed.contains(&signed_in));
}

#[test]
fn ntlm_connection_is_evicted_for_a_stalled_connection_despite_occasional_use() {
    let fields = [("Authorization", "NTLM TlRMTVNTUAAB"), ("x-pico-connection", "1")];
    for polls in [false, true] {
        let (mut rig, mut node) = start();
        node.call(&mut rig, "GET", &fields, true);
        let signed_in = rig.dialed(SERVICE);
        rig.connect(signed_in);
        answer(&mut rig, &mut node, signed_in);
        lasting::<1, 1>(&mut rig, &mut node);
        node.call(&mut rig, "GET", &[], true);
        for _ in 0..2 {
            rig.wait(Duration::from_secs(2));
            if polls {
                node.call(&mut rig, "GET", &fields, true);
                answer(&mut rig, &mut node, signed_in);
            }
        }
        rig.wait(Duration::from_secs(2));
        assert!(rig.closed.contains(&signed_in), "{polls}");
    }
}

/// Sends 400 requests in ten seconds, after an initial request that takes 350 ms.
#[test]
fn slow_service_does_not_cause_connection_churn() {
    for ticks in [2, 13, 15, 20, 24] {
        let (mut rig, mut node) = start();
        let (mut open, mut busy) =
            (lasting::<1, 0>(&mut rig, &mut node).0.to_vec(), VecDeque::new());
        let (first, _) = post(&mut rig, &mut node);
        rig.wait(Duration::from_millis(350));
        answer(&mut rig, &mut node, first);
        open.push(first);
        for conn in &open {
            rig.text(*conn);
        }
        for _ in 0..400 {
            node.call(&mut rig, "GET", &[], true);
            let used = open.iter().copied().find(|conn| !rig.text(*conn).is_empty());
            busy.push_back(used.unwrap_or_else(|| {
                let new = rig.dialed(SERVICE);
                rig.connect(new);
                rig.text(new);
                open.push(new);
                new
            }));
            rig.wait(Duration::from_millis(10));
            if busy.len() > ticks {
                answer(&mut rig, &mut node, busy.pop_front().unwrap());
            }
            rig.wait(Duration::from_millis(15));
        }
        assert!(open.len() <= ticks + 8, "{} connections for {ticks} at once", open.len());
    }
}

#[test]
fn disabled_pool_sends_connection_close() {
    let limits = Limits { pool_idle: 0, ..Limits::default() };
    let mut rig = Rig::limited(settings(&["a"]), 7, limits);
    let mut node = rig.online();
    let (conn, call) = post(&mut rig, &mut node);
    assert!(rig.text(conn).ends_with("Connection: close\r\n\r\n"));
    answered(&mut rig, &mut node, conn, call);
    assert!(rig.closed.contains(&conn));
}

#[test]
fn posts_stop_reusing_connections_after_a_delayed_close_loses_a_request() {
    let (mut rig, mut node) = start();
    let ([kept], []) = lasting(&mut rig, &mut node);
    rig.wait(PATIENCE);
    let ([second], []) = lasting(&mut rig, &mut node);
    rig.text(second);
    node.call(&mut rig, "POST", &[], true);
    assert!(rig.text(second).starts_with("POST "));
    for conn in [second, kept] {
        rig.wait(PATIENCE * 2);
        rig.input(Input::Eof { conn });
    }
    for _ in 0..200 {
        let ([conn], []) = lasting(&mut rig, &mut node);
        let ([next], []) = lasting(&mut rig, &mut node);
        rig.wait(PATIENCE * 2);
        rig.input(Input::Eof { conn });
        rig.input(Input::Eof { conn: next });
        node.pump(&mut rig);
    }
}

#[test]
fn canceled_call_does_not_count_as_freeing_a_service_worker() {
    let (mut rig, mut node) = start();
    let (busy, call) = post(&mut rig, &mut node);
    rig.receive(busy, b"HTTP/1.1 102 \r\n\r\n");
    let ([idle], [_]) = lasting(&mut rig, &mut node);
    node.say(&mut rig, call, StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }));
    rig.wait(PATIENCE);
    assert!(rig.closed.contains(&busy) && rig.closed.contains(&idle));
}

#[test]
fn old_restart_or_truncated_response_does_not_stop_posts_from_reusing_connections() {
    let (mut rig, mut node) = start();
    let ([conn], []) = lasting(&mut rig, &mut node);
    rig.input(Input::Eof { conn });
    for _ in 0..12 {
        rig.wait(Duration::from_secs(5));
        node.pump(&mut rig);
    }
    let ([_, kept, last], []) = lasting(&mut rig, &mut node);
    rig.wait(PATIENCE);
    node.call(&mut rig, "GET", &[], true);
    node.call(&mut rig, "GET", &[], true);
    rig.receive(last, b"HTTP/1.1 200 \r\nContent-Length: 9\r\n\r\n");
    rig.lose(last);
    answer(&mut rig, &mut node, kept);
    rig.text(kept);
    node.call(&mut rig, "POST", &[], true);
    assert!(rig.text(kept).starts_with("POST "));
}

#[test]
fn keep_alive_support_is_learned_separately_for_each_endpoint() {
    let mut rig = Rig::new(settings(&["a", "b"]));
    let (mut a, mut b) = (rig.online(), rig.online());
    let ([kept], []) = lasting(&mut rig, &mut a);
    rig.wait(PATIENCE * 2);
    a.call(&mut rig, "GET", &[], true);
    answer(&mut rig, &mut a, kept);
    let ([doubtful], []) = lasting(&mut rig, &mut b);
    rig.text(doubtful);
    post(&mut rig, &mut b);
    assert_eq!(rig.text(doubtful), "");
}
