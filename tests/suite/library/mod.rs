//! Tests of the `pico` crate, with real nodes in the test's own process.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod endpoints;
mod errors;
#[path = "../../../examples/integration_test.rs"]
mod example;
mod gateways;
mod kit;
mod lifecycle;
mod serving;
mod tcp;
mod tls;
mod tokens;
