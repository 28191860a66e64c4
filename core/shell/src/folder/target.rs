//! The mapping between request targets and file names.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A request target whose path is below the folder and has no hidden names.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Target {
    /// The decoded segments of the path. Each is a single, visible file name.
    pub names: Vec<String>,
    /// Whether the path ends with a slash.
    pub has_slash: bool,
    /// The query with its question mark, or nothing.
    query: String,
}

impl Target {
    /// Parses a target in origin form. Returns `None` if it cannot name anything that is served.
    pub fn parse(target: &str) -> Option<Self> {
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        // Split before decoding, so that an encoded slash stays inside its segment.
        let segments = path.strip_prefix('/')?.split('/').filter(|segment| !segment.is_empty());
        let decode = |segment| {
            let name = percent_decode_str(segment).decode_utf8().ok()?;
            is_visible(&name).then(|| name.into_owned())
        };
        let names = segments.map(decode).collect::<Option<_>>()?;
        Some(Self { names, has_slash: path.ends_with('/'), query: query.to_owned() })
    }

    /// Returns the target with a trailing slash. The result never starts with two slashes, which a
    /// client would take for another host.
    pub fn with_slash(&self) -> String {
        let path = self.names.iter().fold(String::from("/"), |path, it| path + &encode(it) + "/");
        path + &self.query
    }
}

/// Returns whether `name` is a single file name that may be served.
pub(super) fn is_visible(name: &str) -> bool {
    // On Windows, a colon introduces a drive or an alternate data stream.
    let is_special =
        |c: char| matches!(c, '/' | '\\') || c.is_control() || cfg!(windows) && c == ':';
    !name.is_empty() && !name.starts_with('.') && !name.contains(is_special)
}

/// Percent-encodes all but the unreserved characters (RFC 3986, section 2.3), for a path segment
/// or a query value.
pub fn encode(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}
