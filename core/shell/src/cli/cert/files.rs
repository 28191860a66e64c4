//! Writes certificate and key files, and quotes their paths for a shell.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Writes a file atomically by renaming a temporary file. A new `secret` file is readable only by
/// its owner.
pub(super) fn write(file: &Path, text: &str, secret: bool) -> io::Result<()> {
    let mut new = file.as_os_str().to_owned();
    new.push(".new");
    // Remove any temporary file left by a previous run that was killed.
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, if secret { 0o600 } else { 0o644 });
    #[cfg(not(unix))]
    let _ = secret;
    let written = options.open(&new).and_then(|mut new| new.write_all(text.as_bytes()));
    copy_permissions(file, new.as_ref());
    written.and_then(|()| fs::rename(&new, file)).inspect_err(|_| drop(fs::remove_file(&new)))
}

/// Copies the owner and permissions of the replaced file to the new file, if permitted. A server
/// that runs as another user must still be able to read the file.
fn copy_permissions(old: &Path, new: &Path) {
    #[cfg(unix)]
    if let Ok(old) = fs::metadata(old) {
        use std::os::unix::fs::{MetadataExt as _, chown};
        let _ = chown(new, Some(old.uid()), Some(old.gid()))
            .and_then(|()| fs::set_permissions(new, old.permissions()));
    }
    #[cfg(not(unix))]
    let _ = (old, new);
}

/// Quotes a path for use in a shell command, if necessary.
pub(in crate::cli) fn quoted(file: &Path) -> String {
    let name = file.display().to_string();
    let plain = |c: char| c.is_alphanumeric() || "/.-_@+,=:\\".contains(c);
    if name.chars().all(plain) { name } else { format!("'{}'", name.replace('\'', "'\\''")) }
}
