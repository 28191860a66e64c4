//! The file operations of the state directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Seek, Write};
#[cfg(unix)]
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The operations of [`std::fs`] that the state directory uses. The simulator implements them with
/// a disk that fails and loses power.
pub trait FileSystem {
    /// A file that is open for writing.
    type File: Write + Seek + std::fmt::Debug;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Fails if there is no file at `path`.
    fn check_exists(&self, path: &Path) -> io::Result<()>;
    /// Opens an existing file.
    fn open(&self, path: &Path) -> io::Result<Self::File>;
    /// Creates an empty file, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Self::File>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Atomically replaces the file `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes the contents of a file durable.
    fn sync_data(&self, file: &Self::File) -> io::Result<()>;
    /// Makes the contents and the metadata of a file durable.
    fn sync_all(&self, file: &Self::File) -> io::Result<()>;
    /// Makes the entries of a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
}

/// The operating system's files, in a directory that this process has locked.
#[derive(Debug)]
pub struct LockedDir {
    _lock: File,
}

/// The reason why a directory cannot be locked.
pub(super) struct LockError {
    pub(super) message: String,
    /// Whether another process holds the lock.
    pub(super) is_in_use: bool,
}

impl LockedDir {
    /// Locks the directory at `path`, creating it if necessary.
    pub(super) fn open(path: &Path) -> Result<Self, LockError> {
        let shown = path.display();
        let failure = |message| LockError { message, is_in_use: false };
        let lock = create_dir(path)
            .and_then(|()| private_open_options().create(true).open(path.join("lock")));
        let lock = lock.map_err(|error| failure(unwritable_error(path, &error)))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => LockError {
                message: format!(
                    "{shown} is in use by another process; give each node its own directory"
                ),
                is_in_use: true,
            },
            TryLockError::Error(error) => failure(format!("cannot lock {shown}: {error}")),
        })?;
        Ok(Self { _lock: lock })
    }
}

impl FileSystem for LockedDir {
    type File = File;

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn check_exists(&self, path: &Path) -> io::Result<()> {
        fs::metadata(path).map(drop)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        private_open_options().open(path)
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        private_open_options().create(true).truncate(true).open(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_data(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn sync_all(&self, file: &File) -> io::Result<()> {
        file.sync_all()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        sync_dir(path)
    }
}

/// Returns the error message for a directory that cannot be written.
pub(super) fn unwritable_error(path: &Path, error: &io::Error) -> String {
    let shown = path.display();
    format!("cannot write to {shown}: {error}; choose a directory that this user can write to")
}

/// Returns the options to open a file for writing that only its owner can access.
fn private_open_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    options.mode(0o600);
    options
}

fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    crate::sys::private::create_directory(path)?;
    sync_dir(&path.join(".."))
}

/// Makes the entries of a directory durable. Only Unix can open a directory for this.
pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}
