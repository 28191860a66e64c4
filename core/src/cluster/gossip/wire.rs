//! Gossip messages and their wire encoding, as defined in `spec/gossip.md`.

use super::directory::Op;
use super::fields::{
    PutFields as _, parse_endpoint, read_address, read_counter, read_fixed_u64, read_instance_id,
    read_instance_id_or_any, read_member, read_ops, read_state,
};
use super::member::{Member, State};
use super::page;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::{self, Cursor};
use crate::routing::EndpointId;
use bytes::{BufMut as _, BytesMut};

/// The error returned when a node ID or a gossip message cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed gossip data")]
pub struct Malformed;

/// A gossip protocol message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Requests an `Ack` from the target (SWIM's ping).
    Ping {
        /// The sequence number, which the `Ack` echoes.
        seq: u64,
        /// The instance ID of the node that should respond. `InstanceId(0)` matches any receiver.
        target: InstanceId,
    },
    /// Acknowledges a `Ping`, or reports that the target of a `PingReq` responded.
    Ack {
        /// The sequence number of the `Ping` or `PingReq`.
        seq: u64,
    },
    /// Requests an indirect probe: the receiver pings the target for the sender (SWIM's ping-req).
    PingReq {
        /// The requester's sequence number, which the `Ack` or `Nack` echoes.
        seq: u64,
        /// The instance ID of the node to ping.
        target: InstanceId,
        /// The target's gossip address.
        addr: SocketAddr,
    },
    /// Reports that the target of a `PingReq` did not respond in time (Lifeguard's nack).
    Nack {
        /// The sequence number of the `PingReq`.
        seq: u64,
    },
    /// The full record of a member.
    Member(Member),
    /// A state update for a known member (SWIM's alive, suspect and confirm).
    StateUpdate(StateUpdate),
    /// Requests the `Member` record of the node with this instance ID.
    MemberRequest(InstanceId),
    /// The anti-entropy digest: a hash of the sender's list of live nodes and its position in each
    /// node's endpoint log.
    Digest(u64),
    /// The sender's view of live nodes: each node's incarnation number and the last sequence number
    /// (head) of its endpoint log.
    Heads {
        /// Whether the list covers all live nodes, the most recently changed ones, or an arbitrary
        /// subset.
        scope: Scope,
        /// One entry per member.
        heads: Vec<Head>,
    },
    /// Consecutive entries (ops) from a node's endpoint log.
    Ops {
        /// The instance ID of the node that owns the log.
        boot: InstanceId,
        /// The sequence number of the first log entry.
        first: u64,
        /// The log entries, in order.
        ops: Vec<Op>,
    },
    /// Requests entries from a node's endpoint log.
    OpsRequest {
        /// The instance ID of the node that owns the log.
        boot: InstanceId,
        /// Only log entries after this sequence number are requested.
        after: u64,
    },
    /// Reports that the requested log entries are no longer retained, so the requester needs a
    /// snapshot.
    Behind {
        /// The instance ID of the node that owns the log.
        boot: InstanceId,
        /// The sequence number of the last log entry that the sender has.
        head: u64,
    },
    /// Requests one page of a snapshot of a member's endpoints.
    PageRequest {
        /// The instance ID of the node that serves the endpoints.
        boot: InstanceId,
        /// The page starts after this endpoint, or at the beginning if `None`.
        after: Option<EndpointId>,
    },
    /// One page of a snapshot of a member's endpoints.
    Page {
        /// The instance ID of the node that serves the endpoints.
        boot: InstanceId,
        /// The sequence number of the last log entry that was applied when the page was read.
        head: u64,
        /// Whether this is the last page.
        last: bool,
        /// The endpoints and their weights, sorted by name.
        entries: Vec<Op>,
    },
    /// Reports that the sender has not finished its initial sync, so its state may be incomplete.
    Joining,
}

/// A state update: one node's claim about the state of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateUpdate {
    /// The member that the update is about.
    pub boot: InstanceId,
    /// The incarnation number to which the update applies.
    pub incarnation: u64,
    /// The claimed state.
    pub state: State,
    /// The node that makes the claim.
    pub by: InstanceId,
}

/// Which of the sender's live members a [`Message::Heads`] lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// An arbitrary subset of the live members.
    Some,
    /// All live members.
    All,
    /// The most recently changed nodes, in response to an anti-entropy digest (`Digest`) that did not
    /// match. A receiver that finds no difference in this list follows up with a full sync over
    /// TCP.
    Latest,
}

impl Scope {
    const ALL: [Self; 3] = [Self::Some, Self::All, Self::Latest];

    const fn to_byte(self) -> u8 {
        match self {
            Self::Some => 0,
            Self::All => 1,
            Self::Latest => 2,
        }
    }
}

/// A member's incarnation number and log position, as known to the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// The member's instance ID.
    pub boot: InstanceId,
    /// The member's incarnation number.
    pub incarnation: u64,
    /// The sequence number of the last entry in the member's endpoint log.
    pub head: u64,
}

/// The packet header, which precedes the messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias = "PacketHeader")]
pub struct Envelope<'a> {
    /// The cluster name.
    pub cluster: &'a str,
    /// The sender's instance ID.
    pub from: InstanceId,
}

impl Envelope<'_> {
    /// Appends the header of an unencrypted datagram, a sync request or a sync response.
    pub fn put(&self, out: &mut BytesMut) {
        out.put_byte(VERSION).put_text(self.cluster).put_fixed_u64(self.from.0);
    }
}

/// Parses the packet header and returns it with an iterator over the messages that follow.
pub fn open(bytes: &[u8]) -> Result<(Envelope<'_>, Messages<'_>), Malformed> {
    let mut cursor = Cursor::new(bytes);
    if cursor.read_u8()? != VERSION {
        return Err(Malformed);
    }
    let cluster = core::str::from_utf8(cursor.read_length_prefixed()?).map_err(|_| Malformed)?;
    if cluster.is_empty() || cluster.len() > CLUSTER_MAX {
        return Err(Malformed);
    }
    let from = read_instance_id(&mut cursor)?;
    Ok((Envelope { cluster, from }, Messages(cursor)))
}

/// Appends the header of a datagram that will be encrypted. This header omits the cluster name,
/// which the encryption authenticates as associated data.
pub fn put_inside(from: InstanceId, out: &mut BytesMut) {
    out.put_u64(from.0);
}

/// Parses a decrypted datagram into the sender's instance ID and an iterator over the messages.
pub fn inside(bytes: &[u8]) -> Result<(InstanceId, Messages<'_>), Malformed> {
    let mut cursor = Cursor::new(bytes);
    let from = read_instance_id(&mut cursor)?;
    Ok((from, Messages(cursor)))
}

/// Appends a Clock message, which [`Messages::clock`] reads.
pub(super) fn put_clock(seq: u64, unix_time: UnixTime, out: &mut BytesMut) {
    let mut payload = BytesMut::new();
    payload.put_varint(seq).put_varint(unix_time.as_unix());
    varint::put_length_prefixed(out.put_byte(CLOCK_MESSAGE_TYPE), &payload);
}

/// An iterator over the messages of a packet. It skips unknown message types, and ends with an
/// error at the first malformed message.
#[derive(Clone)]
pub struct Messages<'a>(Cursor<'a>);

impl Iterator for Messages<'_> {
    type Item = Result<Message, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            let read = self.decode_next();
            if read.is_err() {
                self.0 = Cursor::new(&[]);
            }
            if let Some(message) = read.transpose() {
                return Some(message);
            }
        }
        None
    }
}

impl Messages<'_> {
    /// Returns the sequence number and the time of the next message, if it is a valid Clock.
    pub(super) fn clock(&self) -> Option<(u64, UnixTime)> {
        let Self(mut cursor) = self.clone();
        cursor.read_u8().ok().filter(|kind| *kind == CLOCK_MESSAGE_TYPE)?;
        let mut payload = Cursor::new(cursor.read_length_prefixed().ok()?);
        Some((payload.read_varint().ok()?, UnixTime::from_unix(payload.read_varint().ok()?)))
    }

    fn decode_next(&mut self) -> Result<Option<Message>, Malformed> {
        let kind = self.0.read_u8()?;
        let mut payload = Cursor::new(self.0.read_length_prefixed()?);
        let message = Message::read(kind, &mut payload)?;
        if message.is_some() {
            payload.finish()?;
        }
        Ok(message)
    }
}

impl Message {
    /// Appends the encoded message to `out`.
    pub fn put(&self, out: &mut BytesMut) {
        let start = out.len();
        // Reserve one byte for the type and one for the length, which is enough for most messages.
        // For a longer message, the header is rewritten once the size is known.
        out.put_u16(0);
        let kind = self.put_payload(out);
        let size = out.len() - start - SHORT_HEADER_BYTES;
        match (out.get_mut(start..start + SHORT_HEADER_BYTES), u8::try_from(size)) {
            (Some(head), Ok(short)) if short < SHORT_PAYLOAD_LIMIT => {
                head.copy_from_slice(&[kind, short]);
            }
            _ => {
                let payload = out.split_off(start + SHORT_HEADER_BYTES);
                out.truncate(start);
                out.put_u8(kind);
                varint::put_length_prefixed(out, &payload);
            }
        }
    }

    /// Appends the message's payload and returns its type code.
    fn put_payload(&self, out: &mut BytesMut) -> u8 {
        let (kind, _) = match self {
            Self::Ping { seq, target } => (1, out.put_varint(*seq).put_fixed_u64(target.0)),
            Self::Ack { seq } => (2, out.put_varint(*seq)),
            Self::PingReq { seq, target, addr } => {
                (3, out.put_varint(*seq).put_fixed_u64(target.0).put_address(addr))
            }
            Self::Nack { seq } => (4, out.put_varint(*seq)),
            Self::Member(member) => (5, out.put_member(member)),
            Self::StateUpdate(StateUpdate { boot: instance, incarnation, state, by }) => (
                6,
                out.put_fixed_u64(instance.0)
                    .put_varint(*incarnation)
                    .put_byte(state.byte())
                    .put_fixed_u64(by.0),
            ),
            Self::MemberRequest(instance) => (7, out.put_fixed_u64(instance.0)),
            Self::Digest(hash) => (8, out.put_fixed_u64(*hash)),
            Self::Heads { scope, heads } => {
                let out = heads.iter().fold(out.put_byte(scope.to_byte()), |out, head| {
                    out.put_fixed_u64(head.boot.0)
                        .put_varint(head.incarnation)
                        .put_varint(head.head)
                });
                (9, out)
            }
            Self::Ops { boot: instance, first, ops } => {
                (10, out.put_fixed_u64(instance.0).put_varint(*first).put_ops(ops))
            }
            Self::OpsRequest { boot: instance, after } => {
                (11, out.put_fixed_u64(instance.0).put_varint(*after))
            }
            Self::Behind { boot: instance, head } => {
                (12, out.put_fixed_u64(instance.0).put_varint(*head))
            }
            Self::PageRequest { boot: instance, after } => (
                13,
                out.put_fixed_u64(instance.0)
                    .put_text(after.as_ref().map_or("", EndpointId::as_str)),
            ),
            Self::Page { boot: instance, head, last, entries } => {
                page::encode(
                    out.put_fixed_u64(instance.0).put_varint(*head).put_byte(u8::from(*last)),
                    entries,
                );
                (14, out)
            }
            Self::Joining => (15, out),
        };
        kind
    }

    /// Parses the payload of a message of type `kind`. Returns `None` for an unknown type.
    fn read(kind: u8, from: &mut Cursor<'_>) -> Result<Option<Self>, Malformed> {
        Ok(Some(match kind {
            1 => Self::Ping { seq: from.read_varint()?, target: read_instance_id_or_any(from)? },
            2 => Self::Ack { seq: from.read_varint()? },
            3 => Self::PingReq {
                seq: from.read_varint()?,
                target: read_instance_id(from)?,
                addr: read_address(from)?,
            },
            4 => Self::Nack { seq: from.read_varint()? },
            5 => Self::Member(read_member(from)?),
            6 => Self::StateUpdate(StateUpdate {
                boot: read_instance_id(from)?,
                incarnation: read_counter(from)?,
                state: read_state(from)?,
                by: read_instance_id(from)?,
            }),
            7 => Self::MemberRequest(read_instance_id(from)?),
            8 => Self::Digest(read_fixed_u64(from)?),
            9 => {
                let byte = from.read_u8()?;
                let known = Scope::ALL.into_iter().find(|scope| scope.to_byte() == byte);
                let scope = known.ok_or(Malformed)?;
                let mut heads = Vec::new();
                while !from.is_empty() {
                    let instance = read_instance_id(from)?;
                    let incarnation = read_counter(from)?;
                    heads.push(Head { boot: instance, incarnation, head: read_counter(from)? });
                }
                Self::Heads { scope, heads }
            }
            10 => {
                let instance = read_instance_id(from)?;
                let first = read_counter(from)?;
                let ops = read_ops(from)?;
                let end = first.saturating_add(varint::to_u64(ops.len()));
                if first == 0 || end > COUNTER_MAX {
                    return Err(Malformed);
                }
                Self::Ops { boot: instance, first, ops }
            }
            11 => Self::OpsRequest { boot: read_instance_id(from)?, after: read_counter(from)? },
            12 => Self::Behind { boot: read_instance_id(from)?, head: read_counter(from)? },
            13 => {
                let instance = read_instance_id(from)?;
                let name = from.read_length_prefixed()?;
                let after = (!name.is_empty()).then(|| parse_endpoint(name)).transpose()?;
                Self::PageRequest { boot: instance, after }
            }
            14 => Self::Page {
                boot: read_instance_id(from)?,
                head: read_counter(from)?,
                last: from.read_bool()?,
                entries: page::read(from)?,
            },
            15 => Self::Joining,
            _ => return Ok(None),
        }))
    }
}

impl From<crate::basics::reason::Reason> for Malformed {
    fn from(_: crate::basics::reason::Reason) -> Self {
        Self
    }
}

/// The type of a Clock message.
const CLOCK_MESSAGE_TYPE: u8 = 17;
/// The header size in bytes of a short message: one byte for the type and one for the length.
const SHORT_HEADER_BYTES: usize = 2;
/// The exclusive limit on payload lengths that fit in a one-byte varint.
const SHORT_PAYLOAD_LIMIT: u8 = 0x40;
/// The gossip protocol version.
pub const VERSION: u8 = 1;
/// The exclusive limit on generations (node start times), incarnation numbers and log sequence
/// numbers. It is far below the varint maximum, so incrementing them cannot overflow.
pub(super) const COUNTER_MAX: u64 = 1 << 60;
/// The maximum length of a cluster name, in bytes.
pub(super) const CLUSTER_MAX: usize = 64;
