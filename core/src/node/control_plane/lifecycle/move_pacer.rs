//! Paces a draining node's requests to move, so that a large fleet does not reconnect all at once.
//!
//! If connections queue for longer than the agents' timeout, the queue fills with abandoned attempts
//! and no agent gets through. The pacer is a sliding window that grows with each answer, like TCP's
//! slow start, and settles where a move takes about [`TARGET_DELAY`].

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::RouteKey;

/// The endpoints whose agents have yet to be asked to move, and the unanswered requests.
#[derive(Default, Debug)]
pub(super) struct MovePacer {
    waiting: BTreeSet<RouteKey>,
    in_flight: BTreeSet<RouteKey>,
    /// When each request stops occupying the window, oldest first.
    timeouts: VecDeque<(Instant, RouteKey)>,
    /// When each recent answer stops widening the window, oldest first.
    answer_expiries: VecDeque<Instant>,
}

impl MovePacer {
    /// Creates a pacer, unless all `endpoints` can be asked at once.
    pub(super) fn new(endpoints: &BTreeSet<RouteKey>) -> Option<Self> {
        (endpoints.len() > WINDOW_MIN)
            .then(|| Self { waiting: endpoints.clone(), ..Self::default() })
    }

    /// Records that an endpoint has moved, or that its agent has returned to this node.
    pub(super) fn on_answer(&mut self, now: Instant, endpoint: &RouteKey) {
        if self.in_flight.remove(endpoint) {
            self.answer_expiries.push_back(now + TARGET_DELAY);
        }
    }

    /// Returns the next of the `dependent` endpoints to ask, if the window has room.
    pub(super) fn next(
        &mut self,
        now: Instant,
        dependent: &BTreeSet<RouteKey>,
    ) -> Option<RouteKey> {
        while self.answer_expiries.pop_front_if(|until| *until <= now).is_some() {}
        while let Some((_, endpoint)) = self.timeouts.pop_front_if(|(until, _)| *until <= now) {
            self.in_flight.remove(&endpoint);
        }
        if self.in_flight.len() >= WINDOW_MIN + self.answer_expiries.len() {
            return None;
        }
        let endpoint =
            core::iter::from_fn(|| self.waiting.pop_first()).find(|one| dependent.contains(one))?;
        self.in_flight.insert(endpoint.clone());
        self.timeouts.push_back((now + TIMEOUT, endpoint.clone()));
        Some(endpoint)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// The number of unanswered requests that is always allowed.
const WINDOW_MIN: usize = 32;
/// How long an answer widens the window. It must exceed the time of a move, including gossip.
const TARGET_DELAY: Duration = Duration::from_secs(3);
/// How long an unanswered request occupies the window: the timeout of an agent's handshake.
const TIMEOUT: Duration = Duration::from_secs(10);
