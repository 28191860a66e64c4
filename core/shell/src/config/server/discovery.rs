//! Finds a node's configuration file if the command line names none.

use crate::config::{Kind, Refusal, SERVER_KEYS, Sources};
use clap::ArgMatches;
use std::path::Path;

/// Collects the sources of `pico server`. Without a named file, they include `pico.yaml` in the
/// working directory, because a node that ignored the file of `pico init` would accept any agent.
pub(crate) fn server_sources(matches: &ArgMatches) -> Result<Sources, Refusal> {
    let mut sources = SERVER_KEYS.sources(matches);
    if sources.file.is_some() {
        return Ok(sources);
    }
    let system = Path::new(SYSTEM_DIRECTORY).join(FILE_NAME);
    if Path::new(FILE_NAME).is_file() && Kind::of(FILE_NAME) == Kind::Server {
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

/// Rejects a file that another user has put into a shared directory such as `/tmp`, because a
/// configuration can name a command to run.
#[cfg(unix)]
fn check_owner() -> Result<(), Refusal> {
    use std::os::unix::fs::MetadataExt as _;
    let owner = |path| Path::new(path).symlink_metadata().ok().map(|it| it.uid());
    let trusted = [Some(0), Some(rustix::process::geteuid().as_raw()), owner(".")];
    trusted.contains(&owner(FILE_NAME)).then_some(()).ok_or_else(|| {
        Refusal(format!(
            "{FILE_NAME} belongs to another user; pass --config {FILE_NAME} to use it, or --config \
             /dev/null to run without a file"
        ))
    })
}

/// The name of the configuration file that `pico init` writes.
pub(crate) const FILE_NAME: &str = "pico.yaml";
/// The configuration directory of the Debian package and the systemd units.
pub(crate) const SYSTEM_DIRECTORY: &str = "/etc/pico";
