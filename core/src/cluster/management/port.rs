//! Public ports, as they are stored (`spec/objects.md`).

use super::{Object, Registry, owner_epoch, owning_tenant};
use crate::basics::prelude::*;
use crate::cluster::records::Kind;
use crate::routing::Protocol;
use serde::{Deserialize, Serialize};

/// The state of one port number. A deleted port rests before anybody can reserve it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(crate) enum PublicPort {
    /// The port was released without ever having been open, and so need not rest.
    Free,
    Reserved(Reservation),
    /// The two sides of a partition have given the port to different holders.
    Contested,
}

/// A port that belongs to a tenant, or to the operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Reservation {
    pub(crate) tenant: Option<String>,
    /// The tenant's epoch when the port was reserved.
    pub(crate) epoch: u32,
    /// The epoch of the name that owns the endpoint, when the target was set.
    pub(crate) name_epoch: u32,
    /// Whether the port has ever had a target, so that clients may know its number.
    pub(crate) used: bool,
    pub(crate) target: Option<Target>,
    /// Whether a merge has removed the target, because the sides of a partition had different ones.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) conflict: bool,
}

/// The endpoint to which a port leads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) endpoint: String,
    pub(crate) tcp: bool,
    pub(crate) udp: bool,
    /// The names of the protocols that only agents have requested. The others are explicit grants.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) agent_protocols: BTreeSet<String>,
}

/// The port numbers on which a node cannot listen, by cause.
pub(crate) type BindFailures = BTreeMap<String, BTreeSet<u16>>;

impl Object for PublicPort {
    const KIND: Kind = Kind::PORT;
    const NAME: &str = "port";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        match (later, earlier) {
            (Some(Self::Contested), _) | (_, Some(Self::Contested)) => Some(Self::Contested),
            (Some(Self::Reserved(one)), Some(Self::Reserved(other))) => one.intersect(other),
            (later, earlier) => later.filter(|later| Some(later) == earlier.as_ref()),
        }
    }
}

impl PublicPort {
    /// Returns whether clients may know the port's number.
    pub(crate) const fn was_ever_used(&self) -> bool {
        !matches!(self, Self::Free | Self::Reserved(Reservation { used: false, .. }))
    }
}

impl Reservation {
    /// Returns what remains of the port without its target. The operator keeps no idle ports.
    pub(crate) fn without_target(self) -> Option<PublicPort> {
        self.tenant.is_some().then_some(PublicPort::Reserved(Self {
            target: None,
            conflict: false,
            ..self
        }))
    }

    /// Returns whether another tenant has taken the endpoint's name, even if only for a while.
    pub(crate) fn is_endpoint_taken_over(&self, registry: &Registry) -> bool {
        let name = self.target.as_ref().map(|target| owning_tenant(&target.endpoint));
        let is_taken =
            |name| registry.tenant(name).is_some() || owner_epoch(registry, name) > self.name_epoch;
        name != self.tenant.as_deref() && name.is_some_and(is_taken)
    }

    /// Returns the port's tenant, if the endpoint is a plain name and not one of the tenant's.
    pub(crate) fn plain_name_user(&self) -> Option<&str> {
        let target = self.target.as_ref()?;
        self.tenant.as_deref().filter(|tenant| *tenant != owning_tenant(&target.endpoint))
    }

    /// Returns whether a suspended tenant holds this port for a plain name. Admission does not
    /// refuse the port's clients, because the operator's agents can serve that name too.
    pub(crate) fn is_plain_name_suspended(&self, registry: &Registry) -> bool {
        self.plain_name_user().is_some_and(|tenant| registry.suspended.get(tenant).is_some())
    }

    fn intersect(self, other: Self) -> Option<PublicPort> {
        if (&self.tenant, self.epoch) != (&other.tenant, other.epoch) {
            return Some(PublicPort::Contested);
        }
        let both = self.target.clone().zip(other.target);
        let had_targets = both.is_some();
        let target = both.and_then(|(one, other)| one.intersect(&other));
        let conflict = target.is_none() && (had_targets || self.conflict || other.conflict);
        let used = self.used || other.used;
        let name_epoch = self.name_epoch.min(other.name_epoch);
        let is_deleted = target.is_none() && !conflict;
        let merged = Self { name_epoch, used, target, conflict, ..self };
        if is_deleted { merged.without_target() } else { Some(PublicPort::Reserved(merged)) }
    }
}

impl Target {
    pub(crate) fn protocols(&self) -> impl Iterator<Item = Protocol> + use<> {
        self.tcp.then_some(Protocol::Tcp).into_iter().chain(self.udp.then_some(Protocol::Udp))
    }

    /// Returns whether only agents have requested a protocol.
    pub(crate) fn is_of_agent(&self, protocol: Protocol) -> bool {
        self.agent_protocols.contains(protocol.name())
    }

    /// Returns whether the port is open for a protocol, whatever the agents declare.
    pub(crate) fn is_granted(&self, protocol: Protocol) -> bool {
        self.protocols().any(|own| own == protocol) && !self.is_of_agent(protocol)
    }

    /// Leaves to agents those of the port's protocols that are not granted.
    pub(crate) fn grant_only(&mut self, is_granted: impl Fn(Protocol) -> bool) {
        let others = self.protocols().filter(|protocol| !is_granted(*protocol));
        self.agent_protocols = others.map(|protocol| protocol.name().into()).collect();
    }

    fn intersect(&self, other: &Self) -> Option<Self> {
        let mut both =
            Self { tcp: self.tcp && other.tcp, udp: self.udp && other.udp, ..self.clone() };
        both.grant_only(|protocol| self.is_granted(protocol) && other.is_granted(protocol));
        (self.endpoint == other.endpoint && (both.tcp || both.udp)).then_some(both)
    }
}

/// Returns the key of a port's record. The keys sort like the numbers.
pub(crate) fn key(number: u16) -> String {
    format!("{number:05}")
}

/// Returns the key of the record with a node's [`BindFailures`].
pub(crate) fn bind_failures_key(node: &str) -> String {
    format!("~{node}")
}

/// Formats sorted port numbers, as in `20000-20015, 20400`.
pub(crate) fn format_ranges(numbers: impl IntoIterator<Item = u16>) -> String {
    let numbers: Vec<u16> = numbers.into_iter().collect();
    let runs = numbers.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    let text = |run: &[u16]| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single.iter().map(u16::to_string).collect(),
    };
    runs.map(text).collect::<Vec<_>>().join(", ")
}
