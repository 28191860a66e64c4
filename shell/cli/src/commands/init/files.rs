//! Creates the files of a new server: either all of them, or none.

use crate::commands::sudo;
use pico_io::config::{Refusal, create_private};
use pico_io::state::StateDir;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// A file to create.
pub(super) struct NewFile {
    pub(super) name: &'static str,
    pub(super) text: String,
    is_secret: bool,
}

impl NewFile {
    /// Describes a file that only its owner can read.
    pub(super) fn secret(name: &'static str, text: String) -> Self {
        Self { name, text, is_secret: true }
    }

    /// Describes a file that all users can read, whatever the umask.
    pub(super) fn public(name: &'static str, text: String) -> Self {
        Self { name, text, is_secret: false }
    }

    fn write_to(&self, mut file: File, owner: Option<u32>) -> io::Result<()> {
        #[cfg(unix)]
        if self.is_secret {
            std::os::unix::fs::fchown(&file, owner, None)?;
        } else {
            file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        }
        #[cfg(not(unix))]
        let _ = (self.is_secret, owner);
        file.write_all(self.text.as_bytes())?;
        file.sync_all()
    }
}

/// Fails if one of the files exists, even as a broken symbolic link.
pub(super) fn check_absent<'a>(
    directory: &Path,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let mut paths = names.map(|name| directory.join(name));
    paths.find(|path| path.symlink_metadata().is_ok()).map_or(Ok(()), |path| {
        let fix = "pico init never overwrites a file, so move it away or pass another --dir";
        Err(Refusal(format!("{} already exists; {fix}", path.display())))
    })
}

/// Creates the files and the state, and gives the secret ones to `owner`. After an error, it removes
/// the files that it has created, so that the command can be repeated.
pub(super) fn create(
    directory: &Path,
    files: &[NewFile],
    state_directory: &Path,
    owner: Option<u32>,
) -> io::Result<()> {
    let failure = |path: &Path, error: io::Error| {
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        let fix =
            is_denied.then(|| format!("; pass another --dir, or {}", sudo::privilege_advice()));
        let fix = fix.unwrap_or_default();
        io::Error::other(format!("cannot create {}: {error}{fix}", path.display()))
    };
    fs::create_dir_all(directory).map_err(|error| failure(directory, error))?;
    let mut created = Vec::new();
    let result = files.iter().try_for_each(|new| {
        let path = directory.join(new.name);
        // On Windows, a public file inherits the permissions of its directory.
        let is_inherited = cfg!(windows) && !new.is_secret;
        let file = if is_inherited { File::create_new(&path) } else { create_private(&path) };
        let file = file.inspect(|_| created.push(path.clone()));
        file.and_then(|file| new.write_to(file, owner)).map_err(|error| failure(&path, error))
    });
    let result = result.and_then(|()| create_state(state_directory, owner));
    if result.is_err() {
        for path in created {
            let _ = fs::remove_file(path);
        }
    }
    result
}

fn create_state(directory: &Path, owner: Option<u32>) -> io::Result<()> {
    StateDir::initialize(directory).map_err(io::Error::other)?;
    #[cfg(unix)]
    if owner.is_some() {
        for entry in fs::read_dir(directory)? {
            std::os::unix::fs::lchown(entry?.path(), owner, None)?;
        }
        std::os::unix::fs::chown(directory, owner, None)?;
    }
    #[cfg(not(unix))]
    let _ = owner;
    Ok(())
}

/// Returns the ID of the user `pico`, which runs the systemd service.
pub(super) fn service_user_id() -> Result<u32, Refusal> {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let id = |line: &str| line.strip_prefix("pico:")?.split(':').nth(1)?.parse().ok();
    users.lines().find_map(id).ok_or_else(|| {
        Refusal(format!(
            "/etc/pico is for the systemd service, whose user pico does not exist; install the \
             package, run {}useradd --system --no-create-home pico, or pass another --dir",
            sudo::prefix()
        ))
    })
}
