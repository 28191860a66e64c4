//! The log of `pico forward`.

use super::event::{PROCESS, REQUEST};
use pico_core::Reason;
use pico_core::internal::forward::{Failure, Outcome, Report};
use pico_core::internal::resume::ResumeReason;
use pico_core::routing::EndpointId;
use serde::Deserialize;
use std::net::SocketAddr;
use tracing::{info, warn};

/// The JSON body of a node's error response.
#[derive(Deserialize)]
struct ErrorBody {
    error: String,
    code: String,
}

/// Logs that a local port is ready for connections to `endpoint`.
pub fn listening(endpoint: &EndpointId, addresses: &[SocketAddr]) {
    let [address, others @ ..] = addresses else { return };
    let also = others.iter().map(SocketAddr::to_string).reduce(|all, next| all + ", " + &next);
    info!(target: PROCESS, %endpoint, %address, also, "forwarding");
    for address in addresses.iter().filter(|address| !address.ip().is_loopback()) {
        let hint = "anyone who can connect to it reaches the endpoint with this process's token; \
            listen on a loopback address unless that is intended";
        warn!(target: PROCESS, %address, hint, "the port is open to other machines");
    }
}

/// Logs an event of the forwarder for `endpoint`, which connects to `server`.
pub fn report(endpoint: &EndpointId, server: &str, report: &Report) {
    match report {
        Report::Opened(peer) => info!(target: REQUEST, %endpoint, %peer, "connection opened"),
        Report::Suspended(peer, failure) => {
            let why = describe_interruption(failure, server);
            info!(target: REQUEST, %endpoint, %peer, why, "connection suspended");
        }
        Report::Resumed(peer, pause) => {
            let pause_ms = super::outage::millis(*pause);
            info!(target: REQUEST, %endpoint, %peer, pause_ms, "connection resumed");
        }
        Report::Closed(Outcome { peer, bytes_sent: sent, bytes_received: received, failure }) => {
            let Some(failure) = failure else {
                info!(target: REQUEST, %endpoint, %peer, sent, received, "connection closed");
                return;
            };
            let why = describe_failure(failure, server);
            if matches!(failure, Failure::Canceled | Failure::Reset(Reason::ServiceReset)) {
                info!(target: REQUEST, %endpoint, %peer, sent, received, why, "connection closed");
            } else {
                warn!(target: REQUEST, %endpoint, %peer, sent, received, why, "connection failed");
            }
        }
        Report::TokenRejected => {}
        Report::Draining(connections) => {
            let hint = "a second signal resets them immediately";
            info!(target: PROCESS, %endpoint, connections, hint, "waiting for open connections");
        }
    }
}

/// Explains a failure and, where possible, its remedy. The result may contain untrusted text.
pub fn describe_failure(failure: &Failure, server: &str) -> String {
    match failure {
        Failure::Unreachable(fault) => {
            let why = super::outage::describe_fault(*fault, "").replace("(.tls.", "(--tls.");
            format!("cannot connect to {server}: {why}")
        }
        Failure::LookupTimeout => {
            format!("the DNS lookup of {server} timed out; check this machine's name server")
        }
        Failure::NoResponse => {
            format!("timed out waiting for a response from {server}")
        }
        Failure::Handshake(Reason::ConnectionLost) => {
            format!("{server} closed the connection without a response; the node may have stopped")
        }
        Failure::AgentReplaced => "its agent has restarted or has been replaced".into(),
        Failure::AgentStopped => "it was interrupted while its agent was shutting down".into(),
        Failure::Handshake(_) => format!("{server} sent no valid response; {WRONG_PORT_HINT}"),
        Failure::Refused { status, body } => match failure.gateway_fault() {
            Some(fault) => describe_failure(&Failure::Unreachable(fault), server),
            None => describe_refusal(*status, body, server),
        },
        Failure::Unsupported => {
            format!("{server} does not support TCP endpoints; {WRONG_PORT_HINT}")
        }
        Failure::Reset(Reason::ConnectionLost) => format!("lost the connection to {server}"),
        Failure::Reset(reason @ Reason::ServiceReset) => reason.to_string(),
        Failure::Reset(reason) if ResumeReason::ConnectionGone.matches(*reason) => {
            format!("the connection was reset: {GONE_MESSAGE}")
        }
        Failure::Reset(Reason::Unauthenticated) => {
            format!("the connection was reset: {REVOKED_MESSAGE} (unauthenticated)")
        }
        Failure::NotResumed(last) => {
            let why = describe_interruption(last, server);
            format!("the connection was reset because it could not be resumed: {why}")
        }
        Failure::Reset(reason) => {
            format!("the connection was reset: {reason} ({})", reason.codes().code)
        }
        Failure::Canceled => "the client reset the connection".into(),
        Failure::Stopped => "the connection was still open at the end of grace-period".into(),
        Failure::Overloaded => "too many connections are open on this port".into(),
    }
}

/// Explains why a connection is suspended, or why an attempt to resume it has failed.
fn describe_interruption(failure: &Failure, server: &str) -> String {
    if *failure == Failure::Reset(ResumeReason::MovedToNewCall.to_wire()) {
        "a node is shutting down, or the connection is moving to another path".into()
    } else if matches!(failure, Failure::Reset(reason) if *reason != Reason::ConnectionLost) {
        "a node lost its connection to the agent".into()
    } else if matches!(failure, Failure::Refused { status: 404, .. }) {
        GONE_MESSAGE.into()
    } else {
        describe_failure(failure, server)
    }
}

fn describe_refusal(status: u16, body: &[u8], server: &str) -> String {
    let Ok(ErrorBody { error, code }) = serde_json::from_slice(body) else {
        if matches!(status, 502..=504) {
            return format!(
                "{server} returned {status}; check that the load balancer can reach a node"
            );
        }
        return format!(
            "{server} returned {status} instead of opening a WebSocket; {WRONG_PORT_HINT}, and \
             that any load balancer passes WebSockets"
        );
    };
    let hint = match status {
        // Another user's valid token also gets this status.
        401 if error.contains("is private") => {
            "; connect with that user's profile or token, or ask for a public endpoint".into()
        }
        401 if error.contains("HTTP Basic") => {
            "; pico forward cannot send the password of the endpoint's rule, see pico rule list"
                .into()
        }
        401 => "; use a profile from pico login, or pass a valid token with --token-file".into(),
        // The upstream and admin ports do not have the path, and a TLS port rejects plain HTTP.
        400 | 404 => format!("; {WRONG_PORT_HINT}"),
        _ => String::new(),
    };
    format!("{server} returned {status} {code}: {error}{hint}")
}

const GONE_MESSAGE: &str =
    "the agent has closed it, for example on shutdown or after service.resume-for";
const REVOKED_MESSAGE: &str =
    "the node no longer accepts the credentials of this client or of the agent";
const WRONG_PORT_HINT: &str =
    "check that --url has the right scheme and points to the proxy port of a Pico server";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_error_does_not_blame_the_url() {
        assert!(!describe_refusal(502, b"<html>", "lb").contains(WRONG_PORT_HINT));
        assert!(describe_refusal(400, b"<html>", "lb").contains(WRONG_PORT_HINT));
    }

    #[test]
    fn crash_during_the_handshake_does_not_blame_the_url() {
        assert!(
            !describe_failure(&Failure::Handshake(Reason::ConnectionLost), "node")
                .contains(WRONG_PORT_HINT)
        );
    }

    #[test]
    fn revocation_is_not_reported_as_a_missing_token() {
        assert!(
            describe_failure(&Failure::Reset(Reason::Unauthenticated), "node")
                .contains(REVOKED_MESSAGE)
        );
    }
}
