//! Decoding and dispatch of incoming packets, and assembly of outgoing packets.

use super::machine::{Action, Machine, UnexpectedPeer};
use super::member::{Member, State};
use super::seal::{self, DecryptError, Opened};
use super::wire::{self, COUNTER_MAX, Envelope, Message, Messages, StateUpdate};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::varint::to_u64;
use crate::interface::host::DATAGRAM_MAX;

/// The sender of a packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) instance: InstanceId,
    /// The datagram's source address, or `None` for a sync request or response.
    pub(super) addr: Option<SocketAddr>,
    /// `false` if the datagram was encrypted for any node, rather than for this node's instance ID.
    /// Such a datagram may be a replay of one that was sent before this node restarted.
    pub(super) is_for_this_instance: bool,
}

/// Batches messages for one node, either into datagrams that are sent as they fill up or into a
/// single sync request or response.
#[derive(Debug)]
pub(super) struct PacketBuilder {
    pub(super) to: InstanceId,
    /// The instance ID for which datagrams are encrypted. This is the same as `to`, or
    /// `InstanceId(0)` if any node at the address may decrypt them.
    pub(super) encrypted_for: InstanceId,
    addr: Option<SocketAddr>,
    bytes: BytesMut,
    /// The maximum size of one packet, in bytes.
    max_bytes: usize,
    /// The size of the packet header, in bytes.
    header_len: usize,
    /// The number of additional datagrams that this builder may send.
    pub(super) datagrams_remaining: usize,
    /// The number of further responses in this packet that may scan the whole membership table.
    /// This limits the CPU time that one incoming packet can cost.
    pub(super) full_scans_remaining: u8,
}

impl PacketBuilder {
    /// Returns the number of free bytes in the current packet.
    pub(super) fn free_bytes(&self) -> usize {
        self.max_bytes.saturating_sub(self.bytes.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.len() == self.header_len
    }

    pub(super) const fn is_datagram(&self) -> bool {
        self.addr.is_some()
    }

    /// Returns the number of free bytes in the current packet and all additional datagrams.
    pub(super) fn remaining_bytes(&self) -> usize {
        let more = if self.is_datagram() {
            self.datagrams_remaining.saturating_mul(self.max_bytes)
        } else {
            0
        };
        self.free_bytes().saturating_add(more)
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.bytes.freeze()
    }
}

impl Machine {
    pub(super) fn handle_datagram(&mut self, from: SocketAddr, bytes: Bytes) {
        let length = bytes.len();
        let Some((bytes, is_for_this_instance)) = self.decrypt(from, bytes) else { return };
        let opened = if self.cipher.is_some() {
            self.parse_decrypted(&bytes)
        } else {
            self.parse_packet(&bytes)
        };
        let Some((instance, messages)) = opened else { return };
        self.counters.received += 1;
        self.counters.received_bytes += to_u64(length);
        let source = Source { instance, addr: Some(from), is_for_this_instance };
        let mut reply = self.start_packet(instance, Some(from));
        if self.members.get(instance).is_some_and(|known| known.member.addr == from) {
            self.probes.record_sender(instance);
        } else {
            // The source address may be spoofed, so reply with at most one datagram to limit
            // amplification.
            reply.datagrams_remaining = 0;
        }
        let clock = messages.clock().filter(|_| is_for_this_instance);
        let clock = clock
            .and_then(|(seq, unix_time)| Some((self.probes.sent_at(seq, instance)?, unix_time)));
        self.handle_messages(source, messages, &mut reply);
        // The messages may have introduced the sender.
        if let Some((asked, unix_time)) = clock {
            self.record_clock(instance, asked, unix_time);
        }
        self.send(reply);
    }

    /// Decrypts a datagram if the cluster has keys. Returns the plaintext, and whether the datagram
    /// was encrypted for this node's instance ID rather than for any node.
    fn decrypt(&mut self, from: SocketAddr, bytes: Bytes) -> Option<(Bytes, bool)> {
        let Some(seal) = &mut self.cipher else { return Some((bytes, true)) };
        match seal.open(&bytes) {
            Ok(Opened { bytes, ours }) => Some((bytes, ours)),
            Err(DecryptError::Replayed) => {
                self.counters.replayed += 1;
                None
            }
            Err(DecryptError::Strange { anyone }) => {
                self.counters.unopened += 1;
                if anyone && self.decrypt_failure_throttle.admit(self.now(), QUIET).is_some() {
                    self.push_action(Action::Unopened(from));
                }
                None
            }
        }
    }

    /// Parses a decrypted datagram into its sender and messages. Drops this node's own datagrams.
    fn parse_decrypted<'b>(&mut self, bytes: &'b [u8]) -> Option<(InstanceId, Messages<'b>)> {
        let Ok((from, messages)) = wire::inside(bytes) else {
            self.counters.malformed += 1;
            return None;
        };
        (from != self.local_member.boot).then_some((from, messages))
    }

    /// Parses an unencrypted packet into its sender and messages. Drops packets of other clusters.
    pub(super) fn parse_packet<'b>(
        &mut self,
        bytes: &'b [u8],
    ) -> Option<(InstanceId, Messages<'b>)> {
        match wire::open(bytes) {
            Ok((envelope, _)) if envelope.cluster != self.settings.cluster => {
                self.counters.strange += 1;
                None
            }
            // Ignore this node's own packet if it is reflected back.
            Ok((envelope, _)) if envelope.from == self.local_member.boot => None,
            Ok((envelope, messages)) => Some((envelope.from, messages)),
            Err(_) => {
                self.counters.malformed += 1;
                None
            }
        }
    }

    /// Handles each message of a packet, and appends any responses to `reply`.
    pub(super) fn handle_messages(
        &mut self,
        from: Source,
        messages: Messages<'_>,
        reply: &mut PacketBuilder,
    ) {
        for message in messages {
            // This node stops once its leave announcement is acknowledged, which the previous
            // message may have done.
            if self.has_left() || self.outdated_nodes.contains_key(&from.instance) {
                break;
            }
            match message {
                Ok(message) => self.handle_message(from, message, reply),
                Err(_) => self.counters.malformed += 1,
            }
        }
        if let Some(node) = self.outdated_nodes.get(&from.instance).filter(|_| !self.has_left()) {
            let why = UnexpectedPeer::Outdated(node.id.clone());
            self.push_action(Action::Missed { addr: node.addr, why });
        }
    }

    /// Remembers a node that is too old. Without responses, that node learns no routes from this one.
    fn refuse_outdated(&mut self, member: Member) {
        if self.outdated_nodes.len() >= OUTDATED_NODES_MAX {
            self.outdated_nodes.clear();
        }
        // The record of a known instance cannot change its version.
        if member.boot != self.local_member.boot && self.members.get(member.boot).is_none() {
            self.outdated_nodes.insert(member.boot, member);
        }
    }

    fn handle_message(&mut self, from: Source, message: Message, reply: &mut PacketBuilder) {
        // A datagram that is not encrypted for this node's instance ID may be a replay from before
        // a restart. Accept only messages that are safe to replay: a `Ping`, or a claim about this
        // node's state, which this node can refute.
        let harmless = matches!(message, Message::Ping { .. })
            || matches!(&message, Message::StateUpdate(claim) if claim.boot == self.local_member.boot);
        if !from.is_for_this_instance && !harmless {
            return;
        }
        match message {
            // Digests, log positions and requests for log entries can trigger large responses.
            // Ignore them in datagrams from unknown senders, to prevent amplification attacks.
            Message::Digest(_) | Message::Heads { .. } | Message::OpsRequest { .. }
                if from.addr.is_some() && self.members.get(from.instance).is_none() => {}
            Message::Ping { seq, target } => self.handle_ping(from, seq, target, reply),
            Message::Ack { seq } => self.handle_ack(from, seq),
            Message::PingReq { seq, target, addr } => self.handle_ping_req(from, seq, target, addr),
            Message::Nack { seq } => self.handle_nack(from, seq),
            Message::Member(member) if member.generation > self.max_generation() => {
                self.counters.malformed += 1;
            }
            Message::Member(member) if member.is_outdated() => self.refuse_outdated(member),
            Message::Member(member) => self.handle_member(from, &member, reply),
            Message::StateUpdate(update) => self.handle_state_update(from, update, reply),
            Message::MemberRequest(instance) => self.handle_member_request(instance, reply),
            Message::Digest(hash) => self.handle_digest(from, hash, reply),
            Message::Heads { scope, heads } => self.handle_heads(from, scope, &heads, reply),
            Message::Ops { boot: instance, first, ops } => {
                self.handle_ops(from, instance, first, ops, reply);
            }
            Message::OpsRequest { boot: instance, after } => {
                self.handle_ops_request(instance, after, reply);
            }
            Message::Behind { boot: instance, head } => {
                self.fetch_snapshot(from.instance, instance, head);
            }
            Message::PageRequest { boot: instance, after } => {
                self.handle_page_request(instance, after.as_ref(), reply);
            }
            // `Page` and `Joining` are valid only in a sync response, whose handler processes them
            // separately.
            Message::Page { .. } | Message::Joining => {}
        }
    }

    /// Returns the highest generation that this node accepts in a member record.
    ///
    /// The limit grows with uptime. A node that finds a higher generation under its own node ID
    /// adopts that generation plus one, which a fixed limit could reject.
    pub(super) fn max_generation(&self) -> u64 {
        let up = self.now().since(self.started_at).as_millis();
        let up = u64::try_from(up).unwrap_or(u64::MAX);
        let now = self.settings.generation.max(EARLIEST_CLOCK).saturating_add(up);
        now.saturating_add(CLOCK_SKEW_MAX).min(COUNTER_MAX - 2)
    }

    fn handle_ping(
        &mut self,
        from: Source,
        seq: u64,
        target: InstanceId,
        reply: &mut PacketBuilder,
    ) {
        self.prepend_clock(reply, seq);
        let ours = target == self.local_member.boot;
        let known = self.members.get(from.instance).is_some();
        if !ours || !known {
            self.append(reply, &Message::Member(self.local_member.clone()));
        }
        if ours || target == InstanceId(0) {
            self.append(reply, &Message::Ack { seq });
        }
        if !known {
            self.append(reply, &Message::MemberRequest(from.instance));
        }
    }

    fn handle_member_request(&mut self, instance: InstanceId, reply: &mut PacketBuilder) {
        let known = self.members.get(instance).map(|known| &known.member);
        let live = known.filter(|member| member.state.is_live());
        let member =
            if instance == self.local_member.boot { Some(&self.local_member) } else { live };
        if let Some(member) = member.cloned() {
            self.append(reply, &Message::Member(member));
        }
    }

    /// Starts a packet for the node `to`. The packet is sent as UDP datagrams if `addr` is given,
    /// and otherwise becomes the body of a sync request or response.
    pub(super) fn start_packet(
        &mut self,
        to: InstanceId,
        addr: Option<SocketAddr>,
    ) -> PacketBuilder {
        let mut bytes = BytesMut::with_capacity(PACKET_BYTES);
        let sealed = self.cipher.is_some() && addr.is_some();
        if sealed {
            wire::put_inside(self.local_member.boot, &mut bytes);
        } else {
            Envelope { cluster: &self.settings.cluster, from: self.local_member.boot }
                .put(&mut bytes);
        }
        let max_bytes = match addr {
            Some(_) if sealed => DATAGRAM_MAX - seal::OVERHEAD,
            Some(_) => DATAGRAM_MAX,
            None => super::SYNC_BYTES_MAX,
        };
        PacketBuilder {
            to,
            encrypted_for: to,
            addr,
            header_len: bytes.len(),
            bytes,
            max_bytes,
            datagrams_remaining: REPLY_DATAGRAMS,
            full_scans_remaining: FULL_SCANS_PER_PACKET,
        }
    }

    /// Adds this node's wall-clock time to a reply that has no messages yet.
    pub(super) fn prepend_clock(&self, reply: &mut PacketBuilder, seq: u64) {
        if let Some(unix_time) = self.unix_time.filter(|_| reply.is_empty()) {
            wire::put_clock(seq, unix_time, &mut reply.bytes);
        }
    }

    /// Sends `messages` to one node over UDP.
    pub(super) fn send_messages(&mut self, to: InstanceId, addr: SocketAddr, messages: &[Message]) {
        let mut packet = self.start_packet(to, Some(addr));
        for message in messages {
            self.append(&mut packet, message);
        }
        self.send(packet);
    }

    /// Appends a message to a packet. If a datagram is full, sends it and starts another. A message
    /// that still does not fit is dropped, which the protocol treats as packet loss.
    pub(super) fn append(&mut self, packet: &mut PacketBuilder, message: &Message) {
        let before = packet.bytes.len();
        message.put(&mut packet.bytes);
        if packet.bytes.len() <= packet.max_bytes {
            return;
        }
        let Some(addr) = packet.addr else { return packet.bytes.truncate(before) };
        let tail = packet.bytes.split_off(before);
        if before == packet.header_len || packet.datagrams_remaining == 0 {
            return;
        }
        packet.datagrams_remaining -= 1;
        let mut next = BytesMut::from(packet.bytes.get(..packet.header_len).unwrap_or_default());
        next.extend_from_slice(&tail);
        let full = core::mem::replace(&mut packet.bytes, next);
        self.send_datagram(addr, packet.encrypted_for, full);
        if packet.bytes.len() > packet.max_bytes {
            packet.bytes.truncate(packet.header_len);
        }
    }

    /// Sends the packet's last datagram, with piggybacked membership updates, unless it is empty.
    pub(super) fn send(&mut self, packet: PacketBuilder) {
        if !packet.is_empty() {
            self.send_with_updates(packet);
        }
    }

    /// Piggybacks membership updates on a datagram and sends it, even if it has no other messages.
    pub(super) fn send_with_updates(&mut self, mut packet: PacketBuilder) {
        let Some(addr) = packet.addr else { return };
        self.piggyback_updates(&mut packet);
        if !packet.is_empty() {
            self.send_datagram(addr, packet.encrypted_for, packet.bytes);
        }
    }

    /// Piggybacks membership updates on a packet. If this node has recorded the recipient as
    /// suspect, dead or departed, that record comes first, so that the recipient can refute it
    /// (Lifeguard's buddy system). Only live recipients get the other queued updates.
    pub(super) fn piggyback_updates(&mut self, packet: &mut PacketBuilder) {
        let stored = self.members.record_of_instance(packet.to);
        if let Some(stored) = stored.filter(|stored| stored.state >= State::Suspect) {
            let claim = StateUpdate {
                boot: packet.to,
                incarnation: stored.incarnation,
                state: stored.state,
                by: self.local_member.boot,
            };
            let before = packet.bytes.len();
            Message::StateUpdate(claim).put(&mut packet.bytes);
            if packet.bytes.len() > packet.max_bytes {
                packet.bytes.truncate(before);
            }
        }
        if self.members.is_live(packet.to) && !self.rumors.is_empty() {
            let times = self.retransmit_limit();
            let capacity = packet.free_bytes().min(RUMORS_BYTES);
            self.rumors.piggyback(self.clock.now(), &mut packet.bytes, capacity, times);
        }
    }

    fn send_datagram(&mut self, to: SocketAddr, recipient: InstanceId, bytes: BytesMut) {
        let bytes = match &mut self.cipher {
            Some(seal) => seal.seal(recipient, &bytes),
            None => bytes.freeze(),
        };
        self.counters.sent += 1;
        self.counters.sent_bytes += to_u64(bytes.len());
        self.push_action(Action::Datagram { to, bytes });
    }

    /// Returns how many times each update is transmitted. The count grows with the logarithm of the
    /// cluster size (SWIM, section 4.1) and is at least eight. With four transmissions among nine
    /// nodes, one update in a hundred would miss a node.
    pub(super) fn retransmit_limit(&self) -> u64 {
        4 * super::log10::decimal_digits(self.cluster_size()).max(2)
    }
}

/// The start of 2026, in milliseconds since the Unix epoch. A clock that reads earlier is wrong.
const EARLIEST_CLOCK: u64 = 1_767_225_600_000;
/// How far another node's clock may be ahead before its member record is rejected: thirty years, in
/// milliseconds.
const CLOCK_SKEW_MAX: u64 = 946_728_000_000;
/// The upper limit on a node's initial generation (its start time in milliseconds since the Unix
/// epoch). Every node accepts generations up to this value, even if its own clock is wrong.
pub const GENERATION_MAX: u64 = EARLIEST_CLOCK + CLOCK_SKEW_MAX;
/// The minimum interval between two [`Action::Unopened`] reports of undecryptable datagrams.
pub const QUIET: Duration = Duration::from_mins(1);
/// The maximum number of outdated nodes that are remembered. A forgotten node is refused again when
/// its record next arrives.
const OUTDATED_NODES_MAX: usize = 256;
/// The initial capacity of a packet buffer, in bytes: slightly more than a ping or an ack needs.
const PACKET_BYTES: usize = 96;
/// The maximum number of datagrams in a reply, not counting the first.
const REPLY_DATAGRAMS: usize = 16;
/// The maximum number of responses to one packet that may scan the whole membership table.
const FULL_SCANS_PER_PACKET: u8 = 2;
/// The maximum bytes of membership updates that are piggybacked on a packet. This is enough for the
/// largest `Member` message.
const RUMORS_BYTES: usize = 660;
