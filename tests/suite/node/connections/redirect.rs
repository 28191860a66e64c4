//! The port that redirects clients to `https://`: the table in `spec/tls.md`, and draining.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::node::kit::{Rig, default_config};
use pico_core::host::Port;
use pico_support::table;

fn rig(port: u16) -> Rig {
    Rig::with(1, |config| config.https_port = Some(port))
}

/// Sends a request, asserts that the node closes the connection, and returns the response head in
/// lowercase.
fn ask(rig: &mut Rig, request: &str) -> String {
    let client = rig.accept(0, Port::Redirect);
    rig.receive(client, request.as_bytes());
    let answer = rig.text(client);
    assert!(rig.finished.contains(&client), "{answer}");
    answer.split("\r\n\r\n").next().unwrap().to_ascii_lowercase()
}

#[test]
fn https_redirects_match_the_specification() {
    let mut rig = rig(8443);
    let rows = table::rows(&table::page("tls.md"), "request");
    assert!(rows.len() > 5);
    for row in rows {
        let [asked, host, status, location] = &row[..] else { panic!("{row:?}") };
        let host = if host.is_empty() { String::new() } else { format!("host: {host}\r\n") };
        // Only HTTP/1.0 allows a request without `Host`.
        let version = if host.is_empty() { "HTTP/1.0" } else { "HTTP/1.1" };
        let answer = ask(&mut rig, &format!("{asked} {version}\r\n{host}\r\n"));
        assert!(answer.contains(&format!(" {status} ")), "{asked}: {answer}");
        let found = answer.lines().find_map(|line| line.strip_prefix("location: "));
        assert_eq!(found.unwrap_or_default(), location, "{asked}");
    }
}

#[test]
fn redirect_omits_port_443_and_does_not_wait_for_the_body() {
    let post = "POST /x HTTP/1.1\r\nhost: a:8080\r\ncontent-length: 1000000\r\n\r\nbegins";
    let answer = ask(&mut rig(443), post);
    assert!(answer.starts_with("http/1.1 308 ") && answer.contains("\nlocation: https://a/x\r"));
}

#[test]
fn drain_closes_the_redirect_port_but_answers_open_connections() {
    let mut rig = rig(443).with_peer();
    let client = rig.accept(0, Port::Redirect);
    rig.drain();
    rig.pass(default_config(0).drain_delay);
    assert!(rig.unlistened.contains(&(0, Port::Redirect)));
    rig.receive(client, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(rig.text(client).starts_with("HTTP/1.1 301 "));
}
