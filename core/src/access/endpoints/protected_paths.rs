//! The paths to which a rule's credentials and allowlist are limited (`spec/access.md`).
//!
//! Other lists of paths grant access, so an ambiguous path matches none of their entries. This list
//! restricts access, so a path matches if any common server could read it as a listed path.

use super::index::AffixMap;
use super::paths::{self, PathPattern};
use crate::basics::prelude::*;
use crate::protocols::head::RequestHead;

/// The value of `protected-paths`. Without entries, the whole site is protected.
#[derive(Clone, Default, Debug)]
pub struct ProtectedPaths(Option<Arc<Entries>>);

#[derive(Debug)]
struct Entries {
    patterns: Vec<PathPattern>,
    /// The parts of the site that the patterns protect.
    areas: Vec<Area>,
    index: AreaIndex,
}

/// Finds the positions of the few areas that a path can be in. Each area is filed under the one of
/// its segments that the fewest areas share.
#[derive(Default, Debug)]
struct AreaIndex {
    /// The areas by the depth and then by the [`stem`] of that segment.
    by_stem: BTreeMap<usize, AffixMap<Vec<usize>>>,
    /// The areas without a segment.
    at_root: Vec<usize>,
    /// The areas whose segment is not ASCII, and so can also match other Unicode forms.
    non_ascii: Vec<usize>,
    /// Whether one of those segments may not be in normalization form C.
    may_be_decomposed: bool,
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
        if patterns.is_empty() {
            return Self(None);
        }
        let areas: Vec<_> = patterns.iter().flat_map(Area::from_pattern).collect();
        let index = AreaIndex::new(&areas);
        Self(Some(Arc::new(Entries { patterns, areas, index })))
    }

    /// Returns whether only a part of the site is protected.
    pub const fn is_partial(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn patterns(&self) -> &[PathPattern] {
        self.0.as_ref().map_or(&[], |entries| entries.patterns.as_slice())
    }

    /// Returns whether no common server reads the path of a request as a protected path.
    #[inline]
    pub fn excludes(&self, head: &RequestHead) -> bool {
        let Some(entries) = &self.0 else { return false };
        paths::path_of(head).is_some_and(|path| !entries.may_include(path))
    }

    /// Returns whether this list protects every path that `other` protects.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let (Some(own), Some(theirs)) = (&self.0, &other.0) else { return !self.is_partial() };
        let is_covered = |area: &Area| own.areas.iter().any(|wider| wider.covers(area));
        self == other || theirs.areas.iter().all(is_covered)
    }
}

impl PartialEq for ProtectedPaths {
    fn eq(&self, other: &Self) -> bool {
        core::ptr::eq(self.patterns(), other.patterns()) || self.patterns() == other.patterns()
    }
}

impl Eq for ProtectedPaths {}

impl Entries {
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
        let mut names: Vec<_> = simplified.split_terminator('/').collect();
        if names.iter().any(|name| is_windows_alias(name)) || self.has_area_of(&names) {
            return true;
        }
        // A front controller serves `/admin` also as `/index.php/admin`, and as `/index/admin`.
        let depth = names.len();
        names.retain(|name| *name != "index" && !is_index_script(name));
        names.len() < depth && self.has_area_of(&names)
    }

    fn has_area_of(&self, names: &[&str]) -> bool {
        let mut candidates = self.index.candidates(names).filter_map(|at| self.areas.get(*at));
        candidates.any(|area| area.matches(names))
    }
}

impl AreaIndex {
    fn new(areas: &[Area]) -> Self {
        let mut counts = BTreeMap::<(usize, &str), usize>::new();
        for (depth, segment) in areas.iter().flat_map(|area| area.segments.iter().enumerate()) {
            *counts.entry((depth, stem(&segment.name))).or_default() += 1;
        }
        let mut index = Self::default();
        for (position, area) in areas.iter().enumerate() {
            let names = area.segments.iter().map(|segment| segment.name.as_str()).enumerate();
            let rarest =
                names.min_by_key(|(depth, name)| counts.get(&(*depth, stem(name))).copied());
            let Some((depth, name)) = rarest else {
                index.at_root.push(position);
                continue;
            };
            index.by_stem.entry(depth).or_default().entry(stem(name), Vec::new).push(position);
            if !name.is_ascii() {
                index.non_ascii.push(position);
                index.may_be_decomposed |= !is_composed(name);
            }
        }
        index
    }

    /// Iterates over a superset of the areas that match the path with the segments `names`.
    fn candidates<'a>(&'a self, names: &'a [&'a str]) -> impl Iterator<Item = &'a usize> {
        let by_stem =
            self.by_stem.iter().map_while(|(depth, stems)| Some((stems, *names.get(*depth)?)));
        let by_stem = by_stem.flat_map(|(stems, name)| stems.prefixes(name));
        let has_other_forms =
            |name: &&str| !name.is_ascii() && (self.may_be_decomposed || !is_composed(name));
        let may_differ = !self.non_ascii.is_empty() && names.iter().any(has_other_forms);
        let equivalent = if may_differ { self.non_ascii.as_slice() } else { &[] };
        self.at_root.iter().chain(by_stem.flat_map(|(positions, _)| positions)).chain(equivalent)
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

    fn matches(&self, names: &[&str]) -> bool {
        let mut names = names.iter();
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
    !(one.is_ascii() || other.is_ascii() || is_composed(one) && is_composed(other))
}

fn is_composed(name: &str) -> bool {
    name.chars().all(is_always_composed)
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
        if name.is_ascii() {
            simplified.push_str(name);
        } else {
            let visible = name.chars().filter(|c| !is_ignored_by_hfs(*c));
            // Some letters, such as the dotless i, are equal only in uppercase.
            simplified.extend(visible.flat_map(char::to_uppercase).flat_map(char::to_lowercase));
        }
        if simplified.len() > length {
            simplified.push('/');
        }
    }
    simplified.make_ascii_lowercase();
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
        any_protects(&[pattern], path)
    }

    fn any_protects(patterns: &[&str], path: &str) -> bool {
        let patterns = patterns.iter().map(|text| PathPattern::parse(text).unwrap());
        ProtectedPaths::new(patterns.collect()).0.unwrap().may_include(path.as_bytes())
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
    fn list_protects_what_any_of_its_patterns_protects() {
        let paths = NAMES.iter().flat_map(|(_, protected, open)| [protected, open]);
        for path in paths.flat_map(|paths| paths.split(' ')) {
            // These patterns make other segments than the first the rarest.
            let others = ["/a/x", "/docs/y/z", "/한/ы"];
            for (pattern, ..) in NAMES {
                let list = [others.as_slice(), &[pattern]].concat();
                let expected = list.iter().any(|pattern| protects(pattern, path));
                assert_eq!(any_protects(&list, path), expected, "{pattern} {path}");
            }
        }
    }

    #[test]
    fn path_is_compared_with_few_patterns_of_a_long_list() {
        let texts =
            (0..500).flat_map(|at| [format!("/api/{at:03}/edit"), format!("/文档/{at:03}")]);
        let list =
            ProtectedPaths::new(texts.filter_map(|text| PathPattern::parse(&text)).collect());
        let index = &list.0.unwrap().index;
        assert_eq!(index.candidates(&["api", "007", "edit"]).count(), 2);
        assert_eq!(index.candidates(&["文档", "other"]).count(), 0);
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
