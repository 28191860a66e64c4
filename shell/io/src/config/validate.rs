//! Validates a configuration before a command writes it, with the loader that will read it later.
//!
//! `pico service install` calls the loaders in a child process instead, because the result depends
//! on the service's account and environment.

use super::{AGENT_KEYS, FORWARD_KEYS, Profile, Refusal, Server, Sources};
use crate::parse::text;
use crate::sys::draft;
use std::path::{Path, PathBuf};

/// Loads the server's configuration in `file` as if `new_files` had been written. Each error starts
/// with its key, without a position in the file, which the user cannot open.
///
/// Returns the warnings about the public ports, which the user is about to open in a firewall.
pub fn server(file: &Path, new_files: Vec<(PathBuf, String)>) -> Result<Vec<String>, Vec<String>> {
    let path = file.to_string_lossy();
    let loaded = draft::with_files(new_files, || Server::load(Sources::from_file(&path), true));
    text::forget_cached(file);
    let errors = match loaded {
        Ok((server, _)) => return Ok(server.public_port_warnings()),
        Err(Refusal(errors)) => errors,
    };
    let without_position = |error: &str| {
        let parts = error.strip_prefix(&*path).and_then(|rest| rest.split_once(": "));
        parts.map_or(error, |(_, message)| message).to_owned()
    };
    Err(errors.lines().map(without_position).collect())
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
