//! Conditional requests and range requests (RFC 9110, sections 13 and 14).

use jiff::fmt::rfc2822::DateTimeParser;
use pico_core::head::{Fields, elements};
use std::ops::Range;

/// The facts about a file that a request can depend on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Validators {
    /// The strong entity tag, with its quotes.
    pub etag: String,
    /// The modification time, in Unix seconds.
    pub modified: i64,
    /// The size in bytes.
    pub len: u64,
}

/// What to send in response to a request for a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResponseSelection {
    /// 200, with the whole file.
    Whole,
    /// 206, with these bytes. The range is within the file and not empty.
    Partial(Range<u64>),
    /// 304.
    NotModified,
    /// 412.
    PreconditionFailed,
    /// 416.
    Unsatisfiable,
}

/// Evaluates the headers of a GET or HEAD request in the order of RFC 9110, section 13.2.2. Only
/// GET has ranges.
pub fn select_response(fields: &Fields, is_get: bool, file: &Validators) -> ResponseSelection {
    let date = |name| single_header(fields, name).and_then(parse_date);
    let is_expected = matches_etag(fields, "if-match", |tag| tag == file.etag.as_bytes())
        .unwrap_or_else(|| date("if-unmodified-since").is_none_or(|date| file.modified <= date));
    if !is_expected {
        return ResponseSelection::PreconditionFailed;
    }
    let is_weakly_equal =
        |tag: &[u8]| tag.strip_prefix(b"W/").unwrap_or(tag) == file.etag.as_bytes();
    let is_cached = matches_etag(fields, "if-none-match", is_weakly_equal)
        .unwrap_or_else(|| date("if-modified-since").is_some_and(|date| file.modified <= date));
    if is_cached {
        return ResponseSelection::NotModified;
    }
    let is_current =
        |value| value == file.etag.as_bytes() || parse_date(value) == Some(file.modified);
    let range =
        single_header(fields, "range").filter(|_| is_get && fields.all("if-range").all(is_current));
    range.and_then(|range| select_range(range, file.len)).unwrap_or(ResponseSelection::Whole)
}

/// Returns whether the header `name` has `*` or a matching entity tag, or `None` if it is absent.
fn matches_etag(fields: &Fields, name: &str, matches: impl Fn(&[u8]) -> bool) -> Option<bool> {
    fields.get(name)?;
    Some(fields.all(name).flat_map(elements).any(|tag| tag == b"*" || matches(tag)))
}

/// Returns the value of a header that occurs exactly once.
fn single_header<'a>(fields: &'a Fields, name: &str) -> Option<&'a [u8]> {
    let mut all = fields.all(name);
    all.next().filter(|_| all.next().is_none())
}

fn parse_date(text: &[u8]) -> Option<i64> {
    DateTimeParser::new().parse_timestamp(text).ok().map(jiff::Timestamp::as_second)
}

/// Evaluates a `Range` header. Returns `None` for a header that is ignored, because it is malformed,
/// has another unit or has several ranges.
fn select_range(header: &[u8], len: u64) -> Option<ResponseSelection> {
    let (unit, range) = str::from_utf8(header).ok()?.split_once('=')?;
    let (first, last) =
        range.trim().split_once('-').filter(|_| unit.eq_ignore_ascii_case("bytes"))?;
    let range = match (first, last) {
        // An empty file has no last bytes, but the request is not an error.
        ("", count) if len == 0 && parse_position(count)? > 0 => return None,
        ("", count) => len.saturating_sub(parse_position(count)?)..len,
        (first, "") => parse_position(first)?..len,
        (first, last) if parse_position(first)? > parse_position(last)? => return None,
        (first, last) => parse_position(first)?..parse_position(last)?.saturating_add(1).min(len),
    };
    Some(if range.is_empty() {
        ResponseSelection::Unsatisfiable
    } else {
        ResponseSelection::Partial(range)
    })
}

/// Parses a byte position. One that overflows is beyond the end of every file.
fn parse_position(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}
