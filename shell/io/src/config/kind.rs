//! Selects the set of configuration keys by command: server, agent, forward or cluster.

use super::{
    AGENT_KEYS, Agent, FORWARD_KEYS, Forward, Refusal, SERVER_KEYS, Server, Setting, Warning,
    server_sources,
};
#[cfg(unix)]
use super::{CLUSTER_KEYS, Cluster};
use crate::driver::process;
use crate::parse::file_name::expand_home;
use clap::{Arg, ArgMatches};
use std::path::Path;
use strum::{IntoStaticStr, VariantArray};

/// A command that has its own set of configuration keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Kind {
    /// `pico server`.
    Server,
    /// `pico agent`.
    Agent,
    /// `pico forward`.
    Forward,
    /// `pico cluster`.
    #[cfg(unix)]
    Cluster,
}

impl Kind {
    /// Every command that has configuration keys.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name of the subcommand.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Guesses from the keys in a configuration file which command it is for.
    pub fn detect(file: &str) -> Self {
        let path = expand_home(Path::new(file));
        let Ok(document) = AGENT_KEYS.read_document(&path) else { return Self::Server };
        let mut names = document.entries.iter().map(|entry| entry.name.as_str());
        let is_forward = |name: &str| matches!(name, "url" | "token" | "token-file");
        let agents = |name: &str| name.starts_with("connect") || name.starts_with("service");
        if names.clone().any(is_forward) && !names.clone().any(agents) {
            return Self::Forward;
        }
        if document.listeners_position.is_some() || names.any(agents) {
            Self::Agent
        } else {
            Self::Server
        }
    }

    /// Returns the flags for this command's configuration keys.
    pub fn arguments(self) -> Vec<Arg> {
        match self {
            Self::Server => SERVER_KEYS.arguments(),
            Self::Agent => AGENT_KEYS.arguments(),
            Self::Forward => FORWARD_KEYS.arguments(),
            #[cfg(unix)]
            Self::Cluster => CLUSTER_KEYS.arguments(),
        }
    }

    /// Returns the section of `-h` that lists the common keys, or nothing if `-h` lists them all.
    pub fn help_summary(self) -> String {
        match self {
            Self::Server => SERVER_KEYS.help_summary(),
            Self::Agent => AGENT_KEYS.help_summary(),
            Self::Forward => FORWARD_KEYS.help_summary(),
            #[cfg(unix)]
            Self::Cluster => CLUSTER_KEYS.help_summary(),
        }
    }

    /// Loads the configuration and returns the effective value of each key. Warnings go to standard
    /// error.
    ///
    /// If `runnable` is set, also checks that the configuration is ready to run: an agent has a
    /// listener, and a server's certificates have not expired.
    pub fn load_settings(
        self,
        matches: &ArgMatches,
        runnable: bool,
    ) -> Result<Vec<Setting>, Refusal> {
        Ok(match self {
            Self::Server => {
                let (server, settings) = Server::load(server_sources(matches)?, runnable)?;
                server.warnings().iter().for_each(Warning::print);
                effective_settings(server, settings)
            }
            Self::Agent => {
                let (agent, settings) = Agent::load(AGENT_KEYS.sources(matches), runnable)?;
                agent.warnings().iter().for_each(Warning::print);
                settings
            }
            Self::Forward => {
                let (forward, settings) = Forward::load(FORWARD_KEYS.sources(matches))?;
                forward.warnings.iter().for_each(Warning::print);
                settings
            }
            #[cfg(unix)]
            Self::Cluster => Cluster::load(matches)?.1,
        })
    }
}

/// Updates a node's settings with the values that depend on this machine: the worker count, the
/// memory limit, and the connection limit if the file descriptor limit lowers it.
fn effective_settings(mut server: Server, mut settings: Vec<Setting>) -> Vec<Setting> {
    let configured = server.node.limits.connections;
    if let Some(descriptors) = process::raise_descriptor_limit() {
        server.fit_to_descriptor_limit(descriptors);
    }
    let limit = server.node.limits.connections;
    for Setting { key, value, from, .. } in &mut settings {
        if key == "workers" {
            *value = server.node.workers.to_string();
        } else if key == "memory-limit" && value.starts_with('(') {
            *value = format!("{}MiB", server.node.memory.limit() >> 20);
        } else if key == "proxy.limit.connections" && limit < configured {
            *value = limit.to_string();
            *from = "ulimit -n".into();
        }
    }
    settings
}
