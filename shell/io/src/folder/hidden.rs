//! The files that no folder serves, because the settings of this process name them.
//!
//! The list belongs to the process and only grows. A file that a reload has dropped from the
//! settings, or that a rejected configuration names, still contains its secrets.

use crate::parse::file_name::expand_home;
use crate::sys::thread::lock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::Metadata;
use std::path::{self, Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

/// The hidden files at one moment.
///
/// The paths cover a file that is replaced after this moment. The IDs cover hard links, and the
/// other spellings that a file system accepts for a name.
#[derive(Default)]
pub(crate) struct HiddenFiles {
    /// Canonical paths, in lowercase.
    paths: BTreeSet<String>,
    current_ids: BTreeSet<FileId>,
    /// The files that have had a hidden path, such as a log before its rotation.
    versions: BTreeSet<Version>,
}

/// Identifies an existing file, under all of its names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileId(u128, u128);

/// Identifies a file even after its deletion, when a new file can get the same ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    id: FileId,
    created: Option<SystemTime>,
}

/// What a hidden path leads to, with the modification time if that is a directory.
type Stamp = Option<(Version, Option<SystemTime>)>;

/// Hides a file, or a directory and the files in it. The path need not exist yet.
pub(crate) fn hide(path: &Path) {
    let path = expand_home(path);
    let path = path::absolute(&path).unwrap_or(path);
    record(&path, path.metadata().ok().as_ref());
}

impl HiddenFiles {
    /// Returns what the hidden paths lead to now. This is called very often, so it resolves the
    /// paths again only if one of them leads to another file, or a directory has other entries.
    pub(crate) fn current() -> Arc<Self> {
        static CACHE: Mutex<Option<(Vec<Stamp>, Arc<HiddenFiles>)>> = Mutex::new(None);
        // Do not hold a lock while the disk is slow.
        let named: Vec<_> = lock(&NAMED).keys().cloned().collect();
        let stamps: Vec<Stamp> = named.iter().map(|path| stamp(path)).collect();
        if let Some((cached, hidden)) = &*lock(&CACHE)
            && *cached == stamps
        {
            return Arc::clone(hidden);
        }
        let hidden = Arc::new(Self::resolve(named));
        *lock(&CACHE) = Some((stamps, Arc::clone(&hidden)));
        hidden
    }

    fn resolve(named: Vec<PathBuf>) -> Self {
        let mut hidden = Self::default();
        for path in named {
            record(&path, hidden.add(&path).as_ref());
            for entry in path.read_dir().into_iter().flatten().flatten() {
                hidden.add(&entry.path());
            }
        }
        hidden.versions = lock(&NAMED).values().flatten().copied().collect();
        hidden
    }

    /// Returns whether a canonical path is hidden, or is directly in a hidden directory.
    pub(crate) fn has_path(&self, path: &Path) -> bool {
        path.ancestors().take(2).any(|path| self.paths.contains(&fold_case(path)))
    }

    /// Returns whether a file is hidden, whatever its name.
    pub(super) fn has_file(&self, metadata: &Metadata) -> bool {
        let version = Version::of(metadata);
        self.current_ids.contains(&version.id) || self.versions.contains(&version)
    }

    fn add(&mut self, path: &Path) -> Option<Metadata> {
        // The file itself can be missing, or be a link that is about to be replaced.
        if let (Some(parent), Some(name)) = (path.parent(), path.file_name())
            && let Ok(parent) = parent.canonicalize()
        {
            self.paths.insert(fold_case(&parent.join(name)));
        }
        let metadata = path.metadata().ok()?;
        self.current_ids.insert(Version::of(&metadata).id);
        if let Ok(target) = path.canonicalize() {
            self.paths.insert(fold_case(&target));
        }
        Some(metadata)
    }
}

impl Version {
    pub(super) fn of(metadata: &Metadata) -> Self {
        // Without a creation time, a renamed file is recognized only if it has not changed.
        let created = metadata.created().or_else(|_| metadata.modified()).ok();
        Self { id: FileId::of(metadata), created }
    }
}

impl FileId {
    #[cfg(unix)]
    fn of(metadata: &Metadata) -> Self {
        use std::os::unix::fs::MetadataExt as _;
        Self(metadata.dev().into(), metadata.ino().into())
    }

    /// The standard library has no stable file IDs here, but hard links share these values.
    #[cfg(windows)]
    fn of(metadata: &Metadata) -> Self {
        use std::os::windows::fs::MetadataExt as _;
        let times =
            (u128::from(metadata.creation_time()) << 64) | u128::from(metadata.last_write_time());
        Self(times, metadata.file_size().into())
    }
}

fn stamp(path: &Path) -> Stamp {
    let metadata = path.metadata().ok()?;
    Some((Version::of(&metadata), metadata.modified().ok().filter(|_| metadata.is_dir())))
}

/// Adds a path to the list, and remembers the file that it leads to.
fn record(path: &Path, metadata: Option<&Metadata>) {
    let mut named = lock(&NAMED);
    let versions = named.entry(path.into()).or_default();
    let Some(version) = metadata.map(Version::of) else { return };
    // A file that has changed in place must not push the earlier files out.
    versions.retain(|known| known.id != version.id);
    if versions.len() == VERSIONS_MAX {
        versions.pop_front();
    }
    versions.push_back(version);
}

fn fold_case(path: &Path) -> String {
    path.to_string_lossy().to_lowercase()
}

/// The hidden paths, each with the latest files that it has led to.
static NAMED: Mutex<BTreeMap<PathBuf, VecDeque<Version>>> = Mutex::new(BTreeMap::new());

/// The number of files to remember for one path, which is two months of daily log rotation.
const VERSIONS_MAX: usize = 64;

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::fs::{self, File};

    #[test]
    fn cached_list_follows_every_change_of_the_hidden_paths() {
        let folder = std::env::temp_dir().join(format!("pico-hidden-{}", std::process::id()));
        let path = |name: &str| folder.join(name);
        let is_hidden =
            |name: &str| HiddenFiles::current().has_file(&path(name).metadata().unwrap());
        fs::create_dir_all(path("profiles")).unwrap();
        // The next change of the directory must not fall into the same tick of the clock.
        File::open(path("profiles")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        hide(&path("token"));
        hide(&path("profiles"));
        // A missing file appears, is replaced, and a directory gets an entry.
        for (name, hidden) in [("first", "token"), ("second", "token"), ("third", "profiles/a")] {
            fs::write(path(name), name).unwrap();
            assert!(!is_hidden(name), "{name}");
            fs::hard_link(path(name), path("new")).unwrap();
            fs::rename(path("new"), path(hidden)).unwrap();
            assert!(is_hidden(name) && is_hidden("first"), "{name}");
        }
        fs::write(path("users"), "").unwrap();
        assert!(!is_hidden("users"));
        hide(&path("users"));
        assert!(is_hidden("users"));
        fs::remove_dir_all(&folder).unwrap();
    }
}
