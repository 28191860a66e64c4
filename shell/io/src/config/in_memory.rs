//! Loads configuration files from memory with the real loaders, for the simulator.

use super::endpoints::EndpointsFile;
pub use super::file_keys::FileKeys;
use super::{AGENT_KEYS, Agent, Refusal, SERVER_KEYS, Server, Sources, parse_listener};
use crate::sys::draft;
use pico_core::Limits;
use pico_core::agent::Options;
use pico_core::endpoints::Rules;
use pico_core::host::Port;
use pico_core::node::NodeConfig;
use std::path::PathBuf;
use std::time::Duration;

/// A server's configuration, without the parts that exist only once the node starts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LoadedServer {
    /// The configuration of the state machines.
    pub config: NodeConfig,
    /// Whether the proxy port uses TLS.
    pub has_tls: bool,
    /// Whether the node has a state directory.
    pub has_state_dir: bool,
    /// Whether the node has cluster keys.
    pub has_cluster_keys: bool,
    /// The maximum time to join the cluster.
    pub join_timeout: Duration,
}

/// An agent's configuration.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LoadedAgent {
    /// The options of the state machine. Its only listener has the `service` keys.
    pub options: Options,
    /// The limits and timeouts.
    pub limits: Limits,
}

/// Loads the server's configuration at `path`. `files` has the path and the text of each file.
pub fn server(path: &str, files: Vec<(PathBuf, String)>) -> Result<LoadedServer, Refusal> {
    let (server, _) = draft::with_files(files, || Server::load(Sources::from_file(path), false))?;
    Ok(loaded(&server))
}

/// Loads a server's configuration that consists of these keys and values.
pub fn server_with(values: &[(String, String)]) -> Result<LoadedServer, Refusal> {
    Ok(loaded(&Server::load(SERVER_KEYS.sources_with_overrides(None, values)?, false)?.0))
}

/// Loads an agent's configuration that consists of these keys and values.
pub fn agent_with(values: &[(String, String)]) -> Result<LoadedAgent, Refusal> {
    let (mut agent, _) = Agent::load(AGENT_KEYS.sources_with_overrides(None, values)?, false)?;
    let (listener, has_tls) = parse_listener("endpoint", "80")?;
    agent.set_only_listener(listener, has_tls)?;
    Ok(LoadedAgent { options: agent.options, limits: agent.limits })
}

fn loaded(server: &Server) -> LoadedServer {
    let mut config = server.node.clone();
    if let Some(acme) = &server.acme {
        config.acme = true;
        config.acme_domains.clone_from(&acme.domains);
        config.challenge_zone = acme.challenge_zone();
    }
    LoadedServer {
        config,
        has_tls: server.tls_ports.iter().any(|tls| tls.port() == Port::Proxy),
        has_state_dir: server.state_dir.is_some(),
        has_cluster_keys: !server.keyring.is_empty(),
        join_timeout: server.join_timeout,
    }
}

/// Loads the endpoints file at `path`, for a proxy port that requires no tokens.
pub fn rules(path: &str, files: Vec<(PathBuf, String)>) -> Result<Rules, Vec<String>> {
    draft::with_files(files, || {
        Ok(EndpointsFile::open(
            path.into(),
            vec![Port::Upstream],
            super::layers::BrokenLists::Fail,
        )?
        .rules())
    })
}
