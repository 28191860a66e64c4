//! End-to-end tests of the RFC requirements for an intermediary, with the input split at every
//! position, and of the tables in `spec/http.md`.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod abandoned;
mod aborts;
#[path = "../../agent/kit.rs"]
mod agent;
mod expect;
mod headers;
mod requests;
mod responses;
#[path = "../../server/kit/mod.rs"]
mod server;
mod shared_connections;
mod table;
mod way;
