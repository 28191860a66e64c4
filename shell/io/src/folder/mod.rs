//! A read-only HTTP/1 server for a local folder (`spec/agent.md`).
//!
//! The server is an in-process service of the agent, so it has no port, and every request has passed
//! the listener's access rule. The driver calls each connection directly, and a file is read only
//! as far as the client has flow-control credit. Whatever can block runs on a few threads of the
//! folder, so that a slow disk delays neither heartbeats nor other services.

pub mod conditions;
mod connection;
mod download;
mod fallback;
pub(crate) mod hidden;
mod listing;
mod message;
mod pool;
mod response;
mod root;
pub mod target;
#[cfg(test)]
#[cfg(unix)]
mod tests;
#[cfg(windows)]
mod windows;

use crate::driver::in_process::{self, Service};
use connection::Connection;
pub(crate) use hidden::hide;
use pico_core::agent::PathPrefix;
use pool::Pool;
use root::Root;
use std::cell::OnceCell;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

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

/// Serves one folder.
pub(crate) struct Server {
    site: Site,
    files: Arc<Pool<SharedRoot>>,
    /// A large listing takes thousands of times as long as a file, and must not delay files.
    listings: Arc<Pool<SharedRoot>>,
}

/// The folder as one batch of requests sees it, or `None` if it is missing.
type SharedRoot = OnceCell<Option<Root>>;

impl Server {
    pub(crate) fn new(site: Site) -> Self {
        Self { site, files: Pool::new(FILE_THREADS_MAX), listings: Pool::new(LISTING_THREADS_MAX) }
    }
}

impl Service for Server {
    fn connect(self: Arc<Self>, _: SocketAddr) -> Box<dyn in_process::Connection> {
        Box::new(Connection::new(self))
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.site).finish()
    }
}

/// The number of file operations that can wait for a slow disk at the same time.
const FILE_THREADS_MAX: usize = 16;
/// The number of listings that are rendered at the same time. Each takes up to several megabytes.
const LISTING_THREADS_MAX: usize = 2;
