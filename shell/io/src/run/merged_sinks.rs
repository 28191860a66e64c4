//! Merges the shutdown events of an agent's workers, so that each is reported once per process.

use crate::driver::LogSink;
use crate::sys::thread::lock;
use pico_core::log_event::LogEvent;
use std::sync::{Arc, Mutex};

/// Returns one event sink per worker, each forwarding to `log_sink`. Dropping a sink marks its
/// worker as exited.
///
/// A single `Draining` event is emitted once every worker is draining or has exited, and a single
/// `Drained` event once every worker has exited.
pub(super) fn merged_sinks(workers: u16, log_sink: &LogSink) -> Vec<LogSink> {
    if workers == 1 {
        return vec![Arc::clone(log_sink)];
    }
    let total = |log_event| {
        Arc::new(Total { log_sink: Arc::clone(log_sink), log_event, sum: Mutex::new(None) })
    };
    let draining = total(|calls| LogEvent::Draining { calls });
    let drained = total(|cut| LogEvent::Drained { cut });
    let worker = |_| -> LogSink {
        let draining = Mutex::new(Some(Arc::clone(&draining)));
        let worker = WorkerSink { draining, drained: Arc::clone(&drained) };
        Arc::new(move |log_event| worker.forward(log_event))
    };
    (0..workers).map(worker).collect()
}

/// The sum of a count that workers report. It is emitted when the last worker drops its reference,
/// unless no worker has reported a count.
struct Total {
    log_sink: LogSink,
    log_event: fn(usize) -> LogEvent,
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
            (self.log_sink)((self.log_event)(*sum));
        }
    }
}

/// The event sink of one worker. The fields are dropped, and so emitted, in this order.
struct WorkerSink {
    /// Released when the worker starts draining.
    draining: Mutex<Option<Arc<Total>>>,
    drained: Arc<Total>,
}

impl WorkerSink {
    fn forward(&self, event: LogEvent) {
        if let LogEvent::Draining { calls } = event {
            let total = lock(&self.draining).take();
            total.inspect(|total| total.add(calls));
        } else if let LogEvent::Drained { cut } = event {
            self.drained.add(cut);
        } else {
            (self.drained.log_sink)(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_events_of_all_workers_are_merged_and_emitted_once() {
        let events: Arc<Mutex<Vec<LogEvent>>> = Arc::default();
        let sink = Arc::clone(&events);
        let log_sink: LogSink = Arc::new(move |event| sink.lock().unwrap().push(event));
        let take = || std::mem::take(&mut *events.lock().unwrap());
        let mut all = merged_sinks(3, &log_sink).into_iter();
        let [one, two, refused] = [(); 3].map(|()| all.next().unwrap());
        drop(refused);
        assert_eq!(take(), []);
        one(LogEvent::JoinFailed);
        one(LogEvent::Draining { calls: 1 });
        assert_eq!(take(), [LogEvent::JoinFailed]);
        two(LogEvent::Draining { calls: 2 });
        assert_eq!(take(), [LogEvent::Draining { calls: 3 }]);
        one(LogEvent::Drained { cut: 1 });
        drop(one);
        two(LogEvent::Drained { cut: 0 });
        assert_eq!(take(), [], "one worker is still running");
        drop(two);
        assert_eq!(take(), [LogEvent::Drained { cut: 1 }]);
    }

    #[test]
    fn workers_that_exit_without_draining_emit_no_event() {
        let log_sink: LogSink = Arc::new(|event| panic!("{event:?}"));
        drop(merged_sinks(2, &log_sink));
    }
}
