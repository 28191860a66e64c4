//! Real nodes on free loopback ports, for integration tests.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), pico::Error> {
//! let mut cluster = pico::testing::Cluster::start(2).await?;
//! let client = cluster.client().build()?;
//! let listener = client.listen("shop").await?;
//! // Send requests to `cluster.url()`, with the header `x-pico-endpoint: shop`.
//! cluster.kill(0);
//! # Ok(()) }
//! ```

use crate::runtime::{self, Platform};
use crate::{Client, ClientBuilder, Error, ErrorKind, Server, ServerBuilder};
use pico_io::embed::FrontProxy;
use std::net::SocketAddr;

/// One or more nodes behind a load balancer, whose single port serves both clients and agents.
///
/// Nodes are numbered from 0, and the methods panic for a number that is out of range. Dropping the
/// cluster kills its nodes.
#[derive(Debug)]
pub struct Cluster {
    front: FrontProxy,
    nodes: Vec<Option<Server>>,
    config: ServerBuilder,
    is_tls: bool,
}

impl Cluster {
    /// Starts a cluster without authentication, and waits until all of its nodes are ready.
    pub async fn start(nodes: usize) -> Result<Self, Error> {
        Self::start_with(nodes, Server::builder()).await
    }

    /// Like [`start`](Self::start), with additional settings for every node, such as
    /// `upstream.auth.keys-file`. Agents connect to the proxy port, so `proxy.tls` applies to them.
    pub async fn start_with(nodes: usize, mut config: ServerBuilder) -> Result<Self, Error> {
        if nodes == 0 {
            return Err(Error::new(ErrorKind::Config, "a cluster needs at least one node"));
        }
        runtime::prepare();
        let front = FrontProxy::start::<Platform>(nodes)?;
        let ports =
            ["proxy", "upstream", "admin", "gossip"].map(|port| format!("{port}.bind-addr"));
        let is_tls = config.settings.iter().any(|(key, _)| key == "proxy.tls.cert");
        let url = format!("{}://*.localhost:{}", scheme(is_tls), front.address.port());
        let defaults = ports
            .iter()
            .fold(Server::builder(), |defaults, key| defaults.set(key, "127.0.0.1:0"))
            .set("proxy.agents", true)
            .set("proxy.public-url", url)
            .set("workers", 1)
            .set("drain-delay", "500ms");
        config.settings.splice(..0, defaults.settings);
        config.is_in_local_cluster = true;
        let mut cluster = Self { front, nodes: (0..nodes).map(|_| None).collect(), config, is_tls };
        for node in 0..nodes {
            cluster.restart(node).await?;
        }
        Ok(cluster)
    }

    /// Returns the address of the load balancer.
    pub const fn addr(&self) -> SocketAddr {
        self.front.address
    }

    /// Returns the URL of the load balancer. A request selects its endpoint with the header
    /// `x-pico-endpoint`, or with the host `ENDPOINT.localhost`.
    pub fn url(&self) -> String {
        format!("{}://{}", scheme(self.is_tls), self.addr())
    }

    /// Returns a builder for a client of this cluster, which ignores any HTTP proxy in the
    /// environment.
    pub fn client(&self) -> ClientBuilder {
        Client::builder().server(self.url()).set("connect.proxy-url", "off")
    }

    /// Returns a node, or `None` if it is stopped.
    pub fn node(&self, node: usize) -> Option<&Server> {
        self.nodes[node].as_ref()
    }

    /// Stops a node as a crash would. Does nothing if the node is stopped.
    pub fn kill(&mut self, node: usize) {
        self.front.set_backend(node, None);
        self.nodes[node].take().into_iter().for_each(Server::kill);
    }

    /// Shuts a node down gracefully, and waits until it has stopped. Does nothing if the node is
    /// stopped.
    pub async fn stop(&mut self, node: usize) -> Result<(), Error> {
        self.front.set_backend(node, None);
        let Some(server) = &self.nodes[node] else { return Ok(()) };
        let result = server.shutdown().await;
        self.kill(node);
        result
    }

    /// [Stops](Self::stop) a node if it is running, starts it again on new ports, and waits until it
    /// is ready. The address of the load balancer stays the same.
    pub async fn restart(&mut self, node: usize) -> Result<(), Error> {
        self.stop(node).await?;
        let seeds = self.nodes.iter().flatten().map(Server::gossip_addr);
        let config = seeds.fold(self.config.clone(), |all, seed| all.set("cluster.join", seed));
        let server = self.nodes[node].insert(config.start().await?);
        self.is_tls = server.0.is_tls;
        self.front.set_backend(node, Some(&server.0));
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.kill(node));
    }
}

const fn scheme(is_tls: bool) -> &'static str {
    if is_tls { "https" } else { "http" }
}
