//! How the forwarder resumes a connection (`spec/resumption.md`).

use super::{Rig, address, frame};
use pico_core::agent::BearerToken;
use pico_core::host::{Action, Fault, Input};
use pico_core::id::ConnId;
use pico_core::internal::forward::{Failure, Message, Report};
use pico_laws::laws::forward::{accept_handshake, options};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ACK: &[u8] = b"\x82\x05\x03\0\0\0\0";

impl Rig {
    fn resumable() -> (Self, ConnId, ConnId) {
        let mut rig = Self::new(options());
        let (client, node) = (rig.accept("pico.example.com"), rig.connect(1));
        assert!(rig.grant(node).contains("x-pico-resume: v1\r\n"));
        (rig, client, node)
    }

    /// Accepts a handshake with a timeout of one minute, and returns the request.
    fn grant(&mut self, node: ConnId) -> String {
        let request = self.flush(node);
        let response = String::from_utf8(accept_handshake(&request).unwrap()).unwrap();
        let header = format!("\r\nx-pico-resume: {0:032}.{0:032}.60000\r\n\r\n", 7);
        self.receive(node, response.replace("\r\n\r\n", &header).as_bytes());
        self.flush(node);
        String::from_utf8(request).unwrap()
    }

    fn redial(&mut self) -> ConnId {
        self.redial_after(SECOND)
    }

    fn redial_after(&mut self, span: Duration) -> ConnId {
        self.wait(span);
        // If the previous call is still open, the write of a ping follows the lookup.
        let lookup = self.actions.iter().rposition(|it| matches!(it, Action::Resolve { .. }));
        let Action::Resolve { ask, .. } = self.actions.remove(lookup.unwrap()) else { panic!() };
        self.input(Input::Resolved { ask, result: Ok(vec![address(1)]) });
        self.connect(1)
    }
}

#[test]
fn a_silent_socket_is_replaced_and_unacknowledged_data_is_sent_again() {
    let (mut rig, client, old) = Rig::resumable();
    rig.receive(client, b"abc");
    (0..3).for_each(|_| rig.wait(SECOND));
    rig.flush(old);
    rig.wait(SECOND);
    let new = rig.redial();
    assert!(!rig.ends(old).1);
    assert_eq!(frame(&rig.flush(old)).1, b"\x06\0\0\0\0", "a ping precedes the attempt");
    let request = rig.grant(new);
    assert!(request.starts_with("GET /base/pico/v1/tcp/db/resume "));
    assert!(request.contains("\r\nx-pico-silence: 5000\r\n"), "{request}");
    rig.receive(new, b"\x82\x0a\x03\0\0\0\x01\x04\0\0\x10\0");
    assert_eq!(frame(&rig.flush(new)).1, b"\0\0\0\0\x02bc");
    assert!(rig.ends(old).1 && !rig.ends(client).1);
}

#[test]
fn a_network_change_is_followed_by_a_ping() {
    let (mut rig, _, node) = Rig::resumable();
    rig.input(Input::Letter(Message::NetworkChanged));
    assert_eq!(frame(&rig.flush(node)).1, b"\x06\0\0\0\0");
}

#[test]
fn a_network_change_restarts_a_dial_but_not_a_handshake() {
    let (mut rig, client, conn) = Rig::resumable();
    rig.input(Input::Lost { conn, fault: Fault::Reset });
    rig.wait(SECOND);
    let Some(Action::Resolve { ask, .. }) = rig.actions.pop() else { panic!() };
    rig.input(Input::Resolved { ask, result: Ok(vec![address(1)]) });
    let Some(Action::Dial { conn: stale, .. }) = rig.actions.pop() else { panic!() };
    rig.input(Input::Letter(Message::NetworkChanged));
    assert!(rig.ends(stale).1);
    let new = rig.redial();
    rig.input(Input::Letter(Message::NetworkChanged));
    assert!(rig.grant(new).starts_with("GET /base/pico/v1/tcp/db/resume "));
    assert!(!rig.ends(new).1 && !rig.ends(client).1);
}

#[test]
fn attempts_continue_until_a_final_refusal_or_the_timeout() {
    for last in [Some((401, "unauthenticated")), Some((404, "not_found")), None] {
        let (mut rig, client, conn) = Rig::resumable();
        rig.input(Input::Lost { conn, fault: Fault::Reset });
        for (status, code) in [(400, "invalid_endpoint"), (404, ""), (502, "no_upstream")] {
            let node = rig.redial();
            rig.refuse(node, status, code);
        }
        let node = rig.redial();
        rig.upgrade(node);
        assert!(rig.ends(node).1, "a WebSocket without a grant is another connection");
        let node = rig.redial();
        match last {
            Some((status, code)) => rig.refuse(node, status, code),
            None => rig.wait(55 * SECOND),
        }
        assert_eq!(rig.ends(client), (false, true));
        assert!(matches!(rig.failure(), Some(Failure::NotResumed(_))));
    }
}

#[test]
fn error_code_from_a_gateway_is_not_final() {
    let (mut rig, client, conn) = Rig::resumable();
    rig.input(Input::Lost { conn, fault: Fault::Reset });
    let gateway = rig.redial();
    rig.refuse(gateway, 403, r#"forbidden","message":"blocked"#);
    let node = rig.redial();
    rig.grant(node);
    assert_eq!(rig.ends(client), (false, false));
    assert!(std::iter::from_fn(|| rig.machine.poll_report()).any(|it| it == Report::TokenRejected));
}

#[test]
fn an_expired_token_ends_a_silent_call_only_if_its_node_is_silent_too() {
    let (mut rig, client, old) = Rig::resumable();
    (0..13).for_each(|_| rig.wait(SECOND));
    for (node_pings, is_reset) in [(false, false), (true, false), (false, true)] {
        let new = rig.redial_after(2 * SECOND);
        rig.now = rig.now + 25 * SECOND * u32::from(node_pings || is_reset);
        if node_pings {
            rig.receive(old, b"\x89\x00");
        }
        rig.refuse(new, 401, "unauthenticated");
        assert_eq!(rig.ends(client), (false, is_reset));
    }
}

#[test]
fn shutdown_is_stranded_only_after_the_client_has_ended_without_undelivered_data() {
    for (data, has_ended, expected) in [("", true, true), ("hi", true, false), ("", false, false)] {
        let (mut rig, client, _node) = Rig::resumable();
        rig.receive(client, data.as_bytes());
        if has_ended {
            rig.input(Input::Eof { conn: client });
        }
        rig.input(Input::Letter(Message::Drain));
        assert!(!rig.machine.only_awaits_unreachable_server());
        (0..4).for_each(|_| rig.wait(SECOND));
        assert_eq!(rig.machine.only_awaits_unreachable_server(), expected);
    }
}

#[test]
fn overdue_attempts_stay_open_and_the_latest_one_wins() {
    let (mut rig, client, conn) = Rig::resumable();
    rig.input(Input::Lost { conn, fault: Fault::Reset });
    let first = rig.redial();
    rig.wait(5 * SECOND);
    let second = rig.redial();
    rig.grant(first);
    rig.input(Input::Lost { conn: first, fault: Fault::Reset });
    rig.actions.clear();
    rig.wait(6 * SECOND);
    assert!(rig.actions.is_empty(), "a third attempt would reset the second");
    rig.grant(second);
    assert!(!rig.ends(second).1 && !rig.ends(client).1);
}

#[test]
fn a_slow_path_suspends_a_connection_only_once() {
    let (mut rig, _, node) = Rig::resumable();
    for _ in 0..10 {
        (0..20).for_each(|_| rig.wait(SECOND));
        rig.receive(node, ACK);
    }
    let reports = std::iter::from_fn(|| rig.machine.poll_report());
    assert_eq!(reports.filter(|it| matches!(it, Report::Suspended(..))).count(), 1);
}

#[test]
fn a_silent_call_outlasts_a_short_timeout() {
    let (mut rig, client, _) = Rig::resumable();
    (0..200).for_each(|_| rig.wait(SECOND));
    assert!(!rig.ends(client).1);
}

#[test]
fn a_pinned_connection_ends_with_its_call() {
    let (mut rig, client, conn) = Rig::resumable();
    rig.receive(conn, b"\x82\x05\x05\0\0\0\0");
    assert!(!rig.ends(client).1);
    rig.input(Input::Lost { conn, fault: Fault::Reset });
    assert_eq!(rig.failure(), Some(Failure::NotResumed(Box::new(Failure::AgentStopped))));
}

#[test]
fn a_missing_agent_has_little_time_only_if_it_has_a_successor() {
    for (code, is_reset) in [("not_mine", false), ("route_unreachable", true)] {
        let (mut rig, client, conn) = Rig::resumable();
        rig.input(Input::Lost { conn, fault: Fault::Reset });
        for _ in 0..3 {
            let node = rig.redial_after(10 * SECOND);
            rig.refuse(node, 502, code);
        }
        assert_eq!(rig.ends(client).1, is_reset);
    }
}

#[test]
fn a_rejected_token_can_be_replaced_for_a_short_time() {
    let (mut rig, client, conn) = Rig::resumable();
    rig.input(Input::Lost { conn, fault: Fault::Reset });
    for (token, is_reset) in [("old", false), ("new", true)] {
        rig.input(Input::Letter(Message::Token(BearerToken(token.into()))));
        let node = rig.redial_after(5 * SECOND);
        assert!(String::from_utf8(rig.flush(node)).unwrap().contains(&format!("Bearer {token}")));
        rig.refuse(node, 401, "unauthenticated");
        assert_eq!(rig.ends(client).1, is_reset);
    }
}

#[test]
fn a_short_timeout_does_not_apply_after_an_attempt_has_ended_a_working_call() {
    for (has_attempt, is_reset) in [(true, false), (false, true)] {
        let (mut rig, client, old) = Rig::resumable();
        if has_attempt {
            rig.receive(client, b"abc");
            (0..4).for_each(|_| rig.wait(SECOND));
            let new = rig.redial();
            rig.receive(old, ACK);
            rig.input(Input::Lost { conn: new, fault: Fault::Reset });
        }
        rig.receive(old, b"\x88\x0a\x03\xe9draining");
        (0..90).for_each(|_| rig.wait(SECOND));
        assert_eq!(rig.ends(client).1, is_reset);
    }
}
