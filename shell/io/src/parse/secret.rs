//! Reads secrets from their own files, which keeps them out of the configuration.

use super::channel::{Channel, Token};
use super::{file_name, invite, text};
use crate::sys::reload::SECRET_FILE_MAX;
use pico_core::gossip::Key;
use pico_core::internal::management::is_credential;
use std::path::Path;

/// Reads a secret file. `name` is the configuration key to use in error messages.
pub fn read(name: &str, file: &Path) -> Result<String, String> {
    file_name::check(file).map_err(|why| format!("{name}: {why}"))?;
    text::read(&file_name::expand_home(file), SECRET_FILE_MAX)
        .map_err(|why| format!("{name}: cannot read {}: {why}", file.display()))
}

/// Reads a secret file that must contain exactly one non-empty line.
pub(crate) fn read_secret_line(name: &str, file: &Path) -> Result<String, String> {
    only_line(name, file, &read(name, file)?)
}

/// Like `read_secret_line`, but returns the whole file if it contains an invite.
pub fn read_line_or_invite(name: &str, file: &Path) -> Result<String, String> {
    let text = read(name, file)?;
    if invite::contains_invite(&text) { Ok(text) } else { only_line(name, file, &text) }
}

/// Returns the only non-empty line of `text`, which was read from `file`.
fn only_line(name: &str, file: &Path, text: &str) -> Result<String, String> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.to_owned()),
        (Some(_), Some(_)) => {
            Err(format!("{name}: {} has several lines; expected exactly one", file.display()))
        }
        (None, _) => Err(format!("{name}: {} is empty; expected exactly one line", file.display())),
    }
}

/// Reads a file with the token of an agent or a client, or with an invite. The token is for use on
/// `channel`.
pub fn read_client_token(name: &str, file: &Path, channel: Channel) -> Result<String, String> {
    let token = read_token(name, file, invite::TOKEN_TAG)?;
    channel.admit(token).map_err(|why| format!("{name}: {why}"))
}

/// Reads a file with an admin token, or with an invite that has one or a tenant's credential. The
/// token is for use on `channel`.
pub fn read_admin_token(name: &str, file: &Path, channel: Channel) -> Result<String, String> {
    let token = read_token(name, file, invite::ADMIN_TOKEN_TAG)?;
    channel.admit(token).map_err(|why| format!("{name}: {why}"))
}

/// Returns a configured token, or the token of an invite, or `None` for an empty text.
pub(crate) fn parse_token(text: &str) -> Result<Option<Token>, String> {
    let from_invite = invite::extract_token(text, invite::TOKEN_TAG)?;
    Ok(from_invite.or_else(|| (!text.is_empty()).then(|| Token::bare(text.into()))))
}

/// Rejects a signing key given by mistake, so that the key is never sent to a server.
pub(crate) fn read_token(name: &str, file: &Path, tag: u8) -> Result<Token, String> {
    let text = read_line_or_invite(name, file)?;
    let credential = || {
        invite::extract_token(&text, invite::TOKEN_TAG)
            .ok()?
            .filter(|token| is_credential(token.text.as_bytes()))
    };
    let invited =
        invite::extract_token(&text, tag).or_else(|why| credential().map(Some).ok_or(why));
    let invited = invited.map_err(|why| format!("{name}: {}: {why}", file.display()))?;
    let token = invited.unwrap_or(Token::bare(text));
    if Key::parse(&token.text).is_ok() {
        let file = file.display();
        let make = "create a token from it with pico token create";
        return Err(format!("{name}: {file} contains a signing key, not a token; {make}"));
    }
    Ok(token)
}

/// The prefix of a JWT, whose header is a JSON object encoded in base64.
pub(crate) const JWT_PREFIX: &str = "eyJ";
