//! Sync requests: gossip over TCP, for payloads too large for a datagram and for members that UDP
//! does not reach.

use super::hear::{PacketBuilder, Source};
use super::machine::{Action, Key, Machine, Missed};
use super::wire::{self, Message};
use crate::id::{AskId, Boot};
use bytes::Bytes;
use core::net::SocketAddr;

/// The purpose of a sync request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Consult {
    /// Checks that a member is alive, or compares state with it for anti-entropy.
    Compare,
    /// Fetches a member's state for the initial sync.
    Join,
    /// Fetches part of a snapshot of the given member's log.
    Fetch(Boot),
    /// Finds out which instance is at an address.
    Identify,
    /// Announces that this node is leaving.
    Farewell,
    /// Follows up on a sync response. Holds the number of further follow-ups allowed.
    More(u8),
}

/// A sync request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Open {
    of: Boot,
    addr: SocketAddr,
    why: Consult,
}

impl Machine {
    /// Sends a packet to a member as a sync request. Returns `None` if the member is unknown or too
    /// many requests are in flight.
    pub(super) fn consult(&mut self, packet: PacketBuilder, why: Consult) -> Option<AskId> {
        let of = packet.to;
        let addr = self.members.get(of)?.member.addr;
        self.consult_at(packet, addr, why)
    }

    fn consult_at(
        &mut self,
        packet: PacketBuilder,
        addr: SocketAddr,
        why: Consult,
    ) -> Option<AskId> {
        if self.consults.len() >= CONSULTS {
            return None;
        }
        self.asked += 1;
        let (ask, to) = (AskId(self.asked), packet.to);
        self.consults.insert(ask, Open { of: to, addr, why });
        self.after(Key::Consult(ask), self.settings.pace.consult);
        let bytes = packet.into_bytes();
        self.act(Action::Consult { ask, to, addr, bytes });
        Some(ask)
    }

    /// Pings a member over TCP, in case UDP is blocked.
    pub(super) fn consult_ping(&mut self, boot: Boot, addr: SocketAddr) -> Option<AskId> {
        let mut packet = self.packet(boot, None);
        // The sequence number is unused, because any response proves that the member is alive.
        self.say(&mut packet, &Message::Ping { seq: 0, target: boot });
        self.add_news(&mut packet);
        self.consult_at(packet, addr, Consult::Compare)
    }

    /// Sends a discovery ping to an address over TCP. This works when UDP is blocked, and a failed
    /// handshake reveals mismatched cluster keys.
    pub(super) fn consult_anyone(&mut self, addr: SocketAddr) {
        let mut packet = self.packet(Boot(0), None);
        self.say(&mut packet, &Message::Member(self.me.clone()));
        self.say(&mut packet, &Message::Ping { seq: 0, target: Boot(0) });
        self.consult_at(packet, addr, Consult::Identify);
    }

    /// Handles an incoming sync request. Always responds, so that the requester need not time out.
    pub(super) fn consulted(&mut self, ask: AskId, bytes: &[u8]) {
        // A requester from another cluster gets only the header, which has this cluster's name.
        let mut reply = self.packet(Boot(0), None);
        if let Some((boot, messages)) = self.open(bytes) {
            reply = self.packet(boot, None);
            self.hear(Source { boot, addr: None, ours: true }, messages, &mut reply);
            self.add_news(&mut reply);
        }
        self.act(Action::Answer { ask, bytes: reply.into_bytes() });
    }

    /// Handles the response to a sync request, or its failure if `answer` is `None`.
    pub(super) fn answered(&mut self, ask: AskId, answer: Option<&Bytes>) {
        let Some(Open { of, addr, why }) = self.consults.remove(&ask) else { return };
        self.agenda.forget(Key::Consult(ask));
        if let (Consult::Identify, Some(bytes)) = (why, answer) {
            self.look_who_answers(addr, bytes);
        }
        let meant = |boot: Boot| boot == of || why == Consult::Identify;
        // Treat an empty response as a failure: a node of this cluster always sends a header.
        let said = answer.filter(|bytes| !bytes.is_empty());
        let answer = said.and_then(|bytes| self.open(bytes)).filter(|(boot, _)| meant(*boot));
        if let Consult::Fetch(boot) = why {
            let messages = answer.into_iter().flat_map(|(_, messages)| messages);
            return self.fetch_heard(ask, boot, messages.filter_map(Result::ok));
        }
        let Some((of, messages)) = answer else {
            if why == Consult::Join {
                self.join_failed();
            }
            return;
        };
        if why == Consult::Farewell {
            return self.heard_farewell(of);
        }
        self.reached_by_consultation(of, ask);
        let told = (why == Consult::Join).then(|| messages.clone());
        let source = Source { boot: of, addr: None, ours: true };
        let mut reply = self.packet(of, None);
        let missing = self.begin_to_catch_up(why);
        self.hear(source, messages, &mut reply);
        if let Some(messages) = told {
            self.told(of, messages);
        }
        if why == Consult::Identify {
            self.found(source);
        }
        let came = self.want_the_rest(missing, &mut reply);
        self.go_on(reply, why, came);
    }

    /// Reports [`Action::Missed`] if a sync response came from another cluster or from this node.
    fn look_who_answers(&mut self, addr: SocketAddr, bytes: &[u8]) {
        let Ok((envelope, _)) = wire::open(bytes) else { return };
        let why = if envelope.cluster != self.settings.cluster {
            Missed::Stranger(envelope.cluster.into())
        } else if envelope.from == self.me.boot {
            Missed::Oneself
        } else {
            return;
        };
        self.act(Action::Missed { addr, why });
    }

    /// Sends a nonempty `reply` as a follow-up sync request, up to a limited number of times. A
    /// response that advanced the initial sync does not count toward the limit.
    fn go_on(&mut self, reply: PacketBuilder, why: Consult, came: bool) {
        let times = match why {
            Consult::More(times) if came => times.saturating_add(1),
            Consult::Compare | Consult::Join | Consult::Identify => FOLLOW_UPS,
            Consult::More(times) => times,
            Consult::Fetch(_) | Consult::Farewell => 0,
        };
        if let Some(left) = times.checked_sub(1)
            && !reply.is_empty()
        {
            self.consult(reply, Consult::More(left));
        }
    }
}

/// The maximum number of sync requests in flight.
pub(super) const CONSULTS: usize = 64;
/// The maximum number of follow-ups to one sync request.
const FOLLOW_UPS: u8 = 4;
