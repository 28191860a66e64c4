//! Loads and validates the list of mutants in `tests/mutants.yaml`.

use super::instrument::instrument;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A deliberate bug, defined as a text replacement in one source file.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Mutant {
    /// A description of the bug, in lowercase words joined by hyphens.
    pub name: String,
    /// The path of the file to modify, relative to the repository root.
    pub file: String,
    /// The text to replace, which must occur exactly once in the file, in a function's body.
    pub find: String,
    /// The replacement text.
    pub replace: String,
    /// The tests or simulations that must fail with this mutant applied.
    pub killed_by: Killers,
}

/// The tests or simulations that must detect a mutant.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Killers {
    /// At least one of these tests must fail.
    Tests(Vec<Tests>),
    /// `pico-sim` must find a violation when it runs with these arguments in `tests/suite`.
    Simulator(String),
}

/// Selects tests of the program `machines` by name prefix: the path of a module in `tests/suite`,
/// optionally followed by the start of a test's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(transparent)]
pub struct Tests(pub String);

/// An error from loading the list of mutants.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// The file cannot be read.
    #[error("{path}: {error}")]
    File {
        /// The path of the list.
        path: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The file is not a valid list of mutants.
    #[error("{path}: {error}")]
    Text {
        /// The path of the list.
        path: String,
        /// The parser's error message.
        error: String,
    },
}

/// Loads the list of mutants from the source tree at `root`.
///
/// # Errors
/// Fails if the list cannot be read or parsed.
pub fn load(root: &Path) -> Result<Vec<Mutant>, ListError> {
    let path = root.join(LIST);
    let name = path.display().to_string();
    match fs::read_to_string(&path) {
        Ok(text) => serde_saphyr::from_str(&text)
            .map_err(|error| ListError::Text { path: name, error: error.to_string() }),
        Err(error) => Err(ListError::File { path: name, error }),
    }
}

/// Validates `mutants` against the source tree at `root`, and returns a message for each problem.
pub fn flaws(mutants: &[Mutant], root: &Path) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut flaws = Vec::new();
    for mutant in mutants {
        let mut wrong = |why: String| flaws.push(format!("{}: {why}", mutant.name));
        if !names.insert(&mutant.name) {
            wrong("duplicate name".into());
        }
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if mutant.name.is_empty() || !mutant.name.bytes().all(plain) {
            wrong("the name may only contain lowercase letters, digits and hyphens".into());
        }
        if !mutant.file.starts_with("core/src/") {
            wrong(format!("{} is not in core", mutant.file));
        }
        match fs::read_to_string(root.join(&mutant.file)) {
            Ok(source) => drop(instrument(&source, [mutant]).map_err(&mut wrong)),
            Err(error) => wrong(format!("{}: {error}", mutant.file)),
        }
        mutant.killed_by.flaws(root).into_iter().for_each(wrong);
    }
    flaws
}

impl Mutant {
    /// Returns the position of `find` in `source`. Fails if `find` does not occur exactly once, or
    /// equals `replace`.
    pub(super) fn locate(&self, source: &str) -> Result<Range<usize>, String> {
        if self.find == self.replace {
            return Err("`find` and `replace` are identical".into());
        }
        match (source.find(&self.find), source.matches(&self.find).count()) {
            (Some(at), 1) => Ok(at..at + self.find.len()),
            (_, count) => {
                Err(format!("`find` occurs {count} times in {}, expected once", self.file))
            }
        }
    }
}

impl Killers {
    fn flaws(&self, root: &Path) -> Vec<String> {
        match self {
            Self::Tests(tests) if tests.is_empty() => vec!["`killed-by` lists no tests".into()],
            Self::Tests(tests) => {
                let missing = tests.iter().filter(|tests| !tests.exist(root));
                missing.map(|tests| format!("no test module matches {}", tests.0)).collect()
            }
            Self::Simulator(_) => Vec::new(),
        }
    }
}

impl Tests {
    /// Returns whether the module that these tests refer to exists in the source tree at `root`.
    pub fn exist(&self, root: &Path) -> bool {
        let path = self.path(root);
        let is_in_file = path.parent().is_some_and(|module| module.with_extension("rs").is_file());
        is_module(&path) || is_in_file
    }

    /// Returns the test name filter to pass to the test program.
    pub(super) fn filter(&self) -> String {
        if is_module(&self.path(&crate::root())) { format!("{}::", self.0) } else { self.0.clone() }
    }

    fn path(&self, root: &Path) -> PathBuf {
        root.join("tests/suite").join(self.0.replace("::", "/"))
    }
}

fn is_module(path: &Path) -> bool {
    path.with_extension("rs").is_file() || path.is_dir()
}

/// The path of the list of mutants, relative to the repository root.
const LIST: &str = "tests/mutants.yaml";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::root;

    fn mutant(find: &str, replace: &str) -> Mutant {
        let killed_by = Killers::Simulator("swarm".into());
        let [name, file] = ["a-name", "core/src/lib.rs"].map(str::to_owned);
        Mutant { name, file, find: find.into(), replace: replace.into(), killed_by }
    }

    #[test]
    fn mutant_applies_only_if_its_text_occurs_once() {
        assert_eq!(
            mutant("b", "c").locate("abba"),
            Err("`find` occurs 2 times in core/src/lib.rs, expected once".into())
        );
        assert_eq!(mutant("bb", "c").locate("abba"), Ok(1..3));
        assert!(mutant("x", "c").locate("abba").is_err());
        assert!(mutant("bb", "bb").locate("abba").is_err());
    }

    #[test]
    fn validation_reports_every_error_in_the_mutant_list() {
        let outside = mutant("#![no_std]", "");
        let bad = Mutant {
            file: "tests/src/lib.rs".into(),
            killed_by: Killers::Tests(vec![Tests("rpc::nowhere".into())]),
            ..outside.clone()
        };
        let told = flaws(&[outside, bad], &root()).join("\n");
        for part in [
            "inside the body",
            "duplicate name",
            "not in core",
            "0 times",
            "no test module matches rpc::nowhere",
        ] {
            assert!(told.contains(part), "{part} in {told}");
        }
    }
}
