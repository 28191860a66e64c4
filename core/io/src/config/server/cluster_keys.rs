//! The cluster keys of a node whose `cluster.keys-file` can change.

use crate::log;
use crate::parse::cluster_keys::{read_key_file, ring};
use crate::sys::reload::{Change, Reloaded};
use pico_core::gossip::{Key, Ring};
use std::fmt;
use std::path::Path;

/// The keys in `cluster.keys`, followed by those in `cluster.keys-file`.
pub(crate) struct ClusterKeys(Reloaded<Ring>);

impl ClusterKeys {
    /// Reads the file. A file without keys is an error, so a reload never disables encryption.
    pub(super) fn open(fixed: Vec<Key>, file: &Path) -> Result<Self, String> {
        let path = file.to_owned();
        let load =
            move || ring([fixed.clone(), read_key_file("cluster.keys-file", &path)?].concat());
        // A pipe can be read only once.
        if !file.is_file() {
            return load().map(|keys| Self(Reloaded::fixed(keys)));
        }
        let keys = Reloaded::open(vec![file.to_owned()], move || load().map_err(|why| vec![why]));
        keys.map(Self).map_err(|errors| errors.join("; "))
    }

    /// Returns the most recent valid keys.
    pub(super) fn get(&self) -> Ring {
        self.0.get()
    }

    /// Reloads the file if it has changed, and passes the new keys to `apply`. Returns whether the
    /// file is invalid.
    pub(crate) fn reload_if_changed(&self, apply: impl FnOnce(Ring)) -> bool {
        match self.0.reload_if_changed() {
            Some(Change::Applied) => {
                apply(self.get());
                log::cluster_keys_reloaded(self.get().len());
            }
            Some(Change::Invalid(why)) => log::cluster_keys_unusable(&why),
            None => {}
        }
        self.0.is_unusable()
    }
}

/// Omits the keys.
impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterKeys").finish_non_exhaustive()
    }
}
