//! The revocation list of a node, and the admin requests that change it.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{At, Rig, default_config};
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, TokenName};
use pico_core::host::{Action, Address, Input, Port};
use pico_core::id::WorkerId;
use pico_core::internal::admin::{Caller, Edit, Operation, Request, Response};
use pico_core::internal::revocations::{Change, REVOCATIONS_MAX};
use pico_core::internal::server::{ToControlPlane, ToVerifier, ToWorker};
use pico_core::log_event::LogEvent;
use pico_core::node::{ControlPlane, Message};
use pico_core::{Instant, Machine as _, UnixTime};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const NOW: u64 = 1_000;

fn subject(name: &str, until: u32) -> Revocation {
    Revocation { of: Revoked::Subject, name: TokenName::new(name), at: 1, until }
}

/// Returns the input for an operator's request to apply `revocation`.
pub(crate) fn request(revocation: Revocation) -> Input<Message> {
    edit(Edit::Add { revocation, tunnels: 0, issuers: [].into(), checks_name: false })
}

/// Returns the input for an operator's request to remove the revocations of a subject.
pub(crate) fn removal(subject: &str) -> Input<Message> {
    edit(Edit::Remove(Revoked::Subject, TokenName::new(subject)))
}

fn edit(edit: Edit) -> Input<Message> {
    let request = Request::new(Caller::Anonymous, Operation::EditRevocations(edit));
    Input::Letter(Message::ControlPlane(ToControlPlane::AdminRequest(Arc::new(request))))
}

/// Passes an input to a node, and returns the messages that the node sends.
fn feed(node: &mut ControlPlane, input: Input<Message>) -> Vec<Message> {
    feed_and_log(node, input).0
}

/// Like [`feed`], but also returns the node's log events.
fn feed_and_log(node: &mut ControlPlane, input: Input<Message>) -> (Vec<Message>, Vec<LogEvent>) {
    node.handle(Instant::ZERO, input);
    let mut messages = Vec::new();
    let mut events = Vec::new();
    while let Some(action) = node.poll() {
        if let Action::Letter { letter: message, .. } = action {
            messages.push(message);
        } else if let Action::Note(event) = action {
            events.push(event);
        }
    }
    (messages, events)
}

fn changes(messages: &[Message]) -> Vec<Change> {
    let updates = messages.iter().filter_map(|message| {
        let Message::Verifier(ToVerifier::UpdateRevocations(update)) = message else { return None };
        Some(update.changes.clone())
    });
    updates.flatten().collect()
}

fn control_plane(tokens: &[Port]) -> ControlPlane {
    let mut config = default_config(0);
    config.token_ports = tokens.into();
    ControlPlane::new(Instant::ZERO, &config, &pico_core::Seed::from_u64(1)).unwrap()
}

#[test]
fn the_verifier_enforces_a_revocation_while_the_clock_precedes_its_expiry() {
    let revocation = subject("ci", 20);
    let (add, remove) = (Change::Add(revocation.clone()), Change::Remove(revocation.clone()));
    let mut node = control_plane(&[Port::Proxy]);
    // The node starts with a clock that is ahead.
    for (now, expected) in [(99, Some(&remove)), (10, Some(&add)), (19, None), (20, Some(&remove))]
    {
        let mut sent = feed(&mut node, Input::Wall(UnixTime::from_unix(now)));
        let revoked = Message::ControlPlane(ToControlPlane::Revoked(revocation.clone()));
        sent.extend(feed(&mut node, Input::Letter(revoked)));
        assert_eq!(changes(&sent), Vec::from_iter(expected.cloned()), "{now}");
    }
    assert_eq!(changes(&feed(&mut control_plane(&[]), request(revocation))), []);
}

#[test]
#[ignore = "slow"]
fn a_full_list_refuses_revocations_until_one_is_removed_or_expires() {
    let mut node = control_plane(&[Port::Proxy]);
    for number in 0..REVOCATIONS_MAX {
        let revocation = subject(&number.to_string(), if number == 0 { 10 } else { 99 });
        node.handle(
            Instant::ZERO,
            Input::Letter(Message::ControlPlane(ToControlPlane::Revoked(revocation))),
        );
    }
    let (messages, mut events) = feed_and_log(&mut node, Input::Wall(UnixTime::from_unix(1)));
    assert_eq!(changes(&messages).len(), REVOCATIONS_MAX);
    events.retain(|event| matches!(event, LogEvent::RevocationsNearlyFull { .. }));
    assert_eq!(events.len(), 1);
    let refused = feed(&mut node, request(subject("a", 99)));
    let [Message::Worker(ToWorker::AdminResponse(_, response))] = &refused[..] else {
        panic!("{refused:?}")
    };
    assert!(matches!(response, Response::Json(503, _)));
    feed(&mut node, removal("7"));
    assert_eq!(changes(&feed(&mut node, request(subject("a", 99)))).len(), 1);
    assert_eq!(
        changes(&feed(&mut node, Input::Wall(UnixTime::from_unix(10)))),
        [Change::Remove(subject("0", 10))]
    );
    assert_eq!(
        changes(&feed(&mut node, request(subject("b", 99)))),
        [Change::Add(subject("b", 99))]
    );
}

/// Returns a node with two workers that requires tokens on all ports.
fn rig() -> Rig {
    let mut rig =
        Rig::with(2, |config| config.token_ports = vec![Port::Proxy, Port::Upstream, Port::Admin]);
    set_time(&mut rig, NOW);
    rig
}

fn set_time(rig: &mut Rig, now: u64) {
    rig.node.handle(rig.now, Input::Wall(UnixTime::from_unix(now)));
    (0..2).for_each(|worker| rig.input(worker, Input::Wall(UnixTime::from_unix(now))));
}

fn grant(name: &str, issuer: &str, issued: u64) -> Grant {
    Grant {
        endpoints: vec![EndpointPattern::parse("*").unwrap()],
        subject: Some(TokenName::new(name).with_issuer(&TokenName::new(issuer))),
        name: name.into(),
        issued,
        lasts: Duration::from_hours(1),
        ..Grant::default()
    }
}

/// Opens a tunnel with a token that has this grant.
fn tunnel(rig: &mut Rig, worker: usize, grant: Grant) -> At {
    let token = format!("{:?}", (&grant.subject, grant.issued));
    rig.grant = Some(grant);
    let at = rig.accept(worker, Port::Upstream);
    let request = format!(
        "GET /pico/v1/listener/a HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
         sec-websocket-protocol: pico.rpc.v1\r\nauthorization: Bearer {token}\r\n\r\n"
    );
    rig.receive(at, request.as_bytes());
    assert!(rig.text(at).starts_with("HTTP/1.1 101"));
    at
}

/// Returns whether the node has sent a WebSocket close frame.
fn is_closed(rig: &mut Rig, tunnel: At) -> bool {
    rig.bytes(tunnel).contains(&0x88)
}

/// Sends a request to the admin port.
pub(crate) fn send(rig: &mut Rig, request: &str) -> At {
    rig.grant = Some(grant("operator", "-", 0));
    let at = rig.accept(0, Port::Admin);
    let head = format!("{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer t\r\n\r\n");
    rig.receive(at, head.as_bytes());
    at
}

pub(crate) fn response(rig: &mut Rig, at: At) -> (u16, Value) {
    let text = rig.text(at);
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

fn call(rig: &mut Rig, request: &str) -> (u16, Value) {
    let at = send(rig, request);
    response(rig, at)
}

#[test]
fn a_revocation_is_confirmed_only_when_all_workers_enforce_it() {
    let mut rig = rig();
    let open = tunnel(&mut rig, 1, grant("ci", "a", 0));
    rig.deaf.insert(1);
    let operator = send(&mut rig, "POST /revocations?subject=ci");
    // A stuck worker delays the check for several issuers, but does not prevent the revocation.
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.text(operator), "");
    rig.deaf.clear();
    for message in std::mem::take(&mut rig.unheard) {
        rig.write_to(Address::Worker(WorkerId(1)), message);
    }
    let (status, body) = response(&mut rig, operator);
    assert_eq!((status, &body["stored"]), (200, &json!(false)));
    assert!(is_closed(&mut rig, open));
}

#[test]
fn a_revocation_is_confirmed_only_when_it_is_stored() {
    let mut rig = Rig::with(2, |config| config.token_ports = vec![Port::Admin]).with_storage();
    set_time(&mut rig, NOW);
    // The second request is for the same revocation, and must not wait for the backoff.
    for (writes, success, status) in [(1, false, 500), (2, true, 200)] {
        let operator = send(&mut rig, "POST /revocations?endpoint=a");
        assert_eq!((rig.text(operator).as_str(), rig.batches.len()), ("", writes));
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(success)));
        let (found, body) = response(&mut rig, operator);
        assert_eq!(found, status, "{body}");
        assert!(!success || body["open_ports"] == json!(["upstream", "proxy"]), "{body}");
    }
}

#[test]
fn revoking_a_subject_affects_only_the_named_issuer() {
    let mut rig = rig();
    let [a, b] =
        [(0, "a"), (1, "b")].map(|(at, issuer)| tunnel(&mut rig, at, grant("ci", issuer, 0)));
    assert_eq!(call(&mut rig, "POST /revocations?subject=ci").0, 400);
    let (status, body) = call(&mut rig, "POST /revocations?subject=ci&issuer=a");
    assert_eq!((status, &body["name"], &body["issuer"]), (200, &json!("ci"), &json!("a")));
    assert_eq!([a, b].map(|tunnel| is_closed(&mut rig, tunnel)), [true, false]);
    assert_eq!(call(&mut rig, "POST /revocations?subject=ci&issuer=*").0, 200);
    assert!(is_closed(&mut rig, b));
    let first = call(&mut rig, "GET /status/revocations?limit=1").1;
    let rest = format!("GET /status/revocations?after={}", first["next"].as_str().unwrap());
    assert_eq!(call(&mut rig, &rest).1["revocations"][0]["issuer"], "a");
    for status in [200, 404] {
        assert_eq!(call(&mut rig, "DELETE /revocations?subject=ci&issuer=a").0, status);
    }
    assert_eq!(call(&mut rig, "GET /status/revocations").1["revocations"], first["revocations"]);
}

#[test]
fn address_is_revoked_and_restored_in_any_letter_case() {
    let long = "FIRSTNAME.LASTNAME@A-SUBSIDIARY-OF.EXAMPLE.COM";
    for (held, typed) in [
        ("ann@example.com", "Ann@Example.com"),
        ("Ann@Example.com", "ANN@EXAMPLE.COM"),
        (&long.to_lowercase(), long),
        (long, &long.to_lowercase()),
    ] {
        let mut rig = rig();
        let [open, other] =
            [held, "bob@example.com"].map(|it| tunnel(&mut rig, 1, grant(it, "a", 0)));
        assert_eq!(call(&mut rig, &format!("POST /revocations?subject={typed}")).0, 200);
        assert!(is_closed(&mut rig, open) && !is_closed(&mut rig, other), "{typed}");
        assert_eq!(call(&mut rig, &format!("DELETE /revocations?subject={held}")).0, 200);
        assert_eq!(call(&mut rig, "GET /status/revocations").1["total"], 0);
    }
}

#[test]
fn revocation_covers_a_known_token_with_a_future_issue_time() {
    for name in ["subject=ci", "endpoint=a"] {
        let mut rig = rig();
        let ahead = tunnel(&mut rig, 1, grant("ci", "a", NOW + 30));
        let (status, body) = call(&mut rig, &format!("POST /revocations?{name}"));
        assert_eq!((status, &body["at"]), (200, &json!(NOW + 30)));
        assert!(is_closed(&mut rig, ahead));
        set_time(&mut rig, NOW + 31);
        tunnel(&mut rig, 1, grant("ci", "a", NOW + 31));
    }
}

#[test]
fn revoked_endpoint_is_refused_on_a_connection_shared_with_other_endpoints() {
    let mut rig = rig();
    let client = rig.accept(1, Port::Proxy);
    let ask = |rig: &mut Rig, endpoint: &str| {
        rig.grant = Some(grant("ci", "a", 0));
        let fields = format!("x-pico-endpoint: {endpoint}\r\nauthorization: Bearer t");
        rig.receive(client, format!("GET / HTTP/1.1\r\nhost: x\r\n{fields}\r\n\r\n").as_bytes());
        rig.pass(Duration::from_secs(1));
        response(rig, client).0
    };
    assert_eq!(ask(&mut rig, "b"), 502);
    assert_eq!(call(&mut rig, "POST /revocations?endpoint=a").0, 200);
    assert_eq!(["b", "a", "b", "a"].map(|endpoint| ask(&mut rig, endpoint)), [502, 403, 502, 403]);
    assert_eq!(call(&mut rig, "DELETE /revocations?endpoint=a").0, 200);
    assert_eq!(ask(&mut rig, "a"), 502);
}
