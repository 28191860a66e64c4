//! Replication of the endpoint logs: applies, requests and serves log entries (ops), and commits
//! this node's own changes.

use super::directory::{FetchLimits, Op, Replica, RingLimits};
use super::dispatch::{PacketBuilder, Source};
use super::machine::{Action, Machine, TimerKey};
use super::snapshots::ActiveFetch;
use super::table::Table;
use super::view::Lag;
use super::wire::Message;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::EndpointId;

/// This node's replicas of the endpoint logs of all live peers.
#[derive(Debug)]
pub(super) struct Replicas {
    /// The maximum number of endpoints per replica. Log entries that could exceed this limit are
    /// ignored.
    entries_max: usize,
    pub(super) all: Table<Entry>,
    /// The replicas that are behind and whose missing log entries are being requested.
    lagging: BTreeSet<InstanceId>,
    /// The replicas that are behind but have exhausted their retries. Requests resume when a peer
    /// advertises a higher sequence number for the log again.
    retries_exhausted: BTreeSet<InstanceId>,
    /// The snapshot fetches in progress, by log owner.
    pub(super) fetches: BTreeMap<InstanceId, ActiveFetch>,
    /// The queued snapshot fetches, by log owner. Each value is the node to fetch from and that
    /// node's last sequence number for the log.
    pub(super) queued_fetches: BTreeMap<InstanceId, (InstanceId, u64)>,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) replica: Replica,
    /// The deadline of the outstanding request for log entries, if any.
    pub(super) request_deadline: Option<Instant>,
    /// The sequence number that the replica must reach: the highest that any peer has advertised
    /// for this log.
    target_sequence: u64,
    /// The number of retried requests for log entries since the replica last advanced.
    stalled_retries: u32,
    /// The number of retried requests for log entries since the replica was last up to date.
    retries: u32,
}

impl Default for Replicas {
    fn default() -> Self {
        Self {
            entries_max: FetchLimits::ENTRIES,
            all: Table::default(),
            lagging: BTreeSet::new(),
            retries_exhausted: BTreeSet::new(),
            fetches: BTreeMap::new(),
            queued_fetches: BTreeMap::new(),
        }
    }
}

impl Replicas {
    pub(super) fn add(&mut self, instance: InstanceId) {
        if !self.all.contains(instance) {
            let entry = Entry {
                replica: Replica::new(RingLimits::default()),
                request_deadline: None,
                target_sequence: 0,
                stalled_retries: 0,
                retries: 0,
            };
            self.all.insert(instance, entry);
        }
    }

    /// Removes a node's replica. Returns a change to weight 0 for each endpoint that the node
    /// served.
    pub(super) fn remove(&mut self, instance: InstanceId) -> Vec<Op> {
        self.fetches.remove(&instance);
        self.queued_fetches.remove(&instance);
        self.mark_caught_up(instance);
        let Some(entry) = self.all.remove(instance) else { return Vec::new() };
        let state = entry.replica.into_state();
        state.into_keys().map(|endpoint| Op { endpoint, weight: 0 }).collect()
    }

    pub(super) fn get(&self, instance: InstanceId) -> Option<&Replica> {
        self.all.get(instance).map(|entry| &entry.replica)
    }

    /// Marks a replica as no longer behind.
    fn mark_caught_up(&mut self, instance: InstanceId) {
        self.lagging.remove(&instance);
        self.retries_exhausted.remove(&instance);
    }

    /// Marks a replica that has exhausted its retries as up to date. Called when the log's owner
    /// confirms the replica's sequence number, which proves that the higher number advertised
    /// earlier was wrong.
    pub(super) fn clear_exhausted(&mut self, instance: InstanceId) {
        if self.retries_exhausted.remove(&instance)
            && let Some(entry) = self.all.get_mut(instance)
        {
            entry.target_sequence = entry.replica.head();
        }
    }

    /// Returns the known replication lag over all replicas.
    pub(super) fn lag(&self) -> Lag {
        let behind = self.lagging.iter().chain(&self.retries_exhausted);
        let behind = behind.filter_map(|instance| self.all.get(*instance));
        let missing =
            behind.map(|entry| entry.target_sequence.saturating_sub(entry.replica.head()));
        missing.filter(|ops| *ops > 0).fold(Lag::default(), |lag, ops| Lag {
            logs: lag.logs + 1,
            ops: lag.ops.saturating_add(ops),
        })
    }

    /// Clears the deadlines of outstanding requests for log entries, so that the requests can be
    /// retried immediately.
    pub(super) fn clear_request_deadlines(&mut self) {
        for instance in &self.lagging {
            if let Some(entry) = self.all.get_mut(*instance) {
                entry.request_deadline = None;
            }
        }
    }

    /// Returns a request for the missing log entries (`OpsRequest`) of each replica that is behind. Skips
    /// replicas that already have an outstanding request or a snapshot fetch.
    pub(super) fn missing_ops_requests(&mut self, now: Instant, within: Duration) -> Vec<Message> {
        let fetches = &self.fetches;
        let waiting = &self.queued_fetches;
        let all = &mut self.all;
        let ops = |instance: &&InstanceId| {
            !fetches.contains_key(*instance) && !waiting.contains_key(*instance)
        };
        let ask =
            |instance: &InstanceId| all.get_mut(*instance)?.request_ops(now, *instance, within);
        self.lagging.iter().filter(ops).filter_map(ask).collect()
    }

    /// Returns the sequence number of the last entry in the replica of a node's endpoint log.
    pub(super) fn head(&self, instance: InstanceId) -> Option<u64> {
        self.get(instance).map(Replica::head)
    }
}

impl Entry {
    /// Returns a request (`OpsRequest`) for the missing log entries, which times out after the duration
    /// `within`. Returns `None` while an earlier request is outstanding.
    fn request_ops(
        &mut self,
        now: Instant,
        instance: InstanceId,
        within: Duration,
    ) -> Option<Message> {
        if self.request_deadline.is_some_and(|until| now < until) {
            return None;
        }
        self.request_deadline = Some(now + within);
        Some(Message::OpsRequest { boot: instance, after: self.replica.head() })
    }
}

impl Machine {
    pub(super) fn handle_ops(
        &mut self,
        from: Source,
        instance: InstanceId,
        first: u64,
        ops: Vec<Op>,
        reply: &mut PacketBuilder,
    ) {
        let Some(entry) = self.replicas.all.get_mut(instance) else { return };
        if entry.replica.len().saturating_add(ops.len()) > self.replicas.entries_max {
            return;
        }
        let before = entry.replica.head();
        let mut changes = Vec::new();
        if entry.replica.apply(first, ops, &mut changes).is_err() {
            return self.request_ops_up_to(instance, first, reply);
        }
        if entry.replica.head() > before {
            // The replica advanced, so the next request for log entries may be sent immediately.
            entry.request_deadline = None;
            entry.stalled_retries = 0;
            self.replica_advanced(instance, before, changes);
            // The log entries applied without a gap, so a snapshot is unnecessary. Cancel the
            // snapshot fetch, unless the entries came from the node that serves that snapshot.
            let from_source =
                self.replicas.fetches.get(&instance).is_some_and(|f| f.from == from.instance);
            if !from_source && self.replicas.fetches.remove(&instance).is_some() {
                self.start_queued_fetches();
            }
        }
    }

    /// Handles a replica that advanced past sequence number `before`: disseminates the new log
    /// entries and reports the changed endpoints.
    pub(super) fn replica_advanced(&mut self, instance: InstanceId, before: u64, changes: Vec<Op>) {
        if let Some(entry) = self.replicas.all.get_mut(instance)
            && entry.replica.head() >= entry.target_sequence
        {
            entry.retries = 0;
            self.replicas.mark_caught_up(instance);
        }
        self.digest = None;
        self.disseminate_ops(instance, before);
        if !changes.is_empty() {
            self.push_action(Action::Serves { boot: instance, changes });
        }
        self.check_ready();
    }

    /// Records that a peer has an endpoint log up to sequence number `goal`, and requests the
    /// missing entries unless a request is already outstanding.
    pub(super) fn request_ops_up_to(
        &mut self,
        instance: InstanceId,
        goal: u64,
        reply: &mut PacketBuilder,
    ) {
        let now = self.clock.now();
        let within = self.ops_timeout(reply.to);
        let Some(entry) = self.replicas.all.get_mut(instance) else { return };
        entry.target_sequence = entry.target_sequence.max(goal);
        self.replicas.retries_exhausted.remove(&instance);
        self.replicas.lagging.insert(instance);
        if let Some(message) = entry.request_ops(now, instance, within) {
            self.append(reply, &message);
        }
        self.schedule_round();
    }

    /// Returns the timeout for requesting log entries from the node `from`: four round-trip times,
    /// within fixed bounds.
    pub(super) fn ops_timeout(&self, from: InstanceId) -> Duration {
        let rtt = self.members.get(from).and_then(|known| known.rtt);
        rtt.map_or(OPS_TIMEOUT_MAX, |rtt| rtt * 4).clamp(OPS_TIMEOUT_MIN, OPS_TIMEOUT_MAX)
    }

    /// Sends timed-out requests for log entries again, to a random node. Returns `true` if any
    /// replica is still behind.
    pub(super) fn retry_op_requests(&mut self) -> bool {
        let now = self.now();
        let Some(to) = self.members.sample(&mut self.rng, 1, |known| !known.is_tcp_only()).pop()
        else {
            // No node is reachable over UDP. Anti-entropy over TCP will request the missing log
            // entries instead.
            return !self.replicas.lagging.is_empty();
        };
        let within = self.ops_timeout(to);
        let behind: Vec<InstanceId> =
            self.replicas.lagging.iter().take(OPS_REQUESTS_PER_ROUND).copied().collect();
        let mut wants = Vec::new();
        for instance in behind {
            let Some(entry) = self.replicas.all.get_mut(instance) else { continue };
            let want = entry.request_ops(now, instance, within);
            entry.stalled_retries += u32::from(want.is_some());
            entry.retries += u32::from(want.is_some());
            if entry.stalled_retries > STALLED_RETRIES_MAX || entry.retries > RETRIES_MAX {
                // Stop retrying, even if the log has grown meanwhile. The advertised sequence
                // number may have been wrong. If it was correct, a peer will advertise it again.
                entry.stalled_retries = 0;
                entry.retries = 0;
                self.replicas.lagging.remove(&instance);
                self.replicas.retries_exhausted.insert(instance);
            }
            wants.extend(want);
        }
        if !wants.is_empty()
            && let Some(known) = self.members.get(to)
        {
            let addr = known.member.addr;
            self.send_messages(to, addr, &wants);
        }
        !self.replicas.lagging.is_empty()
    }

    pub(super) fn handle_ops_request(
        &mut self,
        instance: InstanceId,
        after: u64,
        reply: &mut PacketBuilder,
    ) {
        for message in self.ops_after(instance, after, reply.remaining_bytes()) {
            self.append(reply, &message);
        }
    }

    /// Returns the log entries after sequence number `after`, up to a total size of `bytes`. The
    /// entries are split into messages that each fit in a datagram. Returns a `Behind` message
    /// instead if they are no longer retained.
    pub(super) fn ops_after(&self, instance: InstanceId, after: u64, bytes: usize) -> Vec<Message> {
        let Some(replica) = self.directory(instance) else { return Vec::new() };
        let Ok(ops) = replica.after(after) else {
            return alloc::vec![Message::Behind { boot: instance, head: replica.head() }];
        };
        let mut messages = Vec::new();
        let mut part: Vec<Op> = Vec::new();
        let mut first = after + 1;
        let mut size = 0;
        let mut left = bytes;
        for (seq, op) in ops {
            let cost = op.wire_bytes();
            if size + cost > OPS_BYTES {
                let ops = core::mem::take(&mut part);
                messages.push(Message::Ops { boot: instance, first, ops });
                first = seq;
                size = 0;
            }
            let Some(rest) = left.checked_sub(cost) else { break };
            left = rest;
            size += cost;
            part.push(op.clone());
        }
        if !part.is_empty() {
            messages.push(Message::Ops { boot: instance, first, ops: part });
        }
        messages
    }

    pub(super) fn set_local_upstreams(&mut self, endpoint: &EndpointId, upstreams: u32) {
        self.local_log.set(endpoint, upstreams);
        if self.local_log.pending() > 0 {
            self.set_timer_at(
                TimerKey::CommitLog,
                self.dissemination.last_commit_at + self.settings.timing.debounce,
            );
        }
    }

    /// Commits pending local endpoint changes to this node's log and disseminates the new log
    /// entries.
    pub(super) fn commit_local_log(&mut self) {
        self.dissemination.last_commit_at = self.now();
        let ops = self.local_log.commit();
        if !ops.is_empty() {
            self.digest = None;
            self.disseminate_ops(self.local_member.boot, ops.start.saturating_sub(1));
        }
    }
}

/// The lower bound of the timeout for a request for log entries. Within the bounds, the timeout is
/// four round-trip times.
const OPS_TIMEOUT_MIN: Duration = Duration::from_millis(50);
/// The upper bound of the timeout for a request for log entries.
const OPS_TIMEOUT_MAX: Duration = Duration::from_millis(200);
/// The maximum number of consecutive retries of a request for log entries while the replica does
/// not advance.
const STALLED_RETRIES_MAX: u32 = 16;
/// The maximum total number of retries while a replica catches up. This is more than is needed to
/// transfer all log entries that a peer retains.
const RETRIES_MAX: u32 = 64;
/// The maximum number of logs whose missing entries are requested again in one gossip round.
const OPS_REQUESTS_PER_ROUND: usize = 64;
/// The maximum bytes of log entries in one `Ops` message.
const OPS_BYTES: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use crate::cluster::gossip::{Keyring, Member, NodeId, Settings, Timing};

    #[test]
    fn replicated_endpoints_per_member_are_bounded() {
        let settings = Settings {
            cluster: "pico".into(),
            keys: Keyring::default(),
            boot: InstanceId(1),
            generation: 1,
            id: NodeId::parse(b"node-1").unwrap(),
            addr: ([10, 0, 0, 1], 8003).into(),
            metadata: Vec::new(),
            timing: Timing::default(),
        };
        let mut machine = Machine::new(Instant::ZERO, settings, &Seed::from_u64(1));
        machine.replicas.entries_max = 10;
        let instance = InstanceId(2);
        let id = NodeId::parse(b"node-2").unwrap();
        machine.merge_member(&Member { boot: instance, id, ..machine.local_member.clone() });
        for first in 1..100 {
            let mut reply = machine.start_packet(instance, None);
            let endpoint = alloc::format!("endpoint-{first}").parse().unwrap();
            let ops = alloc::vec![Op { endpoint, weight: 1 }];
            machine.handle_ops(
                Source { instance, addr: None, is_for_this_instance: true },
                instance,
                first,
                ops,
                &mut reply,
            );
        }
        assert_eq!(machine.directory(instance).unwrap().len(), 10);
    }
}
