//! The changes that install, control or remove a service. `--dry-run` prints them instead.

use crate::commands::cert::shell_quote_path;
use pico_io::log;
use pico_io::sys::private;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// One change to the system.
pub(super) struct Step {
    /// The text for `--dry-run`. It contains no secret.
    pub(super) description: String,
    action: Box<dyn FnOnce() -> io::Result<()>>,
}

impl Step {
    pub(super) fn new(
        description: String,
        action: impl FnOnce() -> io::Result<()> + 'static,
    ) -> Self {
        Self { description, action: Box::new(action) }
    }

    /// Runs a program, which must succeed.
    pub(super) fn run(words: &[&str]) -> Self {
        let words: Vec<_> = words.iter().map(|&word| word.to_owned()).collect();
        Self::new(format!("# Run {}", command_line(&words)), move || {
            program_output(&words).map(drop)
        })
    }

    /// Creates or replaces a file that all users can read.
    pub(super) fn write(file: PathBuf, text: String) -> Self {
        Self::new(format!("# Write {}:\n{text}", shell_quote_path(&file)), move || {
            write_world_readable(&file, &text).map_err(|why| failure("write", &file, &why))
        })
    }

    /// Creates or replaces a file with `variables` that only `owner` can read.
    pub(super) fn write_secret(
        file: PathBuf,
        text: String,
        variables: &BTreeMap<String, String>,
        owner: Option<u32>,
    ) -> Self {
        let names = variables.keys().cloned().collect::<Vec<_>>().join(", ");
        Self::new(
            format!("# Write the private file {} with {names}", shell_quote_path(&file)),
            move || {
                let written = replace_file(&file, &text, |new| set_owner(new, owner));
                written.map_err(|why| failure("write", &file, &why))
            },
        )
    }

    /// Copies the contents of a file. The copy inherits the permissions of its directory.
    pub(super) fn copy(source: PathBuf, file: PathBuf) -> Self {
        Self::new(
            format!("# Copy {} to {}", shell_quote_path(&source), shell_quote_path(&file)),
            move || {
                let bytes = fs::read(&source)?;
                let temporary = file.with_extension("new");
                if fs::read(&file).is_ok_and(|old| old == bytes) {
                    return Ok(());
                }
                let copied =
                    fs::write(&temporary, bytes).and_then(|()| fs::rename(&temporary, &file));
                copied.map_err(|why| failure("write", &file, &why))
            },
        )
    }

    /// Creates a directory that, on Unix, only `owner` can enter.
    pub(super) fn private_directory(path: PathBuf, owner: Option<u32>) -> Self {
        Self::new(
            format!("# Create the private directory {}", shell_quote_path(&path)),
            move || {
                let created = create_directories(&path, 0o700).and_then(|()| {
                    if cfg!(unix) { set_owner(&File::open(&path)?, owner) } else { Ok(()) }
                });
                created.map_err(|why| failure("create", &path, &why))
            },
        )
    }

    /// Removes a file or a directory, if it exists.
    pub(super) fn remove(path: PathBuf) -> Self {
        Self::new(format!("# Remove {}", shell_quote_path(&path)), move || {
            match if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
                Err(why) if why.kind() != io::ErrorKind::NotFound => {
                    Err(failure("remove", &path, &why))
                }
                Ok(()) | Err(_) => Ok(()),
            }
        })
    }

    /// Adds advice to the step's error.
    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        let Self { description, action } = self;
        let hint = hint.into();
        Self::new(description, move || {
            action().map_err(|why| io::Error::other(format!("{why}\n{hint}")))
        })
    }

    /// Turns the step's error into a warning.
    pub(super) fn warn_on_failure(self) -> Self {
        let Self { description, action } = self;
        Self::new(description, move || {
            if let Err(why) = action() {
                log::write_stderr(&format!("warning: {why}"));
            }
            Ok(())
        })
    }

    pub(super) fn apply(self) -> io::Result<()> {
        (self.action)()
    }
}

/// Creates or atomically replaces a file that all users can read.
pub(in crate::commands) fn write_world_readable(file: &Path, text: &str) -> io::Result<()> {
    replace_file(file, text, |new| set_mode(new, 0o644))
}

/// Runs a program, and returns its standard output without surrounding whitespace.
pub(super) fn program_output(words: &[impl AsRef<str>]) -> io::Result<String> {
    let failed = |why: &str| io::Error::other(format!("{} failed: {why}", command_line(words)));
    let mut rest = words.iter().map(AsRef::<str>::as_ref);
    let output = Command::new(rest.next().unwrap_or_default()).args(rest).output();
    let output = output.map_err(|why| failed(&why.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().into());
    }
    Err(match String::from_utf8_lossy(&output.stderr).trim() {
        "" => failed(&output.status.to_string()),
        why => failed(why),
    })
}

/// Polls until `is_done`, for at most `timeout`. Returns whether the condition holds.
pub(super) fn wait_until(timeout: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let mut left = timeout;
    while !is_done() {
        let Some(rest) = left.checked_sub(POLL_INTERVAL) else { return false };
        left = rest;
        pause(POLL_INTERVAL);
    }
    true
}

#[expect(clippy::disallowed_methods, reason = "service managers report no event to wait for")]
pub(super) fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Joins words, quoted for a shell.
pub(super) fn command_line(words: &[impl AsRef<str>]) -> String {
    words
        .iter()
        .map(|word| shell_quote_path(Path::new(word.as_ref())))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Replaces a file atomically. The new file is private until `prepare` changes that.
fn replace_file(
    file: &Path,
    text: &str,
    prepare: impl Fn(&File) -> io::Result<()>,
) -> io::Result<()> {
    file.parent().map_or(Ok(()), |parent| create_directories(parent, 0o755))?;
    let temporary = file.with_file_name(format!(".pico-{}", std::process::id()));
    private::replace(file, &temporary, |new| {
        new.write_all(text.as_bytes()).and_then(|()| prepare(new))
    })
}

/// Creates a missing directory with `mode`, whatever the umask, and its parents for all to read.
fn create_directories(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() || path.as_os_str().is_empty() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), |parent| create_directories(parent, 0o755))?;
    DirBuilder::new().create(path)?;
    if cfg!(unix) { set_mode(&File::open(path)?, mode) } else { Ok(()) }
}

#[cfg_attr(not(unix), expect(clippy::unnecessary_wraps, reason = "only Unix has modes"))]
fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    #[cfg(unix)]
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode))?;
    #[cfg(not(unix))]
    let _ = (file, mode);
    Ok(())
}

#[cfg_attr(not(unix), expect(clippy::unnecessary_wraps, reason = "only Unix has user IDs"))]
fn set_owner(file: &File, owner: Option<u32>) -> io::Result<()> {
    #[cfg(unix)]
    std::os::unix::fs::fchown(file, owner, None)?;
    #[cfg(not(unix))]
    let _ = (file, owner);
    Ok(())
}

fn failure(verb: &str, path: &Path, why: &io::Error) -> io::Error {
    io::Error::other(format!("cannot {verb} {}: {why}", path.display()))
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);
