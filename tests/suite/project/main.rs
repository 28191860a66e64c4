//! Checks the code against the released interfaces, the documentation and the specification.

mod defaults;
#[path = "../node/kit/mod.rs"]
mod kit;
mod pages;
mod references;
mod released;
mod spec_admin;
mod spec_errors;
mod spec_limits;
mod spec_problems;
mod spec_routing;
mod spec_rules;
