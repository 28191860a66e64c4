//! Services that respond before they have read the request body.

use crate::agent::kit::{Node, OK, Rig, SERVICE, data, up};
use pico_core::host::Input;
use pico_core::id::{ConnId, StreamId};

/// Starts an upload to which the service responds at once. gRPC calls and upgrades
/// lack `x-pico-duplex`.
fn accepted(duplex: bool) -> (Rig, Node, ConnId, StreamId) {
    let (mut rig, mut node) = up();
    let fields = [("Content-Length", "4"), ("x-pico-duplex", "1")];
    let call = node.call(&mut rig, "PUT", &fields[..=usize::from(duplex)], false);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    assert!(!rig.text(local).contains("pico"));
    rig.receive(local, OK);
    node.pump(&mut rig);
    (rig, node, local, call)
}

#[test]
fn early_response_completes_and_the_request_body_is_still_delivered() {
    let (mut rig, mut node, local, call) = accepted(true);
    assert_eq!(node.heard(call), ["200", "hi."]);
    rig.pass([&mut node], 70);
    node.say(&mut rig, call, data(b"late", true));
    assert_eq!(rig.text(local), "late");
    assert!(rig.finished.contains(&local) && node.heard(call).is_empty());
}

#[test]
fn upload_is_reset_when_the_service_closes_without_reading_it() {
    for duplex in [false, true] {
        let (mut rig, mut node, conn, call) = accepted(duplex);
        rig.input(Input::Eof { conn });
        node.pump(&mut rig);
        assert_eq!(node.heard(call).concat(), "200hi.Closed true");
    }
}
