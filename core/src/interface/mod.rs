//! The interface between state machines and their drivers: inputs, actions and events for logs.

pub mod host;
pub(crate) mod limit_hits;
pub mod log_event;
pub(crate) mod resource_limit;
