//! The response to `/status/problems`.

use super::Text;
use crate::basics::prelude::*;
use core::fmt::{self, Display, Formatter};
use serde::de::value::{Error as ValueError, StrDeserializer};
use serde::{Deserialize, Serialize};

/// The problems of the cluster, errors first.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Problems {
    pub lost_endpoints: usize,
    pub problems: Vec<Problem>,
}

/// One cause, and everything that it affects.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The name of a [`Kind`], or of one that only a newer node has.
    pub kind: Text,
    pub severity: Severity,
    pub reason: Option<Text>,
    pub message: String,
    pub hint: Option<Text>,
    pub time_ms: Option<u64>,
    pub total: usize,
    pub failed_requests: u64,
    pub affected: Vec<AffectedResource>,
}

impl Problem {
    /// Returns the kind, unless only a newer node has it.
    pub fn known_kind(&self) -> Option<Kind> {
        Kind::deserialize(StrDeserializer::<ValueError>::new(&self.kind)).ok()
    }

    /// Returns how to present the problem. The message alone describes an unknown kind.
    pub fn class(&self) -> Class {
        self.known_kind().map_or(Class::Condition, |kind| kind.row().class)
    }
}

/// A kind of problem. `spec/problems.md` has the condition of each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    NotJoined,
    NodeDead,
    NodeUnreachable,
    SeedSilent,
    CrashLoop,
    WorkerStuck,
    RoutesOutdated,
    TunnelsCut,
    ConnectionsFull,
    RevocationsFull,
    RulesMissing,
    NodeSuspect,
    NodeNotReady,
    ClockSkew,
    StorageFailing,
    UsageFull,
    DenylistEmpty,
    FileNotLoaded,
    ReloadFailed,
    RestartNeeded,
    ConfigDiffers,
    ObjectsNotEnforced,
    PlainNamesShared,
    ProtectionNotEnforced,
    AccessDiffers,
    OpenStandby,
    Blocked,
    RuleOverridden,
    RuleGap,
    PortUnavailable,
    PortContested,
    Certificate,
    RenewalFailing,
    LimitReached,
    Offline,
    Stopped,
    Failing,
    Unhealthy,
    Slow,
    Degraded,
    Refused,
    OldKey,
    TokenExpiring,
    Outdated,
}

impl Kind {
    /// The table of all kinds.
    #[expect(clippy::match_same_arms, reason = "each kind has its own row")]
    pub const fn row(self) -> KindRow {
        use Class::{Condition, Event, MissingNode, State};
        use Severity::{Error, Warning};
        let (severity, class, list_command) = match self {
            Self::NotJoined => (Error, Condition, None),
            Self::NodeDead => (Error, MissingNode, None),
            Self::NodeUnreachable => (Error, MissingNode, None),
            Self::SeedSilent => (Warning, Condition, None),
            Self::CrashLoop => (Error, Condition, None),
            Self::WorkerStuck => (Error, Condition, None),
            Self::RoutesOutdated => (Warning, Condition, None),
            Self::TunnelsCut => (Warning, Condition, None),
            Self::ConnectionsFull => (Warning, Condition, None),
            Self::RevocationsFull => (Warning, Condition, None),
            Self::RulesMissing => (Warning, Condition, None),
            Self::NodeSuspect => (Warning, MissingNode, None),
            Self::NodeNotReady => (Warning, Condition, None),
            Self::ClockSkew => (Warning, Condition, None),
            Self::StorageFailing => (Error, Condition, None),
            Self::UsageFull => (Error, Condition, None),
            Self::DenylistEmpty => (Warning, Condition, None),
            Self::FileNotLoaded => (Error, Condition, None),
            Self::ReloadFailed => (Warning, Condition, None),
            Self::RestartNeeded => (Warning, Condition, None),
            Self::ConfigDiffers => (Warning, Condition, None),
            Self::ObjectsNotEnforced => (Error, Condition, None),
            Self::PlainNamesShared => (Warning, Condition, None),
            Self::ProtectionNotEnforced => (Error, Condition, None),
            Self::AccessDiffers => (Warning, Condition, None),
            Self::OpenStandby => (Warning, Condition, None),
            Self::Blocked => (Warning, Condition, None),
            Self::RuleOverridden => (Warning, Condition, None),
            Self::RuleGap => (Warning, Condition, None),
            Self::PortUnavailable => (Error, Condition, None),
            Self::PortContested => (Error, Condition, None),
            Self::Certificate => (Warning, Condition, None),
            Self::RenewalFailing => (Warning, Condition, None),
            Self::LimitReached => (Warning, Event, None),
            Self::Offline => (Error, State, None),
            Self::Stopped => (Warning, State, None),
            Self::Failing => (Error, State, Some("top --sort state")),
            Self::Unhealthy => (Error, State, Some("top --sort state")),
            Self::Slow => (Warning, State, Some("top --sort state")),
            Self::Degraded => (Warning, State, None),
            Self::Refused => (Warning, State, Some("history")),
            Self::OldKey => (Warning, Condition, None),
            Self::TokenExpiring => (Warning, Condition, Some("agents --expiring")),
            Self::Outdated => (Warning, Condition, Some("agents --outdated")),
        };
        KindRow { severity, class, list_command }
    }
}

/// Writes the name used in the status API and in metric labels.
impl Display for Kind {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// What all problems of one [`Kind`] have in common.
#[derive(Debug)]
pub struct KindRow {
    /// The severity, unless the check raises it.
    pub severity: Severity,
    pub class: Class,
    /// The subcommand of `pico status` that lists the names that a problem omits.
    pub list_command: Option<&'static str>,
}

/// How the command line presents a kind of problem.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// The message describes a condition. Its time can be a deadline.
    Condition,
    /// A condition with which `pico doctor` explains that a node is missing.
    MissingNode,
    /// Something that has happened, so its time is in the past.
    Event,
    /// An event whose kind is an adjective, as in "web is offline".
    State,
}

/// How urgent a problem is.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Error,
    #[default]
    Warning,
    /// A severity that a newer node reports.
    #[serde(untagged)]
    Other(String),
}

impl Severity {
    /// Returns the name used in the status API and in metric labels.
    pub fn name(&self) -> &str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Other(name) => name,
        }
    }
}

/// A node, an endpoint, a certificate or an address that has a problem.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AffectedResource {
    #[serde(rename = "type")]
    pub kind: Text,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub possible_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<String>,
}
