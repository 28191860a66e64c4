//! Sync requests: gossip over TCP, for payloads too large for a datagram and for members that UDP
//! does not reach.

use super::dispatch::{PacketBuilder, Source};
use super::machine::{Action, Machine, TimerKey, UnexpectedPeer};
use super::wire::{self, Message};
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::time::Instant;
use bytes::Bytes;
use core::net::SocketAddr;

/// The purpose of a sync request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncPurpose {
    /// Checks that a member is alive, or compares state with it for anti-entropy.
    AntiEntropy,
    /// Fetches a member's state for the initial sync.
    Join,
    /// Fetches part of a snapshot of the endpoints that the given node serves.
    Fetch(InstanceId),
    /// Discovers which node, if any, is listening at an address.
    Identify,
    /// Announces that this node is leaving.
    Leave,
    /// Sends the messages that an earlier sync response made necessary, such as requests for
    /// missing log entries. Holds the number of further follow-up requests allowed.
    FollowUp(u8),
}

/// A sync request (a gossip packet sent over TCP) that awaits its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingSync {
    peer: InstanceId,
    addr: SocketAddr,
    purpose: SyncPurpose,
    sent_at: Instant,
}

impl Machine {
    /// Sends a packet to a member as a sync request. Returns `None` if the member is unknown or too
    /// many requests are in flight.
    pub(super) fn send_sync(
        &mut self,
        packet: PacketBuilder,
        purpose: SyncPurpose,
    ) -> Option<QueryId> {
        let peer = packet.to;
        let addr = self.members.get(peer)?.member.addr;
        self.send_sync_to(packet, addr, purpose)
    }

    fn send_sync_to(
        &mut self,
        packet: PacketBuilder,
        addr: SocketAddr,
        purpose: SyncPurpose,
    ) -> Option<QueryId> {
        if self.pending_syncs.len() >= SYNCS_MAX {
            return None;
        }
        self.last_sync_id += 1;
        let ask = QueryId(self.last_sync_id);
        let to = packet.to;
        self.pending_syncs
            .insert(ask, PendingSync { peer: to, addr, purpose, sent_at: self.now() });
        self.set_timer_after(TimerKey::SyncTimeout(ask), self.settings.timing.sync_timeout);
        let bytes = packet.into_bytes();
        self.push_action(Action::Consult { ask, to, addr, bytes });
        Some(ask)
    }

    /// Pings a member over TCP, in case UDP is blocked.
    pub(super) fn ping_over_tcp(
        &mut self,
        instance: InstanceId,
        addr: SocketAddr,
    ) -> Option<QueryId> {
        let mut packet = self.start_packet(instance, None);
        // The sequence number is unused, because any response proves that the member is alive.
        self.append(&mut packet, &Message::Ping { seq: 0, target: instance });
        self.piggyback_updates(&mut packet);
        self.send_sync_to(packet, addr, SyncPurpose::AntiEntropy)
    }

    /// Pings an address over TCP to discover which node is there. Unlike a UDP ping, this works
    /// when UDP is blocked, and a failed handshake reveals mismatched cluster keys.
    pub(super) fn identify_over_tcp(&mut self, addr: SocketAddr) {
        let mut packet = self.start_packet(InstanceId(0), None);
        self.append(&mut packet, &Message::Member(self.local_member.clone()));
        self.append(&mut packet, &Message::Ping { seq: 0, target: InstanceId(0) });
        self.send_sync_to(packet, addr, SyncPurpose::Identify);
    }

    /// Handles an incoming sync request. Always responds, so that the requester need not time out.
    pub(super) fn handle_sync_request(&mut self, ask: QueryId, bytes: &[u8]) {
        // A requester from another cluster gets only the packet header, which contains this
        // cluster's name.
        let mut reply = self.start_packet(InstanceId(0), None);
        if let Some((instance, messages)) = self.parse_packet(bytes) {
            reply = self.start_packet(instance, None);
            self.prepend_clock(&mut reply, 0);
            self.handle_messages(
                Source { instance, addr: None, is_for_this_instance: true },
                messages,
                &mut reply,
            );
            self.piggyback_updates(&mut reply);
        }
        self.push_action(Action::Answer { ask, bytes: reply.into_bytes() });
    }

    /// Handles the response to a sync request, or its failure if `answer` is `None`.
    pub(super) fn handle_sync_response(&mut self, ask: QueryId, answer: Option<&Bytes>) {
        let Some(PendingSync { peer, addr, purpose, sent_at }) = self.pending_syncs.remove(&ask)
        else {
            return;
        };
        self.timers.forget(TimerKey::SyncTimeout(ask));
        if let (SyncPurpose::Identify, Some(bytes)) = (purpose, answer) {
            self.check_responder(addr, bytes);
        }
        let is_expected =
            |instance: InstanceId| instance == peer || purpose == SyncPurpose::Identify;
        // Treat an empty response as a failure: a node of this cluster always sends a header.
        let body = answer.filter(|bytes| !bytes.is_empty());
        let answer = body
            .and_then(|bytes| self.parse_packet(bytes))
            .filter(|(instance, _)| is_expected(*instance));
        if let SyncPurpose::Fetch(instance) = purpose {
            let messages = answer.into_iter().flat_map(|(_, messages)| messages);
            return self.handle_fetch_response(ask, instance, messages.filter_map(Result::ok));
        }
        let Some((peer, messages)) = answer else {
            if purpose == SyncPurpose::Join {
                self.on_join_failed();
            }
            return;
        };
        if purpose == SyncPurpose::Leave {
            return self.handle_leave_ack(peer);
        }
        self.probe_succeeded_over_tcp(peer, ask);
        let join_messages = (purpose == SyncPurpose::Join).then(|| messages.clone());
        let source = Source { instance: peer, addr: None, is_for_this_instance: true };
        let mut reply = self.start_packet(peer, None);
        let missing = self.prepare_catch_up(purpose);
        let clock = messages.clock();
        self.handle_messages(source, messages, &mut reply);
        if let Some((_, unix_time)) = clock {
            self.record_clock(peer, sent_at, unix_time);
        }
        if let Some(messages) = join_messages {
            self.handle_join_response(peer, messages);
        }
        if purpose == SyncPurpose::Identify {
            self.handle_discovery_ack(source, addr);
        }
        let progressed = self.request_remaining_ops(missing, &mut reply);
        self.send_follow_up(reply, purpose, progressed);
    }

    /// Reports [`Action::Missed`] if a sync response came from another cluster or from this node.
    fn check_responder(&mut self, addr: SocketAddr, bytes: &[u8]) {
        let Ok((envelope, _)) = wire::open(bytes) else { return };
        let why = if envelope.cluster != self.settings.cluster {
            UnexpectedPeer::Stranger(envelope.cluster.into())
        } else if envelope.from == self.local_member.boot {
            self.on_address_identified(addr, envelope.from);
            UnexpectedPeer::Oneself
        } else {
            return;
        };
        self.push_action(Action::Missed { addr, why });
    }

    /// Sends the messages in `reply`, if any, as a follow-up sync request to the node that
    /// responded. The number of consecutive follow-ups is limited, but a response that advanced the
    /// initial sync does not count toward the limit.
    fn send_follow_up(&mut self, reply: PacketBuilder, purpose: SyncPurpose, progressed: bool) {
        let times = match purpose {
            SyncPurpose::FollowUp(times) if progressed => times.saturating_add(1),
            SyncPurpose::AntiEntropy | SyncPurpose::Join | SyncPurpose::Identify => FOLLOW_UPS,
            SyncPurpose::FollowUp(times) => times,
            SyncPurpose::Fetch(_) | SyncPurpose::Leave => 0,
        };
        if let Some(left) = times.checked_sub(1)
            && !reply.is_empty()
        {
            self.send_sync(reply, SyncPurpose::FollowUp(left));
        }
    }
}

/// The maximum number of sync requests in flight.
pub(super) const SYNCS_MAX: usize = 64;
/// The maximum number of follow-up requests that one sync request can trigger, so that two nodes
/// cannot keep replying to each other forever.
const FOLLOW_UPS: u8 = 4;
