//! Simulates the ACME managers of a cluster and a CA for months (`spec/acme.md#invariants`).
//!
//! The main simulator would spend days on the gossip of those months, so this one models
//! membership and record replication, and runs only the managers.

mod ca;
mod cluster;
mod crypto;
mod faults;
mod limits;
mod replica;

pub use ca::{Ca, Issuance, Policy};
pub use cluster::Cluster;
pub use crypto::FakeCrypto;
pub use faults::run_with_faults;

/// One minute, in seconds.
pub const MINUTE: u64 = 60;
/// One hour, in seconds.
pub const HOUR: u64 = 60 * MINUTE;
/// One day, in seconds.
pub const DAY: u64 = 24 * HOUR;
