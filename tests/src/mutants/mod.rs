//! Mutation testing: checks that the tests detect deliberate bugs (mutants) in the core.
//!
//! `tests/mutants.yaml` lists the mutants and the tests that must kill each one. The `mutants`
//! binary applies them one at a time to a copy of the source tree and expects those tests to fail.
//! `mutants --list` checks that the list still matches the source.

mod killer;
mod list;
mod runner;
mod tree;

pub use killer::Limits;
pub use list::{Killers, ListError, Mutant, Seeds, Tests, flaws, load, root};
pub use runner::{MutantResult, Runner, Verdict};
pub use tree::Tree;
