//! The cluster keys of a node whose `cluster.keys-file` can change.

use crate::parse::cluster_keys::{keyring, read_key_file};
use crate::parse::config_error::ConfigError;
use crate::sys::reload::Reloadable;
use pico_core::gossip::{Key, Keyring};
use std::path::Path;

/// Loads the keys of `cluster.keys`, followed by those in `cluster.keys-file`. A file without keys
/// is an error, so a reload never disables encryption.
pub(super) fn open(fixed: Vec<Key>, file: &Path) -> Result<Reloadable<Keyring>, Vec<ConfigError>> {
    let path = file.to_owned();
    let load = move || {
        let listed =
            read_key_file(KEY, &path).map_err(|why| vec![ConfigError::complete(KEY, why)])?;
        keyring([fixed.clone(), listed].concat()).map_err(|error| vec![error])
    };
    // A pipe can be read only once.
    if !file.is_file() {
        return load().map(Reloadable::fixed);
    }
    Reloadable::open(vec![file.to_owned()], load)
}

const KEY: &str = "cluster.keys-file";
