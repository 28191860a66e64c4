//! The control plane's clock and output queues, which its parts share.

use crate::basics::id::{ConnId, WorkerId};
use crate::basics::machine::next_action;
use crate::basics::prelude::*;
use crate::basics::time::{Instant, Monotonic};
use crate::interface::host::Action;
use crate::interface::log_event::LogEvent;
use crate::node::api::admin::{RequestId, Response};
use crate::node::message::{Message, ToWorker};

/// The current time, and the actions and events that the driver has not polled yet.
#[derive(Debug)]
pub(super) struct Io {
    clock: Monotonic,
    workers: u16,
    actions: VecDeque<Action<Message>>,
}

impl Io {
    pub(super) fn new(now: Instant, workers: u16) -> Self {
        Self { clock: Monotonic::starting_at(now), workers, actions: VecDeque::new() }
    }

    /// Advances the clock to `now`, unless it is already later, and returns the resulting time.
    pub(super) fn advance(&mut self, now: Instant) -> Instant {
        self.clock.advance(now)
    }

    pub(super) fn push(&mut self, action: Action<Message>) {
        self.actions.push_back(action);
    }

    pub(super) fn send_to_worker(&mut self, to: WorkerId, message: ToWorker) {
        self.push(message.send(to));
    }

    pub(super) fn broadcast(&mut self, message: &ToWorker) {
        for worker in (0..self.workers).map(WorkerId) {
            self.send_to_worker(worker, message.clone());
        }
    }

    /// Responds to a request of the admin API.
    pub(super) fn respond(&mut self, id: RequestId, response: Response) {
        let (worker, query) = id;
        self.send_to_worker(worker, ToWorker::AdminResponse(query, response));
    }

    /// Responds to another node's request, which has arrived on the connection `conn`.
    pub(super) fn respond_to_peer(&mut self, conn: (WorkerId, ConnId), bytes: Bytes) {
        let (worker, to) = conn;
        self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes });
    }

    pub(super) fn log(&mut self, event: LogEvent) {
        self.push(Action::Note(event));
    }

    pub(super) fn poll(&mut self) -> Option<Action<Message>> {
        let has_grown = self.actions.capacity() > ACTIONS_CAPACITY_MAX;
        next_action(&mut self.actions, has_grown)
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    pub(super) fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }
}

/// The largest capacity that the empty queue keeps. One change of another node's directory can
/// queue a message for each tunnel.
const ACTIONS_CAPACITY_MAX: usize = 64;
