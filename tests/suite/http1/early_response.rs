//! Services that respond before they have read the request body.

use crate::http1::kit::{Rig, data, request};
use pico_core::http1::client::{Action, Input, Machine};
use pico_core::{Limits, Reason};

/// Creates a connection that has received a complete response before sending any of its request
/// body.
fn accepted(fields: &[(&str, &str)]) -> Rig<Machine> {
    let mut rig = Rig::client();
    rig.ask("PUT", fields, false);
    rig.input(Input::Credit(100));
    rig.out();
    rig.feed("HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\nok");
    assert_eq!(rig.actions()[1..], [Action::Data { bytes: data("ok"), end: true }]);
    rig
}

#[test]
fn request_body_continues_after_an_early_success_and_the_connection_closes() {
    let mut rig = accepted(&[("Content-Length", "2")]);
    rig.wait(Limits::default().body_timeout);
    rig.body(b"x", false);
    rig.wait(Limits::default().write_timeout / 2);
    rig.body(b"!", true);
    assert_eq!(rig.out(), "x!");
    assert_eq!(rig.actions(), [Action::Taken(2), Action::Finish, Action::Closed(Reason::Closed)]);
}

#[test]
fn early_success_is_not_failed_by_a_later_upload_error() {
    for input in [Some(Input::Eof), Some(Input::Lost), Some(Input::Received(data("x"))), None] {
        let mut rig = accepted(&[]);
        match input {
            Some(input) => rig.input(input),
            None => rig.wait(Limits::default().stall_timeout),
        }
        let actions = rig.actions();
        assert!(matches!(&actions[..], [Action::Closed(_)]), "{actions:?}");
    }
}

#[test]
fn a_service_that_reads_nothing_after_its_response_times_out() {
    let mut rig = accepted(&[]);
    rig.body(b"x", false);
    rig.wait(Limits::default().write_timeout);
    assert_eq!(rig.actions(), [Action::Closed(Reason::WriteTimeout)]);
}

#[test]
fn request_body_continues_after_an_ntlm_challenge_and_the_connection_is_kept() {
    let challenge = [("WWW-Authenticate", "NTLM TlRM"), ("Content-Length", "0")];
    let mut rig = Rig::client();
    rig.ask("POST", &[("Content-Length", "1")], false);
    rig.out();
    rig.feed("HTTP/1.1 401 No\r\nWWW-Authenticate: NTLM TlRM\r\nContent-Length: 0\r\n\r\n");
    rig.body(b"!", true);
    rig.out();
    assert_eq!(rig.actions().last(), Some(&Action::Idle));
    for (fields, kept) in [(&challenge[..], true), (&[("WWW-Authenticate", "NTLM")], false)] {
        let mut rig = Rig::server();
        rig.feed("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n");
        rig.respond(401, fields, false);
        assert_eq!(rig.out().contains("Connection: close"), !kept);
    }
}

#[test]
fn protocol_switch_waits_for_the_end_of_the_request_body() {
    let mut rig = Rig::client();
    let head = request("POST", "/", &[("Upgrade", "tcp"), ("Content-Length", "2")]);
    rig.input(Input::Request { head, end: false, upgrade: true });
    rig.input(Input::Credit(100));
    rig.out();
    rig.feed("HTTP/1.1 101 Raw\r\nConnection: upgrade\r\nUpgrade: tcp\r\n\r\nraw");
    assert_eq!(rig.actions(), []);
    rig.body(b"{}", true);
    assert_eq!(rig.actions()[1..], [Action::Data { bytes: data("raw"), end: false }]);
    rig.body(b"more", false);
    assert_eq!(rig.out(), "{}more");
}
