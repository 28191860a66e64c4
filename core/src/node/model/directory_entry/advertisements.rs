//! Translates between an [`Advertisement`] and the directory entries that carry it.
//!
//! Each field is an entry of its own, whose name is a prefix and the routing key, and whose weight
//! is the value. After a change of any of these entries, the decoder reads all fields from gossip's
//! replica of the directory. The order of the changes therefore does not matter, and an entry that
//! precedes or outlives its route needs no other storage.

use super::{DirectoryEntry, encode_as_weight, name};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::gossip::directory::{Op, Replica};
use crate::protocols::protection::{Declaration, Protection};
use crate::routing::{Advertisement, AgentDistance, EndpointId, Peers, Roles, RouteKey};
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;

/// The encoding of one field. The weight 0 removes the entry, and stands for the field's default.
/// Gossip [rounds](crate::cluster::gossip::directory::weight_of) weights above 4 down.
struct Field {
    /// Four bytes, for which [`KEY_BYTES_MAX`] leaves room.
    prefix: &'static str,
    write: fn(Advertisement) -> u32,
    read: fn(&mut Advertisement, u8),
}

const FIELDS: &[Field] = &[
    Field {
        prefix: "~up.",
        write: |from| from.available.map_or(0, |count| u32::from(count) + 1),
        read: |to, weight| to.available = weight.checked_sub(1),
    },
    Field {
        prefix: "~ok.",
        write: |from| from.responsive.map_or(0, |count| u32::from(count) + 1),
        read: |to, weight| to.responsive = weight.checked_sub(1),
    },
    Field {
        prefix: "~mv.",
        write: |from| from.is_moving.into(),
        read: |to, weight| to.is_moving = weight > 0,
    },
    Field {
        prefix: "~ms.",
        write: |from| from.distance.0.into(),
        read: |to, weight| to.distance = AgentDistance(weight),
    },
    Field {
        prefix: "~pw.",
        write: |from| encode_as_weight(&PROTECTIONS, from.protection),
        read: |to, weight| to.protection = decode_weight(&PROTECTIONS, weight, None),
    },
    Field {
        prefix: "~co.",
        write: |from| from.has_colleagues.into(),
        read: |to, weight| to.has_colleagues = weight > 0,
    },
    Field {
        prefix: "~to.",
        write: |from| encode_as_weight(&DECLARATIONS, from.declaration),
        // An unknown declaration may be as wide as any.
        read: |to, weight| {
            to.declaration = decode_weight(&DECLARATIONS, weight, Some(Declaration::Public));
        },
    },
    Field {
        prefix: "~ro.",
        write: |from| encode_as_weight(&ROLES, from.roles),
        read: |to, weight| to.roles = decode_weight(&ROLES, weight, Some(Roles::WithPrimary)),
    },
];

/// Decodes the changes of the other nodes' directories.
#[derive(Default, Debug)]
pub struct DirectoryDecoder {
    /// The long routing keys by their [`digest`], each with the nodes that have entries for it.
    long_keys: BTreeMap<String, (RouteKey, BTreeSet<InstanceId>)>,
}

impl DirectoryDecoder {
    /// Decodes a batch of changes that gossip has applied to the directory of `node`. Returns the
    /// changed advertisements, followed by the other entries.
    pub fn decode<'a>(
        &mut self,
        node: InstanceId,
        changes: Vec<Op>,
        peers: &Peers,
        directory_of: &impl Fn(InstanceId) -> Option<&'a Replica>,
    ) -> Vec<(InstanceId, DirectoryEntry)> {
        let mut changed_keys = BTreeSet::new();
        let mut others = Vec::new();
        for change in changes {
            let name = change.endpoint.as_str();
            if let Some(suffix) = FIELDS.iter().find_map(|field| name.strip_prefix(field.prefix)) {
                changed_keys.extend(self.key_of(suffix));
            } else if let Some(entry) = DirectoryEntry::decode(change) {
                // Only its route reveals the key behind a digest.
                if let DirectoryEntry::Route(key, _) = &entry
                    && digest(key).is_some()
                {
                    changed_keys.insert(key.clone());
                }
                others.push((node, entry));
            }
        }
        let directory = directory_of(node);
        let mut entries = Vec::new();
        for key in changed_keys {
            let advertisement = read(directory, &key);
            let has_entries = advertisement != Advertisement::default()
                || directory.is_some_and(|directory| directory.get(&key.encode()) > 0);
            entries.extend(self.track_key(node, &key, has_entries, peers, directory_of));
            entries.push((node, DirectoryEntry::Advertisement(key, advertisement)));
        }
        entries.extend(others);
        entries
    }

    /// Records whether `node`, which can be this node, has entries for `key`. If that reveals the
    /// key behind a digest, returns the advertisements that could not be decoded until now.
    pub(in crate::node) fn track_key<'a>(
        &mut self,
        node: InstanceId,
        key: &RouteKey,
        has_entries: bool,
        peers: &Peers,
        directory_of: &impl Fn(InstanceId) -> Option<&'a Replica>,
    ) -> Vec<(InstanceId, DirectoryEntry)> {
        let mut revealed = Vec::new();
        let Some(digest) = digest(key) else { return revealed };
        let mut nodes = self.long_keys.remove(&digest).map(|(_, nodes)| nodes).unwrap_or_default();
        if has_entries && nodes.is_empty() {
            for &peer in peers.keys().filter(|peer| **peer != node) {
                let advertisement = read(directory_of(peer), key);
                if advertisement != Advertisement::default() {
                    nodes.insert(peer);
                    revealed
                        .push((peer, DirectoryEntry::Advertisement(key.clone(), advertisement)));
                }
            }
        }
        if has_entries {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
        if !nodes.is_empty() {
            self.long_keys.insert(digest, (key.clone(), nodes));
        }
        revealed
    }

    /// Reverses [`suffix_of`]. Returns `None` for an unknown digest.
    fn key_of(&self, suffix: &str) -> Option<RouteKey> {
        if let Some((key, _)) = self.long_keys.get(suffix) {
            return Some(key.clone());
        }
        suffix.parse::<RouteKey>().ok().filter(|key| key.id.is_public())
    }
}

/// Returns the names and weights of all entries of an advertisement in this node's directory.
pub(super) fn encode(key: &RouteKey, advertisement: Advertisement) -> Vec<(EndpointId, u32)> {
    let suffix = suffix_of(key);
    let entry = |field: &Field| (name(&[field.prefix, &suffix]), (field.write)(advertisement));
    FIELDS.iter().map(entry).collect()
}

/// Reads an advertisement from a node's directory. A node that has left or died has no directory.
fn read(directory: Option<&Replica>, key: &RouteKey) -> Advertisement {
    let mut advertisement = Advertisement::default();
    if let Some(directory) = directory {
        let suffix = suffix_of(key);
        for field in FIELDS {
            (field.read)(&mut advertisement, directory.get(&name(&[field.prefix, &suffix])));
        }
    }
    advertisement
}

/// Returns what follows a field's prefix in the name of its entry.
fn suffix_of(key: &RouteKey) -> String {
    digest(key).unwrap_or_else(|| key.encode().as_str().into())
}

/// Returns the replacement for a key that leaves no room for a prefix.
fn digest(key: &RouteKey) -> Option<String> {
    let key = key.encode();
    if key.as_str().len() <= KEY_BYTES_MAX {
        return None;
    }
    Some(format!("~{}", HEXLOWER.encode(&Blake2s256::digest(key.as_str()))))
}

/// Reverses [`encode_as_weight`]. Returns `unknown` for a value that this version lacks.
fn decode_weight<T: Copy>(all: &[T], weight: u8, unknown: Option<T>) -> Option<T> {
    all.get(usize::from(weight.checked_sub(1)?)).copied().or(unknown)
}

/// A name has at most 128 bytes, of which the prefix takes four.
const KEY_BYTES_MAX: usize = 124;
const PROTECTIONS: [Protection; 4] =
    [Protection::Unspecified, Protection::Password, Protection::Exclusive, Protection::Filtered];
const ROLES: [Roles; 2] = [Roles::WithPrimary, Roles::OnlyStandby];
const DECLARATIONS: [Declaration; 3] =
    [Declaration::Networks, Declaration::Public, Declaration::PortWithNetworks];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::gossip::directory::{RingLimits, weight_of};
    use crate::routing::{Peer, PeerHealth};

    const NODE: InstanceId = InstanceId(1);
    const OTHER: InstanceId = InstanceId(2);

    /// A decoder with the directory of one peer.
    struct Reader {
        decoder: DirectoryDecoder,
        directory: Replica,
        peers: Peers,
    }

    impl Reader {
        fn new() -> Self {
            let addr = ([10, 0, 0, 1], 8003).into();
            let peer = Peer { id: "node".into(), addr, health: PeerHealth::Alive };
            let directory = Replica::new(RingLimits { bytes: 0, ops: 0 });
            Self { decoder: DirectoryDecoder::default(), directory, peers: [(NODE, peer)].into() }
        }

        fn receive(&mut self, ops: Vec<Op>) -> Vec<DirectoryEntry> {
            let mut changes = Vec::new();
            self.directory.apply(self.directory.head() + 1, ops, &mut changes).unwrap();
            let entries =
                self.decoder.decode(NODE, changes, &self.peers, &|_| Some(&self.directory));
            entries.into_iter().map(|(_, entry)| entry).collect()
        }

        /// Records whether another node than the peer has a route for `key`.
        fn track(&mut self, key: &RouteKey, has_route: bool) -> Vec<(InstanceId, DirectoryEntry)> {
            self.decoder.track_key(OTHER, key, has_route, &self.peers, &|_| Some(&self.directory))
        }
    }

    fn op(name: &str, weight: u8) -> Op {
        Op { endpoint: name.parse().unwrap(), weight }
    }

    fn ops(entry: &DirectoryEntry) -> Vec<Op> {
        let entries = entry.clone().encode().into_iter();
        entries.map(|(endpoint, count)| Op { endpoint, weight: weight_of(count) }).collect()
    }

    fn entry(key: &str, change: impl FnOnce(&mut Advertisement)) -> DirectoryEntry {
        let mut advertisement = Advertisement::default();
        change(&mut advertisement);
        DirectoryEntry::Advertisement(key.parse().unwrap(), advertisement)
    }

    #[test]
    fn each_field_round_trips_through_one_entry() {
        let protection = |level| entry("a", |to| to.protection = Some(level));
        let declaration = |audience| entry("a", |to| to.declaration = Some(audience));
        for (entry, name, weight) in [
            (entry("~tcp~a", |to| to.available = Some(0)), "~up.~tcp~a", 1),
            (entry("a", |to| to.responsive = Some(1)), "~ok.a", 2),
            (entry("a", |to| to.is_moving = true), "~mv.a", 1),
            (entry("a", |to| to.distance = AgentDistance(8)), "~ms.a", 8),
            (protection(Protection::Unspecified), "~pw.a", 1),
            (protection(Protection::Password), "~pw.a", 2),
            (protection(Protection::Exclusive), "~pw.a", 3),
            (protection(Protection::Filtered), "~pw.a", 4),
            (declaration(Declaration::Networks), "~to.a", 1),
            (declaration(Declaration::Public), "~to.a", 2),
            (declaration(Declaration::PortWithNetworks), "~to.a", 3),
            (entry("a", |to| to.roles = Some(Roles::OnlyStandby)), "~ro.a", 2),
        ] {
            let mut written = ops(&entry);
            written.retain(|op| op.weight > 0);
            assert_eq!(written, [op(name, weight)]);
            assert_eq!(Reader::new().receive(written), [entry]);
        }
    }

    #[test]
    fn change_of_one_field_yields_the_whole_advertisement() {
        let mut reader = Reader::new();
        reader.receive(vec![op("~ms.a", 8), op("~up.a", 1)]);
        let expected = entry("a", |to| to.distance = AgentDistance(8));
        assert_eq!(reader.receive(vec![op("~up.a", 0)]), [expected]);
    }

    #[test]
    fn unknown_values_and_names_grant_no_protection() {
        let changes = vec![op("~pw.a", 6), op("~to.a", 6), op("~pw.", 2), op("~pw.~b", 2)];
        let expected = entry("a", |to| to.declaration = Some(Declaration::Public));
        assert_eq!(Reader::new().receive(changes), [expected]);
    }

    #[test]
    fn keys_of_any_length_have_their_own_entries_which_may_precede_the_route() {
        for prefix in ["", "~tcp~"] {
            for length in [6, 123, 124, 125, 128] {
                let key = |last| format!("{prefix}{}{last}", "x".repeat(length - prefix.len() - 1));
                let paused = entry(&key("a"), |to| to.available = Some(0));
                assert_ne!(ops(&paused), ops(&entry(&key("b"), |to| to.available = Some(0))));
                let mut reader = Reader::new();
                let mut entries = reader.receive(ops(&paused));
                entries.extend(reader.receive(vec![op(&key("a"), 1)]));
                assert_eq!(entries, [paused, DirectoryEntry::Route(key("a").parse().unwrap(), 1)]);
            }
        }
    }

    #[test]
    fn long_key_is_known_while_any_node_has_an_entry_for_it() {
        let text = "x".repeat(128);
        let key = text.parse().unwrap();
        let outranked = entry(&text, |to| to.protection = Some(Protection::Unspecified));
        let mut reader = Reader::new();
        assert!(reader.receive(ops(&outranked)).is_empty());
        assert_eq!(reader.track(&key, true), [(NODE, outranked)]);
        assert!(reader.track(&key, false).is_empty());
        let withdrawn = entry(&text, |_| {});
        assert_eq!(reader.receive(ops(&withdrawn)), [withdrawn]);
        assert!(reader.decoder.long_keys.is_empty());
    }
}
