//! Wrappers and aliases that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them. Each item is re-exported at its released path.

pub(crate) mod agent;
pub(crate) mod aliases;
pub(crate) mod letter;
mod methods;
pub mod prefetch;
mod principal;
pub(crate) mod quotas;
mod revocations;
pub(crate) mod routing;
pub(crate) mod rules;
pub(crate) mod server;
pub(crate) mod settings;
mod status;
mod status_conversions;
pub(crate) mod status_types;
mod translate;
