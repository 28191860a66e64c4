//! The inspector's HTTP responses.

use bytes::BytesMut;
use http::StatusCode;
use pico_core::head::{Fields, ResponseHead};
use serde_json::{Value, json};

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
    allow: Option<&'static str>,
}

impl Reply {
    pub(super) fn new(status: StatusCode, content_type: &str, body: &[u8]) -> Self {
        let mut fields = Fields::new();
        if status != StatusCode::NO_CONTENT {
            fields.push(b"Content-Type", content_type.as_bytes());
            fields.push(b"Content-Length", body.len().to_string().as_bytes());
        }
        for (name, value) in SECURITY_HEADERS {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        let phrase = status.canonical_reason().unwrap_or_default().as_bytes();
        Self { head: ResponseHead::new(status, phrase, fields), body: body.into() }
    }

    pub(super) fn json(status: StatusCode, value: &Value) -> Self {
        Self::new(status, "application/json", (value.to_string() + "\n").as_bytes())
    }
}

impl Error {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), allow: None }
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
        Self { allow: Some(allow), ..error }
    }
}

impl From<Error> for Reply {
    fn from(Error { status, code, message, allow }: Error) -> Self {
        let mut reply = Self::json(status, &json!({ "code": code, "error": message }));
        if let Some(allow) = allow {
            reply.head.fields.push(b"Allow", allow.as_bytes());
        }
        reply
    }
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
