//! The paths to which a rule's credentials and allowlist are limited (`spec/access.md`).
//!
//! Other lists of paths grant access, so an ambiguous path matches none of their entries. This list
//! restricts access, so a path matches if any common server could read it as a listed path.

use super::paths::{self, PathPattern};
use crate::basics::prelude::*;
use crate::protocols::head::RequestHead;

/// The value of `protected-paths`. Without entries, the whole site is protected.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ProtectedPaths {
    patterns: Vec<PathPattern>,
    /// The texts with which the [`simplify`]d forms of the protected paths start.
    prefixes: Vec<String>,
    /// The simplified paths of the directories whose index page is protected.
    directories: Vec<String>,
}

impl ProtectedPaths {
    /// Creates the list of the paths that match any of the `patterns`.
    pub fn new(patterns: Vec<PathPattern>) -> Self {
        let mut prefixes: Vec<_> = patterns.iter().map(protected_prefix).collect();
        let directories = prefixes.iter().filter_map(|path| directory_of_index(path)).collect();
        let aliases: Vec<_> = prefixes.iter().filter_map(|path| html_alias(path)).collect();
        prefixes.extend(aliases);
        Self { patterns, prefixes, directories }
    }

    /// Returns whether only a part of the site is protected.
    pub const fn is_partial(&self) -> bool {
        !self.patterns.is_empty()
    }

    pub(crate) fn patterns(&self) -> &[PathPattern] {
        &self.patterns
    }

    /// Returns whether no common server reads the path of a request as a protected path.
    #[inline]
    pub fn excludes(&self, head: &RequestHead) -> bool {
        self.is_partial() && paths::path_of(head).is_some_and(|path| !self.may_include(path))
    }

    /// Returns whether this list protects every path that `other` protects.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        !self.is_partial()
            || other.is_partial()
                && other.prefixes.iter().all(|path| self.includes_all_below(path))
                && other.directories.iter().all(|path| self.includes(path))
    }

    fn may_include(&self, path: &[u8]) -> bool {
        if paths::normalize(path).is_none() {
            return true;
        }
        let decoded = paths::percent_decode_fully(path);
        let slashes = |text: &[u8]| memchr::memchr_iter(b'/', text).count();
        let has_other_separators = decoded.contains(&b'\\') || slashes(&decoded) > slashes(path);
        // Servers disagree about which separator ends a parameter.
        if has_other_separators && decoded.contains(&b';') {
            return true;
        }
        let text = String::from_utf8_lossy(&decoded);
        // A URL parser reads `//host/admin` as the path `/admin`.
        let after_slashes = text.trim_start_matches(SEPARATORS);
        let has_host = text.len() - after_slashes.len() > 1;
        // Servers also disagree about which separator ends that host.
        if has_host && has_other_separators {
            return true;
        }
        let after_host = after_slashes.split_once(SEPARATORS).filter(|_| has_host);
        self.includes(&simplify(&text))
            || after_host.is_some_and(|(_, path)| self.includes(&simplify(path)))
    }

    fn includes(&self, simplified: &str) -> bool {
        self.includes_all_below(simplified) || self.directories.iter().any(|one| one == simplified)
    }

    fn includes_all_below(&self, simplified: &str) -> bool {
        self.prefixes.iter().any(|prefix| simplified.starts_with(prefix))
    }
}

/// A pattern also protects the paths below it, which many servers pass to the same script.
fn protected_prefix(pattern: &PathPattern) -> String {
    let (path, is_exact) = pattern.parts();
    let mut prefix = simplify(&String::from_utf8_lossy(&paths::percent_decode_fully(path)));
    if !is_exact && !path.ends_with(b"/") {
        prefix.pop();
    }
    prefix
}

/// Many servers serve the file `page.html` also as `page`.
fn html_alias(prefix: &str) -> Option<String> {
    let path = prefix.strip_suffix('/')?;
    Some(path.strip_suffix(".html").map_or_else(|| format!("{path}.html/"), |it| format!("{it}/")))
}

/// Servers serve a file such as `index.php` also at the path of its directory.
fn directory_of_index(prefix: &str) -> Option<String> {
    let path = prefix.strip_suffix('/').unwrap_or(prefix);
    let name = path.rsplit('/').next()?;
    let directory = path.strip_suffix(name)?;
    (name.split('.').next() == Some("index")).then(|| directory.into())
}

/// Removes from a decoded path everything that some server ignores. Each segment of the result
/// ends with a slash.
fn simplify(path: &str) -> String {
    let mut simplified = String::with_capacity(path.len() + 1);
    for segment in path.split(SEPARATORS) {
        // A colon starts the name of an NTFS stream.
        let name = segment.split([';', '?', '#', ':']).next().unwrap_or_default();
        let name = name.trim_start().trim_end_matches(|c: char| c == '.' || c.is_whitespace());
        if !name.is_empty() {
            // Some letters, such as the dotless i, are equal only in uppercase.
            simplified
                .extend(name.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase));
            simplified.push('/');
        }
    }
    simplified
}

const SEPARATORS: [char; 2] = ['/', '\\'];

#[cfg(test)]
mod tests {
    use super::*;

    fn protects(pattern: &str, path: &str) -> bool {
        ProtectedPaths::new(vec![PathPattern::parse(pattern).unwrap()]).may_include(path.as_bytes())
    }

    #[test]
    fn every_reading_of_a_protected_path_is_protected() {
        let paths = "/admin /admin/ /admin/a /ADMIN/a /adm%C4%B1n //admin /%2Fadmin /admin%2Fa \
            /admin%252Fa /%61dmin /%2561dmin /\\admin /admin\\a /admin%5Ca /./admin /a/../admin \
            /a/..;/admin /a/%2e%2e/admin /admin;a /admin;a/b /;a/admin /;a%2Fb/admin /;a\\b/admin \
            /admin. /admin%20 /%20admin /admin.%20/a /admin%00 /admin%09 /admin%3Fa /admin#a \
            /admin::$INDEX_ALLOCATION/a //host/admin /\\host/admin /%u0061dmin /%c1%a1dmin \
            /admin.html //a%2Fb@host/admin";
        for path in paths.split_whitespace() {
            for pattern in ["/admin/*", "/admin", "/Admin/", "/adm*", "/*"] {
                assert!(protects(pattern, path), "{pattern} {path}");
            }
        }
    }

    #[test]
    fn other_paths_of_a_protected_file_are_protected() {
        assert!(protects("/secret.html", "/secret") && protects("/docs/index.php", "/docs/"));
        assert!(protects("/index.html", "/") && !protects("/index.html", "/a"));
    }

    #[test]
    fn other_paths_are_not_protected() {
        for path in
            ["/", "/administrator", "/admin.css", "/a/admin", "/a//admin", "/a%2Fb", "/a;b/c", "/é"]
        {
            assert!(!protects("/admin/*", path), "{path}");
        }
        assert!(protects("/admin*", "/admin.json"));
        assert!(!protects("/a/b/*", "/a"));
    }
}
