//! TCP connections that outlive the calls that carry them (`spec/resumption.md`).
//!
//! The forwarder and the agent each run a [`Machine`]. Nodes only route calls by their ticket, and
//! observe the records in transit.
//!
//! To resume, a node tries the endpoint's upstreams in turn. Resuming is rare, so this search costs
//! less than gossiping every listener.

mod buffer_limit;
pub(crate) mod handshake;
mod liveness;
mod machine;
mod reason;
mod receiver;
pub(crate) mod record;
mod sender;

pub use machine::{Action, CloseReason, Machine, Role};
pub use reason::ResumeReason;

use crate::basics::reason::{Ending, Reason};
use crate::protocols::head::RequestHead;
use crate::protocols::tcp::call::TransportProtocol;
use core::time::Duration;
use handshake::Request;

/// The default for how long a connection may be suspended.
pub const DEFAULT_SUSPENSION_TIMEOUT: Duration = Duration::from_mins(5);

/// The credit with which each direction starts. A buffer of this size needs no reservation.
pub const WINDOW_MIN_BYTES: usize = 64 * 1024;
/// The largest size of a buffer, which sustains 100 Mbit/s at a round-trip time of 500 ms.
const WINDOW_MAX_BYTES: usize = 8 * 1024 * 1024;

/// The refusals after which no further attempt to resume is made.
pub(crate) const FINAL_REFUSALS: [Reason; 3] =
    [ResumeReason::ConnectionGone.to_wire(), Reason::Forbidden, Reason::Unauthenticated];

/// Returns whether a request resumes a TCP connection.
pub(crate) fn is_resume_attempt(head: &RequestHead) -> bool {
    TransportProtocol::from_request(head) == Some(TransportProtocol::Tcp)
        && Request::from_headers(&head.fields).is_some_and(Request::is_resumption)
}

/// Returns whether the reset of a call also ends its connection.
pub(crate) fn is_final_reset(reason: Reason) -> bool {
    reason.ends_as(Ending::PeerReset)
        || reason == Reason::Closed
        || ResumeReason::IdleTimeout.matches(reason)
        || FINAL_REFUSALS.contains(&reason)
}
