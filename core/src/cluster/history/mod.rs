//! The history of agents' connections, and the webhook that reports outages (`spec/objects.md`).
//!
//! Each endpoint has one [replicated record](crate::cluster::records), whose value is a bounded set of
//! entries. Any node can add entries. The last writer of a record wins, so a node that receives a
//! version without some of the entries that it knows writes the union of both.
//!
//! An entry for a tunnel stays open until its node closes it. A node that dies writes nothing, so
//! readers treat its open entries as closed. The death of a node therefore changes one record,
//! however many tunnels the node had.

mod agent_report;
mod budget;
mod cause;
mod codec;
mod deletions;
mod entry;
mod log;
mod machine;
mod nodes;
mod notification;
mod observation;
mod schedule;
mod store;
mod summary;
mod trim;
mod unattributed;
pub(crate) mod view;
mod webhook;

pub use agent_report::{AgentReport, Outage};
pub use cause::Cause;
pub use deletions::Deletion;
pub use entry::Agent;
pub use machine::{Action, History, Input, Options};
pub use nodes::PeerState;
pub use observation::{Observation, TokenValidity, TunnelChange};
pub use unattributed::UnattributedFailure;
pub use webhook::{Delivery, Outcome, WebhookOptions};

use core::time::Duration;

/// A wall-clock time in Unix milliseconds, or the difference between two such times.
type Millis = u64;

fn millis(duration: Duration) -> Millis {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).min(MILLIS_MAX)
}

/// The latest time that a record can hold, which is after the year 9999.
const MILLIS_MAX: Millis = 1 << 48;
/// How far a recorded time may be ahead of this node's clock. A later time comes from a wrong date.
const AHEAD_MAX: Millis = 3_600_000;
