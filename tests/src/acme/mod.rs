//! A simulated CA, and two ways to run ACME clients against it.
//!
//! [`CaServer`] and [`AcmeDriver`] are actors of the main simulator, which covers the first orders
//! of real nodes. That simulator would spend days on the gossip of months, so [`Cluster`] models
//! membership and record replication, and runs only the managers.

mod ca;
mod cluster;
pub(crate) mod crypto;
mod faults;
mod limits;
mod node;
mod quirk;
mod replica;
mod server;

pub(crate) use ca::ORIGIN;
pub use ca::{Ca, Issuance, Policy};
pub use cluster::Cluster;
pub use crypto::FakeCrypto;
pub use faults::run_with_faults;
pub use node::AcmeDriver;
pub use quirk::Quirk;
pub use server::{CaServer, DNS_PORT, HTTP_PORT};

/// One minute, in seconds.
pub const MINUTE: u64 = 60;
/// One hour, in seconds.
pub const HOUR: u64 = 60 * MINUTE;
/// One day, in seconds.
pub const DAY: u64 = 24 * HOUR;
