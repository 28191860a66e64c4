//! Failure detection by direct and indirect probes (SWIM, section 4.1; Lifeguard, section IV-A).

use super::dispatch::Source;
use super::machine::{Machine, TimerKey};
use super::members::{MemberEntry, random_index};
use super::settings::Timing;
use super::wire::Message;
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The failure detector's state: the probes in progress and the order of the next targets.
#[derive(Default, Debug)]
pub(super) struct Probes {
    /// The shuffled round-robin probe order. Members before index `next` were probed in this pass.
    pub(super) order: Vec<InstanceId>,
    next: usize,
    pub(super) active: BTreeMap<InstanceId, Probe>,
    /// The unacknowledged direct pings and indirect ping requests, by sequence number.
    pub(super) pending_pings: BTreeMap<u64, PendingPing>,
    /// The sequence numbers of the pings sent on behalf of other members.
    pub(super) relayed_pings: BTreeSet<u64>,
    /// The members that most recently sent this node a datagram, newest first.
    pub(super) recent_senders: VecDeque<InstanceId>,
    ping_sequence: u64,
}

/// A probe in progress.
#[derive(Debug)]
pub(super) struct Probe {
    started_at: Instant,
    pings: u32,
    /// When to start indirect probing, or `None` once it has started.
    indirect_at: Option<Instant>,
    relay_count: usize,
    nacks: u32,
    deadline: Instant,
    tcp_ping: Option<QueryId>,
}

/// A direct ping, or a request for an indirect ping, that awaits its `Ack`.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingPing {
    /// The instance ID of the node that must send the `Ack`. `InstanceId(0)` accepts any sender.
    responder: InstanceId,
    sent_at: Instant,
    purpose: PingPurpose,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum PingPurpose {
    /// A direct probe of a member.
    Probe,
    /// An indirect probe: another node was asked to ping the given member (SWIM's ping-req).
    Indirect(InstanceId),
    /// An indirect probe of the given member, for which the relaying node has already reported a
    /// timeout with a `Nack`.
    Nacked(InstanceId),
    /// A ping sent on behalf of another member, in response to its ping-req.
    OnBehalf { requester: InstanceId, addr: SocketAddr, seq: u64 },
    /// A discovery ping, which finds out which node is listening at an address.
    Discovery,
    /// A ping that carries this node's leave announcement, so that the `Ack` confirms delivery.
    Leave,
}

impl Probe {
    /// Returns when the probe's next ping is due, or `None` if all of its pings have been sent.
    fn next_ping(&self) -> Option<Instant> {
        (self.pings < DIRECT_PINGS_MAX).then(|| self.started_at + PING_INTERVAL * self.pings)
    }
}

impl Probes {
    /// Starts the sequence numbers at a value that depends on the instance. An Ack from the node's
    /// previous run could otherwise match a ping, and pass for the response of a namesake.
    pub(super) fn new(instance: InstanceId) -> Self {
        Self { ping_sequence: instance.0 >> 44, ..Self::default() }
    }

    /// Records that a node recently sent a datagram. Such nodes are preferred as relays for
    /// indirect probes.
    pub(super) fn record_sender(&mut self, instance: InstanceId) {
        self.recent_senders.retain(|other| *other != instance);
        self.recent_senders.truncate(RECENT_SENDERS_MAX - 1);
        self.recent_senders.push_front(instance);
    }

    /// Returns when the ping `seq` was sent, if it still awaits a reply from `responder`.
    pub(super) fn sent_at(&self, seq: u64, responder: InstanceId) -> Option<Instant> {
        let ping = self.pending_pings.get(&seq)?;
        [responder, InstanceId(0)].contains(&ping.responder).then_some(ping.sent_at)
    }

    pub(super) fn forget(&mut self, instance: InstanceId) {
        self.active.remove(&instance);
        self.recent_senders.retain(|other| *other != instance);
    }

    /// Records an outgoing ping or ping-req and returns its sequence number.
    fn register_ping(
        &mut self,
        sent_at: Instant,
        responder: InstanceId,
        purpose: PingPurpose,
    ) -> u64 {
        // Evict expired and excess entries. Sequence numbers increase, so the oldest entry is
        // first.
        while let Some((_, oldest)) = self.pending_pings.first_key_value()
            && (oldest.sent_at + PENDING_PING_TTL <= sent_at
                || self.pending_pings.len() >= PENDING_PINGS_MAX)
        {
            self.pending_pings.pop_first();
        }
        self.ping_sequence += 1;
        self.pending_pings.insert(self.ping_sequence, PendingPing { responder, sent_at, purpose });
        self.ping_sequence
    }
}

impl Machine {
    /// Probes the next live member and schedules the following probe. Stops if no member is live.
    pub(super) fn probe_next_member(&mut self) {
        if self.members.live.is_empty() {
            return;
        }
        self.set_timer_after(
            TimerKey::ProtocolPeriod,
            self.settings.timing.period * (self.local_health + 1),
        );
        // If no live member remains in the current pass, reshuffle and try once more.
        for _ in 0..2 {
            while let Some(instance) = self.probes.order.get(self.probes.next).copied() {
                self.probes.next += 1;
                if self.members.is_live(instance) {
                    return self.start_probe(instance);
                }
            }
            self.shuffle_probe_order();
        }
    }

    /// Inserts a new live member at a random position in the remaining round-robin probe order. If
    /// it is the only live member, also starts the probe and anti-entropy timers.
    pub(super) fn add_to_probe_order(&mut self, instance: InstanceId) {
        if self.members.live.len() == 1 {
            let Timing { period, compare, .. } = self.settings.timing;
            self.set_timer_after(TimerKey::ProtocolPeriod, period);
            self.set_timer_after(TimerKey::AntiEntropy, compare);
        }
        let Probes { order, next, .. } = &mut self.probes;
        // Membership churn has filled the probe order with stale entries, so rebuild it.
        if order.len() >= PROBE_ORDER_LEN_MAX {
            return self.shuffle_probe_order();
        }
        let left = order.get(*next..).unwrap_or_default();
        if !left.contains(&instance) {
            let at = *next + random_index(&mut self.rng, left.len() + 1);
            order.insert(at, instance);
        }
    }

    /// Cancels all probes in progress without suspecting their targets.
    pub(super) fn cancel_probes(&mut self) {
        for instance in core::mem::take(&mut self.probes.active).into_keys() {
            self.timers.forget(TimerKey::Probe(instance));
        }
    }

    fn shuffle_probe_order(&mut self) {
        let mut order = self.members.live.clone();
        for at in (1..order.len()).rev() {
            order.swap(at, random_index(&mut self.rng, at + 1));
        }
        self.probes.order = order;
        self.probes.next = 0;
    }

    /// Starts a probe of a live member, unless one is in progress or the probe limit is reached.
    pub(super) fn start_probe(&mut self, instance: InstanceId) {
        let Some(known) = self.members.get(instance) else { return };
        let full = self.probes.active.len() >= PROBES_MAX;
        if !known.member.state.is_live() || self.probes.active.contains_key(&instance) || full {
            return;
        }
        let wait = known
            .rtt
            .map_or(PING_TIMEOUT_MAX, |rtt| rtt * 4)
            .clamp(PING_TIMEOUT_MIN, PING_TIMEOUT_MAX);
        let scale = self.local_health + 1;
        let span = self.settings.timing.probe.max(wait * 2 + RELAY_WAIT);
        let now = self.now();
        let probe = Probe {
            started_at: now,
            pings: 0,
            indirect_at: Some(now + wait * scale),
            relay_count: 0,
            nacks: 0,
            deadline: now + span * scale,
            tcp_ping: None,
        };
        self.probes.active.insert(instance, probe);
        self.step_probe(instance);
    }

    /// Advances a probe: sends the next ping, starts indirect probing, or fails the probe on
    /// timeout.
    pub(super) fn step_probe(&mut self, instance: InstanceId) {
        let now = self.now();
        let Some(probe) = self.probes.active.get_mut(&instance) else { return };
        if probe.deadline <= now {
            return self.probe_failed(instance);
        }
        let pings = probe.next_ping().is_some_and(|at| at <= now);
        probe.pings += u32::from(pings);
        let start_indirect = probe.indirect_at.take_if(|at| *at <= now).is_some();
        let due = probe
            .next_ping()
            .into_iter()
            .chain(probe.indirect_at)
            .fold(probe.deadline, Instant::min);
        self.set_timer_at(TimerKey::Probe(instance), due);
        if pings && let Some(known) = self.members.get(instance) {
            let addr = known.member.addr;
            self.ping(instance, addr, PingPurpose::Probe);
        }
        if start_indirect {
            self.probe_indirectly(instance);
        }
    }

    /// Sends a ping to `target` at `addr` and returns its sequence number.
    pub(super) fn ping(
        &mut self,
        target: InstanceId,
        addr: SocketAddr,
        purpose: PingPurpose,
    ) -> u64 {
        let seq = self.probes.register_ping(self.clock.now(), target, purpose);
        let mut packet = self.start_packet(target, Some(addr));
        let contact = matches!(purpose, PingPurpose::Discovery);
        if contact {
            packet.encrypted_for = InstanceId(0);
        }
        // With encryption, a discovery ping omits this node's record. The ping is encrypted for any
        // node, and receivers ignore records in such datagrams because they may be replays.
        if matches!(purpose, PingPurpose::Leave) || (contact && self.cipher.is_none()) {
            self.append(&mut packet, &Message::Member(self.local_member.clone()));
        }
        self.append(&mut packet, &Message::Ping { seq, target });
        self.send(packet);
        seq
    }

    /// Starts indirect probing: asks other nodes to ping the target (SWIM's ping-req), and also
    /// pings the target over TCP.
    fn probe_indirectly(&mut self, target: InstanceId) {
        let Some(known) = self.members.get(target) else { return };
        let addr = known.member.addr;
        let helpers = self.select_relays(target);
        for helper in &helpers {
            let Some(known) = self.members.get(*helper) else { continue };
            let to = known.member.addr;
            let seq =
                self.probes.register_ping(self.clock.now(), *helper, PingPurpose::Indirect(target));
            self.send_messages(*helper, to, &[Message::PingReq { seq, target, addr }]);
        }
        let tcp_ping = self.ping_over_tcp(target, addr);
        if let Some(probe) = self.probes.active.get_mut(&target) {
            probe.relay_count = helpers.len();
            probe.tcp_ping = tcp_ping;
        }
    }

    /// Selects the helpers: the nodes that relay an indirect probe. Prefers nodes that recently
    /// sent a datagram. After an undetected mass failure, random helpers would not respond, and
    /// this node would wrongly conclude that it is unhealthy itself.
    fn select_relays(&mut self, target: InstanceId) -> Vec<InstanceId> {
        let fit = |known: &MemberEntry| {
            known.member.boot != target
                && known.member.state.is_live()
                && !known.is_tcp_only()
                && known.suspicion.is_none()
        };
        let recent_senders = self.probes.recent_senders.iter().copied();
        let fits = recent_senders.filter(|instance| self.members.get(*instance).is_some_and(fit));
        let mut helpers: Vec<InstanceId> = fits.take(INDIRECT_PROBES).collect();
        let missing = INDIRECT_PROBES - helpers.len();
        if missing > 0 {
            let rest = |known: &MemberEntry| fit(known) && !helpers.contains(&known.member.boot);
            let more = self.members.sample(&mut self.rng, missing, rest);
            helpers.extend(more);
        }
        helpers
    }

    /// Handles a ping-req by pinging `target` on the sender's behalf.
    pub(super) fn handle_ping_req(
        &mut self,
        from: Source,
        seq: u64,
        target: InstanceId,
        addr: SocketAddr,
    ) {
        let Some(back) = from.addr else { return };
        // Accept ping-reqs only from members, and only a limited number at a time, so that this
        // node cannot be used to flood an arbitrary address.
        let full = self.probes.relayed_pings.len() >= RELAYS_MAX;
        if full || self.members.get(from.instance).is_none() {
            return;
        }
        let own = self.ping(
            target,
            addr,
            PingPurpose::OnBehalf { requester: from.instance, addr: back, seq },
        );
        self.probes.relayed_pings.insert(own);
        self.set_timer_after(TimerKey::RelayTimeout(own), RELAY_WAIT);
    }

    pub(super) fn expire_ping_req(&mut self, own: u64) {
        self.probes.relayed_pings.remove(&own);
        let ping = self.probes.pending_pings.get(&own).map(|ping| ping.purpose);
        if let Some(PingPurpose::OnBehalf { requester, addr, seq }) = ping {
            self.send_messages(requester, addr, &[Message::Nack { seq }]);
        }
    }

    pub(super) fn handle_nack(&mut self, from: Source, seq: u64) {
        let Some(ping) = self.probes.pending_pings.get_mut(&seq) else { return };
        let PendingPing { responder, purpose: PingPurpose::Indirect(target), .. } = *ping else {
            return;
        };
        if responder == from.instance
            && let Some(probe) = self.probes.active.get_mut(&target)
        {
            // Count at most one `Nack` per ping-req.
            ping.purpose = PingPurpose::Nacked(target);
            probe.nacks += 1;
        }
    }

    pub(super) fn handle_ack(&mut self, from: Source, seq: u64) {
        let Some(ping) = self.probes.pending_pings.get(&seq).copied() else { return };
        if ping.responder != from.instance && ping.responder != InstanceId(0) {
            return;
        }
        self.probes.pending_pings.remove(&seq);
        // Sample the RTT only from this node's own direct pings. An indirect probe includes a
        // second round trip, and a ping on behalf of another node may target a node that is unknown
        // here.
        let direct = matches!(
            ping.purpose,
            PingPurpose::Probe | PingPurpose::Discovery | PingPurpose::Leave
        );
        if direct
            && from.addr.is_some()
            && let Some(known) = self.members.get_mut(from.instance)
        {
            known.udp_misses = 0;
            let took = self.clock.now().since(ping.sent_at);
            known.rtt = Some(known.rtt.map_or(took, |rtt| (rtt * 7 + took) / 8));
            self.members.record_distance(from.instance, took);
        }
        match ping.purpose {
            PingPurpose::Probe => self.probe_succeeded(from.instance),
            PingPurpose::Indirect(target) | PingPurpose::Nacked(target) => {
                self.probe_succeeded(target);
            }
            PingPurpose::OnBehalf { requester, addr, seq: theirs } => {
                self.probes.relayed_pings.remove(&seq);
                self.timers.forget(TimerKey::RelayTimeout(seq));
                self.send_messages(requester, addr, &[Message::Ack { seq: theirs }]);
            }
            PingPurpose::Discovery => {
                if let Some(addr) = from.addr {
                    self.handle_discovery_ack(from, addr);
                }
            }
            PingPurpose::Leave => self.handle_leave_ack(from.instance),
        }
    }

    /// Completes a successful probe, and decrements Lifeguard's local health multiplier.
    fn probe_succeeded(&mut self, instance: InstanceId) {
        if self.probes.active.remove(&instance).is_some() {
            self.timers.forget(TimerKey::Probe(instance));
            self.raise_health();
        }
    }

    /// Completes a probe that succeeded only over TCP. Repeated occurrences mark the member as
    /// unreachable over UDP.
    pub(super) fn probe_succeeded_over_tcp(&mut self, instance: InstanceId, ask: QueryId) {
        if self.probes.active.get(&instance).is_some_and(|probe| probe.tcp_ping == Some(ask)) {
            if let Some(known) = self.members.get_mut(instance) {
                known.udp_misses = known.udp_misses.saturating_add(1);
            }
            self.probe_succeeded(instance);
        }
    }

    fn probe_failed(&mut self, instance: InstanceId) {
        let Some(probe) = self.probes.active.remove(&instance) else { return };
        // A `Nack` from a relaying node proves that responses reach this node, so the fault lies
        // with the target (Lifeguard). One `Nack` is enough, because the other relaying nodes may
        // be dead too.
        if probe.nacks > 0 {
            self.raise_health();
        } else if probe.relay_count > 0 {
            self.lower_health();
        }
        // The target may have restarted, in which case it cannot decrypt pings that are encrypted
        // for its old instance ID. Send a discovery ping, which any node of the cluster can
        // decrypt.
        if let Some(addr) = self.members.get(instance).map(|known| known.member.addr)
            && self.cipher.is_some()
        {
            self.ping(instance, addr, PingPurpose::Discovery);
        }
        self.suspect(instance);
    }
}

/// The maximum number of direct pings per probe.
const DIRECT_PINGS_MAX: u32 = 4;
/// The interval between the direct pings of one probe.
const PING_INTERVAL: Duration = Duration::from_millis(100);
/// The lower bound of the direct ping timeout, after which indirect probing starts.
const PING_TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The upper bound of the direct ping timeout, after which indirect probing starts.
const PING_TIMEOUT_MAX: Duration = Duration::from_millis(300);
/// The number of nodes that are asked to ping the target in an indirect probe (SWIM's k).
const INDIRECT_PROBES: usize = 3;
/// The number of recent datagram senders that are kept as candidates to relay indirect probes.
pub(super) const RECENT_SENDERS_MAX: usize = 16;
/// How long a node that relays an indirect probe waits for the target's `Ack` before it sends the
/// requester a `Nack`.
const RELAY_WAIT: Duration = Duration::from_millis(100);
/// The maximum number of concurrent probes.
pub(super) const PROBES_MAX: usize = 32;
/// The maximum length of the probe order, including stale entries of members that are gone.
pub(super) const PROBE_ORDER_LEN_MAX: usize = 2 * super::members::MEMBERS_MAX;
/// The maximum number of concurrent pings on behalf of other members.
pub(super) const RELAYS_MAX: usize = 64;
/// The maximum number of unacknowledged direct and indirect pings that are tracked.
pub(super) const PENDING_PINGS_MAX: usize = 4_096;
/// How long an unacknowledged direct or indirect ping is tracked.
const PENDING_PING_TTL: Duration = Duration::from_secs(10);
