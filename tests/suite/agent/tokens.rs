//! How an agent with a renewable token reacts when the server rejects the token.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Rig, SERVER, settings};
use pico_core::Machine as _;
use pico_core::Reason;
use pico_core::agent::{BearerToken, Message};
use pico_core::host::Input;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_core::tunnel;

/// Creates an agent for `endpoints` whose token can be replaced at run time.
fn rig(endpoints: &[&str]) -> Rig {
    let mut settings = settings(endpoints);
    settings.token = Some(BearerToken("old".into()));
    settings.can_refresh_token = true;
    Rig::new(settings)
}

fn answer(status: u16, code: &str) -> String {
    let body = format!("{{\"code\":\"{code}\"}}");
    format!("HTTP/1.1 {status} No\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn refusal() -> String {
    answer(401, "unauthenticated")
}

fn take(rig: &mut Rig, token: &str) {
    rig.input(Input::Letter(Message::Token(BearerToken(token.into()))));
}

/// Completes the next dial to the server, and returns the token that the agent presents.
fn shown(rig: &mut Rig) -> String {
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    let asked = rig.text(conn);
    let (_, rest) = asked.split_once("Authorization: Bearer ").unwrap();
    rest.lines().next().unwrap().to_owned()
}

/// Fires the agent's timers that are already due.
fn tick(rig: &mut Rig) {
    rig.agent.tick(rig.now);
    rig.settle();
}

#[test]
fn new_token_is_tried_immediately_after_an_auth_refusal() {
    for (status, code) in [(401, "unauthenticated"), (403, "forbidden")] {
        let mut rig = rig(&["a", "b"]);
        // Reject enough attempts for the backoff to become long.
        for _ in 0..20 {
            rig.redial();
            rig.answer(&answer(status, code));
        }
        while !rig.dials.is_empty() {
            rig.answer(&answer(status, code));
        }
        let log_events = rig.take_log_events();
        assert!(
            !rig.done && log_events.iter().all(|event| matches!(event, LogEvent::Offline { .. }))
        );
        take(&mut rig, "old");
        tick(&mut rig);
        assert_eq!(rig.dials.len(), 0, "an unchanged token triggers no retry");
        take(&mut rig, "new");
        tick(&mut rig);
        assert_eq!((shown(&mut rig), shown(&mut rig)), ("new".into(), "new".into()));
    }
}

#[test]
fn refusal_of_an_already_replaced_token_is_retried_without_backoff() {
    let mut rig = rig(&["a"]);
    for _ in 0..20 {
        rig.redial();
        rig.answer(&refusal());
    }
    rig.redial();
    let conn = rig.dialed(SERVER);
    rig.connect(conn);
    take(&mut rig, "new");
    rig.receive(conn, refusal().as_bytes());
    tick(&mut rig);
    assert_eq!(shown(&mut rig), "new");
}

#[test]
fn new_token_does_not_shorten_a_backoff_with_another_cause() {
    let mut rig = rig(&["a"]);
    rig.answer("HTTP/1.1 503 No\r\nRetry-After: 4\r\nContent-Length: 0\r\n\r\n");
    take(&mut rig, "new");
    tick(&mut rig);
    assert!(rig.dials.is_empty());
    rig.redial();
    assert_eq!(shown(&mut rig), "new");
}

#[test]
fn agent_reconnects_with_a_new_token_after_its_token_expires() {
    let mut rig = rig(&["a"]);
    let mut node = rig.online();
    node.tunnel.handle(rig.now, tunnel::Input::Close(Reason::Unauthenticated));
    node.pump(&mut rig);
    let log_events = rig.take_log_events();
    assert!(
        matches!(log_events[..], [LogEvent::Offline { why: DisconnectReason::Reason(_), .. }]),
        "{log_events:?}"
    );
    rig.redial();
    rig.answer(&refusal());
    assert!(!rig.done);
    take(&mut rig, "new");
    tick(&mut rig);
    assert_eq!(shown(&mut rig), "new");
}
