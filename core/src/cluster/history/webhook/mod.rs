//! Decides when to report that an endpoint went offline or came back (`spec/webhook.md`).
//!
//! The sender compares each endpoint's state with the latest event in the endpoint's record. All
//! progress is in the records, so another node can take over at any time.

mod options;
mod queue;

pub use options::WebhookOptions;

use super::log::Log;
use super::nodes::Nodes;
use super::notice::{Notice, Progress};
use super::schedule::Schedule;
use super::store::{Now, Store, Urgency};
use super::view::{self, Lifetime};
use super::{Action, Cause, millis};
use crate::basics::backoff::Backoff;
use crate::basics::prelude::*;
use crate::basics::sorted_map::SortedMap;
use crate::basics::sorted_set::SortedSet;
use crate::basics::time::Instant;
use crate::interface::event::Event;
use crate::routing::{EndpointId, TenantFilter};
use blake2::{Blake2s256, Digest as _};
use queue::Queue;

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
    /// Whether the driver must only check that it can reach the receiver, without sending the event.
    pub is_probe: bool,
    /// The seconds to add to the system clock for the signature's timestamp.
    pub clock_correction: i64,
}

/// The result of a [`Delivery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The receiver accepted the event, or responded to the probe.
    Accepted,
    /// The attempt failed, but the request may have reached the receiver.
    Failed,
    /// The receiver rejected the event because of its rate limit.
    Throttled,
    /// The attempt failed before the request was sent.
    NotSent,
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
    pub(super) online: &'a SortedSet<EndpointId>,
    pub(super) actions: &'a mut VecDeque<Action>,
}

/// A node's part in sending the webhook.
#[derive(Default, Debug)]
pub(super) struct Webhook {
    options: WebhookOptions,
    is_sender: bool,
    /// The endpoints whose state may differ from their latest event.
    watched: SortedMap<EndpointId, Watch>,
    reviews: Schedule,
    queue: Queue,
    /// The event of each attempt in flight, or `None` for a probe.
    in_flight: SortedMap<EndpointId, Option<Notice>>,
    /// Whether this node has lost both another node and the receiver. Its own network may be down,
    /// so its events may be false.
    is_cut_off: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Watch {
    /// When the endpoint last went offline or came online, or when the watch began.
    changed: Instant,
    /// When the endpoint's current state has lasted long enough.
    settled: Instant,
    /// For how long the endpoint was offline before `changed`, since it was last online for the
    /// whole delay. `None` until this node sees it go offline.
    downtime: Option<Duration>,
    /// The earliest time for the next attempt.
    retry: Instant,
    failures: u32,
    /// When this node created the latest event.
    created: Option<Instant>,
}

impl Webhook {
    pub(super) fn new(options: WebhookOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Starts or stops sending. A new sender reviews all endpoints, a few at a time.
    pub(super) fn set_sender(&mut self, now: Instant, is_sender: bool, store: &Store) {
        if self.is_sender == is_sender {
            return;
        }
        let in_flight = core::mem::take(&mut self.in_flight);
        *self = Self { is_sender, in_flight, ..Self::new(self.options.clone()) };
        for (count, (endpoint, _)) in (0..).zip(store.iter(TenantFilter::ALL)) {
            self.watch(now + TAKEOVER_STEP * (count / 1_000), endpoint);
        }
    }

    /// Handles a change of an endpoint's history.
    pub(super) fn watch(&mut self, now: Instant, endpoint: &EndpointId) {
        if self.is_sender && !self.watched.contains_key(endpoint) {
            let settled = now + self.options.delay;
            let watch = Watch { changed: now, settled, retry: now, ..Watch::default() };
            self.watched.insert(endpoint.clone(), watch);
            self.reviews.add(endpoint, settled);
        }
    }

    /// Handles an endpoint that has just gone offline or come online. Offline time accumulates
    /// across short connections, so that a crash loop is reported.
    pub(super) fn change(&mut self, now: Instant, endpoint: &EndpointId, is_online: bool) {
        self.watch(now, endpoint);
        let Some(watch) = self.watched.get_mut(endpoint) else { return };
        let lasted = now.since(watch.changed);
        if is_online {
            watch.downtime = watch.downtime.map(|earlier| earlier + lasted);
            watch.settled = now + self.options.delay;
        } else {
            let earlier =
                watch.downtime.filter(|_| lasted < self.options.delay).unwrap_or_default();
            watch.downtime = Some(earlier);
            watch.settled = now + self.options.delay.saturating_sub(earlier);
        }
        watch.changed = now;
        self.reviews.add(endpoint, watch.settled);
    }

    /// Handles the result of an attempt.
    pub(super) fn finish(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId, outcome: Outcome) {
        let Some(sent) = self.in_flight.remove(endpoint) else { return };
        let now = cx.now.instant;
        self.reviews.add(endpoint, now);
        if sent.is_none() && outcome != Outcome::NotSent {
            // The receiver becomes reachable before the other nodes' routes and records arrive.
            self.is_cut_off = false;
            return self.queue.pause(now + HEALING_TIME);
        }
        // Any other failure may concern only this event.
        if matches!(outcome, Outcome::Throttled | Outcome::NotSent) {
            self.queue.pause(now + PAUSE);
        }
        let mut progress = match outcome {
            Outcome::Accepted => Some(Progress::Done),
            Outcome::Failed | Outcome::Throttled => Some(Progress::Attempted),
            Outcome::NotSent => {
                self.is_cut_off |= cx.nodes.stopped().any(|(_, cause)| cause == Cause::NodeDied);
                None
            }
        };
        let Some(mut log) = cx.store.get(endpoint) else { return };
        let Some(notice) = sent.or(log.notice) else { return };
        if let Some(watch) = self.watched.get_mut(endpoint) {
            watch.failures = if outcome == Outcome::Accepted { 0 } else { watch.failures + 1 };
            if watch.failures >= ATTEMPTS_MAX {
                let (endpoint, id) = (endpoint.clone(), notice.event_id());
                cx.actions.push_back(Action::Event(Event::WebhookAbandoned { endpoint, id }));
                (progress, watch.failures) = (Some(Progress::Done), 0);
            } else if watch.failures > 0 {
                watch.retry = now + BACKOFF.delay(watch.failures - 1);
                if watch.failures > 1 {
                    self.queue.pause_retries(now + PAUSE);
                }
            }
        }
        let notice = progress.map(|progress| notice.sent(progress, cx.now.unix));
        if notice > log.notice {
            log.notice = notice;
            cx.store.put(cx.now, cx.nodes, endpoint, log, Urgency::High);
        }
    }

    /// Reviews the endpoints that are due, and starts attempts.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.instant;
        while let Some(endpoint) = self.reviews.pop(now) {
            if self.review(cx, &endpoint).is_some() {
                let failures = self.watched.get(&endpoint).map_or(0, |watch| watch.failures);
                self.queue.push(now, endpoint, failures);
            }
        }
        while let Some(endpoint) = self.queue.pop(now, self.in_flight.len()) {
            let Some((notice, log)) = self.review(cx, &endpoint) else { continue };
            let (id, is_probe) = (notice.event_id(), self.is_cut_off);
            let body = if self.options.is_text_only {
                view::webhook_text_body(&endpoint, &notice)
            } else {
                view::webhook_body(&id, &endpoint, &notice, &log, cx.nodes)
            };
            self.in_flight.insert(endpoint.clone(), (!is_probe).then_some(notice));
            let delivery = Delivery { endpoint, id, body, is_probe, clock_correction: 0 };
            cx.actions.push_back(Action::Deliver(delivery));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queue.deadline(self.in_flight.len()).into_iter().chain(self.reviews.deadline()).min()
    }

    /// Takes the next step for an endpoint. Returns its event if that can be sent now.
    fn review(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId) -> Option<(Notice, Log)> {
        let is_busy = self.in_flight.contains_key(endpoint);
        let watch = self.watched.get_mut(endpoint).filter(|_| !is_busy)?;
        let (now, mut log) = (cx.now.instant, cx.store.get(endpoint).unwrap_or_default());
        let Some(notice) = log.notice.filter(Notice::is_pending) else {
            self.compare(cx, endpoint, log);
            return None;
        };
        let is_back = notice.back.is_none() && cx.online.contains(endpoint);
        let is_false = is_back && Lifetime::of(&log, cx.nodes).was_connected_at(notice.created);
        // The filters may have changed since the event was created.
        if is_false || notice.back.is_none() && !self.options.reports(endpoint, notice.cause) {
            // A node that has stopped may have sent the event without a trace.
            let is_unsent = notice.progress == Progress::Unsent && cx.nodes.is_live(notice.author);
            log.notice = Some(if is_unsent {
                Notice { progress: Progress::Canceled, ..notice }
            } else {
                notice.sent(Progress::Done, cx.now.unix)
            });
            watch.failures = 0;
            cx.store.put(cx.now, cx.nodes, endpoint, log.clone(), Urgency::High);
            self.compare(cx, endpoint, log);
            return None;
        }
        // The version from the other side of a partition lacks this side's tunnels at first.
        if is_back && notice.author != cx.nodes.me() {
            watch.retry = watch.retry.max(watch.changed + MERGE_TIME);
        }
        // A successor must know of an event that the receiver has, so let it replicate first.
        if watch.created.is_some_and(|created| !cx.store.is_written(endpoint, created)) {
            watch.retry = now + REPLICATION;
        }
        if watch.retry > now {
            self.reviews.add(endpoint, watch.retry);
            return None;
        }
        Some((notice, log))
    }

    /// Compares an endpoint's state with its latest event, which is not pending. Creates the next
    /// event, waits, or stops watching.
    fn compare(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId, mut log: Log) {
        let Some(watch) = self.watched.get_mut(endpoint) else { return };
        let (now, open) = (cx.now.instant, log.notice.filter(Notice::is_outage));
        // Even if there is nothing to report, the downtime is kept until then.
        if watch.settled > now {
            return self.reviews.add(endpoint, watch.settled);
        }
        if cx.online.contains(endpoint) == open.is_none() {
            self.watched.remove(endpoint);
            return;
        }
        // The node that held the tunnel may not have written the reason yet.
        let lifetime = Lifetime::of(&log, cx.nodes);
        if open.is_none() && lifetime.is_connected() && now < watch.settled + REASON_TIMEOUT {
            return self.reviews.add(endpoint, now + REPLICATION);
        }
        let version = log.notice.map_or(0, |notice| notice.version + 1);
        let (progress, author, created) = (Progress::Unsent, cx.nodes.me(), cx.now.unix);
        let changed = created.saturating_sub(millis(now.since(watch.changed)));
        let notice = if let Some(open) = open {
            let back = Some(lifetime.connected_after(open.since).unwrap_or(changed));
            Some(Notice { version: version.max(created), progress, author, created, back, ..open })
        } else {
            let outages = log.notice.map_or(0, |notice| notice.outages) + 1;
            let notice = lifetime.last_tunnel().map(|last| {
                let (since, cause) = last.end.unwrap_or((changed, Cause::Unknown));
                let cause = self.options.reason(&log, since, cause);
                let id = outage_id(endpoint, [last.entry.node.0, last.entry.serial, outages]);
                Notice { version, progress, author, created, outages, id, since, cause, back: None }
            });
            notice.filter(|notice| {
                notice.since >= cx.nodes.webhook_since()
                    && self.options.reports(endpoint, notice.cause)
            })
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
/// The time that the nodes are given to restore their entries in a record after a partition.
const MERGE_TIME: Duration = Duration::from_secs(10);
/// The time that a partition is given to heal. Gossip contacts a dead node at least every 15 s.
const HEALING_TIME: Duration = Duration::from_secs(30);
/// How long an event waits for the reason of an outage.
const REASON_TIMEOUT: Duration = Duration::from_mins(1);
/// The time between the reviews of 1,000 endpoints by a new sender.
const TAKEOVER_STEP: Duration = Duration::from_millis(50);
/// The pause after a failure, which limits the load on the receiver and the lines in the log.
const PAUSE: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));
/// The number of failed attempts after which an event is abandoned. They take about a day.
const ATTEMPTS_MAX: u32 = 300;
