//! Who woke a driver: one list per machine, filled by wakers and taken once per turn.

use pico_core::id::{AskId, ConnId};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};

/// What a driver looks at when it is woken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Token {
    /// A listener, by its place.
    Accept(usize),
    /// All listeners: this worker is to accept again.
    Listen,
    /// A connection that is being dialled, or that may have bytes for us.
    Read(ConnId),
    /// A connection that may take bytes again.
    Write(ConnId),
    /// A name that is being looked up.
    Ask(AskId),
    /// The UDP socket.
    Datagram,
    /// The timer.
    Alarm,
    /// The letterbox.
    Mail,
}

impl Token {
    /// The connection that is to be read, if it is that.
    pub(crate) const fn read(&self) -> Option<ConnId> {
        if let Self::Read(conn) = self { Some(*conn) } else { None }
    }
}

/// The sources that have something new, and the task that looks at them.
#[derive(Debug, Default)]
pub(crate) struct Ready(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    sources: Vec<Arc<SourceWaker>>,
    task: Option<Waker>,
    woken: bool,
}

impl Ready {
    /// A waker that puts `token` on this list, once until it is taken off.
    pub(crate) fn waker(self: &Arc<Self>, token: Token) -> Waker {
        let (queued, ready) = (AtomicBool::new(false), Arc::clone(self));
        Waker::from(Arc::new(SourceWaker { token, queued, ready }))
    }

    /// Begins a turn of `task`: exchanges all that is ready for the empty vector `spare`. Whatever
    /// becomes ready from now on wakes `task` again.
    pub(crate) fn take(&self, task: &Waker, spare: &mut Vec<Arc<SourceWaker>>) {
        let mut state = self.lock();
        mem::swap(&mut state.sources, spare);
        state.woken = false;
        match &mut state.task {
            Some(known) => known.clone_from(task),
            None => state.task = Some(task.clone()),
        }
    }

    fn push(&self, waker: Arc<SourceWaker>) {
        let mut state = self.lock();
        state.sources.push(waker);
        if state.woken {
            return;
        }
        state.woken = true;
        let task = state.task.clone();
        drop(state);
        // Without a task the first turn is still to come, and takes everything.
        if let Some(task) = task {
            task.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The waker of one source.
#[derive(Debug)]
pub(crate) struct SourceWaker {
    token: Token,
    queued: AtomicBool,
    ready: Arc<Ready>,
}

impl SourceWaker {
    /// Allows it to be queued again and says whose it is. Call it before the source is polled.
    pub(crate) fn take(&self) -> Token {
        self.queued.store(false, Ordering::Release);
        self.token
    }
}

impl Wake for SourceWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.ready.push(Arc::clone(self));
        }
    }
}

/// The waker of one of several futures that one task polls.
pub(crate) struct ChildWaker {
    child: Arc<Child>,
    waker: Waker,
    /// A copy of the child's, which is compared without a lock.
    task: Waker,
}

struct Child {
    woken: AtomicBool,
    task: Mutex<Waker>,
}

impl ChildWaker {
    /// That of a future which is yet to be polled.
    pub(crate) fn new() -> Self {
        let task = Waker::noop().clone();
        let child = Arc::new(Child { woken: true.into(), task: task.clone().into() });
        Self { waker: Arc::clone(&child).into(), child, task }
    }

    /// What `task` is to poll the future with, if that was woken since the last time.
    pub(crate) fn take(&mut self, task: &Waker) -> Option<&Waker> {
        if !self.task.will_wake(task) {
            self.task.clone_from(task);
            self.child.task.lock().unwrap_or_else(PoisonError::into_inner).clone_from(task);
        }
        self.child.woken.swap(false, Ordering::AcqRel).then_some(&self.waker)
    }
}

impl Wake for Child {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
    }
}
