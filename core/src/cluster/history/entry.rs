//! One entry in the history of an endpoint.

use super::{Cause, Millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::protocols::rpc::Identity;

/// An agent process, as a node sees it. All texts are untrusted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Agent {
    /// The instance ID that the agent sent, with the lowest bit set. For an agent that sends none,
    /// a hash of the other fields, with the lowest bit cleared.
    pub(super) instance: u64,
    pub(super) address: IpAddr,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) subject: String,
}

impl Agent {
    /// The prefix of the software name with which `pico doctor` registers its test endpoint.
    pub const DOCTOR_PREFIX: &str = "pico-doctor ";
    /// A part of that endpoint's name. A refused agent has not sent its software name yet.
    pub const DOCTOR_ENDPOINT_MARK: &str = "doctor-test-";

    /// Returns whether a name has the mark of `pico doctor`, followed by its two random words.
    pub(crate) fn is_doctor_endpoint(name: &str) -> bool {
        let Some((_, words)) = name.rsplit_once(Self::DOCTOR_ENDPOINT_MARK) else { return false };
        let shape = words.bytes().map(|letter| match letter {
            b'a' | b'i' | b'o' | b'u' => b'v',
            b'-' => b'-',
            _ => b'c',
        });
        shape.collect::<Vec<_>>().starts_with(b"cvcvc-cvcvc")
    }

    /// Describes an agent. Long texts are truncated.
    pub fn new(instance: Option<u64>, address: IpAddr, identity: &Identity, subject: &str) -> Self {
        let name = truncated(&identity.id);
        let version = truncated(&identity.agent);
        let address = address.to_canonical();
        let subject = truncated(subject);
        let hash = || fnv1a(format!("{address} {name} {version} {subject}").as_bytes()) & !1;
        let instance = instance.map_or_else(hash, |instance| instance | 1);
        Self { instance, address, name, version, subject }
    }

    /// Returns what identifies the process. An agent can claim any instance ID, so the ID counts
    /// only together with the verified subject.
    pub(super) fn process_key(&self) -> (u64, u64) {
        (self.instance, fnv1a(self.subject.as_bytes()))
    }

    /// Returns the instance ID that this agent gets if another agent already uses its own.
    pub(super) fn fallback_instance_id(&self) -> u64 {
        let text = format!("{} {} {}", self.instance, self.owner_hash(), self.name);
        (fnv1a(text.as_bytes()) & !1) | (self.instance & 1)
    }

    /// Returns whether a restart of the agent changes its instance ID.
    pub(super) const fn has_reported_instance_id(&self) -> bool {
        self.instance & 1 == 1
    }

    /// Returns a hash of the subject or, without one, of the address. An agent can choose its name,
    /// so space in the history is divided by this key first.
    pub(super) fn owner_hash(&self) -> u64 {
        match self.address {
            _ if !self.subject.is_empty() => fnv1a(self.subject.as_bytes()),
            IpAddr::V4(address) => fnv1a(&address.octets()),
            // One host usually has a whole /64 network.
            IpAddr::V6(address) => fnv1a(&(address.to_bits() >> 64).to_be_bytes()),
        }
    }

    /// Returns what stays the same when an agent restarts.
    pub(super) fn restart_stable_key(&self) -> (&str, &str) {
        (&self.subject, &self.name)
    }
}

/// What an entry records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// A period in which the agent had at least one tunnel to the node.
    Tunnel,
    /// A period in which the agent was paused.
    Paused,
    /// A period in which the agent's service was unhealthy.
    Unhealthy,
    /// Refused handshakes.
    Refused,
    /// An outage that the agent reported.
    Outage,
}

/// A period or a series of events that one node observed. Only that node changes the entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) node: InstanceId,
    /// Identifies the entry among those of its node.
    pub(super) serial: u64,
    /// Increases with each change.
    pub(super) revision: u64,
    pub(super) kind: Kind,
    pub(super) agent: Arc<Agent>,
    /// When the first occurrence began.
    pub(super) first_started_at: Millis,
    /// When the latest occurrence began.
    pub(super) last_started_at: Millis,
    /// The number of occurrences.
    pub(super) count: u64,
    /// When the latest occurrence ended, or `None` while the entry is open.
    pub(super) end: Option<Millis>,
    /// Why the occurrences ended or were refused. A pause or an unhealthy period has a cause only
    /// if it ended because the tunnel closed.
    pub(super) cause: Option<Cause>,
    /// The lifetime of an open tunnel's token.
    pub(super) token: Option<TokenTimes>,
    /// The errors of an outage, and how often each occurred.
    pub(super) errors: Vec<(Cause, u32)>,
}

/// When a token expires, and for how long before that it counts as expiring soon.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TokenTimes {
    pub(super) expires: Millis,
    pub(super) warning_period: Millis,
}

impl Entry {
    /// Returns what identifies the entry in all versions of a record.
    pub(super) const fn key(&self) -> (InstanceId, u64) {
        (self.node, self.serial)
    }
}

/// Returns the part of an untrusted text that is stored.
pub(super) fn truncated(text: &str) -> String {
    text.get(..text.floor_char_boundary(TEXT_MAX)).unwrap_or_default().into()
}

/// Returns the [owner](Agent::owner_hash) of the agents with this subject.
pub(super) fn subject_hash(subject: &str) -> u64 {
    fnv1a(truncated(subject).as_bytes())
}

/// The maximum length of a stored text, in bytes.
pub(super) const TEXT_MAX: usize = 255;
