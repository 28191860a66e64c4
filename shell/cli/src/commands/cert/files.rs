//! Writes certificate and key files, and quotes their paths for a shell.

use pico_io::sys::private;
use pico_io::sys::shell::Shell;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Writes a file atomically by renaming a temporary file. A new `secret` file is readable only by
/// its owner.
pub(super) fn write_atomically(file: &Path, text: &str, secret: bool) -> io::Result<()> {
    let mut new = file.as_os_str().to_owned();
    new.push(".pico-new");
    // Remove any temporary file left by a previous run that was killed.
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let created =
        if secret { private::create(new.as_ref()) } else { create_world_readable(new.as_ref()) };
    let written = created.and_then(|mut new| new.write_all(text.as_bytes()));
    // A server that runs as another user must still be able to read a replaced file. This fails if
    // there is no such file, or if it is not permitted.
    let _ = private::copy_permissions(file, new.as_ref());
    written.and_then(|()| fs::rename(&new, file)).inspect_err(|_| drop(fs::remove_file(&new)))
}

fn create_world_readable(file: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o644);
    options.write(true).create_new(true).open(file)
}

/// Quotes a path for use in a shell command, if necessary.
pub(in crate::commands) fn shell_quote_path(file: &Path) -> String {
    Shell::NATIVE.quote(&file.display().to_string())
}
