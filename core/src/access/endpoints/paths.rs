//! Path matching for access rules. Paths are normalized so that no alternative encoding can bypass
//! a rule (`spec/access.md`).

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, RequestHead};
use core::ops::Deref;
use http::Method;

/// A pattern that matches an exact path or, if it ends with `*`, a path prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathPattern {
    prefix: Vec<u8>,
    /// Whether the pattern requires an exact match instead of a prefix match.
    is_exact: bool,
}

/// A list of patterns in which a lookup takes logarithmic time. Clones share their data.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct PathSet(Option<Arc<Patterns>>);

#[derive(PartialEq, Eq, Debug)]
struct Patterns {
    /// The patterns in the order in which they were written.
    listed: Vec<PathPattern>,
    /// The patterns that no other pattern covers, sorted by their prefix.
    widest: Vec<PathPattern>,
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

    /// Returns whether this pattern matches every path that `other` matches.
    fn covers(&self, other: &Self) -> bool {
        (other.is_exact || !self.is_exact) && self.matches_normalized(&other.prefix)
    }
}

impl PathSet {
    /// Returns whether the set has no pattern.
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether a pattern matches the request's path. An invalid or ambiguous path matches
    /// none.
    #[inline]
    pub(super) fn matches(&self, head: &RequestHead) -> bool {
        !self.is_empty()
            && path_of(head).and_then(normalize).is_some_and(|path| self.find(&path).is_some())
    }

    /// Returns whether this set matches every path that `other` matches.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let is_covered = |pattern: &PathPattern| {
            self.find(&pattern.prefix).is_some_and(|wider| wider.covers(pattern))
        };
        self == other || other.iter().all(is_covered)
    }

    /// Returns the widest pattern that matches a normalized path. Any pattern that is sorted between
    /// the two would be covered by it.
    fn find(&self, path: &[u8]) -> Option<&PathPattern> {
        let widest = &self.0.as_ref()?.widest;
        let after = widest.partition_point(|pattern| pattern.prefix.as_slice() <= path);
        widest.get(after.checked_sub(1)?).filter(|pattern| pattern.matches_normalized(path))
    }
}

impl FromIterator<PathPattern> for PathSet {
    fn from_iter<I: IntoIterator<Item = PathPattern>>(patterns: I) -> Self {
        let listed: Vec<_> = patterns.into_iter().collect();
        if listed.is_empty() {
            return Self(None);
        }
        let mut widest = listed.clone();
        widest.sort_unstable_by(|one, other| one.parts().cmp(&other.parts()));
        widest.dedup_by(|later, kept| kept.covers(later));
        Self(Some(Arc::new(Patterns { listed, widest })))
    }
}

impl Deref for PathSet {
    type Target = [PathPattern];

    fn deref(&self) -> &[PathPattern] {
        self.0.as_ref().map_or(&[], |patterns| patterns.listed.as_slice())
    }
}

impl Default for &PathSet {
    fn default() -> Self {
        const EMPTY: &PathSet = &PathSet(None);
        EMPTY
    }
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
    if !path.contains(&b'%') {
        return Some(all);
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
    if !path.contains(&b'%') {
        return path.to_vec();
    }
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
    fn set_agrees_with_a_linear_search() {
        let texts = ["/a/b", "/a*", "/a", "/a/*", "/ab", "/a/b*", "/b", "/a/c", "/*"];
        let all = texts.map(|text| PathPattern::parse(text).unwrap());
        for selection in 0..1_u32 << all.len() {
            let selected = all.iter().zip(0_u32..).filter(|(_, bit)| selection & (1 << bit) != 0);
            let set: PathSet = selected.map(|(pattern, _)| pattern.clone()).collect();
            for pattern in &all {
                let head = pattern.sample_request();
                let is_listed = set.iter().any(|listed| listed.matches_normalized(head.target()));
                assert_eq!(set.matches(&head), is_listed, "{pattern:?} {set:?}");
                let is_covered = set.iter().any(|listed| listed.covers(pattern));
                assert_eq!(set.covers(&PathSet::from_iter([pattern.clone()])), is_covered);
            }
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
