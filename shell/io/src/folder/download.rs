//! Reads a file in the pieces that the agent asks for. A paused download holds no data.

use super::root::{Location, OpenFile};
use crate::driver::process::descriptor_limit;
use crate::sys::thread;
use bytes::BytesMut;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};

/// The part of a file that has yet to be sent.
pub(super) struct Download {
    /// The open file. While descriptors are scarce, each read opens the file again instead.
    file: Option<CountedFile>,
    location: Location,
    range: Range<u64>,
}

/// A file that is included in [`OPEN_FILES`].
struct CountedFile(File);

impl Download {
    pub(super) fn new(OpenFile { file, location }: OpenFile, range: Range<u64>) -> Self {
        Self { file: Some(CountedFile::new(file)), location, range }
    }

    /// Appends up to `most` bytes to `output`, and blocks while the disk is busy. Fails if the file
    /// has become shorter.
    pub(super) fn read(&mut self, output: &mut BytesMut, most: usize) -> io::Result<()> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => CountedFile::new(self.location.reopen()?),
        };
        let start = output.len();
        let count = self.next_len(most);
        output.resize(start + count, 0);
        file.0.seek(SeekFrom::Start(self.range.start))?;
        file.0.read_exact(&mut output[start..])?;
        self.range.start += count as u64;
        if !self.is_complete() && !is_short_of_descriptors() {
            self.file = Some(file);
        }
        Ok(())
    }

    /// Reads up to `most` bytes if they are in the page cache. Never blocks.
    #[cfg(target_os = "linux")]
    pub(super) fn read_cached(&mut self, most: usize) -> Option<BytesMut> {
        use rustix::io::{ReadWriteFlags, preadv2};
        let file = &self.file.as_ref()?.0;
        // `BytesMut::zeroed` would make the allocator ask the kernel for fresh pages.
        let mut bytes = BytesMut::new();
        bytes.resize(self.next_len(most), 0);
        let slices = &mut [io::IoSliceMut::new(&mut bytes)];
        let count = preadv2(file, slices, self.range.start, ReadWriteFlags::NOWAIT).ok()?;
        if count == 0 {
            return None;
        }
        bytes.truncate(count);
        self.range.start += count as u64;
        Some(bytes)
    }

    /// Only Linux can read a file without the risk of blocking.
    #[cfg(not(target_os = "linux"))]
    #[expect(clippy::unused_self, reason = "the signature is the same as on Linux")]
    pub(super) fn read_cached(&mut self, _: usize) -> Option<BytesMut> {
        None
    }

    pub(super) fn is_complete(&self) -> bool {
        self.range.is_empty()
    }

    fn next_len(&self, most: usize) -> usize {
        usize::try_from(self.range.end - self.range.start).map_or(most, |left| left.min(most))
    }
}

/// Closes the file on another thread, because closing blocks on a network file system, or while the
/// space of a deleted file is freed.
impl Drop for Download {
    fn drop(&mut self) {
        static CLOSER: LazyLock<Sender<CountedFile>> = LazyLock::new(|| {
            let (sender, files) = channel();
            // Without the thread, sending fails and closes the file.
            let _ = thread::spawn("pico-folder", move || files.into_iter().for_each(drop));
            sender
        });
        if let Some(file) = self.file.take() {
            let _ = CLOSER.send(file);
        }
    }
}

impl CountedFile {
    fn new(file: File) -> Self {
        OPEN_FILES.fetch_add(1, Relaxed);
        Self(file)
    }
}

impl Drop for CountedFile {
    fn drop(&mut self) {
        OPEN_FILES.fetch_sub(1, Relaxed);
    }
}

/// Returns whether downloads hold more than an eighth of the process's descriptors. That is half of
/// what the agent keeps free of sockets.
fn is_short_of_descriptors() -> bool {
    descriptor_limit().is_some_and(|limit| OPEN_FILES.load(Relaxed) as u64 > limit / 8)
}

/// The number of files that the downloads of all folders have open.
static OPEN_FILES: AtomicUsize = AtomicUsize::new(0);
