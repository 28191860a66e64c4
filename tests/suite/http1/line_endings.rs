//! The end of a head is found by the parser if the head arrives whole, and by a separate search if
//! it arrives in pieces. Both must agree.

use crate::http1::kit::{Rig, lawful};
use pico_core::Limits;
use pico_core::http1::{client, server};

const ENDS: [&str; 6] = ["\r\n", "\n", "\r", "\r\r\n", "\r\n ", ""];

/// Returns heads made of the three lines and an empty line, with every combination of line endings.
fn heads([first, second, third]: [&str; 3]) -> Vec<String> {
    let starts = ["", "\n", "\r\n", "\r\n\r\n"].map(String::from).to_vec();
    [first, second, third, ""].iter().fold(starts, |heads, line| {
        heads.iter().flat_map(|head| ENDS.map(|end| format!("{head}{line}{end}"))).collect()
    })
}

fn is_request(text: &str, limits: &Limits) -> bool {
    let first = lawful(text.as_bytes(), |pieces| {
        let mut rig = Rig::server_with(limits.clone());
        for piece in pieces {
            rig.feed(piece);
        }
        rig.actions().into_iter().next()
    });
    matches!(first, Some(server::Action::Request(_)))
}

fn is_response(text: &str, limits: &Limits) -> bool {
    let first = lawful(text.as_bytes(), |pieces| {
        let mut rig = Rig::client_with(limits.clone());
        rig.ask("GET", &[("Host", "a")], true);
        rig.out();
        for piece in pieces {
            rig.feed(piece);
        }
        rig.actions().into_iter().next()
    });
    matches!(first, Some(client::Action::Response { .. }))
}

#[test]
fn request_lines_must_end_in_crlf_at_any_read_boundary() {
    let mut taken = heads(["GET / HTTP/1.0", "a:", "b:c"]);
    taken.retain(|head| is_request(head, &Limits::default()));
    assert!(!taken.is_empty());
    for head in taken {
        assert!(!head.replace("\r\n", "").contains(['\r', '\n']), "{head:?}");
        assert!(!head.starts_with("\r\n\r\n"), "{head:?}");
    }
}

#[test]
fn response_line_endings_parse_the_same_at_any_read_boundary() {
    let mut taken = heads(["HTTP/1.1 204 x", "a:", "b:c"]);
    taken.retain(|head| is_response(head, &Limits::default()));
    assert!(taken.iter().any(|head| head == "HTTP/1.1 204 x\na:\r\n b:c\n\n"));
}

#[test]
fn head_size_limit_is_exact_for_requests_and_responses() {
    for (head_bytes, taken) in [(17, false), (18, true)] {
        let limits = Limits { head_bytes, ..Limits::default() };
        assert_eq!(is_request("GET / HTTP/1.0\r\n\r\nmore", &limits), taken);
        assert_eq!(is_response("HTTP/1.1 200 x\r\n\r\nmore", &limits), taken);
    }
}
