//! A few threads for file operations, which can block and so must not run on a driver's thread.
//!
//! Waking a thread costs more CPU time than serving a cached file. A thread therefore takes the
//! jobs of one driver turn as a batch, and wakes the driver once for all of them. If the disk turns
//! out to be slow, the jobs run in parallel instead.

use crate::sys::clock::Clock;
use crate::sys::thread::{self, lock};
use pico_core::Instant;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Runs jobs on threads that start on demand. The jobs of one batch share a value of type `C`,
/// which is created after all of them were submitted.
pub(super) struct Pool<C> {
    threads_max: usize,
    state: Mutex<State<C>>,
    has_jobs: Condvar,
}

struct State<C> {
    /// Each job that is not canceled belongs to a call, which bounds their number.
    queue: VecDeque<Job<C>>,
    threads: usize,
    idle_threads: usize,
    /// Whether a thread has been woken or started, and has yet to look at the queue.
    is_waking: bool,
    /// Whether the latest batch took longer than [`BATCH_TIME_MAX`].
    is_slow: bool,
}

struct Job<C> {
    task: Weak<dyn Send + Sync>,
    run: Run<C>,
}

/// Does a job's work, stores the result, and returns the waker of the job's task.
type Run<C> = Box<dyn FnOnce(&C) -> Option<Waker> + Send>;

/// The future result of a job. Dropping the task cancels the job, unless that has started.
pub(super) struct Task<C, T> {
    pool: Arc<Pool<C>>,
    slot: Arc<Mutex<Slot<T>>>,
}

struct Slot<T> {
    result: Option<io::Result<T>>,
    waker: Option<Waker>,
}

impl<C: Default + 'static> Pool<C> {
    pub(super) fn new(threads_max: usize) -> Arc<Self> {
        let state = State {
            queue: VecDeque::new(),
            threads: 0,
            idle_threads: 0,
            is_waking: false,
            is_slow: false,
        };
        Arc::new(Self { threads_max, state: Mutex::new(state), has_jobs: Condvar::new() })
    }

    /// Queues a job. No thread is woken until a task is polled, so that a batch can form.
    pub(super) fn submit<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&C) -> io::Result<T> + Send + 'static,
    ) -> Task<C, T> {
        let slot = Arc::new(Mutex::new(Slot { result: None, waker: None }));
        let task = Arc::downgrade(&slot);
        let destination = Arc::downgrade(&slot);
        let run = move |shared: &C| {
            let destination = destination.upgrade()?;
            let result = work(shared);
            let mut slot = lock(&destination);
            slot.result = Some(result);
            slot.waker.take()
        };
        let queue = &mut lock(&self.state).queue;
        if queue.len() == queue.capacity() {
            // Canceled jobs would otherwise pile up while a disk hangs.
            queue.retain(|job| job.task.strong_count() > 0);
            queue.reserve(queue.len());
        }
        queue.push_back(Job { task, run: Box::new(run) });
        Task { pool: Arc::clone(self), slot }
    }

    /// Wakes or starts a thread if jobs are waiting. Fails if the pool cannot get any thread.
    fn wake_thread(self: &Arc<Self>, mut state: MutexGuard<'_, State<C>>) -> io::Result<()> {
        if state.queue.is_empty() || state.is_waking {
            return Ok(());
        }
        if state.idle_threads > 0 {
            state.is_waking = true;
            drop(state);
            self.has_jobs.notify_one();
        } else if state.threads < self.threads_max {
            let pool = Arc::clone(self);
            match thread::spawn("pico-folder", move || pool.run_until_idle()) {
                Ok(_) => {
                    state.threads += 1;
                    state.is_waking = true;
                }
                Err(error) if state.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn run_until_idle(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        state.is_waking = false;
        loop {
            if state.queue.is_empty() {
                state.idle_threads += 1;
                let woken = self.has_jobs.wait_timeout(state, IDLE_TIMEOUT);
                let wait;
                (state, wait) = woken.unwrap_or_else(PoisonError::into_inner);
                state.idle_threads -= 1;
                state.is_waking = false;
                if wait.timed_out() && state.queue.is_empty() {
                    state.threads -= 1;
                    return;
                }
                continue;
            }
            let count = if state.is_slow { 1 } else { state.queue.len().min(BATCH_JOBS_MAX) };
            let mut batch = state.queue.drain(..count).collect();
            // This cannot fail, because the pool has this thread.
            let _ = self.wake_thread(state);
            let is_slow = run_batch(&mut batch);
            state = lock(&self.state);
            state.is_slow = is_slow;
            while let Some(job) = batch.pop_back() {
                state.queue.push_front(job);
            }
        }
    }
}

impl<C: Default + 'static, T> Task<C, T> {
    /// Takes the job's result, or makes sure that a thread will run the job.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<io::Result<T>> {
        let mut slot = lock(&self.slot);
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        slot.waker = Some(cx.waker().clone());
        drop(slot);
        self.pool.wake_thread(lock(&self.pool.state))?;
        Poll::Pending
    }
}

/// Runs jobs until none is left or the time is up, and wakes their tasks. Returns whether the time
/// is up.
fn run_batch<C: Default>(batch: &mut VecDeque<Job<C>>) -> bool {
    let clock = Clock::start();
    let shared = C::default();
    let mut wakers = Vec::with_capacity(batch.len());
    let mut is_slow = false;
    while !is_slow && let Some(job) = batch.pop_front() {
        wakers.extend((job.run)(&shared));
        is_slow = clock.now() > Instant::ZERO + BATCH_TIME_MAX;
    }
    wakers.into_iter().for_each(Waker::wake);
    is_slow
}

/// The maximum number of jobs in a batch, and so of the requests that one slow job can delay.
const BATCH_JOBS_MAX: usize = 32;
/// The time after which a batch is split up. A full batch of cached files takes under 1 ms.
const BATCH_TIME_MAX: Duration = Duration::from_millis(2);
/// The time without a job after which a thread exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::in_process::block_on;
    use std::sync::mpsc::channel;

    fn wait<T>(task: &Task<(), T>) -> T {
        block_on(|cx| task.poll(cx)).unwrap()
    }

    /// Occupies a thread of the pool until the result is dropped.
    fn block_thread(pool: &Arc<Pool<()>>) -> impl Sized + use<> {
        let (release, released) = channel::<()>();
        let (start, started) = channel();
        let task = pool.submit(move |()| {
            start.send(()).unwrap();
            Ok(released.recv())
        });
        assert!(task.poll(&Context::from_waker(Waker::noop())).is_pending());
        started.recv().unwrap();
        release
    }

    #[test]
    fn blocked_job_does_not_delay_later_jobs() {
        let pool = Pool::<()>::new(2);
        let _blocked = block_thread(&pool);
        let tasks: Vec<_> = (0..100).map(|number| pool.submit(move |()| Ok(number))).collect();
        assert!(tasks.iter().map(wait).eq(0..100));
        assert_eq!(lock(&pool.state).threads, 2);
    }

    #[test]
    fn canceled_jobs_neither_run_nor_pile_up() {
        let pool = Pool::<()>::new(1);
        let blocked = block_thread(&pool);
        let (report, reports) = channel();
        let submit = |name: &'static str| {
            let report = report.clone();
            pool.submit(move |()| report.send(name).map_err(io::Error::other))
        };
        let first = submit("first");
        for _ in 0..1000 {
            drop(submit("canceled"));
        }
        let last = submit("last");
        assert!(lock(&pool.state).queue.len() < 10);
        drop(blocked);
        wait(&first);
        wait(&last);
        assert!(reports.try_iter().eq(["first", "last"]));
    }
}
