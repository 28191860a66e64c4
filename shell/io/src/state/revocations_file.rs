//! The text file that preserves revocations across restarts (`cluster.revocations-file`).

use super::file_system::sync_dir;
use crate::parse::text::decode;
use crate::sys::reload::{FILE_MAX, read_file};
use pico_core::auth::{Revocation, Revoked};
use pico_core::internal::records::{Kind, Record};
use pico_core::internal::revocations::REVOCATIONS_MAX;
use pico_core::node::RecordBatch;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The revocations file, which has one revocation per line. New revocations are appended, and only
/// removals rewrite the file.
#[derive(Clone, Debug)]
pub(crate) struct RevocationsFile {
    path: PathBuf,
    entries: BTreeSet<Revocation>,
    /// Whether appending is not enough to make the file match `entries`.
    needs_rewrite: bool,
}

impl RevocationsFile {
    /// Reads the file. A missing file counts as empty.
    pub(crate) fn read(path: PathBuf) -> Result<Self, String> {
        let file = path.display();
        let bytes = match File::open(&path).and_then(|opened| read_file(&opened, FILE_MAX)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(format!("{file}: cannot be read: {error}")),
        };
        let text = decode(bytes).map_err(|why| format!("{file}: {why}"))?;
        let mut entries = BTreeSet::new();
        for (number, line) in (1..).zip(text.split_inclusive('\n')) {
            match Revocation::from_key(line.trim().as_bytes()) {
                Some(revocation) => _ = entries.insert(revocation),
                None if line.trim().is_empty() => {}
                // A crash interrupted this line, so its revocation was never confirmed.
                None if line.starts_with('~') && !line.ends_with('\n') => {}
                None => {
                    return Err(format!(
                        "{file}: line {number} is not a valid revocation entry; fix or remove the \
                         line"
                    ));
                }
            }
        }
        Ok(Self { path, entries, needs_rewrite: true })
    }

    /// Returns the revocations in the file.
    pub(crate) const fn entries(&self) -> &BTreeSet<Revocation> {
        &self.entries
    }

    /// Rewrites the file at startup, with the `records` of the state directory. `now` is in Unix
    /// seconds.
    pub(crate) fn rewrite_at_startup(
        &mut self,
        records: &[Record],
        now: u64,
    ) -> Result<(), String> {
        self.apply(records);
        // Drop expired entries only if there are many, because the clock may be wrong.
        if self.entries.len() > REVOCATIONS_MAX {
            self.entries.retain(|revocation| u64::from(revocation.until) > now);
        }
        self.write(&RecordBatch::append(Vec::new()))
    }

    /// Writes the revocations in a batch, and returns when they are durable.
    pub(crate) fn write(&mut self, batch: &RecordBatch) -> Result<(), String> {
        if batch.replaces_all() {
            self.entries.clear();
            self.needs_rewrite = true;
        }
        let added = self.apply(batch.records());
        let appended = !self.needs_rewrite && (added.is_empty() || self.append(&added).is_ok());
        let written = if appended { Ok(()) } else { self.replace() };
        self.needs_rewrite = written.is_err();
        written.map_err(|error| format!("{}: cannot be written: {error}", self.path.display()))
    }

    /// Applies records to `entries`, and returns the lines for the new revocations.
    fn apply(&mut self, records: &[Record]) -> String {
        let mut added = String::new();
        for record in records.iter().filter(|record| record.kind == Kind::REVOCATION) {
            let revocation = Revocation::from_key(&record.key);
            let Some(revocation) = revocation.filter(|one| one.of != Revoked::Tunnels) else {
                continue;
            };
            if record.value.is_none() {
                self.needs_rewrite |= self.entries.remove(&revocation);
            } else if self.entries.insert(revocation.clone()) {
                added += &format_line(&revocation);
            }
        }
        added
    }

    fn append(&self, lines: &str) -> io::Result<()> {
        let mut file = OpenOptions::new().append(true).open(&self.path)?;
        let length = file.metadata()?.len();
        let written = file.write_all(lines.as_bytes()).and_then(|()| file.sync_data());
        // Do not leave part of a line behind on a full disk.
        written.inspect_err(|_| _ = file.set_len(length))
    }

    /// Replaces the file atomically, so that a crash leaves either the old or the new contents.
    fn replace(&self) -> io::Result<()> {
        let mut new = self.path.clone().into_os_string();
        new.push(".new");
        let mut file = File::create(&new)?;
        file.write_all(self.entries.iter().map(format_line).collect::<String>().as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &self.path)?;
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_dir(parent.unwrap_or(Path::new(".")))
    }
}

fn format_line(revocation: &Revocation) -> String {
    revocation.key() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::internal::records::NEVER_EXPIRES;

    #[test]
    fn additions_are_appended_and_removals_rewrite_the_file() {
        let key = |name: &str| format!("~.s.00000001.ffffffff.{name}");
        let record = |name, live: bool| Record {
            kind: Kind::REVOCATION,
            key: key(name).as_bytes().into(),
            version: 1,
            expires: NEVER_EXPIRES,
            value: live.then(|| [].into()),
        };
        let path = std::env::temp_dir().join(format!("pico-revocations-{}", std::process::id()));
        let check = |names: &[&str]| {
            let lines: String = names.iter().map(|name| key(name) + "\n").collect();
            assert_eq!(fs::read_to_string(&path).unwrap(), lines);
        };
        fs::write(&path, format!("{}\r\n\n~.s.0000", key("m"))).unwrap();
        let mut file = RevocationsFile::read(path.clone()).unwrap();
        file.rewrite_at_startup(&[record("z", true)], 0).unwrap();
        check(&["m", "z"]);
        file.write(&RecordBatch::append(vec![record("m", true), record("a@b", true)])).unwrap();
        check(&["m", "z", "a@b"]);
        file.write(&RecordBatch::append(vec![record("m", false)])).unwrap();
        check(&["a@b", "z"]);
        fs::remove_file(&path).unwrap();
        file.write(&RecordBatch::append(vec![record("c", true)])).unwrap();
        check(&["a@b", "c", "z"]);
        fs::write(&path, "~.s.0000\n").unwrap();
        assert!(RevocationsFile::read(path.clone()).unwrap_err().contains("line 1"));
        fs::remove_file(&path).unwrap();
    }
}
