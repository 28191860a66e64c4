//! Decides when to report that an endpoint went offline or came back (`spec/webhook.md`).
//!
//! The sender compares each endpoint's state with the latest event in the endpoint's record. All
//! progress is in the records, so another node can take over at any time.

use super::nodes::Nodes;
use super::schedule::Schedule;
use super::store::{Now, Store, Urgency};
use super::view::{self, Lifetime};
use super::{Action, Cause, Millis, millis};
use crate::event::Event;
use crate::routing::EndpointId;
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use blake2::{Blake2s256, Digest as _};
use core::time::Duration;

/// The latest event for an endpoint. Of two notices, the greater one is current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Notice {
    pub(super) created: Millis,
    /// Whether the event was delivered or abandoned.
    pub(super) is_done: bool,
    /// The number of outages that have been reported, including this one.
    pub(super) outages: u64,
    /// Identifies the outage. All nodes derive the same ID from the same history.
    pub(super) id: u64,
    pub(super) since: Millis,
    pub(super) cause: Cause,
    /// When the endpoint came back, or `None` if the event reports the start of the outage.
    pub(super) back: Option<Millis>,
}

impl Notice {
    /// Returns the ID by which a receiver recognizes duplicates of the event.
    fn event_id(&self) -> String {
        format!("evt_{:016x}_{}", self.id, if self.back.is_some() { "online" } else { "offline" })
    }
}

/// One attempt to deliver an event. The driver reports its result with
/// [`Input::Delivered`](super::Input::Delivered), even if the attempt times out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The endpoint that the event concerns.
    pub endpoint: EndpointId,
    /// The event's ID, which is the same in all attempts.
    pub id: String,
    /// The JSON request body.
    pub body: String,
}

impl Delivery {
    /// The maximum number of deliveries that a node has in flight.
    pub const CONCURRENCY: usize = 8;
}

/// The state that the webhook reads and changes.
pub(super) struct Context<'a> {
    pub(super) now: Now,
    pub(super) store: &'a mut Store,
    pub(super) nodes: &'a Nodes,
    pub(super) online: &'a BTreeSet<EndpointId>,
    pub(super) actions: &'a mut VecDeque<Action>,
}

/// A node's part in sending the webhook.
#[derive(Debug)]
pub(super) struct Webhook {
    /// How long a change must last before it is reported.
    delay: Duration,
    is_sender: bool,
    /// The endpoints whose state may differ from their latest event.
    watched: BTreeMap<EndpointId, Watch>,
    reviews: Schedule,
    /// The endpoints whose event waits for a free slot.
    ready: Schedule,
    /// The ID of the event in each attempt in flight.
    in_flight: BTreeMap<EndpointId, String>,
    /// After a failure, no attempt starts before this time.
    paused_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Watch {
    /// When the endpoint's current state has lasted long enough.
    settled: Instant,
    /// The earliest time for the next attempt.
    retry: Instant,
    failures: u32,
    /// When this node created the latest event.
    created: Option<Instant>,
}

impl Webhook {
    pub(super) fn new(delay: Duration) -> Self {
        Self {
            delay,
            is_sender: false,
            watched: BTreeMap::new(),
            reviews: Schedule::default(),
            ready: Schedule::default(),
            in_flight: BTreeMap::new(),
            paused_until: Instant::ZERO,
        }
    }

    /// Starts or stops sending. A new sender reviews all endpoints, a few at a time.
    pub(super) fn set_sender(&mut self, now: Instant, is_sender: bool, store: &Store) {
        if self.is_sender == is_sender {
            return;
        }
        let in_flight = core::mem::take(&mut self.in_flight);
        *self = Self { is_sender, in_flight, ..Self::new(self.delay) };
        for (count, (endpoint, _)) in (0..).zip(store.iter()) {
            self.watch(now + TAKEOVER_STEP * (count / 1_000), endpoint);
        }
    }

    /// Handles a change of an endpoint's history.
    pub(super) fn watch(&mut self, now: Instant, endpoint: &EndpointId) {
        if self.is_sender && !self.watched.contains_key(endpoint) {
            let settled = now + self.delay;
            let watch = Watch { settled, retry: now, failures: 0, created: None };
            self.watched.insert(endpoint.clone(), watch);
            self.reviews.add(endpoint, settled);
        }
    }

    /// Handles an endpoint that has just gone offline or come online.
    pub(super) fn restart_delay(&mut self, now: Instant, endpoint: &EndpointId) {
        self.watch(now, endpoint);
        if let Some(watch) = self.watched.get_mut(endpoint) {
            watch.settled = now + self.delay;
        }
    }

    /// Handles the result of an attempt.
    pub(super) fn finish(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId, success: bool) {
        let Some(id) = self.in_flight.remove(endpoint) else { return };
        let now = cx.now.instant;
        let mut is_done = success;
        if let Some(watch) = self.watched.get_mut(endpoint) {
            watch.failures = if success { 0 } else { watch.failures + 1 };
            if watch.failures >= ATTEMPTS_MAX {
                let event = Event::WebhookAbandoned { endpoint: endpoint.clone(), id: id.clone() };
                cx.actions.push_back(Action::Event(event));
                (is_done, watch.failures) = (true, 0);
            } else if !success {
                watch.retry =
                    now + (BACKOFF_MIN * (1 << (watch.failures - 1).min(16))).min(BACKOFF_MAX);
                self.paused_until = now + BACKOFF_MIN;
            }
            self.reviews.add(endpoint, now);
        }
        if is_done
            && let Some(mut log) = cx.store.get(endpoint)
            && let Some(notice) = log.notice.as_mut().filter(|notice| notice.event_id() == id)
        {
            notice.is_done = true;
            cx.store.put(cx.now, cx.nodes, endpoint, log, Urgency::High);
        }
    }

    /// Reviews the endpoints that are due, and starts attempts.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.instant;
        while let Some(endpoint) = self.reviews.pop(now) {
            self.review(cx, &endpoint);
        }
        while self.in_flight.len() < Delivery::CONCURRENCY
            && self.paused_until <= now
            && let Some(endpoint) = self.ready.pop(now)
        {
            let log = cx.store.get(&endpoint).unwrap_or_default();
            let Some(notice) = log.notice.filter(|notice| !notice.is_done) else {
                self.review(cx, &endpoint);
                continue;
            };
            let id = notice.event_id();
            let body = view::webhook_body(&id, &endpoint, &notice, &log, cx.nodes);
            self.in_flight.insert(endpoint.clone(), id.clone());
            cx.actions.push_back(Action::Deliver(Delivery { endpoint, id, body }));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let ready = self.ready.deadline().filter(|_| self.in_flight.len() < Delivery::CONCURRENCY);
        ready.map(|at| at.max(self.paused_until)).into_iter().chain(self.reviews.deadline()).min()
    }

    /// Takes the next step for an endpoint: sends its event, creates one, waits, or stops watching.
    fn review(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId) {
        let is_busy = self.in_flight.contains_key(endpoint);
        let Some(watch) = self.watched.get_mut(endpoint).filter(|_| !is_busy) else { return };
        let (now, mut log) = (cx.now.instant, cx.store.get(endpoint).unwrap_or_default());
        if log.notice.is_some_and(|notice| !notice.is_done) {
            // A successor must know of an event that the receiver has, so let it replicate first.
            if watch.created.is_some_and(|created| !cx.store.is_written(endpoint, created)) {
                watch.retry = now + REPLICATION;
            }
            let queue = if watch.retry > now { &mut self.reviews } else { &mut self.ready };
            return queue.add(endpoint, watch.retry);
        }
        let open = log.notice.filter(|notice| notice.back.is_none());
        if cx.online.contains(endpoint) == open.is_none() {
            self.watched.remove(endpoint);
            return;
        }
        if watch.settled > now {
            return self.reviews.add(endpoint, watch.settled);
        }
        // The node that held the tunnel may not have written the reason yet.
        let lifetime = Lifetime::of(&log, cx.nodes);
        if open.is_none() && lifetime.is_connected() && now < watch.settled + REASON_TIMEOUT {
            return self.reviews.add(endpoint, now + REPLICATION);
        }
        let created = cx.now.unix.max(log.notice.map_or(0, |notice| notice.created + 1));
        let changed = cx.now.unix.saturating_sub(millis(now.since(watch.settled) + self.delay));
        let notice = if let Some(open) = open {
            let back = Some(lifetime.connected_after(open.since).unwrap_or(changed));
            Some(Notice { created, is_done: false, back, ..open })
        } else {
            let outages = log.notice.map_or(0, |notice| notice.outages) + 1;
            let notice = lifetime.last_tunnel().map(|last| {
                let (since, cause) = last.end.unwrap_or((changed, Cause::Unknown));
                let id = outage_id(endpoint, [last.entry.node.0, last.entry.serial, outages]);
                Notice { created, is_done: false, outages, id, since, cause, back: None }
            });
            notice.filter(|notice| notice.since >= cx.nodes.webhook_since())
        };
        if notice.is_none() {
            self.watched.remove(endpoint);
            return;
        }
        log.notice = notice;
        cx.store.put(cx.now, cx.nodes, endpoint, log, Urgency::High);
        (watch.created, watch.retry) = (Some(now), now + REPLICATION);
        self.reviews.add(endpoint, watch.retry);
    }
}

fn outage_id(endpoint: &EndpointId, numbers: [u64; 3]) -> u64 {
    let mut hash = Blake2s256::new_with_prefix(endpoint.as_str());
    for number in numbers {
        hash.update(number.to_be_bytes());
    }
    hash.finalize().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The time that a record is given to reach the other nodes.
const REPLICATION: Duration = Duration::from_secs(1);
/// How long an event waits for the reason of an outage.
const REASON_TIMEOUT: Duration = Duration::from_mins(1);
/// The time between the reviews of 1,000 endpoints by a new sender.
const TAKEOVER_STEP: Duration = Duration::from_millis(50);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// The number of failed attempts after which an event is abandoned. They take about a day.
const ATTEMPTS_MAX: u32 = 300;
