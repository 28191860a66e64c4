//! Secrets that stand in files of their own, so that they stand in no configuration.

use super::text;
use pico_core::gossip::Key;
use std::path::Path;

/// The text of the file that the key `name` names.
pub(super) fn read(name: &str, file: &Path) -> Result<String, String> {
    text::read(file, FILE_MAX).map_err(|why| {
        let file = file.display().to_string();
        if Key::parse(&file).is_ok() || file.starts_with(TOKEN) {
            return format!("{name}: expected a file name, not the key or token itself");
        }
        format!("{name}: cannot read {file}: {why}")
    })
}

/// The only line of such a file.
pub(crate) fn line(name: &str, file: &Path) -> Result<String, String> {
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

/// The token that such a file holds, and not a key: that is for nobody else.
pub(crate) fn token(name: &str, file: &Path) -> Result<String, String> {
    let token = line(name, file)?;
    if Key::parse(&token).is_ok() {
        let (file, make) = (file.display(), "create a token from it with pico token create");
        return Err(format!("{name}: {file} contains a signing key, not a token; {make}"));
    }
    Ok(token)
}

/// Bytes of a file of secrets that are read.
const FILE_MAX: u64 = 64 * 1024;
/// How every JSON Web Token begins: so does an object in base64.
const TOKEN: &str = "eyJ";
