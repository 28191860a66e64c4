//! A driver's ready list: wakers add event sources to it, and the driver takes it once per turn.

use crate::sys::thread::lock;
use pico_core::id::{ConnId, QueryId};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

/// Identifies the event source that woke a driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Token {
    /// The listener with this index.
    Accept(usize),
    /// All listeners: the connection balancer needs this worker to resume accepting.
    ResumeAccepting,
    /// A connection that may be readable or may have finished connecting.
    Read(ConnId),
    /// A connection that may be writable again.
    Write(ConnId),
    /// A pending DNS lookup.
    DnsLookup(QueryId),
    /// The UDP socket.
    Datagram,
    /// The public UDP port with this index.
    Udp(usize),
    /// The public TCP port with this number.
    PublicPort(u16),
    /// The driver's timer.
    Timer,
    /// The driver's mailbox.
    Mailbox,
}

/// The list of ready event sources, and the waker of the task that polls them.
#[derive(Debug)]
pub(crate) struct ReadyQueue<T = Token>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    sources: Vec<Arc<SourceWaker<T>>>,
    task: Option<Waker>,
    woken: bool,
    closed: bool,
}

impl<T> Default for ReadyQueue<T> {
    fn default() -> Self {
        Self(Mutex::new(State { sources: Vec::new(), task: None, woken: false, closed: false }))
    }
}

impl<T: Send + Sync + 'static> ReadyQueue<T> {
    /// Creates a waker that adds `token` to this list, unless the token is already queued.
    pub(crate) fn waker(self: &Arc<Self>, token: T) -> Waker {
        let queued = AtomicBool::new(false);
        let ready = Arc::clone(self);
        Waker::from(Arc::new(SourceWaker { token, queued, ready }))
    }

    /// Starts a turn of `task` by swapping the ready sources with the empty vector `spare`. Any
    /// source that becomes ready afterwards wakes `task` again.
    pub(crate) fn take_ready(&self, task: &Waker, spare: &mut Vec<Arc<SourceWaker<T>>>) {
        let mut state = lock(&self.0);
        mem::swap(&mut state.sources, spare);
        state.woken = false;
        match &mut state.task {
            Some(known) => known.clone_from(task),
            None => state.task = Some(task.clone()),
        }
    }

    /// Empties the list for good. A queued source refers to its list, so both would otherwise leak.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.0);
        state.closed = true;
        let _unlocked = (mem::take(&mut state.sources), state.task.take());
        drop(state);
    }

    fn push(&self, waker: Arc<SourceWaker<T>>) {
        let mut state = lock(&self.0);
        if state.closed {
            return;
        }
        state.sources.push(waker);
        if state.woken {
            return;
        }
        state.woken = true;
        let task = state.task.clone();
        drop(state);
        // If no task is registered yet, the driver's first turn will pick up this source.
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// The waker of one event source, such as a socket or a timer.
#[derive(Debug)]
pub(crate) struct SourceWaker<T = Token> {
    token: T,
    queued: AtomicBool,
    ready: Arc<ReadyQueue<T>>,
}

impl<T: Copy> SourceWaker<T> {
    /// Clears the queued flag and returns the source's token. Call this before polling the source,
    /// so that no wakeup is lost.
    pub(crate) fn take_token(&self) -> T {
        self.queued.store(false, Ordering::Release);
        self.token
    }
}

impl<T: Send + Sync + 'static> Wake for SourceWaker<T> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.ready.push(Arc::clone(self));
        }
    }
}

/// A waker for one of several futures polled by the same task. It records whether that particular
/// future was woken.
pub(crate) struct ChildWaker {
    child: Arc<Child>,
    waker: Waker,
    /// A copy of the parent task's waker in `child`, kept so that it can be compared without
    /// locking.
    parent_waker: Waker,
}

struct Child {
    woken: AtomicBool,
    parent_waker: Mutex<Waker>,
}

impl ChildWaker {
    /// Creates a waker in the woken state, so that its future gets an initial poll.
    pub(crate) fn new() -> Self {
        let task = Waker::noop().clone();
        let child = Arc::new(Child { woken: true.into(), parent_waker: task.clone().into() });
        Self { waker: Arc::clone(&child).into(), child, parent_waker: task }
    }

    /// Returns the waker to poll the future with, if the future was woken since the last call.
    /// Later wakeups are forwarded to `task`.
    pub(crate) fn take_if_woken(&mut self, task: &Waker) -> Option<&Waker> {
        if !self.parent_waker.will_wake(task) {
            self.parent_waker.clone_from(task);
            lock(&self.child.parent_waker).clone_from(task);
        }
        self.child.woken.swap(false, Ordering::AcqRel).then_some(&self.waker)
    }
}

impl Wake for Child {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        lock(&self.parent_waker).wake_by_ref();
    }
}
