//! The history of one endpoint, and the changes that a node makes to it.

use super::entry::{Agent, Entry, Kind, TokenTimes};
use super::nodes::Nodes;
use super::notification::Notification;
use super::{AHEAD_MAX, Cause, Millis, Outage, millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The decoded value of an endpoint's record.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Log {
    pub(super) entries: Vec<Entry>,
    /// The latest end of a tunnel that was dropped for lack of space. An earlier gap between
    /// tunnels need not be an outage.
    pub(super) trimmed_until: Millis,
    /// The latest webhook event for the endpoint.
    pub(super) notification: Option<Notification>,
    /// How often the endpoint's tenant had been deleted when this history began.
    pub(super) epoch: u64,
}

/// The node that changes a log, and the time of the change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Author {
    pub(super) node: InstanceId,
    pub(super) now: Millis,
    /// A number that is higher than that of any earlier change by this node.
    pub(super) serial: u64,
}

impl Author {
    fn new_entry(self, kind: Kind, agent: Arc<Agent>) -> Entry {
        Entry {
            node: self.node,
            // One change adds at most one entry of each kind.
            serial: self.serial * 8 + u64::from(kind.code()),
            revision: 0,
            kind,
            agent,
            first_started_at: self.now,
            last_started_at: self.now,
            count: 1,
            end: None,
            cause: None,
            token: None,
            errors: Vec::new(),
        }
    }
}

impl Log {
    /// Returns the time for a change of a tunnel. As with a Lamport clock, the change follows the
    /// recorded disconnections even if this node's clock is behind.
    pub(super) fn ordered_timestamp(&self, now: Millis) -> Millis {
        let tunnels = self.entries.iter().filter(|entry| entry.kind == Kind::Tunnel);
        let ends = tunnels.filter_map(|entry| entry.end);
        ends.filter(|end| CLOCK_SKEW_MAX.contains(&end.saturating_sub(now)))
            .max()
            .map_or(now, |end| end + 1)
    }

    /// Starts a period, unless the agent already has an open one of this kind on this node. A
    /// period that follows two short ones with the same cause is counted as a repetition of the
    /// latest, so that flapping needs little space.
    pub(super) fn open_period(&mut self, by: Author, kind: Kind, agent: &Arc<Agent>) {
        if self.find_open(by, kind, agent.instance).is_some() {
            return;
        }
        let is_similar = |entry: &&mut Entry| {
            (entry.node, entry.kind, entry.agent.restart_stable_key())
                == (by.node, kind, agent.restart_stable_key())
        };
        let mut closed: Vec<_> = self.entries.iter_mut().filter(is_similar).collect();
        closed.retain(|entry| entry.end.is_some());
        closed.sort_unstable_by_key(|entry| (entry.end, entry.serial));
        let is_short_before = |entry: &Entry, next: Millis| {
            entry.end.is_some_and(|end| {
                end < entry.last_started_at + FLAP_THRESHOLD && next < end + FLAP_THRESHOLD
            })
        };
        // Overlapping periods belong to replicas with the same name, and are not repetitions.
        let precedes = |entry: &Entry, next: &Entry| entry.end <= Some(next.first_started_at);
        if let Some(latest) = closed.pop().filter(|latest| is_short_before(latest, by.now))
            && (latest.count > 1
                || closed.iter().rfind(|before| precedes(before, latest)).is_some_and(|before| {
                    before.cause == latest.cause && is_short_before(before, latest.first_started_at)
                }))
        {
            latest.agent = Arc::clone(agent);
            latest.end = None;
            return latest.record_repetition(by.now);
        }
        self.entries.push(by.new_entry(kind, Arc::clone(agent)));
    }

    /// Ends the agent's open period of this kind on this node, if there is one.
    pub(super) fn close_period(
        &mut self,
        by: Author,
        kind: Kind,
        instance: u64,
        cause: Option<Cause>,
    ) {
        let Some(entry) = self.find_open(by, kind, instance) else { return };
        let end = Some(by.now.max(entry.last_started_at));
        entry.revision += 1;
        entry.token = None;
        if entry.count == 1 || entry.cause == cause {
            entry.end = end;
            entry.cause = cause;
        } else {
            // The earlier repetitions keep their own cause.
            entry.end = Some(entry.last_started_at);
            let first_started_at = entry.last_started_at;
            let new = by.new_entry(kind, Arc::clone(&entry.agent));
            self.entries.push(Entry {
                first_started_at,
                last_started_at: first_started_at,
                end,
                cause,
                ..new
            });
        }
    }

    /// Updates the description and the token of an agent that has a tunnel to this node.
    pub(super) fn update_agent(
        &mut self,
        by: Author,
        agent: &Arc<Agent>,
        token: Option<TokenTimes>,
    ) {
        if let Some(entry) = self.find_open(by, Kind::Tunnel, agent.instance) {
            entry.agent = Arc::clone(agent);
            entry.token = token;
            entry.revision += 1;
        }
    }

    /// Returns the agent with this instance ID, if it has a tunnel to this node.
    pub(super) fn connected_agent(&mut self, by: Author, instance: u64) -> Option<Arc<Agent>> {
        self.find_open(by, Kind::Tunnel, instance).map(|entry| Arc::clone(&entry.agent))
    }

    /// Records a refusal. Returns whether it only repeats an earlier one.
    pub(super) fn record_refusal(&mut self, by: Author, mut agent: Agent, cause: Cause) -> bool {
        let mut connected = 0;
        for entry in self.entries.iter().filter(|entry| entry.kind == Kind::Tunnel) {
            if entry.agent.process_key() == agent.process_key() {
                agent.name.clone_from(&entry.agent.name);
                agent.version.clone_from(&entry.agent.version);
            }
            if entry.agent.subject == agent.subject {
                connected = connected.max(entry.last_started_at);
            }
        }
        // The holder of a refused token chooses everything except the subject.
        let is_same = |entry: &&mut Entry| {
            (entry.node, entry.kind, entry.cause) == (by.node, Kind::Refused, Some(cause))
                && entry.agent.subject == agent.subject
                && entry.last_started_at >= connected
        };
        if let Some(entry) = self.entries.iter_mut().find(is_same) {
            entry.record_repetition(by.now);
            entry.agent = Arc::new(agent);
            entry.end = Some(entry.last_started_at);
            return true;
        }
        let entry = by.new_entry(Kind::Refused, Arc::new(agent));
        self.entries.push(Entry { end: Some(by.now), cause: Some(cause), ..entry });
        false
    }

    /// Records an agent's account of an outage that has just ended. The accounts of a flapping
    /// agent are added up.
    pub(super) fn record_outage(&mut self, by: Author, agent: &Arc<Agent>, mut outage: Outage) {
        let is_flapping =
            self.find_open(by, Kind::Tunnel, agent.instance).is_some_and(|open| open.count > 1);
        let start = by.now.saturating_sub(millis(outage.duration));
        let is_recent = |entry: &&mut Entry| {
            (entry.node, entry.kind) == (by.node, Kind::Outage)
                && entry.agent.restart_stable_key() == agent.restart_stable_key()
                && entry.end.is_some_and(|end| by.now < end + 2 * FLAP_THRESHOLD)
        };
        let recent = self.entries.iter_mut().filter(is_recent).max_by_key(|entry| entry.end);
        if let Some(entry) = recent.filter(|_| is_flapping) {
            let errors = core::mem::replace(&mut outage.errors, entry.errors.clone());
            for (cause, count) in errors {
                outage.add(cause, count);
            }
            entry.record_repetition(start);
            entry.end = Some(by.now.max(entry.last_started_at));
            entry.errors = outage.errors;
        } else {
            let entry = by.new_entry(Kind::Outage, Arc::clone(agent));
            self.entries.push(Entry {
                first_started_at: start,
                last_started_at: start,
                end: Some(by.now),
                errors: outage.errors,
                ..entry
            });
        }
    }

    /// Adds the contents of a version that another node wrote.
    ///
    /// Only a live node itself knows whether one of its entries is still open, because the closed
    /// revision may have been dropped. Such an entry is therefore kept only if the version of its
    /// own node has it, or of the writer if that node is not this one.
    pub(super) fn merge(&mut self, other: &Self, nodes: &Nodes) {
        let mut theirs: BTreeMap<_, _> =
            other.entries.iter().map(|entry| (entry.key(), entry)).collect();
        self.entries.retain_mut(|entry| match theirs.remove(&entry.key()) {
            Some(other) => {
                if other.revision > entry.revision {
                    entry.clone_from(other);
                }
                true
            }
            None => entry.node == nodes.local_id() || nodes.end_of(entry).is_some(),
        });
        let is_stale = |entry: &Entry| entry.node == nodes.local_id() && entry.end.is_none();
        self.entries.extend(theirs.into_values().filter(|entry| !is_stale(entry)).cloned());
        self.trimmed_until = self.trimmed_until.max(other.trimmed_until);
        self.notification = self.notification.max(other.notification);
    }

    /// Returns which changes of this log are missing from `other`, the current record.
    pub(super) fn missing_from(&self, other: &Self, me: InstanceId) -> MissingChanges {
        let mut theirs: BTreeMap<_, _> =
            other.entries.iter().map(|entry| (entry.key(), entry)).collect();
        let mut missing = if self.notification > other.notification {
            MissingChanges::Own
        } else {
            MissingChanges::Nothing
        };
        for entry in &self.entries {
            if theirs.remove(&entry.key()).is_none_or(|other| other.revision < entry.revision) {
                missing = missing.max(if entry.node == me {
                    MissingChanges::Own
                } else {
                    MissingChanges::Others
                });
            }
        }
        let has_stale = theirs.values().any(|entry| entry.node == me && entry.end.is_none());
        if has_stale { MissingChanges::Own } else { missing }
    }

    fn find_open(&mut self, by: Author, kind: Kind, instance: u64) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| {
            (entry.node, entry.kind, entry.agent.instance, entry.end)
                == (by.node, kind, instance, None)
        })
    }
}

/// Whose changes a version of a record lacks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum MissingChanges {
    Nothing,
    Others,
    Own,
}

impl Entry {
    fn record_repetition(&mut self, at: Millis) {
        self.last_started_at = self.last_started_at.max(at);
        self.count += 1;
        self.revision += 1;
    }
}

/// Periods that are shorter than this, and follow each other within this time, count as flapping.
const FLAP_THRESHOLD: Millis = 60_000;
/// The clock skew that [`Log::ordered_timestamp`] covers. Closer clocks agree,
/// and the upper limit keeps a clock that is far ahead from affecting the entries of other nodes.
const CLOCK_SKEW_MAX: core::ops::Range<Millis> = 5_000..AHEAD_MAX;
