//! Merges the shutdown events of an agent's workers, so that each is reported once per process.

use crate::driver::Notes;
use crate::sys::thread::lock;
use pico_core::note::Note;
use std::sync::{Arc, Mutex};

/// Returns one event sink per worker, each forwarding to `notes`. Dropping a sink marks its worker
/// as exited.
///
/// A single `Draining` event is emitted once every worker is draining or has exited, and a single
/// `Drained` event once every worker has exited.
pub(super) fn merged_notes(workers: u16, notes: &Notes) -> Vec<Notes> {
    if workers == 1 {
        return vec![Arc::clone(notes)];
    }
    let total = |note| Arc::new(Total { notes: Arc::clone(notes), note, sum: Mutex::new(None) });
    let draining = total(|calls| Note::Draining { calls });
    let drained = total(|cut| Note::Drained { cut });
    let worker = |_| -> Notes {
        let draining = Mutex::new(Some(Arc::clone(&draining)));
        let worker = WorkerNotes { draining, drained: Arc::clone(&drained) };
        Arc::new(move |note| worker.forward(note))
    };
    (0..workers).map(worker).collect()
}

/// The sum of a count that workers report. It is emitted when the last worker drops its reference,
/// unless no worker has reported a count.
struct Total {
    notes: Notes,
    note: fn(usize) -> Note,
    sum: Mutex<Option<usize>>,
}

impl Total {
    fn add(&self, count: usize) {
        *lock(&self.sum).get_or_insert(0) += count;
    }
}

impl Drop for Total {
    fn drop(&mut self) {
        if let Ok(Some(sum)) = self.sum.get_mut() {
            (self.notes)((self.note)(*sum));
        }
    }
}

/// The event sink of one worker. The fields are dropped, and so emitted, in this order.
struct WorkerNotes {
    /// Released when the worker starts draining.
    draining: Mutex<Option<Arc<Total>>>,
    drained: Arc<Total>,
}

impl WorkerNotes {
    fn forward(&self, note: Note) {
        if let Note::Draining { calls } = note {
            let total = lock(&self.draining).take();
            total.inspect(|total| total.add(calls));
        } else if let Note::Drained { cut } = note {
            self.drained.add(cut);
        } else {
            (self.drained.notes)(note);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_events_of_all_workers_are_merged_and_emitted_once() {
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
    fn workers_that_exit_without_draining_emit_no_event() {
        let notes: Notes = Arc::new(|note| panic!("{note:?}"));
        drop(merged_notes(2, &notes));
    }
}
