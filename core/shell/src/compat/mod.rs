//! Aliases and module paths that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them. Each item is re-exported at its released path.

pub(crate) mod aliases;
pub(crate) mod paths;
