//! HTTP/2 connections (RFC 9113), server and client side, with an intermediary's duties.
//!
//! Like [`http1`](crate::http1), a machine turns a byte stream into the parts of messages and back,
//! and both speak of messages in the same types: whoever has taken a request apart need not know
//! by which version it came. What is different is said by a stream's number.
//!
//! A connection holds at most a window of each stream's body, the head under way, two tables of
//! HPACK, and what its outbox carries: `spec/http2.md` has the numbers.

mod actions;
mod budget;
pub mod client;
mod connection;
mod control;
mod early_response;
mod ending;
mod flow;
mod frame;
mod hpack;
mod pending_resets;
mod receiving;
mod section;
mod sending;
pub mod server;
mod settings;
mod silence;
mod stream;
#[cfg(test)]
mod tests;

use crate::head::Fields;

/// The number of a stream, which is one request and its response.
pub type StreamId = u32;

/// What a client says first (RFC 9113, section 3.4). No request of HTTP/1 begins so, which is how a
/// port that serves both tells them apart: the first bytes that differ decide.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Whether a head is of a call by gRPC, whatever its messages are written in.
pub(crate) fn is_grpc(fields: &Fields) -> bool {
    let rest = fields.get("content-type").and_then(|kind| kind.strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}
