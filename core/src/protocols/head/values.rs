//! Interprets the bytes of request targets and header values.

use super::{RequestHead, elements};
use crate::basics::prelude::*;

/// Converts header bytes to a string for logging, replacing invalid UTF-8.
pub(crate) fn to_string_lossy(bytes: &[u8]) -> String {
    // Try the strict conversion first: `from_utf8_lossy` takes twice as long on valid input.
    core::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into(), String::from)
}

/// Returns the part of a possibly malformed request target that can be logged. A target that may
/// contain user information is omitted entirely, because a password can contain any delimiter.
pub(crate) fn loggable_path(target: &[u8]) -> &[u8] {
    let path = target.split(|byte| b"?#".contains(byte)).next().unwrap_or_default();
    let has_authority = !path.starts_with(b"/") || path.starts_with(b"//") || path.contains(&b':');
    if has_authority && target.contains(&b'@') { b"[redacted]" } else { path }
}

/// Parses an IP address from a forwarding header. Some proxies append the port.
pub(crate) fn parse_forwarded_ip(text: &[u8]) -> Option<IpAddr> {
    let text = core::str::from_utf8(text).ok()?;
    let with_port = || text.parse().map(|address: SocketAddr| address.ip());
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    bare.parse().or_else(|_| with_port()).ok().map(|address: IpAddr| address.to_canonical())
}

/// Returns the quality, in thousandths, with which the `Accept` header names a media type.
pub(crate) fn accept_quality(head: &RequestHead, media_type: &str) -> u32 {
    let weights = head.fields.all("accept").flat_map(elements).filter_map(|element| {
        let mut parts = core::str::from_utf8(element).ok()?.split(';').map(str::trim);
        parts.next().filter(|kind| kind.eq_ignore_ascii_case(media_type))?;
        let weight = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        Some(weight.map_or(1_000, parse_quality))
    });
    weights.max().unwrap_or(0)
}

/// Parses a quality value (RFC 9110, section 12.4.2) into thousandths. An invalid value counts as
/// 0.
pub(crate) fn parse_quality(text: &str) -> u32 {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = part.bytes().all(|b| b.is_ascii_digit()) && part.len() <= 3;
    let part = (0..3).fold(0, |sum, at| {
        let digit = part.as_bytes().get(at).map_or(0, |b| u32::from(b.wrapping_sub(b'0')));
        sum * 10 + if digits { digit } else { 0 }
    });
    match whole {
        "0" if digits => part,
        "1" => 1_000,
        _ => 0,
    }
}
