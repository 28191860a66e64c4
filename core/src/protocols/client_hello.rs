//! Finds the server name (SNI) in the first bytes of a TLS connection (`spec/tls.md`).
//!
//! The parser checks only the structure that leads to the name (RFC 8446, section 4.1.2). A TLS
//! library would also reject the versions and algorithms that it does not support, although the
//! service that completes the handshake may support them.

use crate::basics::prelude::*;

/// The result of parsing the start of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParseResult {
    /// The `ClientHello` is incomplete. Parse again once this many bytes have arrived in total,
    /// which is at most [`HELLO_MAX`].
    Incomplete(usize),
    /// The client asks for this host name, which is in lowercase.
    ServerName(String),
    /// The bytes are not a `ClientHello` of at most [`HELLO_MAX`] bytes with one valid host name.
    NoServerName,
}

/// Parses the bytes received so far. The result does not depend on how the `ClientHello` is split
/// into records or reads.
pub fn parse(bytes: &[u8]) -> ParseResult {
    let bytes = bytes.get(..HELLO_MAX).unwrap_or(bytes);
    match reassemble(bytes) {
        Ok(hello) => {
            parse_server_name(&hello).map_or(ParseResult::NoServerName, ParseResult::ServerName)
        }
        Err(Some(total)) if total <= HELLO_MAX => ParseResult::Incomplete(total),
        Err(_) => ParseResult::NoServerName,
    }
}

/// Joins the records that carry the `ClientHello`. The error is a lower bound on the number of
/// bytes needed, or `None` if the connection starts with anything else.
fn reassemble(bytes: &[u8]) -> Result<Vec<u8>, Option<usize>> {
    let mut message = Vec::new();
    let mut offset = 0;
    loop {
        let length = match *message {
            [CLIENT_HELLO, high, middle, low, ..] => {
                MESSAGE_HEADER_BYTES + read_uint(&[high, middle, low])
            }
            [] | [CLIENT_HELLO, ..] => MESSAGE_HEADER_BYTES,
            [_, ..] => return Err(None),
        };
        if message.len() >= length {
            return Ok(message);
        }
        let total_min = offset + RECORD_HEADER_BYTES + length - message.len();
        if total_min > HELLO_MAX {
            return Err(None);
        }
        let size = match *bytes.get(offset..).unwrap_or_default() {
            [] if offset == 0 => return Err(Some(1)),
            [CONTENT_TYPE_HANDSHAKE, 3, _, high, low, ..] => read_uint(&[high, low]),
            // Wait for the whole message, so that tiny records do not each cause another pass.
            [] | [CONTENT_TYPE_HANDSHAKE] | [CONTENT_TYPE_HANDSHAKE, 3, ..] => {
                return Err(Some(total_min));
            }
            [_, ..] => return Err(None),
        };
        if !(1..=RECORD_MAX).contains(&size) {
            return Err(None);
        }
        let start = offset + RECORD_HEADER_BYTES;
        offset = start + size;
        message.extend_from_slice(bytes.get(start..offset).ok_or(Some(offset))?);
    }
}

fn parse_server_name(mut message: &[u8]) -> Option<String> {
    take(&mut message, 1)?;
    let mut hello = take_length_prefixed(&mut message, 3)?;
    // Skip the version and the random, then the session ID, cipher suites and compression methods.
    take(&mut hello, 2 + 32)?;
    for width in [1, 2, 1] {
        take_length_prefixed(&mut hello, width)?;
    }
    let mut extensions = take_length_prefixed(&mut hello, 2)?;
    let mut found = None;
    while !extensions.is_empty() {
        let kind = read_uint(take(&mut extensions, 2)?);
        let body = take_length_prefixed(&mut extensions, 2)?;
        // With two names, the service might act on the one that did not select it.
        if kind == EXTENSION_SERVER_NAME && found.replace(body).is_some() {
            return None;
        }
    }
    parse_host_name(found?)
}

/// Parses a `server_name` extension that has exactly one name (RFC 6066, section 3).
fn parse_host_name(mut extension: &[u8]) -> Option<String> {
    let mut list = take_length_prefixed(&mut extension, 2)?;
    let kind = read_uint(take(&mut list, 1)?);
    let name = take_length_prefixed(&mut list, 2)?;
    let is_valid = kind == NAME_TYPE_HOST_NAME
        && extension.is_empty()
        && list.is_empty()
        && (1..=NAME_MAX).contains(&name.len())
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(byte));
    is_valid.then(|| name.iter().map(|byte| char::from(byte.to_ascii_lowercase())).collect())
}

/// Removes and returns a field that starts with its length, which is `width` bytes wide.
fn take_length_prefixed<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = read_uint(take(bytes, width)?);
    take(bytes, length)
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    bytes.split_off(..count)
}

fn read_uint(big_endian: &[u8]) -> usize {
    big_endian.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}

/// The maximum size of the records that carry a `ClientHello`, in bytes. With a post-quantum key
/// share, a `ClientHello` has about 2 KiB.
pub const HELLO_MAX: usize = 32 * 1024;

const RECORD_HEADER_BYTES: usize = 5;
const RECORD_MAX: usize = 16 * 1024;
const MESSAGE_HEADER_BYTES: usize = 4;
/// The maximum length of a host name with a trailing dot.
const NAME_MAX: usize = 254;
/// The content type of a handshake record.
const CONTENT_TYPE_HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const EXTENSION_SERVER_NAME: usize = 0;
const NAME_TYPE_HOST_NAME: usize = 0;
