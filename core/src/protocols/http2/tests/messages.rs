//! Tests of the conversion between HTTP/2 messages and their HTTP/1 form.

use super::kit::{GET, List, POST, Rig, fields, goaway, reset};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::protocols::http2::frame::{END_STREAM, ErrorCode, Kind};
use crate::protocols::http2::server::{Action, Input};
use http::{Method, Version};

fn request(rig: &mut Rig) -> crate::protocols::http1::server::Request {
    let first = rig.actions().remove(0);
    let Action::Request(_, request) = first else { panic!("{first:?}") };
    request
}

#[test]
fn request_is_converted_to_its_http1_form() {
    let mut rig = Rig::new();
    let list = [
        (":method", "PUT"),
        (":scheme", "https"),
        (":path", "/p?q"),
        (":authority", "a.b:1"),
        ("cookie", "a=1"),
        ("x-some", "y"),
        ("cookie", "b=2"),
        ("cookie", ""),
        ("host", "A.b:1"),
        ("te", "trailers"),
    ];
    rig.head(1, &list, false);
    let asked = request(&mut rig);
    assert_eq!((&asked.head.method, asked.head.target()), (&Method::PUT, &b"/p?q"[..]));
    assert_eq!((asked.version, asked.end, asked.upgrade), (Version::HTTP_2, false, false));
    let same = fields(&[
        ("host", "a.b:1"),
        ("cookie", "a=1; b=2"),
        ("x-some", "y"),
        ("te", "trailers"),
        ("connection", "te"),
    ]);
    assert_eq!(asked.head.fields, same);
}

#[test]
fn response_drops_hop_by_hop_headers_and_gets_a_date() {
    let mut rig = Rig::new();
    rig.input(Input::Wall(UnixTime::from_unix(0)));
    rig.head(1, GET, true);
    rig.respond(1, 103, &[("Link", "a"), ("Content-Length", "0")], false);
    let list: List<'_> = &[
        ("Connection", "close, X-Hop"),
        ("X-Hop", "a"),
        ("Keep-Alive", "a"),
        ("Transfer-Encoding", "chunked"),
        ("Upgrade", "h2c"),
        ("Content-Type", "text/plain"),
        ("Content-Length", "5"),
    ];
    rig.respond(1, 200, list, false);
    rig.body(1, b"hel", false);
    rig.body(1, b"lo", true);
    let frames = rig.frames();
    assert_eq!(frames.len(), 4, "{frames:?}");
    let texts = |list: Vec<(alloc::string::String, alloc::string::String)>| {
        list.into_iter().map(|(name, value)| alloc::format!("{name}: {value}")).collect::<Vec<_>>()
    };
    let interim = rig.read(&frames[0]);
    assert_eq!(texts(interim), [":status: 103", "link: a"]);
    let last = rig.read(&frames[1]);
    assert_eq!(
        texts(last),
        [
            ":status: 200",
            "content-type: text/plain",
            "content-length: 5",
            "date: Thu, 01 Jan 1970 00:00:00 GMT"
        ]
    );
    assert_eq!((&frames[2].payload[..], frames[2].flags), (&b"hel"[..], 0));
    assert_eq!((&frames[3].payload[..], frames[3].flags), (&b"lo"[..], END_STREAM));
    let actions = rig.actions();
    assert_eq!(actions[1..], [Action::Taken(1, 5), Action::Finished(1)]);
}

#[test]
fn trailers_pass_in_both_directions_without_forbidden_fields() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.data(1, b"body", false);
    rig.head(1, &[("x-sum", "1"), ("content-length", "4")], true);
    rig.actions();
    rig.input(Input::Credit(1, 3));
    rig.input(Input::Credit(1, 3));
    let data = Action::Data { stream: 1, bytes: b"body"[..].into(), end: false };
    assert_eq!(rig.actions(), [data, Action::Trailers(1, fields(&[("x-sum", "1")]))]);
    rig.respond(1, 200, &[], false);
    rig.body(1, b"a", false);
    rig.input(Input::Trailers(1, fields(&[("X-Sum", "2"), ("Host", "a")])));
    let frames = rig.frames();
    assert_eq!(
        frames.iter().map(|f| f.kind).collect::<Vec<_>>(),
        [Kind::Headers, Kind::Data, Kind::Headers]
    );
    rig.read(&frames[0]);
    assert_eq!(rig.read(&frames[2]), [("x-sum".into(), "2".into())]);
    assert_eq!(frames[2].flags & END_STREAM, END_STREAM);
    assert_eq!(rig.actions().last(), Some(&Action::Finished(1)));
    // Trailers with `grpc-status` are gRPC metadata, so `location` is kept.
    rig.head(3, GET, true);
    rig.respond(3, 200, &[], false);
    let said = [("grpc-status", "0"), ("location", "a"), ("content-length", "1"), ("te", "a")];
    rig.input(Input::Trailers(3, fields(&said)));
    let frames = rig.frames();
    rig.read(&frames[0]);
    let names: Vec<_> = rig.read(&frames[1]).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["grpc-status", "location"]);
}

#[test]
fn extended_connect_is_converted_to_a_websocket_upgrade() {
    let mut rig = Rig::new();
    let list = [
        (":method", "CONNECT"),
        (":protocol", "websocket"),
        (":scheme", "https"),
        (":path", "/chat"),
        (":authority", "a"),
        ("sec-websocket-version", "13"),
    ];
    rig.head(1, &list, false);
    let asked = request(&mut rig);
    assert_eq!((&asked.head.method, asked.upgrade, asked.end), (&Method::GET, true, false));
    assert!(asked.head.fields.has_token("upgrade", "websocket"));
    assert_eq!(asked.head.fields.get("sec-websocket-key").map(<[u8]>::len), Some(24));
    // No data is delivered before the upgrade is accepted.
    rig.data(1, b"early", false);
    rig.input(Input::Credit(1, 100));
    assert_eq!(rig.actions(), []);
    let accept =
        [("Upgrade", "websocket"), ("Sec-WebSocket-Accept", "x"), ("Connection", "Upgrade")];
    rig.respond(1, 101, &accept, false);
    let early = Action::Data { stream: 1, bytes: b"early"[..].into(), end: false };
    assert_eq!(rig.actions(), [early]);
    let frames = rig.frames();
    assert_eq!(rig.read(&frames[0]), [(":status".into(), "200".into())]);
    // Each direction of the WebSocket closes independently.
    rig.body(1, b"bye", true);
    assert_eq!(rig.frames().len(), 1);
    assert_eq!(rig.actions(), [Action::Taken(1, 3)]);
    rig.data(1, b"", true);
    let last = Action::Data { stream: 1, bytes: b""[..].into(), end: true };
    assert_eq!(rig.actions(), [last, Action::Finished(1)]);
}

/// Returns the fields of a valid GET request, except the one named `without`, followed by the
/// fields in `more`.
fn changed<'a>(without: &str, more: List<'a>) -> Vec<(&'a str, &'a str)> {
    let kept = GET.iter().filter(|(name, _)| *name != without);
    kept.chain(more).copied().collect()
}

#[test]
fn malformed_requests_are_reset_and_unacceptable_requests_get_an_error_status() {
    let reset_by: [(&str, List<'_>); 26] = [
        ("", &[("X-Upper", "a")]),
        ("", &[("connection", "close")]),
        ("", &[("keep-alive", "a")]),
        ("", &[("proxy-connection", "a")]),
        ("", &[("transfer-encoding", "chunked")]),
        ("", &[("upgrade", "a")]),
        ("", &[("te", "gzip")]),
        ("", &[("x y", "a")]),
        ("", &[("", "a")]),
        ("", &[("x", "a\r\nb: c")]),
        ("", &[("x", "a\0")]),
        ("", &[("x", "a"), (":path", "/")]),
        ("", &[(":path", "/")]),
        ("", &[(":other", "a")]),
        ("", &[(":status", "200")]),
        ("", &[("host", "b")]),
        ("", &[("host", "a"), ("host", "a")]),
        ("", &[("content-length", "1")]),
        (":method", &[]),
        (":scheme", &[]),
        (":path", &[]),
        (":path", &[(":path", "")]),
        (":path", &[(":path", "http://a/")]),
        (":authority", &[(":authority", "user@a")]),
        (":authority", &[(":protocol", "websocket")]),
        (":method", &[(":method", "CONNECT")]),
    ];
    for (without, more) in reset_by {
        let mut rig = Rig::new();
        rig.head(1, &changed(without, more), true);
        assert_eq!(rig.actions(), [], "{without} {more:?}");
        assert_eq!(rig.machine.take_violations().len(), 1, "{without} {more:?}");
        assert_eq!(rig.ended(), [reset(1, ErrorCode::Protocol)], "{without} {more:?}");
    }
    let long = "x".repeat(70_000);
    let answered: [(&str, List<'_>, Reason); 10] = [
        ("", &[("content-length", "a")], Reason::BadFraming),
        ("", &[("content_length", "1")], Reason::BadFraming),
        (":authority", &[], Reason::BadRequest),
        (":scheme", &[(":scheme", "ftp")], Reason::BadRequest),
        (":path", &[(":path", "/#a")], Reason::BadRequest),
        (":path", &[(":path", "*")], Reason::BadRequest),
        (":path", &[(":path", "/a b")], Reason::BadRequest),
        ("", &[("x", &long)], Reason::HeadTooLarge),
        (":path", &[(":path", &long)], Reason::TargetTooLong),
        (":method", &[(":method", "CONNECT"), (":protocol", "ip")], Reason::NotImplemented),
    ];
    for (without, more, reason) in answered {
        let mut rig = Rig::new();
        let block = rig.block(&changed(without, more));
        let mut parts = block.chunks(16_384).peekable();
        let mut kind = Kind::Headers;
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { 5 } else { 1 };
            let flags = if kind == Kind::Headers { flags } else { flags & 4 };
            rig.send(kind, flags, 1, part);
            kind = Kind::Continuation;
        }
        assert_eq!(rig.actions(), [Action::Malformed(1, reason)], "{without}");
        rig.respond(1, reason.codes().status, &[], true);
        assert_eq!(rig.frames().len(), 1);
        assert_eq!(rig.actions(), [Action::Finished(1)]);
        // The rejected header block was still decoded, so the next block can depend on it.
        rig.head(3, GET, true);
        assert!(matches!(rig.actions()[..], [Action::Request(3, _)]));
    }
    let mut rig = Rig::new();
    rig.head(1, &[(":method", "CONNECT"), (":authority", "a:1")], true);
    assert_eq!(rig.actions(), [Action::Malformed(1, Reason::NotImplemented)]);
}

#[test]
fn response_to_head_never_has_a_body() {
    for more in [&[][..], &[("content-length", "a")]] {
        let mut rig = Rig::new();
        let mut list = vec![(":method", "HEAD")];
        list.extend(changed(":method", more));
        rig.head(1, &list, true);
        rig.actions();
        rig.respond(1, 400, &[("Content-Length", "5")], false);
        rig.body(1, b"hello", true);
        let frames = rig.frames();
        assert_eq!((frames.len(), frames[1].payload.len(), frames[1].flags), (2, 0, END_STREAM));
        assert_eq!(rig.actions(), [Action::Taken(1, 5), Action::Finished(1)]);
    }
}

#[test]
fn a_path_that_is_not_ascii_is_escaped() {
    let mut rig = Rig::new();
    rig.head(1, &changed(":path", &[(":path", "/\u{e9}")]), true);
    assert_eq!(request(&mut rig).head.target(), b"/%C3%A9");
}

#[test]
fn body_that_contradicts_content_length_resets_the_stream() {
    let list: Vec<(&str, &str)> = [POST, &[("content-length", "5")]].concat();
    for (bytes, end) in [(&b"hell"[..], true), (b"hello!", false)] {
        let mut rig = Rig::new();
        rig.head(1, &list, false);
        rig.actions();
        rig.data(1, bytes, end);
        assert_eq!(rig.actions(), [Action::Canceled(1, Reason::ProtocolError)]);
        assert_eq!(rig.machine.take_violations().len(), 1);
        assert_eq!(rig.ended(), [reset(1, ErrorCode::Protocol)]);
    }
    for (said, end) in [(&b"hell"[..], true), (b"hello!", false)] {
        let mut rig = Rig::new();
        rig.head(1, GET, true);
        rig.actions();
        rig.respond(1, 200, &[("Content-Length", "5")], false);
        rig.body(1, said, end);
        assert_eq!(rig.actions(), [Action::Canceled(1, Reason::BadResponse)]);
        assert_eq!(rig.ended(), [reset(1, ErrorCode::Internal)]);
    }
}

#[test]
fn hpack_decoding_error_closes_the_connection() {
    let mut rig = Rig::new();
    rig.send(Kind::Headers, 5, 1, &[0x80]);
    assert_eq!(rig.ended(), [goaway(ErrorCode::Compression)]);
    assert_eq!(rig.actions(), vec![Action::Finish]);
    rig.input(Input::Eof);
    assert_eq!(rig.actions(), [Action::Closed(Reason::BadFrame)]);
}

#[test]
fn whitespace_around_values_is_removed_in_both_directions() {
    let mut rig = Rig::new();
    let padded = [(":authority", "a "), ("x", " \ta b "), ("y", " "), ("content-length", "0 ")];
    let cookies = [("cookie", "a=1; "), ("cookie", " b=2"), ("te", "trailers ")];
    rig.head(1, &changed(":authority", &[&padded[..], &cookies].concat()), false);
    let trimmed = [("host", "a"), ("x", "a b"), ("y", ""), ("content-length", "0")];
    let others = [("cookie", "a=1;; b=2"), ("te", "trailers"), ("connection", "te")];
    assert_eq!(request(&mut rig).head.fields, fields(&[&trimmed[..], &others].concat()));
    rig.head(1, &[("x-sum", "1 ")], true);
    assert_eq!(rig.actions(), [Action::Trailers(1, fields(&[("x-sum", "1")]))]);
    rig.respond(1, 200, &[("X", " a ")], true);
    let frames = rig.frames();
    assert_eq!(rig.read(&frames[0])[1], ("x".into(), "a".into()));
}

#[test]
fn requests_that_http_1_serves_are_not_rejected() {
    let websocket = [(":method", "CONNECT"), (":protocol", "websocket"), ("content-length", "0")];
    let served: [(&str, List<'_>); 5] = [
        ("", &[("host", "a:80")]),
        ("", &[("cookie", "a=1"); 150]),
        ("", &[("x", "1"); 100]),
        (":method", &[(":method", "TRACE")]),
        (":method", &websocket),
    ];
    for (without, more) in served {
        let mut rig = Rig::with(Limits { head_bytes: 1000, head_fields: 100, ..Limits::default() });
        rig.head(1, &changed(without, more), false);
        assert!(matches!(rig.actions()[..], [Action::Request(1, _)]), "{more:?}");
    }
    let rejected: [(&str, List<'_>); 4] = [
        ("", &[("host", "a:443")]),
        ("", &[("cookie", "a=1"); 200]),
        ("", &[("x", "1"); 101]),
        (":path", &[(":path", "/ ")]),
    ];
    for (without, more) in rejected {
        let mut rig = Rig::with(Limits { head_bytes: 1000, head_fields: 100, ..Limits::default() });
        rig.head(1, &changed(without, more), true);
        assert!(matches!(rig.actions()[..], [] | [Action::Malformed(..)]), "{more:?}");
    }
    let mut rig = Rig::new();
    rig.head(1, &changed(":method", &[(":method", "TRACE")]), false);
    rig.data(1, b"body", true);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::Protocol)]);
}
