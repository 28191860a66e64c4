//! Checks that the links, configuration keys and metrics in the documentation exist.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the Markdown pages in the folders that have documentation, and anywhere below `docs`.
fn pages() -> Vec<PathBuf> {
    let names = ["", "contributing", "core", "examples", "spec", "tests", "docs"];
    let mut folders: Vec<_> = names.map(|name| root().join(name)).into();
    let mut pages = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the directory is readable") {
            let path = entry.expect("the path is readable").path();
            if path.is_dir() && folder.starts_with(root().join("docs")) {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "md") {
                pages.push(path);
            }
        }
    }
    pages
}

/// Returns the targets of the relative links in a page.
fn links(text: &str) -> Vec<&str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).collect()
}

/// Returns the anchors of a page: its headings in lower case and without punctuation.
fn headings(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| line.starts_with('#'));
    let name = |line: &str| {
        let name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.chars().filter(|sign| sign.is_alphanumeric() || "-_".contains(*sign)).collect()
    };
    lines.map(name).collect()
}

#[test]
fn relative_links_in_the_docs_resolve() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = read(&page);
        for link in links(&text) {
            let own_name = page.file_name().expect("a page has a name").display();
            let full =
                if link.starts_with('#') { format!("{own_name}{link}") } else { link.into() };
            if !resolves(page.parent().expect("a page is in a directory"), &full) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// Comments and messages name a page by its path from the root, such as `spec/rpc.md`.
#[test]
fn pages_mentioned_in_source_files_exist() {
    let names = ["core", "pico", "runtime-tokio", "runtime-async-std", "examples", "go", "tests"];
    let mut folders: Vec<_> = names.map(|name| root().join(name)).into();
    let mut broken = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the directory is readable") {
            let path = entry.expect("the path is readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs" || end == "go") {
                let text = read(&path);
                let missing = mentions(&text).filter(|link| !resolves(&root(), link));
                broken.extend(missing.map(|link| format!("{}: {link}", path.display())));
            }
        }
    }
    assert!(broken.is_empty(), "broken mentions: {broken:#?}");
}

fn mentions(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|sign: char| !sign.is_ascii_alphanumeric() && !"/.-_#".contains(sign));
    let is_page = |word: &&str| {
        let file = Path::new(word.split('#').next().unwrap_or_default());
        ["spec", "docs", "contributing"].iter().any(|folder| file.starts_with(folder))
            && file.extension().is_some_and(|end| end == "md")
    };
    words.map(|word| word.trim_end_matches('.')).filter(is_page)
}

/// Returns whether the file of a link exists below `base`, and has the link's heading.
fn resolves(base: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = base.join(file);
    target.exists() && (heading.is_empty() || headings(&read(&target)).contains(&heading.into()))
}

/// Keys and metrics are recognized by their prefixes inside code spans.
#[test]
fn config_keys_and_metrics_mentioned_in_the_docs_exist() {
    let spec = |page: &str| read(&root().join("spec").join(page));
    let (keys, metrics) = (spec("configuration.md"), spec("metrics.md"));
    let groups = ["proxy", "upstream", "admin", "gossip", "cluster", "connect", "service", "log"];
    for page in pages().iter().filter(|page| page.starts_with(root().join("docs"))) {
        for code in read(page).split('`').skip(1).step_by(2).filter(|code| !code.contains("::")) {
            let name = code.split([':', '{']).next().unwrap_or_default();
            let is_made_of =
                |signs: &str| name.chars().all(|c| c.is_ascii_lowercase() || signs.contains(c));
            let (quoted, group) = (format!("`{name}`"), format!("`{name}."));
            let is_there = match name.split_once('.') {
                Some((first, _)) if groups.contains(&first) && is_made_of(".-") => {
                    keys.contains(&quoted) || keys.contains(&group)
                }
                None if name.starts_with("pico_") && is_made_of("_") => metrics.contains(&quoted),
                _ => true,
            };
            assert!(is_there, "{} mentions {name}, which does not exist", page.display());
        }
    }
}
