//! Follows the system's memory limit, which changes when a container is resized in place.

use super::watch::Watcher;
use crate::sys::memory;
use crate::sys::thread::lock;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Keeps the default memory budgets up to date while the result exists. All callers in a process
/// share one thread.
pub fn watch() -> io::Result<Option<Arc<Watcher>>> {
    static RUNNING: Mutex<Weak<Watcher>> = Mutex::new(Weak::new());
    if !memory::has_system_limit() {
        return Ok(None);
    }
    let mut running = lock(&RUNNING);
    if let Some(watcher) = running.upgrade() {
        return Ok(Some(watcher));
    }
    let watcher = Arc::new(Watcher::spawn(POLL_INTERVAL, || {
        memory::refresh_limit();
        POLL_INTERVAL
    })?);
    *running = Arc::downgrade(&watcher);
    Ok(Some(watcher))
}

/// A resize is rare, and each poll reads several files for each level of control groups.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
