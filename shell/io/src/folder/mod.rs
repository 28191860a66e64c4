//! A read-only HTTP/1 server for a local folder (`spec/agent.md`).
//!
//! The server is an in-process service of the agent, so it has no port, and every request has passed
//! the listener's access rule. Each connection has a thread, because file operations block.

pub mod conditions;
mod connection;
mod fallback;
pub(crate) mod hidden;
mod listing;
mod response;
mod root;
pub mod target;
#[cfg(windows)]
mod windows;

use crate::driver::in_process::Listener;
use crate::sys::thread;
pub(crate) use hidden::hide;
use pico_core::agent::PathPrefix;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

/// A folder and how it is served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Site {
    pub(crate) path: PathBuf,
    /// Whether the folder holds a single-page app, whose `index.html` stands in for missing pages.
    pub(crate) spa: bool,
    /// The prefix of the route that leads to the folder, which every request has.
    pub(crate) mount_prefix: Option<PathPrefix>,
}

impl Site {
    /// Returns the path at which clients reach the folder, without a trailing slash.
    fn prefix(&self) -> &str {
        self.mount_prefix.as_ref().map_or("", PathPrefix::as_str)
    }
}

/// Serves a folder until the agent that dials `listener` has stopped.
pub(crate) fn spawn(site: Site, listener: Listener) -> io::Result<()> {
    let site = Arc::new(site);
    // The channel is a semaphore, which holds one message for each free slot.
    let (release, free) = sync_channel(CONNECTIONS_MAX);
    while release.try_send(()).is_ok() {}
    let accept = move || {
        while let Some(stream) = free.recv().ok().and_then(|()| listener.accept_blocking()) {
            let site = Arc::clone(&site);
            let done = release.clone();
            let serve = move || {
                if connection::serve(&site, &stream).is_err() {
                    // A response that is cut short must not appear complete.
                    stream.reset();
                }
                let _ = done.send(());
            };
            // Without a thread, the stream is dropped and the agent reports a failed request.
            if thread::spawn("pico-folder", serve).is_err() {
                let _ = release.send(());
            }
        }
    };
    thread::spawn("pico-folder", accept).map(drop)
}

/// The maximum number of connections to one folder. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 512;
