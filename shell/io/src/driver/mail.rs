//! Message passing between the state machines of a process, with one lock and one wakeup per batch.

use super::connection_balancer::{BalancerHandle, ConnectionBalancer};
use super::in_process::{Connection, DriverEnd, Service};
use super::ready::{ReadyQueue, Token};
use super::udp::UdpPort;
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::internal::host::Recipient;
use pico_core::internal::server::{ToControlPlane, ToVerifier, ToWorker};
use pico_core::node::Message;
use std::fmt::{self, Debug};
use std::mem;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::task::Waker;

/// The mailboxes of all state machines in a process.
///
/// A mailbox accepts every message until its owner has stopped. It needs no capacity limit, because
/// flow-control credit bounds the messages that state machines send each other.
#[derive(Debug)]
pub struct Mailboxes<L> {
    slots: Arc<Vec<Mailbox<L>>>,
    balancer: Option<Arc<Mutex<ConnectionBalancer>>>,
    /// Receives the messages for each [`Recipient`] that has no mailbox.
    dispatch: Option<Arc<Callback<L>>>,
    services: Arc<RwLock<Vec<Arc<dyn Service>>>>,
}

struct Callback<L>(AssertUnwindSafe<Box<dyn Fn(L) + Send + Sync>>);

impl<L> Debug for Callback<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}

#[derive(Debug)]
pub(crate) struct Mailbox<L> {
    pub(crate) ready: Arc<ReadyQueue>,
    waker: Waker,
    state: Mutex<State<L>>,
}

#[derive(Debug)]
struct State<L> {
    messages: Vec<L>,
    /// The UDP ports that the mailbox's driver has yet to serve.
    udp_ports: Vec<UdpPort>,
    closed: bool,
    /// Whether the driver that reads this mailbox must stop immediately, without a graceful
    /// shutdown.
    aborted: bool,
}

impl<L> Mailboxes<L> {
    /// Creates mailboxes for a node, its token verifier and `workers` workers.
    pub fn new(workers: u16) -> Self {
        let mailboxes = FIRST_WORKER_INDEX + usize::from(workers);
        Self {
            slots: Arc::new((0..mailboxes).map(|_| Mailbox::new()).collect()),
            balancer: None,
            dispatch: None,
            services: Arc::default(),
        }
    }

    /// Makes the returned handle pass the messages for each [`Recipient`] other than the inspector
    /// to `dispatch`, which runs on the sender's thread and must not block.
    pub(crate) fn with_dispatch(self, dispatch: impl Fn(L) + Send + Sync + 'static) -> Self {
        Self { dispatch: Some(Arc::new(Callback(AssertUnwindSafe(Box::new(dispatch))))), ..self }
    }

    /// Lets every driver that uses the returned handle dial these in-process services.
    pub(crate) fn with_services(self, services: &[Arc<dyn Service>]) -> Self {
        Self { services: Arc::new(RwLock::new(services.into())), ..self }
    }

    /// Adds an in-process service to this handle and its clones. Returns its index, unless no index
    /// is left.
    pub(crate) fn add_service(&self, service: Arc<dyn Service>) -> Option<u16> {
        let mut services = self.services.write().unwrap_or_else(PoisonError::into_inner);
        let index = u16::try_from(services.len()).ok()?;
        services.push(service);
        Some(index)
    }

    /// Dials the in-process service at `index` on behalf of the client at `peer`.
    pub(super) fn dial_in_process(&self, index: usize, peer: SocketAddr) -> Box<dyn Connection> {
        let services = self.services.read().unwrap_or_else(PoisonError::into_inner);
        match services.get(index) {
            Some(service) => Arc::clone(service).connect(peer),
            None => Box::new(DriverEnd::refused(peer)),
        }
    }

    /// Adds a connection balancer for workers that share their ports and may each hold
    /// `connections` connections. Does nothing with a single worker, or if the OS does not report
    /// per-thread CPU time.
    pub(crate) fn with_balancer(self, connections: usize) -> Self {
        let wakers = self
            .slots
            .iter()
            .skip(FIRST_WORKER_INDEX)
            .map(|one| one.ready.waker(Token::ResumeAccepting));
        let enabled = wakers.len() > 1 && Clock::thread_cpu_time().is_some();
        let balancer =
            enabled.then(|| Arc::new(Mutex::new(ConnectionBalancer::new(wakers, connections))));
        Self { balancer, ..self }
    }

    /// Returns a worker's handle to the connection balancer, if there is a balancer.
    pub(crate) fn balancer(&self, of: Address) -> Option<BalancerHandle> {
        Some(BalancerHandle::new(
            self.balancer.clone()?,
            mailbox_index(of).checked_sub(FIRST_WORKER_INDEX)?,
        ))
    }

    /// Delivers one message to the mailbox at `to`.
    pub fn send(&self, to: Address, message: L) {
        self.deliver(mailbox_index(to), &mut vec![message]);
    }

    /// Delivers a copy of the message to every worker.
    pub fn send_to_workers(&self, message: L)
    where
        L: Clone,
    {
        (FIRST_WORKER_INDEX..self.len())
            .for_each(|index| self.deliver(index, &mut vec![message.clone()]));
    }

    /// Moves all of `messages` to the mailbox at the given index, leaving the vector empty.
    pub(crate) fn deliver(&self, index: usize, messages: &mut Vec<L>) {
        match (self.slots.get(index), &self.dispatch) {
            (_, Some(dispatch)) if index == DISPATCH_INDEX => {
                messages.drain(..).for_each(&*dispatch.0.0);
            }
            (Some(mailbox), _) if index != DISPATCH_INDEX => mailbox.deliver(messages),
            _ => messages.clear(),
        }
    }

    /// Aborts all state machines immediately. Their sockets close as if the process had been
    /// killed, and buffered output is discarded.
    pub fn abort(&self) {
        for mailbox in self.slots.iter() {
            lock(&mailbox.state).aborted = true;
            mailbox.waker.wake_by_ref();
        }
    }

    /// Returns the mailbox of a state machine.
    pub(crate) fn mailbox(&self, of: Address) -> Option<&Mailbox<L>> {
        self.slots.get(mailbox_index(of))
    }

    /// Returns the number of mailboxes.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }
}

impl Mailboxes<Message> {
    pub(crate) fn send_to_control_plane(&self, message: ToControlPlane) {
        self.send(Address::Node, Message::ControlPlane(message));
    }

    pub(crate) fn send_to_worker(&self, worker: WorkerId, message: ToWorker) {
        self.send(Address::Worker(worker), Message::Worker(message));
    }

    pub(crate) fn send_to_verifier(&self, message: ToVerifier) {
        self.send(Address::Verifier, Message::Verifier(message));
    }
}

impl<L> Clone for Mailboxes<L> {
    fn clone(&self) -> Self {
        Self {
            slots: Arc::clone(&self.slots),
            balancer: self.balancer.clone(),
            dispatch: self.dispatch.clone(),
            services: Arc::clone(&self.services),
        }
    }
}

impl<L> Mailbox<L> {
    pub(crate) fn add_udp_port(&self, port: UdpPort) {
        lock(&self.state).udp_ports.push(port);
    }

    pub(super) fn take_udp_ports(&self) -> Vec<UdpPort> {
        mem::take(&mut lock(&self.state).udp_ports)
    }

    fn new() -> Self {
        let ready = Arc::<ReadyQueue>::default();
        let waker = ready.waker(Token::Mailbox);
        let state = Mutex::new(State {
            messages: Vec::new(),
            udp_ports: Vec::new(),
            closed: false,
            aborted: false,
        });
        Self { ready, waker, state }
    }

    /// Takes the queued messages by swapping them with the empty vector `spare`. Returns `false` if
    /// the mailbox's driver must stop immediately.
    pub(crate) fn take_messages(&self, spare: &mut Vec<L>) -> bool {
        let mut state = lock(&self.state);
        mem::swap(&mut state.messages, spare);
        !state.aborted
    }

    /// Discards the queued messages and all future ones.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.state);
        state.closed = true;
        let messages = mem::take(&mut state.messages);
        drop(state);
        drop(messages);
    }

    fn deliver(&self, messages: &mut Vec<L>) {
        let mut state = lock(&self.state);
        if state.closed {
            drop(state);
            return messages.clear();
        }
        let first = state.messages.is_empty();
        if first {
            mem::swap(&mut state.messages, messages);
        } else {
            state.messages.append(messages);
        }
        drop(state);
        if first {
            self.waker.wake_by_ref();
        }
    }
}

impl<L> Drop for Mailbox<L> {
    fn drop(&mut self) {
        self.ready.close();
    }
}

/// Returns the index of a mailbox.
pub(crate) fn mailbox_index(of: Address) -> usize {
    match (of, Recipient::from_address(of)) {
        (Address::Node, _) => 0,
        (Address::Verifier, _) => 1,
        (_, Some(Recipient::Inspector)) => 2,
        (_, Some(_)) => DISPATCH_INDEX,
        (Address::Worker(worker), None) => usize::from(worker.0) + FIRST_WORKER_INDEX,
    }
}

/// The index of the messages that go to the `dispatch` callback. It is below the workers'
/// indexes, so that the workers receive the messages of a turn first.
const DISPATCH_INDEX: usize = 3;
const FIRST_WORKER_INDEX: usize = 4;
