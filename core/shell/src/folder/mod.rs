//! A read-only HTTP/1 server for a local folder (`spec/folder.md`).
//!
//! The server is an in-process service of the agent, so it has no port, and every request has passed
//! the listener's access rule. Each connection has a thread, because file operations block.

pub(crate) mod conditions;
mod connection;
mod listing;
mod response;
mod root;
pub(crate) mod target;

use crate::driver::in_process::Listener;
use crate::sys::thread;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

/// Serves the folder at `path` until the agent that dials `listener` has stopped.
pub(crate) fn spawn(path: PathBuf, listener: Listener) -> io::Result<()> {
    let path: Arc<Path> = path.into();
    // The channel is a semaphore, which holds one message for each free slot.
    let (release, free) = sync_channel(CONNECTIONS_MAX);
    while release.try_send(()).is_ok() {}
    let accept = move || {
        while let Some(stream) = free.recv().ok().and_then(|()| listener.accept_blocking()) {
            let (path, done) = (Arc::clone(&path), release.clone());
            let serve = move || {
                if connection::serve(&path, &stream).is_err() {
                    // A response that is cut short must not appear complete.
                    stream.reset();
                }
                let _ = done.send(());
            };
            // Without a thread, the stream is dropped and the agent reports a failed request.
            if thread::spawn("pico-folder", serve).is_err() {
                let _ = release.send(());
            }
        }
    };
    thread::spawn("pico-folder", accept).map(drop)
}

/// The maximum number of connections to one folder. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 512;
