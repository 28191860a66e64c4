//! Reads the tree itself: what the pages promise of it, and what they point to.

use pico_sim::mutants::Tests;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The Markdown pages for readers: those of some folders, and all below `docs`.
fn pages() -> Vec<PathBuf> {
    let mut folders: Vec<_> = ["", "spec", "tests", "docs"].map(|name| root().join(name)).into();
    let mut pages = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the tree") {
            let path = entry.expect("it can be read").path();
            if path.is_dir() && folder.starts_with(root().join("docs")) {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "md") {
                pages.push(path);
            }
        }
    }
    pages
}

/// Where the links of a page lead, those to the web aside.
fn links(text: &str) -> Vec<&str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.starts_with("http")).collect()
}

/// What a link can name behind `#`: the headings of a page, in small letters and without signs.
fn headings(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| line.starts_with('#'));
    let name = |line: &str| {
        let name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.chars().filter(|sign| sign.is_alphanumeric() || "-_".contains(*sign)).collect()
    };
    lines.map(name).collect()
}

#[test]
fn every_link_within_the_tree_leads_somewhere() {
    for page in pages() {
        let text = read(&page);
        for link in links(&text) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let beside = page.parent().expect("a page lies in a folder").join(file);
            let target = if file.is_empty() { &page } else { &beside };
            assert!(target.exists(), "{} points to {link}", page.display());
            let is_there = heading.is_empty() || headings(&read(target)).contains(&heading.into());
            assert!(is_there, "{} points to {link}, and there is no such heading", page.display());
        }
    }
}

/// Keys of the configuration and metrics, which begin like nothing else between back-quotes.
#[test]
fn every_key_and_metric_that_the_manual_names_is_there() {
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
            assert!(is_there, "{} names {name}, which there is not", page.display());
        }
    }
}

#[test]
fn no_page_has_two_versions_of_itself() {
    for page in pages() {
        let text = read(&page);
        let marks = ["<<<<<<<", "=======", ">>>>>>>"];
        let marked = text.lines().find(|line| marks.iter().any(|mark| line.starts_with(mark)));
        assert_eq!(marked, None, "{}", page.display());
    }
}

#[test]
fn every_dependency_has_its_reason() {
    let manifest = read(&root().join("Cargo.toml"));
    let architecture = read(&root().join("ARCHITECTURE.md"));
    let section = manifest.split("[workspace.dependencies]").nth(1).expect("there are some");
    let lines = section.lines().take_while(|line| !line.starts_with('['));
    let names = lines.filter_map(|line| line.split_once(" = ").map(|(name, _)| name.trim()));
    for name in names.filter(|name| !name.starts_with("pico-")) {
        let reasoned = architecture
            .lines()
            .any(|line| line.starts_with('|') && line.contains(&format!("`{name}`")));
        assert!(reasoned, "ARCHITECTURE.md has no line of reason for {name}");
    }
}

#[test]
fn every_page_of_the_specification_is_in_its_index() {
    let index = read(&root().join("spec/README.md"));
    for page in pages().iter().filter(|page| page.parent().is_some_and(|p| p.ends_with("spec"))) {
        let name = page.file_name().expect("a file").to_string_lossy();
        assert!(name == "README.md" || index.contains(&format!("({name})")), "{name} is missing");
    }
}

/// What the table that says where a behaviour is tested points to: tests, and paths from the root
/// of the tree.
fn tested() -> Vec<String> {
    let page = read(&root().join("CONTRIBUTING.md"));
    let table = page.split("| behaviour | decided in | tests |").nth(1).expect("there is one");
    let rows = table.lines().skip(1).take_while(|line| line.starts_with('|'));
    let names = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

#[test]
fn where_a_behaviour_is_said_to_be_decided_and_tested_there_is_a_file() {
    let named = tested();
    assert!(named.len() > 50, "the table was read: {named:?}");
    let is_there = |name: &String| {
        let path = root().join(name);
        if name.contains('/') { path.exists() } else { Tests(name.clone()).are_there(&root()) }
    };
    let missing: Vec<&String> = named.iter().filter(|name| !is_there(name)).collect();
    assert!(missing.is_empty(), "CONTRIBUTING.md names what is not there: {missing:?}");
}

/// A file that no other names is not compiled, and nobody would miss its tests.
#[test]
fn every_file_in_a_folder_of_tests_is_a_module_of_its_program() {
    let entries =
        |path: &Path| fs::read_dir(path).expect("a folder").map(|e| e.expect("one").path());
    let folders: Vec<_> =
        entries(&root().join("tests/tests")).filter(|path| path.is_dir()).collect();
    for main in folders.iter().map(|folder| folder.join("main.rs")).filter(|main| main.exists()) {
        let text = read(&main);
        for file in entries(main.parent().expect("its folder")).filter(|file| *file != main) {
            let name = file.file_stem().expect("a name").to_string_lossy();
            assert!(text.contains(&format!("mod {name};")), "{} is in no program", file.display());
        }
    }
}
