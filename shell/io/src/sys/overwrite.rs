//! Keeps a command from overwriting a file that it could not have written.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// Fails if `path` is a file whose contents are neither empty nor of the expected `kind`, such as
/// "a backup". `is_same_kind` receives the start of a large file.
pub fn check(path: &Path, kind: &str, is_same_kind: impl FnOnce(&str) -> bool) -> io::Result<()> {
    // Reading a pipe or a terminal would block, and writing to one destroys nothing.
    if !path.is_file() {
        return Ok(());
    }
    let mut start = Vec::new();
    File::open(path)?.take(INSPECTED_BYTES).read_to_end(&mut start)?;
    if start.is_empty() || is_same_kind(&String::from_utf8_lossy(&start)) {
        return Ok(());
    }
    let why = format!("the file exists and is not {kind}; move it away, or choose another name");
    Err(io::Error::new(io::ErrorKind::AlreadyExists, why))
}

/// Enough for the whole of a file that can be recognized only by parsing it.
const INSPECTED_BYTES: u64 = 4 << 20;
