//! The reasons for which an invariant requires nothing. Each says why the outcome cannot be
//! required.

use serde::Serialize;

/// A reason for which a check may fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Excuse {
    /// The request's own client or service fails it on purpose.
    ///
    /// A proxy cannot complete a request that its client or service has abandoned.
    PlannedFailure,
    /// No node that the client can use is running, or no agent of the endpoint with its service.
    ///
    /// Nothing can respond. Invariant 44 limits that time.
    Unserved,
    /// A single server has exited, and its upgraded and TCP connections with it.
    ///
    /// The connection ends with the process. Invariant 30 covers those that can resume.
    SingleServer,
    /// A process that the request needs has only just started.
    ///
    /// Joining and registering take round trips, and retries must back off.
    Starting,
    /// A process on the path has crashed or lost power.
    ///
    /// A request that may have started cannot be repeated, and a machine without power sends no
    /// reset.
    Crash,
    /// A process on the path is paused or very slow.
    ///
    /// Its peers cannot distinguish it from a dead one.
    Frozen,
    /// A link or connection on the path has failed, or a name cannot be resolved.
    ///
    /// Any timeout expires on a link that is silent for long enough.
    Network,
    /// A service of the endpoint fails all requests.
    ///
    /// Only a failed request or health check reveals that.
    SickService,
    /// A wrong date makes a token or certificate invalid.
    ///
    /// Tokens and certificates must be refused outside their validity.
    WrongDate,
    /// The agent's token is revoked, or has expired while the agent was cut off.
    ///
    /// The agent must be refused. If any node's clock is minutes ahead, its new tokens are refused
    /// too: a revocation is dated by the latest clock, because a token from that machine would
    /// otherwise escape.
    InvalidToken,
    /// A shutdown has reached the end of its grace period.
    ///
    /// The operator has set the limit.
    GracePeriod,
    /// A draining or saturated node has closed a connection or port while the request was on its way.
    ///
    /// Neither HTTP/1.1 nor TCP can announce the close in advance.
    CloseRace,
    /// A client has sent its FIN, and the response has taken more than a second.
    ///
    /// TCP does not distinguish such a client from one that has left.
    HalfClosed,
    /// The request has used up its retries on upstreams that were down.
    ///
    /// Without a limit, retries would multiply the load during an outage.
    RetryLimit,
    /// A quota has refused the client or an agent.
    ///
    /// The refusal is intended, and invariant 26 judges it.
    Quota,
    /// The initial windows of an endpoint's paused downloads exceed the memory budget.
    ///
    /// A window cannot shrink below its initial size.
    MemoryLimit,
    /// The client's access has changed during the request.
    ///
    /// The request must end, unless its response is already buffered. Invariant 37 checks that for
    /// idle connections.
    AccessChanged,
    /// The link is so slow or lossy that streams wait for each other.
    ///
    /// The streams of one TCP connection wait for each other, latency limits the throughput of a
    /// small TCP window, and a node cannot see the progress of a body that it has forwarded.
    SlowLink,
    /// The cluster has not had time to converge since the last fault.
    ///
    /// Detecting a failure and spreading a change take time.
    Converging,
    /// No seed is running, so some nodes cannot find each other.
    ///
    /// A node cannot find peers whose addresses it never learns.
    NoSeed,
    /// A node has died with state that it had not passed on.
    ///
    /// Storing each count first would put the disk on the request path.
    LostState,
    /// Two changes were concurrent, so either may win.
    ///
    /// Neither happened before the other.
    ConcurrentChange,
    /// Nothing justifies the failure, but it is known.
    #[serde(untagged)]
    Known(KnownFailure),
}

/// A failure that Pico could avoid, but does not yet. `tests/known` has a case for each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum KnownFailure {}

impl Excuse {
    /// Returns the excuse if it applies.
    pub(crate) fn when(self, applies: bool) -> Option<Self> {
        applies.then_some(self)
    }
}
