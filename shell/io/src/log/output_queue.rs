//! A bounded output queue with a background writer thread.

use super::console::is_broken_pipe;
use crate::sys::thread::{lock, spawn};
use std::io::{self, Write};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, Once, PoisonError};
use std::time::Duration;

/// Queued output. A dedicated thread writes it, so that a slow or stalled reader never blocks a
/// worker.
pub(super) struct OutputQueue {
    state: Mutex<State>,
    dirty: AtomicBool,
    /// Whether the writer thread is blocked waiting for output.
    writer_sleeping: AtomicBool,
    started: Once,
    /// Signaled when there is output to write.
    not_empty: Condvar,
    /// Signaled when all output has been written.
    empty: Condvar,
    /// How long the writer waits between batches when lines arrive faster than a person can read.
    long_batch_delay: Duration,
}

struct State {
    text: Vec<u8>,
    /// Number of lines dropped because the queue was full.
    dropped_lines: u64,
    writing: bool,
    /// Whether `finish` is waiting for the remaining lines.
    finishing: bool,
    /// Whether a write failed because the reader closed the pipe.
    pipe_closed: bool,
    /// Callback to run when the pipe is closed.
    on_closed: Option<Box<dyn FnOnce() + Send>>,
}

impl OutputQueue {
    pub(super) const fn new(long_batch_delay: Duration) -> Self {
        let state = State {
            text: Vec::new(),
            dropped_lines: 0,
            writing: false,
            finishing: false,
            pipe_closed: false,
            on_closed: None,
        };
        Self {
            state: Mutex::new(state),
            dirty: AtomicBool::new(false),
            writer_sleeping: AtomicBool::new(false),
            started: Once::new(),
            not_empty: Condvar::new(),
            empty: Condvar::new(),
            long_batch_delay,
        }
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn add(&self, line: &str) {
        self.add_all(&[line.as_bytes(), b"\n"]);
    }

    fn add_all(&self, parts: &[&[u8]]) {
        let mut state = lock(&self.state);
        let before = state.text.len();
        state.add(parts);
        if before < WAKE_THRESHOLD && WAKE_THRESHOLD <= state.text.len() {
            self.not_empty.notify_one();
        }
        self.dirty.store(true, Ordering::Release);
    }

    /// Calls `callback` once when a write finds the pipe closed, or immediately if a write already
    /// did.
    pub(super) fn on_pipe_closed(&self, callback: Box<dyn FnOnce() + Send>) {
        let mut state = lock(&self.state);
        if state.pipe_closed {
            drop(state);
            return callback();
        }
        state.on_closed = Some(callback);
    }

    pub(super) fn flush<W: Write + 'static>(&'static self, to: fn() -> W) {
        if self.dirty.load(Ordering::Relaxed) && self.dirty.swap(false, Ordering::Acquire) {
            self.started.call_once(|| {
                // If the thread cannot be spawned, the queue fills up and further lines are
                // dropped.
                let _ = spawn("pico-log", move || self.write_loop(&mut to()));
            });
            if self.writer_sleeping.swap(false, Ordering::Relaxed) {
                self.not_empty.notify_one();
            }
        }
    }

    /// Runs the writer loop for the lifetime of the process.
    fn write_loop(&self, to: &mut dyn Write) {
        let mut text = Vec::new();
        let mut state = lock(&self.state);
        loop {
            while state.text.is_empty() {
                self.writer_sleeping.store(true, Ordering::Relaxed);
                state = self.not_empty.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            self.writer_sleeping.store(false, Ordering::Relaxed);
            state.writing = true;
            mem::swap(&mut state.text, &mut text);
            let dropped = mem::take(&mut state.dropped_lines);
            drop(state);
            // A write error does not stop the writer. A closed pipe is reported to the callback.
            let written = to.write_all(&text).and_then(|()| to.flush());
            let pipe_closed = written.is_err_and(|error| is_broken_pipe(&error));
            let delay =
                if text.len() < LONG_BATCH_THRESHOLD { BATCH_DELAY } else { self.long_batch_delay };
            text.clear();
            text.shrink_to(RETAINED_CAPACITY);
            if dropped > 0 {
                let hint =
                    "the output buffer is full; read the output faster, or log less (log.level)";
                tracing::warn!(
                    lines = dropped,
                    hint,
                    "lines were dropped, because nobody read them in time"
                );
            }
            state = lock(&self.state);
            state.pipe_closed |= pipe_closed;
            if let Some(callback) = pipe_closed.then(|| state.on_closed.take()).flatten() {
                drop(state);
                callback();
                state = lock(&self.state);
            }
            if state.text.is_empty() {
                state.writing = false;
                self.empty.notify_all();
            }
            // Waking up for each line costs more than writing it, so wait and write a batch.
            if state.text.len() < WAKE_THRESHOLD && !state.finishing {
                let waited = self.not_empty.wait_timeout(state, delay);
                state = waited.unwrap_or_else(PoisonError::into_inner).0;
            }
        }
    }

    pub(super) fn finish<W: Write + 'static>(&'static self, to: fn() -> W) {
        // Another thread may have cleared `dirty` and still be starting the writer thread. Set the
        // flag again, so that `flush` blocks until the writer has started.
        if !lock(&self.state).text.is_empty() {
            self.dirty.store(true, Ordering::Relaxed);
        }
        self.flush(to);
        let mut state = lock(&self.state);
        let busy = |state: &mut State| state.writing || !state.text.is_empty();
        if self.started.is_completed() {
            state.finishing = true;
            self.not_empty.notify_one();
            let waited = self.empty.wait_timeout_while(state, EXIT_TIMEOUT, busy);
            waited.unwrap_or_else(PoisonError::into_inner).0.finishing = false;
        }
    }
}

impl State {
    fn add(&mut self, parts: &[&[u8]]) {
        if self.text.len() + parts.iter().map(|part| part.len()).sum::<usize>() <= QUEUE_MAX {
            for part in parts {
                self.text.extend_from_slice(part);
            }
        } else {
            self.dropped_lines += 1;
        }
    }
}

impl Write for &OutputQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.add_all(&[line]);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Maximum number of queued bytes.
const QUEUE_MAX: usize = 4 * 1024 * 1024;
/// Buffer capacity, in bytes, that is retained after a write.
const RETAINED_CAPACITY: usize = 128 * 1024;
/// How long the writer thread collects lines between two writes when there is little output.
pub(super) const BATCH_DELAY: Duration = Duration::from_millis(50);
/// How long the writer thread collects lines after it has written at least `LONG_BATCH_THRESHOLD`
/// bytes.
pub(super) const LONG_BATCH_DELAY: Duration = Duration::from_millis(250);
const LONG_BATCH_THRESHOLD: usize = 2 * 1024;
/// Number of queued bytes at which the writer is woken before its delay ends.
const WAKE_THRESHOLD: usize = RETAINED_CAPACITY / 2;
/// Maximum time to wait for the remaining lines when the process exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Sender, channel};
    use std::thread;

    /// A writer that reports the size of each write on a channel.
    struct Counted(Sender<usize>);

    impl Write for Counted {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.len()).map(|()| bytes.len()).map_err(io::Error::other)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn log_writer_pauses_only_after_a_screenful_and_wakes_on_a_backlog() {
        let pending: &OutputQueue = Box::leak(Box::new(OutputQueue::new(Duration::from_hours(1))));
        let (sender, writes) = channel();
        pending
            .started
            .call_once(|| drop(thread::spawn(|| pending.write_loop(&mut Counted(sender)))));
        let written = || writes.recv_timeout(Duration::from_mins(1)).unwrap();
        for bytes in [1, LONG_BATCH_THRESHOLD - 1, LONG_BATCH_THRESHOLD] {
            pending.add(&"x".repeat(bytes - 1));
            pending.flush(io::sink);
            assert_eq!(written(), bytes);
        }
        for _ in 0..100 {
            pending.add(&"x".repeat(WAKE_THRESHOLD - 1));
            assert_eq!(written(), WAKE_THRESHOLD);
        }
    }
}
