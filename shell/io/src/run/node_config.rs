//! Detects changes of a node's configuration file, all of which need a restart.

use super::watched_file::WatchedFile;
use crate::config::{Refusal, Server};
use crate::log;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// A node's configuration file, compared with the settings with which the node started.
pub struct ConfigMonitor {
    file: WatchedFile,
    load: Box<dyn Fn() -> Result<Server, Refusal> + Send + Sync>,
    startup_hashes: BTreeMap<&'static str, u64>,
    changed_keys: Vec<&'static str>,
}

impl ConfigMonitor {
    /// Monitors the `file` of `server`. `load` loads the configuration as a restart would.
    pub fn new(
        file: PathBuf,
        server: &Server,
        load: impl Fn() -> Result<Server, Refusal> + Send + Sync + 'static,
    ) -> Self {
        Self {
            file: WatchedFile::new(file),
            load: Box::new(load),
            startup_hashes: server.value_hashes.clone(),
            changed_keys: Vec::new(),
        }
    }

    /// Compares the file with the settings if it has changed, and logs the result.
    pub(super) fn poll(&mut self) {
        let Some(loaded) = self.file.poll(&self.load) else { return };
        let outcome = loaded.map(|server| self.compare(&server));
        self.file.report(outcome.map_err(|Refusal(why)| why));
    }

    fn compare(&mut self, server: &Server) {
        let hashes = server.value_hashes.iter();
        let changed = hashes.filter(|(key, hash)| self.startup_hashes.get(*key) != Some(hash));
        self.changed_keys = changed.map(|(key, _)| *key).collect();
        if self.changed_keys.is_empty() {
            log::config_unchanged();
        } else {
            log::restart_required("server", &self.changed_keys.join(", "));
        }
    }

    /// Returns the keys whose values differed when the file was last valid.
    pub(super) fn changed_keys(&self) -> &[&'static str] {
        &self.changed_keys
    }

    pub(super) const fn file(&self) -> &WatchedFile {
        &self.file
    }
}
