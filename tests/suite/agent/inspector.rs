//! The inspector's API (`spec/inspector.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use data_encoding::BASE64;
use pico_core::agent::Message;
use pico_core::id::WorkerId;
use pico_core::internal::capture::ServiceTls;
use pico_tests::inspector::{Inspector, captured};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn with_request(target: &str, headers: &[(&str, &str)], body: &[u8]) -> Inspector {
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    inspector.deliver(captured(1, target.as_bytes(), &headers, body));
    inspector
}

fn body(header: (&str, &str), bytes: &[u8]) -> Value {
    with_request("/", &[header], bytes).get("/1")["request"]["body"].take()
}

/// Returns the status and the error code of a request without a body.
fn send(inspector: &mut Inspector, start: &str, header: &str) -> (u16, Value) {
    let head = format!("{start} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n");
    let conn = inspector.connect(head.as_bytes());
    let (status, mut body) = inspector.response(conn).unwrap();
    (status, body["code"].take())
}

/// The method and path of each kind of request that reads or changes the captured requests.
const ACTIONS: [(&str, &str); 5] = [
    ("GET", "/api/requests"),
    ("GET", "/api/requests/1?reveal=true"),
    ("POST", "/api/requests/1/replay"),
    ("DELETE", "/api/requests/1"),
    ("DELETE", "/api/requests"),
];

#[test]
fn another_account_is_refused_without_the_whole_key() {
    let mut inspector = Inspector::with_strangers();
    inspector.deliver(captured(1, b"/", &[], b""));
    inspector.sent.clear();
    let key = format!("/{}", Inspector::KEY);
    for prefix in ["", "/", &key[..32], &format!("{}0", &key[..32]), "/app.js/.."] {
        for (method, path) in ACTIONS.into_iter().chain([("GET", "/")]) {
            let refusal = send(&mut inspector, &format!("{method} {prefix}{path}"), "");
            assert_eq!(refusal, (403, json!("key_required")), "{prefix}{path}");
        }
    }
    assert!(inspector.sent.is_empty());
    for path in ["", "/", "/api/requests/1"] {
        assert_eq!(send(&mut inspector, &format!("GET {key}{path}"), "").0, 200, "{path}");
    }
}

#[test]
fn request_for_another_run_of_the_agent_is_refused() {
    let mut inspector = with_request("/", &[], b"");
    inspector.sent.clear();
    for (method, path) in ACTIONS {
        let refusal = send(&mut inspector, &format!("{method} {path}"), "X-Pico-Started-Ms: 1\r\n");
        assert_eq!(refusal, (409, json!("restarted")), "{method} {path}");
    }
    assert!(inspector.sent.is_empty());
    let current = format!("X-Pico-Started-Ms: {}\r\n", inspector.get("")["started_ms"]);
    assert_eq!(send(&mut inspector, "GET /api/requests/1", &current).0, 200);
}

fn ids(list: &Value) -> Vec<u64> {
    list["requests"].as_array().unwrap().iter().map(|it| it["id"].as_u64().unwrap()).collect()
}

#[test]
fn inspector_refuses_foreign_hosts_cross_origin_and_proxied_requests() {
    for (headers, status) in [
        ("Host: 127.0.0.1:4040", 204),
        ("Host: LOCALHOST:9\r\nOrigin: http://localhost:9\r\nSec-Fetch-Site: same-origin", 204),
        ("Host: rebound.example:4040", 403),
        ("Host: localhost.example", 403),
        ("Host: 127.0.0.1.example", 403),
        ("Host:", 403),
        ("Host: localhost:4040\r\nOrigin: http://localhost:3000", 403),
        ("Host: localhost:4040\r\nOrigin: null", 403),
        ("Host: localhost:4040\r\nSec-Fetch-Site: same-site", 403),
        ("Host: localhost:4040\r\nX-Forwarded-For: 127.0.0.1", 403),
    ] {
        let mut inspector = with_request("/", &[], b"");
        let conn = inspector
            .connect(format!("DELETE /api/requests HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        assert_eq!(inspector.response(conn).unwrap().0, status, "{headers}");
        assert_eq!(inspector.get("")["total"], u8::from(status == 403));
    }
}

#[test]
fn requests_are_filtered_paged_and_deleted() {
    let mut inspector = with_request("/hooks/a?x=caf%C3%A9", &[("X-Kind", "push")], b"Needle");
    inspector.deliver(captured(2, b"/other", &[("Upgrade", b"echo")], b""));
    for (query, expected) in [
        ("", &[2, 1][..]),
        ("limit=1", &[2]),
        ("before=2", &[1]),
        ("path=/hooks&method=post&endpoint=a", &[1]),
        ("endpoint=b", &[]),
        ("status=1xx", &[2]),
        ("status=200", &[1]),
        ("status=error", &[]),
        ("min_ms=1", &[]),
        ("q=needle", &[1]),
        ("q=PUSH", &[1]),
        ("q=caf%C3%A9", &[1]),
    ] {
        assert_eq!(ids(&inspector.get(&format!("?{query}"))), expected, "{query}");
    }
    for (method, rest, status) in [
        ("GET", "?limit=0", 400),
        ("GET", "?stauts=200", 400),
        ("DELETE", "?status=200", 400),
        ("GET", "/1/replay", 405),
        ("GET", "/3", 404),
        ("DELETE", "/1", 204),
        ("DELETE", "/1", 404),
    ] {
        let conn = inspector.begin(method, rest, "");
        assert_eq!(inspector.response(conn).unwrap().0, status, "{method} {rest}");
    }
    assert_eq!(ids(&inspector.get("")), [2]);
}

#[test]
fn search_finds_decoded_text() {
    let gzip = BASE64.decode(GZIP.as_bytes()).unwrap();
    for (header, body, query) in [
        (("Content-Type", "application/x-www-form-urlencoded"), &b"a=b+%C3%A9"[..], "b+%C3%A9"),
        (("Content-Encoding", "gzip"), &gzip[..], "%22n%22:+1"),
        (("A", "b"), &br#"["caf\u00e9"]"#[..], "caf%C3%A9"),
        (("Upgrade", "websocket"), &b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58"[..], "hello"),
        (("Host", "shop.example"), &[][..], "host:+shop.example"),
        (("Host", "shop.example"), &[][..], "http://shop.example/"),
        (("X-Forwarded-Host", "shop.example"), &[][..], "shop.example/"),
        (("A", "b"), &[][..], "localhost:3000"),
    ] {
        let mut inspector = with_request("/", &[header], body);
        assert_eq!(ids(&inspector.get(&format!("?q={query}"))), [1], "{query}");
        assert!(ids(&inspector.get(&format!("?q={query}x"))).is_empty(), "{query}");
    }
}

const GZIP: &str = "H4sIAAAAAAAAA6tWKsnPTs1TslIqNk4uSi1R0lHKU7IyrAUA+kkiyxgAAAA=";

#[test]
fn edit_keeps_the_encoding_and_the_bytes_of_other_headers() {
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    let headers: [(_, &[u8]); 2] = [("X-Name", b"caf\xe9"), ("Content-Encoding", b"gzip")];
    inspector.deliver(captured(1, b"/", &headers, &BASE64.decode(GZIP.as_bytes()).unwrap()));
    let headers = inspector.get("/1")["request"]["headers"].take();
    let edits = json!({ "headers": headers, "body": "edited", "compress": true });
    inspector.begin("POST", "/1/replay", &edits.to_string());
    let Some((_, Message::Replay(replay))) = inspector.sent.pop() else { panic!() };
    assert_eq!(replay.head.fields.get("x-name"), Some(&b"caf\xe9"[..]));
    assert_eq!(replay.head.fields.get("content-encoding"), Some(&b"gzip"[..]));
    let sent = body(("Content-Encoding", "gzip"), &replay.body);
    assert_eq!(json!([sent["text"], sent["decompressed"]]), json!(["edited", 6]));

    let edits = json!({ "headers": [["Content-Encoding", "br"]], "body": "", "compress": true });
    let conn = inspector.begin("POST", "/1/replay", &edits.to_string());
    assert_eq!(inspector.response(conn).unwrap().0, 400);
}

#[test]
fn curl_command_pipes_a_large_text_as_text() {
    let text = "a b\n".repeat(20_000);
    let command = with_request("/", &[], text.as_bytes()).get("/1")["curl"].take();
    assert!(command.as_str().unwrap().starts_with(&format!("printf %s '{text}' |\ncurl ")));
}

#[test]
fn curl_command_has_the_tls_settings_of_the_service() {
    let mut message = captured(1, b"/", &[], b"");
    let Message::Captured(_, batch) = &mut message else { panic!() };
    let start = batch.updates.get_mut(&1).unwrap().start.as_mut().unwrap();
    start.origin = Some("https://[::1]".into());
    start.tls = Some(Arc::new(ServiceTls {
        is_insecure: true,
        server_name: Some("app.test".into()),
        root_cas: Some("/ca".into()),
        cert: Some("/a:b".into()),
        key: None,
    }));
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    inspector.deliver(message);
    let command = inspector.get("/1")["curl"].take();
    let options =
        r"-k --cacert '/ca' --cert '/a\:b' --connect-to '::[::1]:443' 'https://app.test/'";
    assert!(command.as_str().unwrap().contains(options), "{command}");
}

#[test]
fn long_poll_returns_on_a_matching_change_or_a_deletion() {
    let mut inspector = with_request("/hook", &[], b"");
    let since = inspector.get("")["version"].take();
    let [hook, idle] = ["hook", "idle"]
        .map(|path| inspector.begin("GET", &format!("?since={since}&path=/{path}"), ""));
    inspector.deliver(captured(2, b"/hook", &[], b""));
    inspector.wait(Duration::from_secs(1));
    assert_eq!(ids(&inspector.response(hook).unwrap().1), [2]);
    assert_eq!(inspector.response(idle), None);
    inspector.begin("DELETE", "", "");
    assert_eq!(inspector.response(idle).unwrap().1["total"], 0);
}

#[test]
fn the_oldest_requests_of_all_workers_are_discarded_to_bound_the_memory() {
    let mut inspector = Inspector::new(10_000, 100_000);
    for number in 0..40 {
        let Message::Captured(_, batch) = captured(number / 2, b"/", &[], &[b'a'; 10_000]) else {
            panic!()
        };
        inspector.deliver(Message::Captured(WorkerId((number % 2).try_into().unwrap()), batch));
        assert!(inspector.get("")["bytes"].as_u64().unwrap() <= 100_000);
    }
    assert_eq!(ids(&inspector.get("")), [40, 39, 38, 37]);
}

#[test]
fn credentials_appear_nowhere_until_they_are_revealed() {
    let (json, form) = ("application/json", "application/x-www-form-urlencoded");
    let multipart =
        "--b\r\nContent-Disposition: form-data; name=\"password\"\r\n\r\nS3CR3T\r\n--b--";
    let headers = [
        ("Authorization", "Bearer S3CR3T"),
        ("Authorization", "S3CR3T"),
        ("Cookie", "a=S3CR3T; S3CR3T"),
        ("Set-Cookie", "id=S3CR3T; Path=/"),
        ("X-API-Key", "S3CR3T"),
        ("X-Hub-Signature-256", "sha256=S3CR3T"),
        ("Referer", "https://me:S3CR3T@a/?code=S3CR3T#access_token=S3CR3T"),
    ];
    let bodies = [
        (
            json,
            r#"{"user": {"accessToken" : "a\"S3CR3T", "pin": 53074, "secrets": {"a": ["S3CR3T"]}}}"#,
        ),
        (
            json,
            r#"{"payload": "{\"api_key\":\"a\\\"S3CR3T\"}", "url": "/?token=S3CR3T", "password": "S3CR3T"#,
        ),
        (json, r#"["eyJhbGciOiJub25lIn0.S3CR3T.x", "sk_live_0000000000S3CR3T", "Bearer S3CR3T"]"#),
        (json, r#"{"dsn":"postgres:\/\/u:S3CR3T@db","user[password]":"S3CR3T"}"#),
        (
            json,
            r#"["a\nBearer S3CR3T", "\tghp_0000000000S3CR3T", "\npwd=S3CR3T", "a\\token=S3CR3T"]"#,
        ),
        (json, r#"["\/?a=1\u0026code=S3CR3T", "\u0020Bearer S3CR3T", "user[token][]=S3CR3T"]"#),
        (json, r#"{"query":"mutation { login(name: \"a\", password: \"S3CR3T\") }"}"#),
        (
            json,
            r#"{"tokens": ["S3CR3T"], "apiKeys": [{"a": "S3CR3T"}], "access_tokens": "S3CR3T"}"#,
        ),
        (
            json,
            r#"["{\"tokens\":[\"S3CR3T\"]}", "a: b\npassword: S3CR3T", "\"pin\":[", {"pw": "S3CR3T"}]"#,
        ),
        (
            "text/yaml",
            "password: a S3CR3T\r\ndb:\n- token: |\n    S3CR3T\n\n    S3CR3T\n  a: {pw: S3CR3T}",
        ),
        ("text/yaml", "api_keys:\n- S3CR3T\n- S3CR3T\nsecrets:\n  db: S3CR3T\ntokens: [S3CR3T]"),
        ("text/toml", "password = \"S3CR3T\"\ntoken = S3CR3T"),
        ("application/graphql", r#"{ login(password:"S3CR3T") }"#),
        (form, "user%5Bpassword%5D=a;S3CR3T&payload=%7B%22token%22%3A%22S3CR3T%22%7D"),
        ("text/xml", r#"<a token="S3CR3T"><ws:Password type="x">S3CR3T</ws:Password></a>"#),
        ("text/plain", "pico login pico1aeabq2duoryhgS3CR3T"),
        ("text/event-stream", "data: {\"client_secret\":\"S3CR3T\"}\n\n"),
        ("multipart/form-data; boundary=b", multipart),
    ];
    let cases = headers.map(|header| ("/", header, "")).into_iter();
    let cases = cases.chain(bodies.map(|(kind, body)| ("/", ("Content-Type", kind), body)));
    for (target, header, body) in cases.chain([("/?a=1&api_key=S3CR3T", ("A", "b"), "")]) {
        let mut inspector = with_request(target, &[header], body.as_bytes());
        let shown = inspector.get("/1");
        let piped = shown["curl"].as_str().unwrap().strip_prefix("printf %s '");
        let piped = BASE64.decode(piped.map_or("", |it| it.split('\'').next().unwrap()).as_bytes());
        let all = format!("{shown}{}{}", inspector.get(""), piped.unwrap().escape_ascii());
        assert!(
            !all.contains("S3CR3T") && !all.contains("53074") && !all.contains("base64\":"),
            "{all}"
        );
        assert!(inspector.get("/1?reveal=true").to_string().contains("S3CR3T"));
    }
}

#[test]
fn ordinary_values_are_not_masked() {
    let text = concat!(
        r#"{"author":"a","max_tokens":9,"token_type":"bearer","key":"k","code":1,"secret":null,"#,
        r#""label":"Your password: ","Token:":"a\n","query":"query($password: String)","tokens":9}"#,
        "\ntokens: 9\nsecret: null\nEnter the password: twice"
    );
    let headers = [("Idempotency-Key", "1"), ("Access-Control-Allow-Credentials", "true")];
    let shown =
        with_request("/?page=2&keyword=a&max_tokens=9", &headers, text.as_bytes()).get("/1");
    assert_eq!(json!([shown["masked"], shown["request"]["body"]["text"]]), json!([0, text]));
}

#[test]
fn forms_are_split_into_their_fields() {
    let form = body(("Content-Type", "application/x-www-form-urlencoded"), b"a+b=%C3%A9&c");
    assert_eq!(
        json!([form["parts"][0]["name"], form["parts"][0]["text"], form["parts"][1]["name"]]),
        json!(["a b", "é", "c"])
    );
    let bytes = b"--b\r\ncontent-disposition: form-data; filename=\"a;b\"; name=\"f\"\r\n\r\n\0\x01\r\n--b\r\n\r\ncut";
    let parts = &body(("Content-Type", "multipart/form-data; boundary=\"b\""), bytes)["parts"];
    assert_eq!(
        json!([parts[0]["name"], parts[0]["filename"], parts[0]["base64"], parts[1]["text"]]),
        json!(["f", "a;b", "AAE=", "cut"])
    );
}

#[test]
fn bodies_are_decompressed_up_to_a_size_limit() {
    let decoded = |encoding, bytes: &[u8]| body(("Content-Encoding", encoding), bytes);
    let sample = |text: &str| BASE64.decode(text.as_bytes()).unwrap();
    let zstd = |window: u8, blocks: &[u8]| [b"\x28\xb5\x2f\xfd\0", &[window][..], blocks].concat();
    for (encoding, bytes) in [
        ("gzip", sample(GZIP)),
        ("deflate", sample("eJyrVirJz07NU7JSKjZOLkotUdJRylOyMqwFAGL0B3k=")),
        ("deflate", sample("q1Yqyc9OzVOyUio2Ti5KLVHSUcpTsjKsBQA=")),
        ("BR", sample("iwuAeyJ0b2tlbiI6InMzY3JldCIsIm4iOjF9Aw==")),
        ("gzip, br", sample("ixWAH4sIAAAAAAAAA6tWKsnPTs1TslIqNk4uSi1R0lHKU7IyrAUA+kkiyxgAAAAD")),
        ("zstd", zstd(0, b"\xc1\0\0{\"token\":\"s3cret\",\"n\":1}")),
    ] {
        let body = decoded(encoding, &bytes);
        assert_eq!(
            json!([body["text"], body["warning"]]),
            json!([r#"{"token":"[masked-1]","n":1}"#, null]),
            "{encoding}"
        );
        assert!(decoded(encoding, &bytes[..bytes.len() / 2])["warning"].is_string(), "{encoding}");
    }
    // Each block repeats a zero byte 128 Ki times, which makes 12 GiB in total.
    let blocks = b"\x02\0\x10\0".repeat(100_000);
    let mut bomb = Inspector::new(1 << 20, 1 << 22);
    let Message::Captured(worker, mut batch) =
        captured(1, b"/", &[("Content-Encoding", b"zstd")], &zstd(0x38, &blocks))
    else {
        panic!()
    };
    batch.updates.values_mut().for_each(|update| update.progress.response_head = None);
    bomb.deliver(Message::Captured(worker, batch));
    assert_eq!(bomb.get("/1")["request"]["body"]["decompressed"], 4 << 20);
    // These ask for a window of 1 GiB.
    let large = sample("ER4uAAJ7InRva2VuIjoiczNjcmV0IiwibiI6MX0D");
    for (encoding, bytes) in [("zstd", zstd(0xa0, &blocks[..400])), ("br", large)] {
        let body = decoded(encoding, &bytes);
        assert!(body["decompressed"].is_null() && body["warning"].is_string(), "{encoding}");
    }
}

#[test]
fn outer_encoding_cannot_multiply_the_work_of_an_inner_one() {
    // Each zstd block repeats a zero byte 128 Ki times.
    let zeros = [b"\x28\xb5\x2f\xfd\0\x38", &b"\x02\0\x10\0".repeat(2)[..], b"\x03\0\x10\0"];
    for inner in ["gzip", "deflate", "br", "zstd"] {
        let body = body(("Content-Encoding", &format!("{inner}, zstd")), &zeros.concat());
        assert!(body["warning"].as_str().unwrap().contains("compressed again"), "{inner}");
    }
}

#[test]
fn grpc_messages_are_decompressed_until_one_fails() {
    let valid = b"\x01\0\0\0\x0a\x28\xb5\x2f\xfd\0\0\x09\0\0a";
    let bytes = [&valid[..], b"\x01\0\0\0\x01x", valid].concat();
    let headers = [("Content-Type", "application/grpc"), ("grpc-encoding", "zstd")];
    let parts = with_request("/", &headers, &bytes).get("/1")["request"]["body"]["parts"].take();
    assert_eq!(
        json!([parts[0]["text"], parts[1]["name"], parts[2]["name"]]),
        json!(["a", "compressed", "compressed"])
    );
}

#[test]
fn credentials_beyond_the_limit_share_one_placeholder_that_a_replay_restores() {
    for (kind, start, item, end) in [
        ("application/json", r#"{"password":["#, "1,", r#""S3CR3T"]}"#),
        ("application/x-www-form-urlencoded", "", "pw=1&", "pw=S3CR3T"),
    ] {
        let sent = [start, &item.repeat(21_000), end].concat();
        let mut inspector = with_request("/", &[("Content-Type", kind)], sent.as_bytes());
        let body = inspector.get("/1")["request"]["body"].take();
        let text = body["text"].as_str().unwrap();
        assert_eq!(text.matches("[masked-").count(), 20_001, "{kind}");
        assert!(!text.contains("S3CR3T") && body["warning"].is_string(), "{kind}");
        inspector.begin("POST", "/1/replay", &json!({ "body": text }).to_string());
        let Some((_, Message::Replay(replay))) = inspector.sent.pop() else { panic!("{kind}") };
        assert!(replay.body == sent.as_bytes(), "{kind}");
    }
}

#[test]
fn text_that_grows_as_json_is_shown_only_in_part() {
    // Each zstd block repeats the escape character 128 Ki times.
    let blocks = b"\x02\0\x10\x1b".repeat(12);
    let bytes = [b"\x28\xb5\x2f\xfd\0\x38", &blocks[..], b"\x03\0\x10\x1b"].concat();
    let mut message = captured(1, b"/", &[("Content-Encoding", b"zstd")], &bytes);
    let Message::Captured(_, batch) = &mut message else { panic!() };
    batch.updates.values_mut().for_each(|update| update.progress.response_head = None);
    let mut inspector = Inspector::new(1 << 20, 1 << 22);
    inspector.deliver(message);
    let body = inspector.get("/1?reveal=true")["request"]["body"].take();
    assert!(body["text"].as_str().unwrap().len() * 6 <= 9 << 20);
    assert!(body["editable"] == false && body["warning"].is_string());
}
