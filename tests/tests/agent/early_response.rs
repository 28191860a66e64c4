//! Services that respond before they have read the request body.

use crate::agent::kit::{Node, OK, Rig, SERVICE, data, up};
use pico_core::Limits;
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId};

/// Starts an upload to which the service responds at once. Only current nodes send `x-pico-duplex`.
fn accepted(duplex: bool, response: &[u8]) -> (Rig, Node, ConnId, StreamId) {
    let (mut rig, mut node) = up();
    let fields = [("Content-Length", "4"), ("x-pico-duplex", "1")];
    let call = node.call(&mut rig, "PUT", &fields[..=usize::from(duplex)], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(!rig.text(local).contains("pico"));
    rig.receive(local, response);
    node.pump(&mut rig);
    (rig, node, local, call)
}

#[test]
fn early_response_completes_and_the_request_body_is_still_delivered() {
    let (mut rig, mut node, local, call) = accepted(true, OK);
    assert_eq!(node.heard(call), ["200", "hi."]);
    rig.pass([&mut node], 70);
    node.say(&mut rig, call, data(b"late", true));
    assert_eq!(rig.text(local), "late");
    assert!(rig.finished.contains(&local) && node.heard(call).is_empty());
}

#[test]
fn upload_is_reset_when_the_service_closes_without_reading_it() {
    for duplex in [false, true] {
        let (mut rig, mut node, conn, call) = accepted(duplex, OK);
        rig.input(Input::Eof { conn });
        node.pump(&mut rig);
        assert_eq!(node.heard(call).concat(), "200hi.Closed true");
    }
}

#[test]
fn end_of_an_early_response_waits_for_the_request_body_on_a_non_duplex_node() {
    let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nA: b\r\n\r\n";
    let empty = b"HTTP/1.1 204 No Content\r\n\r\n";
    for (response, before, after) in
        [(OK, "200hi", "."), (chunked, "200", "trailers"), (empty, "", "204.")]
    {
        let (mut rig, mut node, local, call) = accepted(false, response);
        rig.pass([&mut node], 1);
        node.say(&mut rig, call, data(b"la", false));
        rig.pass([&mut node], 30);
        assert_eq!(node.heard(call).concat(), before);
        node.say(&mut rig, call, data(b"te", true));
        assert_eq!((rig.text(local), node.heard(call).concat()), ("late".into(), after.into()));
    }
}

#[test]
fn early_response_ends_on_a_non_duplex_node_when_the_request_body_stalls() {
    let (mut rig, mut node, _, call) = accepted(false, OK);
    rig.pass([&mut node], Limits::default().linger_timeout.as_secs());
    assert_eq!(node.heard(call).concat(), "200hi.");
}
