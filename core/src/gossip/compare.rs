//! Anti-entropy: nodes periodically compare their state in pairs, to recover lost updates.

use super::consult::Consult;
use super::hear::{PacketBuilder, Source};
use super::machine::{Key, Machine};
use super::member::State;
use super::spread::HEADS_OF_MESSAGE;
use super::wire::{Head, Message, Scope, Standing};
use crate::id::{AskId, Boot};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Machine {
    /// Starts an anti-entropy comparison with a random member and schedules the next one. Stops if
    /// no member is live.
    pub(super) fn compare(&mut self) {
        self.costly_answers = 0;
        let Some(boot) = self.members.some(&mut self.dice, 1, |_| true).pop() else { return };
        self.after(Key::Compare, self.settings.pace.compare);
        let Some(known) = self.members.get(boot) else { return };
        let addr = known.member.addr;
        if known.is_deaf() {
            self.consult_heads(boot, Consult::Compare);
            return;
        }
        let hash = self.root();
        self.tell(boot, addr, &[Message::Root(hash)]);
    }

    /// Returns the anti-entropy digest of all live members' incarnation numbers and log heads.
    fn root(&mut self) -> u64 {
        if let Some(root) = self.root {
            return root;
        }
        let live = self.members.live.iter().filter_map(|boot| self.head_of(*boot));
        let all = live.chain(self.head_of(self.me.boot));
        let root = all.fold(0, |sum: u64, head| sum.wrapping_add(hash(&head)));
        self.root = Some(root);
        root
    }

    /// Returns a member's incarnation number and log head, or `None` if its log is unknown.
    pub(super) fn head_of(&self, boot: Boot) -> Option<Head> {
        if boot == self.me.boot {
            let (incarnation, head) = (self.me.incarnation, self.own.log().head());
            return Some(Head { boot, incarnation, head });
        }
        let incarnation = self.members.get(boot)?.member.incarnation;
        Some(Head { boot, incarnation, head: self.replicas.head(boot)? })
    }

    /// Returns the log heads of this node and all live members, most recently changed member first.
    fn heads(&self) -> Vec<Head> {
        let mut live: Vec<_> = self.members.living().collect();
        live.sort_unstable_by_key(|known| core::cmp::Reverse(known.changed));
        let others = live.into_iter().filter_map(|known| self.head_of(known.member.boot));
        self.head_of(self.me.boot).into_iter().chain(others).collect()
    }

    /// Handles a peer's anti-entropy digest. If it differs from this node's, replies with log
    /// heads.
    pub(super) fn compared(&mut self, from: Source, hash: u64, reply: &mut PacketBuilder) {
        if hash == self.root() {
            return self.replicas.settle(from.boot);
        }
        let known = self.members.get(from.boot).is_some();
        if !known || !self.takes_costly(reply) {
            return;
        }
        let heads = self.heads();
        let all = heads.len() <= HEADS_OF_MESSAGE;
        let scope = if all { Scope::All } else { Scope::Latest };
        for part in heads.chunks(HEADS_OF_MESSAGE).take(COMPARED_MESSAGES) {
            self.say(reply, &Message::Heads { scope, heads: part.to_vec() });
        }
    }

    /// Sends a member a sync request that lists all log heads known to this node.
    pub(super) fn consult_heads(&mut self, boot: Boot, why: Consult) -> Option<AskId> {
        let heads = self.heads();
        let mut packet = self.packet(boot, None);
        self.say(&mut packet, &Message::Heads { scope: Scope::All, heads });
        self.add_news(&mut packet);
        self.consult(packet, why)
    }

    pub(super) fn heard_heads(
        &mut self,
        from: Source,
        scope: Scope,
        heads: &[Head],
        reply: &mut PacketBuilder,
    ) {
        let mut news = false;
        for head in heads {
            news |= self.heard_head(from, head, reply);
        }
        match scope {
            Scope::All => self.heard_all(heads, reply),
            // The recently changed heads match, so the difference is older and needs a full sync.
            Scope::Latest if !news && self.now() >= self.compared + COMPARE_ALL_EVERY => {
                self.compared = self.now();
                self.consult_heads(from.boot, Consult::Compare);
            }
            Scope::Latest | Scope::Some => {}
        }
    }

    /// Consumes budget for a response that scans all members, and returns `false` if none is left.
    /// The budget is per packet and, for datagrams, also per comparison interval. Sync requests are
    /// exempt from the latter, because they cost their sender more than the response costs this
    /// node.
    fn takes_costly(&mut self, reply: &mut PacketBuilder) -> bool {
        let few = !reply.is_datagram() || self.costly_answers < COSTLY_ANSWERS;
        if !few || reply.costly == 0 {
            return false;
        }
        reply.costly -= 1;
        self.costly_answers += u32::from(reply.is_datagram());
        true
    }

    /// Handles a peer's complete list of heads by replying with the live members that it lacks.
    fn heard_all(&mut self, heads: &[Head], reply: &mut PacketBuilder) {
        if !self.takes_costly(reply) {
            return;
        }
        let told: BTreeSet<Boot> = heads.iter().map(|head| head.boot).collect();
        let all = [&self.me].into_iter().chain(self.members.living().map(|known| &known.member));
        let missing = all.filter(|member| !told.contains(&member.boot));
        for member in missing.cloned().collect::<Vec<_>>() {
            let heads = self.head_of(member.boot).into_iter().collect();
            self.say(reply, &Message::Member(member));
            self.say(reply, &Message::Heads { scope: Scope::Some, heads });
        }
        if !self.is_ready() {
            self.say(reply, &Message::Joining);
        }
    }

    /// Reconciles one member's head from a peer with the local state. Returns `true` if they
    /// differ.
    fn heard_head(&mut self, from: Source, head: &Head, reply: &mut PacketBuilder) -> bool {
        if head.boot == self.me.boot {
            return self.compare_heads(head, self.own.log().head(), reply);
        }
        let Some(known) = self.members.get(head.boot) else {
            self.say(reply, &Message::Who(head.boot));
            return true;
        };
        let (state, incarnation) = (known.member.state, known.member.incarnation);
        match state {
            // The dead member is the sender. `add_news` adds its state to the reply, so it can
            // refute it.
            State::Dead if head.boot == from.boot => return true,
            State::Dead => {
                let addr = known.member.addr;
                self.doubt_death(head.boot, addr);
                return true;
            }
            State::Left => {
                let said = Standing { boot: head.boot, incarnation, state, by: head.boot };
                self.say(reply, &Message::Standing(said));
                return true;
            }
            State::Alive | State::Leaving | State::Suspect => {}
        }
        if head.incarnation > incarnation {
            self.say(reply, &Message::Who(head.boot));
        } else if head.incarnation < incarnation {
            let member = known.member.clone();
            self.say(reply, &Message::Member(member));
        }
        let mine = self.replicas.head(head.boot).unwrap_or(head.head);
        if head.boot == from.boot && head.head <= mine {
            self.replicas.settle(head.boot);
        }
        self.compare_heads(head, mine, reply) || head.incarnation != incarnation
    }

    /// Requests the missing ops if the peer's log head is ahead, or replies with the local head if
    /// the peer is behind. Returns `true` if the heads differ.
    fn compare_heads(&mut self, theirs: &Head, mine: u64, reply: &mut PacketBuilder) -> bool {
        if theirs.head > mine {
            self.want(theirs.boot, theirs.head, reply);
        } else if theirs.head < mine {
            let heads = self.head_of(theirs.boot).into_iter().collect();
            self.say(reply, &Message::Heads { scope: Scope::Some, heads });
        }
        theirs.head != mine
    }
}

/// Hashes one member's instance ID, incarnation number and log head.
fn hash(head: &Head) -> u64 {
    mix(head.boot.0 ^ mix(head.incarnation ^ mix(head.head)))
}

/// The finalizer of `SplitMix64` (Steele et al., 2014).
const fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The maximum number of `Heads` messages in response to a digest.
const COMPARED_MESSAGES: usize = 4;
/// The maximum number of datagram responses that scan all members, per comparison interval. Each
/// node sends one digest per interval to a random member, so exceeding this limit indicates abuse.
const COSTLY_ANSWERS: u32 = 32;
/// The minimum interval between full syncs caused by a digest mismatch that the recently changed
/// heads do not explain.
const COMPARE_ALL_EVERY: core::time::Duration = core::time::Duration::from_secs(5);
