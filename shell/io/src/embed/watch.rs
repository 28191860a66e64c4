//! A shared value that tasks can wait on.

use crate::sys::thread::lock;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::Mutex;
use std::task::{Poll, Waker};

/// A value that one thread changes while tasks on others wait for a condition.
#[derive(Default, Debug)]
pub(super) struct Watch<T>(Mutex<State<T>>);

#[derive(Default, Debug)]
struct State<T> {
    value: T,
    waiters: BTreeMap<u64, Waker>,
    last_waiter_id: u64,
}

/// Removes the waker of a wait that has been canceled.
struct Waiter<'a, T>(&'a Watch<T>, u64);

impl<T> Watch<T> {
    pub(super) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&lock(&self.0).value)
    }

    /// Changes the value, and wakes all waiting tasks.
    pub(super) fn update(&self, change: impl FnOnce(&mut T)) {
        let mut state = lock(&self.0);
        change(&mut state.value);
        let waiters = mem::take(&mut state.waiters);
        drop(state);
        waiters.into_values().for_each(Waker::wake);
    }

    /// Waits until `check` returns a result.
    pub(super) async fn wait<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> R {
        let waiter = {
            let mut state = lock(&self.0);
            state.last_waiter_id += 1;
            Waiter(self, state.last_waiter_id)
        };
        poll_fn(|cx| self.poll(waiter.1, cx.waker(), &mut check)).await
    }

    /// Like [`wait`](Self::wait), for a value that only one task waits on.
    pub(super) fn poll_single_waiter<R>(
        &self,
        waker: &Waker,
        check: impl FnOnce(&mut T) -> Option<R>,
    ) -> Poll<R> {
        self.poll(0, waker, check)
    }

    fn poll<R>(&self, id: u64, waker: &Waker, check: impl FnOnce(&mut T) -> Option<R>) -> Poll<R> {
        let mut state = lock(&self.0);
        if let Some(result) = check(&mut state.value) {
            return Poll::Ready(result);
        }
        state.waiters.insert(id, waker.clone());
        Poll::Pending
    }
}

impl<T> Drop for Waiter<'_, T> {
    fn drop(&mut self) {
        lock(&self.0.0).waiters.remove(&self.1);
    }
}
