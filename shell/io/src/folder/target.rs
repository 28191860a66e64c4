//! The mapping between request targets and file names.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use pico_core::agent::PathPrefix;

/// A request target whose path is below the folder and has no hidden names.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Target {
    /// The decoded segments of the path. Each is a single, visible file name.
    pub segments: Vec<String>,
    /// Whether the path ends with a slash.
    pub has_trailing_slash: bool,
    /// The query with its question mark, or nothing.
    query: String,
}

impl Target {
    /// Parses a target in origin form. Returns `None` if it cannot name anything that is served.
    pub fn parse(target: &str) -> Option<Self> {
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        // Split before decoding, so that an encoded slash stays inside its segment.
        let segments = path.strip_prefix('/')?.split('/').filter(|segment| !segment.is_empty());
        let decode = |(depth, segment)| {
            let name = percent_decode_str(segment).decode_utf8().ok()?;
            is_servable_name(&name, depth == 0).then(|| name.into_owned())
        };
        let names = segments.enumerate().map(decode).collect::<Option<_>>()?;
        Some(Self {
            segments: names,
            has_trailing_slash: path.ends_with('/'),
            query: query.to_owned(),
        })
    }

    /// Parses the part of a target after the prefix of a route. The prefix itself is the folder
    /// without a trailing slash.
    pub(super) fn parse_below(prefix: &PathPrefix, target: &str) -> Option<Self> {
        let rest = target.get(prefix.split(target.as_bytes()).0.len()..)?;
        if rest.starts_with('/') {
            return Self::parse(rest);
        }
        Some(Self { segments: Vec::new(), has_trailing_slash: false, query: rest.to_owned() })
    }

    /// Returns the target with a trailing slash. The result never starts with two slashes, which a
    /// client would take for another host.
    pub fn with_trailing_slash(&self) -> String {
        let path = self
            .segments
            .iter()
            .fold(String::from("/"), |path, segment| path + &percent_encode(segment) + "/");
        path + &self.query
    }
}

/// Returns whether `name` is a single file name that may be served. `is_top` is set for an entry of
/// the folder itself.
pub(super) fn is_servable_name(name: &str, is_top: bool) -> bool {
    // On Windows, a colon introduces a drive or an alternate data stream.
    let is_special =
        |c: char| matches!(c, '/' | '\\') || c.is_control() || cfg!(windows) && c == ':';
    let is_hidden = name.starts_with('.') && !(is_top && name == WELL_KNOWN);
    !name.is_empty() && !is_hidden && !name.contains(is_special)
}

/// Percent-encodes all but the unreserved characters (RFC 3986, section 2.3), for a path segment
/// or a query value.
pub fn percent_encode(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}

/// The only hidden name that is served (RFC 8615).
pub(super) const WELL_KNOWN: &str = ".well-known";
