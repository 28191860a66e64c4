//! Member records, and the precedence between conflicting records.

use super::Malformed;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use strum::IntoStaticStr;

/// A node's name, chosen by the operator: 1 to 64 ASCII letters, digits, `-`, `.`, `_` or `~`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// Parses a node ID. Fails unless it has 1 to 64 ASCII letters, digits, `-`, `.`, `_` or `~`.
    pub fn parse(bytes: &[u8]) -> Result<Self, Malformed> {
        let unreserved = |b: &u8| b.is_ascii_alphanumeric() || b"-._~".contains(b);
        if bytes.is_empty() || bytes.len() > ID_MAX || !bytes.iter().all(unreserved) {
            return Err(Malformed);
        }
        let text = core::str::from_utf8(bytes).map_err(|_| Malformed)?;
        Ok(Self(text.into()))
    }

    /// Returns the node ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl core::fmt::Display for NodeId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The state of a member, in order of increasing severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum State {
    /// The member has announced that it is alive.
    Alive,
    /// The member has announced that it is draining.
    Leaving,
    /// The member failed a probe and is suspected of having failed.
    Suspect,
    /// The member did not refute a suspicion before the timeout. If it was only unreachable, it can
    /// become alive again.
    Dead,
    /// The member has announced that it left the cluster, or a new instance has replaced it.
    Left,
}

impl State {
    /// All states, in order of increasing severity. A state's index is its wire encoding.
    pub const ALL: [Self; 5] = [Self::Alive, Self::Leaving, Self::Suspect, Self::Dead, Self::Left];

    /// Returns the state's wire encoding.
    #[doc(hidden)]
    pub const fn byte(self) -> u8 {
        match self {
            Self::Alive => 0,
            Self::Leaving => 1,
            Self::Suspect => 2,
            Self::Dead => 3,
            Self::Left => 4,
        }
    }

    /// Returns the state's name in the status API and in metric labels.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns `true` for the live states: `Alive`, `Leaving` and `Suspect`. Only live nodes are
    /// probed and have their endpoints in the directory.
    pub const fn is_live(self) -> bool {
        match self {
            Self::Alive | Self::Leaving | Self::Suspect => true,
            Self::Dead | Self::Left => false,
        }
    }
}

/// The gossiped record of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The node's instance ID.
    pub boot: InstanceId,
    /// The instance's precedence over other instances with its node ID.
    pub generation: u64,
    /// The SWIM incarnation number. Only the member increments it, to override older records such
    /// as a suspicion.
    pub incarnation: u64,
    /// The member's state.
    pub state: State,
    /// The advertised address of the member's gossip port.
    pub addr: SocketAddr,
    /// The lowest and highest protocol versions that the member supports.
    pub versions: (u8, u8),
    /// The member's node ID.
    pub id: NodeId,
    /// Key-value metadata that the member advertises.
    pub metadata: Vec<(u8, Arc<str>)>,
}

/// The precedence of a member record. Of two records with the same node ID, the higher rank wins.
pub type Rank = (u64, InstanceId, u64, State);

impl Member {
    /// Returns this record's precedence among records with the same node ID.
    #[doc(hidden)]
    pub fn rank(&self) -> Rank {
        (self.generation, self.boot, self.incarnation, self.state)
    }

    /// Returns the version of Pico that the member reports.
    pub(crate) fn version(&self) -> Option<[u32; 3]> {
        let (_, text) = self.metadata.iter().find(|(key, _)| *key == METADATA_PROGRAM)?;
        let mut numbers = text.split(['.', '-']).map(|number| number.parse().ok());
        Some([numbers.next()??, numbers.next()??, numbers.next()??])
    }

    /// Returns the member's start time by its own clock, in milliseconds since the Unix epoch.
    pub(crate) fn started_ms(&self) -> u64 {
        let note = self.metadata.iter().find(|(key, _)| *key == METADATA_STARTED);
        note.and_then(|(_, text)| text.parse().ok()).unwrap_or(self.generation)
    }

    /// Returns whether the member is too old to enforce everything that this node does.
    pub(super) fn is_outdated(&self) -> bool {
        self.version().is_some_and(|version| version < OLDEST_SUPPORTED_VERSION)
    }
}

/// The oldest version whose nodes can be members. Log messages name it too.
const OLDEST_SUPPORTED_VERSION: [u32; 3] = [0, 1, 6];

/// The maximum length of a node ID, in bytes.
pub(super) const ID_MAX: usize = 64;
/// The maximum number of metadata entries per member.
pub(super) const METADATA_MAX: usize = 8;
/// The maximum length of a metadata value, in bytes.
pub(super) const METADATA_BYTES_MAX: usize = 64;
/// The metadata key for the node's software version.
pub const METADATA_PROGRAM: u8 = 1;
/// The metadata key for the node's start time, if its generation is not that time.
pub(super) const METADATA_STARTED: u8 = 2;
