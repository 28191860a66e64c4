//! Loads a changed configuration file, and reports whether it is valid.

use crate::log;
use crate::parse::text;
use crate::sys::file_watch::FileWatch;
use crate::sys::reload::is_pipe_or_device;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The configuration file of a running node or agent.
pub(super) struct WatchedFile {
    path: PathBuf,
    watch: FileWatch,
}

impl WatchedFile {
    /// Tracks the file from which the configuration was loaded at startup.
    pub(super) fn new(path: PathBuf) -> Self {
        let mut watch = FileWatch::before_first_load(vec![path.clone()]);
        if read(&path).map(Arc::new) != text::read_cached(&path) {
            watch = FileWatch::new(vec![path.clone()]);
        }
        Self { path, watch }
    }

    /// Returns the result of `load` if the file has changed or was invalid. The caller must then
    /// [`report`](Self::report) the outcome.
    pub(super) fn poll<T>(&mut self, load: impl FnOnce() -> T) -> Option<T> {
        self.watch.poll(|| {
            text::replace_cached(&self.path, read(&self.path));
            load()
        })
    }

    /// Records whether the loaded file was accepted, and logs a new error.
    pub(super) fn report(&mut self, outcome: Result<(), String>) {
        let error = outcome.err();
        if !self.watch.record(error.as_deref()) {
            return;
        }
        OBSERVER.get().inspect(|observe| observe(error.as_deref()));
        if let Some(why) = error {
            log::config_unusable(&why.replace('\n', "; "));
        }
    }

    /// Returns whether the latest attempt to load the file has failed.
    pub(super) const fn is_invalid(&self) -> bool {
        self.watch.has_failed()
    }
}

fn read(path: &Path) -> Result<String, String> {
    // Opening a FIFO would block this thread.
    if is_pipe_or_device(path) {
        return Err("not a regular file".into());
    }
    text::read_config(path)
}

/// Sets a function that receives the error of each attempt to load a changed configuration file, or
/// `None` for a success. Only the first call has an effect.
pub fn observe_reloads(observer: fn(Option<&str>)) {
    let _ = OBSERVER.set(observer);
}

static OBSERVER: OnceLock<fn(Option<&str>)> = OnceLock::new();
