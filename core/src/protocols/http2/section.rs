//! Validation of decoded header blocks, and their conversion to heads and trailers (RFC 9113,
//! section 8).

use super::connection::Side;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{
    Fields, RequestHead, ResponseHead, Span, is_valid_authority, is_valid_phrase, loggable_path,
    to_string_lossy, valid_name, valid_target,
};
use crate::protocols::http1::{framing, percent_encode_non_ascii, rules};
use ParseError::Malformed;
use http::{Method, StatusCode, Version};

/// The headers or trailers (a field section) that are being decoded from one header block.
#[derive(Debug)]
pub(super) struct Section {
    fields: Fields,
    /// The value of each pseudo-header, in the order of [`PSEUDO_HEADERS`].
    pseudo_headers: [Option<Span>; PSEUDO_HEADERS.len()],
    /// The section's size so far, as it would be in HTTP/1.
    size: usize,
    /// The values of the `cookie` fields after the first, each preceded by `; `.
    extra_cookies: Vec<u8>,
    error: Option<ParseError>,
    /// The name of the field that caused `error`, if that name is safe to log.
    invalid_field_name: Option<String>,
}

/// The reason why a field section was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ParseError {
    /// The section is malformed, so the stream is reset. The text describes the cause, for logs.
    Malformed(&'static str),
    /// The section arrived after the peer had ended the stream.
    AfterEndStream,
    /// The message is well-formed but unacceptable. A server can send an error response.
    Refused(Reason),
}

/// A validated request head and the properties derived from it.
#[derive(Debug)]
pub(super) struct ParsedRequest {
    pub(super) head: RequestHead,
    /// The declared length of the body, if any.
    pub(super) content_length: Option<u64>,
    /// Whether the request opens a WebSocket.
    pub(super) upgrade: bool,
}

/// The method and target of a request that is not malformed.
#[derive(Debug)]
pub(super) struct RequestLine(Method, Span);

impl Section {
    /// Creates an empty section with capacity for `count` fields and `bytes` bytes.
    pub(super) fn with_capacity(count: usize, bytes: usize) -> Self {
        Self {
            fields: Fields::with_capacity(count, bytes),
            pseudo_headers: [None; PSEUDO_HEADERS.len()],
            size: 0,
            extra_cookies: Vec::new(),
            error: None,
            invalid_field_name: None,
        }
    }

    /// Marks the section as malformed, regardless of its fields.
    pub(super) const fn mark_malformed(&mut self, cause: &'static str) {
        self.error = Some(Malformed(cause));
    }

    /// Adds a decoded field. After the first error, further fields are ignored.
    ///
    /// The limits apply to the section's HTTP/1 form, so that both versions accept the same
    /// requests. That form has no names of pseudo-headers, and only one `cookie` field.
    pub(super) fn add(&mut self, name: &[u8], value: &[u8], limits: &Limits) {
        if self.error.is_some() {
            return;
        }
        let joins = name == b"cookie" && self.fields.get("cookie").is_some();
        let unnamed = joins || name.starts_with(b":");
        let overhead =
            if unnamed { COOKIE_SEPARATOR.len() } else { name.len() + FIELD_OVERHEAD_BYTES };
        self.size = self.size.saturating_add(overhead + value.len());
        if self.size > limits.head_bytes || !joins && self.fields.len() >= limits.head_fields {
            let target = name == b":path" && value.len() > limits.head_bytes / 2;
            let reason = if target { Reason::TargetTooLong } else { Reason::HeadTooLarge };
            self.error = Some(ParseError::Refused(reason));
        } else if let Err(cause) = self.store_field(name, value, joins) {
            self.error = Some(Malformed(cause));
            // A name that is not a token may be a whole header line, with a secret.
            let is_token = valid_name(name.strip_prefix(b":").unwrap_or(name));
            self.invalid_field_name = is_token.then(|| log_excerpt(name));
        }
    }

    /// Validates and stores a field, or returns why it is malformed (RFC 9113, sections 8.2 and
    /// 8.3). `joins` is set for each `cookie` field after the first.
    ///
    /// Whitespace around a value is removed as in HTTP/1, although RFC 9113 makes it an error.
    /// Common clients send it, and browsers and other proxies accept it.
    fn store_field(&mut self, name: &[u8], value: &[u8], joins: bool) -> Result<(), &'static str> {
        if !is_valid_phrase(value) {
            return Err("a header value contains a control character");
        }
        let trimmed = value.trim_ascii();
        if name.starts_with(b":") {
            let known = PSEUDO_HEADERS.iter().position(|pseudo| *pseudo == name);
            let slot = known.and_then(|at| self.pseudo_headers.get_mut(at));
            let slot = slot.ok_or("a pseudo-header is unknown")?;
            if slot.is_some() || !self.fields.is_empty() {
                return Err("a pseudo-header is repeated or follows a regular header");
            }
            // Of all pseudo-headers, only `:authority` is a header in HTTP/1.
            if trimmed.len() < value.len() && name != b":authority" {
                return Err("a pseudo-header has leading or trailing whitespace");
            }
            *slot = Some(self.fields.append_to_buffer(trimmed));
        } else if !valid_name(name) {
            return Err("a header name is empty or contains an invalid character");
        } else if name.iter().any(u8::is_ascii_uppercase) {
            return Err("a header name contains uppercase letters");
        } else if is_connection_specific(name) {
            return Err("HTTP/2 forbids connection-specific headers");
        } else if name == b"te" && !trimmed.eq_ignore_ascii_case(b"trailers") {
            return Err("HTTP/2 allows only the value trailers in te");
        } else if !joins {
            self.fields.push(name, trimmed);
        } else if !trimmed.is_empty() {
            self.extra_cookies.extend_from_slice(COOKIE_SEPARATOR);
            self.extra_cookies.extend_from_slice(trimmed);
        }
        Ok(())
    }

    /// Returns whether the section is a HEAD request, whose response has no body.
    pub(super) fn is_head_request(&self) -> bool {
        let [method, ..] = self.pseudo_headers;
        self.pseudo_value(method) == Some(b"HEAD")
    }

    /// Returns whether the fields stored so far have a gRPC content type.
    pub(super) fn is_grpc(&self) -> bool {
        super::is_grpc(&self.fields)
    }

    /// Returns the section's field count and byte size.
    pub(super) fn field_count_and_size(&self) -> (usize, usize) {
        (self.fields.len(), self.size)
    }

    /// Returns the name of the field that made the section malformed, if there is one to log.
    pub(super) fn invalid_field_name(&self) -> Option<String> {
        self.invalid_field_name.clone()
    }

    /// Returns the method and the path without secrets, as far as they are known, for logging.
    pub(super) fn describe_request(&self) -> (Option<Method>, String) {
        let [method, _, _, path, ..] = self.pseudo_headers;
        let method = self.pseudo_value(method).filter(|method| method.len() <= EXCERPT_BYTES);
        let path = self.pseudo_value(path).map(loggable_path);
        let method = method.and_then(|method| Method::from_bytes(method).ok());
        (method, path.map(log_excerpt).unwrap_or_default())
    }

    /// Checks the section against the rules for a request head (RFC 9113, section 8.3.1). `end` is
    /// set if the request has no body.
    pub(super) fn check_request(&mut self, end: bool) -> Result<RequestLine, ParseError> {
        self.finish()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo_headers;
        let method = self.pseudo_value(method).and_then(|method| Method::from_bytes(method).ok());
        let method = method.ok_or(Malformed(":method is missing or invalid"))?;
        if status.is_some() || protocol.is_some() && method != Method::CONNECT {
            return Err(Malformed("a request has :status, or :protocol without CONNECT"));
        }
        if method == Method::CONNECT && protocol.is_none() {
            let whole = scheme.is_none() && path.is_none() && authority.is_some();
            let malformed = Malformed("CONNECT needs :authority, and neither :scheme nor :path");
            return Err(if whole { NOT_IMPLEMENTED } else { malformed });
        }
        let scheme = self.pseudo_value(scheme).ok_or(Malformed(":scheme is missing"))?;
        let default_port: &[u8] = match scheme {
            _ if scheme.eq_ignore_ascii_case(b"http") => b":80",
            _ if scheme.eq_ignore_ascii_case(b"https") => b":443",
            _ => return Err(ParseError::Refused(Reason::BadRequest)),
        };
        let target = self.path_to_target(path.ok_or(Malformed(":path is missing"))?)?;
        self.insert_host(authority, default_port)?;
        if self.pseudo_value(protocol).is_some_and(|name| !name.eq_ignore_ascii_case(b"websocket"))
        {
            return Err(NOT_IMPLEMENTED);
        }
        let has_length = framing::content_length(&self.fields).is_ok_and(|length| length > Some(0));
        if protocol.is_some() && (end || has_length) {
            return Err(Malformed("a WebSocket request ends its stream or has a content-length"));
        }
        if end && has_length {
            return Err(Malformed(SHORT_BODY_CAUSE));
        }
        Ok(RequestLine(method, target))
    }

    /// Converts a [checked](Self::check_request) section to a request head in HTTP/1 form. `key`
    /// generates the `Sec-WebSocket-Key` for a WebSocket request.
    pub(super) fn into_request(
        mut self,
        RequestLine(mut method, target): RequestLine,
        key: impl FnOnce() -> String,
    ) -> Result<ParsedRequest, ParseError> {
        if self.fields.get("te").is_some() {
            self.fields.push(b"connection", b"te");
        }
        let upgrade = method == Method::CONNECT;
        if upgrade {
            method = Method::GET;
            self.fields.retain(|name, _| name != b"sec-websocket-key");
            self.fields.push(b"connection", b"Upgrade");
            self.fields.push(b"upgrade", b"websocket");
            self.fields.push(b"sec-websocket-key", key().as_bytes());
        }
        let head = RequestHead::from_text(method, target, self.fields);
        let length =
            match framing::for_request(&head, Version::HTTP_2).map_err(ParseError::Refused)? {
                // The stream carries the WebSocket's data, not a body.
                _ if upgrade => None,
                framing::BodyFraming::Length(length) => Some(length),
                // TRACE must not have a body, but may end with an empty DATA frame.
                _ if head.method == Method::TRACE => Some(0),
                framing::BodyFraming::None
                | framing::BodyFraming::Chunked
                | framing::BodyFraming::UntilClose => None,
            };
        Ok(ParsedRequest { head, content_length: length, upgrade })
    }

    /// Converts the section to a response head (RFC 9113, section 8.3.2).
    pub(super) fn into_response(mut self) -> Result<ResponseHead, ParseError> {
        self.finish()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo_headers;
        let asks = [method, scheme, authority, path, protocol].iter().any(Option::is_some);
        let status = self.pseudo_value(status).filter(|status| status.len() == 3 && !asks);
        let status = status.and_then(|status| StatusCode::from_bytes(status).ok());
        // HTTP/2 does not support 101 Switching Protocols (RFC 9113, section 8.6).
        let status = status.filter(|status| *status != StatusCode::SWITCHING_PROTOCOLS);
        let status = status.ok_or(Malformed(":status is missing or invalid"))?;
        let phrase = status.canonical_reason().unwrap_or_default();
        Ok(ResponseHead::new(status, phrase.as_bytes(), self.fields))
    }

    /// Converts the section to trailers (RFC 9113, section 8.1), and removes fields that are only
    /// valid in a head.
    pub(super) fn into_trailers(mut self, reader: Side) -> Result<Fields, ParseError> {
        self.finish()?;
        if self.pseudo_headers.iter().any(Option::is_some) {
            return Err(Malformed("trailers contain a pseudo-header"));
        }
        match reader {
            Side::Client => rules::strip_response_trailers(&mut self.fields),
            Side::Server => rules::strip_trailers(&mut self.fields),
        }
        Ok(self.fields)
    }

    /// Returns the first error, if any. Otherwise combines all `cookie` fields into one, because
    /// HTTP/2 allows sending them separately (RFC 9113, section 8.2.3).
    fn finish(&mut self) -> Result<(), ParseError> {
        self.error.map_or(Ok(()), Err)?;
        if let Some(others) = self.extra_cookies.strip_prefix(COOKIE_SEPARATOR) {
            let joined = match self.fields.get("cookie") {
                Some([]) | None => others.to_vec(),
                Some(first) => [first, &self.extra_cookies].concat(),
            };
            self.fields.set(b"cookie", &joined);
        }
        Ok(())
    }

    fn pseudo_value(&self, pseudo: Option<Span>) -> Option<&[u8]> {
        pseudo.map(|span| self.fields.bytes_at(span))
    }

    /// Converts `:path` to a request target in origin form, or `*` for OPTIONS. As in HTTP/1,
    /// non-ASCII characters that a client sent unescaped are percent-encoded.
    fn path_to_target(&mut self, path: Span) -> Result<Span, ParseError> {
        let text = self.fields.bytes_at(path);
        if !matches!(text, [b'/', ..] | b"*") {
            return Err(Malformed(":path does not start with a slash"));
        }
        if valid_target(text) {
            return Ok(path);
        }
        let escaped = percent_encode_non_ascii(text);
        if core::str::from_utf8(text).is_err() || !valid_target(&escaped) {
            return Err(ParseError::Refused(Reason::BadRequest));
        }
        Ok(self.fields.append_to_buffer(&escaped))
    }

    /// Inserts `:authority` as the first header, `host`. If the request has both, they must match
    /// apart from case and the scheme's `default_port`, or different recipients could route the
    /// request to different hosts.
    fn insert_host(
        &mut self,
        authority: Option<Span>,
        default_port: &[u8],
    ) -> Result<(), ParseError> {
        let Some(authority) = authority else { return Ok(()) };
        let named = self.fields.bytes_at(authority);
        if !is_valid_authority(named) {
            return Err(Malformed(":authority is not a host with an optional port"));
        }
        let named = named.strip_suffix(default_port).unwrap_or(named);
        let differs = |host: &[u8]| {
            !host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(named)
        };
        let twice = self.fields.all("host").nth(1).is_some();
        if twice || self.fields.get("host").is_some_and(differs) {
            return Err(Malformed("host is repeated or differs from :authority"));
        }
        self.fields.retain(|name, _| name != b"host");
        self.fields.push_with_value_span(b"host", authority);
        self.fields.move_last_to_front();
        Ok(())
    }
}

/// Converts the start of a peer's text to a string for logging.
fn log_excerpt(bytes: &[u8]) -> String {
    to_string_lossy(bytes.get(..EXCERPT_BYTES).unwrap_or(bytes))
}

/// Returns whether a field is connection-specific, which HTTP/2 forbids (RFC 9113, section 8.2.2).
fn is_connection_specific(name: &[u8]) -> bool {
    const NAMES: [&[u8]; 5] =
        [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"];
    NAMES.contains(&name)
}

const NOT_IMPLEMENTED: ParseError = ParseError::Refused(Reason::NotImplemented);

/// The known pseudo-headers (RFC 9113, sections 8.3.1 and 8.3.2; RFC 8441, section 4).
const PSEUDO_HEADERS: [&[u8]; 6] =
    [b":method", b":scheme", b":authority", b":path", b":protocol", b":status"];

/// The bytes that HTTP/1 adds to each field: a colon, a space and CRLF.
const FIELD_OVERHEAD_BYTES: usize = 4;

/// The separator between the values of `cookie` fields.
const COOKIE_SEPARATOR: &[u8] = b"; ";

/// The maximum length of a name or path that is logged for a malformed request.
const EXCERPT_BYTES: usize = 256;

/// The cause that is logged for a body that ends before its declared length.
pub(super) const SHORT_BODY_CAUSE: &str = "the body is shorter than content-length";
