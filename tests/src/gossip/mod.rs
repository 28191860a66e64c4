//! Simulations of large clusters whose nodes run only the gossip protocol.
//!
//! [`Peer`] is one such node. [`Cluster`] is a simulated cluster of peers for tests and benchmarks.

mod cluster;
pub mod describe;
pub mod measure;
pub mod memory;
mod peer;

pub use cluster::{Cluster, GENERATION, door};
pub use peer::{Order, Peer, Told};
