//! Finds a node's configuration file if the command line names none.

use crate::config::{AGENT_KEYS, FORWARD_KEYS, Kind, Refusal, SERVER_KEYS, Sources};
use clap::ArgMatches;
use std::path::Path;

/// Collects the sources of `pico server`. Without a named file, they include `pico.yaml` in the
/// working directory, because a node that ignored the file of `pico init` would accept any agent.
pub fn server_sources(matches: &ArgMatches) -> Result<Sources, Refusal> {
    let mut sources = SERVER_KEYS.sources(matches);
    if sources.file.is_some() {
        return Ok(sources);
    }
    let system = Path::new(SYSTEM_DIRECTORY).join(FILE_NAME);
    // A broken link is an error, and not a reason to use the defaults.
    let path = Path::new(FILE_NAME);
    if has_server_file() || path.is_symlink() && !path.exists() {
        #[cfg(unix)]
        check_owner()?;
        sources.file = Some(FILE_NAME.into());
    } else if system.is_file() {
        // That file belongs to the system's service, which may be running.
        let system = system.display();
        sources.warnings.push(format!("{system} is not used; to use it, pass --config {system}"));
    }
    Ok(sources)
}

/// Returns whether the working directory has a file that `pico server` would read.
pub fn has_server_file() -> bool {
    Path::new(FILE_NAME).is_file() && is_for_server()
}

/// Returns `false` if the file is only for another command. A stray key, such as `listeners`, must
/// not hide the keys that secure the node.
fn is_for_server() -> bool {
    let is_shared =
        |name: &str| AGENT_KEYS.find(name).is_some() || FORWARD_KEYS.find(name).is_some();
    let is_own = |name: &str| SERVER_KEYS.find(name).is_some() && !is_shared(name);
    Kind::detect(FILE_NAME) == Kind::Server
        || SERVER_KEYS
            .read_document(Path::new(FILE_NAME))
            .is_ok_and(|file| file.entries.iter().any(|entry| is_own(&entry.name)))
}

/// Rejects a file that another user has put into a shared directory such as `/tmp`, because a
/// configuration can name a command to run.
#[cfg(unix)]
fn check_owner() -> Result<(), Refusal> {
    use std::os::unix::fs::MetadataExt as _;
    let owner = |path| Path::new(path).symlink_metadata().ok().map(|metadata| metadata.uid());
    let trusted = [Some(0), Some(rustix::process::geteuid().as_raw()), owner(".")];
    trusted.contains(&owner(FILE_NAME)).then_some(()).ok_or_else(|| {
        Refusal(format!(
            "{FILE_NAME} belongs to another user; pass --config {FILE_NAME} to use it, or --config \
             /dev/null to run without a file"
        ))
    })
}

/// The name of the configuration file that `pico init` writes.
pub const FILE_NAME: &str = "pico.yaml";
/// The configuration directory of the Debian package and the systemd units.
pub const SYSTEM_DIRECTORY: &str = "/etc/pico";
