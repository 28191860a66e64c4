//! What the admin port passes to the control plane: the caller's grant and the request body.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{At, Rig};
use pico_core::auth::Grant;
use pico_core::host::{Address, Input, Port};
use pico_core::id::WorkerId;
use pico_core::internal::admin::{Caller, Request};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::internal::{Principal, Role};
use pico_core::node::Message;
use pico_core::{Limits, UnixTime};
use std::sync::Arc;
use std::time::Duration;

const BODY_MAX: usize = 1 << 20;

/// Returns a node whose control plane receives nothing, so that the test can inspect its messages.
fn rig(tokens: &[Port]) -> Rig {
    let mut rig = Rig::with(1, |config| config.token_ports = tokens.into());
    rig.input(0, Input::Wall(UnixTime::from_unix(1_000)));
    rig.deaf.insert(1);
    rig.grant =
        Some(Grant { name: "ann".into(), lasts: Duration::from_hours(1), ..Grant::default() });
    rig
}

fn send(rig: &mut Rig, request: &str, rest: &str) -> At {
    let at = rig.accept(0, Port::Admin);
    let text =
        format!("{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer t\r\n{rest}");
    rig.receive(at, text.as_bytes());
    at
}

fn post(rig: &mut Rig, rest: &str) -> At {
    send(rig, "POST /revocations?subject=a", rest)
}

fn requests(rig: &mut Rig) -> Vec<Arc<Request>> {
    let request = |message| {
        let Message::ControlPlane(ToControlPlane::AdminRequest(request)) = message else {
            return None;
        };
        Some(request)
    };
    rig.unheard.drain(..).filter_map(request).collect()
}

fn bodies(rig: &mut Rig) -> Vec<Vec<u8>> {
    requests(rig).iter().map(|request| request.body.to_vec()).collect()
}

#[test]
fn control_plane_receives_the_caller_identity_with_every_request() {
    let mut rig = rig(&[Port::Admin]);
    let operator =
        Caller::Authenticated(Arc::new(Principal::new(Role::Operator, rig.grant.clone().unwrap())));
    for request in [
        "GET /metrics",
        "GET /status/nodes?node=n1",
        "GET /status/traffic",
        "POST /disconnect?endpoint=a",
        "DELETE /revocations?token=a",
    ] {
        send(&mut rig, request, "\r\n");
        assert_eq!(requests(&mut rig)[0].caller, operator, "{request}");
    }
    let peer = rig.accept(0, Port::Gossip);
    rig.receive(peer, b"GET /pico/v1/status/part/traffic HTTP/1.1\r\nhost: localhost\r\n\r\n");
    assert_eq!(requests(&mut rig)[0].caller, Caller::Peer);
    let mut open = self::rig(&[]);
    send(&mut open, "GET /metrics", "\r\n");
    assert_eq!(requests(&mut open)[0].caller, Caller::Anonymous);
}

#[test]
fn request_reaches_the_control_plane_only_when_its_body_is_complete() {
    for (first, last) in [
        ("content-length: 5\r\n\r\nhel", "lo"),
        ("transfer-encoding: chunked\r\n\r\n3\r\nhel\r\n2\r\nlo\r\n", "0\r\n\r\n"),
        ("transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n", "0\r\nx-sum: 1\r\n\r\n"),
        ("connection: upgrade\r\nupgrade: websocket\r\ncontent-length: 5\r\n\r\nhell", "o"),
    ] {
        let mut rig = rig(&[Port::Admin]);
        let at = post(&mut rig, first);
        assert!(requests(&mut rig).is_empty(), "{first}");
        rig.receive(at, last.as_bytes());
        assert_eq!(bodies(&mut rig), [b"hello"], "{first}");
    }
}

#[test]
fn a_connection_is_reused_after_a_body() {
    let mut rig = rig(&[Port::Admin]);
    rig.deaf.clear();
    let at = post(
        &mut rig,
        "content-length: 2\r\n\r\n{}GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n",
    );
    assert_eq!(rig.text(at).matches("HTTP/1.1 200 OK").count(), 2);
}

#[test]
fn only_an_authorized_caller_gets_100_continue() {
    let expect = "expect: 100-continue\r\ncontent-length: 2\r\n\r\n";
    let mut rig = rig(&[Port::Admin]);
    let grant = rig.grant.take();
    let refused = post(&mut rig, expect);
    assert!(rig.text(refused).starts_with("HTTP/1.1 401 "));
    rig.grant = grant;
    let at = post(&mut rig, expect);
    assert_eq!(rig.text(at), "HTTP/1.1 100 Continue\r\n\r\n");
    rig.receive(at, b"{}");
    assert_eq!(bodies(&mut rig), [b"{}"]);
}

#[test]
fn a_body_beyond_the_limit_is_refused() {
    let mut rig = rig(&[Port::Admin]);
    let head = format!("expect: 100-continue\r\ncontent-length: {}\r\n\r\n", BODY_MAX + 1);
    let declared = post(&mut rig, &head);
    let [fits, chunked] = ["0\r\n\r\n", "1\r\nx\r\n0\r\n\r\n"].map(|last| {
        let at = post(&mut rig, "transfer-encoding: chunked\r\n\r\n");
        for _ in 0..BODY_MAX / 0x1000 {
            rig.receive(at, format!("1000\r\n{}\r\n", "x".repeat(0x1000)).as_bytes());
        }
        rig.receive(at, last.as_bytes());
        at
    });
    assert_eq!(bodies(&mut rig).iter().map(Vec::len).collect::<Vec<_>>(), [BODY_MAX]);
    assert_eq!(rig.text(fits), "");
    for at in [declared, chunked] {
        let (status, body) = crate::node::kit::admin::response(&mut rig, at);
        assert_eq!((status, body["code"].as_str()), (413, Some("body_too_large")));
    }
}

#[test]
fn a_body_that_stops_arriving_times_out() {
    let mut rig = rig(&[Port::Admin]);
    let at = post(&mut rig, "content-length: 2\r\n\r\n{");
    rig.pass(Limits::default().body_timeout);
    assert!(rig.text(at).starts_with("HTTP/1.1 408 "));
    assert!(requests(&mut rig).is_empty());
}

#[test]
fn a_token_that_becomes_invalid_during_the_body_is_refused() {
    let mut rig = rig(&[Port::Admin]);
    let at = post(&mut rig, "content-length: 2\r\n\r\n{");
    rig.grant = None;
    rig.write_to(Address::Worker(WorkerId(0)), Message::Worker(ToWorker::VerifyAgain));
    rig.receive(at, b"}");
    assert!(rig.text(at).starts_with("HTTP/1.1 401 "));
    assert!(requests(&mut rig).is_empty());
}

#[test]
fn the_body_of_a_get_request_is_ignored() {
    let mut rig = rig(&[Port::Admin]);
    send(&mut rig, "GET /metrics", "content-length: 99999999\r\n\r\nx");
    assert_eq!(bodies(&mut rig), [b""]);
}
