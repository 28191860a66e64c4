//! What is wrong with a response that was refused: for whoever has to mend the service.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use http::StatusCode;

/// Where a response is not as it must be, and how. It repeats no value of a field, which may be a
/// secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Defect {
    /// The line of the head, counted from 1; nothing if it is no single one.
    pub line: Option<usize>,
    /// The name of that line's field, or how a status line begins, in printable characters and at
    /// most [`WORD_BYTES`] bytes of it. Empty if there is none.
    pub word: String,
    /// What is wrong.
    pub cause: Cause,
}

/// What can be wrong with a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// The first line is none of HTTP/1.
    #[error("a status line like HTTP/1.1 200 OK is expected")]
    StatusLine,
    /// A line does not begin as a field does.
    #[error("a field's name and a colon are expected")]
    Name,
    /// A byte that a value must not have.
    #[error("there is a control character in the value")]
    Value,
    /// The head has too many bytes.
    #[error("the head is longer than an agent takes")]
    TooLong,
    /// The head has too many fields.
    #[error("the head has more fields than an agent takes")]
    TooManyFields,
    /// The connection ended instead of a response.
    #[error("the connection ended without an answer")]
    Silence,
    /// The connection ended in the head.
    #[error("the connection ended before the head did")]
    ShortHead,
    /// The length of the body is no number, or two numbers.
    #[error("one length in digits is expected")]
    Length,
    /// The transfer coding is not the one that everybody knows.
    #[error("no other coding than chunked is taken, and none in HTTP/1.0")]
    Coding,
    /// A 101 to a protocol that was not offered.
    #[error("a 101 is for a protocol that the request offers")]
    Switch,
    /// Too many options of the connection.
    #[error("there are more options than can be meant")]
    Options,
    /// No end of interim responses.
    #[error("there are more interim responses than can be meant")]
    Interim,
    /// The body's chunks cannot be told apart.
    #[error("a chunk or a trailer of the body is malformed")]
    Chunk,
    /// The connection ended in the body.
    #[error("the connection ended before the body did")]
    ShortBody,
    /// It is none of HTTP/2, by which the service was asked.
    #[error("HTTP/2 is expected, which the service does not speak")]
    NoHttp2,
    /// It is of HTTP/2, by which the service was not asked.
    #[error("the service speaks HTTP/2 only: say protocol: h2c")]
    NoHttp1,
    /// It breaks a rule of HTTP/2.
    #[error("a field or a frame is not as HTTP/2 allows, or the head is too large")]
    BadHttp2,
    /// The agent takes it, and its node does not.
    #[error("the head or the trailers exceed the node's proxy.limit.head or proxy.limit.headers")]
    TooLargeForNode,
}

/// Bytes of a line that a [`Defect`] repeats.
pub const WORD_BYTES: usize = 40;

impl Defect {
    /// One of the response as a whole.
    pub(crate) fn of_all(cause: Cause) -> Self {
        Self { line: None, word: String::new(), cause }
    }

    /// One of all fields of this name.
    pub(super) fn of_field(name: &str, cause: Cause) -> Self {
        Self { line: None, word: name.into(), cause }
    }

    /// What a head breaks the grammar by, which need not be whole.
    pub(super) fn of_head(text: &[u8], fields_max: usize) -> Self {
        let lines = || text.split_inclusive(|byte| *byte == b'\n').enumerate();
        // SETTINGS, with which each server of HTTP/2 begins.
        if matches!(text, [0, 0, _, 4, 0, 0, 0, 0, 0, ..]) {
            return Self::of_all(Cause::NoHttp1);
        }
        for (at, line) in lines() {
            if let Some(cause) = cause(at, line) {
                return Self { line: Some(at + 1), word: word(line), cause };
            }
        }
        let whole = text.ends_with(b"\n\r\n") || text.ends_with(b"\n\n");
        // The status line and the empty one are no fields.
        let many = whole && lines().count() > fields_max.saturating_add(2);
        Self::of_all(if many { Cause::TooManyFields } else { Cause::ShortHead })
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}, ")?;
        }
        if !self.word.is_empty() {
            write!(f, "{}: ", self.word)?;
        }
        self.cause.fmt(f)
    }
}

/// What is wrong with one line, as the parser sees it that has refused the head.
fn cause(at: usize, line: &[u8]) -> Option<Cause> {
    let mut text = Vec::new();
    if at == 0 && line.trim_ascii().is_empty() && line.ends_with(b"\n") {
        return Some(Cause::StatusLine);
    }
    if at > 0 {
        text.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
    }
    // Behind the first field a line may go on with the one before.
    if at > 1 && matches!(line, [b' ' | b'\t', ..]) {
        text.extend_from_slice(b"folded:");
    }
    text.extend_from_slice(line);
    if line.ends_with(b"\n") {
        text.extend_from_slice(b"\r\n");
    }
    let mut headers = [httparse::EMPTY_HEADER; 1];
    let mut response = httparse::Response::new(&mut headers);
    match super::head::generous().parse_response(&mut response, &text) {
        Ok(_) => {
            let bad = response.code.is_some_and(|code| StatusCode::from_u16(code).is_err());
            bad.then_some(Cause::StatusLine)
        }
        Err(_) if at == 0 => Some(Cause::StatusLine),
        Err(httparse::Error::HeaderName) => Some(Cause::Name),
        Err(_) => Some(Cause::Value),
    }
}

/// How a line begins, up to what may be a value.
fn word(line: &[u8]) -> String {
    let plain = |byte: &&u8| !b" \t\r\n:=".contains(byte);
    let word = line.iter().take_while(plain).take(WORD_BYTES);
    word.flat_map(|byte| core::ascii::escape_default(*byte)).map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    #[test]
    fn a_defect_names_its_line_and_no_value() {
        let cases: [(&[u8], &str); 10] = [
            (b"\0\0\x06\x04\0\0\0\0\0\0\x03", "the service speaks HTTP/2 only"),
            (b"\n", "line 1, a status line"),
            (b"SSH-2.0-x\r\n\r\n", "line 1, SSH-2.0-x: a status line like HTTP/1.1 200 OK is"),
            (b"\x15\x03\x03\x00\x02", "line 1, \\x15\\x03\\x03\\x00\\x02: a status line"),
            (b"HTTP/1.1 099 No\r\n\r\n", "line 1, HTTP/1.1: a status line"),
            (
                b"HTTP/1.1 200 OK\r\nA: b\r\nSet-Cookie secret\r\n\r\n",
                "line 3, Set-Cookie: a field's",
            ),
            (
                b"HTTP/1.1 200 OK\r\nA: b\r\n c\r\nX: se\x01cret\r\n\r\n",
                "line 4, X: there is a control",
            ),
            (b"HTTP/1.1 200 OK\nA: b\n\n", "the head has more fields"),
            (b"HTTP/1.1 200 OK\r\nA: b", "the connection ended before the head did"),
            (b"HTTP/1.1 2", "the connection ended before the head did"),
        ];
        for (text, told) in cases {
            let defect = Defect::of_head(text, 0).to_string();
            assert!(defect.starts_with(told), "{defect}");
            assert!(!defect.contains("cret"), "{defect}");
        }
    }
}
