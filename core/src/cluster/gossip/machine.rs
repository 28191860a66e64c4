//! The gossip state machine of one node.

use super::directory::{LogWriter, Op, Replica, RingLimits};
use super::dispatch::GENERATION_MAX;
use super::dissemination::Dissemination;
use super::join::{JOIN_RETRY_INTERVAL, Join};
use super::member::{Member, NodeId, State};
use super::members::Members;
use super::probe::Probes;
use super::replicas::Replicas;
use super::rumors::Rumors;
use super::seal::Cipher;
use super::settings::{Settings, Timing};
use super::wire::VERSION;
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::throttle::Throttle;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::TimerQueue;
use crate::interface::log_event::JoinError;
use crate::routing::EndpointId;

/// An input to the gossip state machine.
#[derive(Debug)]
pub enum Input {
    /// A UDP datagram arrived on the gossip port.
    Datagram {
        /// The source address, which may be spoofed.
        from: SocketAddr,
        /// The complete datagram.
        bytes: BytesMut,
    },
    /// A sync request (a gossip packet over TCP) arrived from another node. The state machine
    /// responds immediately with [`Action::Answer`].
    #[doc(alias = "SyncRequest")]
    Asked {
        /// An ID that the driver chooses, to match the response to its connection.
        ask: QueryId,
        /// The request body, at most [`SYNC_BYTES_MAX`] bytes.
        bytes: Bytes,
    },
    /// A sync request made by [`Action::Consult`] completed or failed.
    #[doc(alias = "SyncResponse")]
    Answered {
        /// The ID from [`Action::Consult`].
        ask: QueryId,
        /// The response body, at most [`SYNC_BYTES_MAX`] bytes, or `None` if the request failed.
        answer: Option<Bytes>,
    },
    /// Replaces the seed addresses: the gossip ports of nodes through which to join the cluster.
    ///
    /// One reachable member is enough, and the machine retries by itself. With an empty list, the
    /// node starts a new cluster and is ready immediately. Only the first 256 addresses are used.
    Seeds(Vec<SocketAddr>),
    /// Sets the number of upstreams that serve an endpoint on this node.
    Serve {
        /// The endpoint, as an encoded [`RouteKey`](crate::routing::RouteKey).
        endpoint: EndpointId,
        /// The number of upstreams, or 0 if this node no longer serves the endpoint.
        upstreams: u32,
    },
    /// A connection to the given member broke or failed to open. This optional hint triggers an
    /// immediate probe.
    LinkLost(InstanceId),
    /// Announces the state [`State::Leaving`], so that other nodes can prefer other routes. This
    /// node remains a member, and keeps its endpoints.
    Drain,
    /// Announces that this node is leaving the cluster. [`Action::Left`] follows when the
    /// announcement is acknowledged or times out.
    Leave,
}

/// An output of the gossip state machine.
#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    /// Send a UDP datagram from the gossip port.
    Datagram {
        /// The destination address.
        to: SocketAddr,
        /// The datagram, at most [`DATAGRAM_MAX`](crate::host::DATAGRAM_MAX) bytes.
        bytes: Bytes,
    },
    /// Send a sync request to another node over TCP, and report the result with
    /// [`Input::Answered`]. The request times out after [`Timing::sync_timeout`], and a later
    /// result is ignored.
    #[doc(alias = "SyncRequest")]
    Consult {
        /// The ID with which to report the result. It is unique only within this machine.
        ask: QueryId,
        /// The instance ID of the node that is expected to respond, or `InstanceId(0)` for any
        /// node. A response with another instance ID is ignored.
        to: InstanceId,
        /// The address of the node's gossip port.
        addr: SocketAddr,
        /// The request body, at most [`SYNC_BYTES_MAX`] bytes.
        bytes: Bytes,
    },
    /// Send the response to a sync request received as [`Input::Asked`].
    #[doc(alias = "SyncResponse")]
    Answer {
        /// The ID from [`Input::Asked`].
        ask: QueryId,
        /// The response body, at most [`SYNC_BYTES_MAX`] bytes.
        bytes: Bytes,
    },
    /// A member joined or its record changed. A change to `Dead` or `Left` is reported once;
    /// changes between those two states are not reported.
    Member {
        /// The member's current record.
        member: Member,
        /// The member's previous state, or `None` for a new member.
        before: Option<State>,
    },
    /// The endpoints that another member serves, or their weights, changed. When a member dies or
    /// leaves, each of its endpoints is reported with weight 0.
    Serves {
        /// The member's instance ID.
        boot: InstanceId,
        /// The changed endpoints, with their new weights.
        changes: Vec<Op>,
    },
    /// The initial sync finished, so this node has the cluster's members and endpoints, or it timed
    /// out after [`Timing::catch_up`].
    Ready {
        /// `false` if the initial sync timed out.
        complete: bool,
    },
    /// The node that responded at a seed address is not a peer in this cluster.
    Missed {
        /// The address that was contacted.
        addr: SocketAddr,
        /// Why the node is not a peer.
        why: UnexpectedPeer,
    },
    /// Duplicate node ID: a live process at this address has this node's ID and takes precedence,
    /// so this node must exit.
    #[doc(alias = "DuplicateNodeId")]
    Namesake(SocketAddr),
    /// A datagram from this address could not be decrypted with this node's keys. Reported at most
    /// once per minute, across all addresses.
    #[doc(alias = "DecryptionFailed")]
    Unopened(SocketAddr),
    /// This node has left the cluster. This is the last action.
    Left,
}

/// Why the node at an address is not a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UnexpectedPeer {
    /// The address belongs to this node.
    Oneself,
    /// The address belongs to a node of another cluster, whose name is given.
    Stranger(String),
    /// The address belongs to a node that is too old to be a member.
    Outdated(NodeId),
}

impl From<UnexpectedPeer> for JoinError {
    fn from(missed: UnexpectedPeer) -> Self {
        match missed {
            UnexpectedPeer::Oneself => Self::Oneself,
            UnexpectedPeer::Stranger(cluster) => Self::Stranger(cluster),
            UnexpectedPeer::Outdated(_) => Self::Outdated,
        }
    }
}

/// Cumulative gossip counters.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[doc(alias("Counters", "Metrics"))]
pub struct Counts {
    /// The number of datagrams sent.
    pub sent: u64,
    /// The bytes sent in datagrams, excluding UDP and IP headers.
    pub sent_bytes: u64,
    /// The number of datagrams received and accepted.
    pub received: u64,
    /// The bytes received in accepted datagrams.
    pub received_bytes: u64,
    /// The number of packets received from another cluster.
    pub strange: u64,
    /// The number of malformed packets, plus member records whose generation (start time) is
    /// implausibly far in the future.
    pub malformed: u64,
    /// The number of datagrams that failed decryption. Such a datagram has the wrong cluster or
    /// key, was modified in transit, or was meant for this node before it restarted.
    pub unopened: u64,
    /// The number of datagrams dropped as replays or as older than the anti-replay window.
    pub replayed: u64,
    /// The number of members that this node declared dead after a suspicion timeout.
    pub deaths: u64,
    /// The number of times that this node started to suspect a peer after a failed probe.
    pub suspicions: u64,
    /// The number of times that this node refuted a claim that it is suspect or dead.
    pub refuted: u64,
}

/// Identifies a gossip timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TimerKey {
    /// Starts the next periodic probe.
    ProtocolPeriod,
    /// Advances the probe of a member: another ping, indirect probing, or failure.
    Probe(InstanceId),
    /// Times out a ping that was sent on behalf of another member.
    RelayTimeout(u64),
    /// Declares a suspected node dead when its suspicion timeout expires.
    Suspicion(InstanceId),
    /// Runs a gossip round, which sends pending updates to a few random nodes.
    GossipRound,
    /// Pushes the batched new endpoint log entries to other nodes.
    PushOps,
    /// Commits debounced endpoint changes to this node's log.
    CommitLog,
    /// Starts an anti-entropy comparison.
    AntiEntropy,
    /// Pings a seed address and a node that is recorded as dead, to join the cluster or heal a
    /// partition.
    Discovery,
    /// Times out the initial sync.
    InitialSyncTimeout,
    /// Times out a sync request.
    SyncTimeout(QueryId),
    /// Retries or ends the liveness check of another process that has this node's ID.
    DuplicateCheck,
    /// Retransmits the leave announcement, or times it out.
    Leave,
}

/// The gossip state machine of one node. It tracks cluster membership and the endpoints that each
/// member serves.
///
/// The [module documentation](crate::gossip) explains how to drive it.
#[derive(Debug)]
pub struct Machine {
    pub(super) settings: Settings,
    /// Datagram encryption, or `None` if the cluster has no keys.
    pub(super) cipher: Option<Cipher>,
    /// Rate-limits the reports of datagrams that failed decryption.
    pub(super) decrypt_failure_throttle: Throttle,
    /// The live nodes that are too old to be members, and whose packets are therefore ignored.
    pub(super) outdated_nodes: BTreeMap<InstanceId, Member>,
    pub(super) local_member: Member,
    pub(super) rng: Rng,
    pub(super) clock: Monotonic,
    /// The wall-clock time, which is only compared with that of other members.
    pub(super) unix_time: Option<crate::basics::unix_time::UnixTime>,
    pub(super) timers: TimerQueue<TimerKey>,
    pub(super) actions: VecDeque<Action>,
    pub(super) counters: Counts,
    pub(super) members: Members,
    /// Lifeguard's local health multiplier, from 0 (healthy) to [`HEALTH_MAX`]. A higher value
    /// means that this node may itself be slow, and lengthens its probe timeouts.
    pub(super) local_health: u32,
    pub(super) probes: Probes,
    pub(super) rumors: Rumors,
    pub(super) local_log: LogWriter,
    pub(super) replicas: Replicas,
    pub(super) dissemination: Dissemination,
    pub(super) pending_syncs: BTreeMap<QueryId, super::sync::PendingSync>,
    pub(super) last_sync_id: u64,
    pub(super) join: Join,
    /// The cached anti-entropy digest, or `None` if the state changed since it was computed.
    pub(super) digest: Option<u64>,
    /// When a digest mismatch last made this node start a full sync.
    pub(super) last_full_sync: Instant,
    /// The number of UDP responses in the current anti-entropy interval that required a scan of the
    /// whole membership table. Used to rate-limit such responses.
    pub(super) full_scans: u32,
    /// When this state machine was created.
    pub(super) started_at: Instant,
}

impl Machine {
    /// Creates the state machine of a node that has no known peers yet. Pass [`Input::Seeds`] next.
    ///
    /// `seed` must be random, and different for every node and every start. Encryption nonces are
    /// derived from it, so reusing a seed with the same key breaks the encryption.
    ///
    /// # Panics
    ///
    /// Panics if the instance ID, the cluster name, the address or the metadata violates the
    /// requirements in [`Settings`].
    pub fn new(now: Instant, mut settings: Settings, seed: &Seed) -> Self {
        // Cap the generation (this node's start time): other nodes would reject a value that is too
        // far in the future.
        settings.generation = settings.generation.min(GENERATION_MAX);
        if let Err(error) = settings.validate() {
            panic!("invalid gossip settings: {error}");
        }
        let local_member = Member {
            boot: settings.boot,
            generation: settings.generation,
            incarnation: 0,
            state: State::Alive,
            addr: settings.addr,
            versions: (VERSION, VERSION),
            id: settings.id.clone(),
            metadata: settings.metadata.clone(),
        };
        let Settings { keys, cluster, boot: instance, .. } = &settings;
        let mut machine = Self {
            cipher: Cipher::new(keys, cluster, *instance, seed),
            decrypt_failure_throttle: Throttle::default(),
            outdated_nodes: BTreeMap::new(),
            local_member,
            rng: seed.fork("gossip").into_rng(),
            clock: Monotonic::starting_at(now),
            unix_time: None,
            timers: TimerQueue::new(),
            actions: VecDeque::new(),
            counters: Counts::default(),
            members: Members::default(),
            local_health: 0,
            probes: Probes::new(*instance),
            rumors: Rumors::default(),
            local_log: LogWriter::new(RingLimits::default()),
            replicas: Replicas::default(),
            dissemination: Dissemination::new(now),
            pending_syncs: BTreeMap::new(),
            last_sync_id: 0,
            join: Join::default(),
            digest: None,
            last_full_sync: now,
            full_scans: 0,
            started_at: now,
            settings,
        };
        let Timing { contact, catch_up, .. } = machine.settings.timing;
        // Add jitter, so that nodes that start together do not contact seeds in lockstep.
        let part = machine.jitter(contact.min(JOIN_RETRY_INTERVAL));
        machine.set_timer_after(TimerKey::Discovery, part);
        machine.set_timer_after(TimerKey::InitialSyncTimeout, catch_up);
        machine
    }

    /// Replaces the keys that encrypt datagrams. Encryption is never turned on or off.
    pub(crate) fn set_keys(&mut self, keys: super::Keyring) {
        if let Some(seal) = &mut self.cipher {
            seal.set_keys(keys);
        }
    }

    /// Returns the distances to the members, if any has changed since the last call.
    pub(crate) fn take_distances(&mut self) -> Option<BTreeMap<InstanceId, Duration>> {
        self.members.take_distances()
    }

    /// Returns a random nonzero duration of at most `span`, for jitter.
    pub(super) fn jitter(&mut self, span: Duration) -> Duration {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.rng.below(nanos).saturating_add(1))
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Sets the timer `key` to fire after `span`.
    pub(super) fn set_timer_after(&mut self, key: TimerKey, span: Duration) {
        self.set_timer_at(key, self.now() + span);
    }

    /// Sets the timer `key` to fire at `at`, or now if `at` has passed. A deadline in the past
    /// would be mistaken for a stall of this node.
    pub(super) fn set_timer_at(&mut self, key: TimerKey, at: Instant) {
        self.timers.schedule(key, Some(at.max(self.now())));
    }

    /// Queues an action, unless this node has already left the cluster.
    pub(super) fn push_action(&mut self, action: Action) {
        if !self.has_left() {
            self.actions.push_back(action);
        }
    }

    /// Returns whether any actions wait to be polled.
    pub(crate) fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    /// Returns the number of live members, including this node.
    pub(super) fn cluster_size(&self) -> usize {
        self.members.live.len() + 1
    }

    /// Returns this node's own member record.
    pub fn me(&self) -> &Member {
        &self.local_member
    }

    /// Returns the records of all other known members, including dead ones.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.entries.values().map(|known| &known.member)
    }

    /// Returns the member record that has the highest precedence for a node ID. It may be the
    /// tombstone of a removed member. Incoming records without a higher precedence are ignored.
    #[doc(hidden)]
    pub fn last_of(&self, id: &super::NodeId) -> Option<&Member> {
        self.members.latest_record(id)
    }

    /// Returns this node's replica of the endpoints that the node with the ID `instance` serves.
    /// For this node's own instance ID, returns its own log.
    #[doc(hidden)]
    pub fn directory(&self, instance: InstanceId) -> Option<&Replica> {
        if instance == self.local_member.boot {
            Some(self.local_log.log())
        } else {
            self.replicas.get(instance)
        }
    }

    /// Returns the cumulative gossip counters.
    pub fn counts(&self) -> Counts {
        self.counters
    }

    /// Returns Lifeguard's local health multiplier, from 0 (healthy) to 8. A higher value means
    /// that this node may itself be slow, so it waits longer before it suspects other members.
    pub fn health(&self) -> u32 {
        self.local_health
    }

    /// Like [`Input::Serve`], but fires no timer, so that consecutive calls are committed together.
    /// An input would first commit the preceding change, and then debounce its own.
    pub(crate) fn serve(&mut self, now: Instant, endpoint: &EndpointId, upstreams: u32) {
        self.clock.advance(now);
        if !self.has_left() {
            self.set_local_upstreams(endpoint, upstreams);
        }
    }

    fn on_timer(&mut self, key: TimerKey) {
        match key {
            TimerKey::ProtocolPeriod => self.probe_next_member(),
            TimerKey::Probe(instance) => self.step_probe(instance),
            TimerKey::RelayTimeout(seq) => self.expire_ping_req(seq),
            TimerKey::Suspicion(instance) => self.expire_suspicion(instance),
            TimerKey::GossipRound => self.run_round(),
            TimerKey::PushOps => self.push_new_ops(),
            TimerKey::CommitLog => self.commit_local_log(),
            TimerKey::AntiEntropy => self.start_anti_entropy(),
            TimerKey::Discovery => self.ping_seeds_and_dead(),
            TimerKey::InitialSyncTimeout => self.expire_initial_sync(),
            TimerKey::SyncTimeout(ask) => self.handle_sync_response(ask, None),
            TimerKey::DuplicateCheck => self.step_duplicate_check(),
            TimerKey::Leave => self.announce_leave(),
        }
    }

    /// Fires all expired timers. If this node woke up late, first cancels its probes, so that its
    /// own stall does not make other members suspect.
    fn fire_expired_timers(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if self.has_left() {
            return;
        }
        if let Some(late) = self.timers.deadline().and_then(|due| STALL_DETECTOR.pause(now, due)) {
            self.handle_stall(late);
        }
        while let Some(key) = self.timers.pop(now).filter(|_| !self.has_left()) {
            self.on_timer(key);
        }
    }
}

impl crate::Machine for Machine {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.fire_expired_timers(now);
        if self.has_left() {
            return;
        }
        match input {
            Input::Datagram { from, bytes } => self.handle_datagram(from, bytes.freeze()),
            Input::Asked { ask, bytes } => self.handle_sync_request(ask, &bytes),
            Input::Answered { ask, answer } => self.handle_sync_response(ask, answer.as_ref()),
            Input::Seeds(seeds) => self.set_seeds(seeds),
            Input::Serve { endpoint, upstreams } => self.set_local_upstreams(&endpoint, upstreams),
            Input::LinkLost(instance) => self.start_probe(instance),
            Input::Drain => self.announce_draining(),
            Input::Leave => self.leave(),
        }
    }

    fn tick(&mut self, now: Instant) {
        self.fire_expired_timers(now);
    }

    fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        if self.has_left() { None } else { self.timers.deadline() }
    }
}

/// The maximum size in bytes of a sync request or response.
pub const SYNC_BYTES_MAX: usize = 1 << 20;
/// The maximum (least healthy) value of the local health multiplier (Lifeguard's S).
pub const HEALTH_MAX: u32 = 8;
/// If a timer fires at least this late, this node assumes that it was suspended or starved of CPU
/// time.
const STALL_DETECTOR: PauseDetector = PauseDetector::new(Duration::from_millis(200));
