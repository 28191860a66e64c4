//! A node in the program's own process.

use crate::Error;
use crate::runtime::{self, Platform};
use pico_io::embed::Node;
use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::path::Path;

/// A node that runs on background threads, as `pico server` does in its own process.
///
/// Dropping the server starts a graceful shutdown, which continues in the background.
///
/// ```no_run
/// # async fn run() -> Result<(), pico::Error> {
/// let server = pico::Server::builder()
///     .config_file("pico.yaml")
///     .set("proxy.bind-addr", "0.0.0.0:8080")
///     .start()
///     .await?;
/// println!("clients connect to {}", server.proxy_addr());
/// server.shutdown().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping the server shuts it down"]
pub struct Server(pub(crate) Node);

/// Configures a [`Server`]. The defaults are those of `pico server`, but `state-dir` has none.
#[derive(Clone, Default)]
#[must_use]
pub struct ServerBuilder {
    file: Option<String>,
    pub(crate) settings: Vec<(String, String)>,
    pub(crate) is_in_local_cluster: bool,
}

impl Server {
    /// Returns a builder with the default settings.
    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    /// Returns the address of the port for clients.
    pub const fn proxy_addr(&self) -> SocketAddr {
        self.0.addresses[0]
    }

    /// Returns the address of the port for agents.
    pub const fn upstream_addr(&self) -> SocketAddr {
        self.0.addresses[1]
    }

    /// Returns the address of the port for health checks, metrics and the status API.
    pub const fn admin_addr(&self) -> SocketAddr {
        self.0.addresses[2]
    }

    /// Returns the address of the port for other nodes.
    pub const fn gossip_addr(&self) -> SocketAddr {
        self.0.addresses[3]
    }

    /// Shuts the node down gracefully, and waits until it has stopped. The keys `drain-delay` and
    /// `grace-period` determine how long that takes.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.0.drain();
        self.stopped().await
    }

    /// Waits until the node has stopped. A node stops by itself, with an error, only if another
    /// node takes over its ID.
    pub async fn stopped(&self) -> Result<(), Error> {
        self.0.stopped().await
    }

    /// Stops the node as a crash would: it closes all sockets without notifying agents or other
    /// nodes. The ports are free when this method returns.
    pub fn kill(mut self) {
        self.0.kill();
    }
}

impl ServerBuilder {
    /// Loads a YAML configuration file.
    pub fn config_file(self, path: impl AsRef<Path>) -> Self {
        Self { file: Some(path.as_ref().display().to_string()), ..self }
    }

    /// Sets a key of `pico server`, overriding the file. Repeat the call to add items to a list. The
    /// `PICO_*` environment variables have no effect, and the program's `tracing` subscriber decides
    /// the format of the log.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Binds the ports and starts the node. Returns once the node has joined its cluster, if it has
    /// one, and is ready for requests.
    pub async fn start(self) -> Result<Server, Error> {
        runtime::prepare();
        let node =
            Node::start::<Platform>(self.file, self.settings, self.is_in_local_cluster).await?;
        node.ready().await?;
        Ok(Server(node))
    }
}

/// Omits the settings, which can contain secrets.
impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerBuilder").field("file", &self.file).finish_non_exhaustive()
    }
}
