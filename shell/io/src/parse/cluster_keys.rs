//! Parsing of secret keys from the command line and from key files. Error messages never include a
//! key.

use super::secret;
use super::text::invisible_char_name;
use crate::parse::config_error::ConfigError;
use pico_core::gossip::{KEYS_MAX, Key, Keyring};
use std::path::Path;

/// Parses a comma-separated list of secret keys.
pub(crate) fn parse_key_list(text: &str) -> Result<Vec<Key>, String> {
    let key = |text: &str| Key::parse(text.trim()).map_err(|error| error.to_string());
    text.split(',').map(key).collect()
}

/// Reads the secret keys in `file`. `name` is the configuration key to use in error messages.
pub fn read_key_file(name: &str, file: &Path) -> Result<Vec<Key>, String> {
    let text = secret::read(name, file)?;
    parse_key_file(file, &text).map_err(|why| format!("{name}: {why}"))
}

/// Parses the contents of a key file: one key per line, with `#` starting a comment.
pub(crate) fn parse_key_file(file: &Path, text: &str) -> Result<Vec<Key>, String> {
    let shown = file.display();
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        found.push(Key::parse(line).map_err(|error| {
            if line.starts_with(secret::JWT_PREFIX) {
                format!(
                    "{shown}:{number}: this is a token, not a key; use the file of keys that \
                     signed the token, or generate a key with pico keygen"
                )
            } else if let Some(name) = line.chars().find_map(invisible_char_name) {
                format!("{shown}:{number}: this line contains {name}; remove it")
            } else if line.starts_with("```") {
                format!("{shown}:{number}: this line is a Markdown fence; remove it")
            } else {
                format!("{shown}:{number}: {error}; generate a key with pico keygen")
            }
        })?);
    }
    if found.is_empty() {
        return Err(format!("no key found in {shown}; generate one with pico keygen"));
    }
    Ok(found)
}

/// Builds the cluster's key ring. Fails if there are too many keys.
pub(crate) fn keyring(keys: Vec<Key>) -> Result<Keyring, ConfigError> {
    if keys.len() > KEYS_MAX {
        let why = format!("expected at most {KEYS_MAX} keys; remove unused keys");
        return Err(ConfigError::new("cluster.keys", why));
    }
    Ok(keys.into_iter().collect())
}
