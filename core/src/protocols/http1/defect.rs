//! Diagnostics for invalid responses, to help the service's owner find the problem.

use crate::basics::prelude::*;
use http::StatusCode;

/// The location and cause of an error in a service's response. Never contains header values, which
/// may be secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Defect {
    /// The line number in the response head, starting at 1, or `None` if the error is not specific
    /// to one line.
    pub line: Option<usize>,
    /// The header name, or the first word of the status line: at most [`WORD_BYTES`] bytes of the
    /// input, with non-printable bytes escaped. For [`Cause::GoAway`], the frame's code and escaped
    /// text. Otherwise empty.
    pub word: String,
    /// The kind of error.
    pub cause: Cause,
}

/// The ways in which a service's response can be invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// The first line is not an HTTP/1 status line.
    #[error("expected a status line like HTTP/1.1 200 OK")]
    StatusLine,
    /// A header line does not start with a valid name and a colon.
    #[error("expected a header name followed by a colon")]
    Name,
    /// A header value contains a forbidden byte.
    #[error("the header value contains a control character")]
    Value,
    /// The response head exceeds the agent's size limit.
    #[error("the response headers exceed the agent's size limit")]
    TooLong,
    /// The response has more headers than the agent's limit.
    #[error("the response has more headers than the agent allows")]
    TooManyFields,
    /// The connection was closed before any of the response arrived.
    #[error("the connection closed without a response")]
    Silence,
    /// The connection was closed in the middle of the response head.
    #[error("the connection closed before the end of the response headers")]
    ShortHead,
    /// `Content-Length` is not a number, or has conflicting values.
    #[error("expected a single decimal number")]
    Length,
    /// The transfer coding is not `chunked`, or is used in HTTP/1.0.
    #[error("only the chunked transfer coding is supported, and not in HTTP/1.0")]
    Coding,
    /// A 101 response switches to a protocol that the request did not offer.
    #[error("the 101 response must name a protocol that the request offered")]
    Switch,
    /// The `Connection` header has too many options.
    #[error("too many connection options")]
    Options,
    /// The service sent too many interim (1xx) responses.
    #[error("too many interim (1xx) responses")]
    Interim,
    /// The chunked encoding or the trailer section is malformed.
    #[error("the response body has a malformed chunk or trailer")]
    Chunk,
    /// The connection was closed in the middle of the response body.
    #[error("the connection closed before the end of the response body")]
    ShortBody,
    /// The agent used HTTP/2, but the service did not respond in HTTP/2.
    #[error("the request used HTTP/2, but the service does not support it")]
    NoHttp2,
    /// The agent used HTTP/1, but the service responded in HTTP/2.
    #[error("the service only supports HTTP/2: set protocol: h2c")]
    NoHttp1,
    /// The response violates the HTTP/2 protocol, or its headers are too large.
    #[error("the response has an invalid HTTP/2 header or frame, or its headers are too large")]
    BadHttp2,
    /// The service closed an HTTP/2 connection with an error.
    #[error("the service closed the HTTP/2 connection with this error (GOAWAY)")]
    GoAway,
    /// The headers or trailers are within the agent's limits but exceed the node's.
    #[error(
        "the response headers or trailers exceed the server's proxy.limit.head or \
         proxy.limit.headers"
    )]
    TooLargeForNode,
}

/// Maximum number of bytes that a [`Defect`] quotes from the invalid line.
pub const WORD_BYTES: usize = 40;

impl Defect {
    /// Creates a defect that applies to the whole response.
    pub(crate) fn for_response(cause: Cause) -> Self {
        Self { line: None, word: String::new(), cause }
    }

    /// Creates a defect that applies to all headers named `name`.
    pub(super) fn for_header(name: &str, cause: Cause) -> Self {
        Self { line: None, word: name.into(), cause }
    }

    /// Diagnoses a response head that the parser rejected. The head may be incomplete.
    pub(super) fn diagnose_head(text: &[u8], fields_max: usize) -> Self {
        let lines = || text.split_inclusive(|byte| *byte == b'\n').enumerate();
        // Detect an HTTP/2 server by the SETTINGS frame that it always sends first.
        if matches!(text, [0, 0, _, 4, 0, 0, 0, 0, 0, ..]) {
            return Self::for_response(Cause::NoHttp1);
        }
        for (at, line) in lines() {
            if let Some(cause) = diagnose_line(at, line) {
                return Self { line: Some(at + 1), word: escaped_first_word(line), cause };
            }
        }
        let whole = text.ends_with(b"\n\r\n") || text.ends_with(b"\n\n");
        // The status line and the final empty line do not count as headers.
        let many = whole && lines().count() > fields_max.saturating_add(2);
        Self::for_response(if many { Cause::TooManyFields } else { Cause::ShortHead })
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

/// Parses one line of a rejected response head in isolation and returns its error, if any. `at` is
/// the line's zero-based index.
fn diagnose_line(at: usize, line: &[u8]) -> Option<Cause> {
    let mut text = Vec::new();
    if at == 0 && line.trim_ascii().is_empty() && line.ends_with(b"\n") {
        return Some(Cause::StatusLine);
    }
    if at > 0 {
        text.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
    }
    // After the first header, a line may continue the previous one (obsolete line folding).
    if at > 1 && matches!(line, [b' ' | b'\t', ..]) {
        text.extend_from_slice(b"folded:");
    }
    text.extend_from_slice(line);
    if line.ends_with(b"\n") {
        text.extend_from_slice(b"\r\n");
    }
    let mut headers = [httparse::EMPTY_HEADER; 1];
    let mut response = httparse::Response::new(&mut headers);
    match super::head::lenient_config().parse_response(&mut response, &text) {
        Ok(_) => {
            let bad = response.code.is_some_and(|code| StatusCode::from_u16(code).is_err());
            bad.then_some(Cause::StatusLine)
        }
        Err(_) if at == 0 => Some(Cause::StatusLine),
        Err(httparse::Error::HeaderName) => Some(Cause::Name),
        Err(_) => Some(Cause::Value),
    }
}

/// Returns the first word of a line, escaped for an error message. Stops before anything that could
/// be a header value, which may be secret.
fn escaped_first_word(line: &[u8]) -> String {
    let plain = |byte: &&u8| !b" \t\r\n:=".contains(byte);
    let word = line.iter().take_while(plain).take(WORD_BYTES);
    word.flat_map(|byte| core::ascii::escape_default(*byte)).map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_response_diagnosis_gives_the_line_and_omits_header_values() {
        let cases: [(&[u8], &str); 10] = [
            (b"\0\0\x06\x04\0\0\0\0\0\0\x03", "the service only supports HTTP/2"),
            (b"\n", "line 1, expected a status line"),
            (b"SSH-2.0-x\r\n\r\n", "line 1, SSH-2.0-x: expected a status line like HTTP/1.1 200"),
            (b"\x15\x03\x03\x00\x02", "line 1, \\x15\\x03\\x03\\x00\\x02: expected a status line"),
            (b"HTTP/1.1 099 No\r\n\r\n", "line 1, HTTP/1.1: expected a status line"),
            (
                b"HTTP/1.1 200 OK\r\nA: b\r\nSet-Cookie secret\r\n\r\n",
                "line 3, Set-Cookie: expected a header name",
            ),
            (
                b"HTTP/1.1 200 OK\r\nA: b\r\n c\r\nX: se\x01cret\r\n\r\n",
                "line 4, X: the header value contains a control",
            ),
            (b"HTTP/1.1 200 OK\nA: b\n\n", "the response has more headers"),
            (
                b"HTTP/1.1 200 OK\r\nA: b",
                "the connection closed before the end of the response headers",
            ),
            (b"HTTP/1.1 2", "the connection closed before the end of the response headers"),
        ];
        for (text, expected) in cases {
            let defect = Defect::diagnose_head(text, 0).to_string();
            assert!(defect.starts_with(expected), "{defect}");
            assert!(!defect.contains("cret"), "{defect}");
        }
    }
}
