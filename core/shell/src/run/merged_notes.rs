//! Merges the shutdown events of an agent's workers, so that each is reported once per process.

use crate::driver::Notes;
use pico_core::note::Note;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Returns one event sink per worker, each forwarding to `notes`.
///
/// A single `Draining` event is emitted once every worker is draining or has exited, and a single
/// `Drained` event once every worker has exited.
pub(super) fn merged_notes(workers: u16, notes: &Notes) -> Vec<Notes> {
    if workers == 1 {
        return vec![Arc::clone(notes)];
    }
    let progress = Progress { serving: workers, running: workers, calls: None, cut: None };
    let merger = Arc::new(NoteMerger { notes: Arc::clone(notes), progress: Mutex::new(progress) });
    let worker = |_| -> Notes {
        let worker = WorkerNotes { merger: Arc::clone(&merger), drains: AtomicBool::new(false) };
        Arc::new(move |note| worker.forward(note))
    };
    (0..workers).map(worker).collect()
}

/// The shutdown state shared by all workers, and the sink for the merged events.
struct NoteMerger {
    notes: Notes,
    progress: Mutex<Progress>,
}

/// Worker counts, and the shutdown totals that have not been reported yet.
struct Progress {
    /// The number of workers that are neither draining nor exited.
    serving: u16,
    /// The number of workers that have not exited.
    running: u16,
    /// The total number of calls in flight when the workers started draining.
    calls: Option<usize>,
    /// The total number of calls aborted during shutdown.
    cut: Option<usize>,
}

impl NoteMerger {
    /// Updates the shared shutdown state with `step`. Then emits `Draining` or `Drained` if the
    /// last worker has just reached that stage.
    fn take(&self, step: impl FnOnce(&mut Progress)) {
        let (draining, drained) = {
            let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
            step(&mut progress);
            let calls = if progress.serving == 0 { progress.calls.take() } else { None };
            let cut = if progress.running == 0 { progress.cut.take() } else { None };
            (calls.map(|calls| Note::Draining { calls }), cut.map(|cut| Note::Drained { cut }))
        };
        draining.into_iter().chain(drained).for_each(|note| (self.notes)(note));
    }
}

/// The event sink of one worker. Dropping the sink marks the worker as exited.
struct WorkerNotes {
    merger: Arc<NoteMerger>,
    drains: AtomicBool,
}

impl WorkerNotes {
    fn forward(&self, note: Note) {
        if let Note::Draining { calls } = note {
            let first = !self.drains.swap(true, Ordering::Relaxed);
            self.merger.take(|progress| {
                progress.serving -= u16::from(first);
                *progress.calls.get_or_insert(0) += calls;
            });
        } else if let Note::Drained { cut } = note {
            self.merger.take(|progress| *progress.cut.get_or_insert(0) += cut);
        } else {
            (self.merger.notes)(note);
        }
    }
}

impl Drop for WorkerNotes {
    fn drop(&mut self) {
        let served = !*self.drains.get_mut();
        self.merger.take(|progress| {
            progress.serving -= u16::from(served);
            progress.running -= 1;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_told_once_whichever_worker_ends_first() {
        let events: Arc<Mutex<Vec<Note>>> = Arc::default();
        let sink = Arc::clone(&events);
        let notes: Notes = Arc::new(move |note| sink.lock().unwrap().push(note));
        let take = || std::mem::take(&mut *events.lock().unwrap());
        let mut all = merged_notes(3, &notes).into_iter();
        let [one, two, refused] = [(); 3].map(|()| all.next().unwrap());
        drop(refused);
        assert_eq!(take(), []);
        one(Note::Deserted);
        one(Note::Draining { calls: 1 });
        assert_eq!(take(), [Note::Deserted]);
        two(Note::Draining { calls: 2 });
        assert_eq!(take(), [Note::Draining { calls: 3 }]);
        one(Note::Drained { cut: 1 });
        drop(one);
        two(Note::Drained { cut: 0 });
        assert_eq!(take(), [], "one worker is still running");
        drop(two);
        assert_eq!(take(), [Note::Drained { cut: 1 }]);
    }

    #[test]
    fn workers_that_end_undrained_say_nothing() {
        let notes: Notes = Arc::new(|note| panic!("{note:?}"));
        drop(merged_notes(2, &notes));
    }
}
