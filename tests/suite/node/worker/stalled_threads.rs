//! Nothing waits without a timeout while the control plane, the first worker or the verifier is
//! stalled (`spec/limits.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::reached_limits::logged;
use crate::node::kit::{Agent, At, Rig};
use pico_core::Limits;
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::host::{Address, ConnectionInfo, Port};
use pico_core::id::WorkerId;
use pico_core::quotas::{Quota, Quotas};
use std::sync::Arc;
use std::time::Duration;

const GET: &str =
    "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\nauthorization: Bearer t\r\n\r\n";
const REGISTER: &str = "GET /pico/v1/listener/a HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\n\
    connection: upgrade\r\nsec-websocket-version: 13\r\nauthorization: Bearer t\r\n\
    sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: pico.rpc.v1\r\n\r\n";
const FIRST_WORKER: usize = 0;
const CONTROL_PLANE: usize = 2;
const VERIFIER: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a node with two workers, and with a response timeout that no test reaches.
fn node(quotas: &[(Quota, u32)], tokens: &[Port]) -> Rig {
    let quotas = Quotas { most: quotas.iter().copied().collect(), workers: 2 };
    let limits =
        Arc::new(Limits { response_timeout: Duration::from_hours(99), ..Limits::default() });
    let tokens = tokens.to_vec();
    Rig::with(2, |config| {
        config.quotas = quotas;
        config.limits = limits;
        config.token_ports = tokens;
        config.agents_on_proxy_port = true;
    })
}

fn send(rig: &mut Rig, port: Port, request: &str) -> At {
    let at = rig.accept(0, port);
    rig.receive(at, request.as_bytes());
    at
}

/// Delivers the messages that a stalled thread has accumulated.
fn resume(rig: &mut Rig, thread: Address) {
    rig.deaf.clear();
    for message in std::mem::take(&mut rig.unheard) {
        rig.write_to(thread, message);
    }
}

/// Asserts that a connection gets no response until `timeout`, and then one with `status`.
#[track_caller]
fn assert_refused_after(rig: &mut Rig, at: At, timeout: Duration, status: u16) {
    let last = Duration::from_millis(1);
    rig.pass(timeout.saturating_sub(last));
    assert_eq!(rig.text(at), "");
    rig.pass(last);
    let text = rig.text(at);
    assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{text}");
}

#[test]
fn wait_for_a_rate_limit_times_out_and_the_late_receipt_admits_nothing() {
    for (quota, request) in [
        (Quota::AddressRequests, GET),
        (Quota::AddressRequests, REGISTER),
        (Quota::EndpointRequests, GET),
    ] {
        let mut rig = node(&[(quota, 20)], &[]);
        let mut agent = Agent::online(&mut rig, 1, "a");
        rig.deaf.insert(FIRST_WORKER);
        for _ in 0..10 {
            rig.ask(1, GET);
        }
        let waiting = rig.ask(1, request);
        agent.pump(&mut rig);
        let admitted = agent.called.len();
        assert_refused_after(&mut rig, waiting, TIMEOUT, 503);
        assert_eq!(logged(&mut rig), ["control_plane_wait"]);
        resume(&mut rig, Address::Worker(WorkerId(0)));
        agent.pump(&mut rig);
        assert_eq!(agent.called.len(), admitted);
        assert_eq!(rig.text(waiting), "");
        rig.ask(1, GET);
        agent.pump(&mut rig);
        assert_eq!(agent.called.len(), admitted + 1);
    }
}

#[test]
fn wait_for_a_quota_closes_the_connection_and_leaks_no_quota() {
    let connect = |rig: &mut Rig, quota| {
        if quota == Quota::EndpointTunnels {
            return send(rig, Port::Upstream, REGISTER);
        }
        let mut info = ConnectionInfo::default();
        info.endpoint = Some("db".parse().unwrap());
        rig.accept_with(1, Port::Proxy, info)
    };
    for (quota, index, thread) in [
        (Quota::ClientConnections, FIRST_WORKER, Address::Worker(WorkerId(0))),
        (Quota::EndpointTunnels, CONTROL_PLANE, Address::Node),
    ] {
        let mut rig = node(&[(quota, 1)], &[]);
        let _database = Agent::online(&mut rig, 0, "db/tcp");
        rig.deaf.insert(index);
        let waiting = connect(&mut rig, quota);
        rig.pass(TIMEOUT / 2);
        assert!(!rig.closed.contains(&waiting));
        rig.pass(TIMEOUT / 2);
        assert!(rig.closed.contains(&waiting));
        resume(&mut rig, thread);
        let next = connect(&mut rig, quota);
        rig.pass(TIMEOUT);
        assert!(!rig.closed.contains(&next) && !rig.finished.contains(&next), "{quota:?}");
    }
}

#[test]
fn clients_within_their_limits_do_not_wait_for_a_busy_control_plane() {
    let limits = [Quota::ClientConnections, Quota::AddressRequests, Quota::EndpointRequests];
    let mut rig = node(&limits.map(|quota| (quota, 20)), &[]);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.deaf.insert(CONTROL_PLANE);
    for number in 0..20 {
        rig.ask(number % 2, GET);
    }
    let refused = rig.ask(1, GET);
    agent.pump(&mut rig);
    assert_eq!(agent.called.len(), 20);
    assert!(rig.text(refused).starts_with("HTTP/1.1 429 "));
}

#[test]
fn wait_for_an_upstream_times_out() {
    let mut rig = node(&[], &[]);
    rig.deaf.insert(CONTROL_PLANE);
    let waiting = rig.ask(0, GET);
    assert_refused_after(&mut rig, waiting, Duration::from_secs(30), 502);
    resume(&mut rig, Address::Node);
    assert_eq!(rig.text(waiting), "");
}

#[test]
fn wait_for_a_token_times_out_on_every_port() {
    for (port, request, accepted) in [
        (Port::Proxy, GET, "502"),
        (Port::Proxy, REGISTER, "101"),
        (Port::Upstream, REGISTER, "101"),
        (
            Port::Admin,
            "GET /whoami HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer t\r\n\r\n",
            "200",
        ),
    ] {
        let mut rig = node(&[], &[Port::Proxy, Port::Upstream, Port::Admin]);
        let endpoints = vec![EndpointPattern::parse("*").unwrap()];
        rig.grant = Some(Grant { endpoints, lasts: Duration::from_hours(1), ..Grant::default() });
        rig.deaf.insert(VERIFIER);
        // The second request joins the verification of the first, and has a deadline of its own.
        let first = send(&mut rig, port, request);
        rig.pass(TIMEOUT / 2);
        let second = send(&mut rig, port, request);
        assert_refused_after(&mut rig, first, TIMEOUT / 2, 503);
        assert_refused_after(&mut rig, second, TIMEOUT / 2, 503);
        assert_eq!(logged(&mut rig), ["token_queue"]);
        let third = send(&mut rig, port, request);
        resume(&mut rig, Address::Verifier);
        assert_eq!(rig.text(third).get(9..12), Some(accepted), "{port:?}");
    }
}
