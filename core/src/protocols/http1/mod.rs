//! Server and client state machines for HTTP/1 connections (RFC 9112), and the rules that an
//! intermediary must apply to messages.
//!
//! A state machine converts between a byte stream and message parts. It buffers no more of a body
//! than one read plus its outbox. The consumer of a body controls the flow by granting credit.

mod body;
pub mod client;
mod connection;
mod defect;
pub(crate) mod framing;
mod head;
#[doc(hidden)]
pub mod rules;
pub mod server;

pub use defect::{Cause, Defect, WORD_BYTES};

pub(crate) use connection::{Activity, impl_protocol};
pub(crate) use head::{percent_encode_non_ascii, put_response};
