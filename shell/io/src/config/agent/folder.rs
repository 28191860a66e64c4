//! Listeners that serve a local folder (`spec/agent.md`).

use super::listener::Target;
use super::{Agent, HttpVersion};
use crate::config::Refusal;
use crate::folder::Site;
use crate::log;
use crate::parse::address::parse_service;
use crate::parse::file_name::expand_home;
use pico_core::agent::ListenerOptions;
use pico_core::internal::agent::InProcess;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

/// A folder that a listener or a route serves.
#[derive(Clone, Debug)]
pub struct Folder {
    pub(crate) site: Site,
    /// The name of the service in events. It contains a path separator, unlike a network address.
    name: String,
}

/// A folder, and the indexes of the listener and the route that serve it.
#[derive(Clone, Debug)]
pub(super) struct ServedFolder {
    folder: Folder,
    listener: usize,
    route: Option<usize>,
}

impl Folder {
    /// Returns whether a service address is a path. A bare name never is, so that a forgotten port
    /// cannot publish a folder that is named like the endpoint.
    pub fn is_path(addr: &str) -> bool {
        let path = Path::new(addr);
        let is_relative = |(first, _): (&str, &str)| {
            let is_host = first.contains([':', '.']) || first == "localhost";
            // This is Caddy's form of a Unix socket, for which `parse_service` has a better error.
            let is_socket = addr.starts_with("unix//");
            parse_service(addr).is_err()
                && (path.is_dir() || !is_host && !is_socket && parse_service(first).is_err())
        };
        path.has_root()
            || [".", "..", "~"].iter().any(|start| path.starts_with(start))
            || addr.split_once(std::path::is_separator).is_some_and(is_relative)
    }

    /// Parses the path of a folder. The folder need not exist yet, because its disk may be mounted
    /// after the agent has started.
    pub fn parse(addr: &str) -> Result<Self, String> {
        if !cfg!(feature = "cli") {
            return Err("serving a folder requires the cli feature".into());
        }
        let path = absolute(&expand_home(addr.as_ref()))
            .ok_or_else(|| format!("{addr:?} is relative to a directory that no longer exists"))?;
        if path.is_file() {
            return Err(format!("expected a folder, but {addr:?} is a file"));
        }
        #[cfg(unix)]
        if path
            .metadata()
            .is_ok_and(|metadata| std::os::unix::fs::FileTypeExt::is_socket(&metadata.file_type()))
        {
            return Err(format!("{addr:?} is a Unix socket; put unix: before its path"));
        }
        // This is the result of `${DIR}/` if the variable is empty.
        if path.canonicalize().is_ok_and(|path| path.parent().is_none()) {
            return Err("the root of the file system cannot be served; name a folder in it".into());
        }
        let slash = if addr.contains(std::path::is_separator) { "" } else { "/" };
        let site = Site { path, spa: false, mount_prefix: None };
        Ok(Self { site, name: format!("{}{slash}", log::escape(addr)) })
    }

    /// Checks that the folder can be read now.
    pub fn check_readable(&self) -> Result<(), String> {
        let entries = self.site.path.read_dir();
        entries.map(drop).map_err(|why| format!("cannot read the folder {}: {why}", self.name))
    }

    /// Describes why the folder cannot be served as intended at present.
    pub(super) fn warning(&self) -> Option<String> {
        if let Err(why) = self.check_readable() {
            return Some(format!("{why}; its requests fail until it is readable"));
        }
        (self.site.spa && !self.site.path.join("index.html").is_file())
            .then(|| format!("spa has no effect until the folder {} has an index.html", self.name))
    }

    /// Corrects the error about an invalid service address if a folder or a file has that name.
    pub(super) fn add_path_hint(addr: &str, why: String) -> String {
        if Path::new(addr).is_dir() {
            format!("{why}; to serve the folder, write ./{addr}")
        } else if Path::new(addr).is_file() {
            format!(
                "{addr:?} is a file; move it to a folder such as ./public, and serve that folder"
            )
        } else {
            why
        }
    }

    /// Returns the folder's in-process service. No service has its index until
    /// [`Agent::attach_folders`] replaces it.
    pub(super) fn service(&self) -> InProcess {
        InProcess { index: u16::MAX, name: self.name.clone() }
    }
}

impl ServedFolder {
    pub(super) fn warning(&self) -> Option<String> {
        self.folder.warning()
    }
}

impl Agent {
    /// Replaces all listeners with one that serves `folder`. `listener` has a placeholder service.
    pub fn set_only_folder(
        &mut self,
        listener: ListenerOptions,
        folder: Folder,
    ) -> Result<(), Refusal> {
        self.defaults.protocol = HttpVersion::Http1;
        self.set_only_http_listener(listener, Target::Folder(folder))
    }

    /// Makes the only listener serve its folder as a single-page app.
    pub fn set_spa(&mut self) -> Result<(), Refusal> {
        let why = "--spa requires a folder as SERVICE; for a route, write --route /app=./dist,spa";
        let is_first_listener =
            |served: &&mut ServedFolder| served.listener == 0 && served.route.is_none();
        let Some(served) = self.folders.iter_mut().find(is_first_listener) else {
            return Err(Refusal(why.into()));
        };
        served.folder.site.spa = true;
        Ok(())
    }

    /// Records that a listener, or one of its routes, serves `folder`.
    pub(super) fn add_folder(&mut self, listener: usize, route: Option<usize>, folder: Folder) {
        self.folders.push(ServedFolder { folder, listener, route });
    }

    /// Connects each folder to the in-process service whose index `service_for` returns.
    pub(crate) fn attach_folders(
        &mut self,
        mut service_for: impl FnMut(&Site) -> io::Result<u16>,
    ) -> io::Result<()> {
        for ServedFolder { folder, listener, route } in &self.folders {
            let listener = &mut self.options.listeners[*listener];
            let service = match route {
                Some(route) => &mut listener.routes[*route].backend.in_process,
                None => &mut listener.in_process,
            };
            *service = Some(InProcess { index: service_for(&folder.site)?, ..folder.service() });
        }
        Ok(())
    }
}

/// Makes a path independent of the working directory, which a build may delete and create again.
fn absolute(path: &Path) -> Option<PathBuf> {
    static START: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::current_dir().ok());
    if path.is_absolute() {
        return Some(path.into());
    }
    let mut base = START.clone()?;
    let mut rest = path.components().peekable();
    // The working directory has no symbolic links, so `..` is its lexical parent.
    while rest.next_if_eq(&Component::ParentDir).is_some() {
        base.pop();
    }
    base.extend(rest);
    Some(base)
}
