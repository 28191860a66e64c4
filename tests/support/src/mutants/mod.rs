//! Mutation testing: checks that invariants and laws detect deliberate bugs (mutants) in core.
//!
//! `tests/mutants.yaml` lists the mutants and the tests that must kill each one. The `mutants`
//! binary builds a copy of the source tree that contains all mutants, activates one at a time, and
//! expects those tests to fail.
//!
//! `mutants --list` checks that the list still matches the source.

mod instrument;
mod killer;
mod list;
mod runner;
mod tree;

pub use killer::Limits;
pub use list::{Killers, ListError, Mutant, Tests, flaws, load};
pub use runner::{MutantResult, Runner, Verdict};
pub use tree::Tree;
