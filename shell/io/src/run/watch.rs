//! The thread that polls a node's or an agent's files for changes.

use crate::log;
use crate::sys::file_watch::assume_complete;
use crate::sys::thread::spawn;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// A thread that polls files. The thread exits when all clones of this handle are dropped.
#[derive(Clone)]
pub struct Watcher(Sender<Trigger>);

/// A reason to poll before the delay has passed.
enum Trigger {
    Wake,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only SIGHUP causes it"))]
    Reload,
}

impl Watcher {
    /// Calls `poll` for the first time after `delay`. Each call returns the delay until the next.
    pub fn spawn(
        delay: Duration,
        mut poll: impl FnMut() -> Duration + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn_with_reload_flag(delay, move |_| poll())
    }

    /// Like [`Self::spawn`], but passes to `poll` whether a reload was requested.
    pub(super) fn spawn_with_reload_flag(
        mut delay: Duration,
        mut poll: impl FnMut(bool) -> Duration + Send + 'static,
    ) -> io::Result<Self> {
        let (trigger, triggers) = channel();
        spawn("pico-files", move || {
            loop {
                let is_requested = match triggers.recv_timeout(delay) {
                    Ok(Trigger::Reload) => true,
                    Ok(Trigger::Wake) | Err(RecvTimeoutError::Timeout) => false,
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                delay = if is_requested { assume_complete(|| poll(true)) } else { poll(false) };
                log::flush();
            }
        })?;
        Ok(Self(trigger))
    }

    /// Makes the next regular poll happen now.
    pub(super) fn wake(&self) {
        // Sending fails only if the thread has panicked.
        let _ = self.0.send(Trigger::Wake);
    }

    /// Polls immediately, assuming that all files are completely written.
    #[cfg(unix)]
    pub(super) fn force_reload(&self) {
        // Sending fails only if the thread has panicked.
        let _ = self.0.send(Trigger::Reload);
    }
}
