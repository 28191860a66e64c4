//! End-to-end tests of the RFC requirements for an intermediary, with the input split at every
//! position, and of interrupted exchanges.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod abandoned;
mod aborts;
mod expect;
mod headers;
mod requests;
mod responses;
mod shared_connections;
mod table;
mod way;

use crate::agent::kit as agent;
use crate::node::kit as server;
