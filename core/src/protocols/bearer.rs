//! Bearer tokens and other credentials in HTTP headers.

use crate::basics::reason::Reason;
use crate::protocols::head::Fields;
use bytes::Bytes;
use core::fmt;

/// A bearer token (RFC 6750). Its `Debug` output omits the value, which is a secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(Bytes);

impl Token {
    /// Creates a token by copying `text`.
    pub fn new(text: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(text))
    }

    /// Returns the token's text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the bearer token in the header `name`, or `None` if the header is absent.
    pub(crate) fn find<'a>(fields: &'a Fields, name: &str) -> Option<Result<&'a [u8], Reason>> {
        find_credentials(fields, name, BEARER_PREFIX)
    }
}

/// Returns the API key in the header `name`: a bearer value of the form `user:password`.
pub(crate) fn find_api_key<'a>(fields: &'a Fields, name: &str) -> Option<&'a [u8]> {
    Token::find(fields, name)?.ok().filter(|value| is_api_key(value))
}

/// Returns whether a bearer value has the form of an API key, which no JWT has.
pub(crate) fn is_api_key(value: &[u8]) -> bool {
    memchr::memchr(b':', value).is_some()
}

/// Returns the credentials that follow `scheme` in the header `name`, or `None` if the header is
/// absent. A repeated header, another scheme, or empty or oversized credentials are an error.
pub(crate) fn find_credentials<'a>(
    fields: &'a Fields,
    name: &str,
    scheme: &[u8],
) -> Option<Result<&'a [u8], Reason>> {
    let mut values = fields.all(name);
    let value = values.next()?;
    let (start, text) = value.split_at_checked(scheme.len()).unwrap_or((value, &[]));
    let text = text.trim_ascii();
    let is_valid = start.eq_ignore_ascii_case(scheme)
        && (1..=TOKEN_MAX).contains(&text.len())
        && values.next().is_none();
    Some(if is_valid { Ok(text) } else { Err(Reason::Unauthenticated) })
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

const BEARER_PREFIX: &[u8] = b"bearer ";
/// The maximum length of a token, in bytes.
pub const TOKEN_MAX: usize = 16 * 1024;
