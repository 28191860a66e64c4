//! A bounded output queue with a background writer thread.

use super::is_gone;
use std::io::{self, Write};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, Once, PoisonError};
use std::thread::Builder;
use std::time::Duration;

/// Queued output. A dedicated thread writes it, so that a slow or stalled reader never blocks a
/// worker.
pub(super) struct Pending {
    state: Mutex<State>,
    any: AtomicBool,
    /// Whether the writer thread is blocked waiting for output.
    sleeps: AtomicBool,
    started: Once,
    /// Signaled when there is output to write.
    fill: Condvar,
    /// Signaled when all output has been written.
    empty: Condvar,
    /// How long the writer waits between batches when lines arrive faster than a person can read.
    long_rest: Duration,
}

struct State {
    text: Vec<u8>,
    /// Number of lines dropped because the queue was full.
    dropped: u64,
    writing: bool,
    /// Whether `finish` is waiting for the remaining lines.
    ending: bool,
    /// Whether a write failed because the reader closed the pipe.
    gone: bool,
    /// Callback to run when the pipe is closed.
    watch: Option<Box<dyn FnOnce() + Send>>,
}

impl Pending {
    pub(super) const fn new(long_rest: Duration) -> Self {
        let state = State {
            text: Vec::new(),
            dropped: 0,
            writing: false,
            ending: false,
            gone: false,
            watch: None,
        };
        Self {
            state: Mutex::new(state),
            any: AtomicBool::new(false),
            sleeps: AtomicBool::new(false),
            started: Once::new(),
            fill: Condvar::new(),
            empty: Condvar::new(),
            long_rest,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn add(&self, line: &str) {
        self.add_all(&[line.as_bytes(), b"\n"]);
    }

    fn add_all(&self, parts: &[&[u8]]) {
        let mut state = self.lock();
        let before = state.text.len();
        state.add(parts);
        if before < MUCH && MUCH <= state.text.len() {
            self.fill.notify_one();
        }
        self.any.store(true, Ordering::Release);
    }

    /// Calls `callback` once when a write finds the pipe closed, or immediately if a write already
    /// did.
    pub(super) fn when_gone(&self, told: Box<dyn FnOnce() + Send>) {
        let mut state = self.lock();
        if state.gone {
            drop(state);
            return told();
        }
        state.watch = Some(told);
    }

    pub(super) fn flush<W: Write + 'static>(&'static self, to: fn() -> W) {
        if self.any.load(Ordering::Relaxed) && self.any.swap(false, Ordering::Acquire) {
            self.started.call_once(|| {
                let writer = Builder::new().name("pico-log".into());
                // If the thread cannot be spawned, the queue fills up and further lines are
                // dropped.
                let _ = writer.spawn(move || self.write_on(&mut to()));
            });
            if self.sleeps.swap(false, Ordering::Relaxed) {
                self.fill.notify_one();
            }
        }
    }

    /// Runs the writer loop for the lifetime of the process.
    fn write_on(&self, to: &mut impl Write) {
        let mut text = Vec::new();
        let mut state = self.lock();
        loop {
            while state.text.is_empty() {
                self.sleeps.store(true, Ordering::Relaxed);
                state = self.fill.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            self.sleeps.store(false, Ordering::Relaxed);
            state.writing = true;
            mem::swap(&mut state.text, &mut text);
            let dropped = mem::take(&mut state.dropped);
            drop(state);
            // A write error does not stop the writer. A closed pipe is reported to the callback.
            let written = to.write_all(&text).and_then(|()| to.flush());
            let gone = written.is_err_and(|error| is_gone(&error));
            let rest = if text.len() < SCREENFUL { REST } else { self.long_rest };
            text.clear();
            text.shrink_to(KEPT);
            if dropped > 0 {
                let hint =
                    "the output buffer is full; read the output faster, or log less (log.level)";
                tracing::warn!(
                    lines = dropped,
                    hint,
                    "lines were dropped, because nobody read them in time"
                );
            }
            state = self.lock();
            state.gone |= gone;
            if let Some(told) = gone.then(|| state.watch.take()).flatten() {
                drop(state);
                told();
                state = self.lock();
            }
            if state.text.is_empty() {
                state.writing = false;
                self.empty.notify_all();
            }
            // Waking up for each line costs more than writing it, so wait and write a batch.
            if state.text.len() < MUCH && !state.ending {
                let rested = self.fill.wait_timeout(state, rest);
                state = rested.unwrap_or_else(PoisonError::into_inner).0;
            }
        }
    }

    pub(super) fn finish<W: Write + 'static>(&'static self, to: fn() -> W) {
        // Another thread may be starting the writer. Setting the flag makes `flush` wait for that.
        if !self.lock().text.is_empty() {
            self.any.store(true, Ordering::Relaxed);
        }
        self.flush(to);
        let mut state = self.lock();
        let busy = |state: &mut State| state.writing || !state.text.is_empty();
        if self.started.is_completed() {
            state.ending = true;
            self.fill.notify_one();
            let waited = self.empty.wait_timeout_while(state, LAST, busy);
            waited.unwrap_or_else(PoisonError::into_inner).0.ending = false;
        }
    }
}

impl State {
    fn add(&mut self, parts: &[&[u8]]) {
        if self.text.len() + parts.iter().map(|part| part.len()).sum::<usize>() <= MOST {
            for part in parts {
                self.text.extend_from_slice(part);
            }
        } else {
            self.dropped += 1;
        }
    }
}

impl Write for &Pending {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.add_all(&[line]);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Maximum number of queued bytes.
const MOST: usize = 4 * 1024 * 1024;
/// Buffer capacity, in bytes, that is retained after a write.
const KEPT: usize = 128 * 1024;
/// Delay between batches: the short one after less than a screenful, the long one otherwise.
pub(super) const REST: Duration = Duration::from_millis(50);
pub(super) const LONG_REST: Duration = Duration::from_millis(250);
const SCREENFUL: usize = 2 * 1024;
/// Number of queued bytes at which the writer is woken before its delay ends.
const MUCH: usize = KEPT / 2;
/// Maximum time to wait for the remaining lines when the process exits.
const LAST: Duration = Duration::from_secs(2);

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
    fn the_writer_rests_long_only_after_a_screenful_and_not_when_much_waits() {
        let pending: &Pending = Box::leak(Box::new(Pending::new(Duration::from_hours(1))));
        let (sender, writes) = channel();
        pending
            .started
            .call_once(|| drop(thread::spawn(|| pending.write_on(&mut Counted(sender)))));
        let written = || writes.recv_timeout(Duration::from_mins(1)).unwrap();
        for bytes in [1, SCREENFUL - 1, SCREENFUL] {
            pending.add(&"x".repeat(bytes - 1));
            pending.flush(io::sink);
            assert_eq!(written(), bytes);
        }
        for _ in 0..100 {
            pending.add(&"x".repeat(MUCH - 1));
            assert_eq!(written(), MUCH);
        }
    }
}
