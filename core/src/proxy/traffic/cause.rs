//! Why a request did not succeed, and what an operator can do about it.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;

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
        matches!(
            self,
            Self::Service5xx
                | Self::Pico(
                    Reason::ServiceUnreachable
                        | Reason::BadResponse
                        | Reason::UpstreamTimeout
                        | Reason::UpstreamLost
                        | Reason::NoUpstream
                        | Reason::Paused
                        | Reason::Draining
                        | Reason::Overloaded
                        | Reason::VerifierUnavailable
                        | Reason::Internal
                )
        )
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
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other reasons share one remedy")]
    pub(crate) const fn remedy(self) -> &'static str {
        let reason = match self {
            Self::Service5xx => {
                return "The tunnel works, and the error is the service's own. Check the \
                        service's log, where the request ID is the X-Request-Id header.";
            }
            Self::StreamReset => {
                return "Check whether the service closed the connection abruptly, or the agent \
                        lost its tunnel (pico status history).";
            }
            Self::Pico(reason) => reason,
        };
        match reason {
            Reason::ServiceUnreachable => {
                "Start the service, or correct the service address that the agent was given."
            }
            Reason::BadResponse => {
                "Check that the service did not crash. For HTTP, check that the service speaks it, \
                 and that the agent uses https:// only if the service does. For PostgreSQL with \
                 passthrough, set ssl = on."
            }
            Reason::UpstreamTimeout => {
                "Find out why the service hangs, or raise proxy.timeout.response."
            }
            Reason::UpstreamLost => {
                "Check whether the service crashed, or the agent lost its tunnel (pico status \
                 history)."
            }
            Reason::NoUpstream => {
                "Check the endpoint name, and start its agent. pico status history shows why an \
                 agent disconnected."
            }
            Reason::Paused => "Resume the agent.",
            Reason::Draining => {
                "Retry the request. With a second node and a second agent, a restart of either \
                 causes no errors."
            }
            Reason::Overloaded => {
                "Raise the limit that pico status names, or that the agent logs as \"limit \
                 reached\". Otherwise add agents or nodes."
            }
            Reason::VerifierUnavailable => "Check that the node can fetch the token issuer's keys.",
            Reason::Internal => "Check the logs of the node and the agent.",
            Reason::Unauthenticated => "Give the client a valid token or password.",
            Reason::Forbidden | Reason::NotFound | Reason::MethodNotAllowed => {
                "Check the refusing rule (pico rule show, or proxy.endpoints-file), \
                 or else the client's token. For a browser user, find \"login denied\" in the log."
            }
            Reason::QuotaExceeded => "Make the client slow down, or raise the quota.",
            Reason::LoopDetected => "Point the agent at the service instead of at Pico.",
            Reason::Canceled | Reason::ConnectionLost | Reason::Closed => {
                "If the client waited for long, its timeout is shorter than the service needs."
            }
            Reason::HeadTimeout
            | Reason::BodyTimeout
            | Reason::WriteTimeout
            | Reason::HeartbeatTimeout
            | Reason::IdleTimeout => {
                "Check the client's network, or raise the matching proxy.timeout key."
            }
            _ => "Correct the client's request.",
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
