//! Seed discovery, partition healing, duplicate node ID detection, and graceful leave.

use super::catch_up::Stage;
use super::consult::Consult;
use super::hear::{PacketBuilder, Source};
use super::machine::{Action, Key, Machine};
use super::member::{Member, State};
use super::members::draw;
use super::probe::Why;
use super::wire::Message;
use crate::id::Boot;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// The state of joining and leaving the cluster.
#[derive(Default, Debug)]
pub(super) struct Join {
    seeds: Vec<SocketAddr>,
    pub(super) stage: Stage,
    /// The liveness check of another instance that has this node's ID and outranks this instance.
    doubt: Option<Doubt>,
    /// Whether a live duplicate was confirmed. This node must then exit, and starts no more checks.
    outdone: bool,
    /// The members to ping because this node considers them dead but another node reports them
    /// alive.
    pub(super) doubtful: VecDeque<(Boot, SocketAddr)>,
    farewell: Option<Farewell>,
}

#[derive(Debug)]
struct Doubt {
    boot: Boot,
    generation: u64,
    addr: SocketAddr,
    /// The number of remaining attempts to contact the duplicate.
    left: u8,
}

/// The progress of this node's leave announcement.
#[derive(Debug)]
struct Farewell {
    until: crate::time::Instant,
    /// The members that have not yet acknowledged the announcement.
    to: Vec<Boot>,
    /// The number of times that the announcement was sent.
    said: u8,
    over: bool,
}

impl Machine {
    /// Returns `true` once the initial sync with the cluster has finished or timed out.
    pub fn is_ready(&self) -> bool {
        matches!(self.join.stage, Stage::Ready)
    }

    /// Returns `true` once this node has finished leaving the cluster.
    pub(super) const fn is_over(&self) -> bool {
        matches!(self.join.farewell, Some(Farewell { over: true, .. }))
    }

    /// Replaces the seed addresses and pings the new ones. A node without seeds starts a new
    /// cluster and is ready immediately.
    pub(super) fn set_seeds(&mut self, mut seeds: Vec<SocketAddr>) {
        seeds.truncate(SEEDS_MAX);
        let old = core::mem::replace(&mut self.join.seeds, seeds);
        if self.join.seeds.is_empty() && matches!(self.join.stage, Stage::Asking(_)) {
            return self.ready(true);
        }
        let new: Vec<_> = self.seeds_out_there().into_iter().filter(|s| !old.contains(s)).collect();
        for seed in new {
            self.ping(Boot(0), seed, Why::Contact);
        }
    }

    /// Contacts a seed and a dead member, so that a partitioned cluster merges again.
    pub(super) fn contact(&mut self) {
        self.members.reap(self.clock.now(), self.settings.pace.gone);
        let alone = self.members.live.is_empty();
        // A node that is not ready has seeds, even if their DNS lookups have not finished.
        let soon = !self.is_ready() || alone && !self.join.seeds.is_empty();
        let span = self.settings.pace.contact;
        // Add jitter, so that nodes that start together do not retry in lockstep.
        let next = if soon { span.min(SOON) } else { span / 2 + self.part_of(span) };
        self.after(Key::Contact, next);
        let seeds = self.seeds_out_there();
        // While no peer is known, ping several seeds at once, as any of them may be the only one
        // up.
        let count = if alone { SEEDS_AT_ONCE.min(seeds.len()) } else { 1 };
        let at = draw(&mut self.dice, seeds.len());
        for seed in seeds.iter().cycle().skip(at).take(count) {
            self.ping(Boot(0), *seed, Why::Contact);
        }
        if let Some(seed) = seeds.get(at) {
            self.consult_anyone(*seed);
        }
        if let Some(known) = self.members.some_dead(&mut self.dice) {
            let (addr, boot) = (known.member.addr, known.member.boot);
            self.ping(boot, addr, Why::Contact);
            self.consult_ping(boot, addr);
        }
        self.ask_again();
    }

    /// Returns the seed addresses that belong neither to this node nor to a live member.
    fn seeds_out_there(&self) -> Vec<SocketAddr> {
        let live = |addr: &SocketAddr| {
            *addr == self.me.addr || self.members.living().any(|known| known.member.addr == *addr)
        };
        self.join.seeds.iter().filter(|seed| !live(seed)).copied().collect()
    }

    /// Queues a ping to a dead member that another node reports alive. If the member is alive, it
    /// will refute its death.
    pub(super) fn doubt_death(&mut self, boot: Boot, addr: SocketAddr) {
        let known = self.join.doubtful.iter().any(|(doubted, _)| *doubted == boot);
        if !known && self.join.doubtful.len() < DOUBTFUL_MAX {
            self.join.doubtful.push_back((boot, addr));
            self.want_round();
        }
    }

    /// Pings a batch of the dead members that other nodes report alive. Returns `true` if more
    /// remain.
    pub(super) fn ask_the_dead(&mut self) -> bool {
        for _ in 0..DOUBTFUL_AT_ONCE {
            let Some((boot, addr)) = self.join.doubtful.pop_front() else { break };
            if !self.members.lives(boot) {
                self.ping(boot, addr, Why::Contact);
            }
        }
        !self.join.doubtful.is_empty()
    }

    /// Handles a response to a discovery ping. If the responder is the suspected duplicate of this
    /// node, reports the node ID conflict.
    pub(super) fn found(&mut self, from: Source) {
        let namesake = |doubt: &mut Doubt| doubt.boot == from.boot;
        if let Some(doubt) = self.join.doubt.take_if(namesake) {
            self.agenda.forget(Key::Namesake);
            self.join.outdone = true;
            return self.act(Action::Namesake(from.addr.unwrap_or(doubt.addr)));
        }
        self.met(from);
    }

    /// Handles the record of another instance that has this node's ID.
    pub(super) fn heard_of_namesake(
        &mut self,
        from: Source,
        member: &Member,
        reply: &mut PacketBuilder,
    ) {
        let (boot, generation, addr) = (member.boot, member.generation, member.addr);
        if (generation, boot) > (self.me.generation, self.me.boot) {
            if self.join.doubt.is_none() && !self.join.outdone {
                self.join.doubt = Some(Doubt { boot, generation, addr, left: DOUBTS });
                self.ask_namesake();
            }
        } else if from.boot == boot {
            // The outranked duplicate is alive. Send it this node's record, so that it exits.
            self.say(reply, &Message::Member(self.me.clone()));
        }
    }

    fn ask_namesake(&mut self) {
        let Some(doubt) = &mut self.join.doubt else { return };
        doubt.left = doubt.left.saturating_sub(1);
        let (addr, boot) = (doubt.addr, doubt.boot);
        self.ping(boot, addr, Why::Contact);
        self.consult_anyone(addr);
        self.after(Key::Namesake, DOUBT_EVERY);
    }

    /// Contacts a silent duplicate of this node again. After the last attempt, takes over the node
    /// ID with a higher generation.
    pub(super) fn end_of_doubt(&mut self) {
        let Some(doubt) = &self.join.doubt else { return };
        if doubt.left > 0 {
            return self.ask_namesake();
        }
        // The duplicate never responded, so it was a previous instance of this node, and the clock
        // has moved backward since.
        let generation = doubt.generation;
        self.join.doubt = None;
        if generation >= self.me.generation {
            // Every node that accepted that generation accepts the next one by now. See `horizon`.
            self.me.generation = generation.saturating_add(1);
            self.tell_of_myself();
        }
    }

    /// Announces to the cluster that this node is draining.
    pub(super) fn drain(&mut self) {
        if self.me.state == State::Alive {
            self.me.state = State::Leaving;
            self.rise_above(self.me.incarnation);
            self.tell_of_myself();
        }
    }

    /// Starts a graceful leave: announces the `Left` state and waits for a few acknowledgments.
    pub(super) fn leave(&mut self) {
        if self.join.farewell.is_some() {
            return;
        }
        self.me.state = State::Left;
        self.rise_above(self.me.incarnation);
        self.tell_of_myself();
        let to = self.members.some(&mut self.dice, FAREWELLS, |_| true);
        let until = self.now() + self.settings.pace.leave;
        self.join.farewell = Some(Farewell { until, to, said: 0, over: false });
        self.say_left();
    }

    pub(super) fn say_left(&mut self) {
        let now = self.now();
        let Some(farewell) = &mut self.join.farewell else { return };
        if farewell.to.is_empty() || farewell.until <= now {
            farewell.over = true;
            return self.actions.push_back(Action::Left);
        }
        farewell.said = farewell.said.saturating_add(1);
        let (said, to) = (farewell.said, farewell.to.clone());
        for boot in to {
            let Some(known) = self.members.get(boot) else { continue };
            let (addr, deaf) = (known.member.addr, known.is_deaf());
            if !deaf {
                self.ping(boot, addr, Why::Leave);
            }
            // Also send the announcement over TCP, in case UDP is blocked.
            if said == if deaf { 1 } else { FAREWELL_CONSULTED } {
                let mut packet = self.packet(boot, None);
                self.say(&mut packet, &Message::Member(self.me.clone()));
                self.consult(packet, Consult::Farewell);
            }
        }
        self.after(Key::Leave, FAREWELL_EVERY);
    }

    /// Records that a member acknowledged this node's leave announcement.
    pub(super) fn heard_farewell(&mut self, boot: Boot) {
        let Some(farewell) = &mut self.join.farewell else { return };
        farewell.to.retain(|to| *to != boot);
        if farewell.to.is_empty() {
            self.say_left();
        }
    }
}

/// The interval between contact attempts while a node is not ready or has found no peer.
pub(super) const SOON: Duration = Duration::from_secs(1);
/// The maximum number of seed addresses, and the number pinged at once while no peer is known.
const SEEDS_MAX: usize = 256;
const SEEDS_AT_ONCE: usize = 16;
/// The maximum number of dead members queued for a ping, and the number pinged per gossip round.
pub(super) const DOUBTFUL_MAX: usize = 1_024;
const DOUBTFUL_AT_ONCE: usize = 16;
/// The interval between attempts to contact an instance with a duplicate node ID, and the number of
/// attempts.
const DOUBT_EVERY: Duration = Duration::from_secs(1);
const DOUBTS: u8 = 3;
/// The number of members that must acknowledge the leave announcement, and its retry interval.
const FAREWELLS: usize = 3;
const FAREWELL_EVERY: Duration = Duration::from_millis(200);
/// The attempt at which the leave announcement is also sent over TCP.
const FAREWELL_CONSULTED: u8 = 3;
