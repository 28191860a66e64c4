//! Reads secrets from their own files, which keeps them out of the configuration.

use super::{file_name, text};
use pico_core::gossip::Key;
use std::path::Path;

/// Reads a secret file. `name` is the configuration key to use in error messages.
pub(crate) fn read(name: &str, file: &Path) -> Result<String, String> {
    file_name::check(file).map_err(|why| format!("{name}: {why}"))?;
    text::read(file, FILE_MAX)
        .map_err(|why| format!("{name}: cannot read {}: {why}", file.display()))
}

/// Reads a secret file that must contain exactly one non-empty line.
pub(crate) fn read_secret_line(name: &str, file: &Path) -> Result<String, String> {
    let text = read(name, file)?;
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.to_owned()),
        (Some(_), Some(_)) => {
            Err(format!("{name}: {} has several lines; expected exactly one", file.display()))
        }
        (None, _) => Err(format!("{name}: {} is empty; expected exactly one line", file.display())),
    }
}

/// Reads a token file. Rejects a signing key given by mistake, so that the key is never sent to a
/// server.
pub(crate) fn token(name: &str, file: &Path) -> Result<String, String> {
    let token = read_secret_line(name, file)?;
    if Key::parse(&token).is_ok() {
        let (file, make) = (file.display(), "create a token from it with pico token create");
        return Err(format!("{name}: {file} contains a signing key, not a token; {make}"));
    }
    Ok(token)
}

/// Maximum size of a secret file in bytes.
const FILE_MAX: u64 = 64 * 1024;
/// The prefix of a JWT, whose header is a JSON object encoded in base64.
pub(crate) const TOKEN: &str = "eyJ";
