//! Which requests Pico accepts from clients, and how it forwards them to the service.

use super::way::{OK, TOLD, Told, Way, code, is_whole, lawful, request, status, tell};
use crate::node::kit::publish_tcp;
use pico_core::log_event::LogEvent;
use pico_core::{Limits, Reason};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Sends `text` from a client and returns the outcome, which must be the same for every split of
/// the input.
fn told(text: &str) -> Told {
    lawful(text.as_bytes(), |pieces| tell(pieces, OK, is_whole, |config| config.http2 = false))
}

/// Removes the headers that the node adds from a forwarded request.
fn bare(text: &str) -> String {
    let ours = ["CDN-Loop:", "X-Forwarded-", "X-Request-Id:"];
    let kept =
        text.split_inclusive("\r\n").filter(|line| !ours.iter().any(|o| line.starts_with(o)));
    kept.collect()
}

const POST: &str = "POST / HTTP/1.1";

#[test]
fn connect_to_an_http_endpoint_closes_the_connection_and_never_reaches_the_service() {
    let text = request("CONNECT a:80 HTTP/1.1", "") + "helloGET / HTTP/1.1\r\nHost: a.x\r\n\r\n";
    let closed = told(&text);
    let public = lawful(text.as_bytes(), |pieces| tell(pieces, OK, is_whole, publish_tcp));
    for (told, expected) in [(closed, (407, "unauthenticated")), (public, (501, "not_implemented"))]
    {
        assert_eq!(told.service, "");
        assert_eq!((status(&told.client), code(&told.client)), expected);
        assert!(told.client.contains("\r\nConnection: close\r\n") && told.over);
    }
}

#[test]
fn malformed_request_closes_the_connection_and_never_reaches_the_service() {
    let chunked = |body: &str| request(POST, "Transfer-Encoding: chunked\r\n") + body;
    let refused = [
        (request(POST, "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n"), Reason::BadFraming),
        (request(POST, "Content-Length: 5\r\nContent-Length: 5\r\n"), Reason::BadFraming),
        (request(POST, "Content-Length: +5\r\n"), Reason::BadFraming),
        (request(POST, "Content-Length: 9223372036854775808\r\n"), Reason::BadFraming),
        (request(POST, "Transfer-Encoding: chunked, chunked\r\n"), Reason::BadFraming),
        (request(POST, "Content-Length: 5\r\nTransfer_Encoding: chunked\r\n"), Reason::BadFraming),
        (request(POST, "Transfer-Encoding: gzip, chunked\r\n"), Reason::NotImplemented),
        (request("POST / HTTP/1.0", "Transfer-Encoding: chunked\r\n"), Reason::BadFraming),
        (request("GET a.x:80 HTTP/1.1", ""), Reason::BadRequest),
        (request("GET * HTTP/1.1", ""), Reason::BadRequest),
        (request("GET /#b HTTP/1.1", ""), Reason::BadRequest),
        (request("GET http://u@a.x/ HTTP/1.1", ""), Reason::BadRequest),
        (request("G\u{e4}T / HTTP/1.1", ""), Reason::BadRequest),
        (request("GET / HTTP/1.2", ""), Reason::BadRequest),
        (request("GET /", ""), Reason::BadRequest),
        (request("GET / HTTP/1.1", "Host: a.x\r\n"), Reason::BadRequest),
        (request("GET / HTTP/1.1", " X: folded\r\n"), Reason::BadRequest),
        (request("GET / HTTP/1.1", "X : y\r\n"), Reason::BadRequest),
        (request("GET / HTTP/1.1", "X: a\rb\r\n"), Reason::BadRequest),
        (request("GET / HTTP/1.1", "X: a\0b\r\n"), Reason::BadRequest),
        (request("GET / HTTP/1.1", "X: a\n"), Reason::BadRequest),
        (request("TRACE / HTTP/1.1", "Content-Length: 5\r\n"), Reason::BadRequest),
        ("GET / HTTP/1.1\r\n\r\n".into(), Reason::BadRequest),
        ("GET / HTTP/1.1\r\nHost: a.x:y\r\n\r\n".into(), Reason::BadRequest),
        ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(), Reason::BadRequest),
    ];
    for (text, reason) in refused {
        let told = told(&(text.clone() + "helloGET / HTTP/1.1\r\nHost: a.x\r\n\r\n"));
        assert_eq!(told.service, "", "{text}");
        assert_eq!(status(&told.client), reason.codes().status, "{text}");
        assert_eq!(code(&told.client), reason.codes().code, "{text}");
        assert!(told.client.contains("\r\nConnection: close\r\n") && told.over, "{text}");
    }
    // A valid head is forwarded before the error in the body is found. The service must never
    // receive the end of that body.
    for body in ["5\nhello", "5\r\nhello\n", "x\r\n", "0\r\n\n", "0\r\nX : y\r\n\r\n", "-1\r\n"] {
        let text = chunked(body);
        let (client, over) = lawful(text.as_bytes(), |pieces| {
            let told = tell(pieces, OK, is_whole, |_| {});
            assert!(!told.service.ends_with("0\r\n\r\n"), "{text}: {}", told.service);
            (told.client, told.over)
        });
        assert_eq!((code(&client), over), ("bad_framing", true), "{text}");
    }
}

#[test]
fn malformed_pipelined_request_closes_the_connection_after_earlier_responses() {
    let good = request("GET /1 HTTP/1.1", "") + &request(POST, "Content-Length: 5\r\n") + "hello";
    let told =
        told(&(good + &request("GET /3 HTTP/1.1", "X : y\r\n") + &request("GET /4 HTTP/1.1", "")));
    let asked: Vec<_> = told.service.lines().filter(|line| line.contains(" HTTP/1.1")).collect();
    assert_eq!(asked, ["GET /1 HTTP/1.1", "POST / HTTP/1.1"]);
    let (answers, refusal) = told.client.split_at(2 * TOLD.len());
    assert_eq!(answers, TOLD.repeat(2), "earlier responses must be complete and in order");
    assert_eq!((status(refusal), code(refusal)), (400, "bad_request"));
    assert!(told.over);
}

#[test]
fn every_request_target_form_is_forwarded_with_the_right_host() {
    for (line, host, target, asked) in [
        ("GET /a%2f?b=//c HTTP/1.1", "a.x", "/a%2f?b=//c", "a.x"),
        ("GET http://a.y:80/b?c HTTP/1.1", "other.x", "/b?c", "a.y:80"),
        ("GET HTTPS://a.y?c HTTP/1.1", "other.x", "/?c", "a.y"),
        ("GET http://a.y HTTP/1.1", "", "/", "a.y"),
        ("OPTIONS * HTTP/1.1", "a.x", "*", "a.x"),
        ("OPTIONS http://a.y HTTP/1.1", "other.x", "*", "a.y"),
        ("OPTIONS http://a.y/ HTTP/1.1", "other.x", "/", "a.y"),
    ] {
        let told = told(&format!("{line}\r\nHost: {host}\r\n\r\n"));
        let method = line.split(' ').next().unwrap();
        let expected = format!("{method} {target} HTTP/1.1\r\nHost: {asked}\r\n\r\n");
        assert_eq!(bare(&told.service), expected, "{line}");
        assert!(told.service.contains(&format!("\r\nX-Forwarded-Host: {asked}\r\n")), "{line}");
        assert_eq!(told.client.contains("\r\nVary: *\r\n"), host != asked, "{line}");
        assert_eq!(told.client.replace("Vary: *\r\n", ""), TOLD, "{line}");
    }
}

#[test]
fn forwarding_loop_is_rejected_with_508() {
    let passed = |times| request("GET / HTTP/1.1", &"CDN-Loop: pico\r\n".repeat(times));
    assert_eq!(told(&passed(9)).client, TOLD);
    let told = told(&passed(10));
    assert_eq!((status(&told.client), code(&told.client)), (508, "loop_detected"));
    assert!(told.service.is_empty());
}

#[test]
fn unknown_methods_are_forwarded_unchanged() {
    for method in ["BREW", "get", "M-SEARCH", "!#$%&'*+-.^_`|~", "OPTIONS", "PATCH", "DELETE"] {
        let text = request(&format!("{method} /x HTTP/1.1"), "Content-Length: 5\r\n") + "hello";
        let told = told(&text);
        assert_eq!(bare(&told.service), text);
        assert_eq!((told.client.as_str(), told.over), (TOLD, false), "{method}");
    }
}

#[test]
fn max_forwards_counts_the_hops_of_options_and_trace_only() {
    for (line, fields, reaches) in [
        ("OPTIONS * HTTP/1.1", "Max-Forwards: 2\r\n", Some("Max-Forwards: 1")),
        ("TRACE / HTTP/1.1", "max-forwards: 1\r\n", Some("max-forwards: 0")),
        ("GET / HTTP/1.1", "Max-Forwards: 0\r\n", Some("Max-Forwards: 0")),
        ("BREW / HTTP/1.1", "Max-Forwards: x\r\n", Some("Max-Forwards: x")),
        ("TRACE / HTTP/1.1", "", Some("Host: a.x")),
        ("OPTIONS /b HTTP/1.1", "Max-Forwards: -1\r\n", None),
        ("TRACE / HTTP/1.1", "Max-Forwards: 1\r\nMax-Forwards: 1\r\n", None),
    ] {
        let told = told(&request(line, fields));
        if let Some(field) = reaches {
            assert!(told.service.contains(&format!("\r\n{field}\r\n")), "{line}");
        } else {
            assert_eq!((told.service.as_str(), code(&told.client)), ("", "bad_request"));
            assert!(told.over, "{}", told.client);
        }
        assert_eq!(told.client == TOLD, reaches.is_some(), "{}", told.client);
    }
    let last = told(&request("OPTIONS * HTTP/1.1", "Max-Forwards: 0\r\n"));
    assert_eq!(last.client, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
    assert_eq!((last.service.as_str(), last.over), ("", false));
    let secret = "Cookie: a\r\nAuthorization: b\r\nX-Pico-Endpoint: a\r\nX-Pico-Token: c\r\n";
    let last =
        told(&request("TRACE /t?u HTTP/1.1", &format!("Max-Forwards: 0\r\n{secret}X: y\r\n")));
    let seen = "TRACE /t?u HTTP/1.1\r\nHost: a.x\r\nMax-Forwards: 0\r\nX: y\r\n\r\n";
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: message/http\r\ncontent-length: {}\r\n\
         Vary: x-pico-endpoint\r\n\r\n",
        seen.len()
    );
    assert_eq!((last.service, last.client), (String::new(), head + seen));
}

#[test]
fn request_body_and_permitted_trailers_reach_the_service() {
    let length = request(POST, "Content-Length: 5\r\n") + "hello";
    assert_eq!(bare(&told(&length).service), length);
    let chunks = "2;a=\"b;c\" ; d\r\nhe\r\n03\r\nllo\r\n000\r\n\
                  X-Sum: 1\r\nContent-Length: 9\r\nHost: b\r\nX-Pico-A: b\r\nTE: c\r\n\r\n";
    let sent = request(POST, "Trailer: X-Sum\r\ntransfer-encoding: CHUNKED\r\n") + chunks;
    let whole = |text: &str| text.ends_with("0\r\nX-Sum: 1\r\n\r\n");
    let told = lawful(sent.as_bytes(), |pieces| {
        let mut told = tell(pieces, OK, whole, |_| {});
        // Each hop may choose its own chunk boundaries, so compare the decoded body.
        let (head, body) = told.service.split_once("\r\n\r\n").unwrap();
        let mut lines: Vec<_> = body.split("\r\n").collect();
        let trailers = lines.split_off(lines.iter().position(|line| *line == "0").unwrap());
        let data: String = lines.chunks(2).map(|pair| pair[1]).collect();
        told.service = format!("{head}\r\n\r\n{data}|{}", trailers.join("\r\n"));
        told
    });
    let expected = "POST / HTTP/1.1\r\nHost: a.x\r\nTrailer: X-Sum\r\n\
                    Transfer-Encoding: chunked\r\n\r\nhello|0\r\nX-Sum: 1\r\n\r\n";
    assert_eq!(bare(&told.service), expected);
    assert_eq!(told.client, TOLD);
}

#[test]
fn early_response_is_delivered_while_the_service_ignores_the_body() {
    for answer in ["413 Too Large", "200 OK"] {
        let mut way = Way::new();
        let client = way.client();
        way.say(client, request(POST, "Content-Length: 1000000\r\n").as_bytes());
        let service = way.service();
        way.agent.stuck.push(service);
        for _ in 0..20 {
            way.say(client, &[b'x'; 10_000]);
        }
        let answer = format!("HTTP/1.1 {answer}\r\nContent-Length: 2\r\n\r\nno");
        way.answer(service, answer.as_bytes());
        let heard = way.heard(client);
        assert!(heard.ends_with("\r\n\r\nno"), "{heard}");
        if answer.contains("200") {
            // After a successful response, the agent waits in case the service keeps reading the
            // body.
            way.pass(Limits::default().write_timeout);
        }
        assert!(way.node().finished.contains(&client), "expected a FIN, not a reset");
        assert!(way.agent.closed.contains(&service), "the service connection must be closed");
        way.say(client, &[b'x'; 10_000]);
        assert!(!way.node().closed.contains(&client), "the rest of the body must be discarded");
        assert_eq!((way.node().calls(), way.agent.agent.calls()), (0, 0));
    }
}

#[test]
fn request_head_within_the_limits_passes_and_a_larger_one_is_rejected() {
    let limits = Limits::default();
    let head = |name: usize, value: usize| {
        request(
            &format!("GET /{} HTTP/1.1", "x".repeat(name)),
            &format!("Y: {}\r\n", "y".repeat(value)),
        )
    };
    let spare = limits.head_bytes - head(0, 0).len();
    for (text, code_of) in [
        (head(0, spare - 1_000), ""),
        (head(0, spare + 1), "head_too_large"),
        (head(limits.head_bytes, 0), "target_too_long"),
        (request("GET / HTTP/1.1", &"Z: z\r\n".repeat(limits.head_fields)), "head_too_large"),
    ] {
        for size in [text.len(), 1_000, 997] {
            let pieces: Vec<&[u8]> = text.as_bytes().chunks(size).collect();
            let told = tell(&pieces, OK, is_whole, |_| {});
            assert_eq!(code(&told.client), code_of);
            assert_eq!(told.service.is_empty(), !code_of.is_empty());
        }
    }
}

#[test]
fn http_1_0_client_is_served_with_http_1_0_keep_alive_rules() {
    for (fields, ends, connection) in [
        ("", true, "Connection: close\r\n"),
        ("Connection: keep-alive\r\n", false, "Connection: keep-alive\r\n"),
        ("Connection: close, keep-alive\r\n", true, "Connection: close\r\n"),
    ] {
        let told = told(&request("GET / HTTP/1.0", fields));
        assert_eq!(bare(&told.service), request("GET / HTTP/1.1", ""));
        assert_eq!(told.client, TOLD.replace("\r\n\r\n", &format!("\r\n{connection}\r\n")));
        assert_eq!(told.over, ends, "{fields}");
    }
    let text = request("GET / HTTP/1.0", "");
    let service = tell(&[text.as_bytes()], OK, is_whole, |config| config.via = true).service;
    assert!(service.contains("\r\nVia: 1.0 n0\r\n"), "{service}");
}

#[test]
fn connection_close_from_the_client_is_honored_but_not_forwarded() {
    let text =
        request("GET /1 HTTP/1.1", "Connection: close\r\n") + &request("GET /2 HTTP/1.1", "");
    let told = told(&text);
    assert_eq!(
        bare(&told.service),
        request("GET /1 HTTP/1.1", ""),
        "the second request must not be forwarded"
    );
    assert_eq!(told.client, TOLD.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n"));
    assert!(told.over);
}

#[test]
fn response_timeout_starts_only_after_the_request_body_ends() {
    let (response_timeout, body_timeout) = (Duration::from_secs(2), Duration::from_mins(1));
    let limits = Limits { response_timeout, body_timeout, ..Limits::default() };
    for fields in ["Content-Length: 10\r\n", "Transfer-Encoding: chunked\r\n"] {
        let piece = |last: bool| match (fields.contains("chunked"), last) {
            (false, _) => "hello",
            (true, false) => "5\r\nhello\r\n",
            (true, true) => "5\r\nhello\r\n0\r\n\r\n",
        };
        let begin = || {
            let mut way = Way::with(|config| config.limits = Arc::new(limits.clone()));
            let client = way.client();
            way.say(client, (request(POST, fields) + piece(false)).as_bytes());
            let service = way.service();
            assert!(way.asked(service).contains("hello"));
            way.pass(body_timeout / 2);
            assert_eq!(way.heard(client), "", "no timeout may fire while the client is uploading");
            (way, client, service)
        };
        let (mut way, client, service) = begin();
        way.say(client, piece(true).as_bytes());
        way.pass(response_timeout / 2);
        way.answer(service, OK);
        assert_eq!(way.heard(client), TOLD, "{fields}");

        // The response timeout starts with the last byte of the request.
        let (mut way, client, _) = begin();
        way.say(client, piece(true).as_bytes());
        way.pass(response_timeout);
        assert_eq!(code(&way.heard(client)), "upstream_timeout", "{fields}");

        // A client that never finishes its body gets a body timeout.
        let (mut way, client, service) = begin();
        way.pass(body_timeout / 2);
        assert_eq!(code(&way.heard(client)), "body_timeout", "{fields}");
        assert!(way.agent.closed.contains(&service), "the service connection must be closed");
    }
}

#[test]
fn service_that_stops_reading_the_body_causes_a_504() {
    let limits = Limits::default();
    let mut way = Way::new();
    let client = way.client();
    way.say(client, request(POST, "Content-Length: 1000000\r\n").as_bytes());
    let service = way.service();
    way.agent.stuck.push(service);
    for _ in 0..20 {
        way.say(client, &[b'x'; 10_000]);
    }
    way.pass(limits.write_timeout);
    let heard = way.heard(client);
    assert_eq!((status(&heard), code(&heard)), (504, "upstream_timeout"));
    assert!(heard.contains("service.timeout.write"), "{heard}");
}

#[test]
fn every_request_on_a_connection_gets_a_distinct_id() {
    let (good, nameless) = (request("GET / HTTP/1.1", ""), "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    let mut way = Way::new();
    let client = way.client();
    way.say(client, good.as_bytes());
    let mut service = way.service();
    way.answer(service, OK);
    assert_eq!(way.heard(client), TOLD);
    for text in [nameless, &good, nameless, nameless, "GET /\r\n\r\n"] {
        way.say(client, text.as_bytes());
        service = way.dialled().unwrap_or(service);
        if !way.asked(service).is_empty() {
            way.answer(service, OK);
        }
        assert_ne!(status(&way.heard(client)), 0, "{text}");
    }
    way.node().eof(client);
    let ids: Vec<String> = std::mem::take(&mut way.node().log_events)
        .into_iter()
        .filter_map(
            |event| if let LogEvent::Request(request) = event { Some(request.id) } else { None },
        )
        .collect();
    let distinct: BTreeSet<&String> = ids.iter().collect();
    assert_eq!((ids.len(), distinct.len()), (6, 6), "{ids:?}");
}
