//! Tests of gossip: node discovery, failure detection and the replication of endpoints.

mod cluster;
mod directory;
mod encryption;
mod hostile;
mod join;
mod kit;
mod messages;
mod snapshots;
mod vectors;
