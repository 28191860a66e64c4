//! Tests of the WebSocket state machine and handshake.

mod forward;
mod machine;
mod oracle;
mod resumption;
mod spec;
mod tcp;
