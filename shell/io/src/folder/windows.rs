//! Hidden files and links on Windows.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Returns whether an entry has the hidden attribute. Samba and Wine set it on every name that
/// starts with a dot, so only the rule for visible names applies to those.
pub(super) fn is_hidden(path: &Path, metadata: &Metadata) -> bool {
    let has_dot = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    metadata.file_attributes() & ATTRIBUTE_HIDDEN != 0 && !has_dot
}

/// Opens a path that had no links when it was checked. If a part of it has since become a link,
/// this fails.
///
/// Each part stays open without delete sharing, so it cannot be replaced until the file is open.
pub(super) fn open_below(root: &Path, below: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).share_mode(SHARE_READ_WRITE).custom_flags(OPEN_DIRECTORY | OPEN_LINK);
    let mut path = root.to_owned();
    let mut pinned = Vec::new();
    for name in below {
        path.push(name);
        let part = options.open(&path)?;
        let metadata = part.metadata()?;
        if metadata.is_symlink() || is_hidden(&path, &metadata) {
            return Err(ErrorKind::NotFound.into());
        }
        pinned.push(part);
    }
    // `OPEN_LINK` would also bypass the drivers that supply cloud files and deduplicated files.
    File::open(path)
}

/// `FILE_ATTRIBUTE_HIDDEN`.
const ATTRIBUTE_HIDDEN: u32 = 0x2;
/// `FILE_SHARE_READ` and `FILE_SHARE_WRITE`.
const SHARE_READ_WRITE: u32 = 0x1 | 0x2;
/// `FILE_FLAG_BACKUP_SEMANTICS`.
const OPEN_DIRECTORY: u32 = 0x0200_0000;
/// `FILE_FLAG_OPEN_REPARSE_POINT`.
const OPEN_LINK: u32 = 0x0020_0000;
