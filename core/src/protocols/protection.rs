//! What agents and nodes exchange about who can reach an endpoint (`spec/precedence.md`).

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::head::Fields;
use strum::{IntoStaticStr, VariantArray};

/// How an agent protects its endpoint, which decides among agents with the same endpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) enum Protection {
    /// Like `Yield`, but the agent has no restrictions at all, and also yields to `Filtered`.
    Open,
    /// The agent requires no credentials, and yields to any agent that does.
    Yield,
    /// The agent states nothing, as older agents do.
    #[default]
    Unspecified,
    /// Like `Yield`, but the agent restricts networks, methods or paths.
    Filtered,
    Password,
    /// The agent requires credentials, and displaces the agents that do not.
    Exclusive,
}

impl Protection {
    /// Reads the protection from the headers of a registration.
    pub(crate) fn from_headers(fields: &Fields) -> Self {
        match Self::read_header(fields, PROTECTION_HEADER, &NAMES) {
            Some(Self::Yield) => Self::from_filter_header(fields).unwrap_or(Self::Yield),
            stated => stated.unwrap_or_default(),
        }
    }

    /// Reads only `Open` or `Filtered`, which agents of any protocol can state.
    pub(crate) fn from_filter_header(fields: &Fields) -> Option<Self> {
        Self::read_header(fields, FILTER_HEADER, &FILTER_NAMES)
    }

    fn read_header(fields: &Fields, header: &str, names: &[(Self, &str)]) -> Option<Self> {
        let value = fields.get(header)?;
        names.iter().find(|(_, name)| name.as_bytes() == value).map(|(protection, _)| *protection)
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        if let Some((_, name)) = NAMES.iter().find(|(protection, _)| *protection == self) {
            fields.push(PROTECTION_HEADER.as_bytes(), name.as_bytes());
        }
        if let Some((_, name)) = FILTER_NAMES.iter().find(|(protection, _)| *protection == self) {
            Self::Yield.write_header(fields);
            fields.push(FILTER_HEADER.as_bytes(), name.as_bytes());
        }
    }

    /// Returns whether this agent must get no calls beside an agent with the `other` protection.
    pub(crate) fn yields_to(self, other: Self) -> bool {
        match self {
            Self::Open => other >= Self::Filtered,
            Self::Yield | Self::Filtered => other >= Self::Password,
            Self::Unspecified => other == Self::Exclusive,
            Self::Password | Self::Exclusive => false,
        }
    }
}

/// Whom an agent without credentials means to serve. A call that the entry node has not
/// checked needs an agent with credentials or with a declaration (`spec/precedence.md`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Declaration {
    /// The agent has an allowlist.
    Networks,
    /// A TCP or UDP agent has an allowlist, and asks for a public port.
    PortWithNetworks,
    /// The agent's owner has declared the endpoint public. For TCP and UDP, that is the request for
    /// a public port.
    Public,
}

impl Declaration {
    pub(crate) fn from_headers(fields: &Fields, is_http: bool) -> Option<Self> {
        let has_port = !is_http && fields.get(PUBLIC_PORT_HEADER).is_some();
        match fields.get(DECLARATION_HEADER)? {
            b"networks" if has_port => Some(Self::PortWithNetworks),
            b"networks" => Some(Self::Networks),
            b"public" if is_http || has_port => Some(Self::Public),
            _ => None,
        }
    }

    pub(crate) fn write_headers(self, fields: &mut Fields, is_http: bool) {
        let name = if self == Self::Public { "public" } else { "networks" };
        fields.push(DECLARATION_HEADER.as_bytes(), name.as_bytes());
        if !is_http && self.admits_unchecked(is_http) {
            fields.push(PUBLIC_PORT_HEADER.as_bytes(), b"1");
        }
    }

    /// Returns whether the agent serves unchecked calls. For TCP and UDP, those are the clients of a
    /// port that an agent has requested, and an allowlist alone is no request for a port.
    pub(crate) fn admits_unchecked(self, is_http: bool) -> bool {
        is_http || self != Self::Networks
    }
}

/// What an agent states so that it does not share or regain its endpoint by accident.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct SharingTerms {
    /// Identifies the agent's machine, if the user has not chosen the endpoint's name.
    pub(crate) machine: Option<u64>,
    /// Whether the tunnel must stay outranked once a protected agent has displaced it.
    pub(crate) is_displacement_final: bool,
    /// Identifies a protected agent that yields to a newer agent of its machine.
    pub(crate) run: Option<AgentRun>,
}

impl SharingTerms {
    pub(crate) fn from_headers(fields: &Fields) -> Self {
        let machine = fields.get(MACHINE_HEADER).and_then(|value| str::from_utf8(value).ok());
        Self {
            machine: machine.and_then(|text| u64::from_str_radix(text, 16).ok()),
            is_displacement_final: fields.get(STANDBY_HEADER) == Some(b"final".as_slice()),
            run: AgentRun::from_headers(fields),
        }
    }

    pub(crate) fn write_headers(self, fields: &mut Fields) {
        if let Some(machine) = self.machine {
            fields.push(MACHINE_HEADER.as_bytes(), format!("{machine:016x}").as_bytes());
        }
        if self.is_displacement_final {
            fields.push(STANDBY_HEADER.as_bytes(), b"final");
        }
        if let Some(run) = self.run {
            run.write_header(fields);
        }
    }
}

/// A limit on the clients that can reach an endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum Restriction {
    /// The server's rule rejects every client of this listener.
    Blocked,
    /// Clients need a token of the agent's own user or, with `Login`, of a user whom it allows.
    Private,
    /// Clients need a token.
    Token,
    /// Clients need a password.
    Password,
    /// Clients need a TLS client certificate.
    Certificate,
    /// Only some networks are allowed.
    Networks,
    /// Only some methods or paths are allowed.
    Requests,
    /// Clients must log in with an allowed account.
    Login,
    /// Clients need the agent's private link.
    Link,
    /// Some networks are denied.
    Denylist,
    /// Some paths need neither the credentials nor the networks of the other restrictions.
    PublicPaths,
    /// The endpoint is neither public nor protected, or only its other agents ask for its port.
    Undeclared,
    /// The same on a trial server, which admits the clients on its own machine.
    Local,
}

impl Restriction {
    /// All restrictions, in the order in which they are listed.
    pub(crate) const ALL: &[Self] = Self::VARIANTS;

    /// Returns the bit in the first two bytes of an ACCESS frame, read as a little-endian number.
    pub(crate) const fn bit(self) -> u16 {
        1 << match self {
            Self::Blocked => 0,
            Self::Private => 1,
            Self::Token => 2,
            Self::Password => 3,
            Self::Certificate => 4,
            Self::Networks => 5,
            Self::Requests => 6,
            Self::Login => 7,
            Self::Link => 10,
            Self::Denylist => 11,
            Self::PublicPaths => 12,
            Self::Undeclared => 14,
            Self::Local => 15,
        }
    }

    pub(crate) fn to_bits(all: &[Self]) -> u16 {
        all.iter().fold(0, |bits, restriction| bits | restriction.bit())
    }

    pub(crate) fn from_bits(bits: u16) -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(move |restriction| bits & restriction.bit() != 0)
    }

    /// Returns whether an HTTP listener with this restriction counts as protected.
    pub const fn is_credential(self) -> bool {
        matches!(self, Self::Password | Self::Login | Self::Link)
    }

    /// Returns whether the restriction admits only some clients, instead of refusing some.
    pub(crate) const fn is_gate(self) -> bool {
        match self {
            Self::Private
            | Self::Token
            | Self::Password
            | Self::Certificate
            | Self::Networks
            | Self::Login
            | Self::Link
            | Self::Undeclared
            | Self::Local => true,
            Self::Blocked | Self::Requests | Self::Denylist | Self::PublicPaths => false,
        }
    }

    /// Returns whether these restrictions of a node or an agent leave no path public.
    pub(crate) fn cover_all_paths(all: &[Self]) -> bool {
        all.iter().any(|kind| kind.is_gate()) && !all.contains(&Self::PublicPaths)
    }

    /// Returns the name used in JSON output.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The content of an ACCESS frame: one node's view of a tunnel's endpoint, or an agent's own
/// restrictions.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct AccessReport {
    /// The restrictions that the sender enforces.
    pub restrictions: Vec<Restriction>,
    /// Whether the node knows that another agent has registered the endpoint.
    pub shared: bool,
    /// Whether the tunnel gets no calls, because it yields to another agent.
    pub outranked: bool,
    /// Whether the tunnel is outranked because another machine serves the generated name.
    pub name_in_use: bool,
    /// The other nodes that hold tunnels for the endpoint, unless `shared` is set.
    pub nodes: Vec<InstanceId>,
}

impl AccessReport {
    pub(crate) fn has(&self, restriction: Restriction) -> bool {
        self.restrictions.contains(&restriction)
    }

    /// Returns whether the node refuses clients because the endpoint is neither public nor protected.
    pub(crate) fn is_unpublished(&self) -> bool {
        self.has(Restriction::Undeclared) || self.has(Restriction::Local)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let [restrictions, more] = Restriction::to_bits(&self.restrictions).to_le_bytes();
        let flags = more
            | u8::from(self.shared)
            | u8::from(self.outranked) << 1
            | u8::from(self.name_in_use) << 5;
        let nodes = self.nodes.iter().flat_map(|instance| instance.0.to_be_bytes());
        [restrictions, flags].into_iter().chain(nodes).collect()
    }

    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let ([bits, flags], rest) = payload.split_first_chunk::<2>()?;
        let (nodes, []) = rest.as_chunks::<8>() else { return None };
        Some(Self {
            restrictions: Restriction::from_bits(u16::from_le_bytes([*bits, *flags])).collect(),
            shared: flags & 1 != 0,
            outranked: flags & 2 != 0,
            name_in_use: flags & (1 << 5) != 0,
            nodes: nodes.iter().map(|bytes| InstanceId(u64::from_be_bytes(*bytes))).collect(),
        })
    }
}

/// The handshake header with which an agent requests ACCESS frames, and a node confirms them.
pub(crate) const ACCESS_REPORTS_HEADER: &str = "x-pico-access";
/// The header with which an agent that has `--public-port` marks its handshakes and its request for
/// the port.
pub const PUBLIC_PORT_HEADER: &str = "x-pico-public-port";
/// The code with which an agent gives up a listener that needs login on a server without it.
pub const LOGIN_UNSUPPORTED: &str = "login_unsupported";
/// The code that an agent reports if the server accepts only the agents on its own machine.
pub const REMOTE_AGENT: &str = "remote_agent";
/// The message of that refusal. Its code on the wire is `forbidden`, which every agent treats as
/// permanent.
pub const REMOTE_AGENT_MESSAGE: &str = "the server has no authentication for agents, so it accepts \
    them only from its own machine; on the server, set upstream.auth.keys-file or \
    upstream.tls.client-ca, or on a trusted network set upstream.bind-addr";
/// The code with which an agent gives up an open listener that a protected agent has displaced.
pub const DISPLACED: &str = "displaced";
/// The code with which a protected agent gives up a listener that a newer agent has displaced.
pub const SUPERSEDED: &str = "superseded";
/// The code with which an agent gives up a generated name that another machine serves.
pub const NAME_IN_USE: &str = "name_in_use";
/// A header in the handshakes of tunnels and links. Without it, agents of 0.1.6 would serve despite
/// an empty password setting, and nodes of 0.1.6 would refuse forwarded calls.
pub(crate) const SECURITY_LEVEL_HEADER: &str = "x-pico-security-level";
/// The value of that header.
pub(crate) const SECURITY_LEVEL: &[u8] = b"3";
/// The maximum number of nodes in a report. One listener has tunnels to fewer nodes.
pub(crate) const REPORTED_NODES_MAX: usize = 32;

const DECLARATION_HEADER: &str = "x-pico-audience";
const MACHINE_HEADER: &str = "x-pico-machine";
const STANDBY_HEADER: &str = "x-pico-standby";
const FILTER_HEADER: &str = "x-pico-filtered";
const FILTER_NAMES: [(Protection, &str); 2] =
    [(Protection::Open, "0"), (Protection::Filtered, "1")];
const PROTECTION_HEADER: &str = "x-pico-protection";
const NAMES: [(Protection, &str); 3] = [
    (Protection::Yield, "yield"),
    (Protection::Password, "password"),
    (Protection::Exclusive, "exclusive"),
];
