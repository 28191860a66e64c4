//! Generates requests and responses, both valid and subtly malformed.

use super::words::{
    ANSWER_FIELDS, CHUNKS, GRANTS, HOSTS, INTERIM, LASTS, METHODS, ODD_CHUNKS, ODD_FIELDS,
    ODD_FRAMINGS, ODD_GRANTS, ODD_HOSTS, ODD_LASTS, ODD_LINE_ENDS, ODD_METHODS, ODD_OFFERED_BY,
    ODD_OFFERS, ODD_STATUSES, ODD_TARGETS, ODD_VERSIONS, OFFERS, OK, PREFACE, REQUEST_FIELDS,
    STATUSES, TARGETS, TRAILERS,
};
use pico_laws::choices::Choices;
use pico_sim::chain::{Answer, Say, Script};
use std::time::Duration;

/// The traffic of one client connection.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    /// All bytes that the client sends.
    pub(crate) said: Vec<u8>,
    /// Whether the client then sends a FIN.
    pub(crate) fin: bool,
    /// The service's responses in order, each with whether a FIN follows it.
    pub(crate) answers: Vec<(Vec<u8>, bool)>,
}

/// How the bytes of a message are split into pieces, which are sent with a delay between them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cut {
    Whole,
    /// One piece per byte.
    Bytes,
    /// Pieces of the given size.
    Each(usize),
}

impl Exchange {
    pub(crate) fn draw(choices: &mut Choices) -> Self {
        if choices.chance(1, 12) {
            return Self::upgrade(choices);
        }
        let mut said = Vec::new();
        let count = *choices.pick(&[1, 1, 1, 2, 3]);
        for number in 0..count {
            let mut text = request(choices, number);
            if choices.chance(1, 10) {
                spoil(choices, &mut text);
            }
            said.extend(text);
        }
        let fin = choices.chance(1, 8);
        let answers = (0..=count).map(|_| {
            let (mut text, fin) = answer(choices);
            if choices.chance(1, 10) {
                spoil(choices, &mut text);
            }
            (text, fin || choices.chance(1, 10))
        });
        Self { said, fin, answers: answers.collect() }
    }

    /// Generates an upgrade request, its response, and the bytes that each side sends in the new
    /// protocol.
    fn upgrade(choices: &mut Choices) -> Self {
        let mut said = Vec::new();
        let line = either(choices, &ODD_OFFERED_BY, &[b"GET / HTTP/1.1\r\n"]);
        let offer = either(choices, &ODD_OFFERS, &OFFERS);
        put(&mut said, &[line, b"Host: a.example\r\n"]);
        fields(choices, &mut said, &REQUEST_FIELDS);
        put(&mut said, &[offer, b"\r\n\r\n", choices.bytes(60)]);
        let mut answer = Vec::new();
        if choices.chance(1, 4) {
            put(&mut answer, &[b"HTTP/1.1 103 Early\r\nLink: <a>\r\n\r\n"]);
        }
        let grant = either(choices, &ODD_GRANTS, &GRANTS);
        put(&mut answer, &[grant, b"\r\n\r\n", choices.bytes(60)]);
        for text in [&mut said, &mut answer] {
            if choices.chance(1, 16) {
                spoil(choices, text);
            }
        }
        let fin = choices.chance(1, 4);
        Self { said, fin, answers: vec![(answer, choices.chance(1, 4)), (OK.to_vec(), false)] }
    }

    /// Returns the timed scripts for the client and the service.
    pub(crate) fn script(&self, cut: Cut) -> (Script, Vec<Answer>) {
        let mut script = pieces(&self.said, cut);
        if self.fin {
            script.push((Duration::ZERO, Say::Finish));
        }
        script.push((PATIENCE, Say::Close));
        let answers = self.answers.iter().map(|(text, fin)| {
            let mut script = pieces(text, cut);
            if *fin {
                script.push((Duration::ZERO, Say::Finish));
            }
            Answer { script, patient: true }
        });
        (script, answers.collect())
    }
}

fn pieces(text: &[u8], cut: Cut) -> Script {
    let size = match cut {
        Cut::Whole => text.len().max(1),
        Cut::Bytes => 1,
        Cut::Each(size) => size,
    };
    let say = |piece: &[u8]| (Duration::from_millis(1), Say::Bytes(piece.to_vec()));
    text.chunks(size).map(say).collect()
}

/// Decides whether to insert a defect here. Defects are rare enough that most occur alone.
fn odd(choices: &mut Choices) -> bool {
    choices.chance(1, 48)
}

fn one<'t>(choices: &mut Choices, list: &[&'t [u8]]) -> &'t [u8] {
    choices.pick::<&[u8]>(list)
}

/// Picks an item from `usual`, or occasionally from `strange`.
fn either<T: Copy>(choices: &mut Choices, strange: &[T], usual: &[T]) -> T {
    if odd(choices) { *choices.pick(strange) } else { *choices.pick(usual) }
}

fn put(text: &mut Vec<u8>, parts: &[&[u8]]) {
    for part in parts {
        text.extend_from_slice(part);
    }
}

fn request(choices: &mut Choices, number: usize) -> Vec<u8> {
    let mut text = Vec::new();
    if odd(choices) {
        put(&mut text, &[one(choices, &[b"\r\n" as &[u8], b"\n", b" ", b"\r\n\r\n", PREFACE])]);
    }
    let method = either(choices, &ODD_METHODS, &METHODS);
    let target = either(choices, &ODD_TARGETS, &TARGETS);
    let target: &[u8] = if method == b"OPTIONS" && choices.chance(1, 2) { b"*" } else { target };
    let old = choices.chance(1, 10);
    let version: &[u8] = if odd(choices) {
        one(choices, &ODD_VERSIONS)
    } else if old {
        b" HTTP/1.0"
    } else {
        b" HTTP/1.1"
    };
    put(&mut text, &[method, b" ", target, version, line_end(choices)]);
    let host = either(choices, &ODD_HOSTS, &HOSTS);
    put(&mut text, &[host]);
    put(&mut text, &[b"X-N: ", number.to_string().as_bytes(), line_end(choices)]);
    if choices.chance(1, 3) {
        put(&mut text, &[b"X-Pico-Endpoint: a\r\n"]);
    }
    fields(choices, &mut text, &REQUEST_FIELDS);
    let bodied = !matches!(method, b"GET" | b"HEAD" | b"OPTIONS" | b"TRACE");
    body(choices, &mut text, bodied, old);
    text
}

fn answer(choices: &mut Choices) -> (Vec<u8>, bool) {
    let mut text = Vec::new();
    if odd(choices) {
        put(&mut text, &[one(choices, &[b"\r\n" as &[u8], b"x", b"\n"])]);
    }
    while choices.chance(1, 8) {
        put(&mut text, &[one(choices, &INTERIM)]);
        fields(choices, &mut text, &ANSWER_FIELDS);
        put(&mut text, &[b"\r\n"]);
    }
    let line = either(choices, &ODD_STATUSES, &STATUSES);
    put(&mut text, &[line, line_end(choices)]);
    fields(choices, &mut text, &ANSWER_FIELDS);
    let fin = choices.chance(1, 8);
    if fin {
        put(&mut text, &[b"\r\n", choices.bytes(40)]);
    } else {
        let bare = line.windows(3).any(|code| [b"204", b"304"].iter().any(|one| code == *one));
        body(choices, &mut text, !bare, false);
    }
    if choices.chance(1, 8) {
        text = of_an_old_device(choices, &text);
    }
    (text, fin)
}

/// Rewrites a response in the style of a legacy device: with bare LF line endings in the head,
/// spaces before colons, or folded header lines.
fn of_an_old_device(choices: &mut Choices, text: &[u8]) -> Vec<u8> {
    let Some(end) = text.windows(4).position(|four| four == b"\r\n\r\n") else {
        return text.to_vec();
    };
    let (head, body) = text.split_at(end + 4);
    let (from, to): (&[u8], &[u8]) =
        *choices.pick(&[(b"\r\n" as &[u8], b"\n" as &[u8]), (b": ", b" : "), (b": ", b":\r\n ")]);
    let mut said = Vec::new();
    let mut rest = head;
    while let Some(at) = rest.windows(from.len()).position(|part| part == from) {
        put(&mut said, &[&rest[..at], to]);
        rest = &rest[at + from.len()..];
    }
    put(&mut said, &[rest, body]);
    said
}

fn line_end(choices: &mut Choices) -> &'static [u8] {
    if odd(choices) && odd_again(choices) { one(choices, &ODD_LINE_ENDS) } else { b"\r\n" }
}

/// Further reduces the chance of a malformed line ending, because a message has many lines.
fn odd_again(choices: &mut Choices) -> bool {
    choices.chance(1, 4)
}

fn fields(choices: &mut Choices, text: &mut Vec<u8>, usual: &[&[u8]]) {
    for _ in 0..choices.below(4) {
        let line = either(choices, &ODD_FIELDS, usual);
        put(text, &[line, line_end(choices)]);
    }
}

/// Appends the framing headers, the empty line and the body.
fn body(choices: &mut Choices, text: &mut Vec<u8>, bodied: bool, old: bool) {
    if odd(choices) {
        put(text, &[one(choices, &ODD_FRAMINGS), b"\r\n\r\nhello"]);
        return;
    }
    let kind = if bodied || choices.chance(1, 10) { choices.below(5) } else { 0 };
    match kind {
        0 => put(text, &[b"\r\n"]),
        1 | 2 => {
            let body = choices.bytes(60).to_vec();
            let said = if odd(choices) { choices.below(70) } else { body.len() };
            let name = one(choices, &[b"Content-Length: " as &[u8], b"content-length:  "]);
            put(text, &[name, said.to_string().as_bytes(), b" \r\n\r\n", &body]);
        }
        _ if old => put(text, &[b"\r\n"]),
        _ => {
            let name = one(
                choices,
                &[b"Transfer-Encoding: chunked\r\n" as &[u8], b"transfer-encoding:\tCHUNKED \r\n"],
            );
            put(text, &[name]);
            if choices.chance(1, 4) {
                put(text, &[b"Trailer: X-Sum\r\n"]);
            }
            put(text, &[b"\r\n"]);
            chunks(choices, text);
        }
    }
}

fn chunks(choices: &mut Choices, text: &mut Vec<u8>) {
    for _ in 0..choices.below(4) {
        let bytes = match choices.bytes(20) {
            [] => b"x",
            bytes => bytes,
        };
        let size = match choices.below(4) {
            0 => format!("{:X}", bytes.len()),
            1 => format!("{:04x}", bytes.len()),
            _ => format!("{:x}", bytes.len()),
        };
        let (before, after, end) = either(choices, &ODD_CHUNKS, &CHUNKS);
        put(text, &[before, size.as_bytes(), after, bytes, end]);
    }
    put(text, &[either(choices, &ODD_LASTS, &LASTS)]);
    for _ in 0..choices.below(3) {
        let line = either(choices, &ODD_FIELDS, &TRAILERS);
        put(text, &[line, line_end(choices)]);
    }
    put(text, &[line_end(choices)]);
}

/// Corrupts a message by replacing, removing or inserting a byte, or by truncating it.
fn spoil(choices: &mut Choices, text: &mut Vec<u8>) {
    let at = choices.below(text.len());
    let byte = *choices.pick(b"\r\n \t:,;\"/*[]a0\0\x01\x0b\x7f\x80");
    match choices.below(4) {
        0 if at < text.len() => text[at] = byte,
        1 if at < text.len() => drop(text.remove(at)),
        2 => text.truncate(at),
        _ => text.insert(at, byte),
    }
}

/// How long the client waits before it disconnects. This exceeds every timeout in the test.
const PATIENCE: Duration = Duration::from_secs(6);
