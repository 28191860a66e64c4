//! Finding the others, and leaving.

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

/// How far a node has come.
#[derive(Default, Debug)]
pub(super) struct Join {
    seeds: Vec<SocketAddr>,
    pub(super) stage: Stage,
    /// Another process that has this node's name, with a higher generation, and may be alive.
    doubt: Option<Doubt>,
    /// Whether such a one has been found: this node has to end, and asks for no other.
    outdone: bool,
    /// Those that this node holds dead and another does not.
    pub(super) doubtful: VecDeque<(Boot, SocketAddr)>,
    farewell: Option<Farewell>,
}

#[derive(Debug)]
struct Doubt {
    boot: Boot,
    generation: u64,
    addr: SocketAddr,
    /// How often it is still asked.
    left: u8,
}

/// The last word is being said.
#[derive(Debug)]
struct Farewell {
    until: crate::time::Instant,
    /// Who has yet to confirm it.
    to: Vec<Boot>,
    /// How often it was said.
    said: u8,
    over: bool,
}

impl Machine {
    /// Whether it has caught up, or stopped waiting for that.
    pub fn is_ready(&self) -> bool {
        matches!(self.join.stage, Stage::Ready)
    }

    /// Whether it has said its last word.
    pub(super) const fn is_over(&self) -> bool {
        matches!(self.join.farewell, Some(Farewell { over: true, .. }))
    }

    /// Hears where others may be. A node that is told of nobody is the first.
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

    /// Tries a seed and one of the dead, so that a cluster which was cut in two becomes one again.
    pub(super) fn contact(&mut self) {
        self.members.reap(self.clock.now(), self.settings.pace.gone);
        let alone = self.members.live.is_empty();
        // One that is not ready has seeds, also if their names have yet to be looked up.
        let soon = !self.is_ready() || alone && !self.join.seeds.is_empty();
        let span = self.settings.pace.contact;
        // Those who start together must not all try at one moment, and then all wait.
        let next = if soon { span.min(SOON) } else { span / 2 + self.part_of(span) };
        self.after(Key::Contact, next);
        let seeds = self.seeds_out_there();
        // While nobody is found, each may be the one who answers.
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

    /// Seeds that are neither this node nor a member that lives.
    fn seeds_out_there(&self) -> Vec<SocketAddr> {
        let live = |addr: &SocketAddr| {
            *addr == self.me.addr || self.members.living().any(|known| known.member.addr == *addr)
        };
        self.join.seeds.iter().filter(|seed| !live(seed)).copied().collect()
    }

    /// Somebody holds a member alive that this node holds dead. If it lives, it will say so.
    pub(super) fn doubt_death(&mut self, boot: Boot, addr: SocketAddr) {
        let known = self.join.doubtful.iter().any(|(doubted, _)| *doubted == boot);
        if !known && self.join.doubtful.len() < DOUBTFUL_MAX {
            self.join.doubtful.push_back((boot, addr));
            self.want_round();
        }
    }

    /// Asks a few of those whose death is doubted. Says whether there are more.
    pub(super) fn ask_the_dead(&mut self) -> bool {
        for _ in 0..DOUBTFUL_AT_ONCE {
            let Some((boot, addr)) = self.join.doubtful.pop_front() else { break };
            if !self.members.lives(boot) {
                self.ping(boot, addr, Why::Contact);
            }
        }
        !self.join.doubtful.is_empty()
    }

    /// Somebody has answered who was not known to live.
    pub(super) fn found(&mut self, from: Source) {
        let namesake = |doubt: &mut Doubt| doubt.boot == from.boot;
        if let Some(doubt) = self.join.doubt.take_if(namesake) {
            self.agenda.forget(Key::Namesake);
            self.join.outdone = true;
            return self.act(Action::Namesake(from.addr.unwrap_or(doubt.addr)));
        }
        self.met(from);
    }

    /// Another boot has this node's name.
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
            // It lives, and has to hear of us.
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

    /// The namesake has not answered for a while.
    pub(super) fn end_of_doubt(&mut self) {
        let Some(doubt) = &self.join.doubt else { return };
        if doubt.left > 0 {
            return self.ask_namesake();
        }
        // It was this node before it restarted, and its clock has gone back since.
        let generation = doubt.generation;
        self.join.doubt = None;
        if generation >= self.me.generation {
            // Whoever believed that generation believes the next one by now: see `horizon`.
            self.me.generation = generation.saturating_add(1);
            self.tell_of_myself();
        }
    }

    /// Tells the others that this node drains.
    pub(super) fn drain(&mut self) {
        if self.me.state == State::Alive {
            self.me.state = State::Leaving;
            self.rise_above(self.me.incarnation);
            self.tell_of_myself();
        }
    }

    /// Begins to tell the others that this node leaves: its last word.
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
            // Datagrams may be what does not get through.
            if said == if deaf { 1 } else { FAREWELL_CONSULTED } {
                let mut packet = self.packet(boot, None);
                self.say(&mut packet, &Message::Member(self.me.clone()));
                self.consult(packet, Consult::Farewell);
            }
        }
        self.after(Key::Leave, FAREWELL_EVERY);
    }

    /// A member has heard our last word.
    pub(super) fn heard_farewell(&mut self, boot: Boot) {
        let Some(farewell) = &mut self.join.farewell else { return };
        farewell.to.retain(|to| *to != boot);
        if farewell.to.is_empty() {
            self.say_left();
        }
    }
}

/// How soon a node that is not ready tries again.
pub(super) const SOON: Duration = Duration::from_secs(1);
/// Addresses of seeds, and of how many it is asked at once who is there.
const SEEDS_MAX: usize = 256;
const SEEDS_AT_ONCE: usize = 16;
/// Members whose death is in doubt at once, and how many of them are asked in a round.
pub(super) const DOUBTFUL_MAX: usize = 1_024;
const DOUBTFUL_AT_ONCE: usize = 16;
/// Between two questions to a namesake, and how many there are.
const DOUBT_EVERY: Duration = Duration::from_secs(1);
const DOUBTS: u8 = 3;
/// Members that have to confirm the last word, and the time between two attempts to tell them.
const FAREWELLS: usize = 3;
const FAREWELL_EVERY: Duration = Duration::from_millis(200);
/// At which attempt a consultation tells them too.
const FAREWELL_CONSULTED: u8 = 3;
