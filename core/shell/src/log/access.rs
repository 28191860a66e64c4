//! A log of requests, in a file of its own.

use super::pending::{LONG_REST, Pending};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Where the requests of this process are logged.
///
/// It is opened for each write: whoever renames it to begin another has nothing to tell us.
pub(crate) struct AccessFile {
    path: PathBuf,
    failed: bool,
}

impl AccessFile {
    /// Takes requests from now on, or says why it cannot. A process has one.
    pub(crate) fn start(path: PathBuf) -> io::Result<()> {
        open(&path)?;
        let _ = PATH.set(path);
        Ok(())
    }

    /// Adds a line.
    pub(crate) fn add(line: &str) {
        LINES.add(line);
    }

    fn again() -> Self {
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
                target: super::PROCESS, %file, %why, hint,
                "requests cannot be logged there"
            );
        }
        // What could not be written is lost: the next requests want to be logged, too.
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    // Queries may hold secrets.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o640);
    options.append(true).create(true).open(path)
}

/// Lets what was added be written.
pub(super) fn flush() {
    LINES.flush(AccessFile::again);
}

/// Waits until all is written, but not for ever.
pub(super) fn finish() {
    LINES.finish(AccessFile::again);
}

static PATH: OnceLock<PathBuf> = OnceLock::new();
static LINES: Pending = Pending::new(LONG_REST);
