//! The interface between state machines and their drivers: inputs, actions and events for logs.

pub mod event;
pub mod host;
pub mod log_event;
