//! Why a request did not succeed, and what an operator can do about it.

use crate::basics::prelude::*;
use crate::basics::reason::{Blame, Reason};

/// Why a request did not succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// The service responded with a status of 500 or higher.
    Service5xx,
    /// An established WebSocket or TCP connection was reset other than by its client.
    StreamReset,
    /// Pico refused or aborted the request.
    Pico(Reason),
}

impl Cause {
    /// Returns the name used in the status API and in metric labels.
    pub(crate) const fn code(self) -> &'static str {
        match self {
            Self::Service5xx => "service_5xx",
            Self::StreamReset => "stream_reset",
            Self::Pico(reason) => reason.codes().code,
        }
    }

    /// Returns whether the service, an agent or a node is at fault. Clients can provoke the other
    /// causes at will, so those must not make an endpoint look unhealthy.
    pub(crate) const fn is_error(self) -> bool {
        match self {
            Self::Service5xx => true,
            Self::StreamReset => false,
            Self::Pico(reason) => match reason.cause().blame {
                Blame::Server | Blame::Route => true,
                Blame::Client | Blame::Denied | Blame::Nobody => false,
            },
        }
    }

    /// Describes the cause in a phrase.
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Service5xx => "the service responded with a 5xx status".into(),
            Self::StreamReset => "the connection was reset after it had been established".into(),
            Self::Pico(Reason::UpstreamLost) => {
                "the connection to the agent or the service was lost".into()
            }
            Self::Pico(Reason::UpstreamTimeout) => "the service did not respond in time".into(),
            Self::Pico(Reason::Canceled) => "the client left before the response".into(),
            Self::Pico(reason) => reason.to_string(),
        }
    }

    /// Returns advice for the operator.
    pub(crate) const fn remedy(self) -> &'static str {
        match self {
            Self::Service5xx => {
                "The tunnel works, and the error is the service's own. Check the service's log, \
                 where the request ID is the X-Request-Id header."
            }
            Self::StreamReset => {
                "Check whether the service closed the connection abruptly, or the agent lost its \
                 tunnel (pico status history)."
            }
            Self::Pico(reason) => reason.cause().remedy,
        }
    }
}

/// The advice for a failing endpoint whose latest requests have succeeded.
pub(super) const RECOVERED_REMEDY: &str = "The state clears if requests keep succeeding. \
    pico status failures lists the failed requests.";
/// The advice for a slow request.
pub(super) const SLOW_REMEDY: &str = "Check the service's load and its log. If the RTT in pico \
    status tunnels is also high, the agent's network is slow.";
/// The advice if both a delay and the wait for the response have made requests slow.
pub(super) const PARTLY_DELAYED_REMEDY: &str = "Check the service's load, and pico status history \
    for lost tunnels and nodes. Requests that have waited for an agent reach the service at once, \
    and can overflow its listen backlog.";
/// The advice for a request without a response, whose cause a node cannot determine.
pub(super) const UNANSWERED_REMEDY: &str = "Check whether the service hangs, for example in its \
    log. If pico status history shows a lost tunnel or node at that time, check the network.";
/// The advice for a request that lost its time before the last attempt.
pub(super) const DELAYED_REMEDY: &str = "Check the network between the nodes and to the agent. \
    pico status history shows lost tunnels and nodes.";
