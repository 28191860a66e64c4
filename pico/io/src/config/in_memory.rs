//! Loads configuration files from memory with the real loaders, for the simulator.

use super::endpoints::EndpointsFile;
use super::{Refusal, Server, Sources};
use crate::sys::draft;
use pico_core::endpoints::Rules;
use pico_core::host::Port;
use pico_core::node::NodeConfig;
use pico_core::node::SecurityLevel;
use std::path::PathBuf;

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
}

/// Loads the server's configuration at `path`. `files` has the path and the text of each file.
pub fn server(path: &str, files: Vec<(PathBuf, String)>) -> Result<LoadedServer, Refusal> {
    let (server, _) = draft::with_files(files, || Server::load(Sources::from_file(path), false))?;
    let mut config = server.node_config();
    if let Some(acme) = &server.acme {
        config.acme = true;
        config.acme_domains.clone_from(&acme.domains);
        config.challenge_zone = acme.challenge_zone();
    }
    Ok(LoadedServer {
        config,
        has_tls: server.tls_ports.iter().any(|tls| tls.port() == Port::Proxy),
        has_state_dir: server.state_dir.is_some(),
        has_cluster_keys: !server.ring.is_empty(),
    })
}

/// Loads the endpoints file at `path`, for a proxy port that requires no tokens.
pub fn rules(
    path: &str,
    level: SecurityLevel,
    files: Vec<(PathBuf, String)>,
) -> Result<Rules, Vec<String>> {
    draft::with_files(files, || {
        Ok(EndpointsFile::open(path.into(), false, level, super::layers::BrokenLists::Fail)?
            .rules())
    })
}
