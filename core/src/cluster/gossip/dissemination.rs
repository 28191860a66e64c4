//! Dissemination: periodic gossip rounds, and eager pushes of new endpoint log entries (ops).

use super::directory::Op;
use super::dispatch::PacketBuilder;
use super::machine::{Machine, TimerKey};
use super::wire::{Head, Message, Scope};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The dissemination state of log updates. Membership updates are queued in `Rumors`.
#[derive(Default, Debug)]
pub(super) struct Dissemination {
    /// The logs that have entries not yet pushed to peers, each with the sequence number that
    /// precedes those entries.
    pub(super) unpushed_logs: BTreeMap<InstanceId, u64>,
    /// The recently changed logs, whose latest sequence numbers (heads) are announced in gossip
    /// rounds.
    pub(super) announcements: BTreeMap<InstanceId, Announcement>,
    /// The logs that are being announced, ordered from the oldest announcement to the newest.
    announcement_order: BTreeMap<u64, InstanceId>,
    serial: u64,
    last_push_at: Instant,
    /// When local endpoint changes were last committed to this node's log.
    pub(super) last_commit_at: Instant,
    /// The time of the last gossip round.
    last_round: Instant,
    /// The time of the next gossip round, if one is scheduled.
    next_round: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    serial: u64,
    /// The number of remaining gossip rounds that announce the log's latest sequence number.
    rounds_remaining: u64,
    /// The log's last sequence number before the change that is being announced.
    previous_head: u64,
}

impl Dissemination {
    pub(super) fn new(now: Instant) -> Self {
        Self { last_push_at: now, last_commit_at: now, last_round: now, ..Self::default() }
    }

    pub(super) fn forget(&mut self, instance: InstanceId) {
        self.unpushed_logs.remove(&instance);
        self.forget_head(instance);
    }

    fn forget_head(&mut self, instance: InstanceId) {
        if let Some(news) = self.announcements.remove(&instance) {
            self.announcement_order.remove(&news.serial);
        }
    }

    fn announce(&mut self, instance: InstanceId, rounds_remaining: u64, previous_head: u64) {
        self.forget_head(instance);
        self.serial += 1;
        self.announcements.insert(
            instance,
            Announcement { serial: self.serial, rounds_remaining, previous_head },
        );
        self.announcement_order.insert(self.serial, instance);
    }

    /// Returns the logs whose latest sequence numbers the next gossip round announces, most
    /// recently changed first.
    fn logs_to_announce(&self) -> Vec<InstanceId> {
        let most = HEADS_PER_MESSAGE * HEADS_MESSAGES_MAX;
        self.announcement_order.values().rev().take(most).copied().collect()
    }
}

impl Machine {
    /// Schedules the dissemination of a changed log. Gossip rounds announce its latest sequence
    /// number, and its entries after sequence number `before` are pushed to peers.
    pub(super) fn disseminate_ops(&mut self, instance: InstanceId, before: u64) {
        self.dissemination.announce(instance, self.retransmit_limit(), before);
        self.schedule_round();
        if self.directory(instance).is_some_and(|replica| replica.head() > before) {
            self.dissemination.unpushed_logs.entry(instance).or_insert(before);
            self.set_timer_at(
                TimerKey::PushOps,
                self.dissemination.last_push_at + self.settings.timing.push,
            );
        }
    }

    /// Schedules a gossip round after a random delay, unless one is already scheduled.
    pub(super) fn schedule_round(&mut self) {
        if self.dissemination.next_round.is_none() {
            let at = self.now() + self.jitter(self.settings.timing.round);
            self.set_round_timer(at);
        }
    }

    /// Moves the next gossip round earlier, so that a membership change does not wait for most of
    /// an interval at every hop. The minimum interval between rounds still applies.
    pub(super) fn expedite_round(&mut self) {
        let due = self.dissemination.last_round + self.settings.timing.round;
        let at = due.max(self.now() + self.jitter(self.settings.timing.push));
        if self.dissemination.next_round.is_none_or(|round| at < round) {
            self.set_round_timer(at);
        }
    }

    fn set_round_timer(&mut self, at: Instant) {
        self.dissemination.next_round = Some(at);
        self.set_timer_at(TimerKey::GossipRound, at);
    }

    /// Runs a gossip round: sends pending updates to a few random members.
    pub(super) fn run_round(&mut self) {
        self.dissemination.last_round = self.now();
        self.dissemination.next_round = None;
        let targets = self.members.sample(&mut self.rng, FANOUT, |known| !known.is_tcp_only());
        for instance in &targets {
            let Some(known) = self.members.get(*instance) else { continue };
            let addr = known.member.addr;
            let mut packet = self.start_packet(*instance, Some(addr));
            self.append_log_updates(&mut packet);
            self.send_with_updates(packet);
        }
        for instance in self.dissemination.logs_to_announce() {
            let Some(news) = self.dissemination.announcements.get_mut(&instance) else { continue };
            news.rounds_remaining = news.rounds_remaining.saturating_sub(1);
            if news.rounds_remaining == 0 {
                self.dissemination.forget_head(instance);
            }
        }
        let more = self.ping_disputed() | self.retry_op_requests();
        // Queued membership updates justify another round only if some node can receive them.
        let news = !targets.is_empty() && !self.rumors.is_empty();
        if more || news || !self.dissemination.announcements.is_empty() {
            self.set_round_timer(self.now() + self.settings.timing.round);
        }
    }

    /// Appends the latest sequence numbers of the recently changed logs to a packet, newest first.
    /// Also appends the new entries of those logs if they are small.
    fn append_log_updates(&mut self, packet: &mut PacketBuilder) {
        let newest = self.dissemination.logs_to_announce();
        let news: Vec<Head> =
            newest.into_iter().filter_map(|instance| self.log_head_of(instance)).collect();
        for heads in news.chunks(HEADS_PER_MESSAGE) {
            self.append(packet, &Message::Heads { scope: Scope::Some, heads: heads.to_vec() });
        }
        // Including the log entries saves the receiver a request and a response, either of which
        // may be lost.
        let mut left = ROUND_OPS_BYTES.min(packet.free_bytes());
        for head in news {
            let Some(news) = self.dissemination.announcements.get(&head.boot) else { continue };
            for message in self.ops_after(head.boot, news.previous_head, left) {
                let Message::Ops { ops, .. } = &message else { continue };
                let bytes: usize = ops.iter().map(Op::wire_bytes).sum();
                let Some(rest) = left.checked_sub(bytes + OPS_HEADER_BYTES) else { return };
                left = rest;
                self.append(packet, &message);
            }
        }
    }

    /// Pushes new log entries to a few random nodes, within the rate limit. The other nodes receive
    /// the new sequence number in gossip rounds and then request the entries.
    pub(super) fn push_new_ops(&mut self) {
        let now = self.now();
        let since = now.since(self.dissemination.last_push_at).min(PUSH_BURST);
        self.dissemination.last_push_at = now;
        let unpushed = core::mem::take(&mut self.dissemination.unpushed_logs);
        let targets = self.members.sample(&mut self.rng, FANOUT, |known| !known.is_tcp_only());
        if targets.is_empty() {
            return;
        }
        let millis = usize::try_from(since.as_millis()).unwrap_or(0);
        let budget = self.settings.timing.push_bytes.saturating_mul(millis) / 1_000 / targets.len();
        let mut left = budget.max(crate::interface::host::DATAGRAM_MAX);
        let mut messages = Vec::new();
        for (instance, after) in unpushed {
            for message in self.ops_after(instance, after, left) {
                if let Message::Ops { ops, .. } = &message {
                    let bytes: usize = ops.iter().map(Op::wire_bytes).sum();
                    left = left.saturating_sub(bytes + OPS_HEADER_BYTES);
                    messages.push(message);
                }
            }
            if left <= OPS_HEADER_BYTES {
                break;
            }
        }
        for instance in targets {
            let Some(known) = self.members.get(instance) else { continue };
            let addr = known.member.addr;
            let mut packet = self.start_packet(instance, Some(addr));
            packet.datagrams_remaining = PUSH_DATAGRAMS;
            for message in &messages {
                self.append(&mut packet, message);
            }
            self.send(packet);
        }
    }
}

/// The number of members that receive each gossip round or push.
const FANOUT: usize = 3;
/// The maximum number of log positions per `Heads` message. At up to 24 bytes each, they fit in one
/// datagram.
pub(super) const HEADS_PER_MESSAGE: usize = 46;
/// The maximum number of `Heads` messages (lists of log positions) per recipient in one gossip
/// round.
const HEADS_MESSAGES_MAX: usize = 6;
/// The burst size of the rate limit for pushing log entries: unused capacity accumulates for at
/// most this long.
const PUSH_BURST: core::time::Duration = core::time::Duration::from_millis(100);
/// The overhead of an `Ops` message in bytes: type, length, instance ID and sequence number.
const OPS_HEADER_BYTES: usize = 20;
/// The maximum bytes of log entries per recipient in one gossip round. The entries are piggybacked
/// on a datagram that is sent anyway.
const ROUND_OPS_BYTES: usize = 400;
/// The maximum number of datagrams per recipient in one push of log entries, not counting the
/// first.
const PUSH_DATAGRAMS: usize = 64;
