//! Server and client state machines for HTTP/2 connections (RFC 9113), including the rules that an
//! intermediary must apply to messages.
//!
//! As in [`http1`](crate::http1), a state machine converts between a byte stream and message parts.
//! Both modules use the same message types, so code that handles a request does not depend on its
//! HTTP version. HTTP/2 adds a stream ID to each part.
//!
//! A connection buffers at most one flow-control window of body data per stream, one incomplete
//! header block, two HPACK tables, and its outbox.

mod actions;
mod budget;
pub mod client;
mod connection;
mod control;
mod early_response;
mod ending;
mod flow;
mod frame;
mod goaway;
mod hpack;
mod liveness;
mod overhead;
mod pending_resets;
mod read_ahead;
mod receiving;
mod section;
mod sending;
pub mod server;
mod settings;
mod shared_window;
mod stream;
#[cfg(test)]
mod tests;
mod violation;

pub(crate) use crate::protocols::head::is_grpc;
pub(crate) use flow::BufferedBody;
pub(crate) use liveness::UNRESPONSIVE_TIMEOUT;
pub(crate) use violation::Violation;

/// The identifier of an HTTP/2 stream, which carries one request and its response.
pub type StreamId = u32;

/// The client connection preface (RFC 9113, section 3.4).
///
/// No HTTP/1 request starts with these bytes, so a port that serves both versions selects HTTP/1 at
/// the first byte that differs.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
