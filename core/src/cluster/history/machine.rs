//! The state machine that keeps the history on one node.

use super::entry::{Agent, Kind as EntryKind, TokenTimes, truncated};
use super::log::{Author, Log};
use super::nodes::{Instance, Nodes, PeerState};
use super::store::{LOW_URGENCY_WRITE_DELAY, Now, Store, Urgency, record_kind};
use super::unattributed::{self, UnattributedFailure, UnattributedFailures};
use super::webhook::{Context, Delivery, Outcome, Webhook, WebhookOptions};
use super::{Cause, Deletion, Millis, Observation, TokenValidity, TunnelChange, millis};
use crate::basics::id::InstanceId;
use crate::basics::machine::{Machine, next_action};
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::throttle::Throttle;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::Timers;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{Kind, Record};
use crate::interface::log_event::LogEvent;
use crate::routing::{AgentState, EndpointId, Target, TenantFilter};

/// The settings of the history.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Options {
    /// How long entries are kept.
    pub retention: Duration,
    /// The total cost of the endpoints' records above which the subjects that hold the most have
    /// their histories shortened, and then those of their offline endpoints evicted.
    pub budget: usize,
    /// The settings of the webhook, if the node has one.
    pub webhook: Option<WebhookOptions>,
}

impl Default for Options {
    fn default() -> Self {
        Self { retention: Duration::from_hours(7 * 24), budget: 96 << 20, webhook: None }
    }
}

/// An input to the [`History`].
#[derive(Clone, Debug)]
pub enum Input {
    /// The current wall-clock time.
    UnixTime(UnixTime),
    /// A worker has observed something.
    Observed(Observation),
    /// A record of one of the history's kinds was added or replaced.
    Record(Record),
    /// The state of another node has changed.
    Peer(InstanceId, PeerState),
    /// Whether any node has a tunnel for this endpoint.
    Online(EndpointId, bool),
    /// The result of the [`Action::DeliverWebhook`] for this endpoint.
    Delivered(EndpointId, Outcome),
    /// The tenant with this name was deleted, or a new tenant has taken the name.
    TenantDeleted(String, Deletion),
    /// The node has joined the cluster, and knows its routes and records.
    Ready,
    /// The node has started to shut down.
    Drain,
    /// The node is about to exit, so all changes must be written now.
    Stop,
}

/// An output of the [`History`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Write a record.
    Write {
        /// The record's kind.
        kind: Kind,
        /// The record's key.
        key: String,
        /// The record's value.
        value: Arc<[u8]>,
        /// When the record expires.
        expires: UnixTime,
    },
    /// Send a request to the webhook's receiver.
    DeliverWebhook(Delivery),
    /// Log an event.
    Log(LogEvent),
}

/// The history of the whole cluster, as one node knows it.
#[derive(Debug)]
pub struct History {
    pub(super) store: Store,
    pub(super) nodes: Nodes,
    /// The failures on each node that belong to no endpoint.
    pub(super) unattributed: BTreeMap<InstanceId, UnattributedFailures>,
    /// This node's tunnels, from the oldest to the newest.
    tunnels: BTreeMap<EndpointId, Vec<Tunnel>>,
    webhook: Option<Webhook>,
    /// The number of changes that this node has made.
    change_count: u64,
    timers: Timers<Timer>,
    last_sweep: Instant,
    full_warning_throttle: Throttle,
    retention: Duration,
    /// The wall-clock time at [`Instant::ZERO`].
    clock_origin: Millis,
    clock: Monotonic,
    actions: VecDeque<Action>,
}

#[derive(Clone, Copy, Debug)]
struct Tunnel {
    target: Target,
    instance: u64,
    state: AgentState,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Timer {
    /// Write this node's record.
    WriteInstance,
    /// Write this node's strangers.
    WriteUnattributed,
    /// Enforce the limits on age and size.
    Sweep,
}

impl History {
    /// Creates the history of the node `name` with the instance ID `me`. `unix_ms` is the wall-clock
    /// time, which [`Input::UnixTime`] corrects if it is wrong.
    pub fn new(
        now: Instant,
        unix_ms: u64,
        (me, name): (InstanceId, &str),
        options: Options,
        seed: &Seed,
    ) -> Self {
        Self {
            store: Store::new(options.retention, options.budget, seed.fork("history").into_rng()),
            nodes: Nodes::new(me, Instance::new(name, options.webhook.is_some())),
            unattributed: BTreeMap::new(),
            tunnels: BTreeMap::new(),
            webhook: options.webhook.map(Webhook::new),
            change_count: 0,
            timers: Timers::new(),
            last_sweep: now,
            full_warning_throttle: Throttle::default(),
            retention: options.retention,
            clock_origin: unix_ms.saturating_sub(millis(now.since(Instant::ZERO))),
            clock: Monotonic::starting_at(now),
            actions: VecDeque::new(),
        }
    }

    /// Iterates over the endpoints that went offline because the previous process of a single
    /// server stopped or died.
    pub(crate) fn online_at_last_stop(&self) -> impl Iterator<Item = &EndpointId> {
        let last_stop = self.nodes.last_stop(self.now().unix);
        self.store.iter(TenantFilter::ALL).filter_map(move |(endpoint, summary)| {
            let (at, cause) = summary.last_close_or_refusal(&self.nodes)?;
            let is_recent = at + millis(RESTART_SERIES) >= last_stop;
            (is_recent && matches!(cause, Cause::NodeDrained | Cause::NodeDied)).then_some(endpoint)
        })
    }

    /// Returns the endpoints that have been offline since all nodes of the cluster stopped or died.
    /// There are none if a live node has kept running.
    pub(crate) fn offline_since_outage(&self) -> BTreeSet<EndpointId> {
        let last_stop = self.nodes.last_stop(self.now().unix);
        let restart = self.nodes.first_peer_ready().unwrap_or(Millis::MAX);
        if restart <= last_stop {
            return BTreeSet::new();
        }
        // Nodes that died together were last seen up to one heartbeat interval apart.
        let unnoticed = self.nodes.stopped().filter(|(node, _)| node.stop_cause.is_none()).count();
        let heartbeat = HEARTBEAT_INTERVAL * u32::try_from(unnoticed).unwrap_or(u32::MAX);
        let since = last_stop.saturating_sub(millis(RESTART_SERIES + heartbeat));
        let all = self.store.iter(TenantFilter::ALL);
        all.filter(|(_, summary)| summary.was_open_at_outage(&self.nodes, since, restart))
            .map(|(endpoint, _)| endpoint)
            .chain(self.online_at_last_stop())
            .filter(|endpoint| !self.store.online().contains(*endpoint))
            .cloned()
            .collect()
    }

    /// Returns whether an endpoint is offline, and was only a test of `pico doctor`.
    pub(crate) fn was_test(&self, endpoint: &EndpointId) -> bool {
        let found =
            self.store.summary(endpoint).filter(|_| !self.store.online().contains(endpoint));
        found.is_some_and(|(_, summary)| {
            let end = summary.last_close_or_refusal(&self.nodes);
            summary.is_test(end.map_or(self.now().unix, |(at, _)| at))
        })
    }

    /// Returns whether an endpoint has had a tunnel, and has none now.
    pub(crate) fn has_gone_offline(&self, endpoint: &EndpointId) -> bool {
        self.store.offline().get(endpoint.as_str()).is_some()
    }

    pub(super) fn now(&self) -> Now {
        self.to_unix_millis(self.clock.now())
    }

    /// Converts a monotonic time to wall-clock time.
    pub(super) fn to_unix_millis(&self, instant: Instant) -> Now {
        Now { instant, unix: self.clock_origin + millis(instant.since(Instant::ZERO)) }
    }

    /// Moves the estimate of the wall-clock time into the second that the driver reports.
    fn set_unix_time(&mut self, unix_time: UnixTime) {
        let now = self.now();
        let second = unix_time.as_unix() * 1_000;
        let elapsed = now.unix - self.clock_origin;
        self.clock_origin = now.unix.clamp(second, second + 999).saturating_sub(elapsed);
        if second > now.unix + millis(self.sweep_interval()) {
            // The clock has jumped past a sweep. Other nodes already ignore what has expired.
            self.nodes.expire(self.now().unix);
            self.renew_own_records();
        }
    }

    /// Rewrites the records that are about to expire although this node still needs them.
    fn renew_own_records(&mut self) {
        let now = self.now();
        for endpoint in self.tunnels.keys() {
            self.store.extend_expiry(now, endpoint);
        }
        let local = &self.nodes.local;
        if local.started > 0 && local.expires < now.unix + millis(self.retention / 2) {
            self.set_timer(Timer::WriteInstance, Duration::ZERO);
        }
    }

    fn observe(&mut self, observation: Observation) {
        self.change_count += 1;
        let by =
            Author { node: self.nodes.local_id(), now: self.now().unix, serial: self.change_count };
        match observation {
            Observation::Tunnel(endpoint, _, TunnelChange::Opened(agent, ..))
                if self.store.deletions.was_admitted_before_deletion(by.now, &endpoint, &agent) => {
            }
            Observation::Tunnel(endpoint, target, change) => {
                let is_renewal = matches!(change, TunnelChange::TokenRenewed(..));
                let mut log = self.store.get(&endpoint).unwrap_or_default();
                let by = Author { now: log.ordered_timestamp(by.now), ..by };
                if self.apply_tunnel_change(by, &mut log, (&endpoint, target), change).is_some() {
                    self.store_log(&endpoint, log, is_renewal);
                }
            }
            Observation::Refused { endpoint, agent, cause, is_named } => {
                let log = self.store.get(&endpoint).or_else(|| is_named.then(Log::default));
                if let Some(mut log) = log {
                    let is_repeat = log.record_refusal(by, agent, cause);
                    self.store_log(&endpoint, log, is_repeat);
                } else {
                    let stranger = UnattributedFailure::new(agent.address, cause, false);
                    self.add_unattributed(stranger.with_registration(endpoint, &agent.subject));
                }
            }
            Observation::Unattributed(stranger) => self.add_unattributed(stranger),
        }
    }

    /// Returns the instance ID of the agent behind one of this node's tunnels.
    pub(super) fn agent_instance(&self, endpoint: &EndpointId, target: Target) -> Option<u64> {
        let tunnel = self.tunnels.get(endpoint)?.iter().find(|tunnel| tunnel.target == target)?;
        Some(tunnel.instance)
    }

    /// Applies the change of a tunnel to its endpoint's log. All tunnels of one agent to this node
    /// share one entry. Returns `None` if the log has no entry for the tunnel.
    fn apply_tunnel_change(
        &mut self,
        by: Author,
        log: &mut Log,
        (endpoint, target): (&EndpointId, Target),
        mut change: TunnelChange,
    ) -> Option<()> {
        let epoch = self.clock_origin;
        let times = |token: TokenValidity| TokenTimes {
            expires: epoch + millis(token.expires.since(Instant::ZERO)),
            warning_period: millis(token.warning_period),
        };
        if let TunnelChange::Opened(agent, ..) = &mut change {
            // An agent must not take over another agent's entry by claiming its instance ID.
            if log.connected_agent(by, agent.instance).is_some_and(|connected| {
                connected.restart_stable_key() != agent.restart_stable_key()
            }) {
                agent.instance = agent.fallback_instance_id();
            }
            let instance = agent.instance;
            let tunnels = self.tunnels.entry(endpoint.clone()).or_default();
            tunnels.reserve_exact(1);
            tunnels.push(Tunnel { target, instance, state: AgentState::Available });
        }
        let tunnels = self.tunnels.get_mut(endpoint)?;
        let tunnel = tunnels.iter_mut().find(|tunnel| tunnel.target == target)?;
        let instance = tunnel.instance;
        let mut cause = None;
        match change {
            TunnelChange::Opened(agent, token, outage) => {
                let agent = Arc::new(agent);
                log.open_period(by, EntryKind::Tunnel, &agent);
                log.update_agent(by, &agent, token.filter(TokenValidity::is_limited).map(times));
                if let Some(mut outage) = outage {
                    outage.duration = outage.duration.min(OUTAGE_MAX);
                    log.record_outage(by, &agent, outage);
                }
            }
            TunnelChange::TokenRenewed(subject, token) => {
                let agent = Arc::unwrap_or_clone(log.connected_agent(by, instance)?);
                let agent = Arc::new(Agent { subject: truncated(&subject), ..agent });
                log.update_agent(by, &agent, token.is_limited().then(|| times(token)));
            }
            TunnelChange::State(state) => tunnel.state = state,
            TunnelChange::Closed(why) => {
                tunnels.retain(|tunnel| tunnel.target != target);
                cause = Some(why);
            }
        }
        let newest = tunnels.iter().rfind(|tunnel| tunnel.instance == instance);
        let state = newest.map(|tunnel| tunnel.state);
        if tunnels.is_empty() {
            self.tunnels.remove(endpoint);
        }
        let agent = log.connected_agent(by, instance)?;
        let cause = cause.filter(|_| state.is_none());
        for (kind, is_open) in [
            (EntryKind::Paused, state == Some(AgentState::Paused)),
            (EntryKind::Unhealthy, state == Some(AgentState::Unhealthy)),
            (EntryKind::Tunnel, state.is_some()),
        ] {
            if is_open {
                log.open_period(by, kind, &agent);
            } else {
                log.close_period(by, kind, instance, cause);
            }
        }
        Some(())
    }

    fn store_log(&mut self, endpoint: &EndpointId, log: Log, is_repeat: bool) {
        let now = self.now();
        let urgency = if is_repeat { Urgency::Low } else { Urgency::High };
        self.store.put(now, &self.nodes, endpoint, log, urgency);
        if !self.tunnels.is_empty() {
            self.set_timer(Timer::WriteInstance, self.heartbeat_interval());
        }
        self.after_change(endpoint);
    }

    fn after_change(&mut self, endpoint: &EndpointId) {
        let now = self.clock.now();
        if let Some(webhook) = &mut self.webhook {
            webhook.on_history_change(now, endpoint);
        }
        if self.store.is_over_budget() {
            let pause =
                if self.store.needs_urgent_sweep() { SWEEP_PAUSE } else { SWEEP_INTERVAL_MIN };
            self.set_timer(Timer::Sweep, (self.last_sweep + pause).since(now));
        }
    }

    fn add_unattributed(&mut self, stranger: UnattributedFailure) {
        let now = self.now().unix;
        let is_repeat =
            self.unattributed.entry(self.nodes.local_id()).or_default().add(stranger, now);
        self.set_timer(
            Timer::WriteUnattributed,
            if is_repeat { LOW_URGENCY_WRITE_DELAY } else { UNATTRIBUTED_DELAY },
        );
    }

    /// Removes the history of a deleted tenant. Its closing tunnels then find no entry to change.
    fn erase_tenant(&mut self, name: &str, deletion: Deletion) {
        if !self.store.deletions.insert(name, deletion) {
            return;
        }
        self.store.erase_tenant(self.clock.now(), name);
        if let Some(own) = self.unattributed.get_mut(&self.nodes.local_id())
            && own.0.extract_if(.., |entry| entry.failure.tenants().any(|one| one == name)).count()
                > 0
        {
            self.set_timer(Timer::WriteUnattributed, Duration::ZERO);
        }
    }

    fn receive_record(&mut self, record: Record) -> Option<()> {
        let now = self.now();
        let expires = record.expires.as_unix() * 1_000;
        // An empty value is an eviction.
        let value = record.value.filter(|value| value.is_empty() || expires > now.unix)?;
        if record.kind != Kind::NODE_HISTORY {
            let endpoint = EndpointId::parse(&record.key).ok();
            let endpoint = endpoint.filter(|endpoint| record_kind(endpoint) == record.kind)?;
            if value.is_empty() {
                self.store.receive_eviction(now, &self.nodes, &endpoint);
            } else {
                self.store.receive(now, &self.nodes, &endpoint, value, expires);
                self.after_change(&endpoint);
            }
            return Some(());
        }
        let (prefix, id) = core::str::from_utf8(&record.key).ok()?.split_once('/')?;
        let node = InstanceId(u64::from_str_radix(id, 16).ok()?);
        match (prefix, node == self.nodes.local_id()) {
            // Another node has declared this one dead.
            (INSTANCE_PREFIX, true)
                if Instance::decode(&value, expires)?.stop_cause != self.nodes.local.stop_cause =>
            {
                self.set_timer(Timer::WriteInstance, Duration::ZERO);
            }
            (INSTANCE_PREFIX, false) => {
                self.nodes.insert(node, Instance::decode(&value, expires)?);
                self.elect_webhook_sender();
            }
            (UNATTRIBUTED_PREFIX, false) => {
                _ = self.unattributed.insert(node, UnattributedFailures::decode(&value)?);
            }
            _ => {}
        }
        Some(())
    }

    fn elect_webhook_sender(&mut self) {
        if let Some(webhook) = &mut self.webhook {
            webhook.set_sender(self.clock.now(), self.nodes.is_webhook_sender(), &self.store);
        }
    }

    fn on_timer(&mut self, timer: Timer) {
        let now = self.now();
        let me = self.nodes.local_id();
        match timer {
            Timer::WriteInstance => {
                self.nodes.local.last_seen = now.unix;
                self.timers.set(Timer::WriteInstance, now.instant + self.heartbeat_interval());
                let record = self.nodes.local.renew_record(now.unix + millis(self.retention));
                self.write_node_record(INSTANCE_PREFIX, me, record);
            }
            Timer::WriteUnattributed => {
                let lasts = unattributed::RETENTION.min(millis(self.retention));
                if let Some(own) = self.unattributed.get(&me) {
                    self.write_node_record(
                        UNATTRIBUTED_PREFIX,
                        me,
                        (own.encode(), now.unix + lasts),
                    );
                }
            }
            Timer::Sweep => {
                self.renew_own_records();
                // A node that is not ready does not know which endpoints are online.
                let is_ready = self.nodes.local.started > 0;
                let is_evictable = |id: &EndpointId| is_ready && !self.tunnels.contains_key(id);
                if let Some(endpoint) = self.store.sweep(now, is_evictable).pop()
                    && let Some(suppressed) =
                        self.full_warning_throttle.admit(now.instant, SWEEP_INTERVAL)
                {
                    let event = LogEvent::HistoryFull { endpoint, suppressed };
                    self.actions.push_back(Action::Log(event));
                }
                self.nodes.expire(now.unix);
                let is_recent = |last: Millis| now.unix < last + unattributed::RETENTION;
                self.unattributed
                    .retain(|_, all| all.0.iter().any(|series| is_recent(series.last_seen)));
                self.last_sweep = now.instant;
                self.timers.set(Timer::Sweep, now.instant + self.sweep_interval());
            }
        }
    }

    fn write_node_record(
        &mut self,
        prefix: &str,
        node: InstanceId,
        (value, expires): (Vec<u8>, Millis),
    ) {
        self.actions.push_back(Action::Write {
            kind: Kind::NODE_HISTORY,
            key: format!("{prefix}/{:016x}", node.0),
            value: value.into(),
            expires: UnixTime::from_unix(expires.div_ceil(1_000)),
        });
    }

    /// Starts a timer, unless it already expires sooner.
    fn set_timer(&mut self, timer: Timer, delay: Duration) {
        let at = self.clock.now() + delay;
        self.timers.set(timer, self.timers.get(timer).map_or(at, |due| due.min(at)));
    }

    /// Returns how often the node rewrites its own record. If all nodes die together, that record
    /// is the only evidence of when its tunnels closed.
    fn heartbeat_interval(&self) -> Duration {
        let nodes = u32::try_from(self.nodes.live_count()).unwrap_or(u32::MAX);
        let busy = if self.tunnels.is_empty() { Duration::MAX } else { HEARTBEAT_INTERVAL * nodes };
        busy.min((self.retention / 4).max(Duration::from_secs(1)))
    }

    fn sweep_interval(&self) -> Duration {
        (self.retention / 4).clamp(Duration::from_secs(1), SWEEP_INTERVAL)
    }

    fn with_webhook(&mut self, act: impl FnOnce(&mut Webhook, &mut Context<'_>)) {
        let now = self.now();
        let Self { webhook: Some(webhook), store, nodes, actions, .. } = self else {
            return;
        };
        act(webhook, &mut Context { now, store, nodes, actions });
    }
}

impl Machine for History {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        let now = self.clock.advance(now);
        match input {
            Input::UnixTime(unix_time) => self.set_unix_time(unix_time),
            Input::Observed(observation) => self.observe(observation),
            Input::Record(record) => _ = self.receive_record(record),
            Input::Peer(node, state) => {
                let unix = self.now().unix;
                if let Some(instance) = self.nodes.update(node, state, unix) {
                    let record = instance.renew_record(unix + millis(self.retention));
                    self.write_node_record(INSTANCE_PREFIX, node, record);
                }
                self.elect_webhook_sender();
            }
            Input::Online(endpoint, is_online) => {
                let changed = self.store.set_online(&endpoint, is_online);
                if let Some(webhook) = self.webhook.as_mut().filter(|_| changed) {
                    webhook.on_state_change(now, &endpoint, is_online);
                }
            }
            Input::Delivered(endpoint, outcome) => {
                self.with_webhook(|webhook, cx| webhook.finish_delivery(cx, &endpoint, outcome));
            }
            Input::TenantDeleted(name, deletion) => self.erase_tenant(&name, deletion),
            Input::Ready => {
                self.nodes.local.started = self.now().unix.max(1);
                self.on_timer(Timer::WriteInstance);
                self.set_timer(Timer::Sweep, self.sweep_interval());
                self.elect_webhook_sender();
            }
            Input::Drain => {
                self.nodes.local.stop_cause = Some(Cause::NodeDrained);
                self.set_timer(Timer::WriteInstance, Duration::ZERO);
                self.elect_webhook_sender();
            }
            Input::Stop => {
                self.nodes.local.stop_cause = Some(Cause::NodeDrained);
                self.on_timer(Timer::WriteInstance);
                self.on_timer(Timer::WriteUnattributed);
                self.store.flush(self.to_unix_millis(now), &self.nodes, true, &mut self.actions);
                self.elect_webhook_sender();
            }
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        while let Some(timer) = self.timers.pop(now) {
            self.on_timer(timer);
        }
        self.with_webhook(Webhook::tick);
        self.store.flush(self.to_unix_millis(now), &self.nodes, false, &mut self.actions);
    }

    fn poll(&mut self) -> Option<Action> {
        next_action(&mut self.actions, true)
    }

    fn deadline(&self) -> Option<Instant> {
        let webhook = self.webhook.as_ref().and_then(Webhook::deadline);
        self.timers.deadline().into_iter().chain(self.store.deadline()).chain(webhook).min()
    }
}

/// The key prefix of a node's record.
const INSTANCE_PREFIX: &str = "node";
/// The key prefix of a node's strangers.
const UNATTRIBUTED_PREFIX: &str = "strangers";
/// The interval between two heartbeats in the cluster.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a new stranger is written, which limits the rate of these writes.
const UNATTRIBUTED_DELAY: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_hours(1);
/// The interval between sweeps while the history exceeds its budget.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// The minimum time between sweeps while the history grows rapidly beyond its budget.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
/// The longest outage that an agent can claim.
const OUTAGE_MAX: Duration = Duration::from_hours(365 * 24);
/// The period in which consecutive restarts count as one, because an agent may not have returned in
/// between.
const RESTART_SERIES: Duration = Duration::from_secs(30);
