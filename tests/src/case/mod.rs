//! Cases: the complete input of a simulation, as data that can be edited, saved and shrunk.
//!
//! A [`Case`] and the code determine a run to the nanosecond. [`Case::swarm`] generates a case from
//! a seed, case files store one as YAML, and `shrink` finds a smaller case that violates the same
//! invariant.

mod access;
mod config;
mod deployment;
mod effect;
mod expect;
mod fault;
mod file;
mod layout;
mod link;
mod load;
mod merge;
mod shape;
mod span;
mod swarm;

pub use access::{QUOTAS, TcpWay};
pub(crate) use config::assignments;
pub use config::{Config, KeyReport};
pub use deployment::{Sessions, StandardFailure};
pub use expect::Expect;
pub use fault::{Answer, DiskFault, Fault, Intrusion, Traffic, Way};
pub use file::CaseError;
pub use layout::{Distance, Zone};
pub use link::{Chance, Link, LinkChange};
pub use load::{Kind, Load};
pub use shape::{Ignored, Join, Member, Role, Shape};
pub use span::Span;
pub use swarm::Swarm;

use serde::{Deserialize, Serialize};

/// The complete input of a simulation run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Case {
    /// The seed for all random choices that the rest of the case leaves open.
    pub seed: u64,
    /// The configuration of the nodes and agents, if the case describes a
    /// [deployment](Self::deployment).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Config>,
    /// The hosts and their configuration.
    pub shape: Shape,
    /// The default properties of the links between hosts. Faults can override them.
    pub link: Link,
    /// The workload that the clients generate.
    pub load: Load,
    /// The time at which clients start. Agents have until then to register.
    pub warm_up: Span,
    /// The time at which all faults end and all pending restarts happen. Liveness invariants are
    /// checked from this time on.
    pub heal: Span,
    /// How long clients may keep waiting after `heal` before unfinished requests count as a
    /// violation.
    pub patience: Span,
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// The bounds that the results of the load must meet.
    pub expect: Expect,
}

impl Default for Case {
    fn default() -> Self {
        Self {
            seed: 0,
            config: None,
            shape: Shape::default(),
            link: Link::default(),
            load: Load::default(),
            warm_up: Span::secs(1),
            heal: Span::secs(60),
            patience: Span::secs(300),
            faults: Vec::new(),
            expect: Expect::default(),
        }
    }
}
