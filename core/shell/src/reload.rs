//! What is made of files, and made anew when they change.
//!
//! Somebody has to look again and again: watches of the system miss what Kubernetes does, which swaps
//! a link above the files.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

/// A value that some files say.
pub(crate) struct Reloaded<T> {
    files: Files,
    make: Make<T>,
    value: RwLock<T>,
    state: Mutex<State>,
}

/// Makes the value of the files, or says all that is wrong with them.
type Make<T> = Box<dyn Fn() -> Result<T, Vec<String>> + Send + Sync>;

/// Which files they are: one may name others.
type Files = Box<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

/// What the files held when they were looked at last, as hashes.
struct State {
    /// What the value was made of.
    taken: u64,
    /// What cannot be used, and whether people were told so.
    unusable: Option<(u64, bool)>,
}

/// What came of a look at the files, if anything did.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// They have changed, and so has the value.
    Taken,
    /// They have changed and cannot be used, for this reason: the value stays.
    Unusable(String),
}

impl<T: Clone> Reloaded<T> {
    /// What these files say, as `make` reads them; or all that is wrong with them.
    pub(crate) fn open(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, Vec<String>> + Send + Sync + 'static,
    ) -> Result<Self, Vec<String>> {
        Self::open_with(move || files.clone(), make)
    }

    /// The same of the files that `files` names, whenever it is asked.
    pub(crate) fn open_with(
        files: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
        make: impl Fn() -> Result<T, Vec<String>> + Send + Sync + 'static,
    ) -> Result<Self, Vec<String>> {
        let state = State { taken: hash(&files()), unusable: None };
        let value = RwLock::new(make()?);
        let (files, make) = (Box::new(files), Box::new(make));
        Ok(Self { files, make, value, state: Mutex::new(state) })
    }

    /// The same, where the files were read before, and this was their value then.
    pub(crate) fn known(
        value: T,
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, Vec<String>> + Send + Sync + 'static,
    ) -> Self {
        let state = Mutex::new(State { taken: 0, unusable: None });
        let (files, make) = (Box::new(move || files.clone()), Box::new(make));
        Self { files, make, value: RwLock::new(value), state }
    }

    /// A value that no file changes.
    pub(crate) fn fixed(value: T) -> Self {
        let state = State { taken: hash(&[]), unusable: None };
        let make = Box::new(|| Err(Vec::new()));
        Self {
            files: Box::new(Vec::new),
            make,
            value: RwLock::new(value),
            state: Mutex::new(state),
        }
    }

    /// What the files said last that could be used.
    pub(crate) fn get(&self) -> T {
        self.value.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Puts another value in its place, whatever the files say.
    pub(crate) fn set(&self, value: T) {
        *self.value.write().unwrap_or_else(PoisonError::into_inner) = value;
    }

    /// Looks whether the files have changed, and says so once.
    pub(crate) fn look(&self) -> Option<Change> {
        let mut state = self.state();
        let hash = hash(&(self.files)());
        if hash == state.taken {
            // They are as they were, of which people hear who were told otherwise.
            return state.unusable.take().is_some_and(|(_, told)| told).then_some(Change::Taken);
        }
        match (self.make)() {
            Ok(value) => {
                self.set(value);
                *state = State { taken: hash, unusable: None };
                Some(Change::Taken)
            }
            // Whoever renews them writes one file after the other: that is worth a second look.
            Err(wrong) => {
                let told = state.unusable.filter(|(seen, _)| *seen == hash).map(|(_, told)| told);
                state.unusable = Some((hash, told.is_some()));
                (told == Some(false)).then(|| Change::Unusable(wrong.join("; ")))
            }
        }
    }

    /// Whether the files could not be used when they were looked at last.
    pub(crate) fn is_unusable(&self) -> bool {
        self.state().unusable.is_some()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads a file, or says why it cannot be read. A pipe is read once, and says that for ever.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, String> {
    static PIPES: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, String>>> = Mutex::new(BTreeMap::new());
    if !file.metadata().is_ok_and(|is| !is.is_file() && !is.is_dir()) {
        return read_anew(file);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    pipes.entry(file.to_owned()).or_insert_with(|| read_anew(file)).clone()
}

fn read_anew(file: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let opened = File::open(file).map_err(|error| {
        let here = std::env::current_dir().ok().filter(|_| file.is_relative());
        let here = here.map(|here| format!(", looked for in {}", here.display()));
        format!("cannot be read: {error}{}", here.unwrap_or_default())
    })?;
    let read = opened.take(FILE_MAX).read_to_end(&mut bytes);
    read.map_err(|error| format!("cannot be read: {error}"))?;
    Ok(bytes)
}

fn hash(files: &[PathBuf]) -> u64 {
    let mut hash = DefaultHasher::new();
    for file in files {
        read(file).hash(&mut hash);
    }
    hash.finish()
}

/// How long changed files may go unseen.
pub(crate) const EVERY: Duration = Duration::from_secs(10);
/// Bytes of a file that are read.
const FILE_MAX: u64 = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn what_has_changed_is_taken_if_it_can_be_used() {
        let file = std::env::temp_dir().join(format!("pico-reloaded-{}", std::process::id()));
        let write = |text: &str| fs::write(&file, text).unwrap();
        let number = {
            let file = file.clone();
            move || {
                let text = String::from_utf8(read(&file).map_err(|why| vec![why])?).unwrap();
                text.parse::<u8>().map_err(|_| vec![format!("{text} is no number")])
            }
        };
        write("one");
        assert_eq!(Reloaded::open(vec![file.clone()], number.clone()).err().unwrap().len(), 1);
        write("1");
        let reloaded = Reloaded::open(vec![file.clone()], number).unwrap();
        assert_eq!((reloaded.look(), reloaded.get()), (None, 1));
        write("2");
        assert_eq!((reloaded.look(), reloaded.get()), (Some(Change::Taken), 2));
        write("half");
        let why = Change::Unusable("half is no number".into());
        assert_eq!([reloaded.look(), reloaded.look(), reloaded.look()], [None, Some(why), None]);
        assert_eq!((reloaded.get(), reloaded.is_unusable()), (2, true));
        write("2");
        assert_eq!([reloaded.look(), reloaded.look()], [Some(Change::Taken), None]);
        write("3");
        assert_eq!((reloaded.look(), reloaded.get()), (Some(Change::Taken), 3));
        assert!(!reloaded.is_unusable());
        fs::remove_file(&file).unwrap();
        assert_eq!((reloaded.look(), reloaded.get()), (None, 3));
        write("3");
        assert_eq!(reloaded.look(), None, "it was away for a moment");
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
        let reloaded = Reloaded::open(vec![file], make).unwrap();
        assert_eq!((reloaded.look(), reloaded.get()), (None, b"key".to_vec()));
    }

    #[test]
    fn a_fixed_value_changes_only_by_hand() {
        let fixed = Reloaded::fixed(1);
        assert_eq!((fixed.look(), fixed.get()), (None, 1));
        fixed.set(2);
        assert_eq!((fixed.look(), fixed.get()), (None, 2));
    }
}
