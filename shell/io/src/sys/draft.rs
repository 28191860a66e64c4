//! Files that a command is about to write, so that the real loaders can validate them first.
//!
//! A configuration refers to other new files, such as keys, by their final paths. A copy in a
//! temporary directory would therefore need another text, and would put secrets on the disk.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

thread_local! {
    static FILES: RefCell<Vec<(PathBuf, String)>> = const { RefCell::new(Vec::new()) };
}

/// Calls `load` while this thread reads each of the paths in `files` as the text beside it.
pub(crate) fn with_files<T>(files: Vec<(PathBuf, String)>, load: impl FnOnce() -> T) -> T {
    let previous = FILES.replace(files);
    let result = load();
    FILES.set(previous);
    result
}

/// Returns the contents of `file`, if it is a draft.
pub(crate) fn contents(file: &Path) -> Option<Vec<u8>> {
    FILES.with_borrow(|files| {
        let (_, text) = files.iter().find(|(path, _)| path == file)?;
        Some(text.clone().into_bytes())
    })
}
