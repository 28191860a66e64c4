//! The cluster state that a node publishes in its gossip directory.
//!
//! A directory maps names to weights, and the weight 0 removes a name. Everything but a route uses
//! a reserved name, which nodes that do not know it only relay.

mod advertisements;

pub use advertisements::DirectoryDecoder;

use super::last_members::DiskId;
use crate::basics::prelude::*;
use crate::basics::varint;
use crate::cluster::gossip::directory::Op;
use crate::cluster::records::Summary;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::replica::Replica;
use crate::routing::{Advertisement, Condition, EndpointId, Protocol, RouteKey};

/// A change to one entry of a node's directory. `None` and `false` remove the entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DirectoryEntry {
    /// The number of the node's tunnels for an endpoint, which gossip rounds down.
    Route(RouteKey, u32),
    /// What else the node advertises about its tunnels for an endpoint.
    Advertisement(RouteKey, Advertisement),
    /// This tenant has a tunnel for this plain name on the node (`spec/management.md`).
    PlainName(Arc<str>, String, bool),
    /// A machine serves a generated name through this node (`spec/precedence.md`).
    NameClaim(NameClaim, bool),
    /// This run is the newest of its machine among the node's tunnels for the routing key with this
    /// digest (`spec/precedence.md`).
    NewestRun(u128, AgentRun, bool),
    /// The node has a tunnel of this replica for the routing key with this digest
    /// (`spec/routing.md`).
    Replica(u128, Replica, Option<Condition>),
    /// The state of the node's records (`spec/records.md`).
    Records(Summary, bool),
    /// The node enforces managed objects (`spec/objects.md`).
    ObjectSupport(Option<ObjectSupport>),
    /// Whether the node has had the cluster's records (`spec/objects.md`).
    Bootstrap(Option<BootstrapStage>),
    /// The node stores its records on this disk (`spec/objects.md`).
    Disk(DiskId, bool),
}

/// The claim of a machine on a generated endpoint name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NameClaim {
    /// The digest of the routing key.
    pub(in crate::node) name: u128,
    pub(in crate::node) machine: u64,
}

/// What a node that enforces managed objects advertises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectSupport {
    /// The node has no objects.
    Empty,
    /// The node has objects, which a new node must receive before it admits anybody.
    InUse,
}

/// How far a starting node is in obtaining the cluster's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BootstrapStage {
    /// The node waits, and misses a seed or one of its last members.
    Searching,
    /// The node waits, and misses no other node.
    SeedsAnswered,
    /// The node has had the cluster's records, or has founded the cluster.
    Established,
}

impl DirectoryEntry {
    /// Returns the names and unrounded weights that make this change in the node's own directory.
    pub fn encode(self) -> Vec<(EndpointId, u32)> {
        let (endpoint, upstreams) = match self {
            Self::Route(key, tunnels) => (key.encode().into_owned(), tunnels),
            Self::Advertisement(key, advertisement) => {
                return advertisements::encode(&key, advertisement);
            }
            Self::PlainName(tenant, endpoint, is_set) => {
                (name(&[PLAIN_NAME_PREFIX, &tenant, ".", &endpoint]), is_set.into())
            }
            Self::Records(Summary { sequence, digest }, is_set) => {
                (name(&[RECORDS_PREFIX, &format!("{sequence:016x}.{digest:016x}")]), is_set.into())
            }
            Self::ObjectSupport(support) => {
                (name(&[OBJECT_SUPPORT_KEY]), encode_as_weight(&SUPPORT_LEVELS, support))
            }
            Self::NameClaim(claim, is_set) => {
                let text = format!("{:032x}.{:016x}", claim.name, claim.machine);
                (name(&[CLAIM_PREFIX, &text]), is_set.into())
            }
            Self::NewestRun(digest, run, is_set) => {
                (name(&[RUN_PREFIX, &format!("{digest:032x}.{run}")]), is_set.into())
            }
            Self::Replica(digest, replica, condition) => {
                let text = format!("{digest:032x}.{replica}");
                (name(&[REPLICA_PREFIX, &text]), encode_as_weight(&CONDITIONS, condition))
            }
            Self::Bootstrap(stage) => (name(&[BOOTSTRAP_KEY]), encode_as_weight(&STAGES, stage)),
            Self::Disk(disk, is_set) => (name(&[DISK_PREFIX, &disk.to_string()]), is_set.into()),
        };
        vec![(endpoint, upstreams)]
    }

    /// Decodes a change in another node's directory. Returns `None` for an unknown reserved name,
    /// and for a part of an advertisement, which needs a `DirectoryDecoder`.
    pub fn decode(Op { endpoint, weight }: Op) -> Option<Self> {
        let key = RouteKey::decode(endpoint);
        let index = usize::from(weight).checked_sub(1);
        let name = key.id.as_str();
        Some(if key.id.is_public() || key.protocol != Protocol::Http {
            Self::Route(key, weight.into())
        } else if let Some(rest) = name.strip_prefix(PLAIN_NAME_PREFIX) {
            let (tenant, endpoint) = rest.split_once('.')?;
            Self::PlainName(tenant.into(), endpoint.into(), weight > 0)
        } else if let Some(summary) = name.strip_prefix(RECORDS_PREFIX) {
            let (sequence, digest) = summary.split_once('.')?;
            let hex = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
            let sequence = hex(sequence).filter(|sequence| *sequence < varint::VALUE_LIMIT)?;
            Self::Records(Summary { sequence, digest: hex(digest)? }, weight > 0)
        } else if let Some(claim) = name.strip_prefix(CLAIM_PREFIX) {
            let (name, machine) = split_digest(claim)?;
            let machine = u64::from_str_radix(machine, 16).ok().filter(|_| machine.len() == 16)?;
            Self::NameClaim(NameClaim { name, machine }, weight > 0)
        } else if let Some(disk) = name.strip_prefix(DISK_PREFIX) {
            Self::Disk(DiskId::parse(disk)?, weight > 0)
        } else if let Some(rest) = name.strip_prefix(RUN_PREFIX) {
            let (digest, run) = split_digest(rest)?;
            Self::NewestRun(digest, AgentRun::parse(run)?, weight > 0)
        } else if let Some(rest) = name.strip_prefix(REPLICA_PREFIX) {
            let (digest, replica) = split_digest(rest)?;
            let condition = index.and_then(|at| CONDITIONS.get(at).copied());
            Self::Replica(digest, Replica::parse(replica.as_bytes())?, condition)
        } else if name == BOOTSTRAP_KEY {
            Self::Bootstrap(index.and_then(|at| STAGES.get(at).copied()))
        } else if name == OBJECT_SUPPORT_KEY {
            Self::ObjectSupport(
                index.map(|at| SUPPORT_LEVELS.get(at).copied().unwrap_or(ObjectSupport::InUse)),
            )
        } else {
            return None;
        })
    }
}

fn name(parts: &[&str]) -> EndpointId {
    parts.concat().parse().expect("the name is a valid ID")
}

/// Splits a name into the digest of a routing key, and the text that follows the digest.
fn split_digest(name: &str) -> Option<(u128, &str)> {
    let (digest, rest) = name.split_once('.').filter(|(digest, _)| digest.len() == 32)?;
    Some((u128::from_str_radix(digest, 16).ok()?, rest))
}

/// Returns the position of `value` in `all`, counted from 1, or 0 if it has none.
fn encode_as_weight<T: Copy + PartialEq>(all: &[T], value: Option<T>) -> u32 {
    (1..).zip(all).find(|(_, one)| Some(**one) == value).map_or(0, |(weight, _)| weight)
}

const PLAIN_NAME_PREFIX: &str = "~pn.";
const CLAIM_PREFIX: &str = "~machine.";
const RUN_PREFIX: &str = "~run.";
const REPLICA_PREFIX: &str = "~replica.";
const RECORDS_PREFIX: &str = "~records.";
const DISK_PREFIX: &str = "~disk.";
const OBJECT_SUPPORT_KEY: &str = "~objects.1";
const BOOTSTRAP_KEY: &str = "~bootstrap";
const STAGES: [BootstrapStage; 3] =
    [BootstrapStage::Searching, BootstrapStage::SeedsAnswered, BootstrapStage::Established];
const CONDITIONS: [Condition; 3] =
    [Condition::Responsive, Condition::Silent, Condition::Unavailable];
const SUPPORT_LEVELS: [ObjectSupport; 2] = [ObjectSupport::Empty, ObjectSupport::InUse];

#[cfg(test)]
mod tests {
    use super::DirectoryEntry as Entry;
    use super::*;
    use crate::cluster::gossip::directory::weight_of;

    fn op(name: &str, weight: u8) -> Op {
        Op { endpoint: name.parse().unwrap(), weight }
    }

    fn encode(entry: Entry) -> Op {
        let (endpoint, upstreams) = entry.encode().pop().unwrap();
        Op { endpoint, weight: weight_of(upstreams) }
    }

    #[test]
    fn entries_round_trip_through_their_encoding() {
        let [http, tcp]: [RouteKey; 2] = ["a", "~tcp~a"].map(|key| key.parse().unwrap());
        let summary = Summary { sequence: 1, digest: 0xab };
        let records = "~records.0000000000000001.00000000000000ab";
        for (entry, name, weight) in [
            (Entry::Route(http, 3), "a", 3),
            (Entry::Disk(DiskId(0xab), true), "~disk.00000000000000ab", 1),
            (Entry::Route(tcp, 0), "~tcp~a", 0),
            (Entry::PlainName("ann".into(), "git".into(), true), "~pn.ann.git", 1),
            (Entry::Records(summary, false), records, 0),
            (Entry::Records(summary, true), records, 1),
            (Entry::ObjectSupport(None), "~objects.1", 0),
            (Entry::ObjectSupport(Some(ObjectSupport::Empty)), "~objects.1", 1),
            (Entry::ObjectSupport(Some(ObjectSupport::InUse)), "~objects.1", 2),
        ] {
            assert_eq!(encode(entry.clone()), op(name, weight));
            assert_eq!(Entry::decode(op(name, weight)), Some(entry));
        }
    }

    #[test]
    fn unknown_reserved_names_are_ignored() {
        for name in ["~", "~new.a", "~up.", "~objects.2", "~records.1.2", "~.s"] {
            assert_eq!(Entry::decode(op(name, 1)), None, "{name}");
        }
    }
}
