//! Time, randomness, IDs, limits, errors, collections and the [`Machine`](machine::Machine) trait.
//!
//! A module belongs here if it depends on no protocol and any other layer may use it.

pub(crate) mod address;
pub(crate) mod backlog;
pub(crate) mod backoff;
pub(crate) mod counters;
pub(crate) mod escape;
pub(crate) mod fault;
pub mod id;
pub mod limits;
pub mod machine;
pub(crate) mod map_ext;
pub(crate) mod memory;
pub(crate) mod occupancy;
pub mod outbox;
pub(crate) mod pause;
pub(crate) mod port;
pub(crate) mod prelude;
pub mod reason;
pub mod seed;
pub(crate) mod shared_map;
pub(crate) mod stream_map;
#[doc(hidden)]
pub mod throttle;
pub mod time;
pub mod timers;
pub(crate) mod token_bucket;
pub mod unix_time;
pub(crate) mod varint;
