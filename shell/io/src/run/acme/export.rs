//! Writes the automatic certificates to `acme.export-dir`, for a web server in front of the node.

use crate::log;
use crate::sys::private;
use data_encoding::BASE64;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The directory, and the files that remain to be written.
pub(super) struct Export {
    directory: PathBuf,
    /// The contents by file name.
    pending: BTreeMap<String, String>,
    /// Whether the last attempt failed, so that a lasting error is logged only once.
    is_failing: bool,
}

impl Export {
    pub(super) const fn new(directory: PathBuf) -> Self {
        Self { directory, pending: BTreeMap::new(), is_failing: false }
    }

    /// Queues a chain in PEM and its key in PKCS #8 DER. They share a file, so that a reader never
    /// finds a key with the wrong certificate.
    pub(super) fn add(&mut self, name: &str, chain: &str, key: &[u8]) {
        let mut text = format!("{}\n-----BEGIN PRIVATE KEY-----\n", chain.trim_end());
        text.extend(key.chunks(48).map(|line| BASE64.encode(line) + "\n"));
        text += "-----END PRIVATE KEY-----\n";
        let is_plain = |character: char| {
            character.is_ascii_alphanumeric() || character == '.' || character == '-'
        };
        self.pending.insert(name.replace(|character| !is_plain(character), "_") + ".pem", text);
    }

    /// Writes the queued files, and keeps those that fail for the next call.
    pub(super) fn flush(&mut self) {
        let mut failure = None;
        self.pending.retain(|name, text| {
            let written = write(&self.directory, name, text);
            written.map_err(|why| failure = Some((self.directory.join(name), why))).is_err()
        });
        if let Some((file, why)) = failure.as_ref().filter(|_| !self.is_failing) {
            log::acme::export_failed(&file.display().to_string(), &why.to_string());
        }
        self.is_failing = failure.is_some();
    }
}

/// Replaces a file atomically. An unchanged file is left alone, because a change reloads the web
/// server.
fn write(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let file = directory.join(name);
    let new = directory.join(".new");
    if fs::read(&file).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(directory)?;
    private::replace(&file, &new, |new| new.write_all(text.as_bytes()))
}
