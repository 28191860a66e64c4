//! Finds the paths in the values of a configuration.

use super::agent::Folder;
use super::document::ROUTES_KEY;
use super::key::{Key, Keys};
use crate::parse::file_name::expand_home;
use pico_core::internal::agent::unix_socket_path;
use std::path::{Path, PathBuf};

impl<S> Key<S> {
    /// Returns the files, directories or programs that a value of this key names.
    pub(super) fn paths_in(&self, text: &str) -> Vec<PathBuf> {
        let paths = match self.placeholder {
            "FILE" | "DIR" if self.is_list() => text.split(',').map(str::trim).collect(),
            "FILE" | "DIR" => vec![text],
            "COMMAND" if Path::new(text).is_file() => vec![text],
            // A bare name is searched in `PATH`, but an argument can be a script.
            "COMMAND" => text.split_whitespace().filter(|word| Path::new(word).is_file()).collect(),
            _ => Vec::new(),
        };
        let paths = paths.into_iter().filter(|path| !path.is_empty());
        paths.map(|path| expand_home(path.as_ref())).collect()
    }
}

impl<S> Keys<S> {
    /// Returns the paths in the value of a listener's key, such as `addr` or `routes[0].tls.cert`.
    pub(super) fn paths_in_listener(&self, name: &str, text: &str) -> Vec<PathBuf> {
        if !name.starts_with(ROUTES_KEY) {
            return self.paths_in_service(name, text);
        }
        if let Some((_, name)) = name.split_once('.') {
            return self.paths_in_service(name, text);
        }
        // The short form of a route is `PATH=SERVICE,KEY=VALUE`.
        let mut paths = Vec::new();
        for (name, value) in text.split(',').filter_map(|part| part.trim().split_once('=')) {
            let name = if name.starts_with('/') { "addr" } else { name.trim() };
            paths.extend(self.paths_in_service(name, value.trim()));
        }
        paths
    }

    fn paths_in_service(&self, name: &str, text: &str) -> Vec<PathBuf> {
        if name != "addr" {
            let key = self.find(&format!("service.{name}"));
            return key.map(|key| key.paths_in(text)).unwrap_or_default();
        }
        let path = unix_socket_path(text).or(Folder::is_path(text).then_some(text));
        path.map(|path| expand_home(path.as_ref())).into_iter().collect()
    }
}
