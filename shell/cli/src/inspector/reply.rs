//! The inspector's HTTP responses.

use bytes::{BufMut as _, BytesMut};
use http::StatusCode;
use pico_core::head::{Fields, ResponseHead};
use serde::Serialize;
use serde_json::{Value, json};
use std::io;

/// A complete response.
pub(super) struct Reply {
    pub(super) head: ResponseHead,
    pub(super) body: BytesMut,
}

/// A request that the inspector does not fulfill.
#[derive(Debug)]
pub(super) struct Error {
    status: StatusCode,
    code: &'static str,
    message: String,
    /// The methods that the path allows, if the request has another.
    allowed_methods: Option<&'static str>,
}

impl Reply {
    pub(super) fn new(status: StatusCode, content_type: &str, body: &[u8]) -> Self {
        Self::with_body(status, content_type, body.into())
    }

    fn with_body(status: StatusCode, content_type: &str, body: BytesMut) -> Self {
        let mut fields = Fields::new();
        if status != StatusCode::NO_CONTENT {
            fields.push(b"Content-Type", content_type.as_bytes());
            fields.push(b"Content-Length", body.len().to_string().as_bytes());
        }
        for (name, value) in SECURITY_HEADERS {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        let phrase = status.canonical_reason().unwrap_or_default().as_bytes();
        Self { head: ResponseHead::new(status, phrase, fields), body }
    }

    pub(super) fn json(status: StatusCode, value: &Value) -> Self {
        // A buffer that grows, or that is copied, would multiply the memory of a large response.
        let mut body = BytesMut::with_capacity(serialized_len(value) + 1);
        serde_json::to_writer((&mut body).writer(), value).expect("writing to memory cannot fail");
        body.put_u8(b'\n');
        Self::with_body(status, "application/json", body)
    }
}

impl Error {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), allowed_methods: None }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    pub(super) fn forbidden(message: &str) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub(super) fn not_replayable(message: &str) -> Self {
        Self::new(StatusCode::CONFLICT, "not_replayable", message)
    }

    pub(super) fn method_not_allowed(allow: &'static str) -> Self {
        let message = format!("this path allows only {allow}");
        let error = Self::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message);
        Self { allowed_methods: Some(allow), ..error }
    }
}

impl From<Error> for Reply {
    fn from(Error { status, code, message, allowed_methods: allow }: Error) -> Self {
        let mut reply = Self::json(status, &json!({ "code": code, "error": message }));
        if let Some(allow) = allow {
            reply.head.fields.push(b"Allow", allow.as_bytes());
        }
        reply
    }
}

/// Returns the size of `value` as JSON, without allocating it.
pub(super) fn serialized_len(value: &impl Serialize) -> usize {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    serde_json::to_writer(&mut counter, value).expect("counting cannot fail");
    counter.0
}

/// The headers of every response. Trusted Types make the browser reject any attempt of the script
/// to parse a string as HTML.
const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "same-origin"),
    ("Cache-Control", "no-store"),
];
