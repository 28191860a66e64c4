//! Decides which of two instances with the same node ID keeps it (`spec/gossip.md`).
//!
//! The record with the higher generation holds the ID. An instance that is outranked checks the
//! holder: it exits if the holder is running, and otherwise raises its own generation.

use super::dispatch::{PacketBuilder, Source};
use super::machine::{Action, Machine, TimerKey};
use super::member::{METADATA_MAX, METADATA_STARTED, Member, State};
use super::probe::PingPurpose;
use super::settings::Settings;
use super::wire::Message;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// This node's claim to its node ID.
#[derive(Default, Debug)]
pub(super) enum IdClaim {
    /// No known record outranks this node's.
    #[default]
    Held,
    Checking(HolderCheck),
    /// A running instance holds the ID, so this node must exit.
    Lost,
}

/// The liveness check of an instance that outranks this node.
#[derive(Debug)]
pub(super) struct HolderCheck {
    /// The holder's latest record.
    holder: Member,
    started_at: Instant,
    /// When a node last sent that record.
    reported_at: Instant,
}

impl Settings {
    /// Makes a node start with the lowest generation, so that it displaces no running instance.
    /// Its start time moves to a note.
    pub(crate) fn yield_to_running_instances(&mut self) {
        let started_ms = core::mem::take(&mut self.generation);
        self.metadata.truncate(METADATA_MAX - 1);
        self.metadata.push((METADATA_STARTED, started_ms.to_string().into()));
    }
}

impl Machine {
    /// Makes a node that [started with the lowest generation](Settings::yield_to_running_instances)
    /// outrank all instances that start later, even if they become ready before they meet it.
    pub(crate) fn claim_seniority(&mut self) {
        let seniority = SENIORITY_MAX.saturating_sub(self.local_member.started_ms() / 10);
        if self.holds_id() && seniority > self.local_member.generation {
            self.raise_generation(seniority);
        }
    }

    pub(super) const fn holds_id(&self) -> bool {
        matches!(self.join.id_claim, IdClaim::Held)
    }

    /// Handles the record of another instance with this node's ID.
    pub(super) fn handle_duplicate_id(
        &mut self,
        from: Source,
        other: &Member,
        reply: &mut PacketBuilder,
    ) {
        if other.rank() < self.local_member.rank() {
            if from.instance == other.boot {
                self.append(reply, &Message::Member(self.local_member.clone()));
            }
            return;
        }
        let now = self.now();
        match &mut self.join.id_claim {
            IdClaim::Lost => return,
            IdClaim::Checking(check) if other.rank() < check.holder.rank() => return,
            IdClaim::Checking(check) if other.boot == check.holder.boot => {
                check.holder = other.clone();
                check.reported_at = now;
                self.decide_id_claim();
            }
            IdClaim::Held | IdClaim::Checking(_) => {
                let check =
                    HolderCheck { holder: other.clone(), started_at: now, reported_at: now };
                self.join.id_claim = IdClaim::Checking(check);
                self.step_duplicate_check();
            }
        }
        if self.holds_id() {
            self.append(reply, &Message::Member(self.local_member.clone()));
        }
    }

    /// Handles a response to a discovery ping, which the `responder` has sent from `addr`. It may
    /// be this node itself.
    pub(super) fn on_address_identified(&mut self, addr: SocketAddr, responder: InstanceId) {
        let IdClaim::Checking(check) = &self.join.id_claim else { return };
        if responder == check.holder.boot {
            self.lose_id();
        } else if addr == check.holder.addr {
            self.take_id();
        }
    }

    /// Ends or repeats the check of the instance that holds this node's ID.
    pub(super) fn step_duplicate_check(&mut self) {
        self.decide_id_claim();
        self.ping_id_holder();
    }

    /// Ends the check if the holder's record and its silence suffice for a decision.
    fn decide_id_claim(&mut self) {
        let IdClaim::Checking(check) = &self.join.id_claim else { return };
        let now = self.now();
        let silence = now.since(check.started_at);
        let is_gone = match check.holder.state {
            // Two instances that both shut down must not keep outranking each other.
            State::Leaving | State::Left if self.local_member.state == State::Alive => true,
            State::Suspect | State::Dead | State::Left => silence >= CHECK_INTERVAL,
            State::Alive | State::Leaving => now.since(check.reported_at) >= REPORT_LIFETIME,
        };
        if is_gone {
            self.take_id();
        } else if silence >= CHECK_TIMEOUT {
            self.lose_id();
        }
    }

    /// Pings the holder. A firewall may block only this node, so it also sends its record to a
    /// member, which replies with the holder's current record.
    fn ping_id_holder(&mut self) {
        let IdClaim::Checking(check) = &self.join.id_claim else { return };
        let Member { boot: instance, addr, .. } = check.holder;
        self.ping(instance, addr, PingPurpose::Discovery);
        self.identify_over_tcp(addr);
        if let Some(witness) = self.members.sample(&mut self.rng, 1, |_| true).pop()
            && let Some(known) = self.members.get(witness)
        {
            self.identify_over_tcp(known.member.addr);
        }
        self.set_timer_after(TimerKey::DuplicateCheck, CHECK_INTERVAL);
    }

    fn take_id(&mut self) {
        let Some(holder) = self.end_check(IdClaim::Held) else { return };
        // Peers accept this generation, because their limit grows with time (`max_generation`).
        self.raise_generation(holder.generation.saturating_add(1));
        self.check_ready();
    }

    fn lose_id(&mut self) {
        let Some(holder) = self.end_check(IdClaim::Lost) else { return };
        self.push_action(Action::Namesake(holder.addr));
    }

    /// Ends the check in progress, and returns the holder's record.
    fn end_check(&mut self, result: IdClaim) -> Option<Member> {
        self.timers.forget(TimerKey::DuplicateCheck);
        match core::mem::replace(&mut self.join.id_claim, result) {
            IdClaim::Checking(check) => Some(check.holder),
            IdClaim::Held | IdClaim::Lost => None,
        }
    }

    fn raise_generation(&mut self, generation: u64) {
        self.local_member.generation = generation;
        if !self.members.live.is_empty() {
            // Anti-entropy compares incarnations, but not generations.
            self.raise_incarnation(self.local_member.incarnation);
            self.broadcast_self();
        }
    }
}

/// The generation of a ready node that started in 1970. It falls by one for every 10 ms of a later
/// start, and is below the generations of version 0.1.6, which are start times in milliseconds.
const SENIORITY_MAX: u64 = 1 << 40;
/// The interval between pings of the holder, and how long a holder that the cluster suspects has
/// to respond.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a report that the holder is alive counts, unless a node repeats it.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// The time after which a holder that only other nodes reach counts as running. Even a slow cluster
/// has suspected a crashed node by then.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
