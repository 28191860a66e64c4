//! Clients that upload a body and disconnect without waiting for the response.

use super::way::{Way, request};
use pico_core::Limits;

#[test]
fn complete_upload_reaches_a_slow_service_after_the_client_disconnects() {
    let Limits { window_bytes, half_close_timeout, .. } = Limits::default();
    for (linked, length) in [(false, 1), (false, window_bytes), (true, 1), (true, window_bytes)] {
        for resets in [false, true] {
            let mut way = if linked { Way::over_a_link(|_| {}) } else { Way::new() };
            let client = way.client();
            let head = request("PUT / HTTP/1.1", &format!("Content-Length: {length}\r\n"));
            way.say(client, head.as_bytes());
            vec![b'x'; length].chunks(1024).for_each(|piece| way.say(client, piece));
            if resets {
                way.node().lose(client);
            } else {
                way.node().eof(client);
            }
            way.pass(half_close_timeout);
            assert_eq!(way.node().calls(), 0, "the client's node must have no calls left");
            let service = way.service();
            let asked = way.asked(service);
            assert_eq!(asked.split_once("\r\n\r\n").unwrap().1.len(), length);
            assert!(way.agent.finished.contains(&service) && way.agent.closed.contains(&service));
            assert_eq!(way.home().calls(), 0);
        }
    }
}

#[test]
fn client_reset_cancels_a_request_without_a_complete_body() {
    for fields in ["", "Content-Length: 2\r\n"] {
        let mut way = Way::new();
        let client = way.client();
        way.say(client, (request("PUT / HTTP/1.1", fields) + "x").as_bytes());
        let service = way.service();
        way.node().lose(client);
        way.pump();
        assert!(way.agent.closed.contains(&service) && !way.agent.finished.contains(&service));
    }
}
