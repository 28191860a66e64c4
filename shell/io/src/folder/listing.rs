//! The HTML page that lists a directory without an index page.

use super::root::{Root, ServableEntry};
use super::target::{Target, percent_encode};
use crate::log::units::format_size;
use pico_core::internal::server::escape_html;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

/// Lists the entries that can be served: directories first, and then files, each by name.
/// `prefix` is the path of the folder itself.
pub(super) fn render(
    root: &Root,
    directory: &ServableEntry,
    prefix: &str,
    target: &Target,
) -> io::Result<String> {
    let mut entries = BTreeMap::new();
    let mut omitted = 0_u64;
    for entry in directory.path.read_dir()? {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        let Ok(ServableEntry { metadata, .. }) = root.find_child(directory, &name) else {
            continue;
        };
        entries.insert((metadata.is_file(), name), metadata.len());
        if entries.len() > ENTRIES_MAX {
            entries.pop_last();
            omitted += 1;
        }
    }
    let path = target.segments.iter().fold(format!("{prefix}/"), |path, name| path + name + "/");
    let title = format!("Index of {}", escape_html(&path));
    let mut page = format!("{HTML_HEADER}<title>{title}</title>\n<h1>{title}</h1>\n<table>\n");
    if !target.segments.is_empty() {
        page += "<tr><td><a href=\"../\">../</a><td>\n";
    }
    for ((is_file, name), len) in entries {
        let (slash, size) = if is_file { ("", format_size(len)) } else { ("/", String::new()) };
        let link = percent_encode(&name);
        let name = escape_html(&name);
        let _ = writeln!(page, "<tr><td><a href=\"{link}{slash}\">{name}{slash}</a><td>{size}");
    }
    page += "</table>\n";
    if omitted > 0 {
        let _ = writeln!(page, "<p>{omitted} more entries are not listed.</p>");
    }
    Ok(page)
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
