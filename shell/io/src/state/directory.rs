//! The files in the state directory.

use super::file_system::{FileSystem, LockedDir, unwritable_error};
use pico_core::internal::records::Record;
use pico_core::node::{RecordBatch, StoredState};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// A state directory that this process has locked.
#[derive(Debug)]
pub struct StateDir<F: FileSystem = LockedDir> {
    fs: F,
    path: PathBuf,
    /// The records file and its header, or `None` after a failed write, which leaves the contents
    /// on disk unknown.
    file: Option<(F::File, Header)>,
}

/// The committed part of the records file. Bytes beyond it belong to an interrupted write.
#[derive(Clone, Copy, Debug)]
struct Header {
    length: u64,
    checksum: u64,
}

impl StateDir {
    /// Locks the directory at `path`, creating it if necessary, and reads its records.
    pub(crate) fn open(path: &Path) -> Result<(Self, Vec<Record>), String> {
        Self::recover(LockedDir::open(path).map_err(|error| error.message)?, path)
    }

    /// Creates the state of a server that has never run, unless `path` already has a state.
    pub fn initialize(path: &Path) -> Result<(), String> {
        if Self::exists(path) {
            return Ok(());
        }
        let (mut dir, _) = Self::open(path)?;
        dir.write(&RecordBatch::append(vec![StoredState::new_server_record()]))
    }

    /// Returns whether a node has used the directory at `path`.
    pub(super) fn exists(path: &Path) -> bool {
        path.join(RECORDS_FILE).exists()
    }
}

impl<F: FileSystem> StateDir<F> {
    /// Reads the records in the directory `path` of `fs`, and prepares it for writing.
    pub fn recover(fs: F, path: &Path) -> Result<(Self, Vec<Record>), String> {
        let unwritable = |error| unwritable_error(path, &error);
        let mut dir = Self { fs, path: path.into(), file: None };
        let file = path.join(RECORDS_FILE);
        let bytes = match dir.fs.read(&file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                dir.replace(&[]).map_err(unwritable)?;
                return Ok((dir, Vec::new()));
            }
            Err(error) => return Err(format!("cannot read {}: {error}", file.display())),
        };
        let (header, records) =
            decode(&bytes).map_err(|why| format!("{} {why}", file.display()))?;
        // Compaction needs to create files, so check that now. This also removes the remains of an
        // interrupted compaction.
        let new = path.join(NEW_RECORDS_FILE);
        dir.fs.create(&new).and_then(|_| dir.fs.remove(&new)).map_err(unwritable)?;
        // The previous process may have died between a compaction's rename and its sync. A power
        // loss would then bring back the old file, without the records that this process appends.
        dir.fs.sync_dir(path).map_err(unwritable)?;
        // Likewise, the last header may be only in the cache, but its records now count as stored.
        let file = dir.fs.open(&file).map_err(unwritable)?;
        dir.fs.sync_data(&file).map_err(unwritable)?;
        dir.file = Some((file, header));
        Ok((dir, records))
    }

    /// Writes a batch, and returns when it is durable.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), String> {
        let written = if batch.replaces_all() {
            self.replace(batch.records())
        } else {
            self.append(batch.records())
        };
        written.map_err(|error| {
            format!("cannot write {}: {error}", self.path.join(RECORDS_FILE).display())
        })
    }

    fn append(&mut self, records: &[Record]) -> io::Result<()> {
        let (mut file, header) =
            self.file.take().ok_or_else(|| io::Error::other("the previous write failed"))?;
        // A write to a deleted file would succeed, but be lost at the next start.
        self.fs.check_exists(&self.path.join(RECORDS_FILE))?;
        let body = encode(records);
        file.seek(SeekFrom::Start(HEADER_LEN + header.length))?;
        file.write_all(&body)?;
        self.fs.sync_data(&file)?;
        // The header lies within one disk sector, so it is replaced atomically.
        let header = header.extend(&body);
        file.rewind()?;
        file.write_all(&header.encode())?;
        self.fs.sync_data(&file)?;
        self.file = Some((file, header));
        Ok(())
    }

    fn replace(&mut self, records: &[Record]) -> io::Result<()> {
        self.file = None;
        let new = self.path.join(NEW_RECORDS_FILE);
        let body = encode(records);
        let header = Header::EMPTY.extend(&body);
        let mut file = self.fs.create(&new)?;
        file.write_all(&header.encode())?;
        file.write_all(&body)?;
        self.fs.sync_all(&file)?;
        self.fs.rename(&new, &self.path.join(RECORDS_FILE))?;
        self.fs.sync_dir(&self.path)?;
        self.file = Some((file, header));
        Ok(())
    }
}

impl Header {
    /// The checksum starts at the offset basis of 64-bit FNV-1a.
    const EMPTY: Self = Self { length: 0, checksum: 0xcbf2_9ce4_8422_2325 };

    fn extend(self, bytes: &[u8]) -> Self {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let checksum = bytes.iter().fold(self.checksum, step);
        Self { length: self.length + bytes.len() as u64, checksum }
    }

    fn encode(self) -> Vec<u8> {
        [
            MAGIC,
            &FORMAT_VERSION.to_be_bytes(),
            &self.length.to_be_bytes(),
            &self.checksum.to_be_bytes(),
        ]
        .concat()
    }
}

fn encode(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        record.encode(&mut bytes);
    }
    bytes
}

/// Decodes the records file. The error continues a sentence that starts with the file's path.
fn decode(bytes: &[u8]) -> Result<(Header, Vec<Record>), String> {
    let damaged = |why: &str| format!("is damaged ({why}). {RECOVERY_ADVICE}");
    let truncated = || damaged("it is truncated");
    let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| damaged("it has no valid header"))?;
    let (format, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let format = u32::from_be_bytes(*format);
    if format != FORMAT_VERSION {
        return Err(format!(
            "has format {format}, but this version of Pico reads only format {FORMAT_VERSION}; run \
             the version that wrote the file"
        ));
    }
    let (length, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let (checksum, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let length = usize::try_from(u64::from_be_bytes(*length)).ok();
    let body = length.and_then(|length| rest.get(..length)).ok_or_else(truncated)?;
    let header = Header::EMPTY.extend(body);
    if header.checksum != u64::from_be_bytes(*checksum) {
        return Err(damaged("its checksum is wrong"));
    }
    Ok((header, Record::decode_all(body).map_err(|_| damaged("it has an invalid record"))?))
}

const RECOVERY_ADVICE: &str = "It holds the access rules and revocations. Move the file away, and \
    start the server with require-state: true. The server then admits nobody until it has copied \
    the state from a node in cluster.join, or you have run pico restore with a backup";

const RECORDS_FILE: &str = "records";
const NEW_RECORDS_FILE: &str = "records.new";
const MAGIC: &[u8] = b"pico-records";
const FORMAT_VERSION: u32 = 1;
const HEADER_LEN: u64 = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::UnixTime;
    use pico_core::internal::records::Kind;
    use std::fs;

    /// A file that was written in format 1. It must stay readable.
    const SAMPLE: &[u8] = include_bytes!("format-1.bin");

    /// A path that does not exist yet, and is removed on drop.
    struct Scratch(PathBuf);

    impl Scratch {
        fn new(name: &str) -> Self {
            Self(std::env::temp_dir().join(format!("pico-state-{}-{name}", std::process::id())))
        }

        fn with_file(name: &str, bytes: &[u8]) -> Self {
            let scratch = Self::new(name);
            fs::create_dir_all(&scratch.0).unwrap();
            fs::write(scratch.0.join(RECORDS_FILE), bytes).unwrap();
            scratch
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            _ = fs::remove_dir_all(&self.0);
        }
    }

    fn sample_records() -> Vec<Record> {
        let record = |kind, key: &str, version, value: Option<&[u8]>| Record {
            kind: Kind::new(kind).unwrap(),
            key: key.as_bytes().into(),
            version,
            expires: UnixTime::from_unix(0xf486_5700),
            value: value.map(Into::into),
        };
        vec![
            record(0, "~.s.694a5880.f4865700.ci", 1_766_480_000_000, Some(b"")),
            record(9, "a", 1, Some(b"value")),
            record(9, "a", 2, None),
        ]
    }

    #[test]
    fn state_file_format_version_1_round_trips() {
        let records = sample_records();
        assert_eq!(decode(SAMPLE).unwrap().1, records);
        let scratch = Scratch::new("format");
        let (mut dir, found) = StateDir::open(&scratch.0).unwrap();
        assert_eq!(found, []);
        dir.write(&RecordBatch::append(records.clone())).unwrap();
        dir.write(&RecordBatch::replace(records[..1].to_vec())).unwrap();
        dir.write(&RecordBatch::append(records[1..].to_vec())).unwrap();
        assert_eq!(fs::read(scratch.0.join(RECORDS_FILE)).unwrap(), SAMPLE);
        #[cfg(unix)]
        for (name, mode) in [(".", 0o700), (RECORDS_FILE, 0o600), ("lock", 0o600)] {
            use std::os::unix::fs::MetadataExt as _;
            assert_eq!(fs::metadata(scratch.0.join(name)).unwrap().mode() & 0o777, mode);
        }
    }

    #[test]
    fn an_interrupted_append_is_discarded() {
        let scratch = Scratch::with_file("torn", &[SAMPLE, &[0xff; 500]].concat());
        let (mut dir, found) = StateDir::open(&scratch.0).unwrap();
        assert_eq!(found, sample_records());
        dir.write(&RecordBatch::append(found)).unwrap();
        assert_eq!(decode(&fs::read(scratch.0.join(RECORDS_FILE)).unwrap()).unwrap().1.len(), 6);
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        for at in 0..SAMPLE.len() {
            assert!(decode(&SAMPLE[..at]).is_err(), "truncated at {at}");
            let mut changed = SAMPLE.to_vec();
            changed[at] ^= 1;
            assert!(decode(&changed).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn a_newer_or_damaged_file_is_rejected_and_left_unchanged() {
        let newer = [MAGIC, &[0, 0, 0, 2]].concat();
        for (bytes, cause) in [(&newer[..], "format 2"), (&SAMPLE[..40], "damaged")] {
            let scratch = Scratch::with_file("rejected", bytes);
            assert!(StateDir::open(&scratch.0).unwrap_err().contains(cause));
            assert_eq!(fs::read(scratch.0.join(RECORDS_FILE)).unwrap(), bytes);
        }
    }

    #[test]
    fn a_locked_or_unusable_directory_is_rejected() {
        let scratch = Scratch::new("locked");
        let _first = StateDir::open(&scratch.0).unwrap();
        assert!(StateDir::open(&scratch.0).unwrap_err().contains("in use"));
        assert!(
            StateDir::open(&scratch.0.join(RECORDS_FILE)).unwrap_err().contains("cannot write")
        );
    }

    #[test]
    fn a_deleted_file_fails_the_append_and_is_written_again() {
        let scratch = Scratch::new("deleted");
        let (mut dir, _) = StateDir::open(&scratch.0).unwrap();
        fs::remove_file(scratch.0.join(RECORDS_FILE)).unwrap();
        dir.write(&RecordBatch::append(sample_records())).unwrap_err();
        dir.write(&RecordBatch::replace(sample_records())).unwrap();
        assert_eq!(fs::read(scratch.0.join(RECORDS_FILE)).unwrap(), SAMPLE);
    }
}
