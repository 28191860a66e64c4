//! Decides when a file that another program writes is complete, and may take effect.
//!
//! The beginning of a file can be valid, yet lack a password or a ban. A file therefore counts as
//! complete only once it has been unchanged for 2 s.
//!
//! Changes are detected by polling paths. File system watches would miss Kubernetes volume updates,
//! which swap a symlink in a parent directory.

use super::clock::system_now;
use super::reload::{FILE_MAX, is_pipe_or_device, read};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Files that are loaded together, whenever they have changed and are complete.
pub(crate) struct FileWatch {
    files: Vec<PathBuf>,
    last_poll: Option<Instant>,
    /// The hash of the metadata at the last poll.
    metadata: Option<u64>,
    /// The hash of the contents, if they have been read since the metadata changed.
    contents: Option<u64>,
    /// When to read the contents, unless the metadata changes first.
    next_read: Instant,
    /// Since when the files have kept changing.
    changing_since: Option<Instant>,
    /// The hash of the contents that were last loaded, successfully or not.
    loaded: Option<u64>,
    /// The contents for which the last load failed, and its error.
    failure: Option<(Option<u64>, String)>,
}

/// How [`read_complete`] treats a file that is being written.
#[derive(Clone, Copy)]
enum Policy {
    /// Reads the file as it is, for a command that only inspects it.
    Ignore,
    /// Reads the file as it is, because SIGHUP has declared all files complete.
    AssumeComplete,
    /// Waits for the file until this time, and then fails.
    WaitUntil(Instant),
    /// Fails, as it has before during the current load.
    TimedOut,
}

thread_local! {
    /// Loaders open the files that a file names, at any depth, so this is not a parameter.
    static POLICY: Cell<Policy> = const { Cell::new(Policy::Ignore) };
}

impl FileWatch {
    /// Watches files whose current contents still have to be loaded.
    pub(crate) fn new(files: Vec<PathBuf>) -> Self {
        Self {
            files,
            last_poll: None,
            metadata: None,
            contents: None,
            next_read: system_now(),
            changing_since: None,
            loaded: None,
            failure: None,
        }
    }

    /// Watches files that the caller is about to load.
    pub(crate) fn before_first_load(files: Vec<PathBuf>) -> Self {
        let metadata = Some(hash_metadata(&files));
        let contents = Some(hash_contents(&files));
        let last_poll = Some(system_now());
        Self { last_poll, metadata, contents, loaded: contents, ..Self::new(files) }
    }

    /// Calls `load` if the files are complete, and have changed or have [failed](Self::record) to
    /// load. Discards the result if a file was written meanwhile, so `load` must not apply it.
    pub(crate) fn poll<T>(&mut self, load: impl FnOnce() -> T) -> Option<T> {
        self.poll_at(system_now(), load)
    }

    /// Records the error of a load, or `None` for a success. Returns `false` if the previous load
    /// had the same contents and the same error, which need not be reported again.
    ///
    /// A failed load is repeated, because its cause can be in a file that these files name.
    pub(crate) fn record(&mut self, error: Option<&str>) -> bool {
        let failure = error.map(|why| (self.loaded, why.to_owned()));
        let is_new = failure.is_none() || failure != self.failure;
        self.failure = failure;
        is_new
    }

    /// Returns `true`, once in each [`READ_INTERVAL`], while the files change too often to count as
    /// complete. The next complete contents are then loaded even if they were loaded before.
    pub(crate) fn take_overdue(&mut self) -> bool {
        let Some(now) = self.last_poll else { return false };
        let is_overdue =
            self.changing_since.take_if(|since| *since + READ_INTERVAL <= now).is_some();
        if is_overdue {
            self.loaded = None;
        }
        is_overdue
    }

    /// Returns whether the last load has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    fn poll_at<T>(&mut self, now: Instant, load: impl FnOnce() -> T) -> Option<T> {
        let is_forced = matches!(POLICY.get(), Policy::AssumeComplete);
        let metadata = hash_metadata(&self.files);
        let was_watched = self.last_poll.replace(now).is_some_and(|at| now < at + READ_INTERVAL);
        if self.metadata.replace(metadata) != Some(metadata) {
            // A modification time can be wrong, so it only dates a change that no poll could see.
            let is_recent = was_watched || self.files.iter().any(|file| is_recently_written(file));
            self.next_read = if is_recent { now + SETTLE_TIME } else { now };
            self.contents = None;
            self.changing_since.get_or_insert(now);
        }
        if now < self.next_read && !is_forced {
            return None;
        }
        self.changing_since = None;
        let contents = hash_contents(&self.files);
        let has_changed = self.contents.replace(contents).is_some_and(|old| old != contents);
        if has_changed && !is_forced {
            self.next_read = now + SETTLE_TIME;
            return None;
        }
        self.next_read = now + READ_INTERVAL;
        if self.loaded == Some(contents) && !self.has_failed() {
            return None;
        }
        let policy = if is_forced { Policy::AssumeComplete } else { Policy::WaitUntil(now) };
        let (result, policy) = with_policy(policy, load);
        if matches!(policy, Policy::TimedOut) || hash_metadata(&self.files) != metadata {
            self.next_read = now + SETTLE_TIME;
            return None;
        }
        self.loaded = Some(contents);
        Some(result)
    }
}

/// Calls `load`, which starts a node or an agent, and lets it wait for the configuration, lists and
/// rules that are being written. A starting process has no previous contents to keep in effect.
pub fn wait_for_writers<T>(load: impl FnOnce() -> T) -> T {
    with_policy(Policy::WaitUntil(system_now() + STARTUP_WAIT_MAX), load).0
}

/// Calls `poll`, in which all changes of files take effect immediately.
pub(crate) fn assume_complete<T>(poll: impl FnOnce() -> T) -> T {
    with_policy(Policy::AssumeComplete, poll).0
}

/// Reads a file whose beginning could admit more clients than the whole file. Unlike a poll, this
/// also covers the first load of the file.
pub(crate) fn read_complete(file: &Path) -> Result<Vec<u8>, String> {
    read_when_complete(file, || read(file))
}

/// Like [`read_complete`], with another function that reads `file`.
pub(crate) fn read_when_complete<T>(
    file: &Path,
    read: impl Fn() -> Result<T, String>,
) -> Result<T, String> {
    loop {
        let contents = read();
        let deadline = match POLICY.get() {
            Policy::Ignore | Policy::AssumeComplete => return contents,
            _ if !is_recently_written(file) => return contents,
            Policy::WaitUntil(deadline) => deadline,
            Policy::TimedOut => system_now(),
        };
        while is_recently_written(file) {
            if system_now() >= deadline {
                POLICY.set(Policy::TimedOut);
                return Err("is still being written; it must be unchanged for 2 s".into());
            }
            #[expect(clippy::disallowed_methods, reason = "no event marks the end of a write")]
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Returns the result of `run`, and the policy that it ended with.
fn with_policy<T>(policy: Policy, run: impl FnOnce() -> T) -> (T, Policy) {
    let outer = POLICY.replace(policy);
    let result = run();
    (result, POLICY.replace(outer))
}

fn is_recently_written(file: &Path) -> bool {
    let Ok(metadata) = file.metadata() else { return false };
    let Ok(modified) = metadata.modified() else { return false };
    // The clock of a file server can be ahead.
    let distance = modified.elapsed().unwrap_or_else(|ahead| ahead.duration());
    metadata.is_file() && distance < SETTLE_TIME
}

/// Hashes what a write, a rename or a swapped symlink changes, without reading the files.
fn hash_metadata(files: &[PathBuf]) -> u64 {
    let mut hash = DefaultHasher::new();
    for file in files {
        let metadata = file.metadata().ok().filter(|found| found.is_file() || found.is_dir());
        metadata.as_ref().map(|found| (found.len(), found.modified().ok())).hash(&mut hash);
        // A writer can keep the size and restore the modification time, but not the change time.
        #[cfg(unix)]
        if let Some(found) = metadata {
            use std::os::unix::fs::MetadataExt as _;
            (found.dev(), found.ino(), found.ctime(), found.ctime_nsec()).hash(&mut hash);
        }
    }
    hash.finish()
}

fn hash_contents(files: &[PathBuf]) -> u64 {
    let mut hash = DefaultHasher::new();
    for file in files {
        if let Ok(entries) = file.read_dir() {
            // A directory of CAs can have hundreds of files, so compare only their metadata.
            let paths: BTreeSet<_> = entries.flatten().map(|entry| entry.path()).collect();
            hash_metadata(&Vec::from_iter(paths)).hash(&mut hash);
        } else if !is_pipe_or_device(file) {
            hash_file(file).ok().hash(&mut hash);
        }
    }
    hash.finish()
}

/// Hashes a file without holding it in memory.
fn hash_file(file: &Path) -> io::Result<u64> {
    let file = File::open(file)?;
    let size = file.metadata()?.len();
    // No loader reads such a file.
    if size > FILE_MAX {
        return Ok(size);
    }
    let mut hash = DefaultHasher::new();
    let mut reader = BufReader::new(file.take(FILE_MAX));
    loop {
        let piece = reader.fill_buf()?;
        if piece.is_empty() {
            return Ok(hash.finish());
        }
        hash.write(piece);
        let count = piece.len();
        reader.consume(count);
    }
}

/// The interval at which the metadata of files is compared.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a file must be unchanged before it takes effect. A generator or a slow copy pauses for
/// less than that between two writes.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The interval at which contents are compared too, because some file systems have coarse or cached
/// metadata. With [`SETTLE_TIME`] and the polls, even such a change takes effect within 10 s.
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// How long a starting process waits for files that keep changing, before it treats them as broken.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::time::SystemTime;

    /// A watched file with the text `old`, and a clock that advances by one second with each poll.
    struct Rig {
        folder: PathBuf,
        file: PathBuf,
        watch: FileWatch,
        now: Instant,
    }

    impl Rig {
        fn new(name: &str) -> Self {
            let folder = std::env::temp_dir().join(format!("pico-{name}-{}", std::process::id()));
            fs::create_dir_all(&folder).unwrap();
            let file = folder.join("file");
            write_backdated(&file, "old");
            let watch = FileWatch::before_first_load(vec![file.clone()]);
            Self { folder, file, watch, now: system_now() }
        }

        fn poll(&mut self) -> Option<String> {
            self.now += POLL_INTERVAL;
            self.watch.poll_at(self.now, || fs::read_to_string(&self.file).unwrap_or_default())
        }

        /// Returns the number of polls that load nothing, and the text that the next one loads.
        fn next_load(&mut self) -> Option<(usize, String)> {
            (0..10).find_map(|polls| Some((polls, self.poll()?)))
        }
    }

    impl Drop for Rig {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }

    fn write_backdated(file: &Path, text: &str) {
        fs::write(file, text).unwrap();
        File::options()
            .write(true)
            .open(file)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
    }

    #[test]
    fn file_is_loaded_once_it_has_been_unchanged_for_two_seconds() {
        let mut rig = Rig::new("settling");
        for partial in ["", "n", "ne", "n", ""] {
            fs::write(&rig.file, partial).unwrap();
            assert_eq!([rig.poll(), rig.poll()], [None, None]);
        }
        fs::write(&rig.file, "newer").unwrap();
        assert_eq!(rig.next_load(), Some((2, "newer".into())));
        fs::write(&rig.file, "newer").unwrap();
        assert_eq!(rig.next_load(), None);
        fs::remove_file(&rig.file).unwrap();
        assert_eq!(rig.next_load(), Some((2, String::new())));
        fs::write(&rig.file, "now").unwrap();
        assert_eq!(assume_complete(|| rig.poll()), Some("now".into()));
    }

    #[test]
    fn file_that_keeps_changing_is_overdue_after_five_seconds() {
        let mut rig = Rig::new("overdue");
        for second in 0..12 {
            fs::write(&rig.file, "x".repeat(second)).unwrap();
            assert_eq!(rig.poll(), None);
            assert_eq!(rig.watch.take_overdue(), second % 6 == 5, "{second}");
        }
        fs::write(&rig.file, "old").unwrap();
        assert_eq!(rig.next_load(), Some((2, "old".into())));
    }

    #[test]
    fn change_that_the_metadata_hides_is_loaded_within_ten_seconds() {
        let mut rig = Rig::new("hidden");
        assert_eq!(rig.poll(), None);
        write_backdated(&rig.file, "new");
        rig.watch.metadata = Some(hash_metadata(&rig.watch.files));
        assert_eq!(rig.next_load(), Some((6, "new".into())));
    }

    #[test]
    #[cfg(unix)]
    fn swapped_symlink_is_followed_although_size_and_time_are_equal() {
        let mut rig = Rig::new("swapped");
        for text in ["one", "two"] {
            write_backdated(&rig.folder.join(text), text);
            std::os::unix::fs::symlink(text, rig.folder.join("link")).unwrap();
            fs::rename(rig.folder.join("link"), &rig.file).unwrap();
            assert_eq!(rig.next_load(), Some((2, text.into())));
        }
    }

    #[test]
    fn change_long_before_a_rare_poll_is_loaded_immediately() {
        let mut rig = Rig::new("rare");
        write_backdated(&rig.file, "newer");
        rig.now += Duration::from_hours(1);
        assert_eq!(rig.poll(), Some("newer".into()));
    }

    #[test]
    fn load_is_discarded_if_the_file_or_one_that_it_names_is_being_written() {
        let mut rig = Rig::new("discarded");
        let named = rig.folder.join("named");
        let mut watch = FileWatch::new(vec![rig.file.clone()]);
        let load = || fs::write(&named, "half").map(|()| read_complete(&named)).unwrap();
        assert_eq!(watch.poll(load), None);

        write_backdated(&rig.file, "newer");
        assert_eq!(rig.poll(), None);
        let truncate = || fs::write(&rig.file, "").unwrap();
        assert_eq!(rig.watch.poll_at(rig.now + SETTLE_TIME, truncate), None);
    }

    #[test]
    fn failed_load_is_repeated_and_reported_once() {
        let mut rig = Rig::new("failed");
        assert!(rig.watch.record(Some("wrong")));
        assert!(rig.next_load().is_some());
        assert!(!rig.watch.record(Some("wrong")));
        assert!(rig.next_load().is_some());
        assert!(rig.watch.record(None));
        assert_eq!(rig.next_load(), None);
    }
}
