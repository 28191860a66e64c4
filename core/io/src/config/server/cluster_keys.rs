//! The cluster keys of a node whose `cluster.keys-file` can change.

use crate::parse::cluster_keys::{read_key_file, ring};
use crate::sys::reload::Reloaded;
use pico_core::gossip::{Key, Keyring};
use std::path::Path;

/// Loads the keys of `cluster.keys`, followed by those in `cluster.keys-file`. A file without keys
/// is an error, so a reload never disables encryption.
pub(super) fn open(fixed: Vec<Key>, file: &Path) -> Result<Reloaded<Keyring>, String> {
    let path = file.to_owned();
    let load = move || ring([fixed.clone(), read_key_file("cluster.keys-file", &path)?].concat());
    // A pipe can be read only once.
    if !file.is_file() {
        return load().map(Reloaded::fixed);
    }
    let keys = Reloaded::open(vec![file.to_owned()], move || load().map_err(|why| vec![why]));
    keys.map_err(|errors| errors.join("; "))
}
