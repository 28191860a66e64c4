//! Browser login on nodes (`spec/login.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod agents;
mod apps;
mod flow;
mod kit;
mod sessions;
