//! The duties of an intermediary, each shown on the whole way between a client's bytes and a
//! service's, with the bytes cut everywhere; and the tables of `spec/http.md` that name them.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod abandoned;
mod aborts;
#[path = "../../agent/kit.rs"]
mod agent;
mod expect;
mod fields;
mod requests;
mod responses;
#[path = "../../server/kit/mod.rs"]
mod server;
mod shared_connections;
mod table;
mod way;
