//! Responses that a node or an agent generates itself.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, ResponseHead};
use crate::proxy::exposition::RenderedPage;
use core::fmt::Display;
use http::StatusCode;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::Value;

/// Builds the error response for `reason`, with a JSON body (see `spec/errors.md`).
pub(crate) fn error_response(reason: Reason, request_id: &str) -> Reply {
    error_with_message(reason, default_error_message(&reason), request_id)
}

/// Builds the error response to an agent's handshake.
pub(crate) fn registration_error(reason: Reason) -> Reply {
    let mut reply = error_response(reason, "");
    if let Some((name, value)) = registration_header(reason) {
        reply.0.fields.set(name.as_bytes(), value.as_bytes());
    }
    reply
}

/// Returns the header in which an error for an agent differs from that for a client. An agent need
/// not wait for a draining node, because its next attempt can reach another node.
pub(crate) fn registration_header(reason: Reason) -> Option<(&'static str, String)> {
    (reason == Reason::Draining).then(|| ("retry-after", "0".into()))
}

/// Returns the default error message for `reason`. The message for a 401 mentions only tokens,
/// because callers that check a password use [`PASSWORD_REQUIRED_MESSAGE`] instead.
pub(crate) fn default_error_message(reason: &Reason) -> &dyn Display {
    if *reason == Reason::Unauthenticated { &TOKEN_REQUIRED_MESSAGE } else { reason }
}

/// The error message for a missing or rejected token. It does not reveal why a token was rejected.
const TOKEN_REQUIRED_MESSAGE: &str = "a valid bearer token is required";

/// The error message for a missing or wrong password.
pub(crate) const PASSWORD_REQUIRED_MESSAGE: &str = "a valid username and password are required \
    (HTTP Basic authentication, or NAME:PASSWORD as the API key)";

/// Builds the error response for `reason` with a custom message.
pub(crate) fn error_with_message(reason: Reason, why: &dyn Display, request_id: &str) -> Reply {
    let codes = reason.codes();
    let mut fields = Fields::with_capacity(4, 128);
    fields.push(b"content-type", b"application/json");
    if matches!(codes.status, 429 | 503) {
        fields.push(b"retry-after", b"1");
    }
    if reason == Reason::UpgradeRequired {
        fields.push(b"upgrade", b"websocket");
        fields.push(b"sec-websocket-version", b"13");
    } else if reason == Reason::MethodNotAllowed {
        fields.push(b"allow", b"GET");
    } else if reason == Reason::Unauthenticated {
        fields.push(b"www-authenticate", b"Bearer");
    }
    respond(codes.status, fields, &error_body(why, codes.code, request_id))
}

/// Formats the JSON body of an error response. The message and the request ID can be any text.
pub fn error_body(why: &dyn Display, code: &str, request_id: &str) -> String {
    let why = Value::from(why.to_string());
    let request_id = Value::from(request_id);
    format!("{{\"error\":{why},\"code\":\"{code}\",\"request_id\":{request_id}}}\n")
}

/// Builds the error response for a gRPC call: headers only, with no body (see `spec/errors.md`).
pub(crate) fn grpc_error(reason: Reason, why: &dyn Display, request_id: &str) -> Reply {
    let mut fields = grpc_status(reason, why, request_id);
    fields.push_front(b"content-type", b"application/grpc");
    (ResponseHead::new(StatusCode::OK, b"OK", fields), BytesMut::new())
}

/// Builds the `grpc-status` and `grpc-message` fields that end a failed gRPC call.
pub(crate) fn grpc_status(reason: Reason, why: &dyn Display, request_id: &str) -> Fields {
    let codes = reason.codes();
    let mut fields = Fields::with_capacity(3, 192);
    fields.push(b"grpc-status", format!("{}", codes.grpc()).as_bytes());
    let message = format!("{why} ({}, request {request_id})", codes.code);
    let message = utf8_percent_encode(&message, GRPC_ESCAPED).to_string();
    fields.push(b"grpc-message", message.as_bytes());
    fields
}

/// A complete response: its head and its body.
pub(crate) type Reply = (ResponseHead, BytesMut);

/// Builds an admin port response. Its Content Security Policy only allows resources from that port.
pub(crate) fn admin_page(written: &RenderedPage) -> Reply {
    let mut fields = Fields::with_capacity(6, 320);
    fields.push(b"content-type", written.kind.as_bytes());
    fields.push(b"cache-control", b"private, no-store");
    fields.push(b"x-content-type-options", b"nosniff");
    fields.push(b"content-security-policy", CONTENT_SECURITY_POLICY.as_bytes());
    with_content_length(StatusCode::OK, fields, &written.bytes)
}

/// Builds the response to an admin request from JSON that the control plane or another node wrote.
pub(crate) fn json(status: u16, bytes: &[u8]) -> Reply {
    let mut fields = Fields::with_capacity(3, 96);
    fields.push(b"content-type", b"application/json");
    fields.push(b"cache-control", b"private, no-store");
    fields.push(b"x-content-type-options", b"nosniff");
    with_content_length(
        StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY),
        fields,
        bytes,
    )
}

/// Builds a plain-text response.
pub(crate) fn plain_text(status: u16, text: &str) -> Reply {
    let mut fields = Fields::with_capacity(2, 64);
    fields.push(b"content-type", b"text/plain; charset=utf-8");
    respond(status, fields, text)
}

/// Builds an empty 200 response.
pub(crate) fn empty() -> Reply {
    with_content_length(StatusCode::OK, Fields::with_capacity(1, 32), b"")
}

/// Builds a redirect to `location`.
pub(crate) fn redirect(status: u16, location: &[u8]) -> Reply {
    let mut fields = Fields::with_capacity(2, 48 + location.len());
    fields.push(b"location", location);
    respond(status, fields, "")
}

/// Builds a 200 response with this content type and body.
pub(crate) fn ok(content_type: &[u8], body: &[u8]) -> Reply {
    let mut fields = Fields::with_capacity(2, 64);
    fields.push(b"content-type", content_type);
    with_content_length(StatusCode::OK, fields, body)
}

fn respond(status: u16, fields: Fields, body: &str) -> Reply {
    let status = StatusCode::from_u16(status).expect("callers pass valid status codes");
    with_content_length(status, fields, body.as_bytes())
}

fn with_content_length(status: StatusCode, mut fields: Fields, body: &[u8]) -> Reply {
    fields.push(b"content-length", format!("{}", body.len()).as_bytes());
    let phrase = status.canonical_reason().unwrap_or_default();
    (ResponseHead::new(status, phrase.as_bytes(), fields), BytesMut::from(body))
}

/// The ASCII characters that gRPC requires to be percent-encoded in `grpc-message`.
const GRPC_ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The Content Security Policy (level 3) of the admin pages. It allows scripts, styles and requests
/// only from the same origin, and images only from `data:` URLs. Scripts cannot turn text into HTML.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors \
    'none'; require-trusted-types-for 'script'; trusted-types 'none'";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_error_keeps_its_key_order_and_escapes_its_text() {
        let body = |why: &str, id| error_with_message(Reason::Forbidden, &why, id).1;
        let plain = "{\"error\":\"a/b: 'c'\",\"code\":\"forbidden\",\"request_id\":\"7f\"}\n";
        assert_eq!(body("a/b: 'c'", "7f"), plain);
        let text = "\",\"code\":\"other\\\r\n\0é";
        let parsed: Value = serde_json::from_slice(&body(text, text)).unwrap();
        let expected =
            serde_json::json!({ "error": text, "code": "forbidden", "request_id": text });
        assert_eq!(parsed, expected);
    }

    #[test]
    fn grpc_message_is_percent_encoded() {
        let fields = grpc_status(Reason::Forbidden, &"\"5%\" ~\\\r\n\x7fé", "7\n");
        let expected = b"\"5%25\" ~\\%0D%0A%7F%C3%A9 (forbidden, request 7%0A)";
        assert_eq!(fields.get("grpc-message"), Some(&expected[..]));
    }
}
