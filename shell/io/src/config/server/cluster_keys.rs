//! The cluster keys of a node whose `cluster.keys-file` can change.

use crate::parse::cluster_keys::{keyring, read_key_file};
use crate::sys::reload::Reloadable;
use pico_core::gossip::{Key, Keyring};
use std::path::Path;

/// Loads the keys of `cluster.keys`, followed by those in `cluster.keys-file`. A file without keys
/// is an error, so a reload never disables encryption.
pub(super) fn open(fixed: Vec<Key>, file: &Path) -> Result<Reloadable<Keyring>, String> {
    let path = file.to_owned();
    let load =
        move || keyring([fixed.clone(), read_key_file("cluster.keys-file", &path)?].concat());
    // A pipe can be read only once.
    if !file.is_file() {
        return load().map(Reloadable::fixed);
    }
    let keys = Reloadable::open(vec![file.to_owned()], move || load().map_err(|why| vec![why]));
    keys.map_err(|errors| errors.join("; "))
}
