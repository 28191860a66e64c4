//! Anti-entropy: nodes periodically compare their state in pairs, to recover lost updates.

use super::dispatch::{PacketBuilder, Source};
use super::dissemination::HEADS_PER_MESSAGE;
use super::machine::{Machine, TimerKey};
use super::member::State;
use super::sync::SyncPurpose;
use super::wire::{Head, Message, Scope, StateUpdate};
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::prelude::*;

impl Machine {
    /// Starts an anti-entropy comparison with a random live node and schedules the next comparison.
    /// Schedules nothing if no other node is live.
    pub(super) fn start_anti_entropy(&mut self) {
        self.full_scans = 0;
        let Some(instance) = self.members.sample(&mut self.rng, 1, |_| true).pop() else { return };
        self.set_timer_after(TimerKey::AntiEntropy, self.settings.timing.compare);
        let Some(known) = self.members.get(instance) else { return };
        let addr = known.member.addr;
        if known.is_tcp_only() {
            self.start_full_sync(instance, SyncPurpose::AntiEntropy);
            return;
        }
        let hash = self.digest();
        self.send_messages(instance, addr, &[Message::Digest(hash)]);
    }

    /// Returns the anti-entropy digest: a hash of every live node's incarnation number and the last
    /// sequence number of its endpoint log.
    fn digest(&mut self) -> u64 {
        if let Some(digest) = self.digest {
            return digest;
        }
        let live = self.members.live.iter().filter_map(|instance| self.log_head_of(*instance));
        let all = live.chain(self.log_head_of(self.local_member.boot));
        let digest = all.fold(0, |sum: u64, head| sum.wrapping_add(hash(&head)));
        self.digest = Some(digest);
        digest
    }

    /// Returns a node's incarnation number and the last sequence number of its endpoint log, or
    /// `None` if this node has no copy of that log.
    pub(super) fn log_head_of(&self, instance: InstanceId) -> Option<Head> {
        if instance == self.local_member.boot {
            let incarnation = self.local_member.incarnation;
            let head = self.local_log.log().head();
            return Some(Head { boot: instance, incarnation, head });
        }
        let incarnation = self.members.get(instance)?.member.incarnation;
        Some(Head { boot: instance, incarnation, head: self.replicas.head(instance)? })
    }

    /// Returns the endpoint log positions of this node and all live peers. The peers are sorted by
    /// most recent change first.
    fn log_heads(&self) -> Vec<Head> {
        let mut live: Vec<_> = self.members.live_members().collect();
        live.sort_unstable_by_key(|known| core::cmp::Reverse(known.change_serial));
        let others = live.into_iter().filter_map(|known| self.log_head_of(known.member.boot));
        self.log_head_of(self.local_member.boot).into_iter().chain(others).collect()
    }

    /// Handles a peer's anti-entropy digest. If it differs from this node's digest, replies with
    /// the latest sequence number known for each node's log of endpoint changes, so that the peer
    /// can find what it lacks.
    pub(super) fn handle_digest(&mut self, from: Source, hash: u64, reply: &mut PacketBuilder) {
        if hash == self.digest() {
            return self.replicas.clear_exhausted(from.instance);
        }
        let known = self.members.get(from.instance).is_some();
        if !known || !self.allow_full_scan(reply) {
            return;
        }
        let heads = self.log_heads();
        let all = heads.len() <= HEADS_PER_MESSAGE;
        let scope = if all { Scope::All } else { Scope::Latest };
        for part in heads.chunks(HEADS_PER_MESSAGE).take(DIGEST_REPLY_MESSAGES) {
            self.append(reply, &Message::Heads { scope, heads: part.to_vec() });
        }
    }

    /// Starts a full sync: sends a peer this node's position in every endpoint log, over TCP.
    pub(super) fn start_full_sync(
        &mut self,
        instance: InstanceId,
        purpose: SyncPurpose,
    ) -> Option<QueryId> {
        let heads = self.log_heads();
        let mut packet = self.start_packet(instance, None);
        self.append(&mut packet, &Message::Heads { scope: Scope::All, heads });
        self.piggyback_updates(&mut packet);
        self.send_sync(packet, purpose)
    }

    pub(super) fn handle_heads(
        &mut self,
        from: Source,
        scope: Scope,
        heads: &[Head],
        reply: &mut PacketBuilder,
    ) {
        let mut differs = false;
        for head in heads {
            differs |= self.reconcile_head(from, head, reply);
        }
        match scope {
            Scope::All => self.reply_with_missing(heads, reply),
            // The digests differ, but the entries of the recently changed nodes match. The
            // difference must be older, so only a full sync can find it.
            Scope::Latest if !differs && self.now() >= self.last_full_sync + FULL_SYNC_INTERVAL => {
                self.last_full_sync = self.now();
                self.start_full_sync(from.instance, SyncPurpose::AntiEntropy);
            }
            Scope::Latest | Scope::Some => {}
        }
    }

    /// Rate-limits the responses that require a scan of the whole membership table. Returns `false`
    /// if the limit is reached.
    ///
    /// One limit applies per packet. Datagrams have a second limit per anti-entropy interval. Sync
    /// requests (TCP) are exempt from the second limit, because they cost their sender more than
    /// the response costs this node.
    fn allow_full_scan(&mut self, reply: &mut PacketBuilder) -> bool {
        let few = !reply.is_datagram() || self.full_scans < FULL_SCANS_MAX;
        if !few || reply.full_scans_remaining == 0 {
            return false;
        }
        reply.full_scans_remaining -= 1;
        self.full_scans += u32::from(reply.is_datagram());
        true
    }

    /// Handles a peer's complete list of live nodes. Replies with the records of the live nodes
    /// that are missing from that list.
    fn reply_with_missing(&mut self, heads: &[Head], reply: &mut PacketBuilder) {
        if !self.allow_full_scan(reply) {
            return;
        }
        let listed: BTreeSet<InstanceId> = heads.iter().map(|head| head.boot).collect();
        let all = [&self.local_member]
            .into_iter()
            .chain(self.members.live_members().map(|known| &known.member));
        let missing = all.filter(|member| !listed.contains(&member.boot));
        for member in missing.cloned().collect::<Vec<_>>() {
            let heads = self.log_head_of(member.boot).into_iter().collect();
            self.append(reply, &Message::Member(member));
            self.append(reply, &Message::Heads { scope: Scope::Some, heads });
        }
        if !self.is_ready() {
            self.append(reply, &Message::Joining);
        }
    }

    /// Reconciles a peer's view of one node (incarnation number and log position) with this node's
    /// view. Returns `true` if the views differ.
    fn reconcile_head(&mut self, from: Source, head: &Head, reply: &mut PacketBuilder) -> bool {
        if head.boot == self.local_member.boot {
            return self.compare_heads(head, self.local_log.log().head(), reply);
        }
        let Some(known) = self.members.get(head.boot) else {
            self.append(reply, &Message::MemberRequest(head.boot));
            return true;
        };
        let state = known.member.state;
        let incarnation = known.member.incarnation;
        match state {
            // The sender itself is recorded as dead. `piggyback_updates` adds that record to the
            // reply, so that the sender can refute it.
            State::Dead if head.boot == from.instance => return true,
            State::Dead => {
                let addr = known.member.addr;
                self.dispute_death(head.boot, addr);
                return true;
            }
            State::Left => {
                let update = StateUpdate { boot: head.boot, incarnation, state, by: head.boot };
                self.append(reply, &Message::StateUpdate(update));
                return true;
            }
            State::Alive | State::Leaving | State::Suspect => {}
        }
        if head.incarnation > incarnation {
            self.append(reply, &Message::MemberRequest(head.boot));
        } else if head.incarnation < incarnation {
            let member = known.member.clone();
            self.append(reply, &Message::Member(member));
        }
        let mine = self.replicas.head(head.boot).unwrap_or(head.head);
        if head.boot == from.instance && head.head <= mine {
            self.replicas.clear_exhausted(head.boot);
        }
        self.compare_heads(head, mine, reply) || head.incarnation != incarnation
    }

    /// Compares a peer's position in one endpoint log with this node's. Requests the missing
    /// entries if the peer is ahead, or replies with the local position if the peer is behind.
    /// Returns `true` if the positions differ.
    fn compare_heads(&mut self, theirs: &Head, mine: u64, reply: &mut PacketBuilder) -> bool {
        if theirs.head > mine {
            self.request_ops_up_to(theirs.boot, theirs.head, reply);
        } else if theirs.head < mine {
            let heads = self.log_head_of(theirs.boot).into_iter().collect();
            self.append(reply, &Message::Heads { scope: Scope::Some, heads });
        }
        theirs.head != mine
    }
}

/// Hashes one node's instance ID, incarnation number and log position for the anti-entropy digest.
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

/// The maximum number of `Heads` messages (lists of log positions) in the reply to an anti-entropy
/// digest that does not match.
const DIGEST_REPLY_MESSAGES: usize = 4;
/// The maximum number of UDP responses per anti-entropy interval that require a scan of the whole
/// membership table. Each node sends only one digest per interval, to a random peer, so exceeding
/// this limit indicates abuse.
const FULL_SCANS_MAX: u32 = 32;
/// The minimum interval between full syncs over TCP. A node starts one when anti-entropy digests
/// differ although the entries of the recently changed nodes match.
const FULL_SYNC_INTERVAL: core::time::Duration = core::time::Duration::from_secs(5);
