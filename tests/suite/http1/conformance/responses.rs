//! Which responses Pico accepts from services, and how it forwards them to the client.

use super::server::At;
use super::way::{OK, TOLD, Way, code, lawful, request, status};
use pico_core::id::ConnId;

/// Sends a request, and returns the harness with the client's and the service's connections.
fn asked(line: &str, fields: &str) -> (Way, At, ConnId) {
    let mut way = Way::new();
    let client = way.client();
    way.say(client, request(line, fields).as_bytes());
    let service = way.service();
    way.asked(service);
    (way, client, service)
}

/// The outcome of forwarding a response.
#[derive(PartialEq, Debug)]
struct Came {
    heard: String,
    /// Whether the client's connection and the service's connection have closed.
    over: [bool; 2],
}

/// Answers a request with `answer` and returns the outcome, which must be the same for every split
/// of the response.
fn came(line: &str, answer: &[u8]) -> Came {
    lawful(answer, |pieces| {
        let (mut way, client, service) = asked(line, "");
        for piece in pieces {
            way.answer(service, piece);
        }
        let heard = way.heard(client);
        Came { heard, over: [way.is_over(client), way.agent.closed.contains(&service)] }
    })
}

const GET: &str = "GET / HTTP/1.1";

#[test]
fn interim_responses_are_forwarded_in_order() {
    let interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 102 Processing\r\nA: b\r\n\r\n\
                   HTTP/1.1 103 Early Hints\r\nLink: <a>\r\nLink: <b>\r\n\r\nHTTP/1.1 104 \r\n\r\n\
                   HTTP/1.1 199 Own\r\n\r\n";
    let answer = [interim.as_bytes(), OK].concat();
    assert_eq!(came(GET, &answer).heard, [interim, TOLD].concat());
    // An HTTP/1.0 client gets no interim responses, because it would mistake one for the final
    // response.
    let old = came("GET / HTTP/1.0", &answer).heard;
    assert!(old.starts_with("HTTP/1.1 200 OK\r\n"), "{old}");
    // An interim response has no body, whatever its headers claim.
    let odd = b"HTTP/1.1 103 H\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n";
    let heard = came(GET, &[odd, OK].concat()).heard;
    assert_eq!(heard, ["HTTP/1.1 103 H\r\n\r\n", TOLD].concat());
}

#[test]
fn responses_to_head_and_204_and_304_have_no_body() {
    for (line, answer, kept) in [
        (GET, "HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n", ""),
        (GET, "HTTP/1.1 204 No Content\r\nTransfer-Encoding: chunked\r\n\r\n", ""),
        (GET, "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", "Content-Length: 5\r\n"),
        (
            "HEAD / HTTP/1.1",
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n",
            "Content-Length: 5\r\n",
        ),
        ("HEAD / HTTP/1.1", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", ""),
        ("HEAD / HTTP/1.1", "HTTP/1.1 404 Not Found\r\n\r\n", ""),
    ] {
        let first = answer.split_once("\r\n").unwrap().0;
        let told = came(line, answer.as_bytes());
        assert_eq!(told.heard, format!("{first}\r\n{kept}\r\n"), "{answer}");
        assert_eq!(told.over, [false, false], "both connections must stay open: {answer}");
    }
}

#[test]
fn close_delimited_response_is_chunked_for_the_client() {
    let answer = b"HTTP/1.1 200 OK\r\nX: y\r\n\r\n";
    let (head, body, over) = lawful(&[&answer[..], b"hello"].concat(), |pieces| {
        let (mut way, client, service) = asked(GET, "");
        for piece in pieces {
            way.answer(service, piece);
        }
        way.finish(service);
        let heard = way.heard(client);
        let (head, body) = heard.split_once("\r\n\r\n").unwrap();
        // Each hop may choose its own chunk boundaries, so compare the decoded body.
        let chunks: Vec<_> = body.split("\r\n").collect();
        let body: String = chunks.chunks_exact(2).map(|pair| pair[1]).collect();
        (head.to_owned(), body, [way.is_over(client), way.agent.closed.contains(&service)])
    });
    assert_eq!(head, "HTTP/1.1 200 OK\r\nX: y\r\nTransfer-Encoding: chunked");
    assert_eq!((body.as_str(), over), ("hello", [false, true]));
    // Only a FIN completes the body. A reset truncates it.
    let (mut way, client, service) = asked(GET, "");
    way.answer(service, &[&answer[..], b"hello"].concat());
    assert!(!way.heard(client).ends_with("0\r\n\r\n"));
    way.agent.lose(service);
    let heard = way.heard(client);
    assert!(!heard.contains("0\r\n\r\n") && way.is_over(client), "{heard}");
}

#[test]
fn malformed_response_causes_a_502_and_closes_the_service_connection() {
    let head = |fields: &str| format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\nhello").into_bytes();
    let nonsense: &[Vec<u8>] = &[
        b"SSH-2.0-OpenSSH_9.9\r\n\r\n".to_vec(),
        b"HTTP/2 200 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1 20 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1 2000 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1\t200 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1 200 O\x01K\r\n\r\n".to_vec(),
        b"HTTP/1.1 099 OK\r\n\r\n".to_vec(),
        b"\r\n\r\nHTTP/1.1 200 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n".to_vec(),
        b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n".to_vec(),
        head("Content-Length: 5\r\nContent-Length: 6"),
        head("Content-Length: +5"),
        head("Transfer-Encoding: gzip, chunked"),
        head("Transfer-Encoding: chunked, chunked"),
        head("X: \0"),
        head("X\u{e4}: y"),
        head(": y"),
        head("X"),
    ];
    for answer in nonsense {
        let told = came(GET, answer);
        assert_eq!(status(&told.heard), 502, "{}", answer.escape_ascii());
        assert_eq!(code(&told.heard), "bad_response", "{}", answer.escape_ascii());
        assert_eq!(told.over, [false, true], "{}", answer.escape_ascii());
    }
    for silence in [&b""[..], b"HTTP/1.1 200 O", b"HTTP/1.1 103 X\r\n\r\n"] {
        let (mut way, client, service) = asked("POST / HTTP/1.1", "");
        way.answer(service, silence);
        way.finish(service);
        let heard = way.heard(client);
        assert_eq!((status(&heard), code(&heard)), (502, "bad_response"), "{heard}");
    }
}

#[test]
fn truncated_or_malformed_response_body_never_looks_complete() {
    let chunks = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    let length = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello";
    for (answer, fin) in [
        (format!("{chunks}5\r\nhello\r\n"), true),
        (format!("{chunks}5\r\nhello\r\n0\r\n"), true),
        (format!("{chunks}5\r\nhello\n"), false),
        (format!("{chunks}5\r\nhello\r\n-1\r\n"), false),
        (format!("{chunks}5\r\nhello\r\n0\r\nX : y\r\n\r\n"), false),
        (format!("{chunks}5\r\nhello\r\n0\n\n"), false),
        (length.to_owned(), true),
    ] {
        let ends = |heard: &str| heard.ends_with("0\r\n\r\n") || heard.ends_with("hello1234");
        let (whole, over) = lawful(answer.as_bytes(), |pieces| {
            let (mut way, client, service) = asked(GET, "");
            for piece in pieces {
                way.answer(service, piece);
            }
            if fin {
                way.finish(service);
            }
            let heard = way.heard(client);
            assert!(heard.starts_with("HTTP/1.1 200 OK\r\n"), "{heard}");
            (ends(&heard), [way.is_over(client), way.agent.closed.contains(&service)])
        });
        assert_eq!((whole, over), (false, [true, true]), "{answer}");
    }
}

#[test]
fn extra_bytes_after_a_response_never_answer_another_request() {
    for more in ["x", "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nfake"] {
        let (mut way, client, service) = asked(GET, "");
        way.answer(service, &[OK, more.as_bytes()].concat());
        assert_eq!(way.heard(client), TOLD);
        assert!(way.agent.closed.contains(&service), "{more}");
        way.say(client, request(GET, "").as_bytes());
        let other = way.service();
        assert_ne!(other, service);
        way.answer(other, OK);
        assert_eq!(way.heard(client), TOLD);
    }
}

#[test]
fn closing_the_service_connection_keeps_the_client_connection_open() {
    for (answer, keeps) in [
        ("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok", false),
        ("HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok", false),
        ("HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nok", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", true),
    ] {
        let told = came(GET, answer.as_bytes());
        assert_eq!(told.heard, TOLD, "{answer}");
        assert_eq!(told.over, [false, !keeps], "{answer}");
    }
}

#[test]
fn idle_service_connection_is_reused_until_the_service_closes_it() {
    let (mut way, client, service) = asked(GET, "");
    way.answer(service, OK);
    way.heard(client);
    way.say(client, request(GET, "").as_bytes());
    assert_eq!(way.dialled(), None);
    assert!(way.asked(service).starts_with(GET), "the connection must be reused");
    // The service closed the connection before it read the request, so the agent retries on a new
    // one.
    way.finish(service);
    let other = way.service();
    assert!(way.asked(other).starts_with(GET));
    way.answer(other, OK);
    assert_eq!(way.heard(client), TOLD);
    // A POST avoids idle connections that the service might close, and is not retried.
    way.say(client, request("POST / HTTP/1.1", "Content-Length: 0\r\n").as_bytes());
    let other = way.service();
    assert!(way.asked(other).starts_with("POST"));
    way.finish(other);
    assert_eq!(way.dialled(), None);
    assert_eq!(status(&way.heard(client)), 502);
}
