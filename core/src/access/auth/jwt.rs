//! Detection of JWTs in text that may be logged, stored or forwarded.

use super::invite::invite_offsets;
use data_encoding::BASE64URL_NOPAD;
use memchr::memmem;

/// Returns whether `text` contains a JWT or the start of one, and must be treated as a secret.
pub fn contains_jwt(text: &str) -> bool {
    let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && !"-_.".contains(sign);
    text.split(is_separator).filter_map(|word| word.split_once('.')).any(|(header, _)| {
        let json = BASE64URL_NOPAD.decode(header.as_bytes()).unwrap_or_default();
        json.trim_ascii_start().starts_with(b"{") && json.windows(5).any(|key| key == b"\"alg\"")
    })
}

/// Returns whether a bearer value appears to be an invite, or a token for Pico's agents or clients.
/// The value is not verified.
pub(crate) fn is_pico_token(value: &[u8]) -> bool {
    let claims = value.split(|byte| *byte == b'.').nth(1).unwrap_or_default();
    let json = BASE64URL_NOPAD.decode(claims).unwrap_or_default();
    let has_audience = |name: &str| memmem::find(&json, name.as_bytes()).is_some();
    has_audience("\"pico-upstream\"")
        || has_audience("\"pico-proxy\"")
        || invite_offsets(value).next().is_some()
}
