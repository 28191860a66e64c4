//! The state directory of a `pico server` that has no `state-dir`.

use super::StateDir;
use super::file_system::LockedDir;
use crate::log;
use pico_core::internal::records::Record;
use std::env;
use std::path::{Path, PathBuf};

/// Returns the default directory of the current user, if the user has a home.
pub(crate) fn path() -> Option<PathBuf> {
    // A relative path would select another state in each working directory.
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable(if cfg!(windows) { "LOCALAPPDATA" } else { "XDG_STATE_HOME" });
    let base = base.or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(base.join("pico"))
}

/// Opens the default directory. If it is unavailable, the node runs without one, unless it would
/// then serve without the rules that are stored there. A node with seeds may share its machine with
/// the node that has the directory, and copies the rules from the cluster instead.
pub(crate) fn open(
    path: &Path,
    has_seeds: bool,
) -> Result<Option<(StateDir, Vec<Record>)>, String> {
    match LockedDir::open(path) {
        Ok(locked) => {
            log::using_default_state_dir(path);
            StateDir::recover(locked, path).map(Some)
        }
        Err(error) if has_seeds && error.is_in_use || !StateDir::exists(path) => {
            log::no_default_state_dir(&error.message);
            Ok(None)
        }
        Err(error) => Err(format!(
            "{}; this default directory has the rules of the server that used it first, so move \
             its contents if you give that server a state-dir",
            error.message
        )),
    }
}
