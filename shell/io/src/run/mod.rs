//! Runs a node or an agent from its configuration. This is the API for embedding Pico in a program.

mod acme;
pub mod agent;
pub mod agent_admin;
pub mod agent_reload;
mod dispatch;
mod domain_lookup;
pub mod exposed_ports;
mod folders;
mod invites;
pub mod memory_limit;
mod merged_sinks;
pub mod node_config;
mod node_files;
pub mod prefaces;
mod seed_route;
pub mod server;
mod token_file;
mod users_file;
pub mod watch;
mod watched_file;

pub use watched_file::observe_reloads;

pub use token_file::watch_forwarder_token;

use crate::config::Refusal;
use std::io;

/// Why a node, an agent or a command failed. The variant determines the exit code of `pico`.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A usage or configuration error (exit code 2).
    #[error(transparent)]
    Usage(#[from] Refusal),
    /// A runtime error (exit code 1).
    #[error(transparent)]
    Runtime(#[from] io::Error),
}
