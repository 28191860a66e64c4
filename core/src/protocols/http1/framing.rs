//! Determines body length and connection persistence from a message head (RFC 9112, sections 6 and
//! 9.3). Rejects any message that two parsers could interpret differently.

use super::rules;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{
    Fields, RequestHead, ResponseHead, elements, is_valid_authority, valid_name,
};
use http::{Method, StatusCode, Version};

/// The framing of a body, which determines where the body ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BodyFraming {
    /// The message has no body.
    None,
    /// The body has a fixed length in bytes.
    Length(u64),
    /// The body ends with the last chunk.
    Chunked,
    /// The body ends with FIN. Only valid for responses.
    UntilClose,
}

impl BodyFraming {
    /// Returns whether the body is known to be empty.
    pub(crate) fn is_empty(self) -> bool {
        matches!(self, Self::None | Self::Length(0))
    }
}

/// Validates a request head and returns the framing of its body.
pub(crate) fn for_request(head: &RequestHead, version: Version) -> Result<BodyFraming, Reason> {
    let body = declared_framing(&head.fields, version)?;
    if head.fields.names_not_end_to_end().any(rules::resembles_framing_header) {
        return Err(Reason::BadFraming);
    }
    check_host(&head.fields, version)?;
    if !rules::connection_options_within_limit(&head.fields) {
        return Err(Reason::BadRequest);
    }
    if head.method == Method::CONNECT {
        return Err(Reason::NotImplemented);
    }
    check_target(head)?;
    let body = body.unwrap_or(BodyFraming::None);
    // TRACE must not have a body, because the response echoes the request (RFC 9110, section
    // 9.3.8).
    if head.method == Method::TRACE && !body.is_empty() {
        return Err(Reason::BadRequest);
    }
    Ok(body)
}

/// Validates the head of a CONNECT request, which has no body (RFC 9110, section 9.3.6). `Host` is
/// not checked, because it only repeats the target and some clients omit it.
pub(crate) fn for_connect(head: &RequestHead, version: Version) -> Result<BodyFraming, Reason> {
    let has_body = declared_framing(&head.fields, version)?.is_some_and(|body| !body.is_empty());
    if has_body { Err(Reason::BadRequest) } else { Ok(BodyFraming::None) }
}

/// Returns the body framing of a final response to a `method` request, and removes conflicting
/// framing headers.
///
/// Pico generates new framing for the response, so it can resolve redundant headers safely: chunked
/// encoding overrides `Content-Length` (RFC 9112, section 6.3), and identical values are merged.
pub(crate) fn for_response(
    head: &mut ResponseHead,
    version: Version,
    method: &Method,
) -> Result<BodyFraming, Reason> {
    if is_bodiless(head.status, method) {
        return Ok(BodyFraming::None);
    }
    match declared_framing(&head.fields, version) {
        Ok(body) => Ok(body.unwrap_or(BodyFraming::UntilClose)),
        Err(_) => resolve_redundant_framing(&mut head.fields, version),
    }
}

/// Resolves the framing of a response with redundant or conflicting framing headers.
#[cold]
fn resolve_redundant_framing(fields: &mut Fields, version: Version) -> Result<BodyFraming, Reason> {
    // Drop `Transfer-Encoding: identity`, which meant "no transfer coding" in RFC 2616.
    if fields.all("transfer-encoding").map(|coding| rules::is(coding, b"identity")).eq([true]) {
        fields.retain(|name, _| !rules::is(name, b"transfer-encoding"));
    }
    if fields.get("transfer-encoding").is_some() && version != Version::HTTP_10 {
        fields.retain(|name, _| !name.eq_ignore_ascii_case(b"content-length"));
        // Merge a duplicate `Transfer-Encoding: chunked`, which occurs when a gateway forwards its
        // backend's header in addition to its own.
        if fields.all("transfer-encoding").map(|coding| rules::is(coding, b"chunked")).eq([true; 2])
        {
            fields.set(b"Transfer-Encoding", b"chunked");
        }
    } else if let Some(length) = repeated_content_length(fields) {
        fields.set(b"Content-Length", &length);
    }
    match declared_framing(fields, version) {
        Ok(body) => Ok(body.unwrap_or(BodyFraming::UntilClose)),
        Err(_) => Err(Reason::BadResponse),
    }
}

/// Returns the `Content-Length` value if it is repeated and all values are identical.
fn repeated_content_length(fields: &Fields) -> Option<Vec<u8>> {
    let mut lengths = fields.all("content-length").flat_map(elements);
    let first = lengths.next()?;
    let mut others = lengths.peekable();
    others.peek()?;
    others.all(|other| other == first).then(|| first.to_vec())
}

/// Returns whether a response has no body, regardless of its headers (RFC 9112, section 6.3).
pub(crate) fn is_bodiless(status: StatusCode, method: &Method) -> bool {
    let bare = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status);
    bare || status.is_informational() || *method == Method::HEAD
}

/// Returns whether the sender of these headers keeps the connection alive after the message.
pub(crate) fn is_persistent(fields: &Fields, version: Version) -> bool {
    let closes = fields.has_token("connection", "close");
    let keeps = version != Version::HTTP_10 || fields.has_token("connection", "keep-alive");
    keeps && !closes
}

/// Returns whether the headers request an upgrade (RFC 9110, section 7.8).
fn requests_upgrade(fields: &Fields, version: Version) -> bool {
    version == Version::HTTP_11
        && fields.get("upgrade").is_some_and(|protocols| !protocols.is_empty())
        && fields.has_token("connection", "upgrade")
}

/// Returns whether a 101 response lists at least one protocol in `Upgrade`, and only protocols that
/// were offered (RFC 9110, section 7.8). Protocol versions are ignored.
pub(crate) fn accepts_offered_upgrade(fields: &Fields, offered: &[Vec<u8>]) -> bool {
    let offers = |name: &[u8]| offered.iter().any(|other| other.eq_ignore_ascii_case(name));
    fields.get("upgrade").is_some_and(|protocols| !protocols.is_empty())
        && fields.all("upgrade").flat_map(elements).map(upgrade_protocol_name).all(offers)
}

/// Returns the name of an upgrade protocol without its version.
pub(crate) fn upgrade_protocol_name(protocol: &[u8]) -> &[u8] {
    protocol.split(|byte| *byte == b'/').next().unwrap_or_default().trim_ascii()
}

/// Returns whether the client may wait for `100 Continue` before sending the request body (RFC
/// 9110, section 10.1.1).
pub(crate) fn expects_continue(head: &RequestHead, version: Version, body: BodyFraming) -> bool {
    version == Version::HTTP_11
        && !body.is_empty()
        && head.fields.has_token("expect", "100-continue")
}

/// Returns whether a request offers an upgrade that Pico supports.
///
/// The new protocol starts after the body, so the body must be absent or have a known length of at
/// most `held` bytes. `h2c` is excluded because the connection would carry requests that Pico has
/// not inspected (RFC 9113, appendix B, has dropped that upgrade).
pub(crate) fn offers_supported_upgrade(
    head: &RequestHead,
    version: Version,
    body: BodyFraming,
    held: usize,
) -> bool {
    let h2c = |protocol: &[u8]| upgrade_protocol_name(protocol).eq_ignore_ascii_case(b"h2c");
    let bounded = match body {
        BodyFraming::None => true,
        BodyFraming::Length(length) => usize::try_from(length).is_ok_and(|length| length <= held),
        BodyFraming::Chunked | BodyFraming::UntilClose => false,
    };
    bounded
        && requests_upgrade(&head.fields, version)
        && !head.fields.all("upgrade").flat_map(elements).any(h2c)
}

/// Parses `Content-Length`, if present. Fails if it is repeated or invalid.
pub(crate) fn content_length(fields: &Fields) -> Result<Option<u64>, Reason> {
    let mut lengths = fields.all("content-length");
    let Some(length) = lengths.next() else { return Ok(None) };
    if lengths.next().is_some() {
        return Err(Reason::BadFraming);
    }
    parse_length(length).map(Some).ok_or(Reason::BadFraming)
}

/// Returns the body length of an upgrade request, which only `Content-Length` can declare.
pub(crate) fn upgrade_body_length(fields: &Fields) -> u64 {
    content_length(fields).ok().flatten().unwrap_or_default()
}

fn declared_framing(fields: &Fields, version: Version) -> Result<Option<BodyFraming>, Reason> {
    let length = content_length(fields)?;
    if fields.get("transfer-encoding").is_none() {
        return Ok(length.map(BodyFraming::Length));
    }
    if length.is_some() || version == Version::HTTP_10 {
        return Err(Reason::BadFraming);
    }
    check_transfer_coding(fields)?;
    Ok(Some(BodyFraming::Chunked))
}

/// Checks that the transfer coding is a single plain `chunked`. Returns `NotImplemented` for an
/// unknown coding followed by `chunked`, and `BadFraming` for anything else.
fn check_transfer_coding(fields: &Fields) -> Result<(), Reason> {
    let mut codings = fields.all("transfer-encoding");
    let plain = codings.next().is_some_and(|coding| coding.eq_ignore_ascii_case(b"chunked"));
    if plain && codings.next().is_none() {
        return Ok(());
    }
    let mut chunked = false;
    let mut unknown = false;
    for coding in fields.all("transfer-encoding").flat_map(elements) {
        let name = coding.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_end();
        if chunked || !valid_name(name) {
            return Err(Reason::BadFraming);
        }
        chunked = name.eq_ignore_ascii_case(b"chunked");
        unknown |= !chunked;
    }
    // Without a final `chunked`, the end of the body cannot be determined (RFC 9112, section 6.3).
    Err(if unknown && chunked { Reason::NotImplemented } else { Reason::BadFraming })
}

/// Checks that a request has exactly one valid `Host`, which is optional in HTTP/1.0 (RFC 9112,
/// section 3.2).
fn check_host(fields: &Fields, version: Version) -> Result<(), Reason> {
    let mut hosts = fields.all("host");
    let good = match hosts.next() {
        Some(host) => host.is_empty() || is_valid_authority(host),
        None => version == Version::HTTP_10,
    };
    if good && hosts.next().is_none() { Ok(()) } else { Err(Reason::BadRequest) }
}

/// Checks that the target is in origin, absolute or asterisk form (RFC 9112, section 3.2). Rejects
/// a fragment, which one parser would remove and another would treat as part of the path.
fn check_target(head: &RequestHead) -> Result<(), Reason> {
    let target = head.target();
    let absolute = head.absolute()?.is_some();
    let asterisk = target == b"*" && head.method == Method::OPTIONS;
    let formed = target.starts_with(b"/") || absolute || asterisk;
    if formed && !target.contains(&b'#') { Ok(()) } else { Err(Reason::BadRequest) }
}

/// Parses a `Content-Length` value of 1 to 19 decimal digits. The value must be less than 2^63,
/// because some recipients store lengths as signed 64-bit integers. Every such value fits in 19
/// digits unless it has leading zeros.
fn parse_length(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || digits.len() > 19 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = digits.iter().fold(0_u64, |value, digit| value * 10 + u64::from(digit - b'0'));
    i64::try_from(value).is_ok().then_some(value)
}
