//! Header blocks as heads and trailers, and what is malformed in them (RFC 9113, section 8).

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

/// The fields of one block, as they are read.
#[derive(Debug)]
pub(super) struct Section {
    fields: Fields,
    /// What each pseudo field says.
    pseudo: [Option<Span>; PSEUDO.len()],
    /// Bytes so far, as the protocol counts them (section 6.5.2).
    size: usize,
    flaw: Option<Flaw>,
    /// Whether blanks were taken off the ends of a value. Only gRPC has a use for them.
    trimmed: bool,
}

/// Why a section cannot be taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flaw {
    /// It breaks the protocol's rules: the stream is reset.
    Malformed,
    /// It comes when nothing may come any more.
    Late,
    /// It can be answered.
    Refused(Reason),
}

/// A request, as its head says it is.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) head: RequestHead,
    /// How long the body is, if that is said.
    pub(super) length: Option<u64>,
    /// Whether it asks for a WebSocket.
    pub(super) upgrade: bool,
}

impl Section {
    /// A section for which there is room for so many fields and bytes.
    pub(super) fn with_capacity(count: usize, bytes: usize) -> Self {
        let fields = Fields::with_capacity(count, bytes);
        Self { fields, pseudo: [None; PSEUDO.len()], size: 0, flaw: None, trimmed: false }
    }

    /// Makes it malformed, whatever it will say.
    pub(super) const fn spoil(&mut self) {
        self.flaw = Some(Flaw::Malformed);
    }

    /// Takes the next field. After the first flaw nothing is kept any more.
    pub(super) fn add(&mut self, name: &[u8], value: &[u8], limits: &Limits) {
        if self.flaw.is_some() {
            return;
        }
        self.size = self.size.saturating_add(name.len() + value.len() + FIELD_BYTES);
        if self.size > limits.head_bytes || self.fields.len() >= limits.head_fields {
            let target = name == b":path" && value.len() > limits.head_bytes / 2;
            let reason = if target { Reason::TargetTooLong } else { Reason::HeadTooLarge };
            self.flaw = Some(Flaw::Refused(reason));
        } else if !self.keep(name, value) {
            self.flaw = Some(Flaw::Malformed);
        }
    }

    /// Keeps a field, if it is as it must be (sections 8.2 and 8.3).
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
        let hop = name == b"te" || is_of_connection(name);
        if !lower || !valid_name(name) || hop && !trailers {
            return false;
        }
        self.trimmed |= padded;
        self.fields.push(name, value.trim_ascii());
        true
    }

    /// Whether it is a request whose answer has no body.
    pub(super) fn is_head(&self) -> bool {
        let [method, ..] = self.pseudo;
        self.said(method) == Some(b"HEAD")
    }

    /// Whether it is the head of a call by gRPC, as far as it was kept.
    pub(super) fn is_grpc(&self) -> bool {
        super::is_grpc(&self.fields)
    }

    /// How much there was, for the next one of its kind.
    pub(super) fn extent(&self) -> (usize, usize) {
        (self.fields.len(), self.size.saturating_sub(self.fields.len() * FIELD_BYTES))
    }

    /// Reads it as a request (section 8.3.1), which looks as from HTTP/1 afterwards. A WebSocket is
    /// asked for with `key`.
    pub(super) fn into_request(
        mut self,
        end: bool,
        key: impl FnOnce() -> String,
    ) -> Result<Asked, Flaw> {
        if self.trimmed && !self.is_grpc() {
            return Err(Flaw::Malformed);
        }
        self.check()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo;
        let method = self.said(method).ok_or(Flaw::Malformed)?;
        let mut method = Method::from_bytes(method).map_err(|_| Flaw::Malformed)?;
        if status.is_some() || protocol.is_some() && method != Method::CONNECT {
            return Err(Flaw::Malformed);
        }
        if method == Method::CONNECT && protocol.is_none() {
            let whole = scheme.is_none() && path.is_none() && authority.is_some();
            return Err(if whole { NOT_IMPLEMENTED } else { Flaw::Malformed });
        }
        let scheme = self.said(scheme).ok_or(Flaw::Malformed)?;
        if ![&b"http"[..], b"https"].iter().any(|known| known.eq_ignore_ascii_case(scheme)) {
            return Err(Flaw::Refused(Reason::BadRequest));
        }
        let target = self.target(path.ok_or(Flaw::Malformed)?)?;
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
        let body = framing::request(&head, Version::HTTP_2).map_err(Flaw::Refused)?;
        let length = match body {
            framing::Body::Length(length) => Some(length),
            framing::Body::None | framing::Body::Chunked | framing::Body::UntilClose => None,
        };
        if upgrade && (end || length.is_some()) || end && length.is_some_and(|length| length > 0) {
            return Err(Flaw::Malformed);
        }
        if !end && head.method == Method::TRACE {
            return Err(Flaw::Refused(Reason::BadRequest));
        }
        Ok(Asked { head, length, upgrade })
    }

    /// Reads it as a response (section 8.3.2).
    pub(super) fn into_response(self) -> Result<ResponseHead, Flaw> {
        self.check()?;
        let [method, scheme, authority, path, protocol, status] = self.pseudo;
        let asks = [method, scheme, authority, path, protocol].iter().any(Option::is_some);
        let status = self.said(status).filter(|status| status.len() == 3 && !asks);
        let status = status.and_then(|status| StatusCode::from_bytes(status).ok());
        // There is nothing to switch to (section 8.6).
        let status = status.filter(|status| *status != StatusCode::SWITCHING_PROTOCOLS);
        let status = status.ok_or(Flaw::Malformed)?;
        let phrase = status.canonical_reason().unwrap_or_default();
        Ok(ResponseHead::new(status, phrase.as_bytes(), self.fields))
    }

    /// Reads it as a trailer section (section 8.1), without what belongs into a head.
    pub(super) fn into_trailers(mut self, reader: Side) -> Result<Fields, Flaw> {
        self.check()?;
        if self.pseudo.iter().any(Option::is_some) {
            return Err(Flaw::Malformed);
        }
        match reader {
            Side::Client => rules::strip_response_trailers(&mut self.fields),
            Side::Server if self.trimmed => return Err(Flaw::Malformed),
            Side::Server => rules::strip_trailers(&mut self.fields),
        }
        Ok(self.fields)
    }

    fn check(&self) -> Result<(), Flaw> {
        self.flaw.map_or(Ok(()), Err)
    }

    fn said(&self, pseudo: Option<Span>) -> Option<&[u8]> {
        pseudo.map(|span| self.fields.at(span))
    }

    /// The target that a path is: in origin form, or the `*` of OPTIONS. Some send what is not
    /// ASCII as it is, as in HTTP/1.
    fn target(&mut self, path: Span) -> Result<Span, Flaw> {
        let text = self.fields.at(path);
        if !matches!(text, [b'/', ..] | b"*") {
            return Err(Flaw::Malformed);
        }
        if valid_target(text) {
            return Ok(path);
        }
        let escaped = escape(text);
        if core::str::from_utf8(text).is_err() || !valid_target(&escaped) {
            return Err(Flaw::Refused(Reason::BadRequest));
        }
        Ok(self.fields.append(&escaped))
    }

    /// Puts the authority in front, as `host`. If both are there they must be the same: who reads
    /// one and who reads the other would answer for different hosts.
    fn take_host(&mut self, authority: Option<Span>) -> Result<(), Flaw> {
        let Some(authority) = authority else { return Ok(()) };
        let named = self.fields.at(authority);
        let differs = |host: &[u8]| !host.eq_ignore_ascii_case(named);
        let twice = self.fields.all("host").nth(1).is_some();
        if !valid_authority(named) || twice || self.fields.get("host").is_some_and(differs) {
            return Err(Flaw::Malformed);
        }
        self.fields.retain(|name, _| name != b"host");
        self.fields.push_at(b"host", authority);
        self.fields.last_to_front();
        Ok(())
    }

    /// Makes one field of all cookies, which HTTP/2 may send one by one (section 8.2.3).
    fn join_cookies(&mut self) {
        if self.fields.all("cookie").nth(1).is_some() {
            // An empty one would leave a blank at the end, which no field may have.
            let cookies = self.fields.all("cookie").filter(|cookie| !cookie.is_empty());
            let cookies: Vec<&[u8]> = cookies.collect();
            let joined = cookies.join(&b"; "[..]);
            self.fields.set(b"cookie", &joined);
        }
    }
}

/// Whether a field is of one connection of HTTP/1 (section 8.2.2).
fn is_of_connection(name: &[u8]) -> bool {
    const NAMES: [&[u8]; 5] =
        [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"];
    NAMES.contains(&name)
}

const NOT_IMPLEMENTED: Flaw = Flaw::Refused(Reason::NotImplemented);

/// The pseudo fields that there are (sections 8.3.1 and 8.3.2; RFC 8441, section 4).
const PSEUDO: [&[u8]; 6] =
    [b":method", b":scheme", b":authority", b":path", b":protocol", b":status"];

/// What a field counts beside its text.
const FIELD_BYTES: usize = 32;
