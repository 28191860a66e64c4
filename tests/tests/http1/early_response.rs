//! Services that respond before they have read the request body.

use crate::kit::{Rig, data, request};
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
    assert_eq!(rig.actions()[1..], [Action::Data { bytes: data("o"), end: false }]);
    rig
}

fn end() -> Action {
    Action::Data { bytes: data("k"), end: true }
}

/// Sends one body byte per second. Returns the number of seconds until the response ends, or `None`
/// if it does not end.
fn trickle(rig: &mut Rig<Machine>) -> Option<u64> {
    (1..100).find(|_| {
        rig.body(b"x", false);
        rig.out();
        rig.wait(std::time::Duration::from_secs(1));
        rig.actions().contains(&end())
    })
}

#[test]
fn a_success_ends_behind_its_request_and_the_connection_with_it() {
    let mut rig = accepted(&[("Content-Length", "100")]);
    assert_eq!(trickle(&mut rig), None);
    rig.wait(Limits::default().discard_timeout / 2);
    rig.body(b"!", true);
    assert_eq!(rig.out(), "!");
    let closed = Action::Closed(Reason::Closed);
    assert_eq!(rig.actions(), [end(), Action::Taken(1), Action::Finish, closed]);
}

#[test]
fn a_success_is_whole_whatever_becomes_of_its_request() {
    for input in [Some(Input::Eof), Some(Input::Lost), Some(Input::Received(data("x"))), None] {
        let mut rig = accepted(&[]);
        match input {
            Some(input) => rig.input(input),
            None => rig.wait(Limits::default().linger_timeout),
        }
        let actions = rig.actions();
        assert!(
            matches!(&actions[..], [first, Action::Closed(_)] if *first == end()),
            "{actions:?}"
        );
    }
    assert_eq!(trickle(&mut accepted(&[])), None);
}

#[test]
fn neither_a_service_that_takes_nothing_nor_a_client_that_stops_is_waited_for() {
    for takes in [false, true] {
        let mut rig = accepted(&[("Content-Length", "100")]);
        rig.body(b"x", false);
        if takes {
            rig.out();
            rig.actions();
        }
        rig.wait(Limits::default().linger_timeout);
        assert_eq!(rig.actions(), [end(), Action::Closed(Reason::Closed)]);
    }
}

#[test]
fn a_service_that_has_read_on_may_pause_as_long_as_any() {
    let mut rig = accepted(&[]);
    for _ in 0..100 {
        rig.body(&vec![b'x'; 50_000], false);
        rig.out();
    }
    rig.body(b"x", false);
    rig.wait(Limits::default().write_timeout / 2);
    assert!(!rig.actions().contains(&end()));
    rig.wait(Limits::default().write_timeout / 2);
    assert_eq!(rig.actions(), [end(), Action::Closed(Reason::WriteTimeout)]);
}

#[test]
fn a_success_without_a_body_is_held_whole() {
    let mut rig = Rig::client();
    rig.ask("PUT", &[("Content-Length", "1")], false);
    rig.out();
    rig.feed("HTTP/1.1 204 No Content\r\n\r\n");
    assert_eq!(rig.actions(), []);
    rig.body(b"!", true);
    assert!(matches!(rig.actions()[0], Action::Response { end: true, .. }));
}

#[test]
fn a_challenge_ends_behind_its_request_and_keeps_the_connection() {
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
fn a_switch_waits_for_the_body_that_was_offered_with_it() {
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
