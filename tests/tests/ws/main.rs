//! Tests of the WebSocket state machine and handshake.

mod machine;
mod oracle;
mod spec;
mod tcp;
