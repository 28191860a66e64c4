//! The control plane: membership, replicated state and the life cycle of a node.

mod clocks;
mod history;
pub(super) mod isolation;
mod join;
mod known_nodes;
mod node_ids;
mod node_lifecycle;
mod outdated_nodes;
mod rebalance;
mod records;
mod records_cluster;
mod revocations;
pub(super) mod snapshot;
mod waiting;
mod webhook;
