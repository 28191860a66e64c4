//! Writes a node's records on a thread of their own, so that a slow disk delays no requests.

use super::{RevocationsFile, StateDir};
use crate::log;
use crate::sys::thread::spawn;
use pico_core::node::RecordBatch;
use std::io;
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

/// The thread that writes to the state directory and the revocations file. Dropping it waits for
/// the pending writes.
pub(crate) struct Writer {
    storage: StorageHandle,
    thread: Option<JoinHandle<()>>,
}

/// The queue of a [`Writer`], in which `None` stops the thread. It needs no limit, because the node
/// waits for the result of each batch.
#[derive(Clone)]
pub(crate) struct StorageHandle(Sender<Option<RecordBatch>>);

impl Writer {
    /// Starts the thread, which calls `report` with the success of each batch.
    pub(crate) fn start(
        mut dir: Option<StateDir>,
        mut file: Option<RevocationsFile>,
        report: impl Fn(bool) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, batches) = mpsc::channel();
        let thread = spawn("pico-state", move || {
            let mut failing = false;
            while let Ok(Some(batch)) = batches.recv() {
                let in_dir = dir.as_mut().map_or(Ok(()), |dir| dir.write(&batch));
                let in_dir = in_dir.inspect_err(|why| log::state_write_failed(why));
                let in_file = file.as_mut().map_or(Ok(()), |file| file.write(&batch));
                let in_file = in_file.inspect_err(|why| log::revocations_write_failed(why));
                let failed = in_dir.and(in_file).is_err();
                if std::mem::replace(&mut failing, failed) && !failed {
                    log::state_write_recovered();
                }
                log::flush();
                report(!failing);
            }
        })?;
        Ok(Self { storage: StorageHandle(sender), thread: Some(thread) })
    }

    pub(crate) fn storage(&self) -> StorageHandle {
        self.storage.clone()
    }
}

impl StorageHandle {
    /// Queues a batch, unless the writer has stopped.
    pub(crate) fn write(&self, batch: RecordBatch) {
        _ = self.0.send(Some(batch));
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        _ = self.storage.0.send(None);
        _ = self.thread.take().map(JoinHandle::join);
    }
}
