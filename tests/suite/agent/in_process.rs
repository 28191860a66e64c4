//! Services in the agent's own process, which see the client's address as their peer.

use crate::agent::kit::{Node, Rig, SERVER, answered, settings};
use pico_core::host::{Fault, Host as _, Input};
use pico_core::id::ConnId;
use pico_core::internal::agent::InProcess;

/// The preface of an HTTP/2 server: an empty SETTINGS frame.
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

fn embedded() -> Rig {
    let mut options = settings(&["a"]);
    options.listeners[0].service.host = "localhost".into();
    options.listeners[0].in_process = Some(InProcess { index: 3, name: "app".into() });
    Rig::new(options)
}

fn online() -> (Rig, Node) {
    let mut rig = embedded();
    let node = rig.online();
    (rig, node)
}

/// Accepts the only pending dial, which must be on behalf of `client`.
fn accept(rig: &mut Rig, client: &str) -> ConnId {
    let (conn, peer) = rig.dials.pop_front().expect("a dial");
    assert_eq!(peer.to_string(), client);
    assert!(rig.dials.is_empty() && rig.asks.is_empty());
    rig.connect(conn);
    conn
}

fn from(client: &str) -> [(&str, &str); 1] {
    [("X-Forwarded-For", client)]
}

fn grpc(client: &str) -> [(&str, &str); 2] {
    [("content-type", "application/grpc"), ("X-Forwarded-For", client)]
}

#[test]
fn in_process_service_sees_the_client_address_as_its_peer() {
    let chain = ("X-Forwarded-For", "198.51.100.1, 192.0.2.7");
    for (fields, client) in [
        (&[("X-Forwarded-For", "2001:db8::1")][..], "[2001:db8::1]:0"),
        (&[chain], "192.0.2.7:0"),
        (&[chain, ("x-pico-client", "198.51.100.1")], "198.51.100.1:0"),
        (&[chain, ("x-pico-client", "unknown")], "0.0.0.0:0"),
        (&[], "0.0.0.0:0"),
    ] {
        let (mut rig, mut node) = online();
        node.call(&mut rig, "GET", fields, true);
        accept(&mut rig, client);
    }
}

#[test]
fn an_http1_connection_is_reused_only_for_the_same_client() {
    let (mut rig, mut node) = online();
    let conns = ["192.0.2.1", "192.0.2.2"].map(|client| {
        let call = node.call(&mut rig, "GET", &from(client), true);
        let conn = accept(&mut rig, &format!("{client}:0"));
        answered(&mut rig, &mut node, conn, call);
        conn
    });
    let call = node.call(&mut rig, "POST", &from("192.0.2.1"), true);
    assert!(rig.dials.is_empty());
    answered(&mut rig, &mut node, conns[0], call);
}

#[test]
fn an_http2_connection_is_shared_only_by_the_same_client() {
    let (mut rig, mut node) = online();
    node.call(&mut rig, "POST", &grpc("192.0.2.1"), false);
    let first = accept(&mut rig, "192.0.2.1:0");
    node.call(&mut rig, "POST", &grpc("192.0.2.2"), false);
    let second = accept(&mut rig, "192.0.2.2:0");
    rig.receive(first, SETTINGS);
    rig.receive(second, SETTINGS);
    assert!(rig.text(first).starts_with("PRI * HTTP/2.0") && !rig.text(second).is_empty());
    node.call(&mut rig, "POST", &grpc("192.0.2.1"), false);
    assert!(rig.dials.is_empty());
    assert!(!rig.text(first).is_empty() && rig.text(second).is_empty());
}

#[test]
fn request_that_the_service_never_read_is_reported_as_not_started() {
    for (fault, result) in
        [(Fault::Refused, "ServiceUnreachable false"), (Fault::Reset, "BadResponse true")]
    {
        let (mut rig, mut node) = online();
        let call = node.call(&mut rig, "GET", &from("192.0.2.1"), true);
        let conn = accept(&mut rig, "192.0.2.1:0");
        answered(&mut rig, &mut node, conn, call);
        rig.stuck.push(conn);
        let call = node.call(&mut rig, "POST", &from("192.0.2.1"), true);
        assert!(rig.agent.begins_request(conn));
        rig.stuck.clear();
        rig.write(conn);
        assert!(!rig.agent.begins_request(conn));
        rig.input(Input::Lost { conn, fault });
        if let Some((retry, _)) = rig.dials.pop_front() {
            rig.refuse(retry);
        }
        node.pump(&mut rig);
        assert_eq!(node.heard(call), [result]);
    }
}

#[test]
fn http2_request_is_not_started_until_the_server_preface_arrives() {
    let (mut rig, mut node) = online();
    let [(lost, first), (served, second)] = ["192.0.2.1", "192.0.2.2"].map(|client| {
        let call = node.call(&mut rig, "POST", &grpc(client), true);
        (call, accept(&mut rig, &format!("{client}:0")))
    });
    rig.input(Input::Lost { conn: first, fault: Fault::Reset });
    node.pump(&mut rig);
    assert_eq!(node.heard(lost), ["ServiceUnreachable false"]);

    rig.receive(second, SETTINGS);
    // A HEADERS frame with status 200 that ends stream 1.
    rig.receive(second, b"\0\0\x01\x01\x05\0\0\0\x01\x88");
    node.pump(&mut rig);
    assert!(node.heard(served).concat().starts_with("200"));
}

#[test]
fn a_connection_without_a_preface_is_replaced() {
    let (mut rig, mut node) = online();
    node.call(&mut rig, "POST", &grpc("192.0.2.1"), true);
    accept(&mut rig, "192.0.2.1:0");
    rig.pass([&mut node], 5);
    assert!(rig.dials.is_empty(), "a busy service has time to respond");
    for _ in 0..pico_core::Limits::default().idle_timeout.as_secs() {
        if rig.dials.is_empty() {
            rig.pass([&mut node], 1);
        }
    }
    accept(&mut rig, "192.0.2.1:0");
}

#[test]
fn the_first_tunnel_passes_a_frozen_node_behind_the_same_address() {
    let mut rig = embedded();
    let frozen = rig.dialed(SERVER);
    rig.connect(frozen);
    rig.wait(std::time::Duration::from_secs(1));
    assert_ne!(rig.dialed(SERVER), frozen);
    assert!(!rig.closed.contains(&frozen));
}
