//! Detection of JWTs in text that may be logged or stored.

/// Returns whether `text` contains a JWT or the start of one, and must be treated as a secret.
pub fn contains_jwt(text: &str) -> bool {
    let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && !"-_.".contains(sign);
    text.split(is_separator).filter_map(|word| word.split_once('.')).any(|(header, _)| {
        let json = data_encoding::BASE64URL_NOPAD.decode(header.as_bytes()).unwrap_or_default();
        json.trim_ascii_start().starts_with(b"{") && json.windows(5).any(|key| key == b"\"alg\"")
    })
}
