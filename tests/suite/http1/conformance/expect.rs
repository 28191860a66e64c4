//! All outcomes of `Expect: 100-continue` (RFC 9110, section 10.1.1).

use super::server::At;
use super::way::{OK, TOLD, Way, code, is_whole, lawful, request, status, tell};
use pico_core::Limits;
use pico_core::id::ConnId;
use std::sync::Arc;
use std::time::Duration;

const EXPECT: &str = "Content-Length: 5\r\nExpect: 100-Continue\r\n";

/// Sets up a client that waits for `100 Continue`, and a service that has received its request
/// head.
fn waiting() -> (Way, At, ConnId) {
    let mut way = Way::new();
    let client = way.client();
    way.say(client, request("POST / HTTP/1.1", EXPECT).as_bytes());
    let service = way.service();
    let asked = way.asked(service);
    assert!(
        asked.contains("\r\nExpect: 100-Continue\r\n") && asked.ends_with("\r\n\r\n"),
        "{asked}"
    );
    assert_eq!(way.heard(client), "", "Pico must not send its own 100 Continue");
    (way, client, service)
}

#[test]
fn service_100_continue_is_forwarded_and_the_body_follows() {
    let permission = "HTTP/1.1 100 Continue\r\nX: y\r\n\r\n";
    let told = lawful(permission.as_bytes(), |pieces| {
        let (mut way, client, service) = waiting();
        for piece in pieces {
            way.answer(service, piece);
        }
        let permitted = way.heard(client);
        way.say(client, b"hello");
        let body = way.asked(service);
        way.answer(service, OK);
        (permitted, body, way.heard(client), way.is_over(client))
    });
    assert_eq!(told, (permission.into(), "hello".into(), TOLD.into(), false));
}

#[test]
fn final_response_instead_of_100_continue_closes_both_connections() {
    for (answer, closes) in [
        ("HTTP/1.1 417 Expectation Failed\r\nContent-Length: 2\r\n\r\nno", true),
        ("HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n", true),
        ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", false),
    ] {
        let told = lawful(answer.as_bytes(), |pieces| {
            let (mut way, client, service) = waiting();
            for piece in pieces {
                way.answer(service, piece);
            }
            (way.heard(client), way.is_over(client), way.agent.closed.contains(&service))
        });
        let said = told.0.contains("\r\nConnection: close\r\n");
        assert_eq!(status(&told.0), status(answer));
        assert_eq!(said, closes, "{}", told.0);
        assert_eq!((told.1, told.2), (true, true), "neither connection carries another request");
    }
}

#[test]
fn client_may_send_the_body_when_no_100_continue_arrives() {
    let (mut way, client, service) = waiting();
    way.pass(Limits::default().response_timeout / 2);
    way.say(client, b"hello");
    assert_eq!(way.asked(service), "hello");
    way.answer(service, OK);
    assert_eq!(way.heard(client), TOLD);
}

#[test]
fn client_waiting_for_100_continue_from_a_silent_service_gets_504() {
    let limits = Limits::default();
    let (mut way, client, _) = waiting();
    way.pass(limits.response_timeout);
    let heard = way.heard(client);
    assert_eq!(
        (status(&heard), code(&heard)),
        (504, "upstream_timeout"),
        "it is not the client's fault"
    );
    assert!(way.is_over(client));
}

#[test]
fn wait_for_100_continue_is_bounded_without_a_response_timeout() {
    let ages = Duration::from_hours(24 * 365 * 100);
    let limits = Limits { response_timeout: ages, ..Limits::default() };
    let patience = limits.idle_timeout + limits.body_timeout;
    let mut way = Way::with(|config| config.limits = Arc::new(limits));
    let client = way.client();
    way.say(client, request("POST / HTTP/1.1", EXPECT).as_bytes());
    let service = way.service();
    way.pass(patience / 2);
    assert!(!way.is_over(client));
    way.pass(patience / 2);
    let heard = way.heard(client);
    assert_eq!((status(&heard), code(&heard)), (408, "body_timeout"));
    assert!(way.agent.closed.contains(&service), "the service connection must be closed too");
}

#[test]
fn client_may_send_the_body_together_with_the_expect_header() {
    let text = request("POST / HTTP/1.1", EXPECT) + "hello";
    for answer in [
        String::from_utf8(OK.into()).unwrap(),
        format!("HTTP/1.1 100 Continue\r\n\r\n{}", std::str::from_utf8(OK).unwrap()),
    ] {
        let told =
            lawful(text.as_bytes(), |pieces| tell(pieces, answer.as_bytes(), is_whole, |_| {}));
        assert!(told.service.ends_with("\r\n\r\nhello"), "{}", told.service);
        assert_eq!(told.client, answer.replace(std::str::from_utf8(OK).unwrap(), TOLD));
    }
}

#[test]
fn expect_header_from_an_http_1_0_client_is_dropped() {
    let text = request("POST / HTTP/1.0", EXPECT) + "hello";
    let told = lawful(text.as_bytes(), |pieces| {
        let answer = format!("HTTP/1.1 100 Continue\r\n\r\n{}", std::str::from_utf8(OK).unwrap());
        tell(pieces, answer.as_bytes(), is_whole, |_| {})
    });
    assert!(!told.service.contains("Expect"), "{}", told.service);
    assert!(told.client.starts_with("HTTP/1.1 200 OK\r\n"), "no 100: {}", told.client);
}

#[test]
fn expect_request_without_an_upstream_gets_502_immediately() {
    let text = request("POST / HTTP/1.1", EXPECT).replace("a.x", "nobody.x");
    let told = lawful(text.as_bytes(), |pieces| tell(pieces, OK, is_whole, |_| {}));
    assert_eq!((status(&told.client), told.over), (502, true));
}

#[test]
fn unknown_expectations_are_forwarded_to_the_service() {
    let text = request("POST / HTTP/1.1", "Content-Length: 5\r\nExpect: 200-ok, x=y\r\n") + "hello";
    let told = lawful(text.as_bytes(), |pieces| {
        let no = b"HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\n\r\n";
        tell(pieces, no, is_whole, |_| {})
    });
    assert!(told.service.contains("\r\nExpect: 200-ok, x=y\r\n"), "{}", told.service);
    assert_eq!(status(&told.client), 417);
}
