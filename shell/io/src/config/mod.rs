//! Configuration from a YAML file, environment variables and dotted flags, in increasing
//! precedence.
//!
//! Each key is defined once, as a row in a table. Its flag, environment variable, position in the
//! file, and entries in `--help` and the reference are all derived from that row.

mod agent;
mod auth;
#[cfg(all(unix, feature = "cli"))]
mod cluster;
mod document;
mod empty;
pub mod endpoints;
mod file_keys;
#[cfg(feature = "cli")]
mod flags;
mod forward;
mod ignored;
pub mod in_memory;
mod key;
#[cfg(feature = "cli")]
mod kind;
mod layers;
mod listener_item;
mod network_file;
mod paths;
pub mod private_ca;
mod profile;
#[cfg(feature = "cli")]
mod reference;
mod server;
mod tls;
pub(crate) mod users;
pub mod validate;
mod value;
mod variables;

pub use crate::log::warning::Warning;
pub use crate::log::{Format, Level, Levels, Logs, Part};
pub use crate::sys::private::create as create_private;
pub use agent::{
    AdminAddress, Folder, ListenerKind, PrivateLinks, parse_listener, parse_tcp_listener,
    parse_udp_listener,
};
pub use agent::{Agent, PublicPort, TokenOrigin};
pub(crate) use agent::{Renewal, SavedLogin, read_token};
#[cfg(all(unix, feature = "cli"))]
pub use cluster::Cluster;
pub use key::OUTPUT_FILE_KEYS;
#[cfg(feature = "cli")]
pub use kind::Kind;
pub use layers::{Setting, Sources};
pub use profile::{
    NAME_MAX as PROFILE_NAME_MAX, Profile, ProfileInUse, ProfileSelection, Profiles,
};
#[cfg(feature = "cli")]
pub use reference::reference;
pub use server::Acme;
pub(crate) use server::FixedPort;
#[cfg(feature = "cli")]
pub use server::discovery::{FILE_NAME, SYSTEM_DIRECTORY, has_server_file, server_sources};
pub use server::{SECURITY_LEVEL_KEY, Server};
pub use value::{
    parse_bandwidth, parse_count, parse_long_duration, parse_networks, parse_positive_duration,
    parse_size,
};
pub use {
    agent::parse_tcp_endpoint,
    forward::{Forward, KEYS as FORWARD_KEYS, parse_local_addresses},
};

pub use agent::KEYS as AGENT_KEYS;
#[cfg(all(unix, feature = "cli"))]
pub use cluster::KEYS as CLUSTER_KEYS;
pub use server::KEYS as SERVER_KEYS;
pub use tls::CLIENT_TLS_KEYS;
pub use users::parse_user_line;

use crate::parse::config_error::ConfigError;
use crate::parse::{invite, summary, yaml};
use std::collections::BTreeSet;

/// A usage or configuration error. The message has one line per problem.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
#[doc(alias("UsageError", "ConfigError"))]
pub struct Refusal(pub String);

/// Collects configuration errors so that they can all be reported at once.
#[derive(Default, Debug)]
struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Records an error.
    fn add(&mut self, error: impl Into<ConfigError>) {
        if self.0.len() < yaml::ERRORS_MAX {
            self.0.push(error.into());
        }
    }

    /// Records an error in the value of `key`.
    fn report(&mut self, key: &str, cause: impl Into<String>) {
        self.add(ConfigError::new(key, cause));
    }

    /// Returns the value of `result`, or records its error and returns `None`.
    fn ok_or_record<T>(&mut self, result: Result<T, impl Into<ConfigError>>) -> Option<T> {
        result.map_err(|error| self.add(error)).ok()
    }

    /// Like [`Self::ok_or_record`], for several errors whose keys are relative to `section`.
    fn ok_or_record_all<T>(
        &mut self,
        section: &str,
        result: Result<T, Vec<ConfigError>>,
    ) -> Option<T> {
        let in_section = |error: ConfigError| error.in_section(section);
        result.map_err(|all| self.0.extend(all.into_iter().map(in_section))).ok()
    }

    /// Returns whether a recorded error concerns a key that starts with `prefix`.
    fn concerns(&self, prefix: &str) -> bool {
        self.0.iter().any(|error| {
            error.key.starts_with(prefix)
                || error.related_key.is_some_and(|key| key.starts_with(prefix))
        })
    }

    /// Returns all recorded errors without repetitions, or `Ok` if there are none.
    fn finish(self) -> Result<(), Refusal> {
        if self.0.is_empty() { Ok(()) } else { Err(Refusal::from_errors(&self.0)) }
    }
}

impl Refusal {
    /// Formats the first errors, without repetitions and without the invites that they quote.
    #[doc(hidden)]
    pub fn from_errors(errors: &[ConfigError]) -> Self {
        let mut lines: Vec<_> = errors.iter().map(ConfigError::to_string).collect();
        let mut seen = BTreeSet::new();
        lines.retain(|line| seen.insert(line.clone()));
        let text = lines.join("\n");
        let text = invite::redact(&text);
        let (mut shown, more) =
            summary::select(text.split('\n').map(String::from), SHOWN_ERRORS_MAX);
        if more > 0 {
            shown.push(format!("and {more} more"));
        }
        Self(shown.join("\n"))
    }
}

/// The number of errors that are displayed, which includes those in the files of rules.
const SHOWN_ERRORS_MAX: usize = 50;

/// The end of the error message for a key that this version recognizes but does not support.
pub const UNAVAILABLE_MESSAGE: &str = "is not supported in this version; remove it";
