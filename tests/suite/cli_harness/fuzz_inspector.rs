//! Shows and replays arbitrary requests in the inspector, and sends arbitrary bytes to its port.

use crate::inspector::{Inspector, captured};
use pico_core::agent::Message;
use pico_core::head::valid_value;
use pico_laws::choices::Choices;
use serde_json::json;

/// Checks that nothing panics, and that replaying a masked request sends the original bytes.
pub(crate) fn run(data: &[u8]) {
    let choices = &mut Choices::new(data);
    let (name, value) = *choices.pick(&FORMATS);
    let mut target = [b"/", &*text(choices, 3)].concat();
    target.retain(|byte| byte.is_ascii_graphic() && *byte != b'#');
    let other = Some(text(choices, 3)).filter(|it| it.is_ascii() && valid_value(it));
    let other = (*choices.pick(&HEADERS), other.unwrap_or_default());
    let body = if choices.chance(1, 2) { text(choices, 20) } else { choices.bytes(4096).to_vec() };
    let mut inspector = Inspector::new(1 << 20, 1 << 20);
    inspector.deliver(captured(
        1,
        &target,
        &[(name, value.as_bytes()), (other.0, &other.1)],
        &body,
    ));
    assert_eq!(inspector.get("/1?reveal")["masked"], 0);

    let shown = inspector.get("/1");
    let (headers, content) = (&shown["request"]["headers"], &shown["request"]["body"]);
    let mut edits = json!({ "target": shown["target"], "headers": headers });
    if content["editable"] == true && content["decompressed"].is_null() {
        edits["body"] = content["text"].clone();
    }
    inspector.begin("POST", "/1/replay", &edits.to_string());
    let has_placeholder = |bytes: &[u8]| bytes.windows(8).any(|part| part == b"[masked-");
    if name != "Upgrade" && ![&target, &other.1, &body].iter().any(|it| has_placeholder(it)) {
        let Some((_, Message::Replay(replay))) = inspector.sent.pop() else { panic!("{shown}") };
        assert_eq!((replay.head.target(), &replay.body), (&*target, &body));
        assert_eq!(replay.head.fields.get(other.0), Some(&*other.1));
    }
    inspector.begin("POST", "/1/replay", &String::from_utf8_lossy(choices.bytes(200)));
    inspector.begin("GET", &String::from_utf8_lossy(choices.bytes(60)), "");
    inspector.connect(choices.bytes(400));
}

/// Joins up to `most` pieces, each of which is significant to a parser or arbitrary.
fn text(choices: &mut Choices<'_>, most: usize) -> Vec<u8> {
    let mut text = Vec::new();
    for _ in 0..choices.below(most + 1) {
        let is_known = choices.chance(7, 8);
        text.extend(if is_known { choices.pick(&PIECES).as_bytes() } else { choices.bytes(8) });
    }
    text
}

const FORMATS: [(&str, &str); 9] = [
    ("Content-Type", "application/json"),
    ("Content-Type", "application/x-www-form-urlencoded"),
    ("Content-Type", "multipart/form-data; boundary=b"),
    ("Content-Type", "application/grpc"),
    ("Content-Encoding", "gzip"),
    ("Content-Encoding", "deflate"),
    ("Content-Encoding", "br"),
    ("Content-Encoding", "zstd"),
    ("Upgrade", "websocket"),
];

const HEADERS: [&str; 5] = ["cookie", "set-cookie", "authorization", "referer", "grpc-encoding"];

const PIECES: [&str; 24] = [
    "token",
    "\"secret\":",
    "\\\"token\\\":",
    "\"",
    "\\",
    "\\\"",
    "{",
    "}",
    "[",
    "]",
    ",",
    "=",
    "&",
    "?",
    "12",
    "é",
    "<password>",
    "<",
    "://a:b@",
    "Bearer ",
    "\r\n--b",
    "\r\n\r\n",
    "\r\nContent-Disposition: a; name=\"token\"",
    "eyJaaaaaaaa.bbbbbbbb.cccccccc",
];
