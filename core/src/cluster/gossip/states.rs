//! Member state transitions: suspicion, refutation and declaring a member dead (SWIM, section 4.2).

use super::dispatch::{PacketBuilder, Source};
use super::machine::{Action, HEALTH_MAX, Machine, TimerKey};
use super::member::{Member, State};
use super::members::random_index;
use super::suspicion::{CONFIRMATIONS, Suspicion};
use super::wire::{COUNTER_MAX, Message, StateUpdate};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

impl Machine {
    pub(super) fn handle_member(
        &mut self,
        from: Source,
        member: &Member,
        reply: &mut PacketBuilder,
    ) {
        if member.boot == self.local_member.boot {
            return self.refute(from, member.incarnation, member.state, reply);
        }
        if member.id == self.local_member.id {
            return self.handle_duplicate_id(from, member, reply);
        }
        self.handle_stale_alive(from, member, reply);
        if member.state == State::Suspect {
            self.reply_with_departure(member.boot, member.incarnation, reply);
            let alive = Member { state: State::Alive, ..member.clone() };
            self.merge_member(&alive);
            // A `Member` message does not name the node that raised the suspicion. Attribute it to
            // the suspect's own instance ID, so that all forwarded copies count as a single
            // suspicion.
            return self.record_suspicion(member.boot, member.incarnation, member.boot);
        }
        if member.state == State::Dead && self.may_still_refute(member.boot) {
            return self.record_suspicion(member.boot, member.incarnation, from.instance);
        }
        self.merge_member(member);
    }

    /// Returns whether a live member has been suspected for less than the duration of one probe.
    ///
    /// A node that returns from a partition reports healthy members as dead. Accepting that report
    /// at once would close the links to them.
    fn may_still_refute(&self, instance: InstanceId) -> bool {
        let suspicion = self.members.get(instance).and_then(|known| known.suspicion.as_ref());
        self.members.is_live(instance)
            && suspicion
                .is_none_or(|suspicion| suspicion.age(self.now()) < self.settings.timing.probe)
    }

    /// Handles a stale claim that a node is alive, meaning that a stored record or tombstone takes
    /// precedence over the claim.
    fn handle_stale_alive(&mut self, from: Source, member: &Member, reply: &mut PacketBuilder) {
        let Some(stored) = self.members.stored_record(member) else { return };
        let refused = member.state.is_live() && stored.rank() > member.rank();
        let own = from.instance == member.boot;
        let same = stored.boot == member.boot;
        if refused && own && !same {
            // The sender's clock moved backward, or another process uses its node ID. Send it the
            // record that takes precedence, so that it can determine which is the case.
            let stored = stored.clone();
            self.append(reply, &Message::Member(stored));
        } else if refused && !own && same && self.members.get(member.boot).is_none() {
            self.dispute_death(member.boot, member.addr);
        }
    }

    /// Merges another node's record into the membership table, and announces any resulting change.
    pub(super) fn merge_member(&mut self, member: &Member) {
        let before = self.members.get(member.boot).map(|known| known.member.state);
        let (changed, replaced) = self.members.merge(self.clock.now(), member);
        if let Some(old) = replaced {
            let before = Some(old.state);
            self.drop_member_state(old.boot);
            self.rumors.forget(old.boot);
            let member = Member { state: State::Left, ..old };
            self.push_action(Action::Member { member, before });
        }
        if changed {
            self.announce_change(member.boot, before);
        }
    }

    pub(super) fn handle_state_update(
        &mut self,
        from: Source,
        claim: StateUpdate,
        reply: &mut PacketBuilder,
    ) {
        if claim.boot == self.local_member.boot {
            return self.refute(from, claim.incarnation, claim.state, reply);
        }
        if claim.state == State::Suspect {
            self.reply_with_departure(claim.boot, claim.incarnation, reply);
        }
        if self.members.get(claim.boot).is_none() {
            if claim.state.is_live() && claim.boot != from.instance {
                self.append(reply, &Message::MemberRequest(claim.boot));
            }
            return;
        }
        match claim.state {
            State::Suspect => self.record_suspicion(claim.boot, claim.incarnation, claim.by),
            // Treat a peer's claim that a live member is dead as a suspicion, which the member can
            // still refute. A member that is already dead here stays dead.
            State::Dead if self.members.is_live(claim.boot) => {
                self.record_suspicion(claim.boot, claim.incarnation, claim.by);
            }
            // Only the member itself may announce `Alive`, `Leaving` or `Left`.
            State::Alive | State::Leaving | State::Left if claim.by == claim.boot => {
                self.set_member_state(claim.boot, claim.incarnation, claim.state);
            }
            State::Alive | State::Leaving | State::Dead | State::Left => {}
        }
    }

    /// Handles a suspicion of a node that is already recorded as `Dead` or `Left`, by replying with
    /// that state. The sender missed the update, and can now skip the rest of its suspicion
    /// timeout.
    fn reply_with_departure(
        &mut self,
        instance: InstanceId,
        incarnation: u64,
        reply: &mut PacketBuilder,
    ) {
        let Some(stored) = self.members.record_of_instance(instance) else { return };
        let state = stored.state;
        let stored = stored.incarnation;
        if !state.is_live() && stored >= incarnation {
            let by = if state == State::Left { instance } else { self.local_member.boot };
            self.append(
                reply,
                &Message::StateUpdate(StateUpdate {
                    boot: instance,
                    incarnation: stored,
                    state,
                    by,
                }),
            );
        }
    }

    fn set_member_state(&mut self, instance: InstanceId, incarnation: u64, state: State) {
        if let Some(before) =
            self.members.update_state(self.clock.now(), instance, incarnation, state)
        {
            self.announce_change(instance, Some(before));
        }
    }

    /// Propagates a change of a member's record to the other nodes and to the parent state machine.
    fn announce_change(&mut self, instance: InstanceId, before: Option<State>) {
        let Some(known) = self.members.get(instance) else { return };
        let member = known.member.clone();
        if member.state.is_live() {
            self.replicas.add(instance);
            if before.is_none_or(|state| !state.is_live()) {
                self.add_to_probe_order(instance);
            }
        } else {
            self.drop_member_state(instance);
        }
        self.broadcast(instance, &Message::Member(member.clone()));
        // Do not report a change between `Dead` and `Left`, as the parent treats both as gone.
        if member.state.is_live() || before.is_none_or(State::is_live) {
            self.push_action(Action::Member { member, before });
        }
    }

    /// Discards the timers, probe and log replica of a member that is gone, and withdraws its
    /// endpoints.
    fn drop_member_state(&mut self, instance: InstanceId) {
        self.digest = None;
        self.probes.forget(instance);
        self.timers.forget(TimerKey::Probe(instance));
        self.timers.forget(TimerKey::Suspicion(instance));
        self.dissemination.forget(instance);
        let changes = self.replicas.remove(instance);
        self.start_queued_fetches();
        if !changes.is_empty() {
            self.push_action(Action::Serves { boot: instance, changes });
        }
        // The initial sync no longer needs to wait for this member's log.
        self.check_ready();
    }

    /// Handles a peer's claim about this node's state, such as a suspicion. If the claim is wrong,
    /// refutes it by gossiping a higher incarnation number.
    fn refute(&mut self, from: Source, incarnation: u64, state: State, reply: &mut PacketBuilder) {
        if incarnation <= self.local_member.incarnation && state <= self.local_member.state {
            return;
        }
        if incarnation >= self.local_member.incarnation {
            if state == State::Suspect || state == State::Dead {
                self.counters.refuted += 1;
                self.lower_health();
            }
            self.raise_incarnation(incarnation);
            self.broadcast_self();
        } else {
            // The sender missed an earlier refutation, so gossip this node's record again.
            self.rumors.enqueue(
                self.clock.now(),
                self.local_member.boot,
                &Message::Member(self.local_member.clone()),
            );
            self.schedule_round();
        }
        // Queued membership updates are sent only to live members, so reply directly to any other
        // sender.
        if !self.members.is_live(from.instance) {
            self.append(reply, &Message::Member(self.local_member.clone()));
        }
    }

    /// Sets this node's incarnation number to `incarnation + 1`, capped at the protocol maximum. A
    /// forged claim at the maximum cannot be refuted until the node restarts with a higher
    /// generation.
    pub(super) fn raise_incarnation(&mut self, incarnation: u64) {
        self.local_member.incarnation = incarnation.saturating_add(1).min(COUNTER_MAX - 1);
    }

    /// Gossips this node's own record after it has changed.
    pub(super) fn broadcast_self(&mut self) {
        self.broadcast(self.local_member.boot, &Message::Member(self.local_member.clone()));
    }

    /// Queues a membership update for dissemination and moves the next gossip round earlier.
    fn broadcast(&mut self, about: InstanceId, message: &Message) {
        self.digest = None;
        self.rumors.enqueue(self.clock.now(), about, message);
        self.expedite_round();
    }

    /// Suspects a member after this node's probe of it failed.
    pub(super) fn suspect(&mut self, instance: InstanceId) {
        let Some(known) = self.members.get(instance) else { return };
        if known.suspicion.is_none() {
            self.counters.suspicions += 1;
        }
        self.record_suspicion(instance, known.member.incarnation, self.local_member.boot);
    }

    /// Records that the node `by` suspects a member of having failed. This starts a suspicion or
    /// confirms an existing one.
    fn record_suspicion(&mut self, instance: InstanceId, incarnation: u64, by: InstanceId) {
        let now = self.now();
        let size = self.cluster_size();
        let unit = self.settings.timing.probe;
        if !self.members.is_live(instance) {
            // The member is recorded as dead or departed. Only the member itself raises its
            // incarnation number, so a suspicion with a higher number proves that it was alive more
            // recently.
            self.set_member_state(instance, incarnation, State::Alive);
        }
        let Some(known) = self.members.get_mut(instance) else { return };
        if !known.member.state.is_live() || incarnation < known.member.incarnation {
            return;
        }
        if incarnation > known.member.incarnation {
            known.suspicion = None;
        }
        if let Some(suspicion) = &mut known.suspicion
            && !suspicion.confirm(by)
        {
            return;
        }
        let begin = || Box::new(Suspicion::new(now, by, size, unit));
        let until = known.suspicion.get_or_insert_with(begin).expires_at();
        let before = self.members.update_state(now, instance, incarnation, State::Suspect);
        self.set_timer_at(TimerKey::Suspicion(instance), until);
        let claim = StateUpdate { boot: instance, incarnation, state: State::Suspect, by };
        self.broadcast(instance, &Message::StateUpdate(claim));
        if before.is_none() {
            return;
        }
        if let Some(known) = self.members.get(instance) {
            let member = known.member.clone();
            self.push_action(Action::Member { member, before });
        }
        // Probe the suspect with a probability that decreases with the cluster size. A few nodes
        // then confirm or refute the suspicion quickly, without a flood of probes. Suspected nodes
        // do not count toward the size, or too few nodes would probe after a mass failure.
        let unsuspected = self.members.unsuspected_count() + 1;
        if by != self.local_member.boot
            && random_index(&mut self.rng, unsuspected) < 4 * CONFIRMATIONS
        {
            self.start_probe(instance);
        }
    }

    pub(super) fn expire_suspicion(&mut self, instance: InstanceId) {
        let now = self.now();
        let Some(known) = self.members.get(instance) else { return };
        let Some(suspicion) = &known.suspicion else { return };
        let until = suspicion.expires_at();
        if until > now {
            return self.set_timer_at(TimerKey::Suspicion(instance), until);
        }
        self.counters.deaths += 1;
        self.set_member_state(instance, known.member.incarnation, State::Dead);
    }

    /// Compensates for a stall of this node, during which it could not receive acks or refutations.
    /// Cancels all probes and extends all suspicion timeouts by the stall's duration, `late`.
    pub(super) fn handle_stall(&mut self, late: Duration) {
        self.lower_health();
        self.cancel_probes();
        for instance in self.members.live.clone() {
            let suspicion =
                self.members.get_mut(instance).and_then(|known| known.suspicion.as_mut());
            if let Some(suspicion) = suspicion {
                suspicion.extend(late);
            }
        }
    }

    /// Increments the local health multiplier, so that a node that may itself be slow waits longer
    /// before it suspects others (Lifeguard, section IV-A).
    pub(super) fn lower_health(&mut self) {
        self.local_health = (self.local_health + 1).min(HEALTH_MAX);
    }

    pub(super) fn raise_health(&mut self) {
        self.local_health = self.local_health.saturating_sub(1);
    }
}
