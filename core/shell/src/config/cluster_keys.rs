//! Keys, as they are written on the command line and in a file of their own. Nothing that is said
//! about them shows one.

use super::secret;
use pico_core::gossip::{KEYS_MAX, Key, Ring};
use std::path::Path;

/// Keys, separated by commas.
pub(super) fn keys(text: &str) -> Result<Vec<Key>, String> {
    let key = |text: &str| Key::parse(text.trim()).map_err(|error| error.to_string());
    text.split(',').map(key).collect()
}

/// The keys of the file that the key `name` names.
pub(crate) fn keys_of(name: &str, file: &Path) -> Result<Vec<Key>, String> {
    let text = secret::read(name, file)?;
    keys_in(file, &text).map_err(|why| format!("{name}: {why}"))
}

/// The keys of such a file, which has this text: one a line. What follows a `#` is for people.
pub(crate) fn keys_in(file: &Path, text: &str) -> Result<Vec<Key>, String> {
    let shown = file.display();
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        found.push(Key::parse(line).map_err(|error| format!("{shown}:{number}: {error}"))?);
    }
    if found.is_empty() {
        return Err(format!("no key found in {shown}; generate one with pico keygen"));
    }
    Ok(found)
}

/// The ring of all of them.
pub(super) fn ring(keys: Vec<Key>) -> Result<Ring, String> {
    if keys.len() > KEYS_MAX {
        return Err(format!("cluster.keys: expected at most {KEYS_MAX} keys; remove unused keys"));
    }
    Ok(keys.into_iter().collect())
}
