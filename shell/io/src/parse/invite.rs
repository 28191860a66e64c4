//! The encoding of invites (`spec/profiles.md`), and their use in place of tokens. No error quotes
//! its input.

use super::channel::Token;
use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::BASE32_NOPAD;
use pico_core::head::valid_target;
pub use pico_core::internal::invite::contains_invite;
use pico_core::internal::invite::invite_offsets;
use std::borrow::Cow;

/// The tags and values of an invite whose checksum is correct.
#[derive(PartialEq)]
pub struct Fields(pub Vec<(u8, Vec<u8>)>);

impl Fields {
    /// Finds the invite in `text`, which may be a whole message with line breaks in the invite.
    /// Returns `None` if nothing resembles an invite.
    pub fn find(text: &str) -> Result<Option<Self>, &'static str> {
        let text = text.as_bytes();
        let mut found = Ok(None);
        for (index, start) in invite_offsets(text).enumerate() {
            found = match (found, Self::decode(&text[start..])) {
                _ if index == CANDIDATES_MAX => return Err(MULTIPLE_INVITES_MESSAGE),
                (Ok(Some(first)), Ok(fields)) if first != fields => {
                    return Err(MULTIPLE_INVITES_MESSAGE);
                }
                (_, Ok(fields)) => Ok(Some(fields)),
                // A host name or a shortened preview can resemble an invite.
                (Ok(None) | Err(NEWER_VERSION_MESSAGE), Err(why)) => Err(why),
                (earlier, Err(_)) => earlier,
            };
        }
        found
    }

    /// Returns the URL or token with this tag, if it is present and consists of visible ASCII.
    pub(crate) fn text(&self, tag: u8) -> Option<&str> {
        let (_, value) = self.0.iter().rfind(|(own, _)| *own == tag)?;
        str::from_utf8(value).ok().filter(|_| valid_target(value))
    }

    /// Decodes the invite at the start of `text`, in linear time.
    fn decode(text: &[u8]) -> Result<Self, &'static str> {
        let parts = text.split_at_checked(PREFIX.len());
        let (_, text) = parts
            .filter(|parts| parts.0.eq_ignore_ascii_case(PREFIX.as_bytes()))
            .ok_or(NEWER_VERSION_MESSAGE)?;
        let symbols =
            text.iter().filter(|symbol| symbol.is_ascii_alphanumeric()).map(u8::to_ascii_uppercase);
        let mut symbols: Vec<_> = symbols.take_while(|symbol| !b"0189".contains(symbol)).collect();
        let written = symbols.len();
        symbols.resize(written.next_multiple_of(8), b'A');
        let bytes = BASE32_NOPAD.decode(&symbols).map_err(|_| DAMAGED_MESSAGE)?;
        let mut fields = Vec::new();
        let mut hash = Context::new(&SHA256);
        let mut rest = &bytes[..];
        while fields.len() < FIELDS_MAX {
            let (head @ &[tag, high, low], after) =
                rest.split_first_chunk().ok_or(DAMAGED_MESSAGE)?;
            let value;
            (value, rest) = after
                .split_at_checked(u16::from_be_bytes([high, low]).into())
                .ok_or(DAMAGED_MESSAGE)?;
            hash.update(head);
            hash.update(value);
            fields.push((tag, value.to_vec()));
            // Only the checksum shows where the invite ends and the rest of a message begins.
            if rest.starts_with(&checksum(hash.clone())) {
                let exact =
                    BASE32_NOPAD.encode(&bytes[..bytes.len() - rest.len() + CHECKSUM_BYTES]);
                let is_whole = symbols[..written].starts_with(exact.as_bytes());
                return is_whole.then_some(Self(fields)).ok_or(DAMAGED_MESSAGE);
            }
        }
        Err(DAMAGED_MESSAGE)
    }
}

/// Returns the token with the tag [`TOKEN_TAG`] or [`ADMIN_TOKEN_TAG`], if `text` contains an
/// invite.
pub(crate) fn extract_token(text: &str, tag: u8) -> Result<Option<Token>, &'static str> {
    let Some(fields) = Fields::find(text)? else { return Ok(None) };
    let is_admin = tag == ADMIN_TOKEN_TAG;
    let token = fields.text(tag).ok_or(if is_admin { NO_ADMIN_TOKEN } else { NO_TOKEN })?;
    let is_https = |tag| fields.text(tag).is_some_and(|url| url.starts_with("https:"));
    let requires_tls = is_https(URL_TAG) || is_admin && is_https(ADMIN_URL_TAG);
    Ok(Some(Token { text: token.to_owned(), requires_tls }))
}

/// Returns all tokens, of which the admin token is the last, if `text` contains an invite.
pub fn extract_tokens(text: &str) -> Result<Option<Vec<String>>, &'static str> {
    let Some(fields) = Fields::find(text)? else { return Ok(None) };
    let all = [TOKEN_TAG, ADMIN_TOKEN_TAG].into_iter().filter_map(|tag| fields.text(tag));
    let all: Vec<_> = all.map(str::to_owned).collect();
    if all.is_empty() { Err(NO_TOKEN) } else { Ok(Some(all)) }
}

/// Removes the invites from an error message. An invite may be wrapped, so all long words after its
/// start are removed too.
pub fn redact(message: &str) -> Cow<'_, str> {
    let Some(start) = invite_offsets(message.as_bytes()).next() else { return message.into() };
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let mut redacted = message[..start].to_owned();
    for piece in message[start..].split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.find(is_separator).unwrap_or(piece.len()));
        let is_secret = word.len() >= WRAPPED_LINE_MIN || contains_invite(word);
        redacted.extend([if is_secret { "[invite]" } else { word }, separator]);
    }
    redacted.into()
}

/// Returns the invite with these tags and values, or `None` if they are too large.
pub fn encode<'a>(fields: impl Iterator<Item = (u8, &'a [u8])>) -> Option<String> {
    let mut bytes = Vec::new();
    for (tag, value) in fields {
        let length = u16::try_from(value.len()).ok()?;
        bytes.extend([&[tag][..], &length.to_be_bytes(), value].concat());
    }
    (bytes.len() <= FIELDS_MAX_BYTES).then(|| encode_with_checksum(bytes))
}

/// Appends the checksum to the serialized fields, and encodes them.
pub fn encode_with_checksum(mut fields: Vec<u8>) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(&fields);
    fields.extend(checksum(hash));
    PREFIX.to_owned() + &BASE32_NOPAD.encode(&fields).to_ascii_lowercase()
}

fn checksum(hash: Context) -> [u8; CHECKSUM_BYTES] {
    hash.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

/// The start of an invite. The digit is the version of the format.
const PREFIX: &str = "pico1";
const CHECKSUM_BYTES: usize = 4;

/// The field with the URL to which agents connect.
pub const URL_TAG: u8 = 1;
/// The field with the user's token.
pub const TOKEN_TAG: u8 = 2;
/// The field with the URL to which clients connect.
pub const PROXY_URL_TAG: u8 = 3;
/// The field with the server's `proxy.public-url`.
pub const PUBLIC_URL_TAG: u8 = 4;
/// The field with the URL of the admin API.
pub const ADMIN_URL_TAG: u8 = 5;
/// The field with the token for the admin API.
pub const ADMIN_TOKEN_TAG: u8 = 6;
/// A field with the certificate of a trusted CA.
pub const ROOT_CA_TAG: u8 = 7;

/// Maximum number of fields, which exceeds the number of CAs that fit into an invite.
const FIELDS_MAX: usize = 128;
/// Maximum size of an invite's fields.
const FIELDS_MAX_BYTES: usize = 16 * 1024;
/// Maximum number of words in a message that resemble an invite. Each is decoded in linear time.
const CANDIDATES_MAX: usize = 16;
/// The length from which a word may be a line of a wrapped invite.
const WRAPPED_LINE_MIN: usize = 16;

/// The error message for an invite in an unknown format.
pub const NEWER_VERSION_MESSAGE: &str =
    "the invite is from a newer version of Pico; upgrade to use it";
/// The error message for an invite that cannot be decoded.
pub const DAMAGED_MESSAGE: &str = "the invite is incomplete or damaged; copy the whole line again";
/// The error message for an invite in place of another value.
pub const MISPLACED_MESSAGE: &str =
    "unexpected invite (not shown); pass it to pico login, or in place of a token";
const MULTIPLE_INVITES_MESSAGE: &str = "the text contains several invites; pass one at a time";
const NO_TOKEN: &str = "the invite contains no token";
const NO_ADMIN_TOKEN: &str = "the invite has no admin access; ask for one from pico invite --admin";
