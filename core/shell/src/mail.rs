//! Letters between the machines of one process: one lock and one wake per batch.

use crate::clock::Clock;
use crate::connection_balancer::{BalancerHandle, ConnectionBalancer};
use crate::ready::{Ready, Token};
use pico_core::host::Address;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// The letterboxes of all machines of a process.
///
/// No box refuses a letter, except after its owner has ended: what the machines say to each
/// other is bounded by the credit that they grant.
#[derive(Debug)]
pub struct Post<L> {
    boxes: Arc<Vec<Letterbox<L>>>,
    balancer: Option<Arc<Mutex<ConnectionBalancer>>>,
}

#[derive(Debug)]
pub(crate) struct Letterbox<L> {
    pub(crate) ready: Arc<Ready>,
    bell: Waker,
    state: Mutex<State<L>>,
}

#[derive(Debug)]
struct State<L> {
    letters: Vec<L>,
    closed: bool,
    /// The owner is to end at once.
    cut: bool,
}

impl<L> Post<L> {
    /// Boxes for a node, its verifier and so many workers.
    pub fn new(workers: u16) -> Self {
        let boxes = FIRST_WORKER + usize::from(workers);
        Self { boxes: Arc::new((0..boxes).map(|_| Letterbox::new()).collect()), balancer: None }
    }

    /// The same, of workers who share their ports and may hold so many connections each: they agree on
    /// who accepts, if their loads can be known.
    pub(crate) fn balanced(self, connections: usize) -> Self {
        let wakers = self.boxes.iter().skip(FIRST_WORKER).map(|one| one.ready.waker(Token::Listen));
        let agree = wakers.len() > 1 && Clock::thread_time().is_some();
        let balancer =
            agree.then(|| Arc::new(Mutex::new(ConnectionBalancer::new(wakers, connections))));
        Self { balancer, ..self }
    }

    /// The part that a machine has in that.
    pub(crate) fn balancer(&self, of: Address) -> Option<BalancerHandle> {
        Some(BalancerHandle::new(self.balancer.clone()?, place(of).checked_sub(FIRST_WORKER)?))
    }

    /// Delivers one letter.
    pub fn send(&self, to: Address, letter: L) {
        self.deliver(place(to), &mut vec![letter]);
    }

    /// Delivers a letter to each worker.
    pub(crate) fn send_to_workers(&self, letter: L)
    where
        L: Copy,
    {
        (FIRST_WORKER..self.len()).for_each(|place| self.deliver(place, &mut vec![letter]));
    }

    /// Delivers all of `letters` to the box in this place and leaves the vector empty.
    pub(crate) fn deliver(&self, place: usize, letters: &mut Vec<L>) {
        match self.boxes.get(place) {
            Some(letterbox) => letterbox.deliver(letters),
            None => letters.clear(),
        }
    }

    /// Ends all machines at once, wherever they are: their sockets close as if the process had
    /// been killed, and nothing that waits is said.
    pub fn cut(&self) {
        for letterbox in self.boxes.iter() {
            let mut state = letterbox.lock();
            state.cut = true;
            drop(state);
            letterbox.bell.wake_by_ref();
        }
    }

    /// The box of one machine.
    pub(crate) fn letterbox(&self, of: Address) -> Option<&Letterbox<L>> {
        self.boxes.get(place(of))
    }

    /// How many boxes there are.
    pub(crate) fn len(&self) -> usize {
        self.boxes.len()
    }
}

impl<L> Clone for Post<L> {
    fn clone(&self) -> Self {
        Self { boxes: Arc::clone(&self.boxes), balancer: self.balancer.clone() }
    }
}

impl<L> Letterbox<L> {
    fn new() -> Self {
        let ready = Arc::<Ready>::default();
        let bell = ready.waker(Token::Mail);
        let state = Mutex::new(State { letters: Vec::new(), closed: false, cut: false });
        Self { ready, bell, state }
    }

    /// Exchanges what has arrived for the empty vector `spare`. Returns whether the owner may go
    /// on.
    pub(crate) fn collect(&self, spare: &mut Vec<L>) -> bool {
        let mut state = self.lock();
        mem::swap(&mut state.letters, spare);
        !state.cut
    }

    /// Throws away what waits and what will still come.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let letters = mem::take(&mut state.letters);
        drop(state);
        drop(letters);
    }

    fn deliver(&self, letters: &mut Vec<L>) {
        let mut state = self.lock();
        if state.closed {
            drop(state);
            return letters.clear();
        }
        let first = state.letters.is_empty();
        if first {
            mem::swap(&mut state.letters, letters);
        } else {
            state.letters.append(letters);
        }
        drop(state);
        if first {
            self.bell.wake_by_ref();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<L>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a machine's box.
pub(crate) fn place(of: Address) -> usize {
    match of {
        Address::Node => 0,
        Address::Verifier => 1,
        Address::Worker(worker) => usize::from(worker.0) + FIRST_WORKER,
    }
}

const FIRST_WORKER: usize = 2;
