//! Listeners that serve a local folder (`spec/folder.md`).

use super::{Agent, HttpVersion, KEYS};
use crate::config::listener_item::ListenerItem;
use crate::config::{ConfigErrors, Refusal};
use crate::log;
use crate::parse::address::service;
use crate::parse::yaml::Entry;
use pico_core::agent::{HostHeader, Listener, Service};
use pico_core::internal::agent::{ForwardedHost, InProcess, ListenerOptions};
use std::path::{Path, PathBuf};

/// A folder that a listener serves.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    /// The name of the service in events. It contains a path separator, unlike a network address.
    pub(crate) name: String,
}

impl Folder {
    /// Returns whether a service address is a path. A bare name never is, so that a forgotten port
    /// cannot publish a folder that is named like the endpoint.
    pub(crate) fn is_path(addr: &str) -> bool {
        let path = Path::new(addr);
        let is_explicit = path.has_root() || path.starts_with(".") || path.starts_with("..");
        is_explicit
            || addr.contains(std::path::is_separator) && service(addr).is_err() && path.is_dir()
    }

    /// Checks that a path names a folder that can be served.
    pub(crate) fn parse(addr: &str) -> Result<Self, String> {
        if !cfg!(feature = "cli") {
            return Err("serving a folder requires the cli feature".into());
        }
        let path = PathBuf::from(addr);
        if path.is_file() {
            return Err(format!("expected a folder, but {addr:?} is a file"));
        }
        let canonical = path.read_dir().and_then(|_| path.canonicalize());
        let canonical =
            canonical.map_err(|why| format!("cannot read the folder {addr:?}: {why}"))?;
        // This is the result of `${DIR}/` if the variable is empty.
        if canonical.parent().is_none() {
            return Err("the root of the file system cannot be served; name a folder in it".into());
        }
        let slash = if addr.contains(std::path::is_separator) { "" } else { "/" };
        Ok(Self { path, name: format!("{}{slash}", log::escape(addr)) })
    }

    /// Extends the error about an invalid service address if a folder has that name.
    pub(super) fn suggest(addr: &str, why: String) -> String {
        if Path::new(addr).is_dir() {
            format!("{why}; to serve the folder, write ./{addr}")
        } else {
            why
        }
    }

    /// Makes a listener's options name this folder. Until the folder's server has been started, they
    /// refer to an in-process service that does not exist.
    pub(super) fn apply(&self, listener: &mut ListenerOptions) {
        let unstarted = || InProcess { index: u16::MAX, name: self.name.clone() };
        listener.in_process.get_or_insert_with(unstarted);
        (listener.tcp, listener.health_check) = (None, None);
        (listener.host_header, listener.forwarded_host) = (HostHeader::Keep, ForwardedHost::Public);
    }
}

impl Agent {
    /// Replaces all listeners with one that serves `folder`. `listener` has a placeholder service.
    pub(crate) fn set_only_folder(
        &mut self,
        listener: Listener,
        folder: Folder,
    ) -> Result<(), Refusal> {
        self.http_version = HttpVersion::Http1;
        self.set_only_listener(listener, false)?;
        self.folders.insert(0, folder);
        Ok(())
    }

    /// Adds a folder from the `listeners` list, whose path is `addr`. Unless it is invalid, returns
    /// a listener whose service identifies the folder.
    pub(super) fn add_folder_item(
        &mut self,
        (item, addr): (&ListenerItem, &Entry),
        errors: &mut ConfigErrors,
    ) -> Option<Listener> {
        for entry in &item.entries {
            match entry.name.as_str() {
                name if !KEYS.is_listener_key(name) => {
                    errors.add(item.unknown_key(entry, KEYS.listener));
                }
                "endpoint" | "addr" => {}
                name if name.starts_with("access.") || entry.unset => {}
                _ => errors.add(item.error(entry, "does not apply to a folder")),
            }
        }
        let folder = item.parse(addr, errors, Folder::parse);
        let id = item.parse(item.require("endpoint", errors)?, errors, super::endpoint_id)?;
        let folder = folder?;
        let mut access = self.access.clone();
        errors.take(access.apply_listener(item));
        let rule = access.rule(&id, &mut self.users);
        let rule =
            errors.take(rule.map_err(|why| format!("{}: access.{why}", item.location(item.at))))?;
        let listener = errors.take(Self::in_process_listener(id.as_str()).map_err(|why| why.0))?;
        let service = Service { host: folder.name.clone(), port: 0 };
        self.folders.insert(self.settings.listeners.len(), folder);
        self.settings.service_rules.push(rule);
        errors.take(
            self.serve(listener.clone(), None, HttpVersion::Http1).map_err(|why| why.concat()),
        );
        Some(Listener { service, ..listener })
    }
}
