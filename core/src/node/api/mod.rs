//! The admin API: its routes, the queries that read a node's state, and the commands that change
//! the managed objects.

pub(crate) mod admin;
pub(super) mod audience;
pub(crate) mod domains;
pub(crate) mod management;
pub(super) mod node_view;
pub(crate) mod problems;
pub(crate) mod query;
pub(super) mod traffic;
