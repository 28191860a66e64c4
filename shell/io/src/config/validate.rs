//! Validates a configuration before a command writes it, with the loader that will read it later.
//!
//! `pico service install` calls the loaders in a child process instead, because the result depends
//! on the service's account and environment.

use super::{AGENT_KEYS, FORWARD_KEYS, Profile, Server, Sources};
use crate::parse::config_error::ConfigError;
use crate::parse::text;
use crate::sys::draft;
use std::path::{Path, PathBuf};

/// Loads the server's configuration in `file` as if `new_files` had been written. The errors have
/// no location in the file, which the user cannot open.
///
/// Returns the warnings about the public ports, which the user is about to open in a firewall.
pub fn server(
    file: &Path,
    new_files: Vec<(PathBuf, String)>,
) -> Result<Vec<String>, Vec<ConfigError>> {
    let path = file.to_string_lossy();
    let loaded = draft::with_files(new_files, || {
        Server::load_or_list_errors(Sources::from_file(&path), true)
    });
    text::forget_cached(file);
    match loaded {
        Ok((server, _)) => Ok(server.public_port_warnings()),
        Err(mut errors) => {
            for error in &mut errors {
                error.location = None;
            }
            Err(errors)
        }
    }
}

/// Reads a profile with `load` as if `new_files` had been written, and parses its values as an agent
/// and `pico forward` will.
pub(super) fn profile(
    new_files: Vec<(PathBuf, String)>,
    load: impl FnOnce() -> Result<Profile, String>,
) -> Result<(), String> {
    let profile = draft::with_files(new_files, load)?;
    AGENT_KEYS.check_value("connect.url", &profile.url)?;
    FORWARD_KEYS.check_value("url", profile.proxy_url())?;
    if let Some(token) = &profile.token {
        AGENT_KEYS.check_value("connect.token", token)?;
    }
    Ok(())
}
