//! Access to the files below a folder, and to nothing else.

use super::hidden::{HiddenFiles, Version};
use super::target::is_servable_name;
#[cfg(windows)]
use super::windows::{is_hidden, open_below};
use std::ffi::OsStr;
use std::fs::{DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A folder at one moment.
#[derive(Clone)]
pub(super) struct Root {
    /// The canonical path.
    path: PathBuf,
    metadata: Metadata,
    hidden: Arc<HiddenFiles>,
}

/// A regular file or a directory that may be served.
pub(super) struct ServableEntry {
    /// The canonical path.
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
}

/// A regular file that may be served.
pub(super) struct OpenFile {
    pub(super) file: File,
    pub(super) location: Location,
}

/// Where an [`OpenFile`] was found.
pub(super) struct Location {
    root: PathBuf,
    below: PathBuf,
    /// The version alone is ambiguous: a new file can reuse the inode, and have the same times.
    revision: (Version, i128),
}

impl Root {
    /// Resolves the configured path. This must happen after a request has arrived, because a build
    /// or a deployment may have replaced the folder. The root of the file system is never served.
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let metadata = path.metadata()?;
        if path.parent().is_none() || !metadata.is_dir() {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(Self { path, metadata, hidden: HiddenFiles::current() })
    }

    /// Looks up the path that consists of `names`.
    pub(super) fn find(&self, names: &[String]) -> io::Result<ServableEntry> {
        let top = ServableEntry { metadata: self.metadata.clone(), path: self.path.clone() };
        names.iter().try_fold(top, |parent, name| self.find_child(&parent, name))
    }

    /// Looks up an entry of a directory. A symbolic link is followed only to a visible path below
    /// the folder. Anything that must not be served is reported as missing.
    pub(super) fn find_child(
        &self,
        parent: &ServableEntry,
        name: &str,
    ) -> io::Result<ServableEntry> {
        let path = parent.path.join(name);
        let metadata = path.symlink_metadata()?;
        self.check_child(parent, name, path, metadata)
    }

    /// Like [`find_child`](Self::find_child), but saves the lookup of the directory.
    pub(super) fn find_listed(
        &self,
        parent: &ServableEntry,
        name: &str,
        entry: &DirEntry,
    ) -> io::Result<ServableEntry> {
        self.check_child(parent, name, entry.path(), entry.metadata()?)
    }

    fn check_child(
        &self,
        parent: &ServableEntry,
        name: &str,
        mut path: PathBuf,
        mut metadata: Metadata,
    ) -> io::Result<ServableEntry> {
        // Windows has short names, such as `GIT~1` for `.git`.
        if metadata.is_symlink() || cfg!(windows) {
            // The error could reveal something about a path outside the folder.
            path = path.canonicalize().map_err(|_| ErrorKind::NotFound)?;
            metadata = path.symlink_metadata()?;
        }
        #[cfg(windows)]
        if is_hidden(&path, &metadata) {
            return Err(ErrorKind::NotFound.into());
        }
        let is_visible_at = |(depth, name): (usize, &OsStr)| {
            name.to_str().is_some_and(|name| is_servable_name(name, depth == 0))
        };
        let is_inside = path
            .strip_prefix(&self.path)
            .is_ok_and(|below| below.iter().enumerate().all(is_visible_at));
        let is_served = is_servable_name(name, parent.path == self.path)
            && is_inside
            && !self.hidden.has_path(&path)
            && !self.hidden.has_file(&metadata)
            && (metadata.is_file() || metadata.is_dir());
        if is_served {
            Ok(ServableEntry { path, metadata })
        } else {
            Err(ErrorKind::NotFound.into())
        }
    }

    /// Looks up the regular file `name` in the directory that consists of `names`.
    pub(super) fn find_file(&self, names: &[String], name: &str) -> Option<ServableEntry> {
        self.find_child(&self.find(names).ok()?, name).ok().filter(|found| found.metadata.is_file())
    }

    /// Opens a regular file, and returns its current metadata.
    pub(super) fn open(&self, found: &ServableEntry) -> io::Result<(OpenFile, Metadata)> {
        let below = found.path.strip_prefix(&self.path).map_err(|_| ErrorKind::NotFound)?;
        let file = open_below(&self.path, below)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() || self.hidden.has_file(&metadata) {
            return Err(ErrorKind::NotFound.into());
        }
        let location = Location {
            root: self.path.clone(),
            below: below.to_owned(),
            revision: revision(&metadata),
        };
        Ok((OpenFile { file, location }, metadata))
    }
}

impl Location {
    /// Opens the file again. Fails if it has changed, or another file has taken its place.
    pub(super) fn reopen(&self) -> io::Result<File> {
        let file = open_below(&self.root, &self.below)?;
        if revision(&file.metadata()?) != self.revision {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(file)
    }
}

fn revision(metadata: &Metadata) -> (Version, i128) {
    (Version::of(metadata), change_time(metadata))
}

/// Returns when a file last changed, in nanoseconds. Reproducible builds give all files the same
/// modification time, so this is the inode's change time.
#[cfg(unix)]
pub(super) fn change_time(metadata: &Metadata) -> i128 {
    use std::os::unix::fs::MetadataExt as _;
    i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec())
}

/// Returns when a file was last modified, in nanoseconds.
#[cfg(not(unix))]
pub(super) fn change_time(metadata: &Metadata) -> i128 {
    let modified = metadata.modified().ok().and_then(|time| jiff::Timestamp::try_from(time).ok());
    modified.unwrap_or_default().as_nanosecond()
}

/// Opens a path that had no symbolic links when it was checked. If a part of it has since become a
/// link, this fails. If the file has become a FIFO, this does not block.
#[cfg(unix)]
fn open_below(root: &Path, below: &Path) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags, open, openat};
    let flags =
        OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let top = open(root, flags, Mode::empty())?;
    let file =
        below.iter().try_fold(top, |parent, name| openat(parent, name, flags, Mode::empty()));
    Ok(file?.into())
}
