//! The configuration keys of `pico cluster`.

use super::key::{Key, Keys, key};
use super::tls::set_file;
use super::value::{parse_count, parse_duration, parse_listen_address};
use super::{ConfigErrors, Refusal, SERVER_KEYS, Server, Setting, Warning};
use clap::{ArgMatches, Command};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration of a local test cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The number of nodes.
    pub nodes: usize,
    /// The load balancer's listen address for clients.
    pub proxy: SocketAddr,
    /// The load balancer's listen address for agents.
    pub upstream: SocketAddr,
    /// How long a draining node keeps serving new requests.
    pub drain_delay: Duration,
    /// An optional configuration file that is passed to every node.
    pub(crate) server_config: Option<PathBuf>,
}

impl Cluster {
    /// Loads the cluster configuration from the defaults, the file, the environment and the flags,
    /// in increasing precedence. Also returns the effective value of each key. Warnings go to
    /// standard error.
    pub fn load(matches: &ArgMatches) -> Result<(Self, Vec<Setting>), Refusal> {
        let mut cluster = Self::default();
        let mut errors = ConfigErrors::default();
        let layers = KEYS.load(&mut cluster, KEYS.sources(matches), &mut errors);
        layers.add_locations(&mut errors);
        errors.finish()?;
        layers.warnings().into_iter().for_each(|what| Warning::Setting(what).print());
        if let Some(what) = cluster.describe_open_upstream_port() {
            Warning::Setting(what).print();
        }
        Ok((cluster, KEYS.effective_settings(&layers)))
    }

    /// Returns the nodes' configuration file. Without one, they would read `pico.yaml`.
    pub fn node_config_file(&self) -> &Path {
        self.server_config.as_deref().unwrap_or(Path::new("/dev/null"))
    }

    /// Describes the load balancer's upstream port if it is open to any agent. The nodes listen on
    /// loopback, so they do not warn. Returns `None` if their configuration is invalid.
    fn describe_open_upstream_port(&self) -> Option<String> {
        // Like the nodes, override the proxy port's address, which open agents could make invalid.
        let file = self.node_config_file().to_str()?;
        let arguments = ["server", "--config", file, "--proxy.bind-addr", "127.0.0.1:0"];
        let matches =
            Command::new("server").args(SERVER_KEYS.arguments()).try_get_matches_from(arguments);
        let (mut node, _) = Server::load(SERVER_KEYS.sources(&matches.ok()?), false).ok()?;
        // The nodes get an explicit address, so they accept every agent that the balancer relays.
        node.node.local_agent_ports.clear();
        node.upstream = self.upstream;
        node.describe_open_upstream_port()
    }
}

impl Default for Cluster {
    fn default() -> Self {
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            nodes: 3,
            proxy: loopback(8001),
            upstream: loopback(8002),
            drain_delay: Duration::from_secs(3),
            server_config: None,
        }
    }
}

/// All configuration keys of `pico cluster`.
pub static KEYS: Keys<Cluster> = Keys {
    groups: &[("Local cluster", LOCAL_CLUSTER)],
    common: &[],
    secret_names: &[],
    allowed_in_listener: &[],
    unsupported: &[],
};

const LOCAL_CLUSTER: &[Key<Cluster>] = &[
    key("nodes", "NUMBER", "3")
        .help("Number of nodes, each in its own process")
        .set(|s, text| parse_count(text, NODES_MAX).map(|found| s.nodes = found)),
    key("proxy.bind-addr", "HOST:PORT", "127.0.0.1:8001")
        .help("Load balancer address for clients")
        .set(|s, text| parse_listen_address(text).map(|found| s.proxy = found)),
    key("upstream.bind-addr", "HOST:PORT", "127.0.0.1:8002")
        .help("Load balancer address for agents")
        .set(|s, text| parse_listen_address(text).map(|found| s.upstream = found)),
    key("drain-delay", "DURATION", "3s")
        .help("How long a stopping node keeps serving new requests")
        .set(|s, text| parse_duration(text).map(|found| s.drain_delay = found)),
    key("server-config", "FILE", "")
        .security()
        .help("Configuration file for pico server, read each time a node starts")
        .set(|s, text| set_file(&mut s.server_config, text)),
];

/// Maximum number of nodes. Each node is a process of several megabytes, and all run on one
/// machine.
const NODES_MAX: usize = 64;
