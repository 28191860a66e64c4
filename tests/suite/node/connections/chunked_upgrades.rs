//! Upgrade requests that have a chunked body.

use crate::node::kit::stream_events::body;
use crate::node::kit::{Agent, Rig};
use pico_core::Limits;
use pico_core::rpc::StreamEvent;

const HEAD: &str = "POST /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nConnection: upgrade\r\n\
                    Upgrade: raw\r\nTransfer-Encoding: chunked\r\n\r\n";

/// Sends an upgrade request with the body `chunks`. Returns the `Content-Length` that the agent
/// receives, which is present only if the upgrade offer was kept, and the stream events that follow
/// the headers.
fn arrives(chunks: &[&str]) -> (Option<String>, Vec<StreamEvent>) {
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
    let mut events = agent.heard(&mut rig, stream);
    agent.say(&mut rig, stream, StreamEvent::Credit(body(&events).len()));
    events.extend(agent.heard(&mut rig, stream));
    (length, events)
}

#[test]
fn short_chunked_upgrade_request_gets_a_content_length_and_keeps_its_upgrade() {
    let (length, events) = arrives(&["1\r\na\r", "\n2\r\nbc\r\n0\r\n", "\r\nraw"]);
    assert_eq!((length.as_deref(), &body(&events)[..]), (Some("3"), &b"abc"[..]));
    assert_eq!(arrives(&["0\r\n\r\n"]).0.as_deref(), Some("0"));
}

#[test]
fn upgrade_is_dropped_if_the_chunked_body_is_slow_large_or_has_trailers() {
    let (length, events) = arrives(&["1\r\na\r\n"]);
    assert_eq!((length, &body(&events)[..]), (None, &b"a"[..]));
    let (length, events) = arrives(&["1\r\na\r\n0\r\nX-Sum: 1\r\n\r\n"]);
    assert!(
        length.is_none() && matches!(events.last(), Some(StreamEvent::Trailers(_))),
        "{events:?}"
    );
    let most = Limits::default().replay_bytes;
    let (length, events) =
        arrives(&[&format!("{most:x}\r\n"), &"x".repeat(most), "\r\n1\r\nx\r\n0\r\n\r\n"]);
    assert_eq!((length, body(&events).len()), (None, most + 1));
    assert!(matches!(events.last(), Some(StreamEvent::Data { end: true, .. })));
}
