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
    /// The parts of the site that the patterns protect.
    areas: Vec<Area>,
}

/// A path, and usually all paths below it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Area {
    segments: Vec<Segment>,
    includes_subtree: bool,
}

/// A [`simplify`]d segment of a pattern.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Segment {
    name: String,
    /// Whether the pattern has a `*` directly after the name.
    is_prefix: bool,
}

impl ProtectedPaths {
    /// Creates the list of the paths that match any of the `patterns`.
    pub fn new(patterns: Vec<PathPattern>) -> Self {
        let areas = patterns.iter().flat_map(Area::from_pattern).collect();
        Self { patterns, areas }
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
        let is_covered = |area: &Area| self.areas.iter().any(|own| own.covers(area));
        !self.is_partial() || other.is_partial() && other.areas.iter().all(is_covered)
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
        self.includes(&text) || after_host.is_some_and(|(_, path)| self.includes(path))
    }

    fn includes(&self, decoded: &str) -> bool {
        let simplified = simplify(decoded);
        let names = simplified.split_terminator('/');
        // A front controller serves `/admin` also as `/index.php/admin`, and as `/index/admin`.
        let route = names.clone().filter(|name| *name != "index" && !is_index_script(name));
        names.clone().any(is_windows_alias)
            || self
                .areas
                .iter()
                .any(|area| area.matches(names.clone()) || area.matches(route.clone()))
    }
}

impl Area {
    /// A pattern also protects the paths below it, which many servers pass to the same script.
    fn from_pattern(pattern: &PathPattern) -> Vec<Self> {
        let (path, is_exact) = pattern.parts();
        let simplified = simplify(&String::from_utf8_lossy(&paths::percent_decode_fully(path)));
        let to_segment = |name: &str| Segment { name: name.into(), is_prefix: false };
        let mut segments: Vec<_> = simplified.split_terminator('/').map(to_segment).collect();
        if let Some(last) = segments.last_mut() {
            last.is_prefix = !is_exact && !path.ends_with(b"/");
        }
        let mut areas = Vec::new();
        if segments.iter().any(|segment| is_index_script(&segment.name)) {
            // An index script receives the requests for all paths in its directory.
            let mut route = segments.clone();
            route.retain(|segment| !is_index_script(&segment.name));
            areas.push(Self { segments: route, includes_subtree: true });
        }
        if let Some((file, directory)) = segments.split_last()
            && is_index(&file.name)
        {
            areas.push(Self { segments: directory.to_vec(), includes_subtree: false });
        }
        areas.push(Self { segments, includes_subtree: true });
        areas
    }

    fn matches<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> bool {
        self.segments.iter().all(|segment| names.next().is_some_and(|name| segment.matches(name)))
            && (self.includes_subtree || names.next().is_none())
    }

    /// Returns `true` only if this area matches every path that `other` matches.
    fn covers(&self, other: &Self) -> bool {
        let is_deep_enough = if self.includes_subtree {
            self.segments.len() <= other.segments.len()
        } else {
            self.segments.len() == other.segments.len() && !other.includes_subtree
        };
        is_deep_enough && self.segments.iter().zip(&other.segments).all(|(a, b)| a.covers(b))
    }
}

impl Segment {
    fn matches(&self, name: &str) -> bool {
        // Rails, React Router and Apache's MultiViews serve a page with any extension or none.
        let suffix = name.strip_prefix(stem(&self.name));
        suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('.'))
            || self.is_prefix && name.starts_with(&self.name)
            || may_be_equivalent(&self.name, name)
    }

    fn covers(&self, other: &Self) -> bool {
        if !other.name.is_ascii() {
            return self.name == other.name && (self.is_prefix || !other.is_prefix);
        }
        let other_stem = stem(&other.name);
        // The `*` after a name without an extension also matches longer stems.
        let has_longer_stems = other.is_prefix && other_stem == other.name;
        let matches_longer_stems = self.is_prefix && other_stem.starts_with(&self.name);
        self.matches(other_stem) && (!has_longer_stems || matches_longer_stems)
    }
}

/// Returns a name without its extensions. Neither `.env` nor `v1.2` has an extension.
fn stem(name: &str) -> &str {
    let is_extension = |pair: &[u8]| matches!(pair, [b'.', b'a'..=b'z']);
    let dot = name.as_bytes().windows(2).skip(1).position(is_extension);
    dot.and_then(|position| name.get(..=position)).unwrap_or(name)
}

/// Returns whether servers serve a file also at the path of its directory. IIS uses `default`.
fn is_index(name: &str) -> bool {
    name == "index" || name.starts_with("index.") || name.starts_with("default.")
}

fn is_index_script(name: &str) -> bool {
    /// The extensions of scripts start with these, as `php5` and `aspx` do.
    const SCRIPTS: [&str; 10] =
        ["php", "phtml", "asp", "ashx", "jsp", "cfm", "cgi", "fcgi", "pl", "py"];
    let extension = name.strip_prefix("index.").or_else(|| name.strip_prefix("default."));
    extension.is_some_and(|extension| SCRIPTS.iter().any(|script| extension.starts_with(script)))
}

/// Returns whether a name can stand for any other on Windows: a short name of NTFS such as
/// `docume~1`, or a session such as `(s(x))`, which ASP.NET removes from the path.
fn is_windows_alias(name: &str) -> bool {
    let base = name.split('.').next().unwrap_or_default();
    let is_short_name = base.rsplit_once('~').is_some_and(|(start, number)| {
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        is_number && !start.is_empty() && base.chars().count() <= 8
    });
    is_short_name || matches!(name.as_bytes(), [b'(', b'a'..=b'z', b'(', ..])
}

/// Returns whether two different names could be Unicode forms of one name, as `ä` and `a` with a
/// combining diaeresis are. macOS opens a file under all of its forms.
fn may_be_equivalent(one: &str, other: &str) -> bool {
    let is_composed = |name: &str| name.chars().all(is_always_composed);
    !(one.is_ascii() || other.is_ascii() || is_composed(one) && is_composed(other))
}

/// Returns `true` only for characters of which any sequence is in normalization form C (Unicode
/// Standard Annex 15). Two such sequences are equivalent only if they are equal. Listing the common
/// scripts saves the tables of a full normalization, and errs on the side of protection.
const fn is_always_composed(c: char) -> bool {
    matches!(c,
        '\0'..='\u{2ff}' | '\u{1e00}'..='\u{1eff}' // Latin
        | '\u{388}'..='\u{482}' | '\u{48a}'..='\u{52f}' // Greek and Cyrillic
        | '\u{5d0}'..='\u{5ea}' | '\u{620}'..='\u{64a}' // Hebrew and Arabic
        | '\u{3041}'..='\u{3096}' | '\u{30a0}'..='\u{30ff}' // Kana
        | '\u{4e00}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}' // Han and Hangul
    )
}

/// Removes from a decoded path everything that some server ignores. Each segment of the result
/// ends with a slash.
fn simplify(path: &str) -> String {
    let mut simplified = String::with_capacity(path.len() + 1);
    for segment in path.split(SEPARATORS) {
        // A colon starts the name of an NTFS stream.
        let name = segment.split([';', '?', '#', ':']).next().unwrap_or_default();
        let name = name.trim_start().trim_end_matches(|c: char| c == '.' || c.is_whitespace());
        let length = simplified.len();
        let visible = name.chars().filter(|c| !is_ignored_by_hfs(*c));
        // Some letters, such as the dotless i, are equal only in uppercase.
        simplified.extend(visible.flat_map(char::to_uppercase).flat_map(char::to_lowercase));
        if simplified.len() > length {
            simplified.push('/');
        }
    }
    simplified
}

/// HFS+ skips these invisible characters when it compares names.
const fn is_ignored_by_hfs(c: char) -> bool {
    matches!(c, '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{206a}'..='\u{206f}' | '\u{feff}')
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

    /// Patterns, each with paths that it protects and paths that it leaves open.
    const NAMES: [(&str, &str, &str); 17] = [
        (
            "/admin/*",
            "/admin.xhtml /admin.json /admin.data /admin.php/a /index.php/admin /index/admin /ad%E2%80%8Cmin",
            "/ /administrator /a/admin /a//admin /a%2Fb /a;b/c /é /index.php /index.php/a",
        ),
        ("/admin*", "/admin.json /administrator", "/adm"),
        ("/a/b/*", "/a.php/b", "/a /a/c"),
        ("/secret.html", "/secret /secret.htm /secret.en.html", "/secrets"),
        ("/panel.php", "/panel /panel/x.php /panel.phpx /panel.php.en", "/panels /"),
        ("/panel.php*", "/panel /panel.phpx", "/panels"),
        ("/docs/index.php", "/docs/ /docs/x /docs/x/y /docs/index", "/ /about"),
        ("/docs/Default.aspx", "/docs /docs/x", "/"),
        ("/index.php/admin", "/admin /index.php/admin/a", "/ /index.php/a"),
        ("/index.html", "/ /index", "/a"),
        ("/a/default.htm", "/a/", "/a/b"),
        ("/v1.0/*", "/v1.0/a", "/v1 /v1.1"),
        ("/.git/*", "/.git/config", "/ /.well-known"),
        (
            "/documents/*",
            "/DOCUME~1/a /DO1F2E~1 /docum~10.txt /DOCUME%7E1./a /(S(x))/documents /(A(x)F(y))/a",
            "/~1 /~ann /vendors~main~1.js /a~b /(a)/b",
        ),
        ("/Verträge/*", "/Vertra%CC%88ge/a.txt /VERTRA%CC%88GE /verträge.pdf", "/Bücher /Vertrage"),
        ("/Vertra%CC%88ge/*", "/Verträge/a.txt", "/about"),
        ("/한/й", "/%E1%84%92%E1%85%A1%E1%86%AB/и%CC%86", "/글/й /한/и"),
    ];

    #[test]
    fn pattern_protects_the_other_names_of_its_pages_and_no_other_pages() {
        for (pattern, protected, open) in NAMES {
            for path in protected.split(' ') {
                assert!(protects(pattern, path), "{pattern} {path}");
            }
            for path in open.split(' ') {
                assert!(!protects(pattern, path), "{pattern} {path}");
            }
        }
    }

    #[test]
    fn list_covers_another_only_if_it_protects_all_of_its_paths() {
        let list = |pattern| ProtectedPaths::new(vec![PathPattern::parse(pattern).unwrap()]);
        let paths = NAMES.iter().flat_map(|(_, protected, open)| [protected, open]);
        let paths: Vec<_> = paths.flat_map(|paths| paths.split(' ')).collect();
        for (wide, ..) in NAMES {
            assert!(list(wide).covers(&list(wide)) && list("/*").covers(&list(wide)), "{wide}");
            for (narrow, ..) in NAMES.iter().filter(|row| list(wide).covers(&list(row.0))) {
                let lost =
                    paths.iter().find(|path| protects(narrow, path) && !protects(wide, path));
                assert_eq!(lost, None, "{wide} {narrow}");
            }
        }
        assert!(list("/admin").covers(&list("/admin.php/users")));
    }
}
