//! Derives from the stream events of an attempt what the attempt shows about its service.

use crate::basics::reason::{Ending, Reason, Retry};
use crate::protocols::head::ResponseHead;
use crate::protocols::resume::record::ScanSummary;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::protocols::tcp::postgres;
use crate::routing::{AttemptOutcome, Protocol};
use bytes::BytesMut;
use core::time::Duration;
use http::StatusCode;

/// How far an attempt has progressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// The attempt awaits its final response.
    Requested,
    /// The body of a successful response is arriving.
    Body,
    /// A TCP connection or UDP flow is open, but its service has sent nothing. A kernel or a port
    /// mapping also accepts connections for a dead service, so there is no verdict yet.
    Accepted { client_ended: bool },
    /// The service has accepted an upgrade, or has sent data on a TCP connection.
    Established,
}

/// How the observation of an attempt ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AttemptEnd {
    Normal,
    /// The service rejected the call or cut it short.
    FastFailure,
    /// The end is unrelated to the service, or the verdict accounts for it.
    Other,
}

/// The result of one stream event. Each attempt gets one verdict, at the latest with its end.
pub(super) type Outcome = (Option<AttemptOutcome>, Option<AttemptEnd>);

impl Stage {
    /// Handles an event from the callee. `expects_data` returns whether the endpoint's services are
    /// known to send data on TCP connections.
    pub(super) fn on_callee_event(
        &mut self,
        event: &StreamEvent,
        protocol: Protocol,
        expects_data: impl FnOnce() -> bool,
    ) -> Outcome {
        let is_end =
            matches!(event, StreamEvent::Data { end: true, .. } | StreamEvent::Trailers(_));
        match (*self, event) {
            (Self::Requested, StreamEvent::Response { head, end }) => {
                self.on_response(head, *end, protocol)
            }
            (Self::Requested, StreamEvent::Reset(reset)) => {
                (Some(verdict_of_reset(reset.reason)), Some(AttemptEnd::Other))
            }
            (_, StreamEvent::Reset(reset)) if reset.reason.ends_as(Ending::Transit) => {
                self.end(AttemptOutcome::Unknown, AttemptEnd::Other)
            }
            (_, StreamEvent::Reset(reset)) if reset.reason == Reason::ServiceReset => {
                // An agent resets a UDP flow after an ICMP error, so the service is down.
                if protocol == Protocol::Udp {
                    return self.end(AttemptOutcome::Unreachable, AttemptEnd::FastFailure);
                }
                self.end(AttemptOutcome::Failure, AttemptEnd::FastFailure)
            }
            // `ConnectionLost` can mean a lost route or an aborted body. It limits the target, but
            // must not eject it.
            (_, StreamEvent::Reset(_)) => {
                self.end(AttemptOutcome::Unknown, AttemptEnd::FastFailure)
            }
            // PostgreSQL has declined TLS. Only the caller knows whether the session can continue.
            (Self::Accepted { .. }, StreamEvent::Data { bytes, end: false })
                if **bytes == *postgres::DECLINE_ENCRYPTION =>
            {
                (None, None)
            }
            (Self::Accepted { client_ended }, StreamEvent::Data { bytes, .. })
                if !bytes.is_empty() =>
            {
                *self = Self::Established;
                let end = client_ended
                    .then_some(AttemptEnd::Normal)
                    .or(is_end.then_some(AttemptEnd::FastFailure));
                (Some(AttemptOutcome::Success), end)
            }
            (Self::Accepted { client_ended }, _) if is_end => {
                let verdict = match (expects_data(), client_ended) {
                    // The service may be one that only receives, such as a log collector.
                    (false, _) => AttemptOutcome::Success,
                    (true, true) => AttemptOutcome::Unknown,
                    (true, false) => AttemptOutcome::Failure,
                };
                (Some(verdict), Some(AttemptEnd::FastFailure))
            }
            (Self::Established, _) if is_end => (None, Some(AttemptEnd::FastFailure)),
            (Self::Body, _) if is_end => (None, Some(AttemptEnd::Normal)),
            _ => (None, None),
        }
    }

    /// Handles an event from the caller, which has `waited` since it last sent request data.
    pub(super) fn on_caller_event(&mut self, event: &StreamEvent, waited: Duration) -> Outcome {
        match (*self, event) {
            // If clients are less patient than all timeouts, only their cancellations show that a
            // service hangs.
            (Self::Requested, StreamEvent::Reset(reset))
                if reset.reason == Reason::UpstreamTimeout
                    || waited >= CANCEL_FAILURE_THRESHOLD =>
            {
                self.end(AttemptOutcome::Failure, AttemptEnd::Other)
            }
            (_, StreamEvent::Reset(reset))
                if self.is_open_connection() && reset.reason == Reason::BadResponse =>
            {
                (
                    (*self != Self::Established).then_some(AttemptOutcome::Failure),
                    Some(AttemptEnd::FastFailure),
                )
            }
            (Self::Established, StreamEvent::Reset(_) | StreamEvent::Data { end: true, .. }) => {
                (None, Some(AttemptEnd::Normal))
            }
            (_, StreamEvent::Reset(_)) => self.end(AttemptOutcome::Unknown, AttemptEnd::Other),
            (Self::Accepted { .. }, StreamEvent::Data { end: true, .. }) => {
                *self = Self::Accepted { client_ended: true };
                (None, None)
            }
            _ => (None, None),
        }
    }

    /// Handles records from the agent of a resumable connection like the events that they replace.
    #[cold]
    pub(super) fn on_callee_records(
        &mut self,
        summary: ScanSummary,
        expects_data: impl FnOnce() -> bool,
    ) -> Outcome {
        // Two bytes are enough to tell data from PostgreSQL's one-byte answer.
        let bytes =
            summary.first_byte.into_iter().cycle().take(summary.payload_bytes.min(2)).collect();
        let data = StreamEvent::Data { bytes, end: summary.fin };
        match self.on_callee_event(&data, Protocol::Tcp, expects_data) {
            (None, None) if summary.reset => {
                let reset = Reset { reason: Reason::ServiceReset, started: true };
                self.on_callee_event(&StreamEvent::Reset(reset), Protocol::Tcp, || true)
            }
            (verdict, end) => (verdict, end.or(summary.reset.then_some(AttemptEnd::FastFailure))),
        }
    }

    /// Handles records from the forwarder of a resumable connection likewise.
    #[cold]
    pub(super) fn on_caller_records(&mut self, summary: ScanSummary) -> Outcome {
        let event = if summary.reset {
            StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true })
        } else {
            StreamEvent::Data { bytes: BytesMut::new(), end: summary.fin }
        };
        self.on_caller_event(&event, Duration::ZERO)
    }

    /// Ends the observation. `verdict` applies unless the attempt already has one.
    pub(super) fn end(self, verdict: AttemptOutcome, end: AttemptEnd) -> Outcome {
        (matches!(self, Self::Requested | Self::Accepted { .. }).then_some(verdict), Some(end))
    }

    /// Returns `true` for an open TCP connection or upgrade.
    pub(super) const fn is_open_connection(self) -> bool {
        matches!(self, Self::Accepted { .. } | Self::Established)
    }

    fn on_response(&mut self, head: &ResponseHead, end: bool, protocol: Protocol) -> Outcome {
        let switches = head.status == StatusCode::SWITCHING_PROTOCOLS;
        // A gRPC call that fails at once has status 200, and its error code in the headers.
        let grpc = head.fields.get("grpc-status").filter(|code| *code != b"0");
        if head.status.is_informational() && !switches {
            (None, None)
        } else if head.status.is_server_error()
            || grpc.is_some_and(|code| GRPC_ERRORS.contains(&code))
        {
            (Some(AttemptOutcome::Failure), Some(AttemptEnd::Other))
        } else if head.status.is_client_error() || grpc.is_some() || switches && end {
            (Some(AttemptOutcome::Success), Some(AttemptEnd::FastFailure))
        } else if switches && protocol != Protocol::Http {
            *self = Self::Accepted { client_ended: false };
            (None, None)
        } else {
            *self = if switches { Self::Established } else { Self::Body };
            (Some(AttemptOutcome::Success), end.then_some(AttemptEnd::Normal))
        }
    }
}

fn verdict_of_reset(reason: Reason) -> AttemptOutcome {
    match reason.retry() {
        Retry::ServiceDown | Retry::Unavailable => AttemptOutcome::Unreachable,
        Retry::Failed => AttemptOutcome::Failure,
        Retry::Lost
        | Retry::Silent
        | Retry::Stale
        | Retry::Leaving
        | Retry::RouteDown
        | Retry::Full
        | Retry::Busy
        | Retry::Rejected
        | Retry::Opaque => AttemptOutcome::Unknown,
    }
}

/// The gRPC status codes for server errors: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`,
/// `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_ERRORS: [&[u8]; 6] = [b"2", b"4", b"12", b"13", b"14", b"15"];
/// How long a client must have waited for its cancellation to count as a failure of the service.
pub(super) const CANCEL_FAILURE_THRESHOLD: Duration = Duration::from_millis(500);
