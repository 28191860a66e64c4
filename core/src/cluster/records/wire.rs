//! The messages that replicate records (`spec/records.md`).

use super::record::Record;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use crate::cluster::gossip::Malformed;

/// The state of a node's records, which the node advertises in its gossip directory.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Summary {
    /// The sequence number of the node's latest change.
    pub sequence: u64,
    /// A hash of the node's replicated records, independent of their order.
    pub digest: u64,
}

/// A request for the records that a node has changed after a sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// The instance whose sequence numbers `after_sequence` refers to.
    pub to: InstanceId,
    /// The sequence number up to which the requester has all changes.
    pub after_sequence: u64,
    /// Whether to leave out the history.
    pub skips_history: bool,
}

impl Request {
    /// Returns whether the body of a sync request is meant for records rather than for gossip.
    pub fn matches(body: &[u8]) -> bool {
        body.first() == Some(&PULL_TAG)
    }

    /// Encodes the request as the body of a sync request.
    pub fn encode(self) -> Bytes {
        let mut out = encode_header(PULL_TAG, self.to, self.after_sequence);
        out.extend(self.skips_history.then_some(SKIPS_HISTORY));
        out.into()
    }

    /// Decodes the body of a sync request.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let (to, after_sequence, mut rest) = decode_header(PULL_TAG, body)?;
        let skips_history = match rest.read_u8() {
            Ok(SKIPS_HISTORY) => true,
            Ok(_) => return Err(Malformed),
            Err(_) => false,
        };
        rest.finish()?;
        Ok(Self { to, after_sequence, skips_history })
    }
}

/// The response to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The instance that responds.
    pub from: InstanceId,
    /// The sequence number up to which the page contains all requested changes.
    pub up_to_sequence: u64,
    /// Whether the responder has no later changes.
    pub last: bool,
    /// The changed records.
    pub records: Vec<Record>,
}

impl Page {
    /// Encodes the page as the body of a sync response.
    pub fn encode(&self) -> Bytes {
        let mut out = encode_header(PULL_TAG, self.from, self.up_to_sequence);
        out.push(u8::from(self.last));
        self.records.iter().for_each(|record| record.encode(&mut out));
        out.into()
    }

    /// Decodes the body of a sync response.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let (from, up_to_sequence, mut rest) = decode_header(PULL_TAG, body)?;
        let last = rest.read_bool()?;
        Ok(Self { from, up_to_sequence, last, records: Record::decode_rest(rest)? })
    }
}

/// Records that a node sends to another node immediately after writing them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Push(pub Vec<Record>);

impl Push {
    /// Returns whether the body of a sync request is a push.
    pub fn matches(body: &[u8]) -> bool {
        body.first() == Some(&PUSH_TAG)
    }

    /// Encodes the push as the body of a sync request. An empty push is the response.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::from([PUSH_TAG]);
        self.0.iter().for_each(|record| record.encode(&mut out));
        out.into()
    }

    /// Decodes the body of a sync request.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        Record::decode_all(body.strip_prefix(&[PUSH_TAG]).ok_or(Malformed)?).map(Self)
    }
}

/// A request for the write lock to change managed objects. The response is a [`Page`] of objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteLockRequest {
    /// The instance that asks.
    pub from: InstanceId,
    /// The position in the queue. The lower instance ID goes first among equal tickets.
    pub ticket: u64,
    /// The instance whose sequence numbers `after_sequence` refers to.
    pub to: InstanceId,
    /// The sequence number up to which the requester has all objects.
    pub after_sequence: u64,
}

impl WriteLockRequest {
    /// Encodes the request as the body of a sync request.
    pub fn encode(self) -> Bytes {
        let mut out = encode_header(WRITE_LOCK_TAG, self.to, self.after_sequence);
        out.extend(self.from.0.to_be_bytes());
        varint::put(&mut out, self.ticket);
        out.into()
    }

    /// Decodes the body of a sync request.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let (to, after_sequence, mut rest) = decode_header(WRITE_LOCK_TAG, body)?;
        let from = InstanceId(u64::from_be_bytes(rest.read_array()?));
        let ticket = rest.read_varint()?;
        rest.finish()?;
        Ok(Self { from, ticket, to, after_sequence })
    }
}

fn encode_header(tag: u8, instance: InstanceId, sequence: u64) -> Vec<u8> {
    let mut out = Vec::from([tag]);
    out.extend(instance.0.to_be_bytes());
    varint::put(&mut out, sequence);
    out
}

fn decode_header(tag: u8, body: &[u8]) -> Result<(InstanceId, u64, Cursor<'_>), Malformed> {
    let mut rest = Cursor::new(body.strip_prefix(&[tag]).ok_or(Malformed)?);
    Ok((InstanceId(u64::from_be_bytes(rest.read_array()?)), rest.read_varint()?, rest))
}

/// The first byte of a request or page. Gossip packets start with 1, and sealed datagrams with 2.
const PULL_TAG: u8 = 3;
/// The first byte of a push.
const PUSH_TAG: u8 = 4;
/// The first byte of a request for the write lock.
const WRITE_LOCK_TAG: u8 = 5;
/// The optional last byte of a request.
const SKIPS_HISTORY: u8 = 0xff;
