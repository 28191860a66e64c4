//! The HTML page that lists a directory without an index page.

use super::root::{Root, ServableEntry};
use super::target::{Target, percent_encode};
use crate::log::units::format_size;
use pico_core::internal::server::escape_html;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

/// A directory whose page has yet to be rendered.
pub(super) struct Listing {
    root: Root,
    directory: ServableEntry,
    /// The path at which clients reach the directory.
    path: String,
    has_parent: bool,
}

/// The first entries of a directory.
#[derive(Default)]
struct Entries {
    sizes: BTreeMap<Position, u64>,
    is_truncated: bool,
}

/// The place of an entry in a listing. The fields are in the order in which they are compared.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    is_file: bool,
    natural_key: String,
    name: String,
}

impl Listing {
    /// `prefix` is the path of the folder itself.
    pub(super) fn new(root: Root, directory: ServableEntry, prefix: &str, target: &Target) -> Self {
        let path =
            target.segments.iter().fold(format!("{prefix}/"), |path, name| path + name + "/");
        Self { root, directory, path, has_parent: !target.segments.is_empty() }
    }

    /// Lists the entries that can be served: directories first, and then files, each by name.
    pub(super) fn render(&self) -> io::Result<String> {
        let entries = self.read_entries()?;
        let title = format!("Index of {}", escape_html(&self.path));
        let mut page = format!("{HTML_HEADER}<title>{title}</title>\n<h1>{title}</h1>\n<table>\n");
        if self.has_parent {
            page += "<tr><td><a href=\"../\">../</a><td>\n";
        }
        for (Position { is_file, name, .. }, len) in entries.sizes {
            let (slash, size) = if is_file { ("", format_size(len)) } else { ("/", String::new()) };
            let link = percent_encode(&name);
            let name = escape_html(&name);
            let _ = writeln!(page, "<tr><td><a href=\"{link}{slash}\">{name}{slash}</a><td>{size}");
        }
        page += "</table>\n";
        if entries.is_truncated {
            let _ = writeln!(page, "<p>Only the first {ENTRIES_MAX} entries are listed.</p>");
        }
        Ok(page)
    }

    fn read_entries(&self) -> io::Result<Entries> {
        let mut entries = Entries::default();
        for entry in self.directory.path.read_dir()? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let natural_key = natural_key(&name);
            // In a huge directory, most entries need no system call. A link may be a directory.
            if entries.is_truncated
                && let Some((last, _)) = entries.sizes.last_key_value()
                && let Ok(kind) = entry.file_type()
                && (kind.is_file(), &natural_key) > (last.is_file, &last.natural_key)
            {
                continue;
            }
            let Ok(found) = self.root.find_listed(&self.directory, &name, &entry) else { continue };
            let position = Position { is_file: found.metadata.is_file(), natural_key, name };
            entries.sizes.insert(position, found.metadata.len());
            if entries.sizes.len() > ENTRIES_MAX {
                entries.sizes.pop_last();
                entries.is_truncated = true;
            }
        }
        Ok(entries)
    }
}

/// Returns a key that sorts names without regard to letter case, and the numbers in them by value.
fn natural_key(name: &str) -> String {
    let name = name.to_lowercase();
    let mut key = String::with_capacity(name.len());
    let mut rest = name.as_str();
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (text, number) = rest.split_at(start);
        rest = number.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = number[..number.len() - rest.len()].trim_start_matches('0');
        // A number with more digits is larger. A name has fewer than 1,000 characters.
        let _ = write!(key, "{text}{:03}{digits}", digits.len());
    }
    key + rest
}

/// The maximum number of entries in a listing, which bounds the memory for one request.
const ENTRIES_MAX: usize = 10_000;

const HTML_HEADER: &str = r#"<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<style>
body { max-width: 48rem; margin: 2rem auto; padding: 0 1.5rem; font: 1rem/1.7 system-ui, sans-serif }
h1, td { overflow-wrap: anywhere }
h1 { font-size: 1.4rem }
table { width: 100%; border-collapse: collapse }
td { border-top: 1px solid #8884 }
td + td { padding-left: 1rem; text-align: right; white-space: nowrap; opacity: .7 }
a { text-decoration: none }
</style>
"#;
