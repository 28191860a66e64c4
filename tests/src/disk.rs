//! A simulated disk, on which the shell's real [`StateDir`] runs.
//!
//! File operations are queued, and take effect one at a time with [`Disk::step`], so a process can
//! die between any two. The disk guarantees no more than POSIX does, except that it writes a sector
//! atomically and the changes to a directory in order.

use crate::case::DiskFault;
use crate::draw::Draw as _;
use crate::sometimes;
use core::cell::RefCell;
use core::time::Duration;
use pico_core::Rng;
use pico_core::internal::records::Record;
use pico_io::state::{FileSystem, StateDir};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A handle to a disk with one directory.
#[derive(Clone, Debug)]
pub struct Disk(Rc<RefCell<State>>);

#[derive(Debug)]
struct State {
    /// The versions of the directory since it was last synced. The first is durable, and processes
    /// see the last.
    directories: Vec<BTreeMap<PathBuf, Inode>>,
    files: Vec<Contents>,
    queue: VecDeque<Operation>,
    fault: Option<DiskFault>,
    rng: Rng,
}

/// The index of a file's contents.
type Inode = usize;

#[derive(Clone, Debug, Default)]
struct Contents {
    /// What processes read.
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The writes since the last sync, each with its offset.
    dirty: Vec<(usize, Vec<u8>)>,
}

#[derive(Debug)]
enum Operation {
    Link(PathBuf, Inode),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
    SyncDir,
    Write(Inode, usize, Vec<u8>),
    Sync(Inode),
    /// As on Linux, the unsynced writes stay readable, but no later sync stores them.
    FailedSync(Inode),
}

/// A file that is open for writing.
#[derive(Debug)]
pub struct File {
    disk: Disk,
    inode: Inode,
    position: usize,
    length: usize,
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(rng: Rng) -> Self {
        let (directories, files, queue) = (vec![BTreeMap::new()], Vec::new(), VecDeque::new());
        Self(Rc::new(RefCell::new(State { directories, files, queue, fault: None, rng })))
    }

    /// Opens the state directory for a new process. This takes no time, and no fault affects it.
    ///
    /// # Panics
    /// Panics if the directory is damaged, which no fault may cause.
    pub fn recover(&self) -> (StateDir<Self>, Vec<Record>) {
        self.set_fault(None);
        sometimes!(WriteInterrupted if !self.0.borrow().queue.is_empty());
        self.0.borrow_mut().queue.clear();
        let recovered = StateDir::recover(self.clone(), Path::new("state"));
        while self.step() {}
        recovered.unwrap_or_else(|why| panic!("a node cannot start: {why}"))
    }

    /// Returns the records that a node would recover if all unsynced writes were lost now.
    pub fn durable_records(&self) -> Vec<Record> {
        let (state, copy) = (self.0.borrow(), Self::new(pico_core::Seed::from_u64(0).into_rng()));
        for (path, inode) in &state.directories[0] {
            let cached = state.files[*inode].durable.clone();
            let mut copy = copy.0.borrow_mut();
            let inode = copy.files.len();
            copy.files.push(Contents { cached, ..Contents::default() });
            copy.directories[0].insert(path.clone(), inode);
        }
        copy.recover().1
    }

    /// Sets the fault that affects further operations.
    pub fn set_fault(&self, fault: Option<DiskFault>) {
        self.0.borrow_mut().fault = fault;
    }

    /// Returns a random duration for the next queued operation, if there is one.
    pub fn next_delay(&self) -> Option<Duration> {
        let state = &mut *self.0.borrow_mut();
        let is_sync = matches!(state.queue.front()?, Operation::Sync(_) | Operation::SyncDir);
        let longest = match (is_sync, state.fault == Some(DiskFault::Slow)) {
            (true, true) => SLOW_SYNC_MAX,
            (true, false) => SYNC_MAX,
            (false, _) => WRITE_MAX,
        };
        Some(state.rng.span(longest / 10, longest))
    }

    /// Completes the next queued operation. Returns `false` if there is none.
    pub fn step(&self) -> bool {
        let state = &mut *self.0.borrow_mut();
        let Some(operation) = state.queue.pop_front() else { return false };
        let mut names = state.directories.last().cloned().unwrap_or_default();
        match operation {
            Operation::Link(path, inode) => _ = names.insert(path, inode),
            Operation::Remove(path) => _ = names.remove(&path),
            Operation::Rename(from, to) => {
                let inode = names.remove(&from).expect("the renamed file exists");
                names.insert(to, inode);
            }
            Operation::SyncDir => state.directories.clear(),
            Operation::Write(inode, offset, bytes) => {
                write_at(&mut state.files[inode].cached, offset, &bytes);
                state.files[inode].dirty.push((offset, bytes));
            }
            Operation::Sync(inode) => {
                let Contents { durable, dirty, .. } = &mut state.files[inode];
                dirty.drain(..).for_each(|(offset, bytes)| write_at(durable, offset, &bytes));
            }
            Operation::FailedSync(inode) => state.files[inode].dirty.clear(),
        }
        if state.directories.last() != Some(&names) {
            state.directories.push(names);
        }
        true
    }

    /// Cuts the power. Each unsynced sector survives or not, and so does each of the latest changes
    /// to the directory.
    pub fn lose_power(&self) {
        let State { directories, files, rng, .. } = &mut *self.0.borrow_mut();
        *directories = vec![rng.pick(directories).clone()];
        for Contents { cached, durable, dirty } in files {
            for (mut offset, bytes) in dirty.drain(..) {
                let (first, rest) = bytes.split_at(bytes.len().min(SECTOR - offset % SECTOR));
                for sector in [first].into_iter().chain(rest.chunks(SECTOR)) {
                    if rng.chance(1, 2) {
                        write_at(durable, offset, sector);
                    } else {
                        sometimes!(WriteLost);
                    }
                    offset += sector.len();
                }
            }
            cached.clone_from(durable);
        }
    }

    /// Queues an operation, unless the disk fails it.
    fn submit(&self, operation: Operation) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        if state.fault == Some(DiskFault::Errors) && state.rng.chance(1, 4) {
            sometimes!(DiskError);
            if let Operation::Sync(inode) = operation {
                state.queue.push_back(Operation::FailedSync(inode));
            }
            return Err(io::Error::other("input/output error"));
        }
        state.queue.push_back(operation);
        Ok(())
    }

    fn find(&self, path: &Path) -> io::Result<Inode> {
        let state = self.0.borrow();
        let inode = state.directories.last().and_then(|names| names.get(path));
        inode.copied().ok_or(ErrorKind::NotFound.into())
    }
}

impl FileSystem for Disk {
    type File = File;

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.find(path).map(|inode| self.0.borrow().files[inode].cached.clone())
    }

    fn check_exists(&self, path: &Path) -> io::Result<()> {
        self.find(path).map(drop)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let (inode, length) = (self.find(path)?, self.read(path)?.len());
        Ok(File { disk: self.clone(), inode, position: 0, length })
    }

    fn create(&self, path: &Path) -> io::Result<File> {
        let inode = self.0.borrow().files.len();
        self.submit(Operation::Link(path.into(), inode))?;
        self.0.borrow_mut().files.push(Contents::default());
        Ok(File { disk: self.clone(), inode, position: 0, length: 0 })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.submit(Operation::Remove(path.into()))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.submit(Operation::Rename(from.into(), to.into()))
    }

    fn sync_data(&self, file: &File) -> io::Result<()> {
        self.submit(Operation::Sync(file.inode))
    }

    fn sync_all(&self, file: &File) -> io::Result<()> {
        self.sync_data(file)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        self.submit(Operation::SyncDir)
    }
}

impl Write for File {
    fn write(&mut self, mut bytes: &[u8]) -> io::Result<usize> {
        // A full disk has room only in the file's last sector.
        if self.disk.0.borrow().fault == Some(DiskFault::Full) {
            let capacity = self.length.next_multiple_of(SECTOR).saturating_sub(self.position);
            if capacity == 0 {
                sometimes!(DiskFull);
                return Err(ErrorKind::StorageFull.into());
            }
            bytes = &bytes[..bytes.len().min(capacity)];
        }
        self.disk.submit(Operation::Write(self.inode, self.position, bytes.into()))?;
        self.position += bytes.len();
        self.length = self.length.max(self.position);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(offset) = to else { return Err(ErrorKind::Unsupported.into()) };
        self.position = offset.try_into().map_err(io::Error::other)?;
        Ok(offset)
    }
}

/// Overwrites a part of `file`. A gap before `offset` reads as zeros.
fn write_at(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    file.resize(file.len().max(offset + bytes.len()), 0);
    file[offset..][..bytes.len()].copy_from_slice(bytes);
}

/// The size of a sector, in bytes.
const SECTOR: usize = 512;
const WRITE_MAX: Duration = Duration::from_micros(200);
const SYNC_MAX: Duration = Duration::from_millis(10);
/// The two syncs of an append can exceed the time for which an operator's request waits.
const SLOW_SYNC_MAX: Duration = Duration::from_secs(4);
