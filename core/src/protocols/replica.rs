//! Identifies the replicas of an endpoint, and the replica that a call is meant for
//! (`spec/routing.md#replicas-with-state`).

use crate::basics::prelude::*;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::REPLICA_HEADER;

/// One listener of one agent, with all its tunnels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Replica {
    /// A hash of the machine and the service, which stays the same across restarts.
    pub(crate) name: u64,
    /// Distinguishes the listeners that have the same name, such as those of cloned machines.
    pub(crate) run: u64,
    pub(crate) role: ReplicaRole,
}

/// How a listener shares its endpoint's calls with other replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[non_exhaustive]
pub struct ReplicaRole {
    /// Whether the listener gets calls only while the endpoint has no other usable replica.
    pub standby: bool,
    /// Whether all calls from one client address go to the same replica of the endpoint.
    pub sticky: bool,
}

/// The replicas to which the entry node has limited an attempt of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recipient {
    Replica(Replica),
    AnyPrimary,
    AnyStandby,
}

impl Replica {
    /// Creates the replica of an agent that states none, from a number that identifies the agent.
    pub(crate) fn unnamed(number: u64) -> Self {
        Self { name: number, run: 0, role: ReplicaRole::default() }
    }

    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        Self::parse(fields.get(REPLICA_HEADER)?)
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        fields.push(REPLICA_HEADER.as_bytes(), self.to_string().as_bytes());
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let mut numbers = text.split('.').map(|digits| u64::from_str_radix(digits, 16).ok());
        let name = numbers.next()??;
        let run = numbers.next()??;
        let flags = numbers.next()??;
        let role = ReplicaRole { standby: flags & 1 != 0, sticky: flags & 2 != 0 };
        let replica = Self { name, run, role };
        // Two spellings would be two directory entries for one replica.
        (replica.to_string() == text).then_some(replica)
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, run, role } = self;
        let flags = u8::from(role.standby) | u8::from(role.sticky) << 1;
        write!(f, "{name:016x}.{run:016x}.{flags}")
    }
}

impl ReplicaRole {
    /// Returns whether the role differs from ordinary load balancing.
    pub const fn is_special(self) -> bool {
        self.standby || self.sticky
    }
}

impl Recipient {
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        match fields.get(REPLICA_HEADER)? {
            b"primary" => Some(Self::AnyPrimary),
            b"standby" => Some(Self::AnyStandby),
            other => Replica::parse(other).map(Self::Replica),
        }
    }

    /// Replaces the recipient of the previous attempt, if there was one.
    pub(crate) fn write_header(self, fields: &mut Fields) {
        Self::remove_header(fields);
        match self {
            Self::Replica(replica) => replica.write_header(fields),
            Self::AnyPrimary => fields.push(REPLICA_HEADER.as_bytes(), b"primary"),
            Self::AnyStandby => fields.push(REPLICA_HEADER.as_bytes(), b"standby"),
        }
    }

    pub(crate) fn remove_header(fields: &mut Fields) {
        fields.retain_by_name(|name| name != REPLICA_HEADER.as_bytes());
    }

    pub(crate) fn includes(self, replica: Replica) -> bool {
        match self {
            Self::Replica(wanted) => wanted == replica,
            Self::AnyPrimary => !replica.role.standby,
            Self::AnyStandby => replica.role.standby,
        }
    }
}

/// Records in a request that its recipient cannot serve it, through any tunnel. Returns `false` if
/// the recipient is not a single replica, or if too many replicas have refused the request.
pub(crate) fn record_refusal(fields: &mut Fields) -> bool {
    let Some(replica) = Replica::from_headers(fields) else { return false };
    let has_room = refusals(fields).count() < REFUSALS_MAX;
    if has_room {
        fields.push(REFUSED_HEADER.as_bytes(), replica.to_string().as_bytes());
    }
    has_room
}

/// Iterates over the replicas that have [refused](record_refusal) a request.
pub(crate) fn refusals(fields: &Fields) -> impl Iterator<Item = Replica> {
    fields.all(REFUSED_HEADER).filter_map(Replica::parse)
}

const REFUSED_HEADER: &str = "x-pico-refused";
/// The number of replicas without a service that one call can pass over. Each costs a round trip.
const REFUSALS_MAX: usize = 16;
