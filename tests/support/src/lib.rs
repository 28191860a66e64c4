//! What Pico's own tests share: the harness for real processes, the levels of effort, readers for
//! metrics and for the tables in `spec`, and the mutation runner.

pub mod e2e;
pub mod effort;
#[cfg(unix)]
pub mod mutants;
pub mod scrape;
pub mod table;

mod runtimes;

use std::path::{Path, PathBuf};

/// Returns the root of the source tree that this crate was built from.
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the package is in tests/support").into()
}
