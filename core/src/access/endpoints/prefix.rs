//! Path prefixes of whole segments, which select the routes of a listener (`spec/agent.md`).

use super::paths::{normalize, percent_decode_fully, resembles_dot_segment};
use crate::basics::prelude::*;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// One or more whole segments at the start of a path, such as `/api/v1`. Two prefixes are equal if
/// they match the same paths.
#[derive(Clone, Debug)]
pub struct PathPrefix {
    /// The prefix as it appears in a URL.
    text: String,
    /// The prefix in the form in which access rules compare paths.
    normalized: Vec<u8>,
}

impl PathPrefix {
    /// Parses a prefix without a trailing slash. Returns `None` if it has an empty segment, a
    /// character with a special meaning in URLs or patterns, or is ambiguous or too long.
    pub fn parse(text: &str) -> Option<Self> {
        let is_plain = |segment: &str| !segment.is_empty() && !segment.contains(RESERVED_CHARS);
        let is_valid = text.strip_prefix('/')?.split('/').all(is_plain);
        let text = utf8_percent_encode(text, BROWSER_ESCAPED_CHARS).to_string();
        let normalized = normalize(text.as_bytes())?;
        (is_valid && text.len() <= PREFIX_MAX_BYTES).then_some(Self { text, normalized })
    }

    /// Returns the prefix as it appears in a URL, which is visible ASCII.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the number of segments.
    #[doc(hidden)]
    pub fn segments(&self) -> usize {
        self.text.matches('/').count()
    }

    /// Splits a path and its query after as many segments as the prefix has. Percent-encoding never
    /// changes the number of segments, so this removes every spelling of the prefix.
    #[doc(hidden)]
    pub fn split<'a>(&self, target: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        let end = memchr::memchr_iter(b'/', path).nth(self.segments()).unwrap_or(path.len());
        target.split_at(end)
    }

    /// Returns `true` if a normalized path is the prefix itself or below it.
    pub(crate) fn covers(&self, path: &[u8]) -> bool {
        path.strip_prefix(&*self.normalized).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
    }
}

impl PartialEq for PathPrefix {
    fn eq(&self, other: &Self) -> bool {
        self.normalized == other.normalized
    }
}

impl Eq for PathPrefix {}

impl fmt::Display for PathPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A path as the most lenient service would decode it, to find where its dot segments could lead.
pub(crate) struct Traversal(Vec<u8>);

impl Traversal {
    pub(crate) fn from_path(path: &[u8]) -> Self {
        Self(percent_decode_fully(path))
    }

    /// Returns `true` if a service could resolve the path to one outside its own prefix. Some
    /// decode overlong UTF-8 and `%uXXXX`, which can hide a dot or a slash.
    pub(crate) fn may_escape_prefix(&self) -> bool {
        let is_overlong = |pair: &[u8]| {
            matches!(pair, [0xc0, b'.' | b'/' | 0xa5 | 0xae | 0xaf] | [0xc1, 0x1c | 0x9c])
                || matches!(pair, [0xe0 | 0xf0 | 0xf8 | 0xfc, 0x80 | 0x81])
        };
        let is_wide = |text: &[u8]| {
            IIS_UNICODE_ESCAPES.iter().any(|escape| text.eq_ignore_ascii_case(escape.as_bytes()))
        };
        self.segments_from_first_dot().next().is_some()
            || self.0.windows(2).any(is_overlong)
            || self.0.windows(6).any(is_wide)
    }

    /// Returns `true` if a segment of `prefix` follows a dot segment.
    pub(crate) fn may_enter_prefix(&self, prefix: &PathPrefix) -> bool {
        let own = || prefix.normalized.split(|byte| *byte == b'/').skip(1);
        self.segments_from_first_dot().any(|segment| own().any(|own| own == segment))
    }

    /// Iterates over the segments, without their parameters, from the first dot segment.
    fn segments_from_first_dot(&self) -> impl Iterator<Item = &[u8]> {
        let segments = self.0.split(|byte| b"/\\".contains(byte));
        let is_dot_segment = |text: &str| {
            // A service may drop control characters and invalid UTF-8.
            let rest = text.replace(|c: char| c.is_control() || c == '\u{fffd}', "");
            resembles_dot_segment(text) || resembles_dot_segment(&rest) && rest.contains("..")
        };
        let tail = segments.skip_while(move |segment| {
            // A service may also truncate the segment at a NUL.
            let text = String::from_utf8_lossy(segment);
            !is_dot_segment(&text) && !text.split('\0').take(1).any(is_dot_segment)
        });
        tail.filter_map(|segment| segment.split(|byte| b";?#\0".contains(byte)).next())
    }
}

/// The `%uXXXX` escapes that IIS decodes to a percent sign, a dot or a separator.
const IIS_UNICODE_ESCAPES: [&str; 8] =
    ["%u0025", "%u002e", "%u002f", "%u005c", "%u2215", "%u2216", "%uff0e", "%uff0f"];
/// The characters that would end a path, or that suggest a pattern.
const RESERVED_CHARS: [char; 7] = ['*', '?', '#', ';', '\\', '{', '}'];
/// The ASCII characters that browsers escape in a path.
const BROWSER_ESCAPED_CHARS: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
/// The maximum length of a prefix, which a response can repeat in many headers.
const PREFIX_MAX_BYTES: usize = 256;
