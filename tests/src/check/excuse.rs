//! The reasons for which an invariant requires nothing. `tests/README.md` justifies each.

use serde::Serialize;

/// A reason for which a check may fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Excuse {
    /// The request's own client or service fails it on purpose.
    PlannedFailure,
    /// No node is running, or no agent of the endpoint with its service.
    Unserved,
    /// The case has a fault.
    AnyFault,
    /// The cluster has not had time to converge since the last fault.
    Converging,
    /// No seed is running, so some nodes cannot find each other.
    NoSeed,
    /// A node has died with state that it had not passed on.
    LostState,
    /// Two changes were concurrent, so either may win.
    ConcurrentChange,
}

impl Excuse {
    /// Returns the excuse if it applies.
    pub(crate) fn when(self, applies: bool) -> Option<Self> {
        applies.then_some(self)
    }
}
