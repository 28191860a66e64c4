//! Wrappers and aliases that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them. Each item is re-exported at its released path.

#[cfg(feature = "cli")]
mod bench;
pub(crate) mod paths;
