//! Decides when to report that an endpoint went offline or came back.
//!
//! The sender compares each endpoint's state with the latest event in the endpoint's record. All
//! progress is in the records, so another node can take over at any time.
//!
//! A node that has lost its own network becomes a sender too, and sees every endpoint as offline.
//! Its event is *false* if the history later shows a tunnel that was open at that time. A false
//! event is canceled if it is unsent, and otherwise followed by an `online` event.

mod options;
mod queue;

pub use options::WebhookOptions;

use super::log::Log;
use super::nodes::Nodes;
use super::notification::{DeliveryState, Notification};
use super::schedule::Schedule;
use super::store::{Now, Store, Urgency};
use super::summary::{AgentPool, Summary};
use super::view::{self, Lifetime};
use super::{Action, Cause, millis};
use crate::basics::backoff::Backoff;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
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
    pub(super) actions: &'a mut VecDeque<Action>,
}

/// A node's part in sending the webhook.
#[derive(Default, Debug)]
pub(super) struct Webhook {
    options: WebhookOptions,
    is_sender: bool,
    /// The endpoints whose state may differ from their latest event.
    watched: BTreeMap<EndpointId, Watch>,
    evaluation_schedule: Schedule,
    queue: Queue,
    /// The event of each attempt in flight, or `None` for a probe.
    in_flight: BTreeMap<EndpointId, Option<Notification>>,
    /// Whether this node has lost both another node and the receiver. Its own network may be down,
    /// so its events may be false.
    is_isolated: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Watch {
    /// When the endpoint last went offline or came online, or when the watch began.
    changed_at: Instant,
    /// When the endpoint's current state has lasted long enough.
    stable_at: Instant,
    /// For how long the endpoint was offline before `changed_at`, since it was last online for the
    /// whole delay. `None` until this node sees it go offline.
    downtime: Option<Duration>,
    /// The earliest time for the next attempt.
    retry_at: Instant,
    failures: u32,
    /// When this node created the latest event.
    event_created_at: Option<Instant>,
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
            self.on_history_change(now + TAKEOVER_BATCH_INTERVAL * (count / 1_000), endpoint);
        }
    }

    /// Handles a change of an endpoint's history.
    pub(super) fn on_history_change(&mut self, now: Instant, endpoint: &EndpointId) {
        if self.is_sender && !self.watched.contains_key(endpoint) {
            let stable_at = now + self.options.delay;
            let watch = Watch { changed_at: now, stable_at, retry_at: now, ..Watch::default() };
            self.watched.insert(endpoint.clone(), watch);
            self.evaluation_schedule.add(endpoint, stable_at);
        }
    }

    /// Handles an endpoint that has just gone offline or come online. Offline time accumulates
    /// across short connections, so that a crash loop is reported.
    pub(super) fn on_state_change(&mut self, now: Instant, endpoint: &EndpointId, is_online: bool) {
        self.on_history_change(now, endpoint);
        let Some(watch) = self.watched.get_mut(endpoint) else { return };
        let lasted = now.since(watch.changed_at);
        if is_online {
            watch.downtime = watch.downtime.map(|earlier| earlier + lasted);
            watch.stable_at = now + self.options.delay;
        } else {
            let earlier =
                watch.downtime.filter(|_| lasted < self.options.delay).unwrap_or_default();
            watch.downtime = Some(earlier);
            watch.stable_at = now + self.options.delay.saturating_sub(earlier);
        }
        watch.changed_at = now;
        self.evaluation_schedule.add(endpoint, watch.stable_at);
    }

    /// Handles the result of an attempt.
    pub(super) fn finish_delivery(
        &mut self,
        cx: &mut Context<'_>,
        endpoint: &EndpointId,
        outcome: Outcome,
    ) {
        let Some(sent) = self.in_flight.remove(endpoint) else { return };
        let now = cx.now.instant;
        self.evaluation_schedule.add(endpoint, now);
        if sent.is_none() && outcome != Outcome::NotSent {
            // The receiver becomes reachable before the other nodes' routes and records arrive.
            self.is_isolated = false;
            return self.queue.pause(now + PARTITION_HEALING_TIME);
        }
        // Any other failure may concern only this event.
        if matches!(outcome, Outcome::Throttled | Outcome::NotSent) {
            self.queue.pause(now + FAILURE_PAUSE);
        }
        let mut progress = match outcome {
            Outcome::Accepted => Some(DeliveryState::Done),
            Outcome::Failed | Outcome::Throttled => Some(DeliveryState::Attempted),
            Outcome::NotSent => {
                self.is_isolated |= cx.nodes.stopped().any(|(_, cause)| cause == Cause::NodeDied);
                None
            }
        };
        let Some(mut log) = cx.store.get(endpoint) else { return };
        let Some(notice) = sent.or(log.notification) else { return };
        if let Some(watch) = self.watched.get_mut(endpoint) {
            watch.failures = if outcome == Outcome::Accepted { 0 } else { watch.failures + 1 };
            if watch.failures >= ATTEMPTS_MAX {
                let endpoint = endpoint.clone();
                let id = notice.event_id();
                cx.actions.push_back(Action::Log(LogEvent::WebhookAbandoned { endpoint, id }));
                progress = Some(DeliveryState::Done);
                watch.failures = 0;
            } else if watch.failures > 0 {
                watch.retry_at = now + BACKOFF.delay(watch.failures - 1);
                if watch.failures > 1 {
                    self.queue.pause_retries(now + FAILURE_PAUSE);
                }
            }
        }
        let notice = progress.map(|progress| notice.after_send(progress, cx.now.unix));
        if notice > log.notification {
            log.notification = notice;
            cx.store.put(cx.now, cx.nodes, endpoint, log, Urgency::High);
        }
    }

    /// Reviews the endpoints that are due, and starts attempts.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.instant;
        while let Some(endpoint) = self.evaluation_schedule.pop(now) {
            if self.evaluate(cx, &endpoint).is_some() {
                let failures = self.watched.get(&endpoint).map_or(0, |watch| watch.failures);
                self.queue.push(now, endpoint, failures);
            }
        }
        while let Some(endpoint) = self.queue.pop(now, self.in_flight.len()) {
            let Some((notice, log)) = self.evaluate(cx, &endpoint) else { continue };
            let id = notice.event_id();
            let is_probe = self.is_isolated;
            let body = if self.options.is_text_only {
                view::webhook_text_body(&endpoint, &notice)
            } else {
                view::webhook_body(&id, &endpoint, &notice, &log, cx.nodes)
            };
            self.in_flight.insert(endpoint.clone(), (!is_probe).then_some(notice));
            let delivery = Delivery { endpoint, id, body, is_probe, clock_correction: 0 };
            cx.actions.push_back(Action::DeliverWebhook(delivery));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queue
            .deadline(self.in_flight.len())
            .into_iter()
            .chain(self.evaluation_schedule.deadline())
            .min()
    }

    /// Takes the next step for an endpoint. Returns its event if that can be sent now.
    fn evaluate(
        &mut self,
        cx: &mut Context<'_>,
        endpoint: &EndpointId,
    ) -> Option<(Notification, Log)> {
        let is_busy = self.in_flight.contains_key(endpoint);
        let watch = self.watched.get_mut(endpoint).filter(|_| !is_busy)?;
        let now = cx.now.instant;
        let mut log = cx.store.get(endpoint).unwrap_or_default();
        let Some(notice) = log.notification.filter(Notification::is_pending) else {
            self.detect_state_change(cx, endpoint, log);
            return None;
        };
        let is_back = notice.recovered_at.is_none() && cx.store.online().contains(endpoint);
        let is_false =
            is_back && Lifetime::from_log(&log, cx.nodes).was_connected_at(notice.created);
        // The filters may have changed since the event was created.
        if is_false
            || notice.recovered_at.is_none() && !self.options.should_report(endpoint, notice.cause)
        {
            // A node that has stopped may have sent the event without a trace.
            let is_unsent =
                notice.delivery_state == DeliveryState::Unsent && cx.nodes.is_live(notice.author);
            log.notification = Some(if is_unsent {
                Notification { delivery_state: DeliveryState::Canceled, ..notice }
            } else {
                notice.after_send(DeliveryState::Done, cx.now.unix)
            });
            watch.failures = 0;
            cx.store.put(cx.now, cx.nodes, endpoint, log.clone(), Urgency::High);
            self.detect_state_change(cx, endpoint, log);
            return None;
        }
        // The version from the other side of a partition lacks this side's tunnels at first.
        if is_back && notice.author != cx.nodes.local_id() {
            watch.retry_at = watch.retry_at.max(watch.changed_at + PARTITION_MERGE_TIME);
        }
        // A successor must know of an event that the receiver has, so let it replicate first.
        if watch.event_created_at.is_some_and(|created| !cx.store.is_written(endpoint, created)) {
            watch.retry_at = now + REPLICATION_DELAY;
        }
        if watch.retry_at > now {
            self.evaluation_schedule.add(endpoint, watch.retry_at);
            return None;
        }
        Some((notice, log))
    }

    /// Compares an endpoint's state with its latest event, which is not pending. Creates the next
    /// event, waits, or stops watching.
    fn detect_state_change(&mut self, cx: &mut Context<'_>, endpoint: &EndpointId, mut log: Log) {
        let Some(watch) = self.watched.get_mut(endpoint) else { return };
        let now = cx.now.instant;
        let open = log.notification.filter(Notification::is_outage);
        // Even if there is nothing to report, the downtime is kept until then.
        if watch.stable_at > now {
            return self.evaluation_schedule.add(endpoint, watch.stable_at);
        }
        if cx.store.online().contains(endpoint) == open.is_none() {
            self.watched.remove(endpoint);
            return;
        }
        // The node that held the tunnel may not have written the reason yet.
        let lifetime = Lifetime::from_log(&log, cx.nodes);
        if open.is_none()
            && lifetime.is_connected()
            && now < watch.stable_at + OUTAGE_REASON_TIMEOUT
        {
            return self.evaluation_schedule.add(endpoint, now + REPLICATION_DELAY);
        }
        let version = log.notification.map_or(0, |notice| notice.version + 1);
        let delivery_state = DeliveryState::Unsent;
        let author = cx.nodes.local_id();
        let created = cx.now.unix;
        let changed = created.saturating_sub(millis(now.since(watch.changed_at)));
        let notice = if let Some(open) = open {
            let recovered_at =
                Some(lifetime.first_connection_after(open.offline_since).unwrap_or(changed));
            Some(Notification {
                version: version.max(created),
                delivery_state,
                author,
                created,
                recovered_at,
                ..open
            })
        } else {
            let outages = log.notification.map_or(0, |notice| notice.outage_count) + 1;
            let notice = lifetime.last_tunnel().map(|last| {
                let (offline_since, cause) = last.end.unwrap_or((changed, Cause::Unknown));
                let cause = self.options.reason_to_report(&log, offline_since, cause);
                let id = outage_id(endpoint, [last.entry.node.0, last.entry.serial, outages]);
                Notification {
                    version,
                    delivery_state,
                    author,
                    created,
                    outage_count: outages,
                    id,
                    offline_since,
                    cause,
                    recovered_at: None,
                }
            });
            notice.filter(|notice| {
                notice.offline_since >= cx.nodes.webhook_since()
                    && self.options.should_report(endpoint, notice.cause)
                    && !Summary::from_log(&log, &mut AgentPool::default())
                        .is_test(notice.offline_since)
            })
        };
        if notice.is_none() {
            self.watched.remove(endpoint);
            return;
        }
        log.notification = notice;
        cx.store.put(cx.now, cx.nodes, endpoint, log, Urgency::High);
        watch.event_created_at = Some(now);
        watch.retry_at = now + REPLICATION_DELAY;
        self.evaluation_schedule.add(endpoint, watch.retry_at);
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
const REPLICATION_DELAY: Duration = Duration::from_secs(1);
/// The time that the nodes are given to restore their entries in a record after a partition.
const PARTITION_MERGE_TIME: Duration = Duration::from_secs(10);
/// The time that a partition is given to heal. Gossip contacts a dead node at least every 15 s.
const PARTITION_HEALING_TIME: Duration = Duration::from_secs(30);
/// How long an event waits for the reason of an outage.
const OUTAGE_REASON_TIMEOUT: Duration = Duration::from_mins(1);
/// The time between the reviews of 1,000 endpoints by a new sender.
const TAKEOVER_BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failure, which limits the load on the receiver and the lines in the log.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));
/// The number of failed attempts after which an event is abandoned. They take about a day.
const ATTEMPTS_MAX: u32 = 300;
