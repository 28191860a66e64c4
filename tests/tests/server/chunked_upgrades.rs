//! Upgrade requests that have a chunked body.

use crate::server::kit::words::body;
use crate::server::kit::{Agent, Rig};
use pico_core::Limits;
use pico_core::rpc::Word;

const HEAD: &str = "POST /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nConnection: upgrade\r\n\
                    Upgrade: raw\r\nTransfer-Encoding: chunked\r\n\r\n";

/// Sends an upgrade request with the body `chunks`. Returns the `Content-Length` that the agent
/// receives, which is present only if the upgrade offer was kept, and the stream events that follow
/// the headers.
fn arrives(chunks: &[&str]) -> (Option<String>, Vec<Word>) {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, HEAD);
    for chunk in chunks {
        rig.receive(client, chunk.as_bytes());
    }
    rig.pass(Limits::default().linger_timeout);
    let (stream, head) = agent.called(&mut rig);
    let length = head.fields.get("content-length").map(|text| String::from_utf8_lossy(text).into());
    assert_eq!(head.fields.get("upgrade").is_some(), length.is_some(), "{head:?}");
    let mut words = agent.heard(&mut rig, stream);
    agent.say(&mut rig, stream, Word::Credit(body(&words).len()));
    words.extend(agent.heard(&mut rig, stream));
    (length, words)
}

#[test]
fn short_chunked_upgrade_request_gets_a_content_length_and_keeps_its_upgrade() {
    let (length, words) = arrives(&["1\r\na\r", "\n2\r\nbc\r\n0\r\n", "\r\nraw"]);
    assert_eq!((length.as_deref(), &body(&words)[..]), (Some("3"), &b"abc"[..]));
    assert_eq!(arrives(&["0\r\n\r\n"]).0.as_deref(), Some("0"));
}

#[test]
fn upgrade_is_dropped_if_the_chunked_body_is_slow_large_or_has_trailers() {
    let (length, words) = arrives(&["1\r\na\r\n"]);
    assert_eq!((length, &body(&words)[..]), (None, &b"a"[..]));
    let (length, words) = arrives(&["1\r\na\r\n0\r\nX-Sum: 1\r\n\r\n"]);
    assert!(length.is_none() && matches!(words.last(), Some(Word::Trailers(_))), "{words:?}");
    let most = Limits::default().replay_bytes;
    let (length, words) =
        arrives(&[&format!("{most:x}\r\n"), &"x".repeat(most), "\r\n1\r\nx\r\n0\r\n\r\n"]);
    assert_eq!((length, body(&words).len()), (None, most + 1));
    assert!(matches!(words.last(), Some(Word::Data { end: true, .. })));
}
