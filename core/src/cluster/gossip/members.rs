//! The membership table of one node.

use super::member::{Member, NodeId, State};
use super::suspicion::Suspicion;
use super::table::Table;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};

/// The membership table, which holds every known member except this node.
///
/// When a member is removed, its last record is kept as a tombstone. Records that do not outrank
/// the tombstone are ignored, so that a stale message cannot resurrect the member.
#[derive(Default, Debug)]
pub(super) struct Members {
    pub(super) entries: Table<MemberEntry>,
    /// The current instance ID of each node ID.
    instance_by_name: BTreeMap<NodeId, InstanceId>,
    /// The live members, in arbitrary order.
    pub(super) live: Vec<InstanceId>,
    /// The dead and departed members, oldest first.
    pub(super) departed: VecDeque<InstanceId>,
    /// The tombstones, by node ID.
    pub(super) tombstones: BTreeMap<NodeId, Member>,
    /// An index from a tombstone's instance ID to its node ID.
    tombstone_ids: BTreeMap<InstanceId, NodeId>,
    /// The node IDs that have a tombstone, oldest first, for eviction.
    tombstone_order: VecDeque<NodeId>,
    /// The number of live members in the `Suspect` state.
    suspect_count: usize,
    /// A change counter, used to list the most recently changed members first.
    change_serial: u64,
    /// Whether the distance to a member has changed since the distances were last taken.
    pub(super) has_distance_changes: bool,
}

/// An entry in the membership table: a member's record and this node's local data about it.
#[derive(Debug)]
pub(super) struct MemberEntry {
    pub(super) member: Member,
    /// The suspicion timer, while the member is `Suspect`.
    pub(super) suspicion: Option<Box<Suspicion>>,
    /// The smoothed round-trip time.
    pub(super) rtt: Option<Duration>,
    /// The round-trip time that routing uses.
    pub(super) distance: Option<super::distance::Distance>,
    /// The latest reading of the member's wall clock.
    pub(super) clock: Option<super::clocks::ClockSample>,
    /// The number of consecutive probes that succeeded over TCP but not over UDP.
    pub(super) udp_misses: u32,
    /// When the member entered its current state.
    pub(super) state_changed_at: Instant,
    /// The value of the table's change counter when this member last changed.
    pub(super) change_serial: u64,
    /// The member's index in the list of live members, or `None` if it is not live.
    live_index: Option<usize>,
}

impl MemberEntry {
    /// Returns `true` if the member appears to be reachable only over TCP, not over UDP.
    pub(super) const fn is_tcp_only(&self) -> bool {
        self.udp_misses >= TCP_ONLY_AFTER_MISSES
    }
}

impl Members {
    /// Merges a member record that is not in the `Suspect` state. Returns whether it was stored as
    /// the member's current record. If it replaces a live member with the same node ID, as after a
    /// restart, also returns the replaced record.
    pub(super) fn merge(&mut self, now: Instant, member: &Member) -> (bool, Option<Member>) {
        let instance = member.boot;
        // A process never changes its node ID, so reject a record that pairs a known instance ID
        // with another node ID.
        let renamed = self.entries.get(instance).is_some_and(|known| known.member.id != member.id);
        if renamed
            || self.stored_record(member).is_some_and(|stored| stored.rank() >= member.rank())
        {
            return (false, None);
        }
        let old = self.instance_by_name.get(&member.id).filter(|old| **old != instance);
        let old = old.and_then(|old| self.entries.get(*old)).map(|known| known.member.clone());
        if let Some(old) = &old {
            self.replace_with_tombstone(old.boot);
        }
        let replaced = old.filter(|old| old.state.is_live());
        if !self.entries.contains(instance) {
            if !member.state.is_live() {
                // Store only a tombstone for an unknown member that is already dead or has left.
                self.add_tombstone(member.clone());
                return (false, replaced);
            }
            if self.entries.len() >= MEMBERS_MAX {
                let Some(oldest) = self.departed.front().copied() else { return (false, replaced) };
                self.replace_with_tombstone(oldest);
            }
            self.instance_by_name.insert(member.id.clone(), instance);
            let known = MemberEntry {
                member: member.clone(),
                suspicion: None,
                rtt: None,
                distance: None,
                clock: None,
                udp_misses: 0,
                state_changed_at: now,
                change_serial: 0,
                live_index: None,
            };
            self.entries.insert(instance, known);
        }
        self.update_record(now, member.clone());
        (true, replaced)
    }

    /// Sets a member's incarnation number and state, if the new pair takes precedence over the
    /// current one. Returns the previous state, or `None` if nothing changed.
    pub(super) fn update_state(
        &mut self,
        now: Instant,
        instance: InstanceId,
        incarnation: u64,
        state: State,
    ) -> Option<State> {
        let member = &self.entries.get(instance)?.member;
        let before = member.state;
        if (incarnation, state) <= (member.incarnation, before) {
            return None;
        }
        self.update_record(now, Member { incarnation, state, ..member.clone() });
        Some(before)
    }

    /// Replaces the record of a known member, and updates the lists of live and dead members.
    fn update_record(&mut self, now: Instant, member: Member) {
        let instance = member.boot;
        let state = member.state;
        let Some(known) = self.entries.get_mut(instance) else { return };
        let before = core::mem::replace(&mut known.member, member).state;
        self.change_serial += 1;
        known.change_serial = self.change_serial;
        if state != State::Suspect {
            known.suspicion = None;
        }
        if state != before {
            known.state_changed_at = now;
        }
        self.suspect_count += usize::from(state == State::Suspect);
        self.suspect_count -= usize::from(before == State::Suspect);
        if state.is_live() && known.live_index.is_none() {
            known.live_index = Some(self.live.len());
            self.live.push(instance);
            self.departed.retain(|gone| *gone != instance);
        } else if !state.is_live() && known.live_index.is_some() {
            self.remove_from_live(instance);
            self.departed.push_back(instance);
        }
        if self.departed.len() > DEPARTED_MAX
            && let Some(oldest) = self.departed.front().copied()
        {
            self.replace_with_tombstone(oldest);
        }
    }

    /// Removes a member from the list of live members.
    fn remove_from_live(&mut self, instance: InstanceId) {
        let Some(at) = self.entries.get_mut(instance).and_then(|known| known.live_index.take())
        else {
            return;
        };
        self.live.swap_remove(at);
        if let Some(moved) = self.live.get(at)
            && let Some(known) = self.entries.get_mut(*moved)
        {
            known.live_index = Some(at);
        }
    }

    /// Removes a member from the table and leaves a tombstone.
    fn replace_with_tombstone(&mut self, instance: InstanceId) {
        self.remove_from_live(instance);
        self.departed.retain(|gone| *gone != instance);
        let Some(known) = self.entries.remove(instance) else { return };
        self.suspect_count -= usize::from(known.member.state == State::Suspect);
        self.instance_by_name.remove(&known.member.id);
        self.add_tombstone(known.member);
    }

    /// Stores `member` as the tombstone of its node ID, evicting the oldest tombstone if necessary.
    fn add_tombstone(&mut self, member: Member) {
        let id = member.id.clone();
        let instance = member.boot;
        match self.tombstones.insert(id.clone(), member) {
            Some(old) => drop(self.tombstone_ids.remove(&old.boot)),
            None => self.tombstone_order.push_back(id.clone()),
        }
        self.tombstone_ids.insert(instance, id);
        if self.tombstone_order.len() > TOMBSTONES_MAX
            && let Some(oldest) = self.tombstone_order.pop_front()
            && let Some(old) = self.tombstones.remove(&oldest)
        {
            self.tombstone_ids.remove(&old.boot);
        }
    }

    /// Returns the record that has the highest precedence for a node ID. It may be a tombstone.
    pub(super) fn latest_record(&self, id: &NodeId) -> Option<&Member> {
        // A record in the table always outranks the tombstone of its node ID.
        let known = self.instance_by_name.get(id).and_then(|instance| self.entries.get(*instance));
        known.map(|known| &known.member).or_else(|| self.tombstones.get(id))
    }

    /// Returns the stored record, possibly a tombstone, that has the same node ID as the incoming
    /// record `claim`.
    pub(super) fn stored_record(&self, claim: &Member) -> Option<&Member> {
        // Fast path: most messages are about a member that is already in the table, and a lookup by
        // instance ID is cheaper than one by node ID.
        let known = self.entries.get(claim.boot).filter(|known| known.member.id == claim.id);
        known.map(|known| &known.member).or_else(|| self.latest_record(&claim.id))
    }

    /// Returns the latest record with the given instance ID. It may be a tombstone.
    pub(super) fn record_of_instance(&self, instance: InstanceId) -> Option<&Member> {
        let known = self.entries.get(instance).map(|known| &known.member);
        known.or_else(|| self.tombstones.get(self.tombstone_ids.get(&instance)?))
    }

    /// Replaces the records of long-dead and departed members with tombstones. `kept` is how long
    /// such records are retained.
    pub(super) fn reap(&mut self, now: Instant, kept: Duration) {
        while let Some(oldest) = self.departed.front().copied()
            && self.entries.get(oldest).is_none_or(|known| known.state_changed_at + kept <= now)
        {
            self.replace_with_tombstone(oldest);
        }
    }

    pub(super) fn get(&self, instance: InstanceId) -> Option<&MemberEntry> {
        self.entries.get(instance)
    }

    /// Returns `true` if the member with the ID `instance` is live.
    pub(super) fn is_live(&self, instance: InstanceId) -> bool {
        self.entries.get(instance).is_some_and(|known| known.member.state.is_live())
    }

    pub(super) fn get_mut(&mut self, instance: InstanceId) -> Option<&mut MemberEntry> {
        self.entries.get_mut(instance)
    }

    /// Returns an iterator over all members, sorted by node ID.
    pub(super) fn by_name(&self) -> impl Iterator<Item = &MemberEntry> {
        self.instance_by_name.values().filter_map(|instance| self.entries.get(*instance))
    }

    /// Returns an iterator over the live members.
    pub(super) fn live_members(&self) -> impl Iterator<Item = &MemberEntry> {
        self.live.iter().filter_map(|instance| self.entries.get(*instance))
    }

    /// Returns the number of live members that are not suspected.
    pub(super) fn unsuspected_count(&self) -> usize {
        self.live.len().saturating_sub(self.suspect_count)
    }

    /// Returns a random member in the `Dead` state. Members that left gracefully are excluded.
    pub(super) fn random_dead(&self, rng: &mut Rng) -> Option<&MemberEntry> {
        let gone = self.departed.iter().filter_map(|instance| self.entries.get(*instance));
        let dead: Vec<&MemberEntry> = gone.filter(|k| k.member.state == State::Dead).collect();
        dead.get(random_index(rng, dead.len())).copied()
    }

    /// Returns up to `count` distinct random live members for which the predicate `fit` returns
    /// `true`.
    pub(super) fn sample(
        &self,
        rng: &mut Rng,
        count: usize,
        fit: impl Fn(&MemberEntry) -> bool,
    ) -> Vec<InstanceId> {
        let mut chosen = Vec::new();
        let bound = self.live.len();
        // Try random sampling first. If too few members match, scan the list from a random offset.
        for _ in 0..count * 3 {
            if chosen.len() == count || bound == 0 {
                return chosen;
            }
            self.add_if_eligible(random_index(rng, bound), &mut chosen, &fit);
        }
        let from = random_index(rng, bound);
        for at in (from..bound).chain(0..from) {
            if chosen.len() == count {
                break;
            }
            self.add_if_eligible(at, &mut chosen, &fit);
        }
        chosen
    }

    fn add_if_eligible(
        &self,
        at: usize,
        chosen: &mut Vec<InstanceId>,
        fit: &impl Fn(&MemberEntry) -> bool,
    ) {
        if let Some(instance) = self.live.get(at)
            && !chosen.contains(instance)
            && self.entries.get(*instance).is_some_and(fit)
        {
            chosen.push(*instance);
        }
    }
}

/// Returns a random index below `places`, or 0 if `places` is 0.
pub(super) fn random_index(rng: &mut Rng, places: usize) -> usize {
    to_usize(rng.below(to_u64(places)))
}

/// The maximum size of the membership table.
pub(super) const MEMBERS_MAX: usize = 8_192;
/// The maximum number of dead or departed members in the membership table.
pub(super) const DEPARTED_MAX: usize = 1_024;
/// The maximum number of tombstones.
pub(super) const TOMBSTONES_MAX: usize = 8_192;
/// The number of consecutive probes that succeed only over TCP before a member is treated as
/// unreachable over UDP.
const TCP_ONLY_AFTER_MISSES: u32 = 2;
