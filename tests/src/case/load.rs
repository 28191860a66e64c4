//! The workload that simulated clients generate.

use super::{Chance, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The combined workload of all clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Load {
    /// The number of requests sent during the fault phase. In a deployment, 0 stands for as many as
    /// `every` yields until `heal`.
    pub requests: u64,
    /// The number of additional requests sent after all faults have healed and the cluster has had
    /// time to recover.
    pub late: u64,
    /// If not empty, only the requests with these IDs are sent. The `shrink` command uses this set
    /// to remove requests from a failing case.
    pub only: BTreeSet<u64>,
    /// The interval at which each client starts requests, regardless of responses (open loop). With
    /// 0, each connection sends its next request after the previous response (closed loop).
    pub every: Span,
    /// The most connections of an HTTP/1 client under a fixed-rate load, if that exceeds its lanes.
    /// Further requests wait in the client. With 0, there is no limit.
    pub connections: usize,
    /// The time that a service takes to start each response. Without it, half of the requests get an
    /// immediate response, a quarter wait for up to 20 ms, and a quarter for up to 400 ms.
    pub response_time: Option<Span>,
    /// The maximum body size in bytes.
    pub body_bytes: usize,
    /// The share of the requests in the fault phase that are plain and have bodies of at most 500
    /// bytes, whatever `kinds` and `body-bytes` allow. Such requests are cheap to simulate.
    pub small: Chance,
    /// The special behaviors that requests may have. Plain requests are always included.
    pub kinds: BTreeSet<Kind>,
    /// Whether each request is a session, which stays open until `heal` and exchanges a message
    /// every few seconds. It is a WebSocket or, with `shape.tcp`, a TCP connection.
    pub sessions: bool,
    /// The number of greedy endpoints, starting with endpoint 0. Their services never respond, so
    /// their requests accumulate and hold whatever they share with other endpoints.
    pub greedy_endpoints: usize,
    /// The number of endpoints after the greedy ones whose clients start a large download and then
    /// pause it for 20 s, like a video.
    pub paused_endpoints: usize,
}

/// A special behavior of the client or the service during a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The client closes its connection before the exchange is complete.
    ClientAborts,
    /// The client pauses between writes.
    SlowWriter,
    /// The client pauses between reads.
    SlowReader,
    /// The client sends further requests before it receives the first response (pipelining).
    Pipelined,
    /// The client sends FIN after its request and waits for the response.
    HalfClose,
    /// The client waits for `100 Continue` before it sends the body.
    Expects,
    /// The request upgrades the connection. Both sides then send data and close their direction
    /// independently.
    Upgrade,
    /// The response is an event stream with pauses of several seconds.
    Events,
    /// The service responds before it has received the whole request.
    Early,
    /// The service sends an interim (1xx) response first.
    Interim,
    /// The service closes its connection in the middle of a response.
    ServiceCuts,
    /// The service closes its connection without responding.
    ServiceCloses,
    /// The service responds with data that is not HTTP.
    ServiceBabbles,
    /// The service never responds.
    ServiceHangs,
    /// The client presents no valid token for the endpoint. Applies only if the nodes require
    /// tokens.
    Unauthorized,
}

impl Kind {
    /// All request kinds.
    pub const ALL: [Self; 15] = [
        Self::ClientAborts,
        Self::SlowWriter,
        Self::SlowReader,
        Self::Pipelined,
        Self::HalfClose,
        Self::Expects,
        Self::Upgrade,
        Self::Events,
        Self::Early,
        Self::Interim,
        Self::ServiceCuts,
        Self::ServiceCloses,
        Self::ServiceBabbles,
        Self::ServiceHangs,
        Self::Unauthorized,
    ];

    /// Returns whether the behavior exists only in HTTP/1.
    pub const fn is_http1_only(self) -> bool {
        matches!(self, Self::Pipelined | Self::HalfClose | Self::Upgrade)
    }
}

impl Load {
    /// Returns whether the requests for the endpoint with this index are paused downloads.
    pub fn has_paused_downloads(&self, endpoint: usize) -> bool {
        (self.greedy_endpoints..self.greedy_endpoints + self.paused_endpoints).contains(&endpoint)
    }

    /// Returns the IDs of the requests to send: those sent after the faults have healed if `late`
    /// is set, and those of the fault phase otherwise.
    pub fn ids(&self, late: bool) -> impl Iterator<Item = u64> + '_ {
        let all = if late { self.requests..self.requests + self.late } else { 0..self.requests };
        all.filter(|id| self.only.is_empty() || self.only.contains(id))
    }

    /// Returns the IDs of the requests that one client sends, given its index (`client`) and the
    /// number of clients (`of`). Removing a request does not reassign the others.
    pub fn share(&self, client: usize, of: usize, late: bool) -> impl Iterator<Item = u64> + '_ {
        self.ids(late).filter(move |id| *id % of as u64 == client as u64)
    }
}

impl Default for Load {
    fn default() -> Self {
        Self {
            requests: 24,
            late: 6,
            only: BTreeSet::new(),
            every: Span::default(),
            connections: 0,
            response_time: None,
            body_bytes: 200_000,
            small: Chance::NEVER,
            kinds: Kind::ALL.into_iter().collect(),
            sessions: false,
            greedy_endpoints: 0,
            paused_endpoints: 0,
        }
    }
}
