//! The `pico` program: its commands, the agent's screen and the request inspector.
//!
//! This is an inner crate, which has no stable API. Use the items that `pico-shell` re-exports.

// The layers, lowest first. A module imports only from the modules above it in this list, which
// `.ci/purity` checks. Blank lines keep rustfmt from sorting them.
pub mod inspector;

mod commands;

pub use commands::{bench, main};
