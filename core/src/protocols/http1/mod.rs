//! Server and client state machines for HTTP/1 connections (RFC 9112), and the rules that an
//! intermediary must apply to messages.
//!
//! A state machine converts between a byte stream and message parts. It buffers no more of a body
//! than one read plus its outbox. The consumer of a body controls the flow by granting credit.
//!
//! A driver has these duties, so that no request runs twice and no truncated body appears complete:
//!
//! - Report a socket write before any data that was read afterwards.
//! - If data is encrypted before the socket accepts it, [commit](crate::Outbox::commit) it at once.
//! - Reset a connection (`SO_LINGER` 0) that is closed without having been finished. For a body
//!   that ends at FIN, this is the only sign of truncation.
//! - Report a socket error as `Lost`, not as `Eof`.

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

pub(crate) use connection::{Activity, MERGED_DATA_BYTES_MAX, impl_protocol};
pub(crate) use head::{percent_encode_non_ascii, put_response};
