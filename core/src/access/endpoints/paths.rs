//! Path matching for access rules. Paths are normalized so that no alternative encoding can bypass
//! a rule (`spec/access.md`).

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, RequestHead};
use http::Method;

/// A pattern that matches an exact path or, if it ends with `*`, a path prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathPattern {
    prefix: Vec<u8>,
    /// Whether the pattern requires an exact match instead of a prefix match.
    is_exact: bool,
}

impl PathPattern {
    /// Parses a pattern. Returns `None` if no valid path could match it.
    pub fn parse(text: &str) -> Option<Self> {
        let start = text.strip_suffix('*');
        let (path, is_exact) = start.map_or((text, true), |start| (start, false));
        let is_path = path.starts_with('/') && !path.contains(['*', '?', '#']);
        let start = normalize(path.as_bytes()).filter(|_| is_path)?;
        Some(Self { prefix: start, is_exact })
    }

    /// Returns the pattern as text, in its normalized form.
    pub(crate) fn to_text(&self) -> String {
        String::from_utf8_lossy(&self.prefix).into_owned() + if self.is_exact { "" } else { "*" }
    }

    /// Returns a request that the pattern matches, and that no narrower pattern is likely to match.
    pub(super) fn sample_request(&self) -> RequestHead {
        let rest = if self.is_exact { "" } else { "any-other-path" };
        let path = [self.prefix.as_slice(), rest.as_bytes()].concat();
        RequestHead::new(Method::GET, &path, Fields::new())
    }

    /// Returns the normalized path, and whether it must match exactly.
    pub(super) fn parts(&self) -> (&[u8], bool) {
        (&self.prefix, self.is_exact)
    }

    /// Returns `true` if the pattern matches `path`, which must have been normalized by
    /// [`normalize`].
    fn matches_normalized(&self, path: &[u8]) -> bool {
        path.strip_prefix(&*self.prefix).is_some_and(|rest| rest.is_empty() || !self.is_exact)
    }
}

/// Returns whether a pattern matches the request's path. An invalid or ambiguous path matches none.
pub(super) fn any_matches(patterns: &[PathPattern], head: &RequestHead) -> bool {
    let path = path_of(head).and_then(normalize);
    path.is_some_and(|path| patterns.iter().any(|pattern| pattern.matches_normalized(&path)))
}

/// Returns whether `wider` matches every path that one of the `patterns` matches.
pub(super) fn all_covered(patterns: &[PathPattern], wider: &[PathPattern]) -> bool {
    let is_covered = |pattern: &PathPattern| {
        let mut candidates = wider.iter().filter(|wider| pattern.is_exact || !wider.is_exact);
        candidates.any(|wider| wider.matches_normalized(&pattern.prefix))
    };
    patterns == wider || patterns.iter().all(is_covered)
}

/// Returns the path of the request target, or `None` if the target is not a path, as in `OPTIONS
/// *`.
pub(crate) fn path_of(head: &RequestHead) -> Option<&[u8]> {
    let absolute = head.absolute().ok()?;
    let target = absolute.map_or(head.target(), |absolute| absolute.origin);
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
    match path {
        [] if head.method != Method::OPTIONS => Some(b"/"),
        [b'/', ..] => Some(path),
        [..] => None,
    }
}

/// Normalizes a path for comparison by decoding the percent-escapes that do not affect its
/// structure.
///
/// Returns `None` if a service could interpret the path as having a different prefix, for example
/// because of dot segments or control characters.
pub(crate) fn normalize(path: &[u8]) -> Option<Vec<u8>> {
    let all = percent_decode_fully(path);
    let text = core::str::from_utf8(&all).ok()?;
    if text.chars().any(char::is_control) || text.split(['/', '\\']).any(resembles_dot_segment) {
        return None;
    }
    let mut normalized = Vec::with_capacity(path.len());
    let mut rest = path;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        if *byte != b'%' {
            normalized.push(*byte);
            continue;
        }
        let ([high, low], after) = rest.split_first_chunk()?;
        rest = after;
        match decode_hex_byte(*high, *low)? {
            b'/' | b'\\' | b'%' | b';' | b'?' | b'#' => {
                normalized.extend([b'%', high.to_ascii_uppercase(), low.to_ascii_uppercase()]);
            }
            byte => normalized.push(byte),
        }
    }
    Some(normalized)
}

/// Fully percent-decodes a path, including multiply encoded escapes such as `%252e`.
pub(crate) fn percent_decode_fully(path: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(path.len());
    for byte in path {
        text.push(*byte);
        while let [.., b'%', high, low] = text.as_slice()
            && let Some(byte) = decode_hex_byte(*high, *low)
        {
            text.truncate(text.len().saturating_sub(3));
            text.push(byte);
        }
    }
    text
}

/// Returns `true` if a service might interpret the path segment as `.` or `..`.
pub(super) fn resembles_dot_segment(segment: &str) -> bool {
    let name = segment.split([';', '?', '#']).next().unwrap_or_default();
    name.contains('.') && name.chars().all(|c| c == '.' || c.is_whitespace())
}

/// Decodes the two hex digits of a percent-escape.
fn decode_hex_byte(high: u8, low: u8) -> Option<u8> {
    let digit = |b: u8| char::from(b).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, path: &str) -> bool {
        let pattern = PathPattern::parse(pattern).unwrap();
        normalize(path.as_bytes()).is_some_and(|path| pattern.matches_normalized(&path))
    }

    #[test]
    fn path_patterns_match_equivalent_percent_encodings() {
        for (pattern, path) in [
            ("/stripe", "/stripe"),
            ("/stripe", "/%73tripe"),
            ("/github/*", "/github/"),
            ("/github/*", "/%67ithub/a/b.c"),
            ("/github/*", "/github/a%2Fb"),
            ("/github/*", "/github/a%252Fb"),
            ("/github/*", "/github/..a/.well-known/a..b/100%25"),
            ("/github/*", "/github//a"),
            ("/caf\u{e9}/*", "/caf%C3%A9/a"),
            ("/a%2fb", "/a%2Fb"),
            ("/v1.*", "/v1.2"),
            ("/*", "/"),
        ] {
            assert!(fits(pattern, path), "{pattern} {path}");
        }
    }

    #[test]
    fn path_traversal_and_encoding_tricks_do_not_match_a_pattern() {
        for path in [
            "/github",
            "/Github/a",
            "/github%2Fa",
            "//github/a",
            "github/a",
            "*",
            "",
            "/github;x/a",
            "/github\\a",
            "/github/../admin",
            "/github/..",
            "/github/./a",
            "/github/%2e%2e/admin",
            "/github/%2E./admin",
            "/github/.%2e%2fadmin",
            "/github/..%2fadmin",
            "/github/..%5cadmin",
            "/github/..\\admin",
            "/github/%252e%252e/admin",
            "/github/%25%32%65./admin",
            "/github/%%32%65./admin",
            "/github/..;/admin",
            "/github/..;a=b/admin",
            "/github/..%3b/admin",
            "/github/..%23/admin",
            "/github/..%20/admin",
            "/github/..%00/admin",
            "/github/.%0a./admin",
            "/github/%c0%ae%c0%ae/admin",
            "/github/%u002e%u002e/admin",
            "/github/100%",
            "/github/%zz",
        ] {
            assert!(!fits("/github/*", path), "{path}");
        }
        for path in ["/stripe/", "/stripe/a", "/stripe%2F", "/stripe;a", "/stripes", "/a/../stripe"]
        {
            assert!(!fits("/stripe", path), "{path}");
        }
    }

    #[test]
    fn invalid_path_patterns_are_rejected() {
        for wrong in ["", "*", "a", "a/*", "/a*b", "/**", "/a?b", "/a#b", "/a/../b", "/%zz", "/a\n"]
        {
            assert_eq!(PathPattern::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn deeply_nested_percent_encoding_is_fully_decoded() {
        let path = ["/%", &"25".repeat(30_000), "2e"].concat();
        assert_eq!(percent_decode_fully(path.as_bytes()), b"/.");
    }
}
