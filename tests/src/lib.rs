//! Test infrastructure for Pico: the deterministic simulator and its actors, the law checker
//! (property tests for state machines), reference models, fuzz targets, and helpers for end-to-end
//! tests of the real binaries.

pub mod acme;
pub mod actors;
pub mod bench;
pub mod case;
pub mod chain;
pub mod check;
pub mod choices;
pub mod command;
pub mod defaults;
pub mod disk;
pub mod draw;
pub mod e2e;
pub mod effort;
pub mod exhaust;
pub mod explain;
pub mod fuzz;
pub mod gossip;
pub mod hash;
pub mod init;
pub mod kernel;
pub mod laws;
pub mod login;
pub mod model;
pub mod mutants;
pub mod record;
pub mod report;
pub mod rules;
pub mod run;
pub mod scenario;
pub mod scrape;
pub mod shrink;
pub mod sites;
pub mod sometimes;
pub mod table;
pub mod tls;

mod runtimes;

/// Returns the root of the source tree that this crate was built from.
pub fn root() -> std::path::PathBuf {
    // The unit tests are built in another package, one directory deeper.
    let mut directories = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    directories.find(|it| it.join("spec").is_dir()).expect("the source tree exists").into()
}
