//! The threads that exchange authorization codes.

use crate::http_client::Client;
use crate::sys::thread::{lock, spawn};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Work that needs an HTTP client.
pub(super) type Job = Box<dyn FnOnce(&mut Client) + Send>;

/// A bounded thread pool with a bounded queue. Threads exist only while there is work.
#[derive(Default)]
pub(super) struct Pool(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    threads: usize,
    /// The client of a thread that has exited, kept because it has loaded the system's CAs.
    idle_client: Option<Client>,
}

impl Pool {
    /// Queues a job. Returns `false` if the queue is full or no thread can be started.
    pub(super) fn submit(&self, job: Job, new_client: impl FnOnce() -> Client) -> bool {
        let mut state = lock(&self.0);
        if state.queue.len() >= QUEUE_MAX {
            return false;
        }
        if state.threads < THREADS_MAX {
            let shared = Arc::clone(&self.0);
            let client = state.idle_client.take().unwrap_or_else(new_client);
            let is_started = spawn("pico-login", move || run_worker(&shared, client)).is_ok();
            state.threads += usize::from(is_started);
        }
        let is_accepted = state.threads > 0;
        state.queue.extend(is_accepted.then_some(job));
        is_accepted
    }
}

fn run_worker(shared: &Mutex<State>, mut client: Client) {
    let mut state = lock(shared);
    while let Some(job) = state.queue.pop_front() {
        drop(state);
        job(&mut client);
        state = lock(shared);
    }
    state.threads -= 1;
    state.idle_client = Some(client);
}

/// The maximum number of concurrent logins. Each thread holds a few file descriptors.
const THREADS_MAX: usize = 16;
/// The maximum number of logins that wait for a thread.
const QUEUE_MAX: usize = 1024;
