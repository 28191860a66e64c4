//! Values that are loaded from files and reloaded when the files change.
//!
//! Changes are detected by polling. File system watches would miss Kubernetes volume updates, which
//! swap a symlink in a parent directory.

use crate::sys::thread::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Duration;

/// A value loaded from one or more files, which is reloaded when they change.
pub(crate) struct Reloadable<T> {
    files: Vec<PathBuf>,
    loader: Loader<T>,
    value: RwLock<T>,
    state: Mutex<State>,
}

/// Loads the value from the files, or returns all errors found in them.
type Loader<T> = Box<dyn Fn() -> Result<T, Vec<String>> + Send + Sync>;

/// Content hashes of the files, used to detect changes.
struct State {
    /// The hash of the contents from which the current value was loaded, or `None` if the files
    /// have never loaded.
    loaded_hash: Option<u64>,
    /// The hash of contents that failed to load, and whether that failure has been reported.
    failed_hash: Option<(u64, bool)>,
}

/// A change detected while polling the files.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The files changed, and the value now matches them.
    Applied,
    /// The files changed but failed to load with this error. The previous value remains in effect.
    Invalid(String),
}

impl<T: Clone + 'static> Reloadable<T> {
    /// Loads a value from `files` using `make`, or returns all errors found in the files.
    pub(crate) fn open(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, Vec<String>> + Send + Sync + 'static,
    ) -> Result<Self, Vec<String>> {
        let state = State { loaded_hash: Some(hash_contents(&files)), failed_hash: None };
        let value = RwLock::new(make()?);
        Ok(Self { files, loader: Box::new(make), value, state: Mutex::new(state) })
    }

    /// Loads a value from one file. Errors start with the file's path.
    pub(crate) fn from_file(
        file: PathBuf,
        load: impl Fn(&Path) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let files = vec![file.clone()];
        let make = move || load(&file).map_err(|why| vec![format!("{}: {why}", file.display())]);
        Self::open(files, make).map_err(|errors| errors.concat())
    }

    /// Like [`Self::from_file`], but has the value `fallback` until the file loads. Also returns the
    /// error, which counts as reported.
    pub(crate) fn from_file_or(
        file: PathBuf,
        load: impl Fn(&Path) -> Result<T, String> + Send + Sync + 'static,
        fallback: T,
    ) -> (Self, Option<String>) {
        let files = vec![file.clone()];
        let hash = hash_contents(&files);
        let make = move || load(&file).map_err(|why| vec![format!("{}: {why}", file.display())]);
        let (value, error) = match make() {
            Ok(value) => (value, None),
            Err(errors) => (fallback, Some(errors.concat())),
        };
        let state = State {
            loaded_hash: error.is_none().then_some(hash),
            failed_hash: error.is_some().then_some((hash, true)),
        };
        let loader = Box::new(make);
        (Self { files, loader, value: RwLock::new(value), state: Mutex::new(state) }, error)
    }

    /// Returns whether the files have ever loaded.
    pub(crate) fn has_loaded(&self) -> bool {
        lock(&self.state).loaded_hash.is_some()
    }

    /// Wraps a value that is not backed by any file.
    pub(crate) fn fixed(value: T) -> Self {
        let state = State { loaded_hash: Some(hash_contents(&[])), failed_hash: None };
        let loader = Box::new(|| Err(Vec::new()));
        Self { files: Vec::new(), loader, value: RwLock::new(value), state: Mutex::new(state) }
    }

    /// Returns the most recent valid value.
    pub(crate) fn get(&self) -> T {
        self.value.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the value, regardless of the contents of the files.
    pub(crate) fn set(&self, value: T) {
        *self.value.write().unwrap_or_else(PoisonError::into_inner) = value;
    }

    /// Reloads the value if the files have changed. Each change is reported only once.
    pub(crate) fn reload_if_changed(&self) -> Option<Change> {
        let mut state = lock(&self.state);
        let hash = hash_contents(&self.files);
        if Some(hash) == state.loaded_hash {
            // The files again have the contents that the current value was loaded from. If a load
            // failure was reported in between, report that it is resolved.
            return state
                .failed_hash
                .take()
                .is_some_and(|(_, reported)| reported)
                .then_some(Change::Applied);
        }
        match (self.loader)() {
            Ok(value) => {
                self.set(value);
                *state = State { loaded_hash: Some(hash), failed_hash: None };
                Some(Change::Applied)
            }
            // Related files are usually updated one after another, so report a failure only when a
            // second poll finds the same contents.
            Err(errors) => {
                let reported = state
                    .failed_hash
                    .filter(|(seen, _)| *seen == hash)
                    .map(|(_, reported)| reported);
                state.failed_hash = Some((hash, reported.is_some()));
                (reported == Some(false)).then(|| Change::Invalid(errors.join("; ")))
            }
        }
    }

    /// Reloads the value if the files have changed, and passes it to `apply` or the error to
    /// `report`. Returns whether the files are invalid.
    pub(crate) fn poll(&self, apply: impl FnOnce(T), report: impl FnOnce(&str)) -> bool {
        match self.reload_if_changed() {
            Some(Change::Applied) => apply(self.get()),
            Some(Change::Invalid(why)) => report(&why),
            None => {}
        }
        self.is_unusable()
    }

    /// Returns whether the files failed to load at the last poll.
    pub(crate) fn is_unusable(&self) -> bool {
        lock(&self.state).failed_hash.is_some()
    }
}

/// Omits the value, which may be secret.
impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reloadable").finish_non_exhaustive()
    }
}

/// Reads a file, or returns an error message. A pipe can be read only once, so its result is cached
/// for the life of the process.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, String> {
    static PIPES: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, String>>> = Mutex::new(BTreeMap::new());
    if let Some(bytes) = super::draft::contents(file) {
        return Ok(bytes);
    }
    if !is_pipe_or_device(file) {
        return read_uncached(file);
    }
    let mut pipes = lock(&PIPES);
    pipes.entry(file.to_owned()).or_insert_with(|| read_uncached(file)).clone()
}

/// Returns whether the path is a pipe or a device, which may be readable only once.
pub(crate) fn is_pipe_or_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

fn read_uncached(file: &Path) -> Result<Vec<u8>, String> {
    let opened = File::open(file).map_err(|error| {
        let here = std::env::current_dir().ok().filter(|_| file.is_relative());
        let here = here.map(|here| format!("; the path is relative to {}", here.display()));
        format!("cannot be read: {error}{}", here.unwrap_or_default())
    })?;
    read_all(opened, FILE_MAX).map_err(|error| format!("cannot be read: {error}"))
}

/// Reads `source` to its end. Fails if it has more than `max_bytes`, a multiple of 1 KiB, because
/// a truncated file can look valid and lack a restriction.
pub fn read_all(source: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = source.take(max_bytes + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() > 0 {
        return Ok(bytes);
    }
    let (number, unit) =
        if max_bytes < 1 << 20 { (max_bytes >> 10, "KiB") } else { (max_bytes >> 20, "MiB") };
    let why = format!("the file is too large: the limit is {number} {unit}");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, why))
}

fn hash_contents(files: &[PathBuf]) -> u64 {
    let mut hash = DefaultHasher::new();
    for file in files {
        let Ok(entries) = file.read_dir() else {
            read(file).hash(&mut hash);
            continue;
        };
        // A directory of CAs can have hundreds of files, so compare only their metadata.
        let stamp = |path: PathBuf| {
            let stamp = path.metadata().ok().map(|file| (file.len(), file.modified().ok()));
            (path, stamp)
        };
        let stamps: BTreeMap<_, _> = entries.flatten().map(|entry| stamp(entry.path())).collect();
        stamps.hash(&mut hash);
    }
    hash.finish()
}

/// The interval at which files are polled for changes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum size of a file in bytes.
pub(crate) const FILE_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn changed_file_is_reloaded_only_if_valid() {
        let file = std::env::temp_dir().join(format!("pico-reloaded-{}", std::process::id()));
        let write = |text: &str| fs::write(&file, text).unwrap();
        let number = {
            let file = file.clone();
            move || {
                let text = String::from_utf8(read(&file).map_err(|why| vec![why])?).unwrap();
                text.parse::<u8>().map_err(|_| vec![format!("{text} is not a number")])
            }
        };
        write("one");
        assert_eq!(Reloadable::open(vec![file.clone()], number.clone()).err().unwrap().len(), 1);
        write("1");
        let reloaded = Reloadable::open(vec![file.clone()], number).unwrap();
        assert_eq!((reloaded.reload_if_changed(), reloaded.get()), (None, 1));
        write("2");
        assert_eq!((reloaded.reload_if_changed(), reloaded.get()), (Some(Change::Applied), 2));
        write("half");
        let why = Change::Invalid("half is not a number".into());
        assert_eq!(
            [
                reloaded.reload_if_changed(),
                reloaded.reload_if_changed(),
                reloaded.reload_if_changed()
            ],
            [None, Some(why), None]
        );
        assert_eq!((reloaded.get(), reloaded.is_unusable()), (2, true));
        write("2");
        assert_eq!(
            [reloaded.reload_if_changed(), reloaded.reload_if_changed()],
            [Some(Change::Applied), None]
        );
        write("3");
        assert_eq!((reloaded.reload_if_changed(), reloaded.get()), (Some(Change::Applied), 3));
        assert!(!reloaded.is_unusable());
        fs::remove_file(&file).unwrap();
        assert_eq!((reloaded.reload_if_changed(), reloaded.get()), (None, 3));
        write("3");
        assert_eq!(reloaded.reload_if_changed(), None, "a briefly missing file is not reported");
        fs::remove_file(&file).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_pipe_is_read_once() {
        use std::{io::Write as _, os::fd::AsRawFd as _};
        let (from, mut to) = std::io::pipe().unwrap();
        to.write_all(b"key").unwrap();
        drop(to);
        let file = PathBuf::from(format!("/dev/fd/{}", from.as_raw_fd()));
        let make = {
            let file = file.clone();
            move || read(&file).map_err(|why| vec![why])
        };
        let reloaded = Reloadable::open(vec![file], make).unwrap();
        assert_eq!((reloaded.reload_if_changed(), reloaded.get()), (None, b"key".to_vec()));
    }

    #[test]
    fn input_over_the_size_limit_is_rejected() {
        assert_eq!(read_all(io::repeat(b'#').take(1024), 1024).unwrap().len(), 1024);
        let error = read_all(io::repeat(b'#').take(1025), 1024).unwrap_err();
        assert!(error.to_string().ends_with("the limit is 1 KiB"), "{error}");
        #[cfg(unix)]
        assert!(read(Path::new("/dev/zero")).unwrap_err().ends_with("the limit is 64 MiB"));
    }

    #[test]
    fn new_file_in_a_watched_directory_triggers_a_reload() {
        let dir = std::env::temp_dir().join(format!("pico-reloaded-dir-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let reloaded = Reloadable::open(vec![dir.clone()], || Ok(())).unwrap();
        assert_eq!(reloaded.reload_if_changed(), None);
        fs::write(dir.join("ca.pem"), "new").unwrap();
        assert_eq!(reloaded.reload_if_changed(), Some(Change::Applied));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn fixed_value_is_not_reloaded_but_can_be_set() {
        let fixed = Reloadable::fixed(1);
        assert_eq!((fixed.reload_if_changed(), fixed.get()), (None, 1));
        fixed.set(2);
        assert_eq!((fixed.reload_if_changed(), fixed.get()), (None, 2));
    }
}
