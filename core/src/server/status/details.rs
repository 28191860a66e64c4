//! Results of status queries that the released [`Report`](super::Report) has no fields for.

use super::{Page, Written};
use crate::auth::Revocation;
use crate::host::Port;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The control plane's additions to the metrics, and to the response to a change of revocations.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Details {
    /// The number of unexpired revocations.
    pub revocations: usize,
    /// Whether the last write to storage failed.
    pub storage_failing: bool,
    /// For each port with TLS, by name: the earliest time at which the renewal of a certificate is
    /// overdue, in Unix seconds.
    pub renew_by: BTreeMap<&'static str, u64>,
    /// The outcome of a request that added or removed revocations.
    pub receipt: Option<Receipt>,
}

/// How far a confirmed change of revocations extends.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Receipt {
    /// The revocation as it is enforced, or `None` for a removal.
    pub added: Option<Revocation>,
    /// Whether the change is on disk. If not, the node has no storage.
    pub stored: bool,
    /// Those of the upstream and proxy ports that require no tokens.
    pub open_ports: Vec<Port>,
    /// The number of live nodes that predate issuers and removals.
    pub older_nodes: usize,
    /// Whether the revocation names an issuer for which this node has no rule.
    pub unknown_issuer: bool,
}

/// A pure function that renders a page with its details.
pub type Render = fn(Page<'_>, Option<&Details>) -> Written;
