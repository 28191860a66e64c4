//! The state machines of a worker's connections: clients, agents, other nodes and operators.

pub(super) mod admin;
mod admin_request;
pub(crate) mod admit;
pub(super) mod check;
pub(super) mod client;
pub(super) mod connection;
pub(super) mod history;
pub(super) mod shortcuts;
pub(super) mod tunnel;
