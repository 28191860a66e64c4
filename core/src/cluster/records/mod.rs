//! Replicated records: small values that all nodes of a cluster share (`spec/records.md`).
//!
//! The records form a last-writer-wins map, so any node can write any record, and nodes converge
//! regardless of the order in which they receive changes. Each node numbers the changes to its own
//! copy and advertises a [`Summary`] through gossip. A node whose digest differs pulls the changes
//! that follow the last sequence number it has seen from that peer.
//!
//! Storage follows the same numbering: the [`Machine`] hands out a [`RecordBatch`] of the changes that
//! follow the last stored sequence number.

mod actor_role;
mod audit_budget;
mod machine;
mod pulls;
mod record;
mod set;
mod storage;
mod wire;

pub use actor_role::ActorRole;
pub use machine::{Action, Input, Machine, Options, WriteError};
pub use pulls::PULLS_MAX;
pub use record::{KEY_MAX, Kind, NEVER_EXPIRES, Record, VALUE_MAX};
pub use storage::RecordBatch;
pub use wire::{Page, Push, Request, Summary, WriteLockRequest};
