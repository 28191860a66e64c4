//! Values that are loaded from files and reloaded when the files change.

use crate::sys::file_watch::FileWatch;
use crate::sys::thread::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

/// A value loaded from one or more files, which is reloaded when they change.
pub(crate) struct Reloadable<T> {
    value: RwLock<T>,
    state: Mutex<State<T>>,
}

/// Loads the value from the files, or returns all errors found in them.
type Loader<T> = Box<dyn Fn() -> Result<T, Vec<String>> + Send + Sync>;

/// Returns the current value with the restrictions that an incomplete file adds, if it adds any.
type Tightener<T> = Box<dyn Fn(T) -> Option<T> + Send + Sync>;

struct State<T> {
    loader: Loader<T>,
    tightener: Option<Tightener<T>>,
    watch: FileWatch,
    /// Whether the value has ever been loaded from the files.
    has_loaded: bool,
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
    pub(crate) fn open<E: fmt::Display>(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, Vec<E>> + Send + Sync + 'static,
    ) -> Result<Self, Vec<E>> {
        let watch = FileWatch::before_first_load(files);
        let value = RwLock::new(make()?);
        let loader: Loader<T> =
            Box::new(move || make().map_err(|errors| errors.iter().map(E::to_string).collect()));
        let state = State { loader, tightener: None, watch, has_loaded: true };
        Ok(Self { value, state: Mutex::new(state) })
    }

    /// Like [`Self::open`], for a value that any state of the files has.
    pub(crate) fn infallible(
        files: Vec<PathBuf>,
        make: impl Fn() -> T + Send + Sync + 'static,
    ) -> Self {
        Self::open::<String>(files, move || Ok(make())).expect("the loader returns no error")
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
        let mut watch = FileWatch::before_first_load(vec![file.clone()]);
        let make = move || load(&file).map_err(|why| vec![format!("{}: {why}", file.display())]);
        let (value, error) = match make() {
            Ok(value) => (value, None),
            Err(errors) => (fallback, Some(errors.concat())),
        };
        watch.record(error.as_deref());
        let state =
            State { loader: Box::new(make), tightener: None, watch, has_loaded: error.is_none() };
        (Self { value: RwLock::new(value), state: Mutex::new(state) }, error)
    }

    /// Lets files that never stop changing add restrictions, which `tighten` must not remove.
    pub(crate) fn set_tightener(&self, tighten: impl Fn(T) -> Option<T> + Send + Sync + 'static) {
        lock(&self.state).tightener = Some(Box::new(tighten));
    }

    /// Returns whether the files have ever loaded.
    pub(crate) fn has_loaded(&self) -> bool {
        lock(&self.state).has_loaded
    }

    /// Wraps a value that is not backed by any file.
    pub(crate) fn fixed(value: T) -> Self {
        let watch = FileWatch::before_first_load(Vec::new());
        let state = State {
            loader: Box::new(|| Err(Vec::new())),
            tightener: None,
            watch,
            has_loaded: true,
        };
        Self { value: RwLock::new(value), state: Mutex::new(state) }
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
        let state = &mut *lock(&self.state);
        let Some(result) = state.watch.poll(&state.loader) else {
            let tighten = state.tightener.as_ref().filter(|_| state.watch.take_overdue())?;
            self.set(tighten(self.get())?);
            return Some(Change::Applied);
        };
        match result {
            Ok(value) => {
                self.set(value);
                state.watch.record(None);
                state.has_loaded = true;
                Some(Change::Applied)
            }
            Err(errors) => {
                let why = errors.join("; ");
                state.watch.record(Some(&why)).then_some(Change::Invalid(why))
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

    /// Returns whether the files failed to load at the last attempt.
    pub(crate) fn is_unusable(&self) -> bool {
        lock(&self.state).watch.has_failed()
    }
}

/// Omits the value, which may be secret.
impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reloadable").finish_non_exhaustive()
    }
}

/// Reads a file that can be a long list, or returns an error message.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, String> {
    read_at_most(file, FILE_MAX)
}

/// Like [`read`], with another size limit. A pipe can be read only once, so its result is cached
/// for the life of the process.
pub(crate) fn read_at_most(file: &Path, max_bytes: u64) -> Result<Vec<u8>, String> {
    static PIPES: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, String>>> = Mutex::new(BTreeMap::new());
    if let Some(bytes) = super::draft::contents(file) {
        return Ok(bytes);
    }
    if !is_pipe_or_device(file) {
        return read_uncached(file, max_bytes);
    }
    let mut pipes = lock(&PIPES);
    pipes.entry(file.to_owned()).or_insert_with(|| read_uncached(file, max_bytes)).clone()
}

/// Returns whether the path is a pipe or a device, which may be readable only once.
pub(crate) fn is_pipe_or_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

fn read_uncached(file: &Path, max_bytes: u64) -> Result<Vec<u8>, String> {
    let opened = File::open(file).map_err(|error| {
        let here = std::env::current_dir().ok().filter(|_| file.is_relative());
        let here = here.map(|here| format!("; the path is relative to {}", here.display()));
        format!("cannot be read: {error}{}", here.unwrap_or_default())
    })?;
    read_file(&opened, max_bytes).map_err(|error| format!("cannot be read: {error}"))
}

/// Like [`read_all`], but refuses a regular file that is too large without reading it.
pub fn read_file(file: &File, max_bytes: u64) -> io::Result<Vec<u8>> {
    match file.metadata().ok().filter(Metadata::is_file).map(|metadata| metadata.len()) {
        Some(size) if size > max_bytes => Err(too_large(max_bytes)),
        size => read_sized(file, size.unwrap_or(max_bytes), max_bytes),
    }
}

/// Reads `source` to its end. Fails if it has more than `max_bytes`, a multiple of 1 KiB, because
/// a truncated file can look valid and lack a restriction.
pub fn read_all(source: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    read_sized(source, max_bytes, max_bytes)
}

fn read_sized(source: impl Read, expected_bytes: u64, max_bytes: u64) -> io::Result<Vec<u8>> {
    // Unused capacity occupies no memory, whereas a buffer that grows is copied.
    let mut bytes = Vec::with_capacity(usize::try_from(expected_bytes + 1).unwrap_or(0));
    let mut source = source.take(max_bytes + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 {
        return Err(too_large(max_bytes));
    }
    bytes.shrink_to_fit();
    Ok(bytes)
}

fn too_large(max_bytes: u64) -> io::Error {
    let (number, unit) =
        if max_bytes < 1 << 20 { (max_bytes >> 10, "KiB") } else { (max_bytes >> 20, "MiB") };
    let why = format!(
        "the file is too large: the limit is {number} {unit}; check that it is the right file, or \
         shorten it"
    );
    io::Error::new(io::ErrorKind::FileTooLarge, why)
}

/// Maximum size in bytes of a file of users, networks or revocations. Input that exceeds any limit
/// must be refused within 100 MiB of memory, which leaves room for only one copy of such a file.
pub(crate) const FILE_MAX: u64 = 64 << 20;
/// Maximum size of a YAML file in bytes. The parser copies a value before its length is known.
pub(crate) const YAML_FILE_MAX: u64 = FILE_MAX / 2;
/// Maximum size of a file of keys or certificates in bytes, about 30 times a system's CA bundle.
pub const KEY_FILE_MAX: u64 = 8 << 20;
/// Maximum size of a token, a profile or another secret file in bytes.
pub const SECRET_FILE_MAX: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::file_watch::assume_complete;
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
        let reload = || (assume_complete(|| reloaded.reload_if_changed()), reloaded.get());
        assert_eq!(reload(), (None, 1));
        write("2");
        assert_eq!(reload(), (Some(Change::Applied), 2));
        write("half");
        let why = Change::Invalid("half is not a number".into());
        assert_eq!([reload(), reload()], [(Some(why), 2), (None, 2)]);
        assert!(reloaded.is_unusable());
        write("2");
        assert_eq!([reload(), reload()], [(Some(Change::Applied), 2), (None, 2)]);
        assert!(!reloaded.is_unusable());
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
        assert!(error.to_string().contains("the limit is 1 KiB"), "{error}");
        #[cfg(unix)]
        assert!(read(Path::new("/dev/zero")).unwrap_err().contains("the limit is 64 MiB"));
    }

    #[test]
    fn new_file_in_a_watched_directory_triggers_a_reload() {
        let dir = std::env::temp_dir().join(format!("pico-reloaded-dir-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let reloaded = Reloadable::open::<String>(vec![dir.clone()], || Ok(())).unwrap();
        assert_eq!(reloaded.reload_if_changed(), None);
        fs::write(dir.join("ca.pem"), "new").unwrap();
        assert_eq!(assume_complete(|| reloaded.reload_if_changed()), Some(Change::Applied));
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
