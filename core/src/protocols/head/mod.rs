//! HTTP message heads: the start line and the header fields.
//!
//! A head is stored as one buffer plus byte ranges, which preserves the case and order of field
//! names and the exact bytes of field values (RFC 9110, section 5).

mod fields;
mod static_table;
mod values;

pub use fields::Fields;
pub(crate) use fields::{Line, Span, same_name};
pub(crate) use static_table::KnownName;
pub(crate) use values::{
    accept_quality, loggable_path, parse_forwarded_ip, parse_quality, to_string_lossy,
};

use crate::basics::reason::Reason;
use core::net::Ipv6Addr;
use http::{Method, StatusCode};

/// The head of an HTTP request: its method, request target and header fields.
#[derive(Clone)]
pub struct RequestHead {
    /// The request method, which is case-sensitive.
    pub method: Method,
    /// The header fields.
    pub fields: Fields,
    target: Span,
}

impl RequestHead {
    /// Creates a request head. The caller must ensure that `target` contains only visible ASCII.
    pub fn new(method: Method, target: &[u8], mut fields: Fields) -> Self {
        let target = fields.append_to_buffer(target);
        Self { method, fields, target }
    }

    /// Creates a request head whose target is already stored in the buffer of `fields`.
    pub(crate) fn from_text(method: Method, target: Span, fields: Fields) -> Self {
        Self { method, fields, target }
    }

    /// Returns the request target as it was sent.
    pub fn target(&self) -> &[u8] {
        self.fields.bytes_at(self.target)
    }

    /// Splits an absolute-form target into its parts, or returns `None` for any other form.
    ///
    /// All routing code must use this method, so that every component finds the same host.
    ///
    /// # Errors
    ///
    /// Returns [`Reason::BadRequest`] if the authority is not a host with an optional port: it is
    /// empty, contains user information, or contains a byte that is invalid in a host.
    pub fn absolute(&self) -> Result<Option<Absolute<'_>>, Reason> {
        let target = self.target();
        let after = |scheme: &[u8]| {
            let (start, rest) = target.split_at_checked(scheme.len())?;
            start.eq_ignore_ascii_case(scheme).then_some(rest)
        };
        let Some(rest) = after(b"http://").or_else(|| after(b"https://")) else { return Ok(None) };
        let end = rest.iter().position(|b| b"/?#".contains(b)).unwrap_or(rest.len());
        let (authority, origin) = rest.split_at_checked(end).unwrap_or((rest, &[]));
        if !is_valid_authority(authority) {
            return Err(Reason::BadRequest);
        }
        Ok(Some(Absolute { authority, origin }))
    }

    /// Returns the path and the query, also if the target has the absolute form.
    pub(crate) fn origin_form(&self) -> &[u8] {
        self.absolute().ok().flatten().map_or(self.target(), |absolute| absolute.origin)
    }

    /// Replaces the request target.
    pub fn set_target(&mut self, target: &[u8]) {
        self.target = self.fields.append_to_buffer(target);
    }
}

/// Returns whether a request with `method` may be sent again once a service may have received it.
///
/// An idempotent method (RFC 9110, section 9.2.2) is not enough. A service can finish the first copy
/// of a PUT or DELETE after the second has been answered, and so undo the client's next write.
pub(crate) fn is_repeatable(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// An absolute-form request target (RFC 9112, section 3.2.2), without its scheme.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absolute<'a> {
    /// The host and optional port.
    pub authority: &'a [u8],
    /// The path and query as they were sent. Either may be missing.
    pub origin: &'a [u8],
}

impl PartialEq for RequestHead {
    fn eq(&self, other: &Self) -> bool {
        self.method == other.method
            && self.target() == other.target()
            && self.fields == other.fields
    }
}

impl Eq for RequestHead {}

impl core::fmt::Debug for RequestHead {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} {} {:?}", self.method, self.target().escape_ascii(), self.fields)
    }
}

/// The head of an HTTP response: its status code, reason phrase and header fields.
#[derive(Clone)]
pub struct ResponseHead {
    /// The status code, from 100 to 999.
    pub status: StatusCode,
    /// The header fields.
    pub fields: Fields,
    phrase: Span,
}

impl ResponseHead {
    /// Creates a response head. The caller must ensure that `phrase` contains no CR, LF or NUL.
    pub fn new(status: StatusCode, phrase: &[u8], mut fields: Fields) -> Self {
        let phrase = fields.append_to_buffer(phrase);
        Self { status, fields, phrase }
    }

    /// Creates a response head whose reason phrase is already stored in the buffer of `fields`.
    pub(crate) fn from_text(status: StatusCode, phrase: Span, fields: Fields) -> Self {
        Self { status, fields, phrase }
    }

    /// Returns the reason phrase, which may be empty.
    pub fn phrase(&self) -> &[u8] {
        self.fields.bytes_at(self.phrase)
    }
}

impl PartialEq for ResponseHead {
    fn eq(&self, other: &Self) -> bool {
        self.status == other.status
            && self.phrase() == other.phrase()
            && self.fields == other.fields
    }
}

impl Eq for ResponseHead {}

impl core::fmt::Debug for ResponseHead {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} {} {:?}", self.status.as_u16(), self.phrase().escape_ascii(), self.fields)
    }
}

/// Returns whether the headers have a gRPC content type, with any message encoding.
pub(crate) fn is_grpc(fields: &Fields) -> bool {
    let rest = fields.get("content-type").and_then(|kind| kind.strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Iterates over the elements of a comma-separated list (RFC 9110, section 5.6.1).
///
/// Trims whitespace around each element and skips empty elements. A comma inside a quoted string is
/// not a separator.
#[doc(hidden)]
pub fn elements(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(list);
    let parts = core::iter::from_fn(move || {
        let list = rest?;
        let Some((part, more)) = find_unquoted_comma(list).and_then(|at| list.split_at_checked(at))
        else {
            rest = None;
            return Some(list);
        };
        rest = more.get(1..);
        Some(part)
    });
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}

/// Returns the position of the first comma that is outside a quoted string.
fn find_unquoted_comma(list: &[u8]) -> Option<usize> {
    // Fast path: most lists have a single element.
    list.iter().find(|byte| **byte == b',')?;
    let mut quoted = false;
    let mut escaped = false;
    list.iter().position(|byte| {
        let separates = *byte == b',' && !quoted;
        if escaped {
            escaped = false;
        } else if *byte == b'\\' && quoted {
            escaped = true;
        } else if *byte == b'"' {
            quoted = !quoted;
        }
        separates
    })
}

/// Returns whether `name` is a token (RFC 9110, section 5.6.2), as field names and methods must be.
pub fn valid_name(name: &[u8]) -> bool {
    let tchar = |b: &u8| TCHAR.get(usize::from(*b)).is_some_and(|is| *is);
    !name.is_empty() && name.iter().all(tchar)
}

/// Returns whether `value` is a valid field value (RFC 9110, section 5.5): it has no control bytes
/// except tab, and no leading or trailing whitespace.
pub fn valid_value(value: &[u8]) -> bool {
    let blank = |byte: &u8| *byte <= b' ';
    !value.first().is_some_and(blank) && !value.last().is_some_and(blank) && is_valid_phrase(value)
}

/// Returns whether `phrase` is a valid reason phrase (RFC 9112, section 4): it has no control bytes
/// except tab.
pub(crate) fn is_valid_phrase(phrase: &[u8]) -> bool {
    let is_clear = if phrase.len() >= 16 {
        has_no_control_bytes::<16>(phrase)
    } else if phrase.len() >= 8 {
        has_no_control_bytes::<8>(phrase)
    } else {
        has_no_control_bytes::<4>(phrase)
    };
    is_clear || phrase.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~' | 0x80..))
}

/// Returns whether `text` has at least `N` bytes and no control byte. Checks `N` bytes at a time,
/// so that the compiler can vectorize the loop.
#[inline]
fn has_no_control_bytes<const N: usize>(text: &[u8]) -> bool {
    let control = |byte: &u8| u8::from(byte.is_ascii_control());
    let clear = |some: &[u8; N]| some.iter().fold(0, |any, byte| any | control(byte)) == 0;
    text.last_chunk().is_some_and(clear) && text.as_chunks().0.iter().all(clear)
}

/// Returns whether `target` is non-empty and consists of visible ASCII, as a request target must.
pub fn valid_target(target: &[u8]) -> bool {
    !target.is_empty() && target.iter().all(u8::is_ascii_graphic)
}

/// Returns whether `byte` is valid in a host name (RFC 3986, section 3.2.2). The comma is excluded
/// because it could be read as separating two hosts.
fn is_host_byte(byte: u8) -> bool {
    HOST_BYTES.get(usize::from(byte)).is_some_and(|is| *is)
}

/// Returns whether `authority` is a host with an optional port (RFC 3986, section 3.2).
pub(crate) fn is_valid_authority(authority: &[u8]) -> bool {
    let literal = authority.starts_with(b"[");
    let end = authority.iter().position(|b| *b == if literal { b']' } else { b':' });
    let host_len = end.map_or(authority.len(), |at| at + usize::from(literal));
    let Some((host, port)) = authority.split_at_checked(host_len) else { return false };
    let named = match host {
        [] => false,
        [b'[', address @ .., b']'] => {
            core::str::from_utf8(address).is_ok_and(|text| text.parse::<Ipv6Addr>().is_ok())
        }
        [..] => host.iter().all(|b| is_host_byte(*b)) && has_valid_percent_encoding(host),
    };
    let numbered = match port {
        [] => true,
        [b':', digits @ ..] => digits.iter().all(u8::is_ascii_digit),
        [..] => false,
    };
    named && numbered
}

/// Returns whether every `%` starts a valid percent-encoded byte (RFC 3986, section 2.1).
fn has_valid_percent_encoding(text: &[u8]) -> bool {
    let mut parts = text.split(|b| *b == b'%').skip(1);
    parts.all(|part| part.get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit)))
}

/// Lookup table of the bytes that are valid in a token (`tchar` in RFC 9110).
static TCHAR: [bool; 256] = alphanumeric_table_with(b"!#$%&'*+-.^_`|~");

static HOST_BYTES: [bool; 256] = alphanumeric_table_with(b"-._~%!$&'()*+;=");

#[expect(
    clippy::indexing_slicing,
    clippy::as_conversions,
    reason = "errors here occur at compile time"
)]
const fn alphanumeric_table_with(marks: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte < 0x80 {
        table[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    let mut mark = 0;
    while mark < marks.len() {
        table[marks[mark] as usize] = true;
        mark += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_byte_is_rejected_at_any_position_in_a_reason_phrase() {
        for (len, byte) in (1..36).flat_map(|len| (0..=u8::MAX).map(move |byte| (len, byte))) {
            for (at, others) in (0..len).flat_map(|at| b" ~\t\x80\xff".map(|others| (at, others))) {
                let mut phrase = alloc::vec![others; len];
                phrase[at] = byte;
                assert_eq!(
                    super::is_valid_phrase(&phrase),
                    byte == b'\t' || !byte.is_ascii_control()
                );
            }
        }
    }
}
