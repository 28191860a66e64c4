//! HPACK, the header compression of HTTP/2 (RFC 7541).
//!
//! Both ends of a connection maintain the same dynamic table of recent fields, so a header block
//! that cannot be decoded is fatal to the connection.

mod decode;
mod encode;
mod huffman;
mod table;

pub(super) use decode::Decoder;
pub(super) use encode::Encoder;

/// The error for a header block that cannot be decoded (RFC 7541, section 2.3.3 and others).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Malformed;

/// The default size of a dynamic table in bytes (RFC 9113, section 6.5.2). It is also Pico's
/// maximum, because a larger table saves little and costs memory on every connection.
pub(super) const TABLE_BYTES: usize = 4096;

#[cfg(test)]
mod tests;
