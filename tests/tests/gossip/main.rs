//! Tests of gossip: node discovery, failure detection and the replication of endpoints.

mod cluster;
mod directory;
mod hostile;
mod join;
mod kit;
mod said;
mod sealed;
mod snapshots;
mod vectors;
