//! A truncated HTTP/1 message never looks complete.

use crate::http1::kit::Rig;
use pico_core::Reason;
use pico_core::http1::{client, server};

/// Returns whether a client that receives `text` and then `end` reports a complete response.
fn looks_complete(text: &[u8], end: client::Input) -> bool {
    let mut rig = Rig::client();
    rig.ask("GET", &[("Host", "a")], true);
    rig.out();
    rig.input(client::Input::Credit(1 << 20));
    rig.feed(text);
    rig.input(client::Input::Credit(1 << 20));
    rig.input(end);
    let actions = rig.actions();
    let failed = actions.iter().any(|a| matches!(a, client::Action::Failed { .. }));
    let ended = actions.iter().any(|a| {
        matches!(
            a,
            client::Action::Response { end: true, .. }
                | client::Action::Data { end: true, .. }
                | client::Action::Trailers(_)
        )
    });
    assert_eq!(failed, !ended, "{actions:?}");
    ended
}

#[test]
fn a_truncated_body_never_looks_complete() {
    for (text, close_delimited) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", false),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n", false),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nX: y\r\n\r\n", false),
        ("HTTP/1.1 200 OK\r\n\r\nhello", true),
    ] {
        for at in 0..text.len() {
            let part = &text.as_bytes()[..at];
            assert!(!looks_complete(part, client::Input::Lost), "{part:?}");
            if !close_delimited {
                assert!(!looks_complete(part, client::Input::Eof), "{part:?}");
            }
        }
        if !close_delimited {
            assert!(looks_complete(text.as_bytes(), client::Input::Lost));
        }
        assert!(looks_complete(text.as_bytes(), client::Input::Eof));
    }
}

#[test]
fn aborted_response_never_looks_complete() {
    for (version, fields) in [
        ("1.1", &[("Content-Length", "10")][..]),
        ("1.1", &[]),
        ("1.0", &[("Content-Length", "10")]),
        ("1.0", &[]),
    ] {
        for given in 0..=10 {
            let mut rig = Rig::server();
            rig.feed(format!("GET / HTTP/{version}\r\nHost: a\r\n\r\n"));
            rig.respond(200, fields, false);
            rig.body(&[b'x'; 10][..given], false);
            let text = rig.out();
            rig.input(server::Input::Abort);
            let finish = rig.actions().contains(&server::Action::Finish);
            let end = if finish { client::Input::Eof } else { client::Input::Lost };
            assert!(!looks_complete(text.as_bytes(), end), "{version} {fields:?} {given}");
        }
    }
}

#[test]
fn aborted_request_never_looks_complete() {
    for list in [&[("Content-Length", "10")][..], &[]] {
        for given in 0..=10 {
            let mut rig = Rig::client();
            rig.ask("POST", &[&[("Host", "a")], list].concat(), false);
            rig.body(&[b'x'; 10][..given], false);
            let text = rig.out();
            rig.input(client::Input::Abort);
            let mut server = Rig::server();
            server.feed(&text);
            server.input(server::Input::Credit(100));
            server.input(server::Input::Eof);
            let actions = server.actions();
            let lost = server::Action::Canceled(Reason::Canceled);
            assert!(actions.contains(&lost), "{list:?} {given}: {actions:?}");
        }
    }
}

#[test]
fn zero_length_message_withholds_its_last_byte_until_the_body_ends_empty() {
    let empty = [("Content-Length", "0")];
    for (body, rest) in [(&b""[..], "\n"), (b"a", "")] {
        let mut rig = Rig::client();
        rig.ask("POST", &empty, false);
        assert!(rig.out().ends_with("\r\n\r"));
        rig.body(body, true);
        assert_eq!(rig.out(), rest);
        let mut rig = Rig::server();
        rig.feed("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        rig.respond(200, &empty, false);
        assert!(rig.out().ends_with("\r\n\r"));
        rig.body(body, true);
        assert_eq!(rig.out(), rest);
    }
}
