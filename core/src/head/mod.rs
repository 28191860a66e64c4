//! Message heads: one buffer and ranges, so that names keep their case and order and values
//! their bytes (RFC 9110, section 5).

mod fields;
mod static_table;

pub use fields::Fields;
pub(crate) use fields::{Line, Span, same_name};
pub(crate) use static_table::KnownName;

use crate::reason::Reason;
use core::net::Ipv6Addr;
use http::{Method, StatusCode};

/// The head of a request: method, target and fields.
#[derive(Clone)]
pub struct RequestHead {
    /// The method, case-sensitive.
    pub method: Method,
    /// The fields.
    pub fields: Fields,
    target: Span,
}

impl RequestHead {
    /// A head of these parts. The caller vouches that `target` holds visible ASCII only.
    pub fn new(method: Method, target: &[u8], mut fields: Fields) -> Self {
        let target = fields.append(target);
        Self { method, fields, target }
    }

    /// A head whose target lies at `target` of the text of `fields`.
    pub(crate) fn from_text(method: Method, target: Span, fields: Fields) -> Self {
        Self { method, fields, target }
    }

    /// The request target, as it was sent.
    pub fn target(&self) -> &[u8] {
        self.fields.at(self.target)
    }

    /// The parts of a target in absolute form, `None` for one in another form. Whoever asks where
    /// a request goes must ask here, so that all find the same host.
    ///
    /// # Errors
    ///
    /// [`Reason::BadRequest`] if the authority is no host with or without a port: it is empty, has
    /// user information, or a byte that no host has.
    pub fn absolute(&self) -> Result<Option<Absolute<'_>>, Reason> {
        let target = self.target();
        let after = |scheme: &[u8]| {
            let (start, rest) = target.split_at_checked(scheme.len())?;
            start.eq_ignore_ascii_case(scheme).then_some(rest)
        };
        let Some(rest) = after(b"http://").or_else(|| after(b"https://")) else { return Ok(None) };
        let end = rest.iter().position(|b| b"/?#".contains(b)).unwrap_or(rest.len());
        let (authority, origin) = rest.split_at_checked(end).unwrap_or((rest, &[]));
        if !valid_authority(authority) {
            return Err(Reason::BadRequest);
        }
        Ok(Some(Absolute { authority, origin }))
    }

    /// Puts another target in the place of the present one.
    pub fn set_target(&mut self, target: &[u8]) {
        self.target = self.fields.append(target);
    }
}

/// A target in absolute form (RFC 9112, section 3.2.2), without its scheme.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absolute<'a> {
    /// The host, and the port if there is one.
    pub authority: &'a [u8],
    /// Path and query as they were sent, either of which may be missing.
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

/// The head of a response: status, reason phrase and fields.
#[derive(Clone)]
pub struct ResponseHead {
    /// The status code, 100 to 999.
    pub status: StatusCode,
    /// The fields.
    pub fields: Fields,
    phrase: Span,
}

impl ResponseHead {
    /// A head of these parts. The caller vouches that `phrase` holds no line end or NUL.
    pub fn new(status: StatusCode, phrase: &[u8], mut fields: Fields) -> Self {
        let phrase = fields.append(phrase);
        Self { status, fields, phrase }
    }

    /// A head whose phrase lies at `phrase` of the text of `fields`.
    pub(crate) fn from_text(status: StatusCode, phrase: Span, fields: Fields) -> Self {
        Self { status, fields, phrase }
    }

    /// The reason phrase, which may be empty.
    pub fn phrase(&self) -> &[u8] {
        self.fields.at(self.phrase)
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

/// The elements of a comma-separated list (RFC 9110, section 5.6.1), blanks around them removed
/// and empty ones left out. Commas within quoted strings do not separate.
pub fn elements(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(list);
    let parts = core::iter::from_fn(move || {
        let list = rest?;
        let Some((part, more)) = separator(list).and_then(|at| list.split_at_checked(at)) else {
            rest = None;
            return Some(list);
        };
        rest = more.get(1..);
        Some(part)
    });
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}

/// Where the first comma is that separates.
fn separator(list: &[u8]) -> Option<usize> {
    // Most lists have one element.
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

/// Whether `name` is a token (RFC 9110, section 5.6.2), as field names and methods are.
pub fn valid_name(name: &[u8]) -> bool {
    let tchar = |b: &u8| TCHAR.get(usize::from(*b)).is_some_and(|is| *is);
    !name.is_empty() && name.iter().all(tchar)
}

/// Whether `value` may stand as a field value (RFC 9110, section 5.5): no control bytes but tab,
/// and no blank at either end.
pub fn valid_value(value: &[u8]) -> bool {
    let blank = |byte: &u8| *byte <= b' ';
    !value.first().is_some_and(blank) && !value.last().is_some_and(blank) && valid_phrase(value)
}

/// Whether `phrase` may stand as a reason phrase (RFC 9112, section 4): no control bytes but tab.
pub(crate) fn valid_phrase(phrase: &[u8]) -> bool {
    let is_clear = if phrase.len() >= 16 {
        has_no_controls::<16>(phrase)
    } else if phrase.len() >= 8 {
        has_no_controls::<8>(phrase)
    } else {
        has_no_controls::<4>(phrase)
    };
    is_clear || phrase.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~' | 0x80..))
}

/// Whether `text` has `N` bytes or more, and no control byte. The compiler asks that of `N` at once.
#[inline]
fn has_no_controls<const N: usize>(text: &[u8]) -> bool {
    let control = |byte: &u8| u8::from(byte.is_ascii_control());
    let clear = |some: &[u8; N]| some.iter().fold(0, |any, byte| any | control(byte)) == 0;
    text.last_chunk().is_some_and(clear) && text.as_chunks().0.iter().all(clear)
}

/// Whether `target` may stand as a request target: visible ASCII, and some of it.
pub fn valid_target(target: &[u8]) -> bool {
    !target.is_empty() && target.iter().all(u8::is_ascii_graphic)
}

/// Whether `byte` may stand in a host's name (RFC 3986, section 3.2.2), the comma aside: that
/// could be two hosts.
fn is_host_byte(byte: u8) -> bool {
    HOST_BYTES.get(usize::from(byte)).is_some_and(|is| *is)
}

/// Whether `authority` is a host, with a port or without (RFC 3986, section 3.2).
pub(crate) fn valid_authority(authority: &[u8]) -> bool {
    let literal = authority.starts_with(b"[");
    let end = authority.iter().position(|b| *b == if literal { b']' } else { b':' });
    let host_len = end.map_or(authority.len(), |at| at + usize::from(literal));
    let Some((host, port)) = authority.split_at_checked(host_len) else { return false };
    let named = match host {
        [] => false,
        [b'[', address @ .., b']'] => {
            core::str::from_utf8(address).is_ok_and(|text| text.parse::<Ipv6Addr>().is_ok())
        }
        [..] => host.iter().all(|b| is_host_byte(*b)) && valid_escapes(host),
    };
    let numbered = match port {
        [] => true,
        [b':', digits @ ..] => digits.iter().all(u8::is_ascii_digit),
        [..] => false,
    };
    named && numbered
}

/// Whether each `%` begins an escape (RFC 3986, section 2.1).
fn valid_escapes(text: &[u8]) -> bool {
    let mut parts = text.split(|b| *b == b'%').skip(1);
    parts.all(|part| part.get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit)))
}

/// The bytes of which tokens are made.
static TCHAR: [bool; 256] = letters_and(b"!#$%&'*+-.^_`|~");

static HOST_BYTES: [bool; 256] = letters_and(b"-._~%!$&'()*+;=");

#[expect(
    clippy::indexing_slicing,
    clippy::as_conversions,
    reason = "evaluated by the compiler, which would refuse"
)]
const fn letters_and(marks: &[u8]) -> [bool; 256] {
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
    fn a_control_byte_is_found_wherever_it_stands() {
        for (len, byte) in (1..36).flat_map(|len| (0..=u8::MAX).map(move |byte| (len, byte))) {
            for (at, others) in (0..len).flat_map(|at| b" ~\t\x80\xff".map(|others| (at, others))) {
                let mut phrase = alloc::vec![others; len];
                phrase[at] = byte;
                assert_eq!(super::valid_phrase(&phrase), byte == b'\t' || !byte.is_ascii_control());
            }
        }
    }
}
