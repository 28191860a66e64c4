//! Replays the saved fuzzing corpora as regression tests.

use pico_laws::fuzz::Target;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn targets() -> impl Iterator<Item = (&'static str, Target)> {
    let others = pico_sim::fuzz::TARGETS.into_iter().chain(pico_tests::fuzz::TARGETS);
    pico_laws::fuzz::TARGETS.into_iter().chain(others)
}

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz")
}

/// Returns the names of the entries in a subdirectory of `fuzz`, without their extensions.
fn names(folder: &str) -> BTreeSet<String> {
    fs::read_dir(fuzz().join(folder))
        .unwrap_or_else(|error| panic!("fuzz/{folder}: {error}"))
        .map(|entry| entry.expect("a folder can be listed").path())
        .map(|path| path.file_stem().expect("an entry has a name").to_string_lossy().into_owned())
        .collect()
}

#[test]
fn fuzz_targets_programs_and_corpora_match_one_to_one() {
    let targets: BTreeSet<String> = targets().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(names("fuzz_targets"), targets);
    assert_eq!(names("corpus"), targets);
    let manifest = fs::read_to_string(fuzz().join("Cargo.toml")).expect("fuzz has a manifest");
    let readme = fs::read_to_string(fuzz().join("README.md")).expect("fuzz has a README");
    for target in &targets {
        assert!(readme.contains(&format!("`{target}`")), "the README omits {target}");
        assert!(manifest.contains(&format!("path = \"fuzz_targets/{target}.rs\"")), "{target}");
    }
}

#[test]
fn every_corpus_file_passes_its_fuzz_target() {
    for (name, target) in targets() {
        let mut files = 0;
        for file in fs::read_dir(fuzz().join("corpus").join(name)).expect("a corpus") {
            let path = file.expect("a folder can be listed").path();
            let bytes = fs::read(&path).expect("a corpus file can be read");
            println!("{}", path.display());
            target(&bytes);
            files += 1;
        }
        assert!(files > 0, "fuzz/corpus/{name} is empty");
    }
}

#[test]
fn every_fuzz_target_accepts_empty_input() {
    for (_, target) in targets() {
        target(&[]);
    }
}
