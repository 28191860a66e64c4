//! The events of a client, and their delivery to subscribers.

use super::Error;
use super::watch::Watch;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

/// A change in the state of a client's endpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// An endpoint receives requests. The event repeats after an outage, and if the URLs change.
    #[non_exhaustive]
    Online {
        /// The name of the endpoint.
        endpoint: String,
        /// The endpoint's public URLs. The list is empty unless the server has `proxy.public-url`
        /// or a custom domain for the endpoint.
        urls: Vec<String>,
    },
    /// An endpoint has no tunnel, and the client will try again. The event repeats for each failed
    /// attempt.
    #[non_exhaustive]
    Reconnecting {
        /// The name of the endpoint.
        endpoint: String,
        /// Why the tunnel was lost or could not be opened.
        error: Error,
        /// The delay before the next attempt.
        retry_in: Duration,
    },
    /// An endpoint has stopped taking new requests, and is waiting for those in flight.
    #[non_exhaustive]
    Draining {
        /// The name of the endpoint.
        endpoint: String,
        /// The number of requests or TCP connections in flight.
        in_flight: usize,
    },
    /// An endpoint's tunnels have closed for good.
    #[non_exhaustive]
    Closed {
        /// The name of the endpoint.
        endpoint: String,
    },
    /// A token could not be obtained. If the client has a previous token, it keeps that token and
    /// retries. Otherwise, the operation that needed the first token fails.
    #[non_exhaustive]
    TokenFailed {
        /// The error of the token callback, or why the token file is unusable.
        error: Error,
    },
}

/// A stream of a client's [events](Event).
///
/// The stream starts with the latest event of each open endpoint, and ends when the client has shut
/// down. It does not keep the client running. If it is not read, it keeps only the latest 256
/// events.
#[derive(Debug)]
pub struct Events(Arc<Watch<Queue>>);

#[derive(Default, Debug)]
struct Queue {
    events: VecDeque<Event>,
    ended: bool,
}

impl Events {
    /// Waits for the next event. Returns `None` once the client has shut down.
    pub async fn recv(&mut self) -> Option<Event> {
        poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_single_waiter(cx.waker(), |queue| {
            queue.events.pop_front().map(Some).or(queue.ended.then_some(None))
        })
    }
}

impl futures_core::Stream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.poll(cx)
    }
}

/// The sending side of an [`Events`] stream, which ends when this value is dropped.
#[derive(Debug)]
pub(super) struct Subscriber(Weak<Watch<Queue>>);

impl Subscriber {
    pub(super) fn new() -> (Self, Events) {
        let queue = Arc::default();
        (Self(Arc::downgrade(&queue)), Events(queue))
    }

    fn send(&self, event: &Event) {
        let Some(queue) = self.0.upgrade() else { return };
        queue.update(|Queue { events, .. }| {
            if events.len() == QUEUED_MAX {
                events.pop_front();
            }
            events.push_back(event.clone());
        });
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.0.upgrade().inspect(|queue| queue.update(|queue| queue.ended = true));
    }
}

/// Delivers events to all subscribers.
#[derive(Default)]
pub(super) struct Publisher {
    subscribers: Vec<Subscriber>,
    /// The latest event of each open tunnel, by job.
    latest: BTreeMap<u64, Event>,
}

impl Publisher {
    pub(super) fn subscribe(&mut self, subscriber: Subscriber) {
        self.latest.values().for_each(|event| subscriber.send(event));
        self.subscribers.retain(|other| other.0.strong_count() > 0);
        self.subscribers.push(subscriber);
    }

    /// Sends an event. `job` is the tunnel whose state it describes, if any.
    pub(super) fn publish(&mut self, job: Option<u64>, event: Event) {
        for subscriber in &self.subscribers {
            subscriber.send(&event);
        }
        match (job, event) {
            (Some(job), Event::Closed { .. }) => _ = self.latest.remove(&job),
            (Some(job), event) => _ = self.latest.insert(job, event),
            (None, _) => {}
        }
    }
}

const QUEUED_MAX: usize = 256;
