//! Validation of decoded header blocks, and their conversion to heads and trailers (RFC 9113,
//! section 8).

use super::connection::Side;
use crate::head::{
    Fields, RequestHead, ResponseHead, Span, valid_authority, valid_name, valid_phrase,
    valid_target,
};
use crate::http1::{escape, framing, rules};
use crate::limits::Limits;
use crate::reason::Reason;
use alloc::string::String;
use alloc::vec::Vec;
use http::{Method, StatusCode, Version};

/// The headers or trailers (a field section) that are being decoded from one header block.
#[derive(Debug)]
pub(super) struct Section {
    fields: Fields,
    /// The value of each pseudo-header, in the order of [`PSEUDO`].
    pseudo: [Option<Span>; PSEUDO.len()],
    /// The section's size so far, as defined in RFC 9113, section 6.5.2.
    size: usize,
    flaw: Option<ParseError>,
    /// Whether leading or trailing whitespace was removed from a field value. Such whitespace makes
    /// a request malformed, unless it is a gRPC request.
    trimmed: bool,
}

/// The reason why a field section was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ParseError {
    /// The section is malformed, so the stream is reset.
    Malformed,
    /// The section arrived after the peer had ended the stream.
    Late,
    /// The message is well-formed but unacceptable. A server can send an error response.
    Refused(Reason),
}

/// A validated request head and the properties derived from it.
#[derive(Debug)]
pub(super) struct ParsedRequest {
    pub(super) head: RequestHead,
    /// The declared length of the body, if any.
    pub(super) length: Option<u64>,
    /// Whether the request opens a WebSocket.
    pub(super) upgrade: bool,
}

impl Section {
    /// Creates an empty section with capacity for `count` fields and `bytes` bytes.
    pub(super) fn with_capacity(count: usize, bytes: usize) -> Self {
        let fields = Fields::with_capacity(count, bytes);
        Self { fields, pseudo: [None; PSEUDO.len()], size: 0, flaw: None, trimmed: false }
    }

    /// Marks the section as malformed, regardless of its fields.
    pub(super) const fn mark_malformed(&mut self) {
        self.flaw = Some(ParseError::Malformed);
    }

    /// Adds a decoded field. After the first error, further fields are ignored.
    pub(super) fn add(&mut self, name: &[u8], value: &[u8], limits: &Limits) {
        if self.flaw.is_some() {
            return;
        }
        self.size = self.size.saturating_add(name.len() + value.len() + FIELD_BYTES);
        if self.size > limits.head_bytes || self.fields.len() >= limits.head_fields {
            let target = name == b":path" && value.len() > limits.head_bytes / 2;
            let reason = if target { Reason::TargetTooLong } else { Reason::HeadTooLarge };
            self.flaw = Some(ParseError::Refused(reason));
        } else if !self.keep(name, value) {
            self.flaw = Some(ParseError::Malformed);
        }
    }

    /// Validates and stores a field. Returns `false` if it is malformed (RFC 9113, sections 8.2 and
    /// 8.3).
    fn keep(&mut self, name: &[u8], value: &[u8]) -> bool {
        if !valid_phrase(value) {
            return false;
        }
        let padded = value.trim_ascii().len() < value.len();
        if name.starts_with(b":") {
            let known = PSEUDO.iter().position(|pseudo| *pseudo == name);
            let Some(slot) = known.and_then(|at| self.pseudo.get_mut(at)) else { return false };
            if padded || slot.is_some() || !self.fields.is_empty() {
                return false;
            }
            *slot = Some(self.fields.append(value));
            return true;
        }
        let lower = !name.iter().any(u8::is_ascii_uppercase);
        let trailers = name == b"te" && value.eq_ignore_ascii_case(b"trailers");
        let hop = name == b"te" || is_connection_specific(name);
        if !lower || !valid_name(name) || hop && !trailers {
            return false;
        }
        self.trimmed |= padded;
        self.fields.push(name, value.trim_ascii());
        true
    }

    /// Returns whether the section is a HEAD request, whose response has no body.
    pub(super) fn is_head(&self) -> bool {
        let [method, ..] = self.pseudo;
        self.pseudo_value(method) == Some(b"HEAD")
    }

    /// Returns whether the fields stored so far have a gRPC content type.
    pub(super) fn is_grpc(&self) -> bool {
        super::is_grpc(&self.fields)
    }

    /// Returns the section's field count and byte size, for preallocating the next section.
    pub(super) fn size_hint(&self) -> (usize, usize) {
        (self.fields.len(), self.size.saturating_sub(self.fields.len() * FIELD_BYTES))
    }

    /// Converts the section to a request head in HTTP/1 form (RFC 9113, section 8.3.1). `key`
    /// generates the `Sec-WebSocket-Key` for a WebSocket request.
    pub(super) fn into_request(
        mut self,
        end: bool,
        key: impl FnOnce() -> String,
    ) -> Result<ParsedRequest, ParseError> {
        if self.trimmed && !self.is_grpc() {
            return Err(ParseError::Malformed);
        }
        self.check()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo;
        let method = self.pseudo_value(method).ok_or(ParseError::Malformed)?;
        let mut method = Method::from_bytes(method).map_err(|_| ParseError::Malformed)?;
        if status.is_some() || protocol.is_some() && method != Method::CONNECT {
            return Err(ParseError::Malformed);
        }
        if method == Method::CONNECT && protocol.is_none() {
            let whole = scheme.is_none() && path.is_none() && authority.is_some();
            return Err(if whole { NOT_IMPLEMENTED } else { ParseError::Malformed });
        }
        let scheme = self.pseudo_value(scheme).ok_or(ParseError::Malformed)?;
        if ![&b"http"[..], b"https"].iter().any(|known| known.eq_ignore_ascii_case(scheme)) {
            return Err(ParseError::Refused(Reason::BadRequest));
        }
        let target = self.target(path.ok_or(ParseError::Malformed)?)?;
        self.take_host(authority)?;
        self.join_cookies();
        if self.fields.get("te").is_some() {
            self.fields.push(b"connection", b"te");
        }
        let upgrade = protocol.is_some();
        if let Some(protocol) = protocol {
            if !self.fields.at(protocol).eq_ignore_ascii_case(b"websocket") {
                return Err(NOT_IMPLEMENTED);
            }
            method = Method::GET;
            self.fields.retain(|name, _| name != b"sec-websocket-key");
            self.fields.push(b"connection", b"upgrade");
            self.fields.push(b"upgrade", b"websocket");
            self.fields.push(b"sec-websocket-key", key().as_bytes());
        }
        let head = RequestHead::from_text(method, target, self.fields);
        let body = framing::request(&head, Version::HTTP_2).map_err(ParseError::Refused)?;
        let length = match body {
            framing::Body::Length(length) => Some(length),
            framing::Body::None | framing::Body::Chunked | framing::Body::UntilClose => None,
        };
        if upgrade && (end || length.is_some()) || end && length.is_some_and(|length| length > 0) {
            return Err(ParseError::Malformed);
        }
        if !end && head.method == Method::TRACE {
            return Err(ParseError::Refused(Reason::BadRequest));
        }
        Ok(ParsedRequest { head, length, upgrade })
    }

    /// Converts the section to a response head (RFC 9113, section 8.3.2).
    pub(super) fn into_response(self) -> Result<ResponseHead, ParseError> {
        self.check()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo;
        let asks = [method, scheme, authority, path, protocol].iter().any(Option::is_some);
        let status = self.pseudo_value(status).filter(|status| status.len() == 3 && !asks);
        let status = status.and_then(|status| StatusCode::from_bytes(status).ok());
        // HTTP/2 does not support 101 Switching Protocols (RFC 9113, section 8.6).
        let status = status.filter(|status| *status != StatusCode::SWITCHING_PROTOCOLS);
        let status = status.ok_or(ParseError::Malformed)?;
        let phrase = status.canonical_reason().unwrap_or_default();
        Ok(ResponseHead::new(status, phrase.as_bytes(), self.fields))
    }

    /// Converts the section to trailers (RFC 9113, section 8.1), and removes fields that are only
    /// valid in a head.
    pub(super) fn into_trailers(mut self, reader: Side) -> Result<Fields, ParseError> {
        self.check()?;
        if self.pseudo.iter().any(Option::is_some) {
            return Err(ParseError::Malformed);
        }
        match reader {
            Side::Client => rules::strip_response_trailers(&mut self.fields),
            Side::Server if self.trimmed => return Err(ParseError::Malformed),
            Side::Server => rules::strip_trailers(&mut self.fields),
        }
        Ok(self.fields)
    }

    fn check(&self) -> Result<(), ParseError> {
        self.flaw.map_or(Ok(()), Err)
    }

    fn pseudo_value(&self, pseudo: Option<Span>) -> Option<&[u8]> {
        pseudo.map(|span| self.fields.at(span))
    }

    /// Converts `:path` to a request target in origin form, or `*` for OPTIONS. As in HTTP/1,
    /// non-ASCII characters that a client sent unescaped are percent-encoded.
    fn target(&mut self, path: Span) -> Result<Span, ParseError> {
        let text = self.fields.at(path);
        if !matches!(text, [b'/', ..] | b"*") {
            return Err(ParseError::Malformed);
        }
        if valid_target(text) {
            return Ok(path);
        }
        let escaped = escape(text);
        if core::str::from_utf8(text).is_err() || !valid_target(&escaped) {
            return Err(ParseError::Refused(Reason::BadRequest));
        }
        Ok(self.fields.append(&escaped))
    }

    /// Inserts `:authority` as the first header, `host`. If the request has both, they must match,
    /// or different recipients could route it to different hosts.
    fn take_host(&mut self, authority: Option<Span>) -> Result<(), ParseError> {
        let Some(authority) = authority else { return Ok(()) };
        let named = self.fields.at(authority);
        let differs = |host: &[u8]| !host.eq_ignore_ascii_case(named);
        let twice = self.fields.all("host").nth(1).is_some();
        if !valid_authority(named) || twice || self.fields.get("host").is_some_and(differs) {
            return Err(ParseError::Malformed);
        }
        self.fields.retain(|name, _| name != b"host");
        self.fields.push_at(b"host", authority);
        self.fields.last_to_front();
        Ok(())
    }

    /// Combines all `cookie` fields into one, because HTTP/2 allows sending them separately (RFC
    /// 9113, section 8.2.3).
    fn join_cookies(&mut self) {
        if self.fields.all("cookie").nth(1).is_some() {
            // Skip empty cookies, which could leave invalid trailing whitespace in the value.
            let cookies = self.fields.all("cookie").filter(|cookie| !cookie.is_empty());
            let cookies: Vec<&[u8]> = cookies.collect();
            let joined = cookies.join(&b"; "[..]);
            self.fields.set(b"cookie", &joined);
        }
    }
}

/// Returns whether a field is connection-specific, which HTTP/2 forbids (RFC 9113, section 8.2.2).
fn is_connection_specific(name: &[u8]) -> bool {
    const NAMES: [&[u8]; 5] =
        [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"];
    NAMES.contains(&name)
}

const NOT_IMPLEMENTED: ParseError = ParseError::Refused(Reason::NotImplemented);

/// The known pseudo-headers (RFC 9113, sections 8.3.1 and 8.3.2; RFC 8441, section 4).
const PSEUDO: [&[u8]; 6] =
    [b":method", b":scheme", b":authority", b":path", b":protocol", b":status"];

/// The overhead in bytes that each field adds to the size of a section.
const FIELD_BYTES: usize = 32;
