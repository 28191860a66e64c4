//! The former names of renamed types.

#[cfg(feature = "cli")]
pub use crate::cli::bench::Control as Word;
