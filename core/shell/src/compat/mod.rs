//! Wrappers and aliases that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them. Each item is re-exported at its released path.

pub(crate) mod aliases;
#[cfg(feature = "cli")]
mod bench;
pub(crate) mod paths;
