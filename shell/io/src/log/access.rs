//! The access log: a separate file with one line per request.

use super::output_queue::{LONG_BATCH_DELAY, OutputQueue};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The writer for this process's access log.
///
/// The file is reopened for each write, so log rotation only needs to rename it and sends no
/// signal.
pub struct AccessFile {
    path: PathBuf,
    failed: bool,
}

impl AccessFile {
    /// Enables the access log, or fails if the file cannot be opened. A process has one access log.
    pub fn start(path: PathBuf) -> io::Result<()> {
        open(&path)?;
        let _ = PATH.set(path);
        Ok(())
    }

    /// Escapes a line and queues it for the access log.
    pub fn add(line: &str) {
        LINES.add(&super::escape(line));
    }

    fn from_configured_path() -> Self {
        Self { path: PATH.get().cloned().unwrap_or_default(), failed: false }
    }
}

impl Write for AccessFile {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let written = open(&self.path).and_then(|mut file| file.write_all(text));
        let failed = std::mem::replace(&mut self.failed, written.is_err());
        if let Err(why) = written
            && !failed
        {
            let file = self.path.display();
            let hint = "cannot write the access log, so entries are lost; make sure that \
                access-log.file is writable and the disk has free space";
            tracing::warn!(
                target: super::event::PROCESS, %file, %why, hint,
                "requests cannot be logged there"
            );
        }
        // Report success even if the lines were lost, so that later requests are still logged.
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    // The file is not world-readable, because query strings may contain secrets.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o640);
    options.append(true).create(true).open(path)
}

/// Wakes the writer thread to write the queued lines.
pub(super) fn flush() {
    LINES.flush(AccessFile::from_configured_path);
}

/// Waits, with a timeout, until all queued lines are written.
pub(super) fn finish() {
    LINES.finish(AccessFile::from_configured_path);
}

static PATH: OnceLock<PathBuf> = OnceLock::new();
static LINES: OutputQueue = OutputQueue::new(LONG_BATCH_DELAY);
