//! Per-call data for the access log and metrics.

use crate::access::private_link::redact_key;
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::time::Instant;
use crate::interface::log_event;
use crate::protocols::head::{
    RequestHead, ResponseHead, is_repeatable, loggable_path, to_string_lossy,
};
use crate::protocols::resume::ResumeReason;
use crate::routing::Target;
use http::{Method, StatusCode};

/// The data collected about one call for the access log and metrics. The string fields are filled
/// in only if request logging is enabled.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Record {
    /// The request ID, which is sent to the service and the client, and logged.
    pub(crate) id: String,
    /// The endpoint ID.
    pub(crate) endpoint: String,
    /// The client's IP address.
    pub(crate) client: Option<IpAddr>,
    /// The subject of the client's token.
    pub(crate) subject: Option<String>,
    /// The HTTP method, or `None` if the request was rejected before it was parsed.
    pub(crate) method: Option<Method>,
    /// The request path.
    pub(crate) path: String,
    /// Whether the client used HTTP/2. On an agent, whether the request to the service uses HTTP/2.
    pub(crate) http2: bool,
    /// The status code of the final response.
    pub(crate) status: u16,
    /// Why the call failed, if it did.
    pub(crate) reason: Option<Reason>,
    /// The access rule and its key, or the quota, that rejected the request, if any.
    pub(crate) refused_by: Option<log_event::Refuser>,
    /// The number of body bytes received from the caller.
    pub(crate) bytes_in: u64,
    /// The number of body bytes sent to the caller.
    pub(crate) bytes_out: u64,
    /// When the request headers were complete.
    pub(super) started_at: Instant,
    /// The time from the end of the request headers until the response headers arrived.
    time_to_headers: Option<Duration>,
    /// The target of the most recent attempt.
    pub(crate) target: Option<Target>,
    /// Whether the call asks to resume a TCP connection, so that only one agent can accept it.
    pub(crate) is_resumption: bool,
    /// Whether the agent has accepted the call as part of a resumable connection.
    pub(crate) is_resumable: bool,
    /// Whether the call carries a UDP flow. Apart from that, it counts as a TCP connection.
    pub(crate) is_udp: bool,
    /// Whether the service has sent an [open-ended](is_open_ended) HTTP response.
    pub(super) is_open_ended: bool,
}

/// The metrics of a finished client request.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The status code of the final response, or 0 if there was none.
    pub(crate) status: u16,
    /// Why the request failed, if it did.
    pub(crate) reason: Option<Reason>,
    /// The time until the response headers arrived, if they did.
    pub(crate) time_to_headers: Option<Duration>,
    /// The total duration of the request.
    pub(crate) duration: Duration,
    /// The number of body bytes received from the client and sent to it, in that order.
    pub(crate) bytes: (u64, u64),
    /// The number of times that the request or response body ran out of credit.
    pub(crate) credit_stalls: u32,
}

impl Record {
    /// Creates the record of a call that starts at `now`.
    pub(crate) fn new(now: Instant, id: String, method: Option<Method>) -> Self {
        Self { started_at: now, id, method, ..Self::default() }
    }

    /// Returns `true` if the request method [is repeatable](is_repeatable), or the call opens a TCP
    /// connection, which carries no data before the response.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.method.as_ref().is_some_and(is_repeatable) || self.is_tcp() && !self.is_udp
    }

    /// Returns `true` if the call is a connection to a TCP endpoint.
    pub(crate) fn is_tcp(&self) -> bool {
        self.method == Some(Method::CONNECT)
    }

    /// Returns `true` if the service has sent an [open-ended](is_open_ended) HTTP response.
    pub(crate) const fn is_open_ended(&self) -> bool {
        self.is_open_ended
    }

    /// Returns the time since the request headers were complete.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.since(self.started_at)
    }

    /// Returns the reason unless it is an ordinary end. Many TCP sessions, such as those of SSH and
    /// PostgreSQL, end with a reset by the client or the service.
    #[inline]
    pub(super) fn failure(&self) -> Option<Reason> {
        let reason = self.reason?;
        if self.is_resumable && ResumeReason::MovedToNewCall.matches(reason)
            || self.is_normal_close(reason)
        {
            return None;
        }
        let was_served =
            self.status == 101 && (self.bytes_out > 0 || self.is_resumption) && self.is_tcp();
        (!(was_served && reason.ends_as(Ending::PeerReset))).then_some(reason)
    }

    /// Returns `true` if `reason` is the ordinary end of an open-ended response or of a UDP flow.
    pub(super) fn is_normal_close(&self, reason: Reason) -> bool {
        let ends_flow = reason.ends_as(Ending::FlowEnd);
        self.is_open_ended && reason == Reason::Canceled || self.is_accepted_udp_flow() && ends_flow
    }

    /// Returns `true` if the agent has accepted the call as a UDP flow.
    pub(super) const fn is_accepted_udp_flow(&self) -> bool {
        self.is_udp && self.status == 101
    }

    /// Records the status code and start time of the final response.
    pub(crate) fn record_response(&mut self, now: Instant, status: StatusCode) {
        self.status = status.as_u16();
        self.time_to_headers = Some(now - self.started_at);
    }

    /// Returns the metrics of a call that finished at `now`.
    pub(crate) fn outcome(&self, now: Instant, stalls: u64) -> Outcome {
        Outcome {
            status: self.status,
            reason: self.failure(),
            time_to_headers: self.time_to_headers,
            duration: now - self.started_at,
            bytes: (self.bytes_in, self.bytes_out),
            credit_stalls: stalls.try_into().unwrap_or(u32::MAX),
        }
    }

    /// Converts the record of a call that finished at `now` into an access log event.
    pub(crate) fn into_log_event(self, now: Instant) -> log_event::Request {
        let reason = self.reason.filter(|reason| !self.is_normal_close(*reason));
        log_event::Request {
            id: self.id,
            endpoint: self.endpoint,
            client: self.client,
            subject: self.subject,
            method: if self.is_udp {
                "UDP"
            } else {
                self.method.as_ref().map_or("", Method::as_str)
            }
            .into(),
            path: redact_key(self.path),
            http2: self.http2,
            status: self.status,
            reason,
            refused_by: self.refused_by.map(Box::new),
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            first: self.time_to_headers,
            took: now - self.started_at,
            upstream: self.target,
            node: None,
        }
    }
}

/// Returns `true` for a response that lasts until the client leaves: an upgrade, such as a
/// WebSocket, or a stream of server-sent events.
#[inline]
pub(crate) fn is_open_ended(head: &ResponseHead) -> bool {
    const EVENT_STREAM_TYPE: &[u8] = b"text/event-stream";
    let is_events = |value: &[u8]| {
        matches!(value.get(EVENT_STREAM_TYPE.len()), None | Some(b';' | b' '))
            && value
                .get(..EVENT_STREAM_TYPE.len())
                .is_some_and(|name| name.eq_ignore_ascii_case(EVENT_STREAM_TYPE))
    };
    head.status == StatusCode::SWITCHING_PROTOCOLS
        || head.fields.get("content-type").is_some_and(is_events)
}

/// Returns the request path without its query string, for logging.
pub(crate) fn path_for_log(head: &RequestHead) -> String {
    let target = head.target();
    if !target.starts_with(b"/") {
        return to_string_lossy(loggable_path(target));
    }
    to_string_lossy(target.split(|byte| *byte == b'?').next().unwrap_or_default())
}
